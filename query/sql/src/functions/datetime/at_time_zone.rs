//! AT TIME ZONE, which is the function `timezone(zone, time)`.

use arrow::{array::ArrayRef, datatypes::Int64Type};

use super::{
    timetz::TimeTz,
    values::{LastText, instant_of, is_infinite, local_of},
};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{
        calendar::SECOND_MICROS,
        interval::Interval,
        text_output::write_interval,
        time_zone::{OffsetCursor, Zone},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("timestamp_zone", |args| by_name(args, instant_of)).names_zone(0),
    Function::new("timestamptz_zone", |args| by_name(args, local_of)).names_zone(0),
    Function::new("timestamp_izone", |args| by_interval(args, instant_of)),
    Function::new("timestamptz_izone", |args| by_interval(args, local_of)),
    // A zone with summer time has its present offset.
    Function::new("timetz_zone", |args| {
        args.ternary(|name: &str, time: &str, now: i64| {
            Ok(TimeTz::parse(time)?.with_offset(Zone::find(name)?.offset_at(now)))
        })
    })
    .names_zone(0)
    .takes_now(),
    Function::new("timetz_izone", |args| {
        args.binary(|offset, time: &str| Ok(TimeTz::parse(time)?.with_offset(seconds_of(offset)?)))
    }),
];

type Conversion = fn(i64, &mut OffsetCursor) -> Result<i64, Error>;

fn by_name(args: &Arguments, convert: Conversion) -> Result<ArrayRef, Error> {
    let names = args.reader::<&str>(0)?;
    let times = args.reader::<i64>(1)?;
    let mut zones = LastText::new();
    args.relabeled(args.each_number::<Int64Type>(|row| {
        let zone = zones.get(names.value(row), |name| Zone::find(name).map(OffsetCursor::new))?;
        convert(times.value(row), zone)
    })?)
}

fn by_interval(args: &Arguments, convert: Conversion) -> Result<ArrayRef, Error> {
    let offsets = args.reader::<Interval>(0)?;
    let times = args.reader::<i64>(1)?;
    args.relabeled(args.each_number::<Int64Type>(|row| {
        let time = times.value(row);
        if is_infinite(time) {
            return Ok(time);
        }
        let zone = Zone::Fixed(seconds_of(offsets.value(row))?);
        convert(time, &mut OffsetCursor::new(zone))
    })?)
}

/// Returns the offset that an interval means, in seconds.
fn seconds_of(offset: Interval) -> Result<i32, Error> {
    let seconds = i32::try_from(offset.micros / SECOND_MICROS);
    match seconds {
        Ok(seconds) if offset.months == 0 && offset.days == 0 => Ok(seconds),
        _ => {
            let mut text = Vec::new();
            write_interval(offset.months.into(), offset.days.into(), offset.micros, &mut text);
            let text = String::from_utf8_lossy(&text);
            let message =
                format_args!("interval time zone \"{text}\" must not include months or days");
            Err(Error::of("22023", message))
        }
    }
}
