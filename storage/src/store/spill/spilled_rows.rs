//! The rows of a spilled part: read from their file at each use, unless their zone maps exclude them.
//!
//! The first scan computes the zone maps, so that a load which nobody reads before its flush pays nothing for them.

use std::sync::{Arc, OnceLock};

use arrow::{
    array::{Array, BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
};
use hypertide_proto::predicate::{Term, Value, Zone};

use super::spill_file::SpilledPayload;
use crate::{
    Error, batch,
    chunk::{
        Rows,
        part_index::{SearchedColumn, ValueKind},
    },
    tables::{PartHeader, PartKey},
    tombstone::Deletes,
};

/// Greatest length of a text in a zone map.
const BOUND_BYTES_MAX: usize = 64;

/// A spilled part, without the rows that its own transaction has deleted.
#[derive(Clone, Debug)]
pub(crate) struct SpilledRows {
    part: Arc<SpilledPart>,
    /// The remaining rows; `None` for all.
    kept: Option<BooleanArray>,
}

#[derive(Debug)]
struct SpilledPart {
    key: PartKey,
    payload: SpilledPayload,
    hash: u128,
    rows: u32,
    decoded_bytes: u32,
    zones: OnceLock<Vec<ColumnZone>>,
}

#[derive(Debug)]
struct ColumnZone {
    name: String,
    min: Value,
    max: Value,
    nulls: u64,
}

impl SpilledRows {
    /// Returns the part whose rows are in this payload.
    pub(crate) fn part(key: PartKey, header: &PartHeader, payload: SpilledPayload) -> Rows {
        let PartHeader { epoch, rows, hash, decoded_bytes, .. } = *header;
        let journal_bytes = payload.bytes;
        let part = SpilledPart { key, payload, hash, rows, decoded_bytes, zones: OnceLock::new() };
        Rows {
            key,
            epoch,
            hash,
            batches: Vec::new(),
            spilled: Some(Self { part: Arc::new(part), kept: None }),
            tombstone: None,
            journal_bytes,
            charge: Arc::default(),
            index: Default::default(),
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.kept.as_ref().map_or(self.part.rows.into(), |kept| kept.true_count() as u64)
    }

    pub(crate) fn decoded_bytes(&self) -> usize {
        self.part.decoded_bytes as usize
    }

    /// Reads the rows. Blocking.
    pub(crate) fn read(&self) -> Result<RecordBatch, Error> {
        self.remaining(self.part.read()?)
    }

    /// Reads the rows; `None` if none of them can pass all these terms. Blocking.
    pub(crate) fn read_for(&self, terms: &[&[Term]]) -> Result<Option<RecordBatch>, Error> {
        if self.count() == 0 || !terms.iter().all(|terms| self.part.may_pass(terms)) {
            return Ok(None);
        }
        self.remaining(self.part.read_with_zones()?).map(Some)
    }

    /// Applies later deletes of the same transaction; `None` if they remove no row. Blocking.
    pub(crate) fn without(&self, deletes: &Deletes) -> Result<Option<Self>, Error> {
        if self.count() == 0 || !deletes.concern_own(|terms| self.part.may_pass(terms)) {
            return Ok(None);
        }
        let rows = self.part.read_with_zones()?;
        let column = |name: &str| Ok(rows.column_by_name(name).cloned());
        let kept = deletes.kept(&vec![0; rows.num_rows()], None, column)?;
        Ok(kept.map(|kept| {
            let kept = match &self.kept {
                Some(earlier) => (earlier.values() & kept.values()).into(),
                None => kept,
            };
            Self { part: Arc::clone(&self.part), kept: Some(kept) }
        }))
    }

    fn remaining(&self, rows: RecordBatch) -> Result<RecordBatch, Error> {
        let Some(kept) = &self.kept else { return Ok(rows) };
        filter_record_batch(&rows, kept).map_err(|error| self.part.damaged(error))
    }
}

impl SpilledPart {
    fn read(&self) -> Result<RecordBatch, Error> {
        let payload = self.payload.read().map_err(|error| self.damaged(error))?;
        if batch::hash(&payload) != self.hash {
            return Err(self.damaged("it is corrupt"));
        }
        match batch::decode(&payload, self.decoded_bytes)?.as_slice() {
            [] => Err(self.damaged("it has no rows")),
            [only] => Ok(only.clone()),
            all @ [first, ..] => {
                concat_batches(first.schema_ref(), all).map_err(|error| self.damaged(error))
            }
        }
    }

    fn read_with_zones(&self) -> Result<RecordBatch, Error> {
        let rows = self.read()?;
        self.zones.get_or_init(|| {
            let columns = rows.schema_ref().fields().iter().zip(rows.columns());
            columns
                .filter_map(|(field, values)| ColumnZone::of(field.name(), values.as_ref()))
                .collect()
        });
        Ok(rows)
    }

    fn may_pass(&self, terms: &[Term]) -> bool {
        terms.iter().all(|term| {
            let zone = self.zones.get().into_iter().flatten().find(|zone| zone.name == term.column);
            zone.is_none_or(|ColumnZone { min, max, nulls, .. }| {
                let rows = self.rows.into();
                term.test.may_pass(Zone { min: Some(min), max: Some(max), nulls: *nulls, rows })
            })
        })
    }

    fn damaged(&self, why: impl std::fmt::Display) -> Error {
        let what = format!("cannot read the spilled {}: {why}", self.key);
        Error::Damaged { chunk: self.key.chunk, what }
    }
}

impl ColumnZone {
    /// Returns `None` unless the column has integers, times or short texts.
    fn of(name: &str, values: &dyn Array) -> Option<Self> {
        let column = SearchedColumn::of(values)?;
        let rows = 0..values.len();
        let [min, max] = match column.kind() {
            ValueKind::Number => extremes(rows.filter_map(|row| column.number(row)))?
                .map(|number| Some(Value::Int(number.into()))),
            ValueKind::Text => extremes(rows.filter_map(|row| column.bytes(row)))?.map(|text| {
                let text =
                    str::from_utf8(text).ok().filter(|text| text.len() <= BOUND_BYTES_MAX)?;
                Some(Value::Text(text.to_owned()))
            }),
            ValueKind::Float | ValueKind::Boolean | ValueKind::Bytes => return None,
        };
        let nulls = values.logical_null_count() as u64;
        Some(Self { name: name.to_owned(), min: min?, max: max?, nulls })
    }
}

fn extremes<T: Copy + Ord>(mut values: impl Iterator<Item = T>) -> Option<[T; 2]> {
    let first = values.next()?;
    Some(values.fold([first; 2], |[min, max], value| [min.min(value), max.max(value)]))
}
