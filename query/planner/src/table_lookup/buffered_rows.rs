//! The part of a lookup that concerns the rows which its transaction has not sent to data nodes yet.
//!
//! Such rows are all live, and the data nodes know of the deletes of their older versions. So a lookup adds those that pass its tests.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch},
    buffer::BooleanBuffer,
    compute::{concat_batches, filter},
};
use hypertide_distributed::{Snapshot, lookup::WantedRows};
use hypertide_proto::predicate::Test;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::stored_form::from_stored;
use hypertide_storage::passing;

use super::TableLookup;

/// SQLSTATE with which a program ends if it can run once its transaction has sent all rows. No client sees it.
pub(crate) const NEEDS_SENT_ROWS: &str = "55W01";
/// Number of buffered rows of a table up to which each lookup tests them, rather than having them sent once.
const TESTED_ROWS_MAX: usize = 4096;

/// The buffered rows that a lookup wants.
pub(super) struct BufferedMatches {
    /// With the columns of the lookup.
    pub(super) rows: RecordBatch,
    /// True if no other row can pass the tests.
    pub(super) are_all: bool,
}

impl TableLookup {
    /// Returns `None` if the lookup wants no buffered row. Fails if only a data node can choose among them.
    pub(super) fn match_buffered(
        &self,
        wanted: &WantedRows,
        snapshot: &Snapshot,
    ) -> Result<Option<BufferedMatches>, Error> {
        let unsent = |reason| Error::of(NEEDS_SENT_ROWS, reason);
        let table = self.table.table();
        let buffered = snapshot.buffered.iter().flat_map(|all| all.iter());
        let (mut count, mut matches) = (0, Vec::new());
        for (written, rows) in buffered.filter(|(written, _)| written.id == table.id) {
            count += rows.num_rows();
            if written.version != table.version || count > TESTED_ROWS_MAX {
                return Err(unsent("the buffered rows are many, or have other columns"));
            }
            let branches = wanted.branches.iter().map(|tests| self.may_pass(tests, rows));
            let any = branches.reduce(|one, other| &one | &other);
            let all = self.may_pass(&wanted.tests, rows);
            let passed = any.map_or_else(|| all.clone(), |any| &all & &any);
            if passed.count_set_bits() > 0 {
                matches.push(self.take_columns(rows, &passed.into())?);
            }
        }
        if matches.is_empty() {
            return Ok(None);
        }
        let mut tests = wanted.tests.iter().chain(wanted.branches.iter().flatten());
        let are_all = self.names_primary_key(wanted);
        if tests.any(|(key, _)| self.column_of(*key).is_none())
            || (wanted.first.is_some() && !are_all)
        {
            return Err(unsent("the lookup has a computed key or a limit"));
        }
        Ok(Some(BufferedMatches { rows: concat_batches(&self.shape.schema, &matches)?, are_all }))
    }

    fn column_of(&self, key: usize) -> Option<usize> {
        *self.key_columns.get(key).expect("it is a key's position")
    }

    /// Returns the rows that pass the tests of columns. They have the form in which a data node tests them, so this is as exact.
    fn may_pass(&self, tests: &[(usize, Test)], rows: &RecordBatch) -> BooleanBuffer {
        let tests = tests.iter().filter_map(|(key, test)| Some((self.column_of(*key)?, test)));
        tests.fold(BooleanBuffer::new_set(rows.num_rows()), |passed, (column, test)| {
            &passed & passing(test, rows.column(column)).values()
        })
    }

    fn take_columns(
        &self,
        rows: &RecordBatch,
        passed: &BooleanArray,
    ) -> Result<RecordBatch, Error> {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for field in self.shape.schema.fields() {
            let at = self.table.table().columns.position(field.name());
            let values = filter(rows.column(at.expect("it is a column of the table")), passed)?;
            columns.push(from_stored(&values, field.data_type())?);
        }
        Ok(RecordBatch::try_new(Arc::clone(&self.shape.schema), columns)?)
    }

    /// Returns true if the tests leave one value for each column of the primary key.
    fn names_primary_key(&self, wanted: &WantedRows) -> bool {
        let columns = &self.table.table().columns;
        let is_fixed = |column| {
            wanted.tests.iter().any(|(key, test)| {
                self.column_of(*key) == Some(column)
                    && matches!(test, Test::In(values) if values.len() == 1)
            })
        };
        let primary = columns.keys.iter().find(|key| key.primary);
        primary.is_some_and(|key| columns.key_positions(key).into_iter().all(is_fixed))
    }
}
