//! `to_char`, `to_date` and `to_timestamp` with a template such as `YYYY-MM-DD`.

mod date_fields;
mod names;
mod pattern;
mod reader;
mod writer;

use std::{fmt::Write as _, rc::Rc};

use arrow::{array::ArrayRef, datatypes::Int64Type};
use date_fields::ReadTime;
use pattern::Template;
use reader::read_fields;
use writer::{Shown, ShownTime};

use super::values::{LastText, instant_of, is_infinite, session_zone};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{
        calendar::{self, DATE_END, DATE_MIN, SECOND_MICROS},
        interval::{Interval, round_timestamp},
        time_zone::{OffsetCursor, Zone},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("timestamp_to_char", |args| format_times(args, None)),
    Function::new("timestamptz_to_char", |args| format_times(args, Some(session_zone(args, 2)?)))
        .zoned(),
    Function::new("interval_to_char", |args| {
        let intervals = args.reader::<Interval>(0)?;
        let templates = args.reader::<&str>(1)?;
        let mut last = LastText::new();
        args.each_row(&mut |row| {
            let template = last.get(templates.value(row), |text| {
                let template = Template::parse(text);
                template.check_interval().map(|()| template)
            })?;
            let time = ShownTime::of_interval(intervals.value(row));
            Ok((!template.empty).then(|| Shown { template, time }.to_string()))
        })
    }),
    Function::new("to_date", to_date),
    Function::new("to_timestamp", to_timestamp).zoned(),
];

/// Writes times, in a zone if they have one. Rows are mostly sorted by time, so that many get the text of the row before.
fn format_times(args: &Arguments, zone: Option<Zone>) -> Result<ArrayRef, Error> {
    let times = args.reader::<i64>(0)?;
    let templates = args.reader::<&str>(1)?;
    let mut offsets = OffsetCursor::new(zone.unwrap_or(Zone::UTC));
    let (mut last, mut written) = (LastText::new(), String::new());
    args.each_row(&mut |row| {
        let (template, unit, known) = last.get(templates.value(row), |text| {
            let template = Template::parse(text);
            let unit = template.unit_micros();
            Ok((template, unit, None))
        })?;
        let instant = times.value(row);
        if template.empty || is_infinite(instant) {
            return Ok(None);
        }
        let offset = offsets.offset_at(instant);
        let local = instant.saturating_add(offset);
        let period = (local.div_euclid(*unit), offset);
        if known.as_ref().is_none_or(|(own, _)| *own != period) {
            let name = || zone.map(|zone| zone.abbreviation_at(instant)).unwrap_or_default();
            let time = ShownTime::of_local(local, offset / SECOND_MICROS, name);
            written.clear();
            write!(written, "{}", Shown { template, time }).expect("a string takes any text");
            *known = Some((period, Rc::<str>::from(written.as_str())));
        }
        Ok(known.as_ref().map(|(_, text)| Rc::clone(text)))
    })
}

/// Reads texts by templates, which mostly are the same for all rows.
struct TemplateReader {
    last: LastText<Template>,
}

impl TemplateReader {
    fn read(&mut self, text: &str, template: &str) -> Result<(ReadTime, i32), Error> {
        let template = self.last.get(template, |template| Ok(Template::parse(template)))?;
        let fields = read_fields(template, text)?;
        Ok((fields.combine(text)?, fields.precision))
    }
}

fn to_date(args: &Arguments) -> Result<ArrayRef, Error> {
    let texts = args.reader::<&str>(0)?;
    let templates = args.reader::<&str>(1)?;
    let mut reader = TemplateReader { last: LastText::new() };
    args.each_row(&mut |row| {
        let text = texts.value(row);
        let (time, _) = reader.read(text, templates.value(row))?;
        let days = i32::try_from(time.days).ok().filter(|days| (DATE_MIN..DATE_END).contains(days));
        days.ok_or_else(|| Error::of("22008", format_args!("date out of range: \"{text}\"")))
    })
}

fn to_timestamp(args: &Arguments) -> Result<ArrayRef, Error> {
    let texts = args.reader::<&str>(0)?;
    let templates = args.reader::<&str>(1)?;
    let mut session = OffsetCursor::new(session_zone(args, 2)?);
    let mut reader = TemplateReader { last: LastText::new() };
    args.relabeled(args.each_number::<Int64Type>(|row| {
        let (time, precision) = reader.read(texts.value(row), templates.value(row))?;
        let local = time.local_micros().ok_or_else(calendar::timestamp_out_of_range)?;
        let instant = match time.offset {
            None => instant_of(local, &mut session)?,
            Some(offset) => instant_of(local, &mut OffsetCursor::new(Zone::Fixed(offset)))?,
        };
        match precision {
            0 => Ok(instant),
            _ => round_timestamp(instant, precision),
        }
    })?)
}
