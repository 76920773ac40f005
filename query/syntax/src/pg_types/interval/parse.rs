//! Reads intervals: `1 year 2 mons -3 days 04:05:06`, `1-2`, `1.5 weeks ago`, `90` for seconds, and ISO 8601.

use super::{
    Interval, MONTH_DAYS, MONTHS_OF_YEAR, interval_out_of_range,
    iso8601::parse_iso8601,
    modifier::{FieldRange, Smallest, field_range, fit_interval},
};
use crate::{
    Error,
    pg_types::{
        calendar::{DAY_MICROS, SECOND_MICROS},
        datetime_parse::{DateTimeUnit, Fault, Field, FieldKind, is_word, split_fields},
    },
};

/// Bits of the units that an hour, minute and second with a fraction set.
const CLOCK: u32 = bit(DateTimeUnit::Hour) | bit(DateTimeUnit::Minute) | SECONDS;
const SECONDS: u32 =
    bit(DateTimeUnit::Second) | bit(DateTimeUnit::Millisecond) | bit(DateTimeUnit::Microsecond);

const fn bit(unit: DateTimeUnit) -> u32 {
    1 << unit as u32
}

/// Parses an interval. The fields of a modifier such as `day to hour` tell the unit of a number without one.
pub fn parse_interval(text: &str, modifier: i32) -> Result<Interval, Error> {
    let parsed = match parse_units(text, field_range(modifier)) {
        Err(Fault::Syntax) => parse_iso8601(text),
        parsed => parsed,
    };
    match parsed {
        Ok(sum) => fit_interval(sum.finish()?, modifier),
        Err(Fault::Syntax) => {
            let message = format_args!("invalid input syntax for type interval: \"{text}\"");
            Err(Error::of("22007", message))
        }
        Err(_) => {
            let message = format_args!("interval field value out of range: \"{text}\"");
            Err(Error::of("22015", message))
        }
    }
}

/// A number with its fraction, both with the same sign.
#[derive(Clone, Copy, Debug)]
pub(super) struct Amount {
    pub(super) whole: i64,
    pub(super) fraction: f64,
}

/// Sum of the fields that have been read.
#[derive(Debug, Default)]
pub(super) struct IntervalSum {
    years: i32,
    months: i32,
    days: i32,
    micros: i64,
}

impl IntervalSum {
    fn finish(self) -> Result<Interval, Error> {
        let months = i64::from(self.years) * MONTHS_OF_YEAR + i64::from(self.months);
        let months = i32::try_from(months).map_err(|_| interval_out_of_range())?;
        Ok(Interval { months, days: self.days, micros: self.micros })
    }

    /// Adds a number of units.
    pub(super) fn add(&mut self, amount: Amount, unit: DateTimeUnit) -> Result<(), Fault> {
        let added = match unit {
            DateTimeUnit::Microsecond => self.add_micros(amount, 1),
            DateTimeUnit::Millisecond => self.add_micros(amount, 1000),
            DateTimeUnit::Second => self.add_micros(amount, SECOND_MICROS),
            DateTimeUnit::Minute => self.add_micros(amount, 60 * SECOND_MICROS),
            DateTimeUnit::Hour => self.add_micros(amount, 3600 * SECOND_MICROS),
            DateTimeUnit::Day => self.add_days(amount, 1),
            DateTimeUnit::Week => self.add_days(amount, 7),
            DateTimeUnit::Month => add_to(&mut self.months, amount.whole, 1)
                .and_then(|()| self.add_days(Amount { whole: 0, ..amount }, MONTH_DAYS)),
            DateTimeUnit::Year => self.add_years(amount, 1),
            DateTimeUnit::Decade => self.add_years(amount, 10),
            DateTimeUnit::Century => self.add_years(amount, 100),
            DateTimeUnit::Millennium => self.add_years(amount, 1000),
            _ => return Err(Fault::Syntax),
        };
        added.ok_or(Fault::Field)
    }

    fn add_micros(&mut self, amount: Amount, unit: i64) -> Option<()> {
        let exact = amount.fraction * unit as f64;
        let mut part = exact as i64;
        // Half a microsecond is cut off.
        if (exact - part as f64).abs() > 0.5 {
            part += if exact > 0.0 { 1 } else { -1 };
        }
        let micros = amount.whole.checked_mul(unit)?.checked_add(part)?;
        self.micros = self.micros.checked_add(micros)?;
        Some(())
    }

    fn add_days(&mut self, amount: Amount, unit: i32) -> Option<()> {
        let exact = amount.fraction * f64::from(unit);
        add_to(&mut self.days, amount.whole, unit)?;
        self.days = self.days.checked_add(exact as i32)?;
        self.add_micros(Amount { whole: 0, fraction: exact.fract() }, DAY_MICROS)
    }

    fn add_years(&mut self, amount: Amount, unit: i32) -> Option<()> {
        add_to(&mut self.years, amount.whole, unit)?;
        let months = amount.fraction * f64::from(unit) * MONTHS_OF_YEAR as f64;
        self.months = self.months.checked_add(months.round_ties_even() as i32)?;
        Some(())
    }

    fn negated(self) -> Result<Self, Fault> {
        let negated = || {
            Some(Self {
                years: self.years.checked_neg()?,
                months: self.months.checked_neg()?,
                days: self.days.checked_neg()?,
                micros: self.micros.checked_neg()?,
            })
        };
        negated().ok_or(Fault::Field)
    }
}

fn add_to(sum: &mut i32, value: i64, unit: i32) -> Option<()> {
    *sum = sum.checked_add(i32::try_from(value).ok()?.checked_mul(unit)?)?;
    Some(())
}

/// Parses numbers with units. Reads from the end, so that a unit is known before its number.
fn parse_units(text: &str, range: Option<FieldRange>) -> Result<IntervalSum, Fault> {
    let text = text.to_ascii_lowercase();
    let fields = split_fields(&text, is_word).ok_or(Fault::Syntax)?;
    let mut sum = IntervalSum::default();
    let mut seen = 0;
    let mut unit = None;
    let mut ago = false;
    for field in fields.iter().rev() {
        let parts = match field.kind {
            FieldKind::Word if field.text == "ago" => {
                ago = true;
                // A number before `ago` needs a unit: this one has no length.
                unit = Some(DateTimeUnit::Epoch);
                0
            }
            FieldKind::Word => {
                unit = Some(DateTimeUnit::find(field.text).ok_or(Fault::Syntax)?);
                0
            }
            FieldKind::SignedWord => return Err(Fault::Syntax),
            FieldKind::Time | FieldKind::SignedNumber if field.text.contains(':') => {
                let micros = match field.kind {
                    FieldKind::Time => parse_clock(field.text, range)?,
                    _ => parse_clock(field.text, range).map_err(|_| Fault::Syntax)?,
                };
                sum.micros = if field.negative { -micros } else { micros };
                // A number before the time counts days.
                unit = Some(DateTimeUnit::Day);
                CLOCK
            }
            _ => {
                let (amount, own_unit) = parse_amount(field)?;
                let known = own_unit.or(unit).unwrap_or_else(|| default_unit(range));
                sum.add(amount, known)?;
                unit = Some(if known == DateTimeUnit::Hour { DateTimeUnit::Day } else { known });
                match known {
                    DateTimeUnit::Second if amount.fraction != 0.0 => SECONDS,
                    _ => bit(known),
                }
            }
        };
        if seen & parts != 0 {
            return Err(Fault::Syntax);
        }
        seen |= parts;
    }
    match (seen, ago) {
        (0, _) => Err(Fault::Syntax),
        (_, true) => sum.negated(),
        (_, false) => Ok(sum),
    }
}

/// Returns the unit of a last number that has none.
fn default_unit(range: Option<FieldRange>) -> DateTimeUnit {
    match range.map(|range| range.smallest) {
        Some(Smallest::Year) => DateTimeUnit::Year,
        Some(Smallest::Month) => DateTimeUnit::Month,
        Some(Smallest::Day) => DateTimeUnit::Day,
        Some(Smallest::Hour) => DateTimeUnit::Hour,
        Some(Smallest::Minute) => DateTimeUnit::Minute,
        Some(Smallest::Second) | None => DateTimeUnit::Second,
    }
}

/// Parses a number. `1-2` is a year and two months.
fn parse_amount(field: &Field<'_>) -> Result<(Amount, Option<DateTimeUnit>), Fault> {
    let sign = if field.negative { -1 } else { 1 };
    let end = field.text.find(|c: char| !c.is_ascii_digit()).unwrap_or(field.text.len());
    let (digits, rest) = field.text.split_at(end);
    let whole: i64 = match digits {
        "" => 0,
        _ => digits.parse().map_err(|_| Fault::Field)?,
    };
    if let Some(months) = rest.strip_prefix('-') {
        let months: i64 =
            if months.is_empty() { 0 } else { months.parse().map_err(|_| Fault::Syntax)? };
        if months >= MONTHS_OF_YEAR {
            return Err(Fault::Field);
        }
        let months = whole.checked_mul(MONTHS_OF_YEAR).and_then(|years| years.checked_add(months));
        let whole = sign * months.ok_or(Fault::Field)?;
        return Ok((Amount { whole, fraction: 0.0 }, Some(DateTimeUnit::Month)));
    }
    let fraction = match rest {
        "" | "." => 0.0,
        _ if rest.starts_with('.') => rest.parse::<f64>().map_err(|_| Fault::Syntax)?,
        _ => return Err(Fault::Syntax),
    };
    Ok((Amount { whole: sign * whole, fraction: sign as f64 * fraction }, None))
}

/// Parses hours, minutes and seconds to microseconds. Two numbers are minutes and seconds if the type says so, or if
/// they have a fraction.
fn parse_clock(text: &str, range: Option<FieldRange>) -> Result<i64, Fault> {
    let (clock, fraction) = match text.find('.') {
        Some(at) => text.split_at(at),
        None => (text, ""),
    };
    let number = |field: &str| -> Result<i64, Fault> {
        match field {
            "" => Ok(0),
            _ => field
                .parse()
                .map_err(|_| if field.contains('-') { Fault::Syntax } else { Fault::Field }),
        }
    };
    let fields = clock.split(':').map(number).collect::<Result<Vec<_>, _>>()?;
    let minutes_first = !fraction.is_empty() || range.is_some_and(|range| range.from_minute);
    let (hours, minutes, seconds) = match *fields.as_slice() {
        [minutes, seconds] if minutes_first => (0, minutes, seconds),
        [hours, minutes] => (hours, minutes, 0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return Err(Fault::Syntax),
    };
    let fraction = match fraction {
        "" | "." => 0.0,
        _ => fraction.parse::<f64>().map_err(|_| Fault::Syntax)?,
    };
    if minutes > 59 || seconds > 60 {
        return Err(Fault::Field);
    }
    let part = (fraction * SECOND_MICROS as f64).round_ties_even() as i64;
    let rest = (minutes * 60 + seconds) * SECOND_MICROS + part;
    let hours = hours.checked_mul(3600 * SECOND_MICROS);
    hours.and_then(|hours| hours.checked_add(rest)).ok_or(Fault::Field)
}
