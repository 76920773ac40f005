//! Sort order of the rows in a segment, and compression settings of a chunk.

use std::{collections::BTreeSet, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{ChunkSpec, Error, segment::Segment, summary::distinct};

/// Average number of rows from which a series is worth giving up the order by time. A key may be unique without the time.
const SERIES_ROWS_MIN: u64 = 100;

/// One column of a sort order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderBy {
    /// The column.
    pub column: String,
    /// True to sort the greatest value first.
    pub descending: bool,
    /// True to sort NULL before all other values.
    pub nulls_first: bool,
}

impl OrderBy {
    fn ascending(column: &str) -> Self {
        Self { column: column.to_owned(), descending: false, nulls_first: true }
    }
}

/// Compression settings of a chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompressionSpec {
    /// Columns that rows are grouped by.
    pub segment_by: Vec<String>,
    /// Sort order of the rows within a group.
    pub order_by: Vec<OrderBy>,
}

impl CompressionSpec {
    /// Returns an error if a column appears twice.
    pub fn check(&self) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        let columns = self.segment_by.iter().chain(self.order_by.iter().map(|by| &by.column));
        match columns.into_iter().find(|column| !seen.insert(column.as_str())) {
            Some(twice) => Err(Error::Invalid(format!(
                "column \"{twice}\" appears twice in the compression settings"
            ))),
            None => Ok(()),
        }
    }

    /// Lets settings that name only the time group rows by the chunk's series, if these segments have long ones.
    pub(crate) fn with_series(&self, spec: &ChunkSpec, segments: &[Arc<Segment>]) -> Self {
        let is_by_time = self.segment_by.is_empty()
            && self.order_by.iter().all(|by| Some(&by.column) == spec.time_column.as_ref());
        let series =
            spec.order_columns.iter().map(|column| distinct(segments.iter(), column).max(1));
        let are_long = series.fold(SERIES_ROWS_MIN, u64::saturating_mul)
            <= segments.iter().map(|own| own.rows()).sum();
        match is_by_time && are_long && spec.time_column.is_some() {
            true => Self { segment_by: spec.order_columns.clone(), ..self.clone() },
            false => self.clone(),
        }
    }

    /// Returns the complete sort order of a chunk that is compressed with these settings.
    pub(crate) fn order(&self, spec: &ChunkSpec) -> Vec<OrderBy> {
        let by_value = self.segment_by.iter().map(|column| OrderBy::ascending(column));
        let order: Vec<OrderBy> = by_value.chain(self.order_by.iter().cloned()).collect();
        let by_time = spec.time_column.iter().filter(|_| self.order_by.is_empty());
        let by_time = by_time.filter(|time| !self.segment_by.contains(time));
        order.into_iter().chain(by_time.map(|time| OrderBy::ascending(time))).collect()
    }
}

impl fmt::Display for CompressionSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "segmented by ({})", self.segment_by.join(", "))?;
        for (at, by) in self.order_by.iter().enumerate() {
            let direction = if by.descending { " desc" } else { "" };
            let nulls = if by.nulls_first { " nulls first" } else { "" };
            let lead = if at == 0 { " ordered by " } else { ", " };
            write!(f, "{lead}{}{direction}{nulls}", by.column)?;
        }
        Ok(())
    }
}

/// Returns the sort order of flushed rows: the chunk's order columns, then time.
pub(crate) fn natural(spec: &ChunkSpec) -> Vec<OrderBy> {
    spec.order_columns
        .iter()
        .chain(&spec.time_column)
        .map(|column| OrderBy::ascending(column))
        .collect()
}

#[cfg(test)]
mod tests {
    use hypertide_proto::ids::{ChunkId, TableId};

    use super::*;

    #[test]
    fn orders_come_from_what_was_asked() {
        let chunk = ChunkSpec {
            chunk: ChunkId(1),
            table: TableId(1),
            time_column: Some("time".into()),
            order_columns: vec!["host".into()],
            origin: Default::default(),
        };
        let names = |order: Vec<OrderBy>| -> Vec<String> {
            order.into_iter().map(|by| by.column).collect()
        };
        assert_eq!(names(natural(&chunk)), ["host", "time"]);
        assert_eq!(names(CompressionSpec::default().order(&chunk)), ["time"]);
        let by_time = CompressionSpec { segment_by: vec!["time".into()], order_by: vec![] };
        assert_eq!(names(by_time.order(&chunk)), ["time"]);
        let order_by =
            vec![OrderBy { column: "usage".into(), descending: true, nulls_first: false }];
        let asked = CompressionSpec { segment_by: vec!["host".into()], order_by };
        assert_eq!(names(asked.order(&chunk)), ["host", "usage"]);
        assert_eq!(asked.to_string(), "segmented by (host) ordered by usage desc");
        assert!(asked.check().is_ok());
        let twice = CompressionSpec { segment_by: vec!["usage".into()], ..asked };
        assert!(twice.check().is_err_and(|error| error.to_string().contains("\"usage\"")));
    }
}
