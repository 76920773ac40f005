//! Gap filling: `time_bucket_gapfill` as a key of GROUP BY, with `locf` and `interpolate` above it.
//!
//! ```text
//! SELECT time_bucket_gapfill(10, t), locf(avg(v)) FROM m WHERE t >= 0 AND t < 60 GROUP BY 1
//!
//! GapFill      bucket c3 from 0 to 60, locf of c5
//!   Left Join                                      only without other keys: the series exists even without groups
//!     OneRow
//!     Map      c5 := c4, c6 := c3 IS NULL
//!       Aggregate  c3 := time_bucket(10, t), c4 := avg(v)
//! ```
//!
//! The aggregate is an ordinary one, so data nodes compute it. As in TimescaleDB, a group that fails HAVING becomes a gap.

mod bucket_range;

use datafusion::common::ScalarValue;

use super::{filter, map, target::Targets};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        expression::title,
        operand::{Bound, PointTo as _},
        tree::{
            Aggregate, ColumnId, FillMethod, FillRule, FilledColumn, GapFill, Join, JoinKind,
            Relation, Scalar, ScalarKind, SortKey,
        },
    },
    pg_types::pg_type::PgType,
};

const GAPFILL: &[&str] = &["time_bucket_gapfill"];
const FILLS: &[&str] = &["locf", "interpolate"];

/// The calls of `locf` and `interpolate` in a query.
struct FillCalls {
    bucket: Scalar,
    /// Each call as written, with its bound form.
    found: Vec<(Scalar, FilledColumn)>,
    /// Columns to compute for each group.
    add: Vec<(ColumnId, Scalar)>,
}

impl Binder<'_> {
    /// Applies HAVING to groups, and adds the missing ones if a key asks for that.
    pub(super) fn fill_gaps(
        &mut self,
        mut groups: Box<Aggregate>,
        having: Option<Scalar>,
        targets: &mut Targets,
    ) -> Bound<Relation> {
        let Some((id, arguments)) = find_gapfill_key(&groups, targets)? else {
            return Ok(filter(Relation::Aggregate(groups), having));
        };
        let (range, plain_key) = self.bind_bucket_range(&arguments, &groups.input)?;
        let bucket = column(id, plain_key.pg_type);
        let mut series = Vec::new();
        for (other, key) in &mut groups.keys {
            match *other == id {
                true => key.clone_from(&plain_key),
                false => series.push(column(*other, key.pg_type)),
            }
        }
        let mut calls = FillCalls { bucket, found: Vec::new(), add: Vec::new() };
        self.extract_all_fills(targets, &mut calls)?;
        let FillCalls { bucket, found, mut add } = calls;
        let is_null =
            Scalar { kind: ScalarKind::IsNull(Box::new(bucket.clone())), pg_type: PgType::BOOL };
        let lacks_bucket =
            column(self.add_computed(is_null, self.levels.len() - 1, &mut add), PgType::BOOL);
        let mut input = map(filter(Relation::Aggregate(groups), having), add);
        if series.is_empty() {
            let join = Join {
                left: Relation::OneRow,
                right: input,
                kind: JoinKind::Left,
                conditions: Vec::new(),
            };
            input = Relation::Join(Box::new(join));
        }
        let ascending = |expression| SortKey { expression, descending: false, nulls_first: false };
        self.level_mut().source_order =
            series.iter().chain([&bucket]).cloned().map(ascending).collect();
        let fills = found.into_iter().map(|(_, fill)| fill).collect();
        Ok(Relation::GapFill(Box::new(GapFill {
            input,
            bucket,
            lacks_bucket,
            series,
            range,
            fills,
        })))
    }

    fn extract_all_fills(&mut self, targets: &mut Targets, calls: &mut FillCalls) -> Bound<()> {
        for target in targets {
            self.extract_fills(&mut target.value.scalar, calls).at(target.value.start)?;
        }
        let mut level = std::mem::take(self.level_mut());
        let mut scalars: Vec<_> = level.set_calls.iter_mut().map(|set| &mut set.call).collect();
        for (_, window) in &mut level.window_calls {
            window.each_scalar_mut(&mut |scalar| scalars.push(scalar));
        }
        let result = scalars.into_iter().try_for_each(|scalar| self.extract_fills(scalar, calls));
        *self.level_mut() = level;
        Ok(result?)
    }

    /// Replaces the calls of `locf` and `interpolate` in an expression by their columns.
    fn extract_fills(&mut self, scalar: &mut Scalar, calls: &mut FillCalls) -> Result<(), Error> {
        let Some((name, arguments @ [value, ..])) = as_call(scalar, FILLS) else {
            let mut operands = Vec::new();
            scalar.each_operand_mut(&mut |operand| operands.push(operand));
            return operands.into_iter().try_for_each(|operand| self.extract_fills(operand, calls));
        };
        if let Some((_, known)) = calls.found.iter().find(|(call, _)| call == &*scalar) {
            *scalar = known.column.clone();
            return Ok(());
        }
        self.check_fill_arguments(name, arguments, &calls.bucket)?;
        let rule = self.bind_fill_rule(name, arguments, calls.bucket.pg_type)?;
        let id = self.add_computed(value.clone(), self.levels.len() - 1, &mut calls.add);
        let column = column(id, scalar.pg_type);
        let call = std::mem::replace(scalar, column.clone());
        calls.found.push((call, FilledColumn { column, rule }));
        Ok(())
    }

    fn check_fill_arguments(
        &self,
        name: &str,
        arguments: &[Scalar],
        bucket: &Scalar,
    ) -> Result<(), Error> {
        for (at, argument) in arguments.iter().enumerate() {
            let columns = argument.outer_columns();
            let reads = |origin| {
                self.find_origin(columns.iter().copied(), origin, self.levels.len() - 1).is_some()
            };
            let varies = reads(Origin::Aggregate) || !columns.is_disjoint(&bucket.outer_columns());
            let message = if find_call(argument, FILLS).is_some() {
                "multiple interpolate/locf function calls per resultset column not supported"
                    .to_owned()
            } else if reads(Origin::Window) {
                format!("window functions must not be below {name}")
            } else if reads(Origin::Set) {
                format!("set-returning functions must not be below {name}")
            } else if at > 0 && varies {
                format!("only the first argument of {name} can use aggregates or the time bucket")
            } else {
                continue;
            };
            return Err(Error::of("0A000", message));
        }
        Ok(())
    }

    fn bind_fill_rule(
        &self,
        name: &str,
        arguments: &[Scalar],
        time: PgType,
    ) -> Result<FillRule<Scalar>, Error> {
        let [value, prev, last] = arguments else {
            unreachable!("both functions have three arguments")
        };
        let [prev, next] = [prev, last].map(|argument| given(argument).cloned());
        if name == "interpolate" {
            for record in prev.iter().chain(&next) {
                check_sample(&self.fields_of(record), time, value.pg_type)?;
            }
            return Ok(FillRule { method: FillMethod::Linear, prev, next });
        }
        let method = match last.kind {
            ScalarKind::Constant(ScalarValue::Boolean(Some(true))) => FillMethod::LastNonNull,
            ScalarKind::Constant(_) => FillMethod::LastValue,
            _ => {
                let message = "invalid locf argument: treat_null_as_missing must be a BOOL literal";
                return Err(Error::of("0A000", message));
            }
        };
        Ok(FillRule { method, prev, next: None })
    }
}

/// Returns the column and the arguments of the key that fills gaps; `None` if the query does not call the function.
fn find_gapfill_key(
    groups: &Aggregate,
    targets: &Targets,
) -> Result<Option<(ColumnId, Vec<Scalar>)>, Error> {
    let keys = groups.keys.iter().map(|(_, key)| key);
    let values = keys.chain(targets.iter().map(|target| &target.value.scalar));
    let calls = values.filter_map(|value| find_call(value, GAPFILL)).count();
    if calls == 0 {
        return Ok(None);
    }
    let found = groups.keys.iter().find_map(|(id, key)| Some((*id, as_call(key, GAPFILL)?.1)));
    let (id, arguments) = found
        .ok_or_else(|| Error::of("22023", "no top level time_bucket_gapfill in group by clause"))?;
    if calls > 1 || arguments.iter().any(|argument| find_call(argument, GAPFILL).is_some()) {
        return Err(Error::of("0A000", "multiple time_bucket_gapfill calls not allowed"));
    }
    if groups.grouping_sets.is_some() || !groups.grouping_calls.is_empty() {
        return Err(Error::unsupported("time_bucket_gapfill with GROUPING SETS"));
    }
    let mut aggregated = groups.aggregates.iter().flat_map(|(_, call)| &call.arguments);
    match aggregated.find_map(|argument| find_call(argument, FILLS)) {
        Some(name) => {
            Err(Error::of("0A000", format_args!("aggregate functions must be below {name}")))
        }
        None => Ok(Some((id, arguments.to_vec()))),
    }
}

/// Checks the fields of `prev` or `next` of `interpolate`.
fn check_sample(fields: &[(String, PgType)], time: PgType, value: PgType) -> Result<(), Error> {
    let [(_, first), (_, second)] = fields else {
        return Err(Error::of("22023", "interpolate RECORD arguments must have 2 elements"));
    };
    for (place, role, found, wanted) in
        [("first", "timestamp", first, time), ("second", "interpolate", second, value)]
    {
        if found.oid != wanted.oid {
            let message = format!(
                "{place} argument of interpolate returned record must match used {role} datatype"
            );
            let detail = format!("It has type {}, not {}.", title(*found), title(wanted));
            return Err(Error::of("22023", message).with_detail(detail));
        }
    }
    Ok(())
}

/// Returns name and arguments if an expression is a call of one of these functions.
fn as_call<'s>(scalar: &'s Scalar, names: &[&str]) -> Option<(&'static str, &'s [Scalar])> {
    let ScalarKind::Call(function, arguments) = &scalar.kind else { return None };
    names.contains(&function.name).then_some((function.name, arguments))
}

/// Returns one of these functions that an expression calls outside of subqueries.
fn find_call(scalar: &Scalar, names: &[&str]) -> Option<&'static str> {
    let mut found = as_call(scalar, names).map(|(name, _)| name);
    scalar.each_operand(&mut |operand| found = found.or_else(|| find_call(operand, names)));
    found
}

/// Returns an optional argument, unless it is the constant NULL.
fn given(argument: &Scalar) -> Option<&Scalar> {
    (!matches!(&argument.kind, ScalarKind::Constant(value) if value.is_null())).then_some(argument)
}

const fn column(id: ColumnId, pg_type: PgType) -> Scalar {
    Scalar { kind: ScalarKind::Column(id), pg_type }
}
