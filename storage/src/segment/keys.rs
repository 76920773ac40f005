//! Key index: the first row of each series, so that the rows of one series are found without decoding others.
//!
//! Rows are sorted by their key columns, so equal keys form runs. The index holds the keys and the first row of each
//! run, encoded as blocks inside the header. Correctness does not depend on the sort order: a run is any group of
//! adjacent rows with equal keys.
//!
//! ```text
//! key columns: varint; each: its position in the schema, varint
//! unless 0: runs: varint | first rows of the runs | keys of the runs, one column per key
//! each of these: a nested block (codec/column/nested_block.rs)
//! ```

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, UInt32Array},
    buffer::BooleanBuffer,
    compute,
    datatypes::{DataType, Int64Type, SchemaRef},
};
use hypertide_proto::predicate::{Predicate, Term};

use crate::{
    codec::{CodecError, Effort, NestedBlock, Reader, put_block, put_varint},
    exact,
};

/// Minimum average length of runs, in rows. With shorter runs an index gains little and costs much.
const RUN_ROWS_MIN: usize = 8;
/// Maximum memory for the keys, in bytes.
const KEYS_BYTES_MAX: usize = 4 << 20;

/// Runs of equal keys. The first run starts at row 0, and each one after the previous.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Keys {
    /// Positions of the key columns in the schema.
    positions: Vec<usize>,
    /// First row of each run.
    starts: Vec<u32>,
    /// Keys of the runs, one array per key column.
    columns: Vec<ArrayRef>,
}

impl Keys {
    /// Builds the index over these columns; empty if runs are short.
    pub(super) fn of(rows: &RecordBatch, names: &[String]) -> Self {
        let schema = rows.schema_ref();
        let mut positions: Vec<usize> = Vec::with_capacity(names.len());
        for position in names.iter().filter_map(|name| schema.index_of(name).ok()) {
            if !positions.contains(&position) {
                positions.push(position);
            }
        }
        let keys: Vec<ArrayRef> =
            positions.iter().filter_map(|at| rows.columns().get(*at)).map(Arc::clone).collect();
        if keys.is_empty() || rows.num_rows() == 0 {
            return Self::default();
        }
        let Ok(runs) = compute::partition(&keys) else { return Self::default() };
        let starts: Vec<u32> = runs.ranges().iter().map(|run| run.start as u32).collect();
        if starts.len() > rows.num_rows() / RUN_ROWS_MIN + 1 {
            return Self::default();
        }
        let first = UInt32Array::from(starts.clone());
        let columns: Result<Vec<ArrayRef>, _> =
            keys.iter().map(|key| compute::take(key, &first, None)).collect();
        let columns = columns.unwrap_or_default();
        let bytes: usize = columns.iter().map(|keys| keys.get_array_memory_size()).sum();
        if columns.is_empty() || bytes > KEYS_BYTES_MAX {
            return Self::default();
        }
        Self { positions, starts, columns }
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        let keys: usize = self.columns.iter().map(|keys| keys.get_array_memory_size()).sum();
        keys + size_of_val(&*self.starts)
    }

    /// Returns the first row of each run; empty without an index.
    pub(super) fn starts(&self) -> &[u32] {
        &self.starts
    }

    /// Returns the positions of the key columns; empty without an index.
    pub(super) fn positions(&self) -> &[usize] {
        &self.positions
    }

    /// Returns the keys of the runs in the column at a position of the schema.
    pub(super) fn column(&self, position: usize) -> Option<&ArrayRef> {
        let at = self.positions.iter().position(|key| *key == position)?;
        self.columns.get(at)
    }

    /// Returns the rows whose keys pass the predicate, as sorted ranges; `None` if no term concerns a key column.
    /// No row outside of `rows` may pass.
    pub(super) fn passing(
        &self,
        predicate: &Predicate,
        schema: &SchemaRef,
        rows: Range<u64>,
    ) -> Option<Vec<Range<u64>>> {
        let runs_before = |row: u64| self.starts.partition_point(|start| u64::from(*start) < row);
        let first = runs_before(rows.start);
        let starts = self.starts.get(first..runs_before(rows.end)).expect("the rows ascend");
        let of_key = |term: &Term| {
            let position = schema.index_of(&term.column).ok()?;
            let at = self.positions.iter().position(|key| *key == position)?;
            Some(exact::passing(&term.test, &self.columns.get(at)?.slice(first, starts.len())))
        };
        let masks: Vec<BooleanArray> = predicate.terms.iter().filter_map(of_key).collect();
        if masks.is_empty() {
            return None;
        }
        let ends = starts.iter().skip(1).map(|start| u64::from(*start)).chain([rows.end]);
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for (run, (start, end)) in starts.iter().zip(ends).enumerate() {
            if !masks.iter().all(|mask| run < mask.len() && mask.value(run)) {
                continue;
            }
            let start = u64::from(*start);
            match ranges.last_mut().filter(|last| last.end == start) {
                Some(last) => last.end = end,
                None => ranges.push(start..end),
            }
        }
        Some(ranges)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        put_varint(out, self.positions.len() as u128);
        self.positions.iter().for_each(|position| put_varint(out, *position as u128));
        if self.positions.is_empty() {
            return Ok(());
        }
        put_varint(out, self.starts.len() as u128);
        let starts = Int64Array::from_iter_values(self.starts.iter().copied().map(i64::from));
        put_block(out, &starts, Effort::Fast, 0)?;
        self.columns.iter().try_for_each(|keys| put_block(out, keys, Effort::Fast, 0))
    }

    /// Reads what [`Keys::put`] wrote for a segment of `rows` rows.
    pub(super) fn read(
        reader: &mut Reader<'_>,
        schema: &SchemaRef,
        rows: u64,
    ) -> Result<Self, CodecError> {
        const OUT_OF_RANGE: CodecError = CodecError::Wrong("a key column is not in the schema");
        let mut positions = Vec::new();
        let mut types = Vec::new();
        for _ in 0..reader.varint_u64()? {
            let position = usize::try_from(reader.varint_u64()?).map_err(|_| OUT_OF_RANGE)?;
            let field = schema.fields().get(position).ok_or(OUT_OF_RANGE)?;
            if positions.contains(&position) {
                return Err(CodecError::Wrong("a key column appears twice"));
            }
            positions.push(position);
            types.push(field.data_type());
        }
        if positions.is_empty() {
            return Ok(Self::default());
        }
        let runs = reader.varint_u64()?;
        if runs > rows {
            return Err(CodecError::Wrong("there are more runs of keys than rows"));
        }
        let starts = read_array(reader, &DataType::Int64, runs)?;
        let starts: Option<Vec<u32>> = starts
            .as_primitive::<Int64Type>()
            .iter()
            .map(|start| u32::try_from(start?).ok())
            .collect();
        let ascending = |starts: &Vec<u32>| {
            starts.first().is_none_or(|first| *first == 0)
                && starts.array_windows().all(|[one, other]| one < other)
                && starts.last().is_none_or(|last| u64::from(*last) < rows)
        };
        let starts = starts.filter(ascending);
        let starts =
            starts.ok_or(CodecError::Wrong("the first rows of key runs are not in order"))?;
        let columns = types.into_iter().map(|data_type| read_array(reader, data_type, runs));
        Ok(Self { positions, starts, columns: columns.collect::<Result<_, _>>()? })
    }
}

fn read_array(
    reader: &mut Reader<'_>,
    data_type: &DataType,
    rows: u64,
) -> Result<ArrayRef, CodecError> {
    let rows =
        u32::try_from(rows).map_err(|_| CodecError::Wrong("the keys exceed the size limit"))?;
    NestedBlock::read(reader, rows, KEYS_BYTES_MAX as u32)?.decode(
        data_type,
        0,
        &BooleanBuffer::new_set(rows as usize),
    )
}
