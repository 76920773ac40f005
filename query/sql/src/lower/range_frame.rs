//! Plans the ends of the RANGE frames that DataFusion cannot compute.

use arrow::datatypes::DataType;
use datafusion::{common::ScalarValue, logical_expr::Expr, prelude::lit};

use super::scalar::Scope;
use crate::{
    Error,
    binder::tree::{Frame, FrameBound, SortKey},
    functions::{aggregate::RangePoints, call::TypedExpr},
    pg_types::{interval::Interval, numeric::Numeric, pg_type::PgType},
};

impl Scope<'_> {
    /// Returns the positions of a frame's ends; `None` if DataFusion computes them, which needs less memory.
    pub(super) fn range_points(
        &self,
        frame: &Frame,
        key: &SortKey,
    ) -> Result<Option<RangePoints>, Error> {
        if !frame.has_range_distance() || self.suits_datafusion(frame, key)? {
            return Ok(None);
        }
        let value = self.typed(&key.expression)?;
        let is_numeric = value.pg_type.oid == PgType::NUMERIC.oid;
        let own = match is_numeric {
            true => self.lowering.calls.comparable(value.clone())?,
            false => self.time_point(&value, ScalarValue::new_interval_mdn(0, 0, 0), false)?,
        };
        let point = |bound: &FrameBound, end: &str, is_lower: bool| {
            let (distance, subtracts) = match bound {
                FrameBound::UnboundedPreceding | FrameBound::UnboundedFollowing => return Ok(None),
                FrameBound::CurrentRow => return Ok(Some(own.clone())),
                FrameBound::Preceding(distance) => (distance, !key.descending),
                FrameBound::Following(distance) => (distance, key.descending),
            };
            let distance = self.lowering.distance(distance, end)?;
            match is_numeric {
                true => self.numeric_point(&value, distance, subtracts, is_lower).map(Some),
                false => self.time_point(&value, distance, subtracts).map(Some),
            }
        };
        let start = point(&frame.start, "starting", !key.descending)?;
        let end = point(&frame.end, "ending", key.descending)?;
        Ok(Some(RangePoints { own, start, end }))
    }

    /// Returns true for integers and floats, and for frames of moments that have a fixed length and start before their end.
    fn suits_datafusion(&self, frame: &Frame, key: &SortKey) -> Result<bool, Error> {
        let are_days_fixed = match PgType::of(key.expression.pg_type.oid) {
            PgType::NUMERIC | PgType::TIME | PgType::TIMETZ | PgType::INTERVAL => return Ok(false),
            PgType::TIMESTAMPTZ => self.lowering.environment.style.zone.is_fixed(),
            PgType::DATE | PgType::TIMESTAMP => true,
            _ => return Ok(true),
        };
        let mut offsets = Vec::new();
        for (bound, end) in [(&frame.start, "starting"), (&frame.end, "ending")] {
            if let FrameBound::Preceding(distance) | FrameBound::Following(distance) = bound {
                let span = interval_of(self.lowering.distance(distance, end)?);
                let is_fixed = span.months == 0 && (span.days == 0 || are_days_fixed);
                if !is_fixed || span.days < 0 || span.micros < 0 {
                    return Ok(false);
                }
                offsets.push(if matches!(bound, FrameBound::Preceding(_)) {
                    -span.key()
                } else {
                    span.key()
                });
            }
        }
        Ok(offsets.is_sorted())
    }

    fn time_point(
        &self,
        value: &TypedExpr,
        distance: ScalarValue,
        subtracts: bool,
    ) -> Result<Expr, Error> {
        let span = interval_of(distance);
        let is_negative = match PgType::of(value.pg_type.oid) {
            PgType::TIME | PgType::TIMETZ => span.micros < 0,
            _ => span.key() < 0,
        };
        if is_negative {
            return Err(invalid_distance());
        }
        let span = if subtracts { span.negated()? } else { span };
        let expr = lit(ScalarValue::IntervalMonthDayNano(Some(span.to_arrow()?)));
        let arguments = vec![value.clone(), TypedExpr { expr, pg_type: PgType::INTERVAL }];
        self.lowering.calls.call("range_point", arguments, DataType::Decimal128(38, 0))
    }

    /// `is_lower` is true for the end of the frame with the smaller values.
    fn numeric_point(
        &self,
        value: &TypedExpr,
        distance: ScalarValue,
        subtracts: bool,
        is_lower: bool,
    ) -> Result<Expr, Error> {
        let distance = match distance {
            ScalarValue::LargeBinary(Some(bytes)) => Numeric::from_wire(&bytes)?,
            ScalarValue::Decimal128(Some(unscaled), _, scale) => {
                Numeric::from_decimal(unscaled, scale)
            }
            other => unreachable!("the binder makes a numeric of the distance {other}"),
        };
        if distance.is_nan() || distance.is_negative() {
            return Err(invalid_distance());
        }
        let numeric = |expr| TypedExpr { expr, pg_type: PgType::NUMERIC };
        let constant =
            |number: Numeric| numeric(lit(ScalarValue::LargeBinary(Some(number.to_wire()))));
        let arguments = vec![
            value.clone(),
            constant(if subtracts { distance.neg() } else { distance }),
            constant(if is_lower { Numeric::NEGATIVE_INFINITY } else { Numeric::INFINITY }),
        ];
        let calls = &self.lowering.calls;
        calls.comparable(numeric(calls.call(
            "range_point_numeric",
            arguments,
            DataType::LargeBinary,
        )?))
    }
}

/// Error for a distance that is negative or NaN.
pub(super) fn invalid_distance() -> Error {
    Error::of("22013", "invalid preceding or following size in window function")
}

fn interval_of(distance: ScalarValue) -> Interval {
    match distance {
        ScalarValue::IntervalMonthDayNano(Some(span)) => span.into(),
        other => unreachable!("the binder makes an interval of the distance {other}"),
    }
}
