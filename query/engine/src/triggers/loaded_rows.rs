//! The triggers of COPY and of Flight's ingest.
//!
//! The client cannot send its rows again, and the session is not free while they arrive. So rows for which a function must run
//! are kept, in a file if they are many, and inserted at the end.

use std::sync::Arc;

use crate::dml::row_rules::warn_of_replaced_values;
use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use futures::TryStreamExt as _;
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::{Reject, Table};
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;
use hypertide_write::kept_rows::KeptRows;

use super::{
    PlannedEvents, RowVersions, StatementTriggers, TableTriggers,
    row_stages::{RowStages, WrittenStages},
};
use crate::{
    Session,
    dml::{
        change::{Attempts, TableChange, row_by_row::RowStepper},
        insert_sink::{ExistingKeys, InsertSink},
    },
    session::{
        Frame, resolve_table::for_writers, transaction_block::LentWriter,
        write_id::IdentifiedWrites,
    },
};

/// The triggers of a load, with the rows that wait for their functions.
#[derive(Debug)]
pub(crate) struct LoadedRows {
    /// `None` for a table without triggers, unless the load runs row by row.
    triggers: Option<Box<TableTriggers>>,
    stages: Option<RowStages>,
    kept: KeptRows,
    pub(crate) existing: ExistingKeys,
}

impl LoadedRows {
    /// Prepares for rows that have the columns at the positions `given`.
    pub(crate) async fn new(
        session: &Session,
        frame: &Frame,
        table: &Arc<Table>,
        given: &[usize],
    ) -> Result<Self, Error> {
        let defaults = (0..table.columns.columns.len()).filter(|at| !given.contains(at)).collect();
        let written = WrittenStages { defaults, ..WrittenStages::default() };
        let planned = PlannedEvents::only(TriggerEvent::Insert);
        let stages = RowStages::find(session, frame, table, &planned, written);
        let mut triggers = (!table.triggers.is_empty() || stages.is_some())
            .then(|| Box::new(TableTriggers::new(session, frame, table)));
        if let Some(triggers) = &mut triggers {
            triggers.choose(&planned).await?;
        }
        Ok(Self { triggers, stages, kept: KeptRows::default(), existing: ExistingKeys::Refuse })
    }

    pub(crate) const fn is_row_by_row(&self) -> bool {
        self.stages.is_some()
    }

    /// Returns NULLs for the column at a position if its default must wait until the earlier rows are written.
    pub(crate) fn late_default(&self, table: &Table, at: usize, rows: usize) -> Option<ArrayRef> {
        self.stages.as_ref()?.defaults.contains(&at).then_some(())?;
        Some(new_null_array(&table.columns.columns.get(at)?.column_type.to_arrow(), rows))
    }

    /// Returns the rows after their triggers; `None` if it keeps them for [`Self::end_write`].
    pub(crate) async fn pass(
        &mut self,
        frame: &Frame,
        rows: RecordBatch,
    ) -> Result<Option<RecordBatch>, Error> {
        let Some(triggers) = &self.triggers else { return Ok(Some(rows)) };
        if triggers.has_calls() || self.is_row_by_row() {
            return self.kept.push(frame.engine.row_limit(), rows).await.map(|()| None);
        }
        let mut rows = RowVersions::inserted(rows)?;
        let given = rows.clone();
        Box::pin(triggers.assign(&mut rows)).await?;
        Box::pin(warn_of_replaced_values(frame, &triggers.table, &given, &rows.new)).await?;
        Ok(Some(rows.new))
    }

    /// Like [`Session::end_write`], after inserting the kept rows.
    pub(crate) async fn end_write(
        self,
        session: &mut Session,
        writer: LentWriter,
        count: u64,
        identified: Option<IdentifiedWrites>,
    ) -> Result<u64, Error> {
        let Some(triggers) =
            self.triggers.filter(|triggers| triggers.has_calls() || self.stages.is_some())
        else {
            return session.end_write(writer, count, identified).await;
        };
        let mut writer = Some(writer);
        let mut commits = 0;
        loop {
            let statement = session.begin_calling_statement();
            if let Some(writer) = writer.take() {
                session.block.keep_writer(writer.into_inner());
            }
            let load = KeptLoad {
                table: &triggers.table,
                rows: &self.kept,
                existing: self.existing,
                stages: self.stages.as_ref(),
                count,
                identified: identified.as_ref(),
            };
            let result = Box::pin(load.insert(session)).await;
            if let Some(count) = statement.end_attempt(session, result, &mut commits).await? {
                return Ok(count);
            }
        }
    }
}

/// A load that has arrived.
struct KeptLoad<'a> {
    table: &'a Table,
    rows: &'a KeptRows,
    existing: ExistingKeys,
    stages: Option<&'a RowStages>,
    /// Number of rows that the client sent. Those of a repetition are not kept.
    count: u64,
    identified: Option<&'a IdentifiedWrites>,
}

impl KeptLoad<'_> {
    async fn insert(&self, session: &mut Session) -> Result<u64, Error> {
        let mut attempts = Attempts::begin(session).await?;
        loop {
            match self.attempt(session).await {
                Err(error) => attempts.retry_after(session, error).await?,
                done => return done,
            }
        }
    }

    async fn attempt(&self, session: &mut Session) -> Result<u64, Error> {
        let snapshot = session.fresh_snapshot().await?;
        let mut writer = session.take_writer()?;
        let frame = &session.frame_of(Snapshot { own: writer.written(), ..snapshot })?;
        let catalog = &frame.snapshot.image.catalog;
        let mut identified = self.identified.cloned();
        if identified.as_mut().is_some_and(|writes| writes.detect_repetition(catalog)) {
            return session.end_write(writer, self.count, identified).await;
        }
        let table = catalog.table(self.table.id).map(|table| for_writers(Arc::new(table.clone())));
        let table = table.filter(|table| table.columns.columns == self.table.columns.columns);
        let table = table.ok_or(Reject::StaleSchema(self.table.id))?;
        let mut triggers = StatementTriggers::default();
        let events = PlannedEvents::only(TriggerEvent::Insert).with_stages(self.stages.cloned());
        let mut firing = triggers.begin(session, &mut writer, frame, &table, events).await?;
        let policy = self.existing.policy_for(&table);
        let change = TableChange::new(frame, table, &[]);
        let mut sink = InsertSink::new(&change, &mut writer, policy.as_ref(), false);
        let mut rows = self.rows.stream();
        if let (Some(stages), Some(firing)) = (self.stages, &mut firing) {
            let mut steps = RowStepper::new(&change, None);
            steps.rows = rows;
            steps.defaults.clone_from(&stages.defaults);
            Box::pin(sink.put_each(&mut steps, firing)).await?;
        } else {
            while let Some(rows) = rows.try_next().await? {
                sink.put(rows, firing.as_mut()).await?;
            }
        }
        let count = sink.finish().count;
        triggers.finish(session, &mut writer).await?;
        session.end_write(writer, count, identified).await
    }
}
