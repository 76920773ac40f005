//! Runs a [compiled](crate::session::compiled) INSERT.
//!
//! It reads the same snapshot and uses the same writer as a planned one. Until its cells are computed it has no effect, and
//! leaves all errors to the plan.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_distributed::Snapshot;
use hypertide_meta::Image;
use hypertide_planner::compiled_expression::CompiledQuery;
use hypertide_runtime::Error;
use hypertide_write::{kept_rows::KeptRows, writer::Writer};

use super::{
    ChangedRows, PartResult, StatementTriggers, TableChange, finish, is_whole_transaction,
    run_actions,
};
use crate::{
    Prepared, Reply, Session,
    dml::{
        insert,
        insert_sink::{InsertSink, only_appends, put_compiled},
    },
    session::{
        compiled::{CompiledInsert, EvaluatedCells, ListedInsert},
        write_id::IdentifiedWrites,
    },
    triggers::PlannedEvents,
};

/// An INSERT that needs no plan according to the local catalog.
pub(super) struct UnplannedInsert<'a> {
    prepared: &'a Prepared,
    listed: &'a Arc<ListedInsert>,
    values: &'a [ScalarValue],
    image: Arc<Image>,
    pub(super) compiled: Arc<CompiledInsert>,
}

impl<'a> UnplannedInsert<'a> {
    /// Returns `None` for a statement that must be planned.
    pub(super) async fn of(
        session: &Session,
        prepared: &'a Prepared,
        values: &'a [ScalarValue],
    ) -> Option<Self> {
        let listed = prepared.listed.as_ref()?;
        let image = session.engine.catalog.image();
        let compiled = session.compile_insert(listed, &image).await?;
        Some(Self { prepared, listed, values, image, compiled })
    }

    /// Runs the statement at a new snapshot; `None` if it had no effect and must be planned.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        identified: Option<IdentifiedWrites>,
    ) -> Result<Option<Reply>, Error> {
        let mut leaves_barrier = identified.is_none()
            && only_appends(&self.compiled)
            && session.may_leave_barrier_to_group(&self.compiled);
        loop {
            match self.attempt(session, identified.clone(), leaves_barrier).await {
                Err(error) if std::mem::take(&mut leaves_barrier) => {
                    Box::pin(session.confirm_error(error, &self.image)).await?;
                }
                result => return result,
            }
        }
    }

    /// Runs the statement after a read barrier, or with the local catalog if it `leaves_barrier` to its commit.
    async fn attempt(
        &self,
        session: &mut Session,
        mut identified: Option<IdentifiedWrites>,
        leaves_barrier: bool,
    ) -> Result<Option<Reply>, Error> {
        let snapshot = match only_appends(&self.compiled) {
            true if leaves_barrier => Snapshot::newest_of(Arc::clone(&self.image)),
            true => session.snapshot_for_append().await?,
            false => Box::pin(session.snapshot_for_keys()).await?,
        };
        let Some(compiled) = self.compile_at(session, &snapshot.image).await else {
            return Ok(None);
        };
        let catalog = &snapshot.image.catalog;
        let rights = session.rights(&snapshot.image)?;
        if compiled.check_rights(&rights).is_err()
            || identified.as_mut().is_some_and(|writes| writes.detect_repetition(catalog))
        {
            return Ok(None);
        }
        if let Some(writes) = &mut identified {
            writes.add_target(catalog, &compiled.table.schema, &compiled.table.name);
        }
        let execution = session.execution(self.values);
        let Some(mut cells) = EvaluatedCells::new(&compiled, self.listed, &execution).await else {
            return Ok(None);
        };
        let mut writer = session.take_writer()?;
        writer.unconfirmed = leaves_barrier.then(|| Arc::clone(&self.image));
        writer.statement.may_postpone = identified.is_none() && is_whole_transaction(session);
        let mut triggers = StatementTriggers::default();
        let changed = if only_appends(&compiled) {
            if cells.uses_sequences() {
                Box::pin(cells.take_sequence_values(session, &snapshot.image)).await?;
            }
            put_compiled(session, &compiled, &rights, &mut writer, cells.into_rows()?).await?
        } else {
            Box::pin(self.write_through_sink(session, snapshot, &mut writer, cells, &mut triggers))
                .await?
        };
        let mut result = PartResult { count: changed.count, returned: None };
        if let Some(query) = &compiled.returning {
            let rows = match Box::pin(self.return_rows(session, query, &changed.rows)).await {
                Ok(rows) => rows,
                Err(error) => return Err(writer.fail_postponed(error, session.deadline()).await),
            };
            result.returned = Some((Arc::clone(&query.columns), rows));
        }
        run_actions(session, &mut writer, triggers).await?;
        result.check_columns(self.prepared)?;
        session.end_postponed(&mut writer, session.deadline()).await?;
        finish(session, self.prepared, writer, result, identified).await.map(Some)
    }

    /// Returns the compiled form for the catalog of the snapshot; `None` also if it needs another kind of snapshot.
    async fn compile_at(
        &self,
        session: &Session,
        image: &Arc<Image>,
    ) -> Option<Arc<CompiledInsert>> {
        if Arc::ptr_eq(image, &self.image) || image.catalog.shares_definitions(&self.image.catalog)
        {
            return Some(Arc::clone(&self.compiled));
        }
        let compiled = session.compile_insert(self.listed, image).await?;
        (only_appends(&compiled) == only_appends(&self.compiled)).then_some(compiled)
    }

    /// Writes rows whose keys may conflict, or that fire triggers.
    async fn write_through_sink(
        &self,
        session: &mut Session,
        snapshot: Snapshot,
        writer: &mut Writer,
        mut cells: EvaluatedCells<'_>,
        triggers: &mut StatementTriggers,
    ) -> Result<ChangedRows, Error> {
        let compiled = cells.insert;
        let frame = session.frame_of(Snapshot { own: writer.written(), ..snapshot })?;
        let policy = insert::compiled_policy(
            &compiled.table,
            compiled.conflict.as_ref(),
            compiled.update.as_ref(),
        )?;
        cells.take_sequence_values(session, &frame.snapshot.image).await?;
        let change = TableChange::new(&frame, Arc::clone(&compiled.table), self.values);
        let mut firing = None;
        if compiled.fires_triggers {
            let events = PlannedEvents::of_insert(compiled.conflict.as_ref());
            firing =
                Box::pin(triggers.begin(session, writer, &frame, &compiled.table, events)).await?;
        }
        let mut sink =
            InsertSink::new(&change, writer, policy.as_ref(), compiled.returning.is_some());
        sink.put(cells.into_rows()?, firing.as_mut()).await?;
        Ok(sink.finish())
    }

    /// Computes RETURNING.
    async fn return_rows(
        &self,
        session: &Session,
        query: &CompiledQuery,
        changed: &KeptRows,
    ) -> Result<KeptRows, Error> {
        let mut returned = KeptRows::default();
        let mut changed = changed.stream();
        while let Some(rows) = changed.try_next().await? {
            for batch in query.run(&rows, &session.execution(self.values)).await? {
                returned.push(session.engine.row_limit(), batch).await?;
            }
        }
        Ok(returned)
    }
}
