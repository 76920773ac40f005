//! Window functions and their frames.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, IntervalMonthDayNano, TimeUnit};
use datafusion::{
    common::ScalarValue,
    logical_expr::{
        Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, WindowFrame, WindowFrameBound,
        WindowFrameUnits, cast, when,
    },
};

use super::{
    Lowering,
    constant::constant_value,
    domain::Domain,
    limit::ROWS_MAX,
    rows::{NodeExprs, Rows},
    scalar::{Scope, has_subquery},
};
use crate::{
    Error,
    binder::tree::{
        AggregateCall, ColumnId, Frame, FrameBound, FrameUnit, Relation, Scalar, SortKey,
        WindowCall,
    },
    functions::{
        aggregate::{AggregateRequest, WindowRequest, plan_window},
        call::TypedExpr,
    },
    pg_types::pg_type::PgType,
};

/// Nanoseconds of 24 hours.
const DAY_NANOS: i64 = 86_400_000_000_000;
/// Type that holds the sum of two bigints.
const WIDE_INTEGER: DataType = DataType::Decimal128(38, 0);

/// Values that a window function reads from each row.
struct WindowOperands {
    arguments: Vec<TypedExpr>,
    filter: Option<Expr>,
}

impl Lowering<'_> {
    /// Plans window functions.
    pub(super) fn window(
        &mut self,
        input: &Relation,
        calls: &[(ColumnId, WindowCall)],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let rows = self.relation(input, domain)?;
        let rows = self.settle(rows, domain)?;
        let mut scalars = Vec::new();
        for (_, call) in calls {
            call.each_scalar(&mut |scalar| scalars.push(scalar));
        }
        let (rows, subqueries) = self.attach(rows, &scalars, domain)?;
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        let windows = calls.iter().map(|(_, call)| scope.window(call));
        let mut windows = windows.collect::<Result<Vec<_>, _>>()?;
        let operands = calls.iter().map(|(_, call)| scope.window_operands(&call.call));
        let mut operands = operands.collect::<Result<Vec<_>, _>>()?;
        let mut rows = self.compute_below_windows(rows, &mut windows, &mut operands)?;
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        let mut functions = NodeExprs::default();
        let mut add = |call| functions.add(call);
        let mut results = Vec::new();
        for (((id, call), window), operands) in calls.iter().zip(&windows).zip(operands) {
            let WindowOperands { arguments, filter } = operands;
            let request = AggregateRequest { arguments, filter, ..scope.request(&call.call)? };
            results.push((*id, plan_window(request, window, &self.calls, &mut add)?));
        }
        rows.plan = window_plan(rows.plan, functions.into_vec())?;
        self.extend(rows, results)
    }

    /// Computes the keys of windows below them. DataFusion would extract a key that several functions share for only some of
    /// them, and then panic because their windows differ. Operands are computed there too, since only a projection guards the
    /// right side of AND and OR.
    fn compute_below_windows(
        &mut self,
        rows: Rows,
        windows: &mut [WindowRequest],
        operands: &mut [WindowOperands],
    ) -> Result<Rows, Error> {
        let keys = windows.iter_mut().flat_map(|window| {
            window.partition.iter_mut().chain(window.order.iter_mut().map(|sort| &mut sort.expr))
        });
        let operands = operands.iter_mut().flat_map(|WindowOperands { arguments, filter }| {
            arguments.iter_mut().map(|argument| &mut argument.expr).chain(filter)
        });
        let keys = keys.chain(operands.filter(|operand| operand.any_column_refs()));
        let keys: Vec<&mut Expr> = keys.filter(|key| !matches!(key, Expr::Column(_))).collect();
        let mut computed: Vec<Expr> = Vec::new();
        for key in &keys {
            if !computed.contains(key) {
                computed.push(Expr::clone(key));
            }
        }
        let (rows, columns) = self.as_columns(rows, computed.clone())?;
        for key in keys {
            let found = computed.iter().zip(&columns).find(|(expr, _)| *expr == key);
            *key = Expr::Column(found.expect("every key was computed").1.clone());
        }
        Ok(rows)
    }

    /// Plans sort keys. Peers, the rows that are equal by all keys, matter if the order is that of a window.
    pub(super) fn sorts(
        &mut self,
        rows: Rows,
        order: &[SortKey],
        peers: bool,
        domain: &Domain,
    ) -> Result<(Rows, Vec<SortExpr>), Error> {
        let scalars: Vec<_> = order.iter().map(|key| &key.expression).collect();
        let (rows, exprs) = self.scalars(rows, &scalars, domain)?;
        let sorts = self.sort_exprs(&rows, order, exprs, peers)?;
        Ok((rows, sorts))
    }

    fn sort_exprs(
        &self,
        rows: &Rows,
        order: &[SortKey],
        exprs: Vec<Expr>,
        peers: bool,
    ) -> Result<Vec<SortExpr>, Error> {
        let last = order.len().saturating_sub(1);
        let keys = order.iter().zip(exprs).enumerate().map(|(at, (key, expr))| {
            let pg_type = key.expression.pg_type;
            let expr = match peers || at < last {
                true => self.sort_key(rows, expr, pg_type)?,
                false => self.key(rows, expr, pg_type)?,
            };
            Ok(SortExpr::new(expr, !key.descending, key.nulls_first))
        });
        keys.collect()
    }

    /// Returns the distance of a frame's end, which must be constant.
    fn distance(&self, distance: &Scalar) -> Result<ScalarValue, Error> {
        let nothing = Rows::new(LogicalPlanBuilder::empty(true).build()?, BTreeMap::new());
        let varying = || Error::unsupported("a window frame whose size is not a constant");
        if !distance.outer_columns().is_empty() || has_subquery(distance) {
            return Err(varying());
        }
        constant_value(&self.expression(&nothing, distance, &Domain::none())?)?.ok_or_else(varying)
    }
}

/// Adds window functions to a plan, one node for each order.
pub(super) fn window_plan(input: LogicalPlan, functions: Vec<Expr>) -> Result<LogicalPlan, Error> {
    Ok(LogicalPlanBuilder::window_plan(input, functions)?)
}

impl Scope<'_> {
    fn window_operands(&self, call: &AggregateCall) -> Result<WindowOperands, Error> {
        let AggregateRequest { mut arguments, filter, .. } = self.request(call)?;
        if let ("lag" | "lead", [value, _, default]) = (call.procedure.name, &mut *arguments) {
            let both = vec![value.expr.clone(), default.expr.clone()];
            let both = self.lowering.one_type(self.rows, both, value.pg_type)?;
            [value.expr, default.expr] = both.try_into().expect("each value is converted");
        }
        // DataFusion computes arguments also for the rows that FILTER excludes. A volatile filter must not run twice.
        if let Some(filter) = filter.as_ref().filter(|filter| !filter.is_volatile()) {
            for TypedExpr { expr, .. } in &mut arguments {
                if expr.any_column_refs() && !matches!(expr, Expr::Column(_)) {
                    *expr = when(filter.clone(), expr.clone()).end()?;
                }
            }
        }
        Ok(WindowOperands { arguments, filter })
    }

    fn window(&self, call: &WindowCall) -> Result<WindowRequest, Error> {
        let keys = call
            .partition
            .iter()
            .map(|key| self.lowering.sort_key(self.rows, self.expression(key)?, key.pg_type));
        let mut partition = keys.collect::<Result<Vec<_>, _>>()?;
        let domain = self.rows.domain.values();
        partition.extend(domain.map(|column| Expr::Column(column.column.clone())));
        let order = call.order.iter().map(|key| self.expression(&key.expression));
        let order = order.collect::<Result<_, _>>()?;
        let mut order = self.lowering.sort_exprs(self.rows, &call.order, order, true)?;
        if let (Some(frame), Some(sort)) = (&call.frame, order.first_mut())
            && frame.has_range_distance()
        {
            // The type of the key must hold its sum with the distance.
            match self.rows.data_type(&sort.expr)? {
                DataType::Date32 => {
                    sort.expr =
                        cast(sort.expr.clone(), DataType::Timestamp(TimeUnit::Microsecond, None));
                }
                // After an overflow, DataFusion extends the frame to the end of the partition, where the NULLs are.
                DataType::Int16 | DataType::Int32 | DataType::Int64
                    if has_bigint_distance(frame) && self.rows.nullable(&sort.expr)? =>
                {
                    sort.expr = cast(sort.expr.clone(), WIDE_INTEGER)
                }
                DataType::Int16 | DataType::Int32 => {
                    sort.expr = cast(sort.expr.clone(), DataType::Int64)
                }
                _ => {}
            }
        }
        let frame = match &call.frame {
            Some(frame) => self.frame(frame, &call.order, &order)?,
            None => WindowFrame::new((!order.is_empty()).then_some(false)),
        };
        Ok(WindowRequest { partition, order, frame })
    }

    fn frame(
        &self,
        frame: &Frame,
        keys: &[SortKey],
        order: &[SortExpr],
    ) -> Result<WindowFrame, Error> {
        let units = match frame.unit {
            FrameUnit::Rows => WindowFrameUnits::Rows,
            FrameUnit::Range => WindowFrameUnits::Range,
            FrameUnit::Groups => WindowFrameUnits::Groups,
        };
        let key = keys.first().zip(order.first());
        let distance = |distance: &Scalar, end: &str| {
            let value = self.lowering.distance(distance)?;
            if value.is_null() {
                return Err(Error::of(
                    "22004",
                    format_args!("frame {end} offset must not be null"),
                ));
            }
            match (frame.unit, key) {
                (FrameUnit::Range, Some((key, sort))) => {
                    let key_type = self.rows.data_type(&sort.expr)?;
                    self.range_distance(value, key.expression.pg_type, &key_type)
                }
                _ => row_distance(&value, end),
            }
        };
        let bound = |bound: &FrameBound, end: &str| {
            Ok::<_, Error>(match bound {
                FrameBound::UnboundedPreceding => {
                    WindowFrameBound::Preceding(ScalarValue::UInt64(None))
                }
                FrameBound::Preceding(by) => WindowFrameBound::Preceding(distance(by, end)?),
                FrameBound::CurrentRow => WindowFrameBound::CurrentRow,
                FrameBound::Following(by) => WindowFrameBound::Following(distance(by, end)?),
                FrameBound::UnboundedFollowing => {
                    WindowFrameBound::Following(ScalarValue::UInt64(None))
                }
            })
        };
        let (start, end) = (bound(&frame.start, "starting")?, bound(&frame.end, "ending")?);
        if order.is_empty() && units == WindowFrameUnits::Range {
            // All rows are peers.
            return Ok(WindowFrame::new(None));
        }
        if may_start_after_end(&start, &end) {
            if units == WindowFrameUnits::Range {
                // Not quite empty: a row whose key is NULL still has its peers.
                return Err(Error::unsupported("a RANGE frame that can start after its end"));
            }
            // DataFusion refuses such a frame. One far behind the last row is empty, too.
            let far = || WindowFrameBound::Following(ROWS_MAX.cast_unsigned().into());
            return Ok(WindowFrame::new_bounds(WindowFrameUnits::Rows, far(), far()));
        }
        Ok(WindowFrame::new_bounds(units, start, end))
    }

    /// Returns a distance between values of the sort key, in the Arrow type that can be added to them.
    fn range_distance(
        &self,
        distance: ScalarValue,
        pg_type: PgType,
        key_type: &DataType,
    ) -> Result<ScalarValue, Error> {
        let negative =
            || Error::of("22013", "invalid preceding or following size in window function");
        if let ScalarValue::IntervalMonthDayNano(Some(interval)) = &distance {
            let IntervalMonthDayNano { months, days, nanoseconds } = *interval;
            if months < 0 || days < 0 || nanoseconds < 0 {
                return Err(negative());
            }
            let utc = self.lowering.environment.time_zone == hypertide_proto::schema::UTC;
            let clock = PgType::of(pg_type.oid) == PgType::TIMESTAMPTZ && !utc;
            if clock && (months, days) != (0, 0) {
                let what = "a window frame of days or months in a local time zone";
                return Err(Error::unsupported(what).with_hint("Write the distance in hours."));
            }
            // Every day has 24 hours here. Without days, DataFusion orders the distances of both ends rightly.
            let time = i64::from(days)
                .checked_mul(DAY_NANOS)
                .and_then(|days| days.checked_add(nanoseconds));
            return match key_type {
                DataType::Timestamp(..) => {
                    Ok(time.map_or(distance, |time| ScalarValue::new_interval_mdn(months, 0, time)))
                }
                _ => Err(Error::unsupported("RANGE with an interval for this type")),
            };
        }
        let is_integer =
            matches!(PgType::of(pg_type.oid), PgType::INT2 | PgType::INT4 | PgType::INT8);
        if !(is_integer || key_type.is_floating()) {
            return Err(Error::unsupported("RANGE with a distance for this type"));
        }
        let distance = distance.cast_to(key_type)?;
        let infinite = |distance: &ScalarValue| match distance {
            ScalarValue::Float32(Some(distance)) => !distance.is_finite(),
            ScalarValue::Float64(Some(distance)) => !distance.is_finite(),
            _ => false,
        };
        if infinite(&distance) {
            return Err(Error::unsupported("an infinite distance in a window frame"));
        }
        if distance < ScalarValue::new_zero(key_type)? {
            return Err(negative());
        }
        Ok(distance)
    }
}

fn has_bigint_distance(frame: &Frame) -> bool {
    [&frame.start, &frame.end].into_iter().any(|bound| {
        matches!(bound, FrameBound::Preceding(by) | FrameBound::Following(by) if by.pg_type == PgType::INT8)
    })
}

/// Returns true for a frame such as `BETWEEN 1 PRECEDING AND 3 PRECEDING`.
fn may_start_after_end(start: &WindowFrameBound, end: &WindowFrameBound) -> bool {
    let (near, far) = match (start, end) {
        (WindowFrameBound::Preceding(far), WindowFrameBound::Preceding(near))
        | (WindowFrameBound::Following(near), WindowFrameBound::Following(far)) => (near, far),
        _ => return false,
    };
    match (near, far) {
        // Each part counts by itself, since a month may be shorter or longer than 30 days.
        (
            ScalarValue::IntervalMonthDayNano(Some(near)),
            ScalarValue::IntervalMonthDayNano(Some(far)),
        ) => {
            near.months > far.months || (near.days, near.nanoseconds) > (far.days, far.nanoseconds)
        }
        _ => !near.is_null() && !far.is_null() && near > far,
    }
}

/// Returns a number of rows or groups.
fn row_distance(distance: &ScalarValue, end: &str) -> Result<ScalarValue, Error> {
    let distance = distance.cast_to(&DataType::Int64)?;
    match distance {
        ScalarValue::Int64(Some(distance @ 0..)) => {
            Ok(ScalarValue::UInt64(Some(distance.min(ROWS_MAX).cast_unsigned())))
        }
        _ => Err(Error::of("22013", format_args!("frame {end} offset must not be negative"))),
    }
}
