//! Accessors of `time_weight` and `counter_agg`.

use std::ops::Range;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, ListArray},
    datatypes::TimestampMicrosecondType,
};

use super::{float, integer};
use crate::{
    Error,
    functions::{Arguments, Function, array::positions_of, datetime::time_bucket::bucket_end},
    pg_types::{
        calendar::{DAY_MICROS, check_timestamp, from_days},
        datetime_parse::DateTimeUnit,
        interval::Interval,
        summary::{
            CounterSummary, EncodedSummary as _, SeriesSummary, TimeWeightSummary, TimedValue,
            invalid_argument,
        },
        time_zone::{OffsetCursor, Zone},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("time_weight_first_val", |args| {
        float::<TimeWeightSummary>(args, |own| Some(own.first().value))
    }),
    Function::new("time_weight_last_val", |args| {
        float::<TimeWeightSummary>(args, |own| Some(own.last().value))
    }),
    Function::new("time_weight_first_time", |args| {
        integer::<TimeWeightSummary>(args, |own| own.first().time)
    }),
    Function::new("time_weight_last_time", |args| {
        integer::<TimeWeightSummary>(args, |own| own.last().time)
    }),
    Function::new("time_weight_average", |args| float(args, TimeWeightSummary::average)),
    Function::new("time_weight_integral", |args| {
        args.binary(|text: &str, unit: &str| integral(&TimeWeightSummary::from_text(text)?, unit))
    }),
    Function::new("time_weight_interpolated_average", |args| {
        interpolated(args, TimeWeightSummary::bucket_edges, &|own, _| Ok(own.average()))
    })
    .zoned()
    .names_zone(5)
    .takes_null(),
    Function::new("time_weight_interpolated_integral", |args| {
        let units = args.reader::<Option<&str>>(5)?;
        interpolated(args, TimeWeightSummary::bucket_edges, &|own, row| {
            units.value(row).map(|unit| integral(own, unit)).transpose()
        })
    })
    .zoned()
    .names_zone(6)
    .takes_null(),
    Function::new("counter_first_val", |args| {
        float::<CounterSummary>(args, |own| Some(own.first().value))
    }),
    Function::new("counter_last_val", |args| {
        float::<CounterSummary>(args, |own| Some(own.last().value))
    }),
    Function::new("counter_first_time", |args| {
        integer::<CounterSummary>(args, |own| own.first().time)
    }),
    Function::new("counter_last_time", |args| {
        integer::<CounterSummary>(args, |own| own.last().time)
    }),
    Function::new("counter_rate", |args| float(args, CounterSummary::rate)),
    Function::new("counter_delta", |args| float::<CounterSummary>(args, |own| Some(own.delta()))),
    Function::new("counter_time_delta", |args| {
        float::<CounterSummary>(args, |own| Some(own.seconds()))
    }),
    Function::new("counter_idelta_left", |args| {
        float::<CounterSummary>(args, |own| Some(own.head.delta()))
    }),
    Function::new("counter_idelta_right", |args| {
        float::<CounterSummary>(args, |own| Some(own.tail.delta()))
    }),
    Function::new("counter_irate_left", |args| {
        float::<CounterSummary>(args, |own| own.head.rate())
    }),
    Function::new("counter_irate_right", |args| {
        float::<CounterSummary>(args, |own| own.tail.rate())
    }),
    Function::new("counter_slope", |args| float::<CounterSummary>(args, |own| own.line.slope())),
    Function::new("counter_intercept", |args| {
        float::<CounterSummary>(args, |own| own.line.intercept())
    }),
    Function::new("counter_corr", |args| {
        float::<CounterSummary>(args, |own| own.line.correlation())
    }),
    Function::new("counter_num_elements", |args| integer(args, CounterSummary::count)),
    Function::new("counter_num_changes", |args| integer::<CounterSummary>(args, |own| own.changes)),
    Function::new("counter_num_resets", |args| integer::<CounterSummary>(args, |own| own.resets)),
    Function::new("counter_extrapolated_delta", |args| {
        extrapolated(args, CounterSummary::extrapolated_delta)
    }),
    Function::new("counter_extrapolated_rate", |args| {
        extrapolated(args, CounterSummary::extrapolated_rate)
    }),
    Function::new("counter_zero_time", |args| {
        args.unary(|text: &str| CounterSummary::from_text(text)?.zero_time())
    }),
    Function::new("counter_with_bounds", with_bounds),
    Function::new("counter_interpolated_delta", |args| {
        interpolated(args, CounterSummary::bucket_edges, &|own, _| Ok(Some(own.delta())))
    })
    .zoned()
    .names_zone(5)
    .takes_null(),
    Function::new("counter_interpolated_rate", |args| {
        interpolated(args, CounterSummary::bucket_edges, &|own, _| Ok(own.rate()))
    })
    .zoned()
    .names_zone(5)
    .takes_null(),
];

/// Points before and after those of a summary.
type OuterPoints = [Option<TimedValue>; 2];
/// Result of an accessor for one row.
type FloatResult = Result<Option<f64>, Error>;

/// Bounds of a counter for each row. The binder passes the two ends of `tstzrange(...)` as an array.
pub(in crate::functions) struct CounterBounds(ListArray);

impl CounterBounds {
    pub(in crate::functions) fn of_argument(args: &Arguments, at: usize) -> Result<Self, Error> {
        Ok(Self(args.array(at)?.as_list().clone()))
    }

    pub(in crate::functions) fn get(&self, row: usize) -> Result<Option<Range<i64>>, Error> {
        if self.0.is_null(row) {
            return Ok(None);
        }
        let ends = self.0.values().as_primitive::<TimestampMicrosecondType>();
        let end = |at, unbounded| if ends.is_null(at) { unbounded } else { ends.value(at) };
        let first = positions_of(&self.0, row).start;
        let bounds = end(first, i64::MIN)..end(first + 1, i64::MAX);
        if bounds.start > bounds.end {
            let message = "range lower bound must be less than or equal to range upper bound";
            return Err(Error::of("22000", message));
        }
        Ok(Some(bounds))
    }
}

fn with_bounds(args: &Arguments) -> Result<ArrayRef, Error> {
    let summaries = args.reader::<&str>(0)?;
    let bounds = CounterBounds::of_argument(args, 1)?;
    args.each_row(&mut |row| {
        let mut summary = CounterSummary::from_text(summaries.value(row))?;
        summary.bounds = bounds.get(row)?;
        Ok(summary.to_text())
    })
}

fn extrapolated(
    args: &Arguments,
    get: fn(&CounterSummary) -> FloatResult,
) -> Result<ArrayRef, Error> {
    args.binary(|text: &str, method: &str| {
        if !method.trim().eq_ignore_ascii_case("prometheus") {
            let message = format!("unknown extrapolation method \"{method}\"");
            return Err(invalid_argument(message).with_hint("Use 'prometheus'."));
        }
        get(&CounterSummary::from_text(text)?)
    })
}

fn integral(summary: &TimeWeightSummary, unit: &str) -> Result<f64, Error> {
    let micros = match DateTimeUnit::find(&unit.trim().to_ascii_lowercase()) {
        Some(DateTimeUnit::Microsecond) => 1.0,
        Some(DateTimeUnit::Millisecond) => 1e3,
        Some(DateTimeUnit::Second) => 1e6,
        Some(DateTimeUnit::Minute) => 60e6,
        Some(DateTimeUnit::Hour) => 3600e6,
        _ => {
            return Err(invalid_argument(format_args!("unknown unit \"{unit}\" of an integral"))
                .with_hint("Use microsecond, millisecond, second, minute or hour."));
        }
    };
    Ok(summary.integral / micros)
}

/// Extends summaries to the ends of their buckets, and computes a value from each. The arguments are the summary, start and
/// width of its bucket, and the summaries before and after it. The binder appends zone, origin and offset of the buckets if it knows them.
fn interpolated<S: SeriesSummary>(
    args: &Arguments,
    find_edges: fn(&S, &Range<i64>, OuterPoints) -> OuterPoints,
    get: &dyn Fn(&S, usize) -> FloatResult,
) -> Result<ArrayRef, Error> {
    let texts = |at| args.reader::<Option<&str>>(at);
    let summaries = [texts(0)?, texts(3)?, texts(4)?];
    let starts = args.reader::<Option<i64>>(1)?;
    let widths = args.reader::<Option<Interval>>(2)?;
    let mut zone = OffsetCursor::new(args.text_style(args.count() - 1)?.zone);
    let grid = match args.count() {
        count @ 9.. => Some((
            texts(count - 4)?,
            args.reader::<Option<i64>>(count - 3)?,
            args.reader::<Option<Interval>>(count - 2)?,
        )),
        _ => None,
    };
    args.each_row(&mut |row| {
        let [own, before, after] =
            summaries.each_ref().map(|texts| texts.value(row).map(S::from_text).transpose());
        let Some(((own, start), width)) = own?.zip(starts.value(row)).zip(widths.value(row)) else {
            return Ok(None);
        };
        let start = check_timestamp(start)?;
        let end = match &grid {
            Some((zones, origins, offsets)) => {
                let Some(name) = zones.value(row) else { return Ok(None) };
                let mut zone = OffsetCursor::new(Zone::find(name)?);
                let offset = offsets.value(row).unwrap_or_default();
                bucket_end(start, width, &mut zone, origins.value(row), offset)?
            }
            None => end_in_session(start, width, &mut zone)?,
        };
        let bucket = start..end;
        let outer = [before?.map(|before| before.last()), after?.map(|after| after.first())];
        check_bucket(&own, &bucket, outer)?;
        let edges = find_edges(&own, &bucket, outer);
        get(&extend_to(own, edges)?, row)
    })
}

/// Returns the end of a bucket of an unknown zone. Months that begin within the last day of a month are those of a zone further
/// east, so they also end within a last day.
fn end_in_session(start: i64, width: Interval, zone: &mut OffsetCursor) -> Result<i64, Error> {
    let local = start.saturating_add(zone.offset_at(start));
    let (_, _, next_day) = from_days(local.div_euclid(DAY_MICROS) + 1);
    let is_eastern = width.months > 0 && next_day == 1 && local % DAY_MICROS != 0;
    let lead = if is_eastern { DAY_MICROS } else { 0 };
    Ok(width.added_to_instant(start.saturating_add(lead), zone)? - lead)
}

fn check_bucket(
    own: &impl SeriesSummary,
    bucket: &Range<i64>,
    [before, after]: OuterPoints,
) -> Result<(), Error> {
    let refuse = |message: &str| {
        let hint = "If the buckets are stored in a table, set the session's time zone to theirs.";
        Err(invalid_argument(message).with_hint(hint))
    };
    if own.first().time < bucket.start || own.last().time > bucket.end {
        return refuse("the interval must contain all points of the summary");
    }
    let is_inside = before.is_some_and(|before| before.time > bucket.start)
        || after.is_some_and(|after| after.time < bucket.end);
    match is_inside {
        true => refuse("prev must end before the interval, and next begin after it"),
        false => Ok(()),
    }
}

fn extend_to<S: SeriesSummary>(mut summary: S, [start, end]: OuterPoints) -> Result<S, Error> {
    if let Some(end) = end.filter(|end| end.time > summary.last().time) {
        summary.append(&summary.with_only(end))?;
    }
    let Some(start) = start.filter(|start| start.time < summary.first().time) else {
        return Ok(summary);
    };
    let mut whole = summary.with_only(start);
    whole.append(&summary)?;
    Ok(whole)
}
