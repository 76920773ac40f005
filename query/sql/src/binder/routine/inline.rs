//! Puts the bodies of functions in the place of their calls, so that chunk exclusion and push-down see through them.
//!
//! | Body | Call | Becomes |
//! |---|---|---|
//! | one expression | anywhere | that expression |
//! | one query that returns a set, not VOLATILE | in FROM | a subquery there |
//! | one query that returns a value, not VOLATILE | with columns in its arguments | a subquery with LIMIT 1 |
//!
//! A body that fails to bind stays a call, which reports the error if it ever runs.

use datafusion::common::ScalarValue;
use hypertide_proto::routine::RoutineVolatility;

use super::{
    RoutineCall, RowFields,
    body::{BodyArguments, placeholder_of},
};
use crate::{
    binder::{
        Binder, Origin, is_volatile, is_volatile_call,
        operand::NOWHERE,
        query::{ColumnRows, filter, ordered},
        query_level::Clause,
        statement::row_rules::is_mutable,
        tree::{
            Comparison, JoinKind, Limit, OutputColumn, Relation, Scalar, ScalarKind, SortKey,
            Subquery, SubqueryKind,
        },
    },
    parser::limits::EXPRESSIONS_MAX,
    pg_types::pg_type::PgType,
};

/// Maximum number of parts of an argument that may be copied. Nested calls would otherwise grow exponentially.
const COPIED_PARTS_MAX: usize = 32;
/// Number of expressions in views and bodies after which a statement inlines no more.
const INLINED_MAX: usize = EXPRESSIONS_MAX / 10;

/// The query of a body.
struct BoundBody {
    rows: ColumnRows,
    /// The result or its columns, over the columns of `rows`.
    results: Vec<Scalar>,
    /// The value of each input parameter within the body: a placeholder, or the argument itself.
    inputs: Vec<Scalar>,
}

impl Binder<'_> {
    /// Returns the expression that takes the place of a call.
    pub(super) fn inline_expression(&mut self, call: &RoutineCall) -> Option<Scalar> {
        let definition = &call.instance.routine.definition;
        (!definition.returns_set).then_some(())?;
        let BoundBody { rows, mut results, inputs } = self.bind_inlined(call)?;
        let Relation::Map { input, add } = rows.relation else { return None };
        if !matches!(*input, Relation::OneRow) || add.iter().any(|(_, value)| has_subquery(value)) {
            return None;
        }
        let mut value = match call.instance.result {
            // A record that is NULL differs from one whose fields are.
            PgType::RECORD if rows.output.iter().any(|own| own.pg_type == PgType::RECORD) => {
                return None;
            }
            PgType::RECORD => {
                let names = call.instance.columns.iter().map(|(name, _)| name.clone());
                Scalar {
                    kind: ScalarKind::Row(names.zip(results).collect()),
                    pg_type: PgType::RECORD,
                }
            }
            _ => results.pop()?,
        };
        let (columns, computed): (Vec<_>, Vec<_>) = add
            .into_iter()
            .map(|(id, own)| (Scalar { kind: ScalarKind::Column(id), pg_type: own.pg_type }, own))
            .unzip();
        value = substitute_once(value, &columns, &computed)?;
        let is_rule = self
            .levels
            .last()
            .is_some_and(|level| matches!(level.clause, Clause::Check | Clause::Generation));
        let breaks_promise = match definition.attributes.volatility {
            RoutineVolatility::Immutable if is_rule => value.any(&mut is_mutable),
            RoutineVolatility::Immutable | RoutineVolatility::Stable => is_volatile(&value),
            RoutineVolatility::Volatile => false,
        };
        (!breaks_promise).then_some(())?;
        let tested = inputs.iter().filter(|input| !is_strict_in(&value, input));
        let condition = all_present(call, tested);
        substitute_once(where_true(condition, value), &inputs, &call.arguments)
    }

    /// Returns the rows that take the place of a call in FROM. Their columns have no names.
    pub(in crate::binder) fn inline_query(&mut self, call: &RoutineCall) -> Option<ColumnRows> {
        if call.instance.routine.definition.attributes.volatility == RoutineVolatility::Volatile
            || call.arguments.iter().any(|value| is_volatile(value) || has_subquery(value))
        {
            return None;
        }
        let BoundBody { rows, results, inputs } = self.bind_inlined(call)?;
        let ColumnRows { mut relation, mut order, .. } = rows;
        if inputs != call.arguments
            && (!can_correlate(&relation) || relation.any(&mut is_volatile_call))
        {
            return None;
        }
        substitute_in_relation(&mut relation, &inputs, &call.arguments);
        order.iter_mut().for_each(|key| substitute(&mut key.expression, &inputs, &call.arguments));
        let mut output = Vec::with_capacity(results.len());
        let mut add = Vec::new();
        for value in results {
            let pg_type = value.pg_type;
            let id = if let ScalarKind::Column(id) = value.kind {
                id
            } else {
                let id = self.add_column(Origin::Input, None);
                add.push((id, value));
                id
            };
            output.push(OutputColumn { id, name: String::new(), pg_type });
        }
        relation = filter(relation, all_present(call, call.arguments.iter()));
        if !add.is_empty() {
            relation = Relation::Map { input: Box::new(relation), add };
        }
        Some(ColumnRows { relation, output, order })
    }

    /// Replaces the calls that would run a query for each row by subqueries. This must follow the check of GROUP BY, for which
    /// two subqueries are never equal.
    pub(in crate::binder) fn inline_lookups(&mut self, relation: &mut Relation) {
        if self.routines.calls.is_empty() {
            return;
        }
        relation.each_input_mut(&mut |input| self.inline_lookups(input));
        if matches!(
            relation,
            Relation::Map { .. } | Relation::Filter { .. } | Relation::Aggregate(_)
        ) {
            let mut has_join = false;
            relation.each_scalar_mut(&mut |value| {
                self.inline_lookups_in(value);
                has_join |= has_subquery(value);
            });
            if has_join {
                let order = input_order(relation).to_vec();
                *relation = ordered(std::mem::replace(relation, Relation::OneRow), order);
            }
        }
    }

    fn inline_lookups_in(&mut self, value: &mut Scalar) {
        if matches!(value.kind, ScalarKind::Subquery(_)) {
            return;
        }
        value.each_operand_mut(&mut |operand| self.inline_lookups_in(operand));
        if let Some(subquery) = self.lookup_subquery(value) {
            *value = subquery;
        }
    }

    fn lookup_subquery(&mut self, value: &Scalar) -> Option<Scalar> {
        let instance = self.called_instance(value)?.clone();
        let ScalarKind::External(_, arguments) = &value.kind else { return None };
        // The call has labels in the place of enums.
        let mut types = instance.parameters.iter().chain(std::iter::once(&instance.result));
        if types.any(|own| *own == PgType::RECORD || self.base_type(*own).enum_id().is_some())
            || value.outer_columns().is_empty()
        {
            return None;
        }
        let call = RoutineCall { instance, arguments: arguments.clone(), start: NOWHERE };
        let ColumnRows { relation: input, output, order } = self.inline_query(&call)?;
        let one = Scalar {
            kind: ScalarKind::Constant(ScalarValue::Int64(Some(1))),
            pg_type: PgType::INT8,
        };
        let has_one_row = returns_one_row(&input, &one);
        let limit = Limit { input, order, skip: None, fetch: Some(one), with_ties: false };
        let relation = if has_one_row { limit.input } else { Relation::Limit(Box::new(limit)) };
        let subquery = Subquery { relation, kind: SubqueryKind::Value(output.first()?.id) };
        Some(Scalar { kind: ScalarKind::Subquery(Box::new(subquery)), pg_type: value.pg_type })
    }

    /// Returns the columns of a function that returns `record`, if its body tells them.
    pub(super) fn infer_columns(&mut self, call: &RoutineCall) -> Option<RowFields> {
        let columns = match self.bind_inlined(call)?.rows.output.as_slice() {
            [record] if record.pg_type == PgType::RECORD => self.facts(record.id).fields.clone(),
            columns => columns.iter().map(|own| (own.name.clone(), own.pg_type)).collect(),
        };
        (!columns.is_empty()).then_some(columns)
    }

    fn bind_inlined(&mut self, call: &RoutineCall) -> Option<BoundBody> {
        let routine = &call.instance.routine;
        let takes_record = call.arguments.iter().any(|value| value.pg_type == PgType::RECORD);
        // IS NOT NULL would test the fields of a record.
        if (takes_record && routine.definition.attributes.is_strict)
            || call.instance.result == PgType::VOID
            || call.instance.columns.iter().any(|(_, own)| *own == PgType::RECORD)
            || self.routines.callers.contains(&routine.id)
            || self.view_expressions > INLINED_MAX
        {
            return None;
        }
        let body = self.schema.query_body(routine)?;
        self.view_expressions += body.expressions + COPIED_PARTS_MAX;
        let inputs = call.arguments.iter().map(|value| {
            match can_copy(value) && value.outer_columns().is_empty() {
                true => value.clone(),
                false => self.add_placeholder(value.pg_type, &self.fields_of(value)),
            }
        });
        let inputs: Vec<Scalar> = inputs.collect();
        let arguments = BodyArguments::new(routine, inputs.clone());
        let bound = self.within_routine(routine, arguments, |binder| {
            let mut rows = binder.bind_rows(&body.query)?;
            binder.inline_shared(&mut rows.relation)?;
            Ok(BoundBody {
                results: binder.convert_results(&call.instance, &rows.output)?,
                rows,
                inputs,
            })
        });
        bound.ok()
    }
}

/// Returns the condition under which a STRICT function runs; `None` if it always does.
fn all_present<'a>(call: &RoutineCall, values: impl Iterator<Item = &'a Scalar>) -> Option<Scalar> {
    call.instance.routine.definition.attributes.is_strict.then_some(())?;
    let boolean = |kind| Scalar { kind, pg_type: PgType::BOOL };
    let open =
        values.filter(|value| !matches!(&value.kind, ScalarKind::Constant(own) if !own.is_null()));
    let mut tests: Vec<_> =
        open.map(|value| boolean(ScalarKind::IsNotNull(Box::new(value.clone())))).collect();
    if tests.len() > 1 { Some(boolean(ScalarKind::And(tests))) } else { tests.pop() }
}

/// Returns the order that a relation would pass on if it had no subquery.
fn input_order(relation: &Relation) -> &[SortKey] {
    match relation {
        Relation::Map { input, .. } | Relation::Filter { input, .. } => input_order(input),
        Relation::Limit(limit) => &limit.order,
        _ => &[],
    }
}

fn where_true(condition: Option<Scalar>, value: Scalar) -> Scalar {
    let Some(condition) = condition else { return value };
    Scalar { pg_type: value.pg_type, kind: ScalarKind::Case(vec![(condition, value)], None) }
}

/// Returns true if an expression is certainly NULL whenever its part `input` is.
fn is_strict_in(value: &Scalar, input: &Scalar) -> bool {
    let depends = |operand: &Scalar| is_strict_in(operand, input);
    match &value.kind {
        _ if value == input => true,
        ScalarKind::Call(function, operands) => function.strict && operands.iter().any(depends),
        ScalarKind::Compare(Comparison::Distinct | Comparison::NotDistinct, ..) => false,
        ScalarKind::Compare(_, left, right) => depends(left) || depends(right),
        ScalarKind::Cast(operand, _) | ScalarKind::Not(operand) => depends(operand),
        ScalarKind::And(operands) | ScalarKind::Or(operands) => operands.iter().all(depends),
        _ => false,
    }
}

fn has_subquery(value: &Scalar) -> bool {
    value.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)))
}

fn count_parts(value: &Scalar, test: impl Fn(&Scalar) -> bool) -> usize {
    let mut count = 0;
    value.any(&mut |part| {
        count += usize::from(test(part));
        false
    });
    count
}

/// Returns true if an expression may be computed any number of times.
fn can_copy(value: &Scalar) -> bool {
    !is_volatile(value) && !has_subquery(value) && count_parts(value, |_| true) <= COPIED_PARTS_MAX
}

/// Like [`substitute`]; `None` if a value that must be computed once would not be.
fn substitute_once(mut value: Scalar, old: &[Scalar], new: &[Scalar]) -> Option<Scalar> {
    let mut pairs = old.iter().zip(new);
    pairs
        .all(|(old, new)| can_copy(new) || count_parts(&value, |part| part == old) == 1)
        .then_some(())?;
    substitute(&mut value, old, new);
    Some(value)
}

/// Replaces each part that is among `old` by the value at the same position of `new`.
fn substitute(value: &mut Scalar, old: &[Scalar], new: &[Scalar]) {
    if let Some((_, new)) = old.iter().zip(new).find(|(old, _)| old.kind == value.kind) {
        return value.kind.clone_from(&new.kind);
    }
    if let ScalarKind::Subquery(subquery) = &mut value.kind {
        substitute_in_relation(&mut subquery.relation, old, new);
    }
    value.each_operand_mut(&mut |operand| substitute(operand, old, new));
}

fn substitute_in_relation(relation: &mut Relation, old: &[Scalar], new: &[Scalar]) {
    relation.each_scalar_mut(&mut |value| substitute(value, old, new));
    relation.each_input_mut(&mut |input| substitute_in_relation(input, old, new));
}

/// Returns true if a relation can be planned with columns of an outer query in the place of its placeholders.
fn can_correlate(relation: &Relation) -> bool {
    let is_fixed = |value: &Scalar| !value.any(&mut |part| placeholder_of(part).is_some());
    let mut holds = true;
    match relation {
        Relation::Shared { .. }
        | Relation::Recursive(_)
        | Relation::LastStep { .. }
        | Relation::GapFill(_) => return false,
        Relation::Join(join) => holds = matches!(join.kind, JoinKind::Inner | JoinKind::Left),
        Relation::Limit(limit) => holds = limit.skip.iter().chain(&limit.fetch).all(is_fixed),
        Relation::Aggregate(groups) => {
            let mut settings = groups.aggregates.iter().flat_map(|(_, call)| {
                call.arguments.iter().filter(|value| value.outer_columns().is_empty())
            });
            holds = groups.grouping_sets.is_none() && settings.all(is_fixed);
        }
        Relation::Window { .. } => relation.each_scalar(&mut |value| holds &= is_fixed(value)),
        Relation::OneRow
        | Relation::Table(_)
        | Relation::Values { .. }
        | Relation::Map { .. }
        | Relation::Filter { .. }
        | Relation::Expand(_)
        | Relation::FirstOfEach { .. }
        | Relation::SetOperation(_) => {}
    }
    relation.each_scalar(&mut |value| {
        value.each_subquery(&mut |inner| holds &= can_correlate(&inner.relation))
    });
    relation.each_input(&mut |input| holds &= can_correlate(input));
    holds
}

/// Returns true if a relation certainly has at most one row.
fn returns_one_row(relation: &Relation, one: &Scalar) -> bool {
    match relation {
        Relation::Map { input, .. } | Relation::Filter { input, .. } => returns_one_row(input, one),
        Relation::Aggregate(groups) => groups.keys.is_empty(),
        Relation::Limit(limit) => !limit.with_ties && limit.fetch.as_ref() == Some(one),
        other => matches!(other, Relation::OneRow),
    }
}
