//! Gives the calls of a query PostgreSQL's order: row after row, and from left to right within a row.
//!
//! 1. [`mark_calls`] marks the calls that [conflict](StateUse::conflicts_with). The optimizer neither folds nor moves them.
//! 2. [`lock_calls`](super::lock_calls) moves them above other conditions, sorts and limits.
//! 3. [`order_rows`] gives them one sorted stream of rows, and replaces the joins of subqueries by [subplans](super::subplan).
//! 4. The physical plan passes single rows from the first call on, so it finishes each row before it reads the next.
//!
//! A call that changes state without a conflict only keeps its sort, and still runs for whole batches.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem::replace,
    sync::Arc,
};

use hypertide_sql::binder::tree::{
    BoundQuery, ColumnId, JoinKind, Limit, Relation, Scalar, ScalarKind, SharedRelation, SortKey,
};

use super::{
    CatalogFunction,
    lock_calls::{
        barrier, bigint, calls_locks, is_choice, is_lock_function, is_single_row, unlimited,
        with_needed,
    },
    state_use::{CallCensus, SharedState, StateUse, has_subquery},
    subplan::{SubplanRunner, can_run_alone},
};

/// The binder counts the ids of columns up from zero, and the planner down from the maximum.
const FIRST_COLUMN: u32 = 1 << 31;
/// Window functions whose argument PostgreSQL computes for another row than the current one.
const OFFSET_FUNCTIONS: [&str; 6] =
    ["lag", "lead", "first_value", "last_value", "nth_value", "ntile"];

/// The way in which a plan must pass rows to its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowFlow {
    Any,
    Sorted,
    RowByRow,
}

/// Marks the calls that conflict with each other, or with the `outer` work between two rows of the result.
pub fn mark_calls(relation: &mut Relation, outer: &StateUse, runner: &SubplanRunner) {
    let census = CallCensus::of(relation);
    if census.needs_order() || !outer.is_empty() {
        rewrite_relations(relation, &mut unjoin_lateral_columns);
    }
    let needs_mark = |used: &StateUse| {
        census.has_conflict(used)
            || used.conflicts_with(outer)
            || used.changes.contains(&SharedState::Settings)
    };
    // Loads compute a volatile default as many equal columns of one row.
    let is_one_list = matches!(&*relation, Relation::Map { input, add }
        if matches!(**input, Relation::OneRow) && !add.iter().any(|(_, value)| has_subquery(value)));
    if (is_one_list && census.counts.len() == 1) || !census.counts.keys().any(needs_mark) {
        return;
    }
    rewrite_relations(relation, &mut |part| {
        part.each_scalar_mut(&mut |scalar| {
            rewrite_scalars(scalar, &mut |call| {
                if !needs_mark(&StateUse::of_call(call)) {
                    return;
                }
                let marked = CatalogFunction::called_by(call).map(CatalogFunction::to_marked);
                match (&mut call.kind, marked) {
                    (ScalarKind::External(function, _), Some(marked)) => *function = marked,
                    _ => runner.defer_built_in(call),
                }
            });
        });
    });
}

/// Turns a join with `LATERAL (SELECT …)`, which has no FROM, into further columns. Unlike a join, they keep the order of rows.
fn unjoin_lateral_columns(relation: &mut Relation) {
    fn find_bottom(relation: &mut Relation) -> Option<&mut Relation> {
        match relation {
            Relation::OneRow => Some(relation),
            Relation::Map { input, .. } => find_bottom(input),
            _ => None,
        }
    }
    if let Relation::Join(join) = relation
        && matches!(join.kind, JoinKind::Inner | JoinKind::Left)
        && join.conditions.iter().all(|one| one.kind == ScalarKind::Constant(true.into()))
        && !join.right.outer_columns().is_empty()
        && let Some(bottom) = find_bottom(&mut join.right)
    {
        *bottom = replace(&mut join.left, Relation::OneRow);
        *relation = replace(&mut join.right, Relation::OneRow);
    }
}

/// Keeps the optimizer from dropping the columns whose calls change state, from computing those that conflict in the order of
/// their readers, and from moving an OFFSET below them.
pub(crate) fn pin_calls(query: &mut BoundQuery, flow: RowFlow) {
    let all = CallCensus::of(&query.relation);
    let mut read: BTreeSet<ColumnId> = query.output.iter().map(|column| column.id).collect();
    rewrite_relations(&mut query.relation, &mut |part| {
        part.each_scalar(&mut |scalar| read.extend(scalar.outer_columns()));
    });
    rewrite_relations(&mut query.relation, &mut |part| {
        let cells: Vec<(ColumnId, &Scalar)> = match &*part {
            Relation::Map { add, .. } => add.iter().map(|(id, value)| (*id, value)).collect(),
            Relation::Values { rows, columns } => {
                rows.iter().flat_map(|row| columns.iter().map(|(id, _)| *id).zip(row)).collect()
            }
            _ => return,
        };
        let pinned = cells.into_iter().filter(|(id, value)| {
            let calls = CallCensus::of_scalar(value);
            let is_observed = calls.counts.keys().any(|used| all.has_conflict(used));
            calls.needs_order() && (flow == RowFlow::RowByRow || is_observed || !read.contains(id))
        });
        let pinned: BTreeMap<_, _> = pinned.map(|(id, value)| (id, value.pg_type)).collect();
        let column = |(id, pg_type)| Scalar { kind: ScalarKind::Column(id), pg_type };
        let results = pinned.into_iter().map(column).collect();
        *part = with_needed(replace(part, Relation::OneRow), results);
    });
}

/// Names a place whose calls run for all its rows at once, although other calls could tell.
pub fn find_batched_calls(relation: &mut Relation, outer: &StateUse) -> Option<&'static str> {
    let all = CallCensus::of(relation);
    all.needs_order().then_some(())?;
    let is_observed = |part: CallCensus, is_correlated: bool| {
        let inside = StateUse::merge(part.counts.keys());
        let beside = all.use_beside(&part);
        inside.affects(&beside)
            || inside.conflicts_with(outer)
            || (is_correlated && beside.affects(&inside))
    };
    let is_batched = |part: &Relation| {
        let part = if let Relation::Shared { definition, .. } = part {
            &definition.relation
        } else {
            part
        };
        let is_correlated = !part.outer_columns().is_empty();
        (is_correlated || !has_one_row(part)) && is_observed(CallCensus::of(part), is_correlated)
    };
    let mut place = None;
    rewrite_relations(relation, &mut |part| {
        let part = &*part;
        place = place.or(match part {
            Relation::Join(join) if is_batched(&join.left) || is_batched(&join.right) => {
                Some("a join")
            }
            Relation::Shared { .. } if is_batched(part) => Some("a WITH query"),
            Relation::Window { calls, .. } => {
                let is_shifted = calls.iter().any(|(_, window)| {
                    OFFSET_FUNCTIONS.contains(&window.call.procedure.name)
                        && window.call.arguments.iter().any(needs_order)
                });
                (is_shifted || is_batched(part)).then_some("a window function")
            }
            Relation::Limit(sort)
                if !sort.order.is_empty() && has_calling_subquery(&sort.input) =>
            {
                Some("a subquery in a sorted select list")
            }
            _ if reads_changed_setting(part) => Some("a sorted select list"),
            _ if has_computed_cut(part) => Some("a query with a computed LIMIT or OFFSET"),
            Relation::Limit(cut) if cut.fetch.as_ref().is_some_and(is_end) => {
                RowPipeline::of(part).batched_source
            }
            _ => None,
        });
        part.each_scalar(&mut |scalar| {
            let stays_join = scalar.any(&mut |value| {
                matches!(value.kind, ScalarKind::Subquery(_))
                    && !can_run_alone(value)
                    && is_observed(CallCensus::of_scalar(value), true)
            });
            place = place.or(stays_join.then_some("a subquery"));
        });
    });
    place
}

/// Returns true for a LIMIT other than that of a [`barrier`].
fn is_end(fetch: &Scalar) -> bool {
    *fetch != bigint(i64::MAX)
}

/// Returns true if batches would make other calls than the rows up to the end of a limit need.
fn cuts_among_calls(limit: &Limit) -> bool {
    let has_end = limit.fetch.as_ref().is_some_and(is_end);
    (limit.skip.is_some() && CallCensus::of(&limit.input).needs_order())
        || (has_end && limit.order.is_empty() && RowPipeline::of(&limit.input).filters_by_calls)
}

/// Returns true if calls run for the rows after a limit, or not for those before it, since its counts are unknown to the plan.
fn has_computed_cut(relation: &Relation) -> bool {
    match relation {
        // The counts are computed once for all runs of a correlated subquery, and not at all without rows.
        Relation::Limit(_) if any_scalar(relation, needs_order) => true,
        Relation::Limit(cut) => {
            cut.has_computed_count()
                && cut.order.is_empty()
                && CallCensus::of(&cut.input).needs_order()
        }
        Relation::Map { input, .. } => {
            matches!(&**input, Relation::Limit(cut) if cut.skip.is_some() && cut.has_computed_count())
                && any_scalar(relation, needs_order)
        }
        _ => false,
    }
}

/// Returns true if a select list has a correlated subquery whose calls need an order. PostgreSQL runs it before the sort.
fn has_calling_subquery(list: &Relation) -> bool {
    let Relation::Map { input, add } = list else { return false };
    let mut is_calling = |value: &Scalar| {
        matches!(value.kind, ScalarKind::Subquery(_))
            && !value.outer_columns().is_empty()
            && needs_order(value)
    };
    !is_single_row(input) && add.iter().any(|(_, value)| value.any(&mut is_calling))
}

/// Returns true if one column of a sorted select list only reads settings that another changes. PostgreSQL may compute it before the sort.
fn reads_changed_setting(list: &Relation) -> bool {
    let Relation::Map { input, add } = list else { return false };
    if !matches!(&**input, Relation::Limit(sort) if !sort.order.is_empty()) {
        return false;
    }
    let uses =
        add.iter().map(|(_, value)| StateUse::merge(CallCensus::of_scalar(value).counts.keys()));
    let (readers, writers): (Vec<_>, Vec<_>) = uses.partition(|used| used.changes.is_empty());
    let mut changed = StateUse::merge(&writers);
    changed
        .changes
        .retain(|state| matches!(state, SharedState::Settings | SharedState::BuiltInSettings));
    changed.affects(&StateUse::merge(&readers))
}

/// Keeps the rows in order on their way to the calls. `has_marks` is true if the query has marked calls.
pub(crate) fn order_rows(
    relation: &mut Relation,
    has_marks: bool,
    runner: &SubplanRunner,
) -> RowFlow {
    if !has_marks && !CallCensus::of(relation).needs_order() {
        return RowFlow::Any;
    }
    // Every plan keeps the order from its last sort to its result, so a serial column costs nothing.
    if !has_marks
        && !calls_locks(relation)
        && let Relation::Map { input, add } = relation
        && !add.iter().any(|(_, value)| has_subquery(value))
    {
        return order_rows(input, has_marks, runner);
    }
    let flow = if has_marks { RowFlow::RowByRow } else { RowFlow::Any };
    let mut orderer = RowOrderer { runner: Some(runner), has_marks, flow, column: FIRST_COLUMN };
    rewrite_relations(relation, &mut |part| orderer.order(part));
    orderer.flow
}

struct RowOrderer<'a> {
    /// `None` within a subplan, whose own subqueries are arranged already.
    runner: Option<&'a SubplanRunner>,
    has_marks: bool,
    flow: RowFlow,
    /// Id of the last new column.
    column: u32,
}

impl RowOrderer<'_> {
    fn order(&mut self, relation: &mut Relation) {
        let is_closed = relation.outer_columns().is_empty();
        if matches!(relation, Relation::SetOperation(_)) {
            if is_closed && CallCensus::of(relation).has_marks {
                *relation = barrier(unlimited(replace(relation, Relation::OneRow)));
            }
            return;
        }
        if is_closed && matches!(relation, Relation::Limit(limit) if cuts_among_calls(limit)) {
            self.flow = RowFlow::RowByRow;
        }
        let has_calls = any_scalar(relation, needs_order);
        let below = pipelined_input(relation).map(|input| RowPipeline::of(input));
        let below = below.unwrap_or_default();
        let is_sorted = has_calls && !below.order.is_empty();
        if is_closed && (is_sorted || (has_calls && self.has_marks)) {
            self.merge_input(relation, &below);
        }
        let is_list = has_calls && matches!(relation, Relation::Values { .. });
        let forbids_joins = is_sorted || (self.has_marks && (below.has_calls || is_list));
        relation.each_scalar_mut(&mut |scalar| self.use_subplans(scalar, forbids_joins));
    }

    /// Makes the input of calls one stream, which keeps its sort.
    fn merge_input(&mut self, relation: &mut Relation, below: &RowPipeline) {
        let may_sort = !below.order.is_empty() && !below.has_calls;
        let mut add = Vec::new();
        // FILTER may skip the argument of an aggregate, and a condition the later ones.
        if may_sort && matches!(relation, Relation::Map { .. } | Relation::Expand(_)) {
            relation.each_scalar_mut(&mut |scalar| self.take_subqueries(scalar, &mut add));
        }
        let Some(input) = pipelined_input(relation) else { return };
        let sorts_again = may_sort && (below.has_joins || !add.is_empty());
        let is_merged = matches!(&*input, Relation::Limit(limit) if limit.fetch.is_some());
        if !sorts_again && (is_merged || is_single_row(input)) {
            return;
        }
        let mut rows = replace(input, Relation::OneRow);
        if !add.is_empty() {
            rows = Relation::Map { input: Box::new(rows), add };
        }
        let order = if sorts_again { below.order.clone() } else { Vec::new() };
        *input = barrier(Limit { order, ..unlimited(rows) });
        self.flow = self.flow.max(RowFlow::Sorted);
    }

    /// Makes columns of the subqueries that every row needs and that have no calls, so that they remain joins.
    fn take_subqueries(&mut self, scalar: &mut Scalar, add: &mut Vec<(ColumnId, Scalar)>) {
        if !has_subquery(scalar) {
            return;
        }
        let is_set = matches!(&scalar.kind, ScalarKind::Call(function, _) if function.returns_set);
        if !needs_order(scalar) && !is_set {
            self.column += 1;
            let id = ColumnId(self.column);
            let kind = replace(&mut scalar.kind, ScalarKind::Column(id));
            return add.push((id, Scalar { kind, pg_type: scalar.pg_type }));
        }
        let may_skip = is_choice(scalar);
        let mut is_needed = !matches!(scalar.kind, ScalarKind::Subquery(_));
        scalar.each_operand_mut(&mut |operand| {
            if is_needed {
                self.take_subqueries(operand, add);
            }
            is_needed &= !may_skip;
        });
    }

    fn use_subplans(&mut self, scalar: &mut Scalar, forbids_joins: bool) {
        let Some(runner) = self.runner else { return };
        rewrite_scalars(scalar, &mut |value| {
            if !can_run_alone(value) {
                return;
            }
            let is_correlated = !value.outer_columns().is_empty();
            let calls = CallCensus::of_scalar(value);
            // A subplan without outer columns costs little, and does not run if CASE skips it.
            if forbids_joins || calls.has_marks || (calls.needs_order() && !is_correlated) {
                self.flow =
                    self.flow.max(if is_correlated { RowFlow::RowByRow } else { RowFlow::Sorted });
                let mut inner = RowOrderer { runner: None, ..*self };
                runner.defer_subquery(value, &mut |part| inner.order(part));
                self.column = inner.column;
            }
        });
    }
}

/// The filters, columns and limits below an operator, down to the first sort or other kind of relation.
#[derive(Default)]
struct RowPipeline {
    order: Vec<SortKey>,
    has_calls: bool,
    filters_by_calls: bool,
    has_joins: bool,
    /// Names the source of the rows if it makes all its calls at once.
    batched_source: Option<&'static str>,
}

impl RowPipeline {
    fn of(relation: &Relation) -> Self {
        let mut below = match relation {
            Relation::Limit(limit) if !limit.order.is_empty() => {
                return Self { order: limit.order.clone(), ..Self::default() };
            }
            Relation::Limit(limit) => Self::of(&limit.input),
            Relation::Map { input, .. } | Relation::Filter { input, .. } => Self::of(input),
            Relation::Expand(expand) => Self::of(&expand.input),
            Relation::Values { .. } => Self::default(),
            Relation::Shared { definition, .. } if !has_one_row(&definition.relation) => {
                return Self::of_batched(relation, "a WITH query");
            }
            Relation::Join(_) if !is_single_row(relation) => {
                return Self::of_batched(relation, "a join");
            }
            _ => return Self::default(),
        };
        below.has_calls |= any_scalar(relation, needs_order);
        below.filters_by_calls |= below.has_calls && matches!(relation, Relation::Filter { .. });
        below.has_joins |= any_scalar(relation, has_subquery);
        below
    }

    fn of_batched(source: &Relation, name: &'static str) -> Self {
        let batched_source = CallCensus::of(source).needs_order().then_some(name);
        Self { batched_source, ..Self::default() }
    }
}

/// Returns true for a single row, also that of a function in FROM that returns no set.
fn has_one_row(relation: &Relation) -> bool {
    let Relation::Expand(expand) = relation else { return is_single_row(relation) };
    is_single_row(&expand.input)
        && expand.calls.iter().all(|(_, call)| matches!(call.kind, ScalarKind::External(..)))
}

/// Returns true if the calls below a sort change state, and get their rows in a defined order that differs from it.
pub(super) fn has_own_order(sort: &Limit) -> bool {
    let mut rows = &sort.input;
    let mut changes_state = false;
    while let Relation::Map { input, .. } | Relation::Filter { input, .. } = rows {
        changes_state |= any_scalar(rows, |scalar| {
            scalar.any(&mut |part| {
                // Advisory locks are taken in the order of the result.
                CatalogFunction::called_by(part).is_some_and(|own| !is_lock_function(&own.name))
                    && !StateUse::of_call(part).changes.is_empty()
            })
        });
        rows = input;
    }
    let differs = match rows {
        Relation::Limit(inner) => {
            !inner.order.starts_with(&sort.order) && !sort.order.starts_with(&inner.order)
        }
        Relation::Expand(expand) => expand.ordinality.is_none(),
        other => matches!(other, Relation::Values { .. }),
    };
    changes_state && differs && !sort.order.is_empty()
}

/// Returns the input of a relation that computes its expressions for each row as it arrives.
fn pipelined_input(relation: &mut Relation) -> Option<&mut Relation> {
    match relation {
        Relation::Map { input, .. } | Relation::Filter { input, .. } => Some(input.as_mut()),
        Relation::Aggregate(groups) => Some(&mut groups.input),
        Relation::Expand(expand) => Some(&mut expand.input),
        _ => None,
    }
}

fn needs_order(scalar: &Scalar) -> bool {
    CallCensus::of_scalar(scalar).needs_order()
}

fn any_scalar(relation: &Relation, test: fn(&Scalar) -> bool) -> bool {
    let mut found = false;
    relation.each_scalar(&mut |scalar| found = found || test(scalar));
    found
}

/// Calls `change` for each part of an expression after its operands. Does not enter the relations of subqueries.
pub(crate) fn rewrite_scalars(scalar: &mut Scalar, change: &mut dyn FnMut(&mut Scalar)) {
    scalar.each_operand_mut(&mut |operand| rewrite_scalars(operand, change));
    change(scalar);
}

/// Calls `change` for each relation after its inputs and subqueries, and once within each common table expression.
pub(crate) fn rewrite_relations(relation: &mut Relation, change: &mut dyn FnMut(&mut Relation)) {
    rewrite_with(relation, &mut HashMap::new(), change);
}

/// `shared` has each original definition, which keeps its address taken, with the changed one.
fn rewrite_with(
    relation: &mut Relation,
    shared: &mut HashMap<*const SharedRelation, [Arc<SharedRelation>; 2]>,
    change: &mut dyn FnMut(&mut Relation),
) {
    if let Relation::Shared { definition, .. } = relation {
        let address = Arc::as_ptr(definition);
        if let Some([_, changed]) = shared.get(&address) {
            *definition = Arc::clone(changed);
        } else {
            let mut rows = definition.relation.clone();
            rewrite_with(&mut rows, shared, change);
            let changed = Arc::new(SharedRelation {
                name: definition.name.clone(),
                relation: rows,
                is_materialized: definition.is_materialized,
            });
            shared.insert(address, [replace(definition, Arc::clone(&changed)), changed]);
        }
    }
    relation.each_input_mut(&mut |input| rewrite_with(input, shared, change));
    relation.each_scalar_mut(&mut |scalar| {
        rewrite_scalars(scalar, &mut |value| {
            if let ScalarKind::Subquery(subquery) = &mut value.kind {
                rewrite_with(&mut subquery.relation, shared, change);
            }
        });
    });
    change(relation);
}
