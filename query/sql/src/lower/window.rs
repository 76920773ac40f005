//! Window functions and their frames.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, IntervalMonthDayNano, TimeUnit};
use datafusion::{
    common::ScalarValue,
    logical_expr::{
        Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, WindowFrame, WindowFrameBound,
        WindowFrameUnits, cast, lit, when,
    },
};

use super::{
    Lowering,
    constant::constant_value,
    domain::Domain,
    limit::ROWS_MAX,
    range_frame::invalid_distance,
    rows::{NodeExprs, Rows},
    scalar::{Scope, has_subquery, has_volatile},
};
use crate::{
    Error,
    binder::tree::{
        AggregateCall, ColumnId, Frame, FrameBound, FrameUnit, Relation, Scalar, ScalarKind,
        SortKey, WindowCall,
    },
    functions::{
        aggregate::{AggregateRequest, RangePoints, WindowRequest, plan_window},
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
        let mut calls = calls.to_vec();
        let rows = self.compute_volatile_parts(rows, &mut calls, domain)?;
        let rows = self.defer_null_distances(rows, &mut calls)?;
        let mut scalars = Vec::new();
        for (_, call) in &calls {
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

    /// Lets a frame with a NULL parameter fail when it runs, not now: a prepared statement is described with NULL for all
    /// parameters.
    fn defer_null_distances(
        &self,
        rows: Rows,
        calls: &mut [(ColumnId, WindowCall)],
    ) -> Result<Rows, Error> {
        let mut failures = Vec::new();
        for (_, call) in calls {
            let bounds = call
                .frame
                .iter()
                .flat_map(|frame| [(&frame.start, "starting"), (&frame.end, "ending")]);
            let error = bounds.into_iter().find_map(|(bound, end)| {
                let (FrameBound::Preceding(by) | FrameBound::Following(by)) = bound else {
                    return None;
                };
                let has_parameter =
                    by.any(&mut |part| matches!(part.kind, ScalarKind::Parameter(_)));
                self.distance(by, end)
                    .err()
                    .filter(|error| has_parameter && error.state.0 == "22004")
            });
            if let Some(error) = error {
                let message =
                    TypedExpr { expr: lit(error.message.as_str()), pg_type: PgType::TEXT };
                failures.push(self.calls.call("refuse_null", vec![message], DataType::Boolean)?);
                call.frame = None;
            }
        }
        rows.filter(failures)
    }

    /// Replaces the volatile parts of calls that the plan reads more than once by columns: FILTER and sort keys.
    fn compute_volatile_parts(
        &mut self,
        rows: Rows,
        calls: &mut [(ColumnId, WindowCall)],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let mut filters = Vec::new();
        let mut keys: Vec<(ColumnId, Scalar)> = Vec::new();
        for (_, call) in calls {
            if let Some(filter) = call.call.filter.as_mut().filter(|filter| has_volatile(filter)) {
                let id = self.column_id();
                filters.push((id, filter.clone()));
                filter.kind = ScalarKind::Column(id);
            }
            for key in
                call.order.iter_mut().map(|key| &mut key.expression).filter(|key| has_volatile(key))
            {
                // Calls over one window share its keys.
                let known = keys.iter().find(|(_, known)| known == key).map(|(id, _)| *id);
                let id = known.unwrap_or_else(|| self.column_id());
                keys.extend(known.is_none().then(|| (id, key.clone())));
                key.kind = ScalarKind::Column(id);
            }
        }
        self.map(rows, &[keys, filters].concat(), domain)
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
            let points = window.range.iter_mut().flat_map(|RangePoints { own, start, end }| {
                std::iter::once(own).chain(start).chain(end)
            });
            let order = window.order.iter_mut().map(|sort| &mut sort.expr);
            window.partition.iter_mut().chain(order).chain(points)
        });
        let operands = operands.iter_mut().flat_map(|WindowOperands { arguments, filter }| {
            arguments.iter_mut().map(|argument| &mut argument.expr).chain(filter)
        });
        // Equal volatile operands of two calls have different values.
        let (volatile, operands): (Vec<_>, Vec<_>) =
            operands.partition(|operand| operand.is_volatile());
        let (rows, columns) =
            self.as_columns(rows, volatile.iter().map(|expr| Expr::clone(expr)).collect())?;
        for (operand, column) in volatile.into_iter().zip(columns) {
            *operand = Expr::Column(column);
        }
        let keys = keys.chain(operands.into_iter().filter(|operand| operand.any_column_refs()));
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
            let value = TypedExpr { expr, pg_type: key.expression.pg_type };
            let expr = self.sort_key(rows, value, peers || at < last)?;
            Ok(SortExpr::new(expr, !key.descending, key.nulls_first))
        });
        keys.collect()
    }

    /// Returns the distance of a frame's end, which must be constant.
    pub(super) fn distance(&self, distance: &Scalar, end: &str) -> Result<ScalarValue, Error> {
        let nothing = Rows::new(LogicalPlanBuilder::empty(true).build()?, BTreeMap::new());
        let varying = || Error::unsupported("a window frame whose size is not a constant");
        if !distance.outer_columns().is_empty() || has_subquery(distance) {
            return Err(varying());
        }
        let value = constant_value(&self.expression(&nothing, distance, &Domain::none())?)?;
        match value.ok_or_else(varying)? {
            null if null.is_null() => {
                Err(Error::of("22004", format_args!("frame {end} offset must not be null")))
            }
            value => Ok(value),
        }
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
        // DataFusion computes arguments also for the rows that FILTER excludes.
        if let Some(filter) = &filter {
            for TypedExpr { expr, .. } in &mut arguments {
                if (expr.any_column_refs() || expr.is_volatile())
                    && !matches!(expr, Expr::Column(_))
                {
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
            .map(|key| self.lowering.partition_key(self.rows, self.expression(key)?, key.pg_type));
        let mut partition = keys.collect::<Result<Vec<_>, _>>()?;
        let domain = self.rows.domain.values();
        partition.extend(domain.map(|column| Expr::Column(column.column.clone())));
        let order = call.order.iter().map(|key| self.expression(&key.expression));
        let order = order.collect::<Result<_, _>>()?;
        let mut order = self.lowering.sort_exprs(self.rows, &call.order, order, true)?;
        if let (Some(frame), [key]) = (&call.frame, call.order.as_slice())
            && let range @ Some(_) = self.range_points(frame, key)?
        {
            return Ok(WindowRequest { partition, order, frame: WindowFrame::new(None), range });
        }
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
            Some(frame) => self.frame(frame, &order)?,
            None => WindowFrame::new((!order.is_empty()).then_some(false)),
        };
        Ok(WindowRequest { partition, order, frame, range: None })
    }

    fn frame(&self, frame: &Frame, order: &[SortExpr]) -> Result<WindowFrame, Error> {
        let units = match frame.unit {
            FrameUnit::Rows => WindowFrameUnits::Rows,
            FrameUnit::Range => WindowFrameUnits::Range,
            FrameUnit::Groups => WindowFrameUnits::Groups,
        };
        let distance = |distance: &Scalar, end: &str| {
            let value = self.lowering.distance(distance, end)?;
            match (frame.unit, order.first()) {
                (FrameUnit::Range, Some(sort)) => {
                    range_distance(value, &self.rows.data_type(&sort.expr)?)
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
}

/// Returns a distance between values of the sort key, in the Arrow type that can be added to them.
fn range_distance(distance: ScalarValue, key_type: &DataType) -> Result<ScalarValue, Error> {
    if let ScalarValue::IntervalMonthDayNano(Some(interval)) = &distance {
        let IntervalMonthDayNano { months, days, nanoseconds } = *interval;
        // Every day has 24 hours here. Without days, DataFusion orders the distances of both ends rightly.
        let time =
            i64::from(days).checked_mul(DAY_NANOS).and_then(|days| days.checked_add(nanoseconds));
        return Ok(time.map_or(distance, |time| ScalarValue::new_interval_mdn(months, 0, time)));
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
        return Err(invalid_distance());
    }
    Ok(distance)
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
    !near.is_null() && !far.is_null() && near > far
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
