//! Arranges a bound query so that it calls the functions of advisory locks for exactly the rows that need it, in their order.
//! Routines with [effects](CallEffects) count as such functions.
//!
//! Operators work on batches, and the optimizer moves conditions and drops unused columns. Either would take other locks than the
//! client expects. So the calls move above all other conditions, the sort, and a limit that nothing passes:
//!
//! ```text
//! SELECT id FROM jobs WHERE pg_try_advisory_lock(id) AND due ORDER BY id LIMIT 2
//!
//! Limit 2
//!   Filter  pg_try_advisory_lock(id)    row by row, and false after 2 successes
//!     Limit of all rows, ordered by id
//!       Filter  due
//! ```

use std::{
    collections::{BTreeSet, HashMap},
    mem::replace,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use arrow::{
    array::{ArrayRef, AsArray as _, BooleanArray},
    datatypes::{DataType, Int64Type},
};
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{
        ColumnId, Comparison, JoinKind, Limit, Relation, Scalar, ScalarKind, SharedRelation,
        SubqueryKind,
    },
    pg_types::pg_type::PgType,
};

use super::{
    ApplyToBatch, CallEffects, CatalogFunction, FunctionBody, call_order::has_own_order,
    effects_of_call, state_use::CallCensus,
};

/// Start of the name of a function that stops once a limit has enough rows.
pub(super) const LIMITED_PREFIX: &str = "limited_";

/// Returns true for the name of a function that takes or releases advisory locks.
pub fn is_lock_function(name: &str) -> bool {
    name.starts_with("pg_advisory_") || name.starts_with("pg_try_advisory_")
}

/// Returns true if a relation calls such a function anywhere.
pub fn calls_locks(relation: &Relation) -> bool {
    let mut found = matches!(relation, Relation::Shared { definition, .. } if calls_locks(&definition.relation));
    relation.each_scalar(&mut |scalar| {
        found = found || locks_for_each_row(scalar);
        scalar.each_subquery(&mut |subquery| found = found || calls_locks(&subquery.relation));
    });
    relation.each_input(&mut |input| found = found || calls_locks(input));
    found
}

/// Arranges the calls of a query, whose plan may then run once. Refuses calls that would lock rows beyond a LIMIT.
///
/// Returns true if a routine may still run more often than the statement says. It must then write nothing.
pub(crate) fn arrange_calls(relation: &mut Relation) -> Result<bool, Error> {
    let certain = certain_call(relation);
    let mut arranger = CallArranger::default();
    arranger.arrange(relation, false);
    match certain.filter(|_| arranger.locks_too_much) {
        None => Ok(arranger.locks_too_much
            || arranger.has_surplus_calls
            || arranger.needed.len() < arranger.shared.len()),
        Some(what) => Err(misplaced_call(what)),
    }
}

/// Returns the error for a function that a plan would call too often.
pub fn misplaced_call(what: impl std::fmt::Display) -> Error {
    Error::unsupported(format_args!("{what} in this place")).with_hint(
        "It would be called too often. Make the call a whole column or condition of the query that has the LIMIT, if any.",
    )
}

/// Describes a function in the relation that certainly has effects.
fn certain_call(relation: &Relation) -> Option<String> {
    let mut found = if let Relation::Shared { definition, .. } = relation {
        certain_call(&definition.relation)
    } else {
        None
    };
    relation.each_scalar(&mut |scalar| {
        scalar.any(&mut |part| {
            if let ScalarKind::External(function, _) = &part.kind
                && effects_of_call(function) == CallEffects::Certain
            {
                found = Some(match function.name() {
                    name if is_lock_function(name) => "an advisory lock function".to_owned(),
                    name => format!("function {name}, which changes something,"),
                });
            }
            found.is_some()
        });
        scalar.each_subquery(&mut |subquery| {
            found = found.take().or_else(|| certain_call(&subquery.relation))
        });
    });
    relation.each_input(&mut |input| found = found.take().or_else(|| certain_call(input)));
    found
}

#[derive(Default)]
struct CallArranger {
    /// Common table expressions by their address: the original, which keeps the address taken, and the arranged one.
    shared: HashMap<*const SharedRelation, [Arc<SharedRelation>; 2]>,
    /// Those of them that the query uses outside of skippable operands.
    needed: BTreeSet<*const SharedRelation>,
    locks_too_much: bool,
    /// True if calls may run for rows that nothing needs, in a place where only writes are refused.
    has_surplus_calls: bool,
    /// True within an operand that CASE, COALESCE, AND, OR or FILTER may skip.
    is_skippable: bool,
}

/// Expressions that call lock functions or need their results.
enum LateStep {
    Columns(Vec<(ColumnId, Scalar)>),
    Condition(Scalar),
}

impl LateStep {
    fn has_subquery(&self) -> bool {
        let mut found = false;
        match self {
            Self::Columns(add) => {
                add.iter().for_each(|(_, value)| value.each_subquery(&mut |_| found = true))
            }
            Self::Condition(condition) => condition.each_subquery(&mut |_| found = true),
        }
        found
    }
}

impl CallArranger {
    /// `is_cut` is true if a LIMIT further up may drop rows of the relation.
    fn arrange(&mut self, relation: &mut Relation, mut is_cut: bool) {
        if !calls_locks(relation) || self.lift_calls(relation, is_cut) {
            return;
        }
        let is_skippable = self.is_skippable;
        match relation {
            Relation::Shared { definition, .. } => self.arrange_shared(definition, is_cut),
            Relation::Limit(limit) => is_cut |= limit.fetch.is_some(),
            Relation::Aggregate(groups) => {
                is_cut = false;
                self.is_skippable |=
                    groups.aggregates.iter().any(|(_, call)| call.filter.is_some());
            }
            Relation::Window { calls, .. } => {
                let filtered = calls.iter().filter(|(_, window)| window.call.filter.is_some());
                for value in filtered.flat_map(|(_, window)| &window.call.arguments) {
                    value.each_subquery(&mut |inner| {
                        self.has_surplus_calls |= calls_locks(&inner.relation)
                    });
                }
            }
            // An outer join computes its keys for whole sides.
            Relation::Join(join) if is_skippable && join.kind != JoinKind::Inner => {
                self.has_surplus_calls |= join.conditions.iter().any(locks_for_each_row);
            }
            Relation::SetOperation(operation) => {
                self.has_surplus_calls |= is_cut && operation.all && calls_locks(&operation.right);
            }
            // The conditions of WHERE have no order.
            Relation::Filter { conditions, .. } => {
                *conditions = conditions.drain(..).flat_map(conjuncts).collect();
            }
            _ => {}
        }
        let has_surplus_rows = is_cut && !is_single_row(called_rows(relation));
        relation.each_scalar_mut(&mut |scalar| {
            self.locks_too_much |= has_surplus_rows && locks_for_each_row(scalar);
            self.arrange_scalar(scalar);
        });
        self.is_skippable = is_skippable;
        relation.each_input_mut(&mut |input| self.arrange(input, is_cut));
        if let Relation::Map { input, add } = relation {
            let step = LateStep::Columns(std::mem::take(add));
            *relation = add_step(replace(input, Relation::OneRow), step);
        }
    }

    fn arrange_shared(&mut self, definition: &mut Arc<SharedRelation>, is_cut: bool) {
        let address = Arc::as_ptr(definition);
        self.needed.extend((!self.is_skippable).then_some(address));
        if let Some([_, arranged]) = self.shared.get(&address) {
            *definition = Arc::clone(arranged);
            return;
        }
        let mut relation = definition.relation.clone();
        self.arrange(&mut relation, is_cut);
        let arranged = Arc::new(SharedRelation {
            name: definition.name.clone(),
            relation,
            is_materialized: true,
        });
        self.shared.insert(address, [replace(definition, Arc::clone(&arranged)), arranged]);
    }

    fn arrange_scalar(&mut self, scalar: &mut Scalar) {
        let is_choice = is_choice(scalar);
        let is_skippable = self.is_skippable;
        scalar.each_operand_mut(&mut |operand| {
            self.arrange_scalar(operand);
            self.is_skippable |= is_choice;
        });
        self.is_skippable = is_skippable;
        if let ScalarKind::Subquery(subquery) = &mut scalar.kind {
            let is_exists = matches!(subquery.kind, SubqueryKind::Exists);
            if is_exists && calls_locks(&subquery.relation) && !is_single_row(&subquery.relation) {
                let all = unlimited(replace(&mut subquery.relation, Relation::OneRow));
                subquery.relation = barrier(Limit { fetch: Some(bigint(1)), ..all });
            }
            self.arrange(&mut subquery.relation, false);
            if is_skippable && scalar.any(&mut has_effects) {
                scalar.run_on_demand();
            }
        }
    }

    /// Moves the calls in the topmost filters and columns of a relation above its sort. Returns false if it changed nothing.
    fn lift_calls(&mut self, relation: &mut Relation, is_cut: bool) -> bool {
        if is_single_row(relation) || !relation.outer_columns().is_empty() {
            return false;
        }
        // The sort needs all rows, so no limit cuts the calls below it.
        if let Relation::Limit(sort) = relation
            && has_own_order(sort)
        {
            self.arrange(&mut sort.input, false);
            return true;
        }
        let mut limit = match relation.clone() {
            Relation::Limit(limit) => *limit,
            other => unlimited(other),
        };
        let mut late = BTreeSet::new();
        let mut steps = take_steps(&mut limit.input, &mut late);
        if steps.is_empty() || limit.order.iter().any(|key| is_late(&key.expression, &late)) {
            return false;
        }
        let is_limited = limit.fetch.is_some();
        self.locks_too_much |= is_cut && !is_limited;
        self.has_surplus_calls |= is_cut && !has_one_row(&limit);
        self.arrange(&mut limit.input, is_limited);
        for step in &mut steps {
            match step {
                LateStep::Columns(add) => {
                    add.iter_mut().for_each(|(_, value)| self.arrange_scalar(value))
                }
                LateStep::Condition(condition) => self.arrange_scalar(condition),
            }
        }
        // A subquery becomes a join, which keeps no order.
        let order =
            if steps.iter().any(LateStep::has_subquery) { limit.order.clone() } else { Vec::new() };
        if let Some(last) = steps.iter().rposition(|step| matches!(step, LateStep::Condition(_))) {
            let mut deciding: Vec<_> = steps.drain(..=last).collect();
            self.locks_too_much |= is_limited && stop_at_limit(&mut deciding, &limit).is_none();
            let sorted =
                Limit { order: std::mem::take(&mut limit.order), ..unlimited(limit.input) };
            limit.input = deciding.into_iter().fold(barrier(sorted), add_step);
        }
        // The select list also runs for the rows that OFFSET skips.
        let skip = if steps.is_empty() { None } else { limit.take_skip() };
        *relation = steps.into_iter().fold(barrier(limit), add_step);
        if !order.is_empty() || skip.is_some() {
            let rows = unlimited(replace(relation, Relation::OneRow));
            *relation = barrier(Limit { order, skip, ..rows });
        }
        true
    }
}

/// Takes the late expressions out of the topmost filters and columns, innermost first. Adds their columns to `late`.
fn take_steps(relation: &mut Relation, late: &mut BTreeSet<ColumnId>) -> Vec<LateStep> {
    let (input, steps, is_empty) = match relation {
        Relation::Map { input, add } if !is_single_row(input) => {
            let mut steps = take_steps(input, late);
            let taken: Vec<_> = add
                .extract_if(.., |(_, value)| {
                    is_late(value, late) || CallCensus::of_scalar(value).has_marks
                })
                .collect();
            late.extend(taken.iter().map(|(id, _)| *id));
            steps.extend((!taken.is_empty()).then_some(LateStep::Columns(taken)));
            (input, steps, add.is_empty())
        }
        Relation::Filter { input, conditions } if !is_single_row(input) => {
            let mut steps = take_steps(input, late);
            *conditions = conditions.drain(..).flat_map(conjuncts).collect();
            steps.extend(
                conditions.extract_if(.., |part| is_late(part, late)).map(LateStep::Condition),
            );
            (input, steps, conditions.is_empty())
        }
        _ => return Vec::new(),
    };
    if is_empty {
        *relation = replace(input, Relation::OneRow);
    }
    steps
}

fn add_step(input: Relation, step: LateStep) -> Relation {
    let add = match step {
        LateStep::Condition(condition) => {
            return Relation::Filter { input: Box::new(input), conditions: vec![condition] };
        }
        LateStep::Columns(add) => add,
    };
    let calls = add.iter().filter(|(_, value)| locks_for_each_row(value));
    let results: Vec<_> = calls
        .map(|(id, value)| Scalar { kind: ScalarKind::Column(*id), pg_type: value.pg_type })
        .collect();
    with_needed(Relation::Map { input: Box::new(input), add }, results)
}

/// Adds a condition that reads the results of calls, and so keeps the optimizer from dropping them.
pub(super) fn with_needed(input: Relation, results: Vec<Scalar>) -> Relation {
    if results.is_empty() {
        return input;
    }
    let always: ApplyToBatch =
        Arc::new(|_, rows| Ok(Arc::new(BooleanArray::from(vec![true; rows]))));
    let conditions = vec![volatile_condition("was_called", always, results)];
    Relation::Filter { input: Box::new(input), conditions }
}

/// Makes the call that alone decides on the rows stop once the limit has enough. Returns `None` if there is no such call.
fn stop_at_limit(deciding: &mut [LateStep], limit: &Limit) -> Option<()> {
    let call = match deciding {
        _ if limit.with_ties => return None,
        [LateStep::Condition(condition)] => {
            *condition = tested_value(condition).clone();
            condition
        }
        [LateStep::Columns(add), LateStep::Condition(condition)] => {
            let [(id, call)] = add.as_mut_slice() else { return None };
            (tested_value(condition).kind == ScalarKind::Column(*id)).then_some(call)?
        }
        _ => return None,
    };
    let ScalarKind::External(function, keys) = &call.kind else { return None };
    let function = function.inner().downcast_ref::<CatalogFunction>()?;
    let FunctionBody::Volatile(apply) = function.body.as_ref() else { return None };
    let bounds = [limit.skip.clone().unwrap_or_else(|| bigint(0)), limit.fetch.clone()?];
    let arguments = bounds.into_iter().chain(keys.iter().cloned()).collect();
    *call = volatile_condition(
        &format!("{LIMITED_PREFIX}{}", function.name),
        until_enough(Arc::clone(apply)),
        arguments,
    );
    Some(())
}

/// Wraps a boolean function. The wrapper takes OFFSET and LIMIT first, and calls it row by row until it was true that often.
fn until_enough(apply: ApplyToBatch) -> ApplyToBatch {
    let successes = AtomicI64::new(0);
    Arc::new(move |arguments, rows| {
        let [skip, fetch, keys @ ..] = arguments else { unreachable!("the bounds come first") };
        let bound = |values: &ArrayRef| values.as_primitive::<Int64Type>().iter().next().flatten();
        let enough = bound(fetch).unwrap_or(i64::MAX).saturating_add(bound(skip).unwrap_or(0));
        let mut results = Vec::with_capacity(rows);
        while results.len() < rows && successes.load(Ordering::Relaxed) < enough {
            let row: Vec<_> = keys.iter().map(|key| key.slice(results.len(), 1)).collect();
            let is_true = apply(&row, 1)?.as_boolean().true_count() == 1;
            successes.fetch_add(is_true.into(), Ordering::Relaxed);
            results.push(is_true);
        }
        results.resize(rows, false);
        Ok(Arc::new(BooleanArray::from(results)))
    })
}

/// Returns the `x` of `x = true` and `x IS TRUE`, or else the condition itself.
fn tested_value(condition: &Scalar) -> &Scalar {
    match &condition.kind {
        ScalarKind::Compare(Comparison::Equal | Comparison::NotDistinct, value, other)
            if other.kind == ScalarKind::Constant(true.into()) =>
        {
            value
        }
        _ => condition,
    }
}

fn is_late(scalar: &Scalar, late: &BTreeSet<ColumnId>) -> bool {
    locks_for_each_row(scalar) || !scalar.outer_columns().is_disjoint(late)
}

/// Returns true if an expression calls a lock function itself or in a correlated subquery.
fn locks_for_each_row(scalar: &Scalar) -> bool {
    let mut found = has_effects(scalar);
    if let ScalarKind::Subquery(subquery) = &scalar.kind {
        found = !subquery.relation.outer_columns().is_empty()
            && subquery.relation.any(&mut has_effects);
    }
    scalar.each_operand(&mut |operand| found = found || locks_for_each_row(operand));
    found
}

fn has_effects(call: &Scalar) -> bool {
    matches!(&call.kind, ScalarKind::External(function, _) if effects_of_call(function) != CallEffects::None)
}

/// Returns true if some calls of a relation are needed only by the rows after its first one.
pub fn calls_for_later_rows(relation: &Relation) -> bool {
    let mut found = match relation {
        Relation::Aggregate(_) => return false,
        Relation::Shared { definition, .. } => calls_for_later_rows(&definition.relation),
        Relation::SetOperation(operation) => operation.all && calls_locks(&operation.right),
        _ => false,
    };
    if !is_single_row(called_rows(relation)) {
        relation.each_scalar(&mut |scalar| found |= locks_for_each_row(scalar));
    }
    relation.each_input(&mut |input| found |= calls_for_later_rows(input));
    found
}

/// Keeps only the first rows of a query, with a limit that its calls can stop at.
pub(crate) fn keep_first_rows(relation: &mut Relation, count: i64) {
    match relation {
        Relation::Map { input, add } if !add.iter().any(|(_, value)| locks_for_each_row(value)) => {
            keep_first_rows(input, count);
        }
        Relation::Limit(limit) if limit.fetch.is_none() => limit.fetch = Some(bigint(count)),
        _ => {
            let all = unlimited(replace(relation, Relation::OneRow));
            *relation = barrier(Limit { fetch: Some(bigint(count)), ..all });
        }
    }
}

/// Returns the rows for which the expressions of a relation run.
fn called_rows(relation: &Relation) -> &Relation {
    if let Relation::Expand(expand) = relation { &expand.input } else { relation }
}

/// Returns true for an expression that may skip its operands after the first.
pub(super) fn is_choice(scalar: &Scalar) -> bool {
    matches!(
        scalar.kind,
        ScalarKind::Case(..)
            | ScalarKind::Switch { .. }
            | ScalarKind::Coalesce(_)
            | ScalarKind::And(_)
            | ScalarKind::Or(_)
    )
}

fn has_one_row(limit: &Limit) -> bool {
    !limit.with_ties && limit.fetch == Some(bigint(1))
}

/// Returns true for a relation that has at most one row.
pub fn is_single_row(relation: &Relation) -> bool {
    match relation {
        Relation::OneRow => true,
        Relation::Map { input, .. } | Relation::Filter { input, .. } => is_single_row(input),
        Relation::Limit(limit) => is_single_row(&limit.input),
        Relation::Aggregate(aggregate) => {
            aggregate.keys.is_empty() && aggregate.grouping_sets.is_none()
        }
        _ => false,
    }
}

fn conjuncts(condition: Scalar) -> Vec<Scalar> {
    match condition.kind {
        ScalarKind::And(parts) => parts.into_iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

pub(super) fn unlimited(input: Relation) -> Limit {
    Limit { input, order: Vec::new(), skip: None, fetch: None, with_ties: false }
}

/// Gives a limit a bound if it has none. It then keeps its sort, merges its input into one stream, and lets no filter pass.
pub(super) fn barrier(mut limit: Limit) -> Relation {
    limit.fetch.get_or_insert_with(|| bigint(i64::MAX));
    Relation::Limit(Box::new(limit))
}

pub(super) fn bigint(value: i64) -> Scalar {
    Scalar { kind: ScalarKind::Constant(ScalarValue::from(value)), pg_type: PgType::INT8 }
}

fn volatile_condition(name: &str, apply: ApplyToBatch, arguments: Vec<Scalar>) -> Scalar {
    let function = CatalogFunction::volatile_udf(name, DataType::Boolean, apply);
    Scalar { kind: ScalarKind::External(Arc::new(function), arguments), pg_type: PgType::BOOL }
}
