//! Expressions that are planned and run at the moment when a row needs their value, like PostgreSQL's subplans.
//!
//! A subquery is otherwise a join, which computes it for all rows at once, and a built-in function has the time zone of the
//! statement's start. A subplan costs one plan for each row.

use std::{
    fmt,
    mem::replace,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{Array, ArrayRef, new_empty_array},
    compute::{cast, concat},
};
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{BoundQuery, Cast, ColumnId, OutputColumn, Relation, Scalar, ScalarKind},
    pg_types::{catalog::catalog, pg_type::PgType},
};
use tokio::task::block_in_place;

use super::{
    ApplyToBatch, CatalogFunction,
    call_order::{rewrite_relations, rewrite_scalars},
    lock_calls::LIMITED_PREFIX,
    state_use::{CallCensus, StateUse},
};

/// An id that neither the binder nor the planner reaches.
const RESULT_COLUMN: ColumnId = ColumnId(1 << 30);

/// Runs a query for one value with these parameters, and blocks its thread meanwhile.
type RunQuery = Arc<dyn Fn(BoundQuery, Vec<ScalarValue>) -> Result<ArrayRef, Error> + Send + Sync>;

/// The means by which a statement runs its subplans.
#[derive(Clone)]
pub struct SubplanRunner {
    pub run: RunQuery,
    /// Parameters of the statement. The arguments of a subplan follow them.
    pub parameters: Arc<[ScalarValue]>,
}

impl SubplanRunner {
    /// Makes a subplan of a subquery, and calls `finish` for each of its relations. Without outer columns it runs at most once.
    pub(super) fn defer_subquery(&self, value: &mut Scalar, finish: &mut dyn FnMut(&mut Relation)) {
        let outer = value.outer_columns();
        let state = StateUse::merge(CallCensus::of_scalar(value).counts.keys());
        let mut query = query_for(value.clone());
        let mut arguments = Vec::new();
        rewrite_relations(&mut query.relation, &mut |part| {
            part.each_scalar_mut(&mut |scalar| {
                rewrite_scalars(scalar, &mut |operand| {
                    if matches!(operand.kind, ScalarKind::Column(id) if outer.contains(&id)) {
                        self.take_argument(operand, &mut arguments);
                    }
                });
            });
            finish(part);
        });
        self.replace_by_call(value, query, arguments, state, outer.is_empty());
    }

    /// Makes a subplan of a built-in function or cast, without its operands.
    pub(super) fn defer_built_in(&self, value: &mut Scalar) {
        let mut call = value.clone();
        let mut arguments = Vec::new();
        call.each_operand_mut(&mut |operand| {
            if !matches!(operand.kind, ScalarKind::Constant(_)) {
                self.take_argument(operand, &mut arguments);
            }
        });
        if !is_record(value) && !arguments.iter().any(is_record) {
            let state = StateUse::of_call(value);
            self.replace_by_call(value, query_for(call), arguments, state, false);
        }
    }

    fn take_argument(&self, operand: &mut Scalar, arguments: &mut Vec<Scalar>) {
        let parameter = ScalarKind::Parameter(self.parameters.len() + arguments.len());
        let kind = replace(&mut operand.kind, parameter);
        arguments.push(Scalar { kind, pg_type: operand.pg_type });
    }

    fn replace_by_call(
        &self,
        value: &mut Scalar,
        query: BoundQuery,
        arguments: Vec<Scalar>,
        state: StateUse,
        runs_once: bool,
    ) {
        let Self { run, parameters } = self.clone();
        let declared = catalog().arrow_type(value.pg_type);
        let data_type = declared.clone();
        let first = Mutex::new(None::<ArrayRef>);
        let apply: ApplyToBatch = Arc::new(move |arguments: &[ArrayRef], rows: usize| {
            let compute = |row| {
                let mut values = parameters.to_vec();
                for argument in arguments {
                    values.push(ScalarValue::try_from_array(argument, row)?);
                }
                // Lists may differ in the nullability of their elements.
                Ok::<_, Error>(cast(&run(query.clone(), values)?, &data_type)?)
            };
            // Other partitions wait for the one that runs the subquery.
            let mut first = runs_once.then(|| {
                let wait =
                    |_| block_in_place(|| first.lock().unwrap_or_else(PoisonError::into_inner));
                first.try_lock().unwrap_or_else(wait)
            });
            let mut results = vec![new_empty_array(&data_type)];
            for row in 0..rows {
                results.push(match first.as_deref_mut() {
                    Some(Some(known)) => Arc::clone(known),
                    Some(unknown) => Arc::clone(unknown.insert(compute(row)?)),
                    None => compute(row)?,
                });
            }
            let results: Vec<&dyn Array> = results.iter().map(AsRef::as_ref).collect();
            Ok(concat(&results)?)
        });
        value.kind =
            ScalarKind::External(CatalogFunction::subplan_udf(declared, apply, state), arguments);
    }
}

impl fmt::Debug for SubplanRunner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubplanRunner").finish_non_exhaustive()
    }
}

/// Returns true for a subquery that can become a subplan. In `x IN (…)`, rows without outer columns must be computed only once.
pub(super) fn can_run_alone(value: &Scalar) -> bool {
    let ScalarKind::Subquery(subquery) = &value.kind else { return false };
    let outer = value.outer_columns();
    let prevents = &mut |part: &Scalar| match &part.kind {
        ScalarKind::Column(id) => outer.contains(id) && is_record(part),
        ScalarKind::Subquery(inner) => reads_kept_rows(&inner.relation),
        // It counts its results across runs.
        ScalarKind::External(function, _) => {
            !outer.is_empty() && function.name().starts_with(LIMITED_PREFIX)
        }
        _ => false,
    };
    let mut has_own_rows = !outer.is_empty();
    value.each_operand(&mut |left| has_own_rows |= CallCensus::of_scalar(left).needs_order());
    let is_shared_by_rows = has_own_rows && subquery.relation.outer_columns().is_empty();
    !(is_shared_by_rows || is_record(value) || value.any(prevents))
}

/// Returns true if a relation reads rows that another part of the plan has computed.
fn reads_kept_rows(relation: &Relation) -> bool {
    let mut found = matches!(relation, Relation::Shared { .. } | Relation::LastStep { .. });
    relation.each_input(&mut |input| found = found || reads_kept_rows(input));
    found
}

/// Returns true if the Arrow type of a value does not follow from its type in SQL.
fn is_record(value: &Scalar) -> bool {
    catalog().element_of(value.pg_type).unwrap_or(value.pg_type).oid == PgType::RECORD.oid
}

fn query_for(value: Scalar) -> BoundQuery {
    let pg_type = value.pg_type;
    // A numeric has several Arrow types.
    let value = Scalar { kind: ScalarKind::Cast(Box::new(value), Cast::Relabel), pg_type };
    let row =
        Relation::Map { input: Box::new(Relation::OneRow), add: vec![(RESULT_COLUMN, value)] };
    BoundQuery::new(row, vec![OutputColumn { id: RESULT_COLUMN, name: String::new(), pg_type }])
}
