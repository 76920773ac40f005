//! Comparisons, as expressions that DataFusion, zone maps and chunk pruning understand.
//!
//! Both sides have one Arrow type whose order is that of the PostgreSQL type. Where it is not, both sides are replaced by
//! keys: `interval_key('1 day') = interval_key('24 hours')`. Decimal columns are compared with decimals:
//!
//! ```text
//! price > 1.5     price numeric(10,2)    r1.price > Decimal128(150, 10, 2)
//! price > 1.505                          r1.price > Decimal128(150, 10, 2)
//! price = 1.505                          never true
//! ```
//!
//! Floats get keys only where a join may hash them. Scans test the other comparisons by themselves, and the physical plan
//! [unifies the NaNs](crate::pg_types::nan) of those that remain.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::{
    common::ScalarValue,
    logical_expr::{Expr, Operator, binary_expr, cast, expr::InList},
    prelude::lit,
};

use super::{Lowering, constant::constant_value, rows::Rows};
use crate::{
    Error,
    binder::tree::Comparison,
    functions::call::TypedExpr,
    pg_types::{
        calendar::DAY_MICROS,
        catalog::catalog,
        numeric::Numeric,
        pg_type::{DECIMAL_DIGITS_MAX, PgType},
        time_zone::Zone,
    },
};

/// Returns true for `real` and `double precision`.
pub(super) const fn is_float(pg_type: PgType) -> bool {
    pg_type.oid == PgType::FLOAT4.oid || pg_type.oid == PgType::FLOAT8.oid
}

pub(super) const fn operator(comparison: Comparison) -> Operator {
    match comparison {
        Comparison::Equal => Operator::Eq,
        Comparison::NotEqual => Operator::NotEq,
        Comparison::Less => Operator::Lt,
        Comparison::LessOrEqual => Operator::LtEq,
        Comparison::Greater => Operator::Gt,
        Comparison::GreaterOrEqual => Operator::GtEq,
        Comparison::Distinct => Operator::IsDistinctFrom,
        Comparison::NotDistinct => Operator::IsNotDistinctFrom,
    }
}

impl Lowering<'_> {
    /// Returns an expression that is equal, and ordered, where values of the type are.
    pub(super) fn comparable(&self, expr: Expr, pg_type: PgType) -> Result<Expr, Error> {
        self.calls.comparable(TypedExpr { expr, pg_type })
    }

    /// Returns an expression to group by. Unlike [`Lowering::comparable`], it leaves decimals as they are. The key of
    /// a float can stand for its value: zeros keep their signs, which groups ignore.
    pub(super) fn key(&self, rows: &Rows, value: Expr, pg_type: PgType) -> Result<Expr, Error> {
        if is_float(pg_type) {
            return self.calls.unify_nans(TypedExpr { expr: value, pg_type });
        }
        let decimal = pg_type.oid == PgType::NUMERIC.oid
            && matches!(rows.data_type(&value)?, DataType::Decimal128(..));
        // All values of `char(n)` have the same length.
        let padded = pg_type.oid == PgType::BPCHAR.oid && pg_type.modifier >= 0;
        if decimal || padded { Ok(value) } else { self.comparable(value, pg_type) }
    }

    /// Returns an expression to order by. Zeros of both signs are equal only if `needs_ties`.
    pub(super) fn sort_key(
        &self,
        rows: &Rows,
        TypedExpr { expr, pg_type }: TypedExpr,
        needs_ties: bool,
    ) -> Result<Expr, Error> {
        // With its padding, 'a' would follow 'a' and a tab.
        match pg_type.oid == PgType::BPCHAR.oid || needs_ties && is_float(pg_type) {
            true => self.comparable(expr, pg_type),
            false => self.key(rows, expr, pg_type),
        }
    }

    /// Returns an expression to partition by, in which zeros of both signs are equal.
    pub(super) fn partition_key(
        &self,
        rows: &Rows,
        value: Expr,
        pg_type: PgType,
    ) -> Result<Expr, Error> {
        match is_float(pg_type) {
            true => self.comparable(value, pg_type),
            false => self.key(rows, value, pg_type),
        }
    }

    /// Compares two values of the same PostgreSQL type.
    pub(super) fn compare(
        &self,
        rows: &Rows,
        comparison: Comparison,
        left: TypedExpr,
        right: TypedExpr,
    ) -> Result<Expr, Error> {
        use Comparison::{Distinct, Equal, NotDistinct, NotEqual};
        let pg_type = left.pg_type;
        if pg_type.oid == PgType::NUMERIC.oid {
            return self.compare_numerics(rows, comparison, left.expr, right.expr);
        }
        // The optimizer turns `NOT a <> b` into an equation.
        let tests_equality = matches!(comparison, Equal | NotEqual | Distinct | NotDistinct);
        let same_length =
            pg_type.oid == PgType::BPCHAR.oid && pg_type.modifier >= 0 && pg_type == right.pg_type;
        let may_join =
            || tests_equality && left.expr.any_column_refs() && right.expr.any_column_refs();
        let (left, right) = match same_length && tests_equality || is_float(pg_type) && !may_join()
        {
            true => (left.expr, right.expr),
            false => {
                (self.comparable(left.expr, pg_type)?, self.comparable(right.expr, right.pg_type)?)
            }
        };
        Ok(binary_expr(left, operator(comparison), right))
    }

    fn compare_numerics(
        &self,
        rows: &Rows,
        comparison: Comparison,
        left: Expr,
        right: Expr,
    ) -> Result<Expr, Error> {
        let types = (rows.data_type(&left)?, rows.data_type(&right)?);
        match types {
            (DataType::Decimal128(p, s), DataType::LargeBinary) => {
                if let Some(value) = numeric_constant(&right)? {
                    return compare_with_constant(left, (p, s), comparison, &value);
                }
            }
            (DataType::LargeBinary, DataType::Decimal128(p, s)) => {
                if let Some(value) = numeric_constant(&left)? {
                    return compare_with_constant(right, (p, s), comparison.swapped(), &value);
                }
            }
            (DataType::Decimal128(p1, s1), DataType::Decimal128(p2, s2)) => {
                if let Some(common) = common_decimal((p1, s1), (p2, s2)) {
                    let left = widened(left, &DataType::Decimal128(p1, s1), &common);
                    let right = widened(right, &DataType::Decimal128(p2, s2), &common);
                    return Ok(binary_expr(left, operator(comparison), right));
                }
            }
            _ => {}
        }
        let left = self.comparable(left, PgType::NUMERIC)?;
        Ok(binary_expr(left, operator(comparison), self.comparable(right, PgType::NUMERIC)?))
    }

    /// Tests whether a value is in a list of values of the same PostgreSQL type.
    pub(super) fn in_list(
        &self,
        rows: &Rows,
        value: TypedExpr,
        list: Vec<TypedExpr>,
    ) -> Result<Expr, Error> {
        let pg_type = value.pg_type;
        let list = list.into_iter().map(|one| one.expr);
        if is_float(pg_type) {
            return Ok(in_list(value.expr, list.collect()));
        }
        if pg_type.oid == PgType::NUMERIC.oid
            && let DataType::Decimal128(precision, scale) = rows.data_type(&value.expr)?
        {
            let list: Vec<Expr> = list.collect();
            let constants =
                list.iter().map(numeric_constant).collect::<Result<Option<Vec<_>>, _>>()?;
            if let Some(constants) = constants {
                let exact = |one: Numeric| match Bound::of(&one, precision, scale).ok()? {
                    Bound::Exact(unscaled) => Some(decimal(unscaled, precision, scale)),
                    _ => None,
                };
                let list: Vec<Expr> = constants.into_iter().filter_map(exact).collect();
                return Ok(match list.is_empty() {
                    true => unless_null(value.expr, false),
                    false => in_list(value.expr, list),
                });
            }
            let keys = list.into_iter().map(|one| self.comparable(one, pg_type));
            return Ok(in_list(
                self.comparable(value.expr, pg_type)?,
                keys.collect::<Result<_, _>>()?,
            ));
        }
        let keys = list.map(|one| self.comparable(one, pg_type));
        Ok(in_list(self.comparable(value.expr, pg_type)?, keys.collect::<Result<_, _>>()?))
    }

    /// Compares two values of different types by the function of an operator, if one Arrow comparison does the same.
    pub(super) fn compare_mixed(
        &self,
        rows: &Rows,
        comparison: Comparison,
        [left, right]: [TypedExpr; 2],
    ) -> Result<Option<Expr>, Error> {
        let types = (rows.data_type(&left.expr)?, rows.data_type(&right.expr)?);
        let (left, right) = match &types {
            (a, b) if a == b => (left.expr, right.expr),
            (a, b) if a.is_integer() && b.is_integer() || a.is_floating() && b.is_floating() => {
                let wide = if a.primitive_width() > b.primitive_width() { a } else { b };
                (widened(left.expr, a, wide), widened(right.expr, b, wide))
            }
            _ => {
                if let Some(right) = self.converted(&right, left.pg_type) {
                    (left.expr, right)
                } else if let Some(left) = self.converted(&left, right.pg_type) {
                    (left, right.expr)
                } else {
                    return Ok(None);
                }
            }
        };
        Ok(Some(binary_expr(left, operator(comparison), right)))
    }

    /// Converts a constant date or timestamp to another such type, if each value of that type compares with it as before.
    fn converted(&self, value: &TypedExpr, target: PgType) -> Option<Expr> {
        let of = PgType::of(value.pg_type.oid);
        let kernel = time_conversion(of, target)?;
        let constant = constant_value(&value.expr).ok()??;
        if let (ScalarValue::TimestampMicrosecond(Some(instant), _), PgType::TIMESTAMP) =
            (constant, PgType::of(target.oid))
            && of == PgType::TIMESTAMPTZ
            && !are_clocks_steady(self.environment.style.zone, instant)
        {
            return None;
        }
        let result = catalog().arrow_type(PgType::of(target.oid));
        hypertide_proto::self_check!(matches!(
            result,
            DataType::Timestamp(TimeUnit::Microsecond, _)
        ));
        let call = self.calls.call(kernel, vec![value.clone()], result).ok()?;
        Some(lit(constant_value(&call).ok()??))
    }
}

/// Returns the kernel that converts a date or a timestamp for a comparison with another such type.
pub(super) fn time_conversion(from: PgType, to: PgType) -> Option<&'static str> {
    Some(match (PgType::of(from.oid), PgType::of(to.oid)) {
        (PgType::DATE, PgType::TIMESTAMP) => "date_timestamp",
        (PgType::DATE, PgType::TIMESTAMPTZ) => "date_timestamptz",
        (PgType::TIMESTAMP, PgType::TIMESTAMPTZ) => "timestamp_timestamptz",
        (PgType::TIMESTAMPTZ, PgType::TIMESTAMP) => "timestamptz_timestamp",
        _ => return None,
    })
}

/// Returns true if clocks do not change near a moment. Local times then lie before and after it as the moments do for which
/// they stand.
fn are_clocks_steady(zone: Zone, instant: i64) -> bool {
    let offset_after = |days| zone.offset_at(instant.saturating_add(days * DAY_MICROS));
    // Two offsets differ by less than two days.
    offset_after(-2) == offset_after(2)
}

/// Returns the decimal type that holds the values of two others.
fn common_decimal((p1, s1): (u8, i8), (p2, s2): (u8, i8)) -> Option<DataType> {
    let scale = s1.max(s2);
    let whole = (i32::from(p1) - i32::from(s1)).max(i32::from(p2) - i32::from(s2));
    let precision = whole + i32::from(scale);
    let precision = u8::try_from(precision).ok().filter(|_| precision <= DECIMAL_DIGITS_MAX)?;
    Some(DataType::Decimal128(precision, scale))
}

/// Casts an expression unless it has this type already.
fn widened(expr: Expr, own: &DataType, wide: &DataType) -> Expr {
    if own == wide { expr } else { cast(expr, wide.clone()) }
}

fn in_list(value: Expr, list: Vec<Expr>) -> Expr {
    Expr::InList(InList::new(Box::new(value), list, false))
}

/// Returns the value of a constant of type numeric; `None` if it is no constant or NULL.
fn numeric_constant(expr: &Expr) -> Result<Option<Numeric>, Error> {
    match constant_value(expr)? {
        Some(ScalarValue::LargeBinary(Some(bytes))) => Numeric::from_wire(&bytes).map(Some),
        Some(ScalarValue::Decimal128(Some(unscaled), _, scale)) => {
            Ok(Some(Numeric::from_decimal(unscaled, scale)))
        }
        _ => Ok(None),
    }
}

/// Place of a constant among the values of a decimal column.
enum Bound {
    /// The column can have this value.
    Exact(i128),
    /// The constant lies between this value and the next greater one.
    Above(i128),
    /// All values are less.
    Greatest,
    /// All values are greater.
    Least,
}

impl Bound {
    fn of(value: &Numeric, precision: u8, scale: i8) -> Result<Self, Error> {
        if value.is_nan() || value.is_infinite() {
            return Ok(if value.is_negative() { Self::Least } else { Self::Greatest });
        }
        let near = value.trunc(scale.into())?;
        let Ok(unscaled) = near.to_decimal(precision, scale) else {
            return Ok(if value.is_negative() { Self::Least } else { Self::Greatest });
        };
        Ok(match near.cmp(value) {
            std::cmp::Ordering::Equal => Self::Exact(unscaled),
            std::cmp::Ordering::Less => Self::Above(unscaled),
            // Numbers below zero were cut towards it.
            std::cmp::Ordering::Greater => Self::Above(unscaled - 1),
        })
    }
}

fn decimal(unscaled: i128, precision: u8, scale: i8) -> Expr {
    lit(ScalarValue::Decimal128(Some(unscaled), precision, scale))
}

/// Returns a constant, or NULL where the value is NULL.
fn unless_null(value: Expr, constant: bool) -> Expr {
    let unknown = lit(ScalarValue::Boolean(None));
    if constant { value.is_not_null().or(unknown) } else { value.is_null().and(unknown) }
}

/// Compares a decimal column with a constant that may have more digits.
fn compare_with_constant(
    column: Expr,
    (precision, scale): (u8, i8),
    comparison: Comparison,
    value: &Numeric,
) -> Result<Expr, Error> {
    use Comparison::{
        Distinct, Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotDistinct, NotEqual,
    };
    let bound = Bound::of(value, precision, scale)?;
    let compared = |comparison, unscaled| {
        binary_expr(column.clone(), operator(comparison), decimal(unscaled, precision, scale))
    };
    Ok(match (bound, comparison) {
        (Bound::Exact(unscaled), comparison) => compared(comparison, unscaled),
        (_, Distinct) => lit(true),
        (_, NotDistinct) => lit(false),
        (_, Equal) => unless_null(column, false),
        (_, NotEqual) => unless_null(column, true),
        (Bound::Above(unscaled), Less | LessOrEqual) => compared(LessOrEqual, unscaled),
        (Bound::Above(unscaled), Greater | GreaterOrEqual) => compared(Greater, unscaled),
        (Bound::Greatest, Less | LessOrEqual) | (Bound::Least, Greater | GreaterOrEqual) => {
            unless_null(column, true)
        }
        (Bound::Greatest, Greater | GreaterOrEqual) | (Bound::Least, Less | LessOrEqual) => {
            unless_null(column, false)
        }
    })
}
