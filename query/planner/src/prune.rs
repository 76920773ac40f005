//! Chunk exclusion: finds the chunks that may hold a row that passes the filters; pure logic.
//!
//! The filters are converted once into a [`Condition`] on a chunk's slices, which is then tested for each chunk by
//! comparing integers. An unsupported expression excludes nothing: pruning may keep too many chunks, but must never
//! lose a row.

mod time_bounds;
mod uuid_times;

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::ScalarValue,
    logical_expr::{BinaryExpr, Expr, Operator, expr::InList},
};
use hypertide_distributed::scalar::value_of;
use hypertide_meta::catalog::{Rule, Table, TableKind};
use hypertide_proto::{
    partition::{HashKey, hash},
    predicate::{Predicate, Term, Test, Value},
    schema::{Column, ColumnType, UTC},
    time::{DAY_MICROS, TimeRange},
};
use hypertide_sql::{
    functions::KERNEL_PREFIX,
    pg_types::{numeric::Numeric, text_output::TextStyle, uuid_v7::MILLISECOND_MICROS},
};

pub(crate) use self::time_bounds::{followed_column, implied_terms};

/// Greatest number of days in a month.
const MONTH_DAYS_MAX: i128 = 31;
/// Greatest offset of a zone such as `UTC+167`, with summer time, in days.
const OFFSET_DAYS_MAX: i128 = 8;
/// Seconds since 1970 that are converted into times.
const EPOCH_SECONDS: std::ops::Range<f64> = -1e12..1e12;

/// Condition on a chunk's slices that holds whenever the chunk may contain a matching row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Always true: any chunk may contain a matching row.
    Always,
    /// The slice of this dimension overlaps one of the ranges. Without ranges, no chunk matches.
    Within {
        /// Position of the dimension.
        dimension: usize,
        /// Sorted ranges without overlaps.
        ranges: Vec<TimeRange>,
    },
    /// All of these conditions hold.
    All(Vec<Condition>),
    /// At least one of these conditions holds.
    Any(Vec<Condition>),
}

impl Condition {
    /// Returns true if a chunk with these slices may contain a matching row.
    pub fn may_hold(&self, slices: &[TimeRange]) -> bool {
        match self {
            Self::Always => true,
            Self::Within { dimension, ranges } => slices
                .get(*dimension)
                .is_none_or(|slice| overlapping(ranges, slice).next().is_some()),
            Self::All(parts) => parts.iter().all(|part| part.may_hold(slices)),
            Self::Any(parts) => parts.iter().any(|part| part.may_hold(slices)),
        }
    }

    /// Returns a time range outside of which no row matches; `None` if no row matches at all.
    pub(crate) fn time_span(&self) -> Option<TimeRange> {
        match self {
            Self::Within { dimension: 0, ranges } => {
                TimeRange::new(ranges.first()?.start(), ranges.last()?.end())
            }
            Self::Always | Self::Within { .. } => Some(TimeRange::ALL),
            Self::All(parts) => parts
                .iter()
                .try_fold(TimeRange::ALL, |span, part| span.intersection(&part.time_span()?)),
            Self::Any(parts) => {
                let spans: Vec<TimeRange> = parts.iter().filter_map(Self::time_span).collect();
                let start = spans.iter().map(|span| span.start()).min()?;
                TimeRange::new(start, spans.iter().map(|span| span.end()).max()?)
            }
        }
    }

    /// Conjunction. Ranges of the same dimension are intersected, so a contradiction leaves no range.
    fn and(self, other: Self) -> Self {
        let mut parts = Vec::new();
        for condition in [self, other] {
            match condition {
                Self::Always => {}
                Self::All(inner) => parts.extend(inner),
                other => parts.push(other),
            }
        }
        let mut merged: Vec<Self> = Vec::new();
        for part in parts {
            if let Self::Within { dimension, ranges } = &part
                && let Some(Self::Within { ranges: known, .. }) = merged.iter_mut().find(
                    |other| matches!(other, Self::Within { dimension: d, .. } if d == dimension),
                )
            {
                *known = cut(known, ranges);
                continue;
            }
            merged.push(part);
        }
        if merged.len() > 1 { Self::All(merged) } else { merged.pop().unwrap_or(Self::Always) }
    }

    /// Disjunction.
    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Always, _) | (_, Self::Always) => Self::Always,
            (
                Self::Within { dimension: a, mut ranges },
                Self::Within { dimension: b, ranges: more },
            ) if a == b => {
                ranges.extend(more);
                Self::Within { dimension: a, ranges: TimeRange::union(ranges) }
            }
            (Self::Any(mut parts), other) => {
                parts.push(other);
                Self::Any(parts)
            }
            (a, b) => Self::Any(vec![a, b]),
        }
    }
}

/// Returns the intersection of two lists of ranges.
fn cut(a: &[TimeRange], b: &[TimeRange]) -> Vec<TimeRange> {
    TimeRange::union(
        a.iter().flat_map(|a| overlapping(b, a).filter_map(|b| a.intersection(b))).collect(),
    )
}

/// Finds those of some sorted, disjoint ranges that overlap another range.
fn overlapping<'a>(
    ranges: &'a [TimeRange],
    other: &'a TimeRange,
) -> impl Iterator<Item = &'a TimeRange> {
    let before = ranges.partition_point(|range| range.end() <= other.start());
    ranges.iter().skip(before).take_while(|range| range.overlaps(other))
}

/// Converts the filters, all of which must hold, into a condition on the table's chunks.
pub fn condition(table: &Table, filters: &[Expr]) -> Condition {
    let dimension = table.hypertable().and_then(|own| own.dimensions.first());
    Scope { table, time: dimension.and_then(|own| table.columns.column(&own.column)) }.all(filters)
}

/// The table that the filters' columns belong to.
struct Scope<'a> {
    table: &'a Table,
    /// The column that counts as the first dimension.
    time: Option<&'a Column>,
}

impl Scope<'_> {
    fn all<'e>(&self, filters: impl IntoIterator<Item = &'e Expr>) -> Condition {
        filters.into_iter().fold(Condition::Always, |all, filter| all.and(self.condition(filter)))
    }

    fn condition(&self, filter: &Expr) -> Condition {
        let never = || Condition::Any(Vec::new());
        match filter {
            Expr::Alias(alias) => self.condition(&alias.expr),
            Expr::IsTrue(inner) => self.condition(inner),
            Expr::Literal(ScalarValue::Boolean(Some(false) | None), _) => never(),
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
                self.condition(left).and(self.condition(right))
            }
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
                self.condition(left).or(self.condition(right))
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => self.comparison(left, *op, right),
            Expr::Between(between) if !between.negated => self
                .comparison(&between.expr, Operator::GtEq, &between.low)
                .and(self.comparison(&between.expr, Operator::LtEq, &between.high)),
            Expr::InList(InList { expr, list, negated: false }) => self.equal_to_any(expr, list),
            Expr::IsNull(inner) => self.hashed(inner, HashKey::Null).unwrap_or(Condition::Always),
            _ => Condition::Always,
        }
    }

    /// Converts an IN list by halves, since each disjunction sorts the ranges of both sides.
    fn equal_to_any(&self, expr: &Expr, values: &[Expr]) -> Condition {
        match values {
            [] => Condition::Any(Vec::new()),
            [value] => self.comparison(expr, Operator::Eq, value),
            _ => {
                let (first, second) = values.split_at(values.len() / 2);
                self.equal_to_any(expr, first).or(self.equal_to_any(expr, second))
            }
        }
    }

    fn comparison(&self, left: &Expr, op: Operator, right: &Expr) -> Condition {
        let (expr, op, value) = match (left, right) {
            (expr, Expr::Literal(value, _)) => (expr, op, value),
            (Expr::Literal(value, _), expr) => match op.swap() {
                Some(op) => (expr, op, value),
                None => return Condition::Always,
            },
            _ => return Condition::Always,
        };
        if let Some(condition) =
            self.on_time(expr, op, value).or_else(|| self.on_epoch(expr, op, value))
        {
            return condition;
        }
        if op == Operator::Eq
            && let Some((_, column_type)) = column(self.table, expr)
            // A literal of another type, such as a decimal of another scale, has another hash.
            && value.data_type() == column_type.to_arrow()
            && let Some(key) = hash_key(value)
            && let Some(condition) = self.hashed(expr, key)
        {
            return condition;
        }
        Condition::Always
    }

    /// Returns the condition that the column of a hash dimension has this value.
    fn hashed(&self, expr: &Expr, key: HashKey<'_>) -> Option<Condition> {
        let Expr::Column(column) = expr else { return None };
        let TableKind::Hypertable(hypertable) = &self.table.kind else { return None };
        let dimension = hypertable.dimensions.iter().position(|dimension| {
            matches!(dimension.rule, Rule::Hash { .. }) && dimension.column == column.name
        })?;
        let hashed = hash(key);
        let ranges = TimeRange::new(hashed, hashed + 1).into_iter().collect();
        Some(Condition::Within { dimension, ranges })
    }

    /// Converts a comparison with the seconds since 1970 of a time, from `extract` or `date_part`.
    fn on_epoch(&self, expr: &Expr, op: Operator, value: &ScalarValue) -> Option<Condition> {
        let (call, seconds) = match (kernel_call(expr)?, value) {
            (("numeric_key", [inner]), ScalarValue::Binary(Some(key))) => {
                (kernel_call(inner)?, Numeric::from_key(key)?.to_f64().ok()?)
            }
            (call, ScalarValue::Float64(Some(seconds))) => (call, *seconds),
            _ => return None,
        };
        let (
            "extract_timestamp" | "extract_timestamptz" | "timestamp_part" | "timestamptz_part",
            [Expr::Literal(ScalarValue::Utf8(Some(unit)), _), time, ..],
        ) = call
        else {
            return None;
        };
        if !unit.eq_ignore_ascii_case("epoch") || !EPOCH_SECONDS.contains(&seconds) {
            return None;
        }
        // Floats are rounded, by far less than a second.
        let bound = |op, margin: i64| {
            self.on_time(
                time,
                op,
                &ScalarValue::TimestampSecond(Some(seconds as i64 + margin), None),
            )
        };
        match op {
            Operator::Lt | Operator::LtEq => bound(Operator::Lt, 2),
            Operator::Gt | Operator::GtEq => bound(Operator::Gt, -2),
            Operator::Eq => Some(bound(Operator::Gt, -2)?.and(bound(Operator::Lt, 2)?)),
            _ => None,
        }
    }

    /// Converts a comparison with the time column, or with a value that follows it.
    fn on_time(&self, expr: &Expr, op: Operator, value: &ScalarValue) -> Option<Condition> {
        let (time, rounded) = (self.time?, rounded(expr)?);
        if rounded.column != time.name {
            return None;
        }
        let column_type = time.column_type;
        if column_type == ColumnType::Uuid && matches!(expr, Expr::Column(_)) {
            let range = uuid_times::matching_times(op, value.try_as_str()??)?;
            return Some(Condition::Within { dimension: 0, ranges: vec![range] });
        }
        let value = Point::of(value, column_type)?;
        let range = match op {
            Operator::Lt => rounded.before(value.ceil()),
            Operator::LtEq => rounded.before(value.floor() + 1),
            Operator::Gt => rounded.after(value.floor() + 1),
            Operator::GtEq => rounded.after(value.ceil()),
            Operator::Eq => {
                return Some(Condition::Within {
                    dimension: 0,
                    ranges: cut(&rounded.after(value.ceil()), &rounded.before(value.floor() + 1)),
                });
            }
            _ => return None,
        };
        Some(Condition::Within { dimension: 0, ranges: range })
    }
}

/// Returns the name and the arguments of a call of a kernel.
fn kernel_call(expr: &Expr) -> Option<(&str, &[Expr])> {
    let Expr::ScalarFunction(call) = expr else { return None };
    Some((call.func.name().strip_prefix(KERNEL_PREFIX)?, &call.args))
}

/// A value that follows the time column: rounded down, or moved to another time zone.
struct Rounded<'a> {
    column: &'a str,
    /// The value lies less than this before the column, in its points; 1 for the column itself.
    width: i128,
    /// Greatest distance by which the value lies after the column.
    ahead: i128,
}

impl Rounded<'_> {
    /// Returns the points whose value is less than `end`.
    fn before(&self, end: i128) -> Vec<TimeRange> {
        let end = clamp(end + self.width - 1);
        TimeRange::new(i64::MIN, end).into_iter().collect()
    }

    /// Returns the points whose value is at or after `start`. One that was rounded down to `start` or later is among them.
    fn after(&self, start: i128) -> Vec<TimeRange> {
        if start > i64::MAX.into() {
            return Vec::new();
        }
        let start = clamp(start - self.ahead).min(i64::MAX - 1);
        TimeRange::new(start, i64::MAX).into_iter().collect()
    }
}

fn clamp(point: i128) -> i64 {
    point.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Finds a column behind casts and functions that round it down or move it to another time zone.
fn rounded(expr: &Expr) -> Option<Rounded<'_>> {
    let (inner, width, ahead) = match expr {
        Expr::Column(column) => {
            return Some(Rounded { column: &column.name, width: 1, ahead: 0 });
        }
        Expr::Alias(alias) => return rounded(&alias.expr),
        Expr::Cast(cast) => {
            let width = match cast.field.data_type() {
                DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, zone)
                    if zone.as_deref().is_none_or(is_utc) =>
                {
                    1
                }
                DataType::Date32 => i128::from(DAY_MICROS),
                DataType::Int64 | DataType::Int32 => 1,
                _ => return None,
            };
            (&*cast.expr, width, 0)
        }
        Expr::ScalarFunction(call) => rounded_by_function(call.func.name(), &call.args)?,
        _ => return None,
    };
    let inner = rounded(inner)?;
    Some(Rounded { width: inner.width + width - 1, ahead: inner.ahead + ahead, ..inner })
}

/// Returns the argument that a function rounds down or moves, and by how much at most: see [`Rounded`].
fn rounded_by_function<'e>(name: &str, arguments: &'e [Expr]) -> Option<(&'e Expr, i128, i128)> {
    let day = i128::from(DAY_MICROS);
    // Buckets and units of local time may be an hour or two longer than others. If clocks skip their start, it lies after their first rows.
    Some(match (name.strip_prefix(KERNEL_PREFIX).unwrap_or(name), arguments) {
        ("time_bucket" | "uuid_bucket", [width, time]) => (time, bucket_width(width)?, 0),
        ("time_bucket" | "uuid_bucket", [width, time, shift]) if is_even_shift(shift) => {
            (time, bucket_width(width)? + day, 0)
        }
        ("time_bucket_zone" | "uuid_bucket_zone", [width, time, zone, _, shift])
            if is_even_shift(shift) =>
        {
            (time, bucket_width(width)? + day, local_offset(zone))
        }
        ("date_trunc" | "timestamp_trunc", [unit, time, ..]) => (time, unit_width(unit)? + day, 0),
        ("timestamptz_trunc" | "timestamptz_trunc_zone", [unit, time, zone, ..]) => {
            (time, unit_width(unit)? + day, local_offset(zone))
        }
        ("timestamp_bin" | "timestamptz_bin", [width, time, _]) => {
            (time, 2 * bucket_width(width)?, 0)
        }
        ("date_timestamp" | "uuid_timestamp", [time]) => (time, 1, 0),
        ("uuid_timestamp_micros", [time]) => (time, 1, MILLISECOND_MICROS.into()),
        ("timestamp_date", [time]) => (time, day, 0),
        ("timestamptz_date", [time, zone]) => (time, day + local_offset(zone), local_offset(zone)),
        ("date_timestamptz" | "timestamp_timestamptz" | "timestamptz_timestamp", [time, zone])
        | ("timestamp_zone" | "timestamptz_zone", [zone, time]) => {
            (time, 1 + local_offset(zone), local_offset(zone))
        }
        _ => return None,
    })
}

/// Returns true if the origin or offset of buckets certainly has no months. These move the last days of a month by another distance.
fn is_even_shift(shift: &Expr) -> bool {
    match shift {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(offset)), _) => offset.months == 0,
        other => matches!(other, Expr::Literal(..)),
    }
}

/// Returns the greatest difference between local time and UTC, in microseconds.
fn local_offset(zone: &Expr) -> i128 {
    let name = zone.as_literal().and_then(ScalarValue::try_as_str).flatten();
    // Hours in a name, which minutes and seconds may follow after colons.
    let is_near = |time: &str| {
        let hours = time.split(':').next().unwrap_or(time);
        hours.is_empty() || hours.parse().is_ok_and(|hours: u8| hours < 23)
    };
    let days = match name.map(TextStyle::zone_name_in) {
        Some(name) if is_utc(name) => 0,
        Some(name) if name.split(|own: char| !own.is_ascii_digit() && own != ':').all(is_near) => 1,
        _ => OFFSET_DAYS_MAX,
    };
    days * i128::from(DAY_MICROS)
}

/// Returns true for the names of UTC, in which timestamps are stored.
fn is_utc(zone: &str) -> bool {
    matches!(zone, UTC | "+00:00" | "Z" | "Etc/UTC")
}

/// Returns the greatest width of a bucket, in points of the column.
fn bucket_width(width: &Expr) -> Option<i128> {
    let Expr::Literal(value, _) = width else { return None };
    Some(match value {
        ScalarValue::IntervalMonthDayNano(Some(width)) => {
            let days = i128::from(width.months) * MONTH_DAYS_MAX + i128::from(width.days);
            days * i128::from(DAY_MICROS) + i128::from(width.nanoseconds) / 1000
        }
        ScalarValue::Int16(Some(width)) => i128::from(*width),
        ScalarValue::Int32(Some(width)) => i128::from(*width),
        ScalarValue::Int64(Some(width)) => i128::from(*width),
        _ => return None,
    })
    .filter(|width| *width > 0)
}

/// Returns the greatest width of a `date_trunc` unit, in microseconds.
fn unit_width(unit: &Expr) -> Option<i128> {
    let Expr::Literal(ScalarValue::Utf8(Some(unit)), _) = unit else { return None };
    let days = match unit.to_ascii_lowercase().as_str() {
        "microsecond" | "millisecond" | "second" | "minute" | "hour" | "day" => 1,
        "week" => 7,
        "month" => 31,
        "quarter" => 92,
        "year" => 366,
        _ => return None,
    };
    Some(days * i128::from(DAY_MICROS))
}

/// A literal on the time axis: in nanoseconds for temporal columns and in thousandths for integers. The finer scale
/// keeps comparisons exact for literals that lie between two values of the column.
struct Point(i128);

impl Point {
    fn of(value: &ScalarValue, column: ColumnType) -> Option<Self> {
        if column.integer() {
            return integer(value).map(|value| Self(value * 1000));
        }
        let nanos = |value: i64, scale: i128| Some(Self(i128::from(value) * scale));
        match value {
            ScalarValue::TimestampSecond(Some(value), _) => nanos(*value, 1_000_000_000),
            ScalarValue::TimestampMillisecond(Some(value), _) => nanos(*value, 1_000_000),
            ScalarValue::TimestampMicrosecond(Some(value), _) => nanos(*value, 1000),
            ScalarValue::TimestampNanosecond(Some(value), _) => nanos(*value, 1),
            // A date beyond the axis, such as infinity, would leave no range for the infinite times at its ends.
            ScalarValue::Date32(Some(value)) => {
                nanos(i64::from(*value).checked_mul(DAY_MICROS)?, 1000)
            }
            _ => None,
        }
    }

    fn floor(&self) -> i128 {
        self.0.div_euclid(1000)
    }

    fn ceil(&self) -> i128 {
        self.0.div_euclid(1000) + i128::from(self.0.rem_euclid(1000) > 0)
    }
}

fn integer(value: &ScalarValue) -> Option<i128> {
    Some(match value {
        ScalarValue::Int8(Some(value)) => i128::from(*value),
        ScalarValue::Int16(Some(value)) => i128::from(*value),
        ScalarValue::Int32(Some(value)) => i128::from(*value),
        ScalarValue::Int64(Some(value)) => i128::from(*value),
        ScalarValue::UInt8(Some(value)) => i128::from(*value),
        ScalarValue::UInt16(Some(value)) => i128::from(*value),
        ScalarValue::UInt32(Some(value)) => i128::from(*value),
        ScalarValue::UInt64(Some(value)) => i128::from(*value),
        _ => return None,
    })
}

/// Returns the hash input of a literal. Its type must be the column's own.
pub fn hash_key(value: &ScalarValue) -> Option<HashKey<'_>> {
    if let Some(value) = integer(value) {
        return Some(HashKey::Int(value));
    }
    Some(match value {
        ScalarValue::Utf8(Some(value)) => HashKey::Text(value),
        ScalarValue::Boolean(Some(value)) => HashKey::Bool(*value),
        ScalarValue::Binary(Some(value)) => HashKey::Bytes(value),
        ScalarValue::Float64(Some(value)) => HashKey::Float(*value),
        ScalarValue::Float32(Some(value)) => HashKey::Float(f64::from(*value)),
        ScalarValue::Date32(Some(value)) => HashKey::Int((*value).into()),
        ScalarValue::TimestampMicrosecond(Some(value), _) => HashKey::Int((*value).into()),
        ScalarValue::Decimal128(Some(value), ..) => HashKey::Int(*value),
        _ => return None,
    })
}

/// Extracts the filters that let a data node skip segments and blocks by zone maps: comparisons of a column with a
/// constant of exactly its type, combined with AND.
pub(crate) fn predicate(table: &Table, filters: &[Expr]) -> Predicate {
    let mut predicate = Predicate::default();
    for filter in filters {
        collect(table, filter, &mut predicate.terms);
    }
    predicate
}

fn collect(table: &Table, filter: &Expr, terms: &mut Vec<Term>) {
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            collect(table, left, terms);
            collect(table, right, terms);
        }
        Expr::BinaryExpr(BinaryExpr { op: Operator::Or, .. }) => {
            terms.extend(alternatives(table, filter));
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let term = match (left.as_ref(), right.as_ref()) {
                (expr, Expr::Literal(value, _)) => term(table, expr, *op, value),
                (Expr::Literal(value, _), expr) => {
                    op.swap().and_then(|op| term(table, expr, op, value))
                }
                _ => None,
            };
            terms.extend(term);
        }
        Expr::Between(between) if !between.negated => {
            if let (Expr::Literal(low, _), Expr::Literal(high, _)) =
                (between.low.as_ref(), between.high.as_ref())
            {
                terms.extend(term(table, &between.expr, Operator::GtEq, low));
                terms.extend(term(table, &between.expr, Operator::LtEq, high));
            }
        }
        Expr::InList(InList { expr, list, negated: false }) => {
            let values = list.iter().map(|value| match value {
                Expr::Literal(value, _) => equal_value(table, expr, value),
                _ => None,
            });
            if let (Some(column), Some(values)) = (column(table, expr), values.collect()) {
                terms.push(Term { column: column.0.to_owned(), test: Test::In(values) });
            }
        }
        Expr::IsNull(inner) | Expr::IsNotNull(inner) => {
            let test =
                if matches!(filter, Expr::IsNull(_)) { Test::IsNull } else { Test::IsNotNull };
            terms.extend(
                column(table, inner).map(|(name, _)| Term { column: name.to_owned(), test }),
            );
        }
        _ => {}
    }
}

/// Converts `a = 1 OR a = 2`, DataFusion's form of a short IN list, into one term.
fn alternatives(table: &Table, filter: &Expr) -> Option<Term> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else { return None };
    match op {
        Operator::Or => {
            let (a, b) = (alternatives(table, left)?, alternatives(table, right)?);
            match (a.test, b.test) {
                (Test::In(mut values), Test::In(more)) if a.column == b.column => {
                    values.extend(more);
                    Some(Term { column: a.column, test: Test::In(values) })
                }
                _ => None,
            }
        }
        Operator::Eq => match (left.as_ref(), right.as_ref()) {
            (expr, Expr::Literal(value, _)) | (Expr::Literal(value, _), expr) => {
                term(table, expr, Operator::Eq, value)
            }
            _ => None,
        },
        _ => None,
    }
}

fn term(table: &Table, expr: &Expr, op: Operator, value: &ScalarValue) -> Option<Term> {
    let (name, _) = column(table, expr)?;
    let value = equal_value(table, expr, value)?;
    let test = match op {
        Operator::Lt => Test::Lt(value),
        Operator::LtEq => Test::LtEq(value),
        Operator::Gt => Test::Gt(value),
        Operator::GtEq => Test::GtEq(value),
        Operator::Eq => Test::In(vec![value]),
        _ => return None,
    };
    Some(Term { column: name.to_owned(), test })
}

fn column<'a>(table: &Table, expr: &'a Expr) -> Option<(&'a str, ColumnType)> {
    let Expr::Column(column) = expr else { return None };
    Some((&column.name, table.columns.column(&column.name)?.column_type))
}

/// Converts the constant to the form that zone maps use for this column; `None` if its type differs.
fn equal_value(table: &Table, expr: &Expr, value: &ScalarValue) -> Option<Value> {
    let (_, column_type) = column(table, expr)?;
    if value.data_type() != column_type.to_arrow() {
        return None;
    }
    value_of(value)
}

#[cfg(test)]
mod tests;
