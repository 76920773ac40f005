//! Decides if a change must finish each row before it computes the next.
//!
//! ```text
//! source ── defaults ── WHEN, BEFORE triggers ── checks ── ON CONFLICT ── write ── RETURNING
//! ```
//!
//! Each stage usually takes a whole batch. That can be observed only if two of them [conflict](StateUse::conflicts_with).

use hypertide_meta::catalog::Table;
use hypertide_planner::catalog_function::state_use::{SharedState, StateUse};
use hypertide_proto::trigger::TriggerEvent;
use hypertide_system_catalog::user_types::types_of_table;

use super::PlannedEvents;
use crate::{
    Session,
    routines::effects::name_reach::{use_of_expression, use_of_routine},
    session::Frame,
};

/// The stages that the text of a statement gives.
#[derive(Default)]
pub(crate) struct WrittenStages {
    pub(crate) source: StateUse,
    /// Positions of the columns that get their defaults, unless the source computes these.
    pub(crate) defaults: Vec<usize>,
    pub(crate) conflict: StateUse,
    pub(crate) returning: StateUse,
}

/// The needs of a change that runs row by row.
#[derive(Clone, Debug)]
pub(crate) struct RowStages {
    /// The use by all stages after the source.
    pub(crate) after_source: StateUse,
    /// Positions of the defaults that use shared state.
    pub(crate) defaults: Vec<usize>,
    /// True if a function may read the changed table.
    pub(super) uses_table: bool,
    /// True if a check, WHEN or ON CONFLICT reads tables. Its functions run in a detached session, which needs a snapshot.
    pub(super) needs_snapshots: bool,
}

impl RowStages {
    /// Returns `None` if the change may work in batches.
    pub(crate) fn find(
        session: &Session,
        frame: &Frame,
        table: &Table,
        planned: &PlannedEvents<'_>,
        written: WrittenStages,
    ) -> Option<Self> {
        let catalog = &frame.snapshot.image.catalog;
        let WrittenStages { source, mut defaults, conflict, returning } = written;
        let triggers = table.triggers.iter().filter(|trigger| {
            trigger.mode.fires(session.is_replica())
                && planned.events.iter().any(|event| trigger.rule.clauses.events.contains(event))
        });
        let conditions = triggers.clone().filter_map(|trigger| trigger.rule.condition.as_ref());
        let mut stages: Vec<StateUse> =
            conditions.map(|condition| use_of_expression(catalog, &condition.text)).collect();
        stages.push(conflict);
        if planned.events != [TriggerEvent::Delete] {
            stages.extend(use_of_checks(frame, table));
        }
        let needs_snapshots =
            stages.iter().any(|stage| stage.reads.contains(&SharedState::UnknownTable));
        defaults.retain(|at| {
            let default = table.columns.columns.get(*at).and_then(|own| own.effective_default());
            let used = default.map(|text| use_of_expression(catalog, text));
            used.filter(|used| !used.is_empty()).map(|used| stages.push(used)).is_some()
        });
        stages.push(returning);
        if source.is_empty() && stages.iter().all(StateUse::is_empty) {
            return None;
        }
        let write = StateUse::of_write(table.id);
        let uses_table = stages.iter().chain([&source]).any(|stage| write.affects(stage));
        // Triggers keep their own order with each other and with the write.
        let mut after_source = write;
        for trigger in triggers.filter(|trigger| trigger.rule.clauses.is_before) {
            let used =
                catalog.routine(trigger.rule.function).map(|own| use_of_routine(catalog, own));
            after_source = StateUse::merge(used.iter().chain([&after_source]));
        }
        let mut has_conflict = false;
        for stage in &stages {
            has_conflict |= stage.conflicts_with(&after_source);
            after_source = StateUse::merge([stage, &after_source]);
        }
        has_conflict |= source.conflicts_with(&after_source);
        has_conflict.then_some(Self { after_source, defaults, uses_table, needs_snapshots })
    }
}

/// Returns the use by each check of a table and of its domains.
fn use_of_checks(frame: &Frame, table: &Table) -> Vec<StateUse> {
    let catalog = &frame.snapshot.image.catalog;
    let checks = table.columns.checks.iter();
    let mut uses: Vec<_> =
        checks.map(|check| use_of_expression(catalog, &check.condition.text)).collect();
    if table.columns.columns.iter().any(|column| column.has_domain_rules()) {
        let texts = types_of_table(catalog, table).flat_map(|own| catalog.stored_texts(own.id));
        let is_default = |text: &String| {
            table.columns.columns.iter().any(|column| column.effective_default() == Some(text))
        };
        let checks = texts.map(|stored| stored.content.text).filter(|text| !is_default(text));
        uses.extend(checks.map(|text| use_of_expression(catalog, &text)));
    }
    uses
}
