//! The state through which calls can observe each other. Calls without a conflict over it may run in batches, in any order.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::TableId;
use hypertide_sql::{
    binder::tree::{Cast, Relation, Scalar, ScalarKind, SharedRelation},
    pg_types::catalog::catalog,
};

use super::{CatalogFunction, lock_calls::is_lock_function};

/// State that can change while a statement runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharedState {
    Table(TableId),
    /// Every writer changes it, and EXECUTE reads it.
    SomeTable,
    /// EXECUTE changes it, and every reader of a table reads it.
    UnknownTable,
    /// The sequences with this name, in any schema.
    Sequence(String),
    /// A call with a computed name changes it, and every `currval` reads it.
    UnknownSequence,
    /// Every `nextval` changes it; `lastval` and calls with a computed name read it.
    LastValues,
    Settings,
    /// Settings that act without being named, such as the time zone.
    BuiltInSettings,
    /// Advisory locks, cursors and notices.
    Session,
}

/// The state that a call, or a stage of a change, may read and change.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateUse {
    pub reads: BTreeSet<SharedState>,
    pub changes: BTreeSet<SharedState>,
}

impl StateUse {
    /// Returns the use by an expression without its operands.
    pub fn of_call(call: &Scalar) -> Self {
        let mut used = Self::default();
        let (Some(function), ScalarKind::External(_, arguments)) =
            (CatalogFunction::called_by(call), &call.kind)
        else {
            used.reads.extend(reads_text_style(call).then_some(SharedState::BuiltInSettings));
            return used;
        };
        if let Some(known) = &function.state {
            return known.clone();
        }
        used.add_built_in(&function.name, arguments.first().and_then(constant_text));
        used
    }

    /// Returns the use by all calls of a query.
    pub fn of_query(relation: &Relation) -> Self {
        Self::merge(CallCensus::of(relation).counts.keys())
    }

    /// Returns the use by writing a row.
    pub fn of_write(table: TableId) -> Self {
        let changes = BTreeSet::from([SharedState::Table(table), SharedState::SomeTable]);
        Self { changes, ..Self::default() }
    }

    /// Returns the use by the statements that a client may run between two fetches, as far as they use sequences.
    pub fn of_any_sequence() -> Self {
        let mut used = Self::default();
        used.add_built_in("nextval", None);
        used
    }

    pub fn merge<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut all = Self::default();
        for part in parts {
            all.reads.extend(part.reads.iter().cloned());
            all.changes.extend(part.changes.iter().cloned());
        }
        all
    }

    /// Adds a call of a built-in function, with its first argument if that is a known text.
    pub fn add_built_in(&mut self, name: &str, argument: Option<&str>) {
        match (name, argument) {
            ("nextval" | "setval", Some(sequence)) => {
                self.add_update(sequence_named(sequence));
                self.changes.insert(SharedState::LastValues);
            }
            ("nextval" | "setval", None) => {
                self.add_update(SharedState::LastValues);
                self.changes.insert(SharedState::UnknownSequence);
            }
            ("currval", Some(sequence)) => {
                self.reads.extend([sequence_named(sequence), SharedState::UnknownSequence]);
            }
            ("currval" | "lastval", _) => _ = self.reads.insert(SharedState::LastValues),
            ("current_setting", _) => _ = self.reads.insert(SharedState::Settings),
            ("current_user" | "current_role" | "user", _) => {
                self.reads.insert(SharedState::BuiltInSettings);
            }
            ("set_config", setting) => {
                self.add_update(SharedState::Settings);
                if !setting.is_some_and(|name| name.contains('.')) {
                    self.changes.insert(SharedState::BuiltInSettings);
                }
            }
            ("pg_notify", _) => self.add_update(SharedState::Session),
            _ if is_lock_function(name) => self.add_update(SharedState::Session),
            _ => {}
        }
    }

    /// Adds state that is both read and changed.
    pub fn add_update(&mut self, state: SharedState) {
        self.reads.insert(state.clone());
        self.changes.insert(state);
    }

    pub fn is_empty(&self) -> bool {
        self.reads.is_empty() && self.changes.is_empty()
    }

    pub fn affects(&self, other: &Self) -> bool {
        !self.changes.is_disjoint(&other.reads)
    }

    /// Returns true if the order of the two can be observed.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.affects(other) || other.affects(self)
    }
}

/// The calls in a query that use shared state.
#[derive(Default)]
pub struct CallCensus {
    /// Number of calls with each use.
    pub(super) counts: BTreeMap<StateUse, usize>,
    /// True if a call must run row by row.
    pub has_marks: bool,
    /// Addresses of the common table expressions that are counted.
    seen: BTreeSet<usize>,
}

impl CallCensus {
    pub fn of(relation: &Relation) -> Self {
        let mut census = Self::default();
        census.add_relation(relation);
        census
    }

    pub fn of_scalar(scalar: &Scalar) -> Self {
        let mut census = Self::default();
        census.add_scalar(scalar);
        census
    }

    /// Returns true if the order of rows matters to a call.
    pub fn needs_order(&self) -> bool {
        self.has_marks || self.counts.keys().any(|used| !used.changes.is_empty())
    }

    /// Returns true if one of the counted calls, which has this use, conflicts with another.
    pub fn has_conflict(&self, used: &StateUse) -> bool {
        let mut all = self.counts.iter();
        all.any(|(other, count)| (other != used || *count > 1) && used.conflicts_with(other))
    }

    /// Returns the use by the calls outside of a part.
    pub(super) fn use_beside(&self, part: &Self) -> StateUse {
        let rest = self.counts.iter().filter(|(used, count)| part.counts.get(*used) < Some(*count));
        StateUse::merge(rest.map(|(used, _)| used))
    }

    fn add_relation(&mut self, relation: &Relation) {
        match relation {
            Relation::Shared { definition, .. } => {
                if self.seen.insert(std::ptr::from_ref::<SharedRelation>(definition).addr()) {
                    self.add_relation(&definition.relation);
                }
            }
            // The cells of a column are computed in their order, like one call for many rows.
            Relation::Values { rows, columns } => {
                for at in 0..columns.len() {
                    self.add_column(rows.iter().filter_map(|row| row.get(at)));
                }
            }
            _ => relation.each_scalar(&mut |scalar| self.add_scalar(scalar)),
        }
        relation.each_input(&mut |input| self.add_relation(input));
    }

    fn add_column<'a>(&mut self, cells: impl Iterator<Item = &'a Scalar>) {
        let mut column = BTreeMap::<StateUse, usize>::new();
        for cell in cells {
            let census = Self::of_scalar(cell);
            self.has_marks |= census.has_marks;
            for (used, count) in census.counts {
                let most = column.entry(used).or_default();
                *most = if has_subquery(cell) { *most + count } else { count.max(*most) };
            }
        }
        for (used, count) in column {
            *self.counts.entry(used).or_default() += count;
        }
    }

    fn add_scalar(&mut self, scalar: &Scalar) {
        let used = StateUse::of_call(scalar);
        if !used.is_empty() {
            *self.counts.entry(used).or_default() += 1;
        }
        self.has_marks |= CatalogFunction::called_by(scalar).is_some_and(|own| own.is_marked);
        if let ScalarKind::Subquery(subquery) = &scalar.kind {
            self.add_relation(&subquery.relation);
        }
        scalar.each_operand(&mut |operand| self.add_scalar(operand));
    }
}

fn sequence_named(written: &str) -> SharedState {
    let name = written.rsplit_once('.').map_or(written, |(_, name)| name);
    SharedState::Sequence(name.replace('"', "").to_lowercase())
}

pub(super) fn has_subquery(scalar: &Scalar) -> bool {
    scalar.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)))
}

/// Returns true for a built-in function or cast that may depend on the time zone or on the style of dates.
fn reads_text_style(call: &Scalar) -> bool {
    let is_temporal = |value: &Scalar| catalog().arrow_type(value.pg_type).is_temporal();
    match &call.kind {
        ScalarKind::Call(function, operands) => {
            function.volatility == 's'
                && !function.returns_set
                && (is_temporal(call) || operands.iter().any(is_temporal))
        }
        ScalarKind::Cast(value, Cast::Function(_) | Cast::ToText | Cast::FromText) => {
            is_temporal(call) || is_temporal(value)
        }
        _ => false,
    }
}

/// Returns a constant text, also below its conversion to `regclass`.
fn constant_text(value: &Scalar) -> Option<&str> {
    match &value.kind {
        ScalarKind::Constant(text) => text.try_as_str().flatten(),
        ScalarKind::Cast(inner, _) => constant_text(inner),
        ScalarKind::External(function, arguments) if function.name() == "regclassin" => {
            constant_text(arguments.first()?)
        }
        _ => None,
    }
}
