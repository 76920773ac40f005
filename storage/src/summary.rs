//! Answers `count`, `min`, `max` and `sum` of a chunk from zone maps alone, without reading a block.
//!
//! A summary exists only if it is exact: every row of every segment is visible at the snapshot, and no other row is.
//! `first` and `last` by time use [`crate::Scan::latest`] instead, which reads only the blocks that hold
//! it.

use std::{collections::BTreeMap, sync::Arc};

use hypertide_proto::predicate::Value;

use crate::segment::{Segment, Sketch};

/// Exact statistics of a chunk at a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChunkSummary {
    /// Number of rows.
    pub rows: u64,
    /// Statistics of each column that occurs in a segment, by column name.
    pub columns: BTreeMap<String, ColumnSummary>,
}

/// Exact statistics of a column. Rows written before the column was added count as null.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ColumnSummary {
    /// Number of null rows.
    pub nulls: u64,
    /// Least and greatest value; `Some(None)` if all rows are null, `None` if zone maps hold only bounds, as for long
    /// texts.
    pub extremes: Option<Option<(Value, Value)>>,
    /// Sum of an integer or decimal column; `None` for other types and if it overflows 128 bits.
    pub sum: Option<i128>,
    /// Estimated number of distinct values, within about 6 %. For the planner only, never for a query's result.
    pub distinct: u64,
}

/// Combines the zone maps of these segments into one summary.
pub(crate) fn summarize(segments: &[Arc<Segment>]) -> ChunkSummary {
    let names = segments.iter().flat_map(|segment| segment.schema().fields().iter());
    let names = names.map(|field| field.name().clone());
    let columns = names.map(|name| (name.clone(), summarize_column(segments, &name)));
    ChunkSummary {
        rows: segments.iter().map(|segment| segment.rows()).sum(),
        columns: columns.collect(),
    }
}

fn summarize_column(segments: &[Arc<Segment>], name: &str) -> ColumnSummary {
    let mut sketch = Sketch::default();
    let mut summary = ColumnSummary { extremes: Some(None), sum: Some(0), ..Default::default() };
    for segment in segments {
        let Some(zone) = segment.zone(name) else {
            summary.nulls += segment.rows();
            continue;
        };
        summary.nulls += zone.nulls;
        summary.sum =
            summary.sum.zip(segment.sum(name)).and_then(|(all, sum)| all.checked_add(sum));
        let found = segment.extremes(name).map(|(min, max)| min.cloned().zip(max.cloned()));
        summary.extremes = match (summary.extremes, found) {
            (Some(all), Some(found)) => widen(all, found),
            _ => None,
        };
        if let Some(other) = segment.sketch(name) {
            sketch.merge(other);
        }
    }
    summary.distinct = sketch.estimate();
    summary
}

/// Estimates the number of distinct values that a column has in all these segments together.
pub(crate) fn distinct<'a>(segments: impl Iterator<Item = &'a Arc<Segment>>, column: &str) -> u64 {
    let mut sketch = Sketch::default();
    for other in segments.filter_map(|segment| segment.sketch(column)) {
        sketch.merge(other);
    }
    sketch.estimate()
}

type Extremes = Option<(Value, Value)>;

/// Returns the range that covers both ranges; `None` if their values cannot be compared.
fn widen(all: Extremes, found: Extremes) -> Option<Extremes> {
    let (Some((least, greatest)), Some((min, max))) = (&all, &found) else {
        return Some(all.or(found));
    };
    let least = if min.compare(least)?.is_lt() { min } else { least };
    let greatest = if max.compare(greatest)?.is_gt() { max } else { greatest };
    Some(Some((least.clone(), greatest.clone())))
}
