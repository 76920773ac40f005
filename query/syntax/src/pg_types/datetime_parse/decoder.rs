//! Meaning of numbers in a date or time, which depends on the fields before them and on the [`DateOrder`].

use super::{DateOrder, Fault, field::is_digit, word};
use crate::pg_types::calendar::{self, DAY_MICROS, SECOND_MICROS};

/// Parts of a date and time, as bits.
pub(super) type Parts = u16;
pub(super) const YEAR: Parts = 1;
pub(super) const MONTH: Parts = 1 << 1;
pub(super) const DAY: Parts = 1 << 2;
/// The day of the year, which stands for month and day.
pub(super) const DAY_OF_YEAR: Parts = 1 << 3;
pub(super) const TIME: Parts = 1 << 4;
pub(super) const ZONE: Parts = 1 << 5;
pub(super) const WEEKDAY: Parts = 1 << 6;
pub(super) const HALF: Parts = 1 << 7;
pub(super) const ERA: Parts = 1 << 8;
/// `epoch` or `infinity`.
pub(super) const SPECIAL: Parts = 1 << 9;
pub(super) const DATE: Parts = YEAR | MONTH | DAY;

/// Numbers of a date and time as they have been read.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    /// Parts that the text has named.
    pub(super) seen: Parts,
    order: DateOrder,
    year: i32,
    month: i32,
    day: i32,
    day_of_year: i32,
    hour: i32,
    minute: i32,
    second: i32,
    micros: i32,
    /// True if the month is a word.
    text_month: bool,
    /// True if the year has one or two digits.
    short_year: bool,
    /// True if the year is exact as it is: 0 for 1 BC.
    exact_year: bool,
    /// True for BC.
    before_christ: bool,
    /// True for PM, false for AM.
    afternoon: Option<bool>,
}

/// Reads digits as a number.
fn number(digits: &str) -> Result<i32, Fault> {
    match digits {
        "" => Err(Fault::Syntax),
        _ => digits.parse().map_err(|_| Fault::Field),
    }
}

/// Rounds a fraction such as `.1234567` to microseconds.
fn fraction_micros(fraction: &str) -> Result<i32, Fault> {
    match fraction {
        "." => Ok(0),
        _ => {
            let value: f64 = fraction.parse().map_err(|_| Fault::Syntax)?;
            Ok((value * SECOND_MICROS as f64).round_ties_even() as i32)
        }
    }
}

/// Splits a text before its first decimal point.
pub(super) fn split_fraction(text: &str) -> (&str, Option<&str>) {
    match text.find('.') {
        Some(at) => (text.split_at(at).0, Some(text.split_at(at).1)),
        None => (text, None),
    }
}

impl Decoder {
    pub(super) fn new(order: DateOrder) -> Self {
        Self { order, ..Self::default() }
    }

    /// Notes parts that the text names. Each may be named once.
    pub(super) fn add(&mut self, parts: Parts) -> Result<(), Fault> {
        if self.seen & parts != 0 {
            return Err(Fault::Syntax);
        }
        self.seen |= parts;
        Ok(())
    }

    pub(super) fn has(&self, parts: Parts) -> bool {
        self.seen & parts == parts
    }

    /// Sets the date.
    pub(super) fn set_days(&mut self, days: i64) -> Result<(), Fault> {
        let (year, month, day) = calendar::from_days(days);
        self.year = i32::try_from(year).map_err(|_| Fault::Field)?;
        (self.month, self.day) = (month.into(), day.into());
        self.exact_year = true;
        self.add(DATE)
    }

    /// Sets the time to microseconds since midnight.
    pub(super) fn set_time(&mut self, micros: i64) -> Result<(), Fault> {
        let seconds = (micros / SECOND_MICROS) as i32;
        (self.hour, self.minute, self.second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        self.micros = (micros % SECOND_MICROS) as i32;
        self.add(TIME)
    }

    /// Sets AM or PM.
    pub(super) fn set_half(&mut self, afternoon: bool) -> Result<(), Fault> {
        self.afternoon = Some(afternoon);
        self.add(HALF)
    }

    /// Sets AD or BC.
    pub(super) fn set_era(&mut self, before_christ: bool) -> Result<(), Fault> {
        self.before_christ = before_christ;
        self.add(ERA)
    }

    /// Sets a month that is a word. A number before it that was taken for the month is the day.
    pub(super) fn set_text_month(&mut self, month: i32) -> Result<(), Fault> {
        let moves = self.has(MONTH) && !self.text_month && !self.has(DAY);
        let parts = if moves && (1..=31).contains(&self.month) {
            self.day = self.month;
            DAY
        } else {
            MONTH
        };
        self.text_month = true;
        self.month = month;
        self.add(parts)
    }

    /// Decodes a Julian day, perhaps with a fraction that is the time.
    pub(super) fn decode_julian_day(&mut self, text: &str) -> Result<(), Fault> {
        let (day, fraction) = split_fraction(text);
        self.set_days(i64::from(number(day)?) - calendar::UNIX_EPOCH_JULIAN)?;
        let Some(fraction) = fraction else { return Ok(()) };
        let fraction: f64 = match fraction {
            "." => 0.0,
            _ => fraction.parse().map_err(|_| Fault::Syntax)?,
        };
        self.set_time((fraction * DAY_MICROS as f64) as i64)
    }

    /// Decodes a date with delimiters.
    pub(super) fn decode_date(&mut self, text: &str) -> Result<(), Fault> {
        let text_month = std::mem::replace(&mut self.text_month, false);
        let mut fields = Vec::with_capacity(3);
        let mut rest = text;
        while !rest.is_empty() {
            rest = rest.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
            let digits = rest.bytes().next().is_some_and(is_digit);
            let end = rest.bytes().position(|byte| match digits {
                true => !is_digit(byte),
                false => !byte.is_ascii_alphabetic(),
            });
            let (field, after) = rest.split_at(end.unwrap_or(rest.len()));
            if field.is_empty() {
                return Err(Fault::Syntax);
            }
            fields.push(field);
            // One character after a field is its delimiter, whatever it is.
            rest = after.get(1..).unwrap_or_default();
        }
        // A word tells the month, and by that the meaning of the numbers.
        for field in fields.iter().filter(|field| !field.bytes().all(is_digit)) {
            let Some(word::Word::Month(month)) = word::find_word(field) else {
                return Err(Fault::Syntax);
            };
            self.month = month;
            self.text_month = true;
            self.add(MONTH)?;
        }
        for field in fields.iter().filter(|field| field.bytes().all(is_digit)) {
            self.decode_number(field)?;
        }
        self.text_month = text_month;
        match self.seen & !(DAY_OF_YEAR | ZONE) {
            DATE => Ok(()),
            _ => Err(Fault::Syntax),
        }
    }

    /// Decodes a time with colons. With `checked`, it must not exceed 24 hours.
    pub(super) fn decode_time(&mut self, text: &str, checked: bool) -> Result<(), Fault> {
        let (clock, fraction) = split_fraction(text);
        let mut fields = clock.split(':');
        let mut next =
            || fields.next().map(|field| if field.is_empty() { Ok(0) } else { number(field) });
        let first = next().ok_or(Fault::Syntax)??;
        let second = next().ok_or(Fault::Syntax)??;
        let third = next().transpose()?;
        if fields.next().is_some() {
            return Err(Fault::Syntax);
        }
        (self.hour, self.minute, self.second) = match (third, fraction) {
            (Some(third), _) => (first, second, third),
            // With a fraction, the last number is seconds.
            (None, Some(_)) => (0, first, second),
            (None, None) => (first, second, 0),
        };
        self.micros = fraction.map_or(Ok(0), fraction_micros)?;
        if self.minute > 59 || self.second > 60 || (checked && !self.is_time_of_day(self.hour)) {
            return Err(Fault::Field);
        }
        self.add(TIME)
    }

    /// Decodes a number by the parts that are still missing.
    pub(super) fn decode_number(&mut self, text: &str) -> Result<(), Fault> {
        let (digits, fraction) = split_fraction(text);
        let value = number(digits)?;
        if fraction.is_some() && digits.len() > 2 {
            return self.decode_long_number(text, DATE);
        }
        if let Some(fraction) = fraction {
            self.micros = fraction_micros(fraction)?;
        }
        let date = self.seen & DATE;
        if text.len() == 3 && date == YEAR && (1..=366).contains(&value) {
            self.day_of_year = value;
            return self.add(DAY_OF_YEAR | MONTH | DAY);
        }
        let long = text.len() >= 3;
        let year_leads = long || self.order == DateOrder::Ymd;
        let part = match date {
            0 if year_leads => YEAR,
            0 if self.order == DateOrder::Dmy => DAY,
            MONTH if self.text_month && year_leads => YEAR,
            0 | YEAR | DAY => MONTH,
            MONTH => DAY,
            // The number before was the day and not the year.
            _ if date == YEAR | MONTH && self.text_month && long && self.short_year => {
                self.day = self.year;
                (self.year, self.short_year) = (value, false);
                return self.add(DAY);
            }
            _ if date == YEAR | MONTH => DAY,
            _ if date == MONTH | DAY => YEAR,
            _ => return self.decode_long_number(text, 0),
        };
        match part {
            YEAR => (self.year, self.short_year) = (value, text.len() <= 2),
            MONTH => self.month = value,
            _ => self.day = value,
        }
        self.add(part)
    }

    /// Decodes digits that are a whole date (`20240105`) or time (`040506.7`). `assumed` are parts that count as seen.
    pub(super) fn decode_long_number(&mut self, text: &str, assumed: Parts) -> Result<(), Fault> {
        let (digits, fraction) = split_fraction(text);
        if !digits.bytes().all(is_digit) {
            return Err(Fault::Syntax);
        }
        if fraction.is_none() && (self.seen | assumed) & DATE != DATE && digits.len() >= 6 {
            let (rest, day) = digits.split_at(digits.len() - 2);
            let (year, month) = rest.split_at(rest.len() - 2);
            (self.year, self.month, self.day) = (number(year)?, number(month)?, number(day)?);
            self.short_year = year.len() == 2;
            return self.add(DATE);
        }
        let digits = match digits.len() {
            4 => format!("{digits}00"),
            6 => digits.to_owned(),
            _ => return Err(Fault::Syntax),
        };
        let clock = number(&digits)?;
        (self.hour, self.minute, self.second) = (clock / 10_000, clock / 100 % 100, clock % 100);
        self.micros = fraction.map_or(Ok(0), fraction_micros)?;
        self.add(TIME)
    }

    /// Checks the date and returns it in days since the Unix epoch; `None` if a part is missing.
    pub(super) fn days(&self) -> Result<Option<i64>, Fault> {
        let year = match self.year {
            year if !self.has(YEAR) || self.exact_year => year,
            ..=0 if !self.short_year || self.before_christ => return Err(Fault::Field),
            year if self.before_christ => 1 - year,
            year if !self.short_year || year >= 100 => year,
            year @ ..70 => year + 2000,
            year => year + 1900,
        };
        if self.has(DAY_OF_YEAR) {
            return Ok(Some(
                calendar::first_of_year(year.into()) + i64::from(self.day_of_year) - 1,
            ));
        }
        if self.has(MONTH) && !(1..=12).contains(&self.month)
            || self.has(DAY) && !(1..=31).contains(&self.day)
        {
            return Err(Fault::FieldOrder);
        }
        if !self.has(DATE) {
            return Ok(None);
        }
        let days = calendar::to_days(year.into(), self.month as u8, self.day as u8);
        days.map(Some).ok_or(Fault::Field)
    }

    /// Returns true if the time does not exceed 24 hours.
    fn is_time_of_day(&self, hour: i32) -> bool {
        self.minute < 60 && self.second <= 60 && self.micros_from(hour) <= DAY_MICROS
    }

    fn micros_from(&self, hour: i32) -> i64 {
        let minutes = i64::from(hour) * 60 + i64::from(self.minute);
        (minutes * 60 + i64::from(self.second)) * SECOND_MICROS + i64::from(self.micros)
    }

    /// Returns the time in microseconds since midnight. With `checked`, it must not exceed 24 hours. Without, a time
    /// such as `250000` goes on to the next day, as in PostgreSQL.
    pub(super) fn time(&self, checked: bool) -> Result<i64, Fault> {
        let hour = match (self.afternoon, self.hour) {
            (Some(_), 13..) => return Err(Fault::Field),
            (Some(false), 12) => 0,
            (Some(true), hour) if hour != 12 => hour + 12,
            (_, hour) => hour,
        };
        match checked && !self.is_time_of_day(hour) {
            true => Err(Fault::Field),
            false => Ok(self.micros_from(hour)),
        }
    }
}
