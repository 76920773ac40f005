//! Groups the rows of a record batch by chunk; pure logic.
//!
//! The chunk of a row is given by its time slice and the bucket of the hash of each hash column. Chunk exclusion
//! derives the same from filters (`hypertide_planner::prune`). Both must always agree, or queries would not find rows.
//!
//! After a change of the chunk interval or the number of partitions, older chunks have edges that do not match the
//! new slices and buckets, and new chunks are fitted between them. Where such edges exist ([`Edges`]), they also
//! separate groups.

use std::collections::HashMap;

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    datatypes::{DataType, Date32Type, Int16Type, Int32Type, Int64Type, TimestampMicrosecondType},
};
use hypertide_distributed::value_hashes::{hashes, typed_hashes};
use hypertide_meta::catalog::{Chunk, Dimension, Rule, Table, TableKind};
use hypertide_proto::{
    partition::bucket,
    time::{DAY_MICROS, TimeRange},
};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::uuid_v7::UuidTime;

use super::row_checks::null_in;

/// Number of groups that are searched linearly for a row's key; most rows belong to the first few.
const NEAR_GROUPS: usize = 16;

/// Rows of one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Slice number, buckets, and positions between irregular edges. Rows with equal keys belong to one chunk.
    pub(crate) key: Vec<i64>,
    /// A point within the chunk, with one coordinate per dimension.
    pub point: Vec<i64>,
    /// Least and greatest coordinate of the rows in each dimension.
    extents: Vec<(i64, i64)>,
    /// Ascending positions of the rows in the batch.
    pub rows: Vec<u32>,
}

impl Group {
    /// Returns true if rows of a hypertable may have these times.
    pub(crate) fn overlaps(&self, times: &TimeRange) -> bool {
        self.extents
            .first()
            .is_some_and(|(least, greatest)| *least < times.end() && *greatest >= times.start())
    }

    /// Returns true if all rows lie within the chunk's box.
    pub fn lies_in(&self, chunk: &Chunk) -> bool {
        chunk.slices.len() == self.point.len()
            && chunk.slices.iter().zip(&self.extents).all(|(slice, (least, greatest))| {
                slice.contains(*least) && slice.contains(*greatest)
            })
    }
}

/// For each dimension, the ascending chunk edges that do not match the table's current slices and buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Edges(Vec<Vec<i64>>);

impl Edges {
    /// Adds the irregular edges of a chunk.
    pub(crate) fn add(&mut self, dimensions: &[Dimension], chunk: &Chunk) {
        self.0.resize(dimensions.len(), Vec::new());
        for ((dimension, slice), edges) in dimensions.iter().zip(&chunk.slices).zip(&mut self.0) {
            for at in [slice.start(), slice.end()] {
                if !matches!(at, i64::MIN | i64::MAX)
                    && dimension.slice(at).start() != at
                    && let Err(position) = edges.binary_search(&at)
                {
                    edges.insert(position, at);
                }
            }
        }
    }

    /// Returns the position of each point between the edges of a dimension; `None` if it has none.
    fn numbers(&self, dimension: usize, points: &[i64]) -> Option<Vec<i64>> {
        let edges = self.0.get(dimension).filter(|edges| !edges.is_empty())?;
        let number = |point: &i64| edges.partition_point(|edge| edge <= point) as i64;
        Some(points.iter().map(number).collect())
    }
}

/// Groups rows by chunk, in order of each chunk's first row. The columns must be exactly the table's.
pub fn split(table: &Table, edges: &Edges, rows: &RecordBatch) -> Result<Vec<Group>, Error> {
    let count = u32::try_from(rows.num_rows());
    let count = count.map_err(|_| Error::of("54000", "too many rows at once"))?;
    if count == 0 {
        return Ok(Vec::new());
    }
    let TableKind::Hypertable(hypertable) = &table.kind else {
        let rows = (0..count).collect();
        return Ok(vec![Group { key: Vec::new(), point: Vec::new(), extents: Vec::new(), rows }]);
    };
    let mut coordinates = Vec::with_capacity(hypertable.dimensions.len());
    let mut keys = Vec::with_capacity(hypertable.dimensions.len());
    for (number, dimension) in hypertable.dimensions.iter().enumerate() {
        let array = rows
            .column_by_name(&dimension.column)
            .ok_or_else(|| Error::no_column(&dimension.column, &table.name))?;
        match &dimension.rule {
            Rule::Time { interval, .. } => {
                let times = times(table, &dimension.column, array.as_ref())?;
                keys.push(slices(&times, (*interval).max(1)));
                keys.extend(edges.numbers(number, &times));
                coordinates.push(times);
            }
            Rule::Hash { buckets } => {
                let hashes = column_hashes(table, &dimension.column, array)?;
                let partitions = u16::try_from(buckets.len()).unwrap_or(u16::MAX).max(1);
                keys.push(hashes.iter().map(|hash| i64::from(bucket(*hash, partitions))).collect());
                keys.extend(edges.numbers(number, &hashes));
                coordinates.push(hashes);
            }
        }
    }
    Ok(group(count, &keys, &coordinates))
}

/// Returns the slice number of each time. The previous slice is tried first, as consecutive times mostly share one.
fn slices(times: &[i64], interval: i64) -> Vec<i64> {
    let (mut slice, mut start) = (0, 0i64);
    let number = |time: &i64| {
        // An overflow means that the time is far outside the slice.
        if time.checked_sub(start).is_none_or(|after| !(0..interval).contains(&after)) {
            slice = time.div_euclid(interval);
            start = slice.saturating_mul(interval);
        }
        slice
    };
    times.iter().map(number).collect()
}

/// Returns the points of a time column; refuses NULL, infinity and UUIDs without a time.
pub(super) fn times(table: &Table, column: &str, array: &dyn Array) -> Result<Vec<i64>, Error> {
    if array.null_count() > 0 {
        return Err(null_in(table, column));
    }
    let infinite = || {
        let message = format_args!(
            "value of column \"{column}\" is out of range: infinity cannot be stored in a chunk"
        );
        Error::of("22008", message)
    };
    match array.data_type() {
        DataType::Timestamp(..) => {
            let values = array.as_primitive::<TimestampMicrosecondType>().values();
            if values.iter().any(|value| matches!(*value, i64::MIN | i64::MAX)) {
                return Err(infinite());
            }
            Ok(values.to_vec())
        }
        DataType::Date32 => {
            let day = |day: &i32| {
                let finite = !matches!(*day, i32::MIN | i32::MAX);
                let micros = i64::from(*day).checked_mul(DAY_MICROS);
                micros.filter(|_| finite).ok_or_else(infinite)
            };
            array.as_primitive::<Date32Type>().values().iter().map(day).collect()
        }
        DataType::Int16 => {
            Ok(array.as_primitive::<Int16Type>().values().iter().map(|v| (*v).into()).collect())
        }
        DataType::Int32 => {
            Ok(array.as_primitive::<Int32Type>().values().iter().map(|v| (*v).into()).collect())
        }
        DataType::Int64 => Ok(array.as_primitive::<Int64Type>().values().to_vec()),
        DataType::Utf8 | DataType::Dictionary(..) => {
            let ids = arrow::compute::cast(array, &DataType::Utf8)?;
            let time = |id: Option<&str>| {
                Ok(UuidTime::require_of(id.ok_or_else(|| null_in(table, column))?)?.start)
            };
            ids.as_string::<i32>().iter().map(time).collect()
        }
        other => Err(Error::of(
            "42804",
            format_args!("column \"{column}\" of type {other} cannot be a time dimension"),
        )),
    }
}

/// Returns the hash of each value of a table column. Values that are equal in PostgreSQL have the same hash.
pub fn column_hashes(table: &Table, name: &str, array: &ArrayRef) -> Result<Vec<i64>, Error> {
    match table.columns.column(name) {
        Some(column) => typed_hashes(array, column.column_type),
        None => hashes(array.as_ref()),
    }
}

/// Groups rows by equal keys.
fn group(count: u32, keys: &[Vec<i64>], coordinates: &[Vec<i64>]) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    let mut numbers: HashMap<Vec<i64>, usize> = HashMap::new();
    let mut key = Vec::with_capacity(keys.len());
    for (row, position) in (0..count).enumerate() {
        fill(&mut key, keys, row);
        let near = groups.iter().take(NEAR_GROUPS).position(|group| group.key == key);
        if let Some(group) =
            near.or_else(|| numbers.get(&key).copied()).and_then(|number| groups.get_mut(number))
        {
            group.rows.push(position);
            for ((least, greatest), column) in group.extents.iter_mut().zip(coordinates) {
                #[expect(clippy::indexing_slicing, reason = "a column has a value for each row")]
                let at = column[row];
                (*least, *greatest) = ((*least).min(at), (*greatest).max(at));
            }
            continue;
        }
        let mut point = Vec::with_capacity(coordinates.len());
        fill(&mut point, coordinates, row);
        if groups.len() >= NEAR_GROUPS {
            numbers.insert(key.clone(), groups.len());
        }
        let extents = point.iter().map(|at| (*at, *at)).collect();
        groups.push(Group { key: key.clone(), point, extents, rows: vec![position] });
    }
    groups
}

/// Copies the values of one row into `out`.
#[expect(clippy::indexing_slicing, reason = "a column has a value for each row")]
fn fill(out: &mut Vec<i64>, columns: &[Vec<i64>], row: usize) {
    out.clear();
    out.extend(columns.iter().map(|column| column[row]));
}

#[cfg(test)]
mod tests;
