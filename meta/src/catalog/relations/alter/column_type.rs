//! Changes of a column's type. All rows of a chunk store a column in one form, so a new form needs new chunks:
//!
//! ```text
//! one commit:  ReplaceChunks --> SetType --> new chunks with the converted rows
//! ```

use hypertide_proto::{
    ids::{Csn, TableId},
    schema::ColumnType,
    time::TimeRange,
};

use crate::catalog::{Catalog, Outcome, Reject, Table, apply::Step};

impl Catalog {
    /// Drops the chunks of a table, unless it or a store of its continuous aggregates has a commit after `snapshot`.
    pub(crate) fn replace_chunks(
        &mut self,
        id: TableId,
        snapshot: Csn,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut table = self.existing(id)?.clone();
        let copied = self.caggs_of(id).map(|found| found.cagg.store).chain([id]);
        if copied.flat_map(|id| self.chunks_of(id)).any(|chunk| chunk.last_csn > snapshot) {
            return Err(Reject::ChangedConcurrently(table.name));
        }
        // A chunk without commits may be younger than those of the transaction.
        let written = self.chunks_of(id).filter(|chunk| chunk.last_csn > Csn(0));
        table.replaced_up_to = table.replaced_up_to.max(written.map(|chunk| chunk.id).max());
        table.version += 1;
        table.oldest = table.version;
        table.trial = None;
        for column in &mut table.columns.columns {
            column.older = None;
            column.stored_precision = None;
        }
        let chunks: Vec<_> = self.chunks_of(id).map(|chunk| chunk.id).collect();
        self.remove_chunks(&chunks, step);
        self.put_table(table, step);
        for view in self.caggs_of(id).map(|found| found.view.id).collect::<Vec<_>>() {
            self.uncover(view, TimeRange::ALL, step);
        }
        Ok(Outcome::Dropped(chunks))
    }

    /// Changes the type of a column. The statement has looked for views and chunks, so any others are concurrent.
    pub(super) fn set_type(
        &self,
        table: &mut Table,
        name: &str,
        column_type: ColumnType,
        known_views: &[TableId],
    ) -> Result<(), Reject> {
        if table.columns.column(name).is_some_and(|own| {
            self.policies_reading_column(table.id, own.stored_name()).next().is_some()
        }) {
            return Err(Reject::NotSupported(
                "cannot alter type of a column used in a policy definition".to_owned(),
            ));
        }
        let id = table.id;
        let column = table.column_mut(name)?;
        let widens = column.column_type.widens_to(column_type);
        let has_readers = self
            .views_reading_column(id, column.stored_name())
            .any(|view| !known_views.contains(&view.id));
        if has_readers || (!widens && self.chunk_count(id) > 0) {
            return Err(Reject::ChangedConcurrently(table.name.clone()));
        }
        if widens {
            column.widen_to(column_type);
        } else {
            column.column_type = column_type;
            column.older = None;
            column.stored_precision = None;
            table.oldest = table.version;
        }
        let time = table.hypertable().and_then(|made| made.dimensions.first());
        if time.is_some_and(|time| time.column == name) && !column_type.can_be_time() {
            return Err(Reject::InvalidDimension(format!(
                "column \"{name}\" of type {column_type} cannot be a time dimension"
            )));
        }
        Ok(())
    }
}
