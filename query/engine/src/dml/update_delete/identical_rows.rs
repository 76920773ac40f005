//! Changes in which `ctid` chooses some of several identical rows. A tombstone deletes them all, so the others are written again.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{Arc, Mutex},
};

use arrow::{
    array::{AsArray as _, RecordBatch},
    datatypes::{Int64Type, SchemaRef},
    row::{OwnedRow, RowConverter, SortField},
};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use futures::StreamExt as _;
use hypertide_runtime::Error;

use super::{
    matched_rows::{MatchedStream, Reading},
    replacement::RowReplacement,
};
use crate::{dml::change::TableChange, session::routines::lock};

/// Memory of a counted row, apart from its values.
const ENTRY_BYTES: usize = 96;
const BATCH_ROWS: usize = 1024;

/// Counts the rows that a statement spares, although it changes an identical one.
pub(super) struct IdenticalRows(Option<Arc<Mutex<SparedRows>>>);

struct SparedRows {
    schema: SchemaRef,
    converter: RowConverter,
    /// No count is 0.
    counts: HashMap<OwnedRow, usize>,
    memory: MemoryReservation,
}

impl IdenticalRows {
    /// Creates a counter, which does nothing unless the rows `are_counted` by their query.
    pub(super) fn new(change: &TableChange<'_>, are_counted: bool) -> Result<Self, Error> {
        if !are_counted {
            return Ok(Self(None));
        }
        let schema = change.table.columns.to_arrow();
        let fields = schema.fields().iter().map(|field| SortField::new(field.data_type().clone()));
        let converter = RowConverter::new(fields.collect())?;
        let pool = change.frame.ctx.task().memory_pool();
        let memory = MemoryConsumer::new("the identical rows of a change").register(pool);
        let spared = SparedRows { schema, converter, counts: HashMap::new(), memory };
        Ok(Self(Some(Arc::new(Mutex::new(spared)))))
    }

    /// Counts rows that begin with all columns of the table, and removes their last column: the number of identical rows.
    pub(super) fn count(&self, matched: MatchedStream) -> MatchedStream {
        let Some(spared) = self.0.clone() else { return matched };
        let rows = matched.rows.map(move |batch| lock(&spared).count(batch?)).boxed();
        MatchedStream { rows, ..matched }
    }

    async fn restore_spared(&self, to: &mut RowReplacement<'_>) -> Result<bool, Error> {
        let Some(spared) = &self.0 else { return Ok(false) };
        let counts = std::mem::take(&mut lock(spared).counts);
        let mut rows = counts.iter().flat_map(|(row, count)| std::iter::repeat_n(row, *count));
        loop {
            let some: Vec<_> = rows.by_ref().take(BATCH_ROWS).collect();
            if some.is_empty() {
                return Ok(!counts.is_empty());
            }
            let batch = lock(spared).decode(&some)?;
            to.add_new(batch).await?;
        }
    }

    /// Fails if there are spared rows, once all rows are counted.
    pub(super) fn refuse_spared(&self) -> Result<(), Error> {
        match self.0.as_ref().is_some_and(|spared| !lock(spared).counts.is_empty()) {
            true => Err(in_steps()),
            false => Ok(()),
        }
    }
}

impl Reading<'_> {
    /// Adds the spared rows as new ones, once all rows are read. Returns true if there are any.
    pub(super) async fn restore_spared(&self, to: &mut RowReplacement<'_>) -> Result<bool, Error> {
        let spares = self.identical.restore_spared(to).await?;
        if spares && self.matching.has_earlier_addresses {
            // The spared rows would get other addresses, which the next statement would miss.
            let what = "a change of some identical rows by a ctid from an earlier statement";
            return Err(Error::unsupported(what)
                .with_hint("Choose the rows in a subquery, or give the table a primary key."));
        }
        Ok(spares)
    }
}

/// The error for a statement that writes its rows in steps, of which each could delete those that the next one looks for.
pub(super) fn in_steps() -> Error {
    Error::unsupported("ctid for identical rows in a change that fires triggers or runs row by row")
        .with_hint("Give the table a primary key.")
}

impl SparedRows {
    fn count(&mut self, mut batch: RecordBatch) -> Result<RecordBatch, Error> {
        let identical = batch.remove_column(batch.num_columns() - 1);
        let rows = self
            .converter
            .convert_columns(batch.columns().split_at(self.schema.fields().len()).0)?;
        let identical = identical.as_primitive::<Int64Type>().values();
        for (row, all) in rows.iter().zip(identical).filter(|(_, all)| **all > 1) {
            let bytes = ENTRY_BYTES + row.data().len();
            match self.counts.entry(row.owned()) {
                Entry::Vacant(place) => {
                    self.memory.try_grow(bytes)?;
                    place.insert(usize::try_from(*all - 1).unwrap_or(usize::MAX));
                }
                Entry::Occupied(last) if *last.get() == 1 => {
                    last.remove();
                    self.memory.shrink(bytes);
                }
                Entry::Occupied(mut rest) => *rest.get_mut() -= 1,
            }
        }
        Ok(batch)
    }

    fn decode(&self, rows: &[&OwnedRow]) -> Result<RecordBatch, Error> {
        let columns = self.converter.convert_rows(rows.iter().map(|row| row.row()))?;
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }
}
