//! Deletes as a chunk's file stores them, and as a copy of the chunk receives them.

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{FieldRef, Schema},
};
use hypertide_proto::ids::Csn;
use serde::{Deserialize, Serialize};

use super::{
    Delete, Listed, converter,
    list::Values,
    log::DeleteLog,
    row_table::{DeletedRow, RowDelete},
};
use crate::{Error, tables};

/// Maximum number of listed rows in a [`ListedRun`].
pub(super) const RUN_ROWS_MAX: usize = 1 << 16;
/// Maximum size of the rows in a run, in bytes, so that the run fits into a message to another node. Only a single longer
/// row exceeds it.
const RUN_BYTES_MAX: usize = 8 << 20;

/// Deletes as they are stored and sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DeleteRun {
    pub(super) passing: Vec<Delete>,
    pub(super) listed: Vec<ListedRun>,
    pub(super) bounds: Vec<Delete>,
    pub(super) unbounded: Option<Csn>,
}

/// An encoded [`DeleteRun`].
#[derive(Debug)]
pub(crate) struct PackedRun {
    /// The first commit with a delete.
    pub(crate) first: Csn,
    pub(crate) bytes: Vec<u8>,
}

/// Listed rows with the same columns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ListedRun {
    rows: Listed,
    /// The delete of each row.
    deleted: Vec<RowDelete>,
}

/// Splits rows into runs that fit into a payload each, by their number and their size.
fn runs<'a>(mut rows: &'a [DeletedRow<'a>]) -> impl Iterator<Item = &'a [DeletedRow<'a>]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |(_, row): &&DeletedRow<'_>| {
            bytes += row.len();
            bytes <= RUN_BYTES_MAX
        };
        // A single row fits whatever its size, since it came in a payload.
        let count = rows.iter().take(RUN_ROWS_MAX).take_while(fits).count().max(1);
        let (run, rest) = rows.split_at_checked(count)?;
        rows = rest;
        Some(run)
    })
}

impl ListedRun {
    /// Returns the rows. Fails if they are corrupt, or not as many as their deletes.
    pub(super) fn values(&self) -> Result<&Values, Error> {
        let values = self.rows.values()?;
        if values.count() != self.deleted.len() {
            return Err(Error::Invalid("a list of deleted rows is incomplete".to_owned()));
        }
        Ok(values)
    }

    /// Returns the deletes in the order of the rows, each with the number of adjacent rows that it lists.
    pub(super) fn counted_deletes(&self) -> impl Iterator<Item = (RowDelete, usize)> {
        self.deleted.chunk_by(PartialEq::eq).filter_map(|same| Some((*same.first()?, same.len())))
    }

    /// Converts rows with these columns into as many runs as they need.
    pub(super) fn all_of(
        columns: &[FieldRef],
        rows: &[DeletedRow<'_>],
    ) -> Result<Vec<Self>, Error> {
        runs(rows).map(|rows| Self::of(columns, rows)).collect()
    }

    fn of(columns: &[FieldRef], rows: &[DeletedRow<'_>]) -> Result<Self, Error> {
        let converter = converter(columns)?;
        let parser = converter.parser();
        let arrays = converter.convert_rows(rows.iter().map(|(_, row)| parser.parse(row)));
        let batch = arrays.and_then(|arrays| {
            RecordBatch::try_new(Arc::new(Schema::new(columns.to_vec())), arrays)
        });
        let batch = batch
            .map_err(|error| Error::Invalid(format!("cannot store a list of rows: {error}")))?;
        let deleted = rows.iter().map(|(death, _)| *death).collect();
        Ok(Self { rows: Listed::of(&batch)?, deleted })
    }
}

impl DeleteRun {
    /// Converts deletes into their stored form.
    pub(crate) fn of<'a>(deletes: impl IntoIterator<Item = &'a Delete>) -> Result<Self, Error> {
        DeleteLog::of(deletes)?.to_run(..)
    }

    /// Returns the cost of all deletes. Decodes their lists, so that [`DeleteLog::add_run`] cannot fail after it.
    pub(crate) fn cost(&self) -> Result<u64, Error> {
        let mut cost = 0;
        for Delete { tombstone, .. } in &self.passing {
            if let Some(listed) = &tombstone.listed {
                listed.values()?;
            }
            cost += tombstone.cost();
        }
        for listed in &self.listed {
            cost += listed.values()?.count() as u64;
        }
        Ok(cost)
    }

    /// Adds the deletes of another run.
    pub(crate) fn append(&mut self, other: Self) {
        self.passing.extend(other.passing);
        self.listed.extend(other.listed);
        self.bounds.extend(other.bounds);
        self.unbounded = self.unbounded.max(other.unbounded);
    }

    /// Splits the run into one or more runs, whose predicates and lists take at most `bytes_max` encoded bytes each. Only a
    /// single larger one exceeds it.
    pub(crate) fn split(self, bytes_max: usize) -> Vec<Self> {
        let first = Self { unbounded: self.unbounded, ..Self::default() };
        let mut split = SplitRun { runs: vec![first], bytes: 0, bytes_max };
        for delete in self.passing {
            split.run_for(&delete).passing.push(delete);
        }
        for listed in self.listed {
            split.run_for(&listed).listed.push(listed);
        }
        for delete in self.bounds {
            split.run_for(&delete).bounds.push(delete);
        }
        split.runs
    }

    /// Returns the first commit with a delete.
    pub(crate) fn first(&self) -> Option<Csn> {
        let listed = self.listed.iter().flat_map(|run| &run.deleted).map(|(csn, _)| *csn);
        self.passing.iter().map(|delete| delete.csn).chain(listed).min()
    }

    /// Encodes the run as a row of the table of deletes; `None` if it has no delete.
    pub(crate) fn pack(&self) -> Option<PackedRun> {
        Some(PackedRun { first: self.first()?, bytes: tables::pack(self) })
    }
}

/// The parts of a [`DeleteRun`] that is being split.
struct SplitRun {
    /// Never empty.
    runs: Vec<DeleteRun>,
    /// Encoded size of the last run.
    bytes: usize,
    bytes_max: usize,
}

impl SplitRun {
    /// Returns the run to which a predicate or list must be added.
    fn run_for(&mut self, next: &impl Serialize) -> &mut DeleteRun {
        let bytes = tables::pack(next).len();
        if self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            self.runs.push(DeleteRun::default());
            self.bytes = 0;
        }
        self.bytes += bytes;
        self.runs.last_mut().expect("it is never empty")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_rows_are_split_by_their_size() {
        let zeros = vec![0u8; 2 * RUN_BYTES_MAX];
        let row = |bytes| ((Csn(1), Csn(0)), &zeros[..bytes]);
        let third = RUN_BYTES_MAX / 3;
        let rows = [third, third, third, third, 2 * RUN_BYTES_MAX, 1].map(row);
        assert_eq!(runs(&rows).map(<[_]>::len).collect::<Vec<_>>(), [3, 1, 1, 1]);
        assert_eq!(runs(&[]).count(), 0);
        let short = vec![row(1); RUN_ROWS_MAX + 1];
        assert_eq!(runs(&short).map(<[_]>::len).collect::<Vec<_>>(), [RUN_ROWS_MAX, 1]);
    }
}
