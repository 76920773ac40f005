//! Runs the parts of a bound statement: queries, locks, and changes with their RETURNING.

use std::{collections::BTreeSet, time::Instant};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use hypertide_planner::catalog_function::{lock_calls::calls_locks, state_use::StateUse};
use hypertide_proto::{ids::TableId, trigger::TriggerEvent};
use hypertide_runtime::Error;
use hypertide_sql::binder::{
    statement::{Action, BoundChange, BoundStatement, Part},
    tree::BoundQuery,
};
use hypertide_write::{kept_rows::KeptRows, writer::Writer};
use sqlparser::ast::Values;

use super::{ChangedRows, TableChange, explained, newer_rows, row_by_row, table_of};
use crate::{
    Prepared, Session,
    dml::{insert, update_delete, update_delete::triggered_rows},
    session::{Frame, plan_query, statement_cache::changes::PartPrograms},
    triggers::{PlannedEvents, StatementTriggers, TriggerFiring},
};

/// A bound statement while it runs.
pub(super) struct RunningStatement<'a> {
    pub(super) triggers: &'a mut StatementTriggers,
    pub(super) frame: &'a Frame,
    pub(super) values: &'a [ScalarValue],
    pub(super) deadline: Instant,
    /// VALUES of a plain INSERT.
    pub(super) literals: Option<&'a Values>,
    /// Tables that earlier parts wrote rows to.
    pub(super) written: BTreeSet<TableId>,
    /// The programs of the running part.
    pub(super) programs: Option<&'a PartPrograms>,
}

/// Result of a part of a statement.
pub(super) struct PartResult {
    pub(super) count: u64,
    /// Rows for the client or for other parts, and their columns.
    pub(super) returned: Option<(SchemaRef, KeptRows)>,
}

impl PartResult {
    /// Refuses other columns than the announced ones. Drivers then run the statement again, so this must precede the commit.
    pub(super) fn check_columns(&self, prepared: &Prepared) -> Result<(), Error> {
        match self.returned.as_ref().filter(|_| prepared.columns.is_some()) {
            Some((schema, _)) => prepared.check_result(schema),
            None => Ok(()),
        }
    }
}

impl<'a> RunningStatement<'a> {
    /// Runs the steps of a statement, and then its body.
    pub(super) async fn run_parts(
        &mut self,
        session: &mut Session,
        writer: &mut Writer,
        bound: &mut BoundStatement,
        programs: &'a [PartPrograms],
    ) -> Result<PartResult, Error> {
        for (at, step) in bound.steps.iter_mut().enumerate() {
            self.programs = programs.get(at);
            let done = self.run(session, writer, &mut step.part).await?;
            if let (Some(table), Some((_, rows))) = (&step.rows, done.returned) {
                if rows.count() > 1 {
                    row_by_row::warn_of_finished_step(self.frame, &mut step.part, &mut bound.body)?;
                }
                rows.fill_table(table)?;
            }
        }
        self.programs = programs.last();
        self.run(session, writer, &mut bound.body).await
    }

    pub(super) fn target_of(&self, change: &BoundChange) -> Result<TableChange<'a>, Error> {
        let Self { frame, values, deadline, programs, .. } = *self;
        let table = table_of(frame, change)?;
        let is_changed_already = self.written.contains(&table.id);
        Ok(TableChange {
            frame,
            table,
            values,
            deadline,
            is_changed_already,
            programs,
            computed: None,
        })
    }

    pub(super) async fn run(
        &mut self,
        session: &mut Session,
        writer: &mut Writer,
        part: &mut Part,
    ) -> Result<PartResult, Error> {
        if let Part::Change(change) = part {
            self.frame.note_policy_needs(change);
        }
        let recorder = &self.frame.ctx.statement().recorder;
        recorder.iter().for_each(|recorder| recorder.begin_part(explained::name_part(part)));
        if !self.triggers.is_in_action {
            newer_rows::check_reads(self.frame, writer, part);
        }
        let stages = self.find_stages(session, part)?;
        let result = if let Some(stages) = stages
            && let Part::Change(change) = &*part
        {
            Box::pin(self.run_row_by_row(session, writer, change, stages)).await
        } else {
            // A compiled statement needs its source again.
            let source = part
                .source_mut()
                .filter(|own| self.frame.link.needs_session() && calls_locks(&own.relation))
                .cloned();
            let computed = match source {
                Some(_) => Box::pin(self.compute_source(session, writer, part)).await?,
                None => None,
            };
            let result = self.run_part(session, writer, part, computed).await;
            part.source_mut().into_iter().zip(source).for_each(|(place, query)| *place = query);
            match result {
                Ok(result) => Ok(result),
                Err(error) => Err(writer.fail_postponed(error, self.deadline).await),
            }
        };
        self.end_attempt(writer, part, result.is_ok());
        let result = result?;
        recorder.iter().for_each(|recorder| recorder.end_part(result.count));
        Ok(result)
    }

    /// Compares an attempt of a part with the earlier ones, or notes it for a later one.
    pub(super) fn end_attempt(&self, writer: &mut Writer, part: &Part, is_done: bool) {
        if self.triggers.is_in_action || (is_done && writer.lost_attempts().is_none()) {
            return;
        }
        let targets = newer_rows::targets_of(self.frame, part);
        match is_done {
            true => newer_rows::check_calls(self.frame, writer),
            false => writer
                .note_failed_attempt(self.frame.snapshot.csn, targets.iter().map(|own| own.id)),
        }
        if let (Part::Change(_), [table]) = (part, targets.as_slice()) {
            let count = writer.count_matches(table);
            newer_rows::compare_matches(self.frame, writer, table, count, is_done);
        }
    }

    async fn run_part(
        &mut self,
        session: &mut Session,
        writer: &mut Writer,
        part: &Part,
        computed: Option<RecordBatch>,
    ) -> Result<PartResult, Error> {
        let change = match part {
            Part::Query(query) => {
                let demand = Some(session.current.demand);
                let returned = match self.frame.link.needs_session() {
                    true => {
                        Box::pin(self.collect_with_calls(session, writer, query, demand)).await?
                    }
                    false => self.collect_source(self.values, || query.clone()).await?,
                };
                let count = returned.1.count();
                if session.current.demand.leaves_some_of(count)
                    && StateUse::of_query(&query.relation)
                        .conflicts_with(&StateUse::of_any_sequence())
                {
                    self.frame.warn_of_unread_calls();
                }
                return Ok(PartResult { count: count as u64, returned: Some(returned) });
            }
            Part::Lock(query) => {
                let locked = Box::pin(self.lock_rows(writer, query)).await?;
                if writer.take_skipped_range() {
                    let message = "SKIP LOCKED may have skipped free rows, because another transaction holds a whole range";
                    session.notice("WARNING", "01000", message);
                }
                return Ok(locked);
            }
            Part::Change(change) => change,
        };
        self.written.extend(&writer.statement.nested_writes);
        let target = TableChange { computed, ..self.target_of(change)? };
        let mut firing = None;
        if !target.table.triggers.is_empty() {
            let events = PlannedEvents::of(&change.action);
            firing =
                Box::pin(self.triggers.begin(session, writer, self.frame, &target.table, events))
                    .await?;
        }
        let changed = change_rows(&target, writer, change, self.literals, firing).await?;
        if changed.count > 0 {
            self.written.insert(target.table.id);
        }
        let returned = match &change.returning {
            None => None,
            Some(returning) => {
                changed.rows.fill_table(&returning.rows)?;
                if self.frame.link.needs_session() {
                    Some(
                        Box::pin(self.collect_with_calls(session, writer, &returning.query, None))
                            .await?,
                    )
                } else if let Some(rows) = self
                    .frame
                    .run_program(self.programs.and_then(|own| own.returning.as_ref()), self.values)
                    .await?
                {
                    Some(self.keep_rows(rows).await?)
                } else {
                    let plan = target.plan(returning.query.clone()).await?;
                    Some(self.keep_rows(plan.execute_in_order(&self.frame.ctx).await?).await?)
                }
            }
        };
        Ok(PartResult { count: changed.count, returned })
    }

    /// Like [`Self::collect`], for the source of the running part. Its program takes these parameters.
    pub(super) async fn collect_source(
        &self,
        parameters: &[ScalarValue],
        query: impl FnOnce() -> BoundQuery,
    ) -> Result<(SchemaRef, KeptRows), Error> {
        match self
            .frame
            .run_program(self.programs.and_then(|own| own.source.as_ref()), parameters)
            .await?
        {
            Some(rows) => self.keep_rows(rows).await,
            None => self.collect(query()).await,
        }
    }

    /// Runs a query and returns its columns and rows.
    pub(super) async fn collect(&self, query: BoundQuery) -> Result<(SchemaRef, KeptRows), Error> {
        let plan = plan_query::plan_bound(self.frame, query, self.values).await?;
        self.keep_rows(plan.execute(&self.frame.ctx).await?).await
    }

    pub(super) async fn keep_rows(
        &self,
        mut rows: SendableRecordBatchStream,
    ) -> Result<(SchemaRef, KeptRows), Error> {
        let kept = KeptRows::collect(self.frame.engine.row_limit(), &mut rows).await?;
        Ok((rows.schema(), kept))
    }
}

async fn change_rows(
    target: &TableChange<'_>,
    writer: &mut Writer,
    change: &BoundChange,
    literals: Option<&Values>,
    firing: Option<TriggerFiring<'_>>,
) -> Result<ChangedRows, Error> {
    let returns = change.returning.is_some();
    writer.renumber_statement();
    match (&change.action, firing) {
        (Action::Insert(rows), firing) => {
            insert::insert(target, writer, rows, (literals, returns), firing).await
        }
        (Action::Update(rows), None) => update_delete::update(target, writer, rows, returns).await,
        (Action::Delete(rows), None) => update_delete::delete(target, writer, rows, returns).await,
        (Action::Merge(rows), None) => update_delete::merge(target, writer, rows).await,
        (Action::Merge(rows), Some(firing)) => {
            Box::pin(triggered_rows::merge(target, writer, firing, rows)).await
        }
        (action @ (Action::Update(rows) | Action::Delete(rows)), Some(firing)) => {
            let is_update = matches!(action, Action::Update(_));
            let event = if is_update { TriggerEvent::Update } else { TriggerEvent::Delete };
            Box::pin(triggered_rows::change_matching(target, writer, firing, event, rows, returns))
                .await
        }
    }
}
