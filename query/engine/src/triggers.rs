//! Fires the triggers of a statement, in PostgreSQL's order.
//!
//! ```text
//! BEFORE STATEMENT ── lock ── BEFORE ROW ── checks, keys, write ── RETURNING ── foreign keys ── AFTER ROW ── AFTER STATEMENT
//! ```
//!
//! Functions run at the access node and use the writer of the statement, so a statement that runs again undoes their writes
//! with its own. A table without triggers costs one test of an empty list.

mod after_queue;
mod batched_write;
mod compiled_trigger;
mod firing;
pub(crate) mod loaded_rows;
pub(crate) mod old_row_locks;
mod prepared_trigger;
pub(crate) mod row_stages;
mod row_versions;
pub(crate) mod writer_loan;

use std::sync::Arc;

use hypertide_meta::catalog::{Catalog, Table, Trigger};
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::{Action, Conflict, MergeKind};
use hypertide_write::writer::Writer;

use self::{firing::TableTriggers, row_stages::RowStages};
pub(super) use self::{
    firing::TriggerFiring,
    row_versions::{RowVersions, differing_columns},
};
use crate::{Session, routines::effects::name_reach::may_name_objects, session::Frame};

/// The triggers of one attempt of a statement, with those of its referential actions.
#[derive(Debug, Default)]
pub(crate) struct StatementTriggers {
    /// In the order of their first changes.
    tables: Vec<TableTriggers>,
    /// True once the actions of foreign keys have begun.
    pub(crate) is_in_action: bool,
}

/// The changes that a part of a statement may make to its table.
#[derive(Clone, Debug)]
pub(crate) struct PlannedEvents<'a> {
    /// In the order of their BEFORE STATEMENT triggers.
    events: Vec<TriggerEvent>,
    /// Positions of the columns in SET.
    assigned: &'a [usize],
    /// `None` unless the part runs row by row.
    stages: Option<RowStages>,
}

impl<'a> PlannedEvents<'a> {
    pub(crate) fn only(event: TriggerEvent) -> Self {
        Self { events: vec![event], assigned: &[], stages: None }
    }

    pub(crate) fn with_stages(self, stages: Option<RowStages>) -> Self {
        Self { stages, ..self }
    }

    pub(crate) fn of_insert(conflict: Option<&'a Conflict>) -> Self {
        match conflict.and_then(|conflict| conflict.update.as_ref()) {
            Some(update) => Self {
                events: vec![TriggerEvent::Insert, TriggerEvent::Update],
                assigned: &update.assigned,
                stages: None,
            },
            None => Self::only(TriggerEvent::Insert),
        }
    }

    /// Returns true if a table has a trigger for one of the changes, even a disabled one.
    pub(crate) fn may_fire(&self, table: &Table) -> bool {
        self.triggers_of(table).next().is_some()
    }

    /// Returns true if the function or the condition of such a trigger may read rows.
    pub(crate) fn may_read(&self, catalog: &Catalog, table: &Table) -> bool {
        self.triggers_of(table).any(|trigger| {
            let body = catalog.routine(trigger.rule.function).map(|own| &own.definition.body);
            let condition = trigger.rule.condition.as_ref().map(|own| &own.text);
            body.into_iter().chain(condition).any(|text| may_name_objects(catalog, text))
        })
    }

    fn triggers_of(&self, table: &'a Table) -> impl Iterator<Item = &'a Trigger> {
        table
            .triggers
            .iter()
            .filter(|trigger| self.events.iter().any(|event| self.concerns(table, trigger, *event)))
    }

    fn concerns(&self, table: &Table, trigger: &Trigger, event: TriggerEvent) -> bool {
        trigger.rule.clauses.events.contains(&event)
            && (event != TriggerEvent::Update || firing::watches(table, trigger, self.assigned))
    }

    pub(crate) fn of(action: &'a Action) -> Self {
        match action {
            Action::Insert(insertion) => Self::of_insert(insertion.conflict.as_ref()),
            Action::Update(rows) => {
                Self { assigned: &rows.assigned, ..Self::only(TriggerEvent::Update) }
            }
            Action::Delete(_) => Self::only(TriggerEvent::Delete),
            Action::Merge(rows) => {
                let kinds = [MergeKind::Insert, MergeKind::Update, MergeKind::Delete].into_iter();
                let events = kinds.filter(|kind| rows.actions.contains(kind)).filter_map(event_of);
                Self { events: events.collect(), assigned: &rows.assigned, stages: None }
            }
        }
    }
}

/// Returns the event of a clause of MERGE.
pub(crate) const fn event_of(kind: MergeKind) -> Option<TriggerEvent> {
    match kind {
        MergeKind::Insert => Some(TriggerEvent::Insert),
        MergeKind::Update => Some(TriggerEvent::Update),
        MergeKind::Delete => Some(TriggerEvent::Delete),
        MergeKind::Nothing => None,
    }
}

impl StatementTriggers {
    /// Fires the BEFORE STATEMENT triggers of a change. Returns `None` if its rows can be written as if there were no triggers.
    pub(crate) async fn begin<'a>(
        &'a mut self,
        session: &'a mut Session,
        writer: &mut Writer,
        frame: &Frame,
        table: &Arc<Table>,
        planned: PlannedEvents<'_>,
    ) -> Result<Option<TriggerFiring<'a>>, Error> {
        if self.tables.iter().all(|known| known.table.id != table.id) {
            self.tables.push(TableTriggers::new(session, frame, table));
        }
        let found = self.tables.iter_mut().find(|known| known.table.id == table.id);
        let triggers = found.expect("the table was added");
        if self.is_in_action {
            triggers.run_as_owner(session).await?;
        }
        triggers.choose(&planned).await?;
        triggers.stages = planned.stages.map(|stages| (stages, frame.clone()));
        if triggers.stages.is_some() {
            frame.note_ordered_calls();
        }
        writer.statement.may_postpone &= !triggers.has_calls() && triggers.stages.is_none();
        let mut firing = TriggerFiring { session, triggers };
        firing.before_statement(writer, &planned.events).await?;
        Ok(firing.needs_rows().then_some(firing))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Checks the foreign keys of the statement, whose actions have run, and fires its AFTER triggers.
    pub(crate) async fn finish(
        self,
        session: &mut Session,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        if writer.statement.keys.awaits_check() {
            Box::pin(session.check_statement_keys(writer)).await?;
        }
        for mut triggers in self.tables {
            TriggerFiring { session, triggers: &mut triggers }.after_statement(writer).await?;
        }
        Ok(())
    }
}
