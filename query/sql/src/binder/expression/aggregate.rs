//! Aggregate functions. A call becomes a column of the query whose rows it aggregates, which may be an outer one.

use std::collections::BTreeSet;

use sqlparser::ast::{Expr, Spanned as _};

use super::{call::CallSyntax, condition::MOVE_TO_FROM};
use crate::{
    Error,
    binder::{
        Binder, Origin, is_volatile,
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        query_level::{Clause, SpecialFunction},
        tree::{AggregateCall, ColumnId, ProcedureRef, Scalar, ScalarKind, SortKey},
    },
    pg_types::{
        catalog::{CastContext, ResolvedCall, ResolvedFunction, common_type, resolve_function},
        pg_type::{Oid, PgType},
    },
};

/// `"any"`, the type of parameters that take all values.
const ANY: Oid = 2276;
/// Aggregate functions whose result depends on the order of the rows.
const ORDERED: [&str; 8] = [
    "any_value",
    "array_agg",
    "json_agg",
    "json_object_agg",
    "jsonb_agg",
    "jsonb_object_agg",
    "string_agg",
    "xmlagg",
];

impl Binder<'_> {
    /// Binds a call of an aggregate function, and returns the number of the query that it belongs to. `keys` is the order of
    /// WITHIN GROUP.
    pub(super) fn bind_aggregate(
        &mut self,
        syntax: &CallSyntax<'_>,
        call: &ResolvedCall,
        operands: Vec<Operand>,
        keys: Vec<SortKey>,
    ) -> Bound<(Operand, usize)> {
        check_aggregate(syntax, call)?;
        if syntax.is_distinct {
            for operand in &operands {
                self.check_equality(operand.pg_type()).at(operand.start)?;
            }
        }
        let written: Vec<Scalar> = match syntax.is_distinct {
            true => operands.iter().map(|operand| operand.scalar.clone()).collect(),
            false => Vec::new(),
        };
        let (arguments, mut order) = match call.procedure.direct_arguments {
            Some(_) => self.bind_direct_arguments(call, operands, keys)?,
            None => {
                let order = self.bind_sort_keys(syntax.order)?;
                (self.bind_arguments(call, operands)?, order)
            }
        };
        if syntax.is_distinct {
            order_by_arguments(&mut order, &written, &arguments, syntax)?;
            if order.is_empty() {
                order = order_of_enums(written, &arguments);
            }
        }
        let mut aggregate = AggregateCall {
            procedure: ProcedureRef(call.procedure),
            arguments,
            distinct: syntax.is_distinct,
            order,
            filter: self.bind_filter(syntax.filter)?,
            pg_type: call.result,
        };
        let level = self.aggregate_level(&aggregate, syntax)?;
        self.inherit_order(&mut aggregate, level);
        Ok((self.add_aggregate(aggregate, level, syntax), level))
    }

    /// Returns the array of the values that `row` has in a group or a frame, for a user's aggregate with these arguments.
    pub(in crate::binder) fn collect_rows(
        &mut self,
        syntax: &CallSyntax<'_>,
        row: Operand,
        arguments: &[Scalar],
        uses: usize,
    ) -> Bound<Operand> {
        let ResolvedFunction::Call(call) =
            resolve_function("array_agg", &[row.pg_type()], &[], false)?
        else {
            unreachable!("no type has this name")
        };
        if arguments.is_empty() && !syntax.has_star {
            return Err(missing_star(&syntax.name));
        }
        check_aggregate(syntax, &call)?;
        if syntax.over.is_some() {
            return self.bind_window_call(syntax, &call, vec![row]);
        }
        let mut order = self.bind_sort_keys(syntax.order)?;
        if syntax.is_distinct {
            arguments.iter().try_for_each(|own| self.check_equality(own.pg_type))?;
            // A key names an argument as it was before its conversion.
            let forms = arguments.iter().flat_map(|own| {
                std::iter::successors(Some(own), |value| match &value.kind {
                    ScalarKind::Cast(inner, _) => Some(&**inner),
                    _ => None,
                })
            });
            let forms: Vec<Scalar> = forms.cloned().collect();
            order_by_arguments(&mut order, &forms, &forms, syntax)?;
            order.extend(arguments.iter().map(|own| SortKey {
                expression: self.copy_scalar(own),
                descending: false,
                nulls_first: false,
            }));
        }
        let mut aggregate = AggregateCall {
            procedure: ProcedureRef(call.procedure),
            arguments: vec![row.scalar],
            distinct: syntax.is_distinct,
            order,
            filter: self.bind_filter(syntax.filter)?,
            pg_type: call.result,
        };
        let level = self.aggregate_level(&aggregate, syntax)?;
        self.inherit_order(&mut aggregate, level);
        self.forget_uses(uses, level);
        Ok(self.add_aggregate(aggregate, level, syntax))
    }

    /// Adds a call to the query with the number `level`, unless that has an equal one.
    fn add_aggregate(
        &mut self,
        aggregate: AggregateCall,
        level: usize,
        syntax: &CallSyntax<'_>,
    ) -> Operand {
        let pg_type = aggregate.pg_type;
        let known = self.levels.get(level).and_then(|level| {
            let same = |(_, other): &&(_, AggregateCall)| *other == aggregate;
            level.aggregates.iter().find(same).map(|(id, _)| *id)
        });
        let mut is_stable = true;
        aggregate.each_scalar(&mut |scalar| is_stable &= !is_volatile(scalar));
        let id = match known.filter(|_| is_stable) {
            Some(id) => id,
            None => {
                let id = self.add_column_at(level, Origin::Aggregate, Some(syntax.start));
                if let Some(level) = self.levels.get_mut(level) {
                    level.aggregates.push((id, aggregate));
                }
                id
            }
        };
        Operand::column(id, pg_type, syntax.start)
    }

    /// Gives an aggregate whose result depends on the order of its rows the order of the FROM clause.
    fn inherit_order(&self, aggregate: &mut AggregateCall, level: usize) {
        if aggregate.order.is_empty()
            && !aggregate.distinct
            && ORDERED.contains(&aggregate.procedure.name)
            && let Some(level) = self.levels.get(level)
        {
            aggregate.order.clone_from(&level.source_order);
        }
    }

    /// Binds the condition of FILTER.
    pub(super) fn bind_filter(&mut self, filter: Option<&Expr>) -> Bound<Option<Scalar>> {
        let Some(filter) = filter else { return Ok(None) };
        self.within(Clause::Filter, |binder| binder.bind_boolean(filter, "FILTER")).map(Some)
    }

    /// Converts the arguments before WITHIN GROUP and the sort keys, which are the last arguments of the function.
    fn bind_direct_arguments(
        &mut self,
        call: &ResolvedCall,
        operands: Vec<Operand>,
        keys: Vec<SortKey>,
    ) -> Bound<(Vec<Scalar>, Vec<SortKey>)> {
        let direct = operands.len();
        let wanted = match call.procedure.variadic {
            // A hypothetical row has the types of the sort keys.
            ANY => {
                if direct != keys.len() {
                    return Err(wrong_row(call, &operands, &keys).into());
                }
                let pairs = operands.iter().zip(&keys).map(|(operand, key)| {
                    common_type(&[key.expression.pg_type, operand.pg_type()], "WITHIN GROUP")
                });
                let types: Vec<PgType> = pairs.collect::<Result<_, Error>>()?;
                [types.as_slice(), types.as_slice()].concat()
            }
            _ => call.arguments.clone(),
        };
        let arguments = operands.into_iter().zip(&wanted).map(|(operand, wanted)| {
            Ok(self.cast(operand, *wanted, CastContext::Implicit)?.scalar)
        });
        let arguments = arguments.collect::<Bound<Vec<_>>>()?;
        let keys = keys.into_iter().zip(wanted.iter().skip(direct)).map(|(key, wanted)| {
            let pg_type = key.expression.pg_type;
            let operand = Operand::new(key.expression.kind, pg_type, NOWHERE);
            let expression = self.cast(operand, *wanted, CastContext::Implicit)?.scalar;
            Ok(SortKey { expression, ..key })
        });
        let keys = keys.collect::<Bound<_>>()?;
        self.level_mut().direct_arguments.extend(arguments.iter().cloned());
        Ok((arguments, keys))
    }

    /// Returns the number of the innermost query that has one of these columns, or else of the current one.
    pub(super) fn innermost_level(&self, columns: &BTreeSet<ColumnId>) -> usize {
        let current = self.levels.len() - 1;
        let levels = columns.iter().map(|id| self.facts(*id).level);
        levels.filter(|level| *level <= current).max().unwrap_or(current)
    }

    /// Returns the number of the query that an aggregate belongs to: the innermost one whose columns it reads.
    fn aggregate_level(&self, aggregate: &AggregateCall, syntax: &CallSyntax<'_>) -> Bound<usize> {
        let mut columns = BTreeSet::new();
        aggregate.each_scalar(&mut |scalar| columns.extend(scalar.outer_columns()));
        let mut own = columns.clone();
        if aggregate.procedure.direct_arguments.is_some() {
            let direct = aggregate.arguments.iter().flat_map(Scalar::outer_columns);
            own = columns.difference(&direct.collect()).copied().collect();
        }
        let level = self.innermost_level(&own);
        if self.innermost_level(&columns) > level {
            let message = "outer-level aggregate cannot contain a lower-level variable in its direct arguments";
            return Err(BindError::new(syntax.start, Error::of("42803", message)));
        }
        let nested = [
            (Origin::Aggregate, "42803", "be nested"),
            (Origin::Window, "42803", "contain window function calls"),
            (Origin::Set, "0A000", "contain set-returning function calls"),
        ];
        for (origin, state, problem) in nested {
            let Some(start) = self.find_origin(columns.iter().copied(), origin, level) else {
                continue;
            };
            let message = format_args!("aggregate function calls cannot {problem}");
            let error = Error::of(state, message);
            let error = if origin == Origin::Set { error.with_hint(MOVE_TO_FROM) } else { error };
            return Err(BindError::new(start, error));
        }
        let clause = self.levels.get(level).map(|level| level.clause).unwrap_or_default();
        clause.check(SpecialFunction::Aggregate, syntax.start)?;
        Ok(level)
    }
}

/// Checks the clauses of an aggregate call.
fn check_aggregate(syntax: &CallSyntax<'_>, call: &ResolvedCall) -> Bound<()> {
    let name = &syntax.name;
    let refused = |message: String| Err(Error::of("42809", message).into());
    let is_ordered_set = call.procedure.direct_arguments.is_some();
    match (is_ordered_set, syntax.within_group.is_empty()) {
        (true, true) => {
            return refused(format!("WITHIN GROUP is required for ordered-set aggregate {name}"));
        }
        (false, false) => {
            return refused(format!(
                "{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"
            ));
        }
        _ => {}
    }
    if is_ordered_set && (syntax.is_distinct || !syntax.order.is_empty()) {
        let message = match syntax.is_distinct {
            true => "cannot use DISTINCT with WITHIN GROUP",
            false => "cannot use multiple ORDER BY clauses with WITHIN GROUP",
        };
        return Err(Error::of("42601", message).into());
    }
    if call.procedure.arguments.is_empty() && !syntax.has_star {
        return Err(missing_star(name));
    }
    Ok(())
}

/// Lets the sort keys of an aggregate with DISTINCT be its arguments after their conversion. Other keys are refused.
fn order_by_arguments(
    order: &mut [SortKey],
    written: &[Scalar],
    arguments: &[Scalar],
    syntax: &CallSyntax<'_>,
) -> Bound<()> {
    for (key, syntax) in order.iter_mut().zip(syntax.order) {
        let argument = written.iter().position(|argument| *argument == key.expression);
        let Some(argument) = argument.and_then(|at| arguments.get(at)) else {
            let message =
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
            return Err(BindError::new(syntax.expr.span().start, Error::of("42P10", message)));
        };
        // Labels do not have the order of their enum.
        if !matches!(&argument.kind, ScalarKind::Call(procedure, _) if procedure.name == "enum_out")
        {
            key.expression = argument.clone();
        }
    }
    Ok(())
}

/// Returns the order of an aggregate with DISTINCT that gets the labels of an enum, which would sort as texts; else none.
fn order_of_enums(written: Vec<Scalar>, arguments: &[Scalar]) -> Vec<SortKey> {
    let is_enum = |value: &Scalar| value.pg_type.enum_id().is_some();
    if !written.iter().zip(arguments).any(|(own, passed)| {
        is_enum(own) && (!is_enum(passed) || (own.pg_type.holds_composites() && own != passed))
    }) {
        return Vec::new();
    }
    let keys = written.into_iter().zip(arguments);
    let keys = keys.map(|(own, passed)| if is_enum(&own) { own } else { passed.clone() });
    keys.map(|expression| SortKey { expression, descending: false, nulls_first: false }).collect()
}

/// Returns the error for a hypothetical row with another number of fields than there are sort keys.
fn wrong_row(call: &ResolvedCall, operands: &[Operand], keys: &[SortKey]) -> Error {
    let name = call.procedure.name;
    let types = operands.iter().map(Operand::pg_type);
    let types = types.chain(keys.iter().map(|key| key.expression.pg_type));
    let types: Vec<String> = types.map(super::cast::title).collect();
    let message = format!("function {name}({}) does not exist", types.join(", "));
    let (direct, keys) = (operands.len(), keys.len());
    Error::of("42883", message).with_hint(format_args!(
        "To use the hypothetical-set aggregate {name}, the number of hypothetical direct arguments (here {direct}) must match the number of ordering columns (here {keys})."
    ))
}

fn missing_star(name: &str) -> BindError {
    let message = format!("{name}(*) must be used to call a parameterless aggregate function");
    Error::of("42809", message).into()
}
