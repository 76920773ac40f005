//! Intervals of ISO 8601: `P1Y2M3DT4H5M6.7S`, and the alternative forms `P0001-02-03T04:05:06` and `P00010203T040506`.

use super::parse::{Amount, IntervalSum};
use crate::pg_types::datetime_parse::{DateTimeUnit, Fault};

/// Greatest number that a field may have.
const NUMBER_MAX: f64 = 1e15;
const DATE_UNITS: [DateTimeUnit; 3] = [DateTimeUnit::Year, DateTimeUnit::Month, DateTimeUnit::Day];
const TIME_UNITS: [DateTimeUnit; 3] =
    [DateTimeUnit::Hour, DateTimeUnit::Minute, DateTimeUnit::Second];

/// Parses an interval.
pub(super) fn parse_iso8601(text: &str) -> Result<IntervalSum, Fault> {
    let text = text.strip_prefix('P').filter(|text| !text.is_empty()).ok_or(Fault::Syntax)?;
    let mut sum = IntervalSum::default();
    let (date, time) = match text.split_once('T') {
        Some((date, time)) => (date, Some(time)),
        None => (text, None),
    };
    if !date.is_empty() {
        let letters = [
            ('Y', DateTimeUnit::Year),
            ('M', DateTimeUnit::Month),
            ('W', DateTimeUnit::Week),
            ('D', DateTimeUnit::Day),
        ];
        parse_part(
            date,
            &Part { letters: &letters, units: DATE_UNITS, delimiter: '-', width: 8 },
            &mut sum,
        )?;
    }
    if let Some(time) = time.filter(|time| !time.is_empty()) {
        let letters =
            [('H', DateTimeUnit::Hour), ('M', DateTimeUnit::Minute), ('S', DateTimeUnit::Second)];
        parse_part(
            time,
            &Part { letters: &letters, units: TIME_UNITS, delimiter: ':', width: 6 },
            &mut sum,
        )?;
    }
    Ok(sum)
}

/// Forms of the date or the time of an interval.
struct Part<'a> {
    /// Units by their letters.
    letters: &'a [(char, DateTimeUnit)],
    /// Units in the alternative forms.
    units: [DateTimeUnit; 3],
    /// Delimiter in the long alternative form.
    delimiter: char,
    /// Number of digits in the short alternative form; the last two units have two digits each.
    width: usize,
}

fn parse_part(text: &str, part: &Part<'_>, sum: &mut IntervalSum) -> Result<(), Fault> {
    let (first, rest) = parse_number(text)?;
    let digits = text.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
    if rest.is_empty() && digits == part.width {
        let [long, middle, short] = part.units;
        let amount = |whole| Amount { whole, fraction: 0.0 };
        sum.add(amount(first.whole / 10_000), long)?;
        sum.add(amount(first.whole / 100 % 100), middle)?;
        return sum.add(Amount { whole: first.whole % 100, ..first }, short);
    }
    if rest.is_empty() || rest.starts_with(part.delimiter) {
        return parse_delimited(text, part, sum);
    }
    let mut rest = text;
    while !rest.is_empty() {
        let (amount, after) = parse_number(rest)?;
        let mut letters = after.chars();
        let letter = letters.next().ok_or(Fault::Syntax)?;
        let (_, unit) = part.letters.iter().find(|(own, _)| *own == letter).ok_or(Fault::Syntax)?;
        sum.add(amount, *unit)?;
        rest = letters.as_str();
    }
    Ok(())
}

/// Parses up to three numbers with delimiters.
fn parse_delimited(text: &str, part: &Part<'_>, sum: &mut IntervalSum) -> Result<(), Fault> {
    let mut rest = text;
    for (at, unit) in part.units.into_iter().enumerate() {
        if at > 0 {
            rest = rest.strip_prefix(part.delimiter).ok_or(Fault::Syntax)?;
        }
        let (amount, after) = parse_number(rest)?;
        sum.add(amount, unit)?;
        if after.is_empty() {
            return Ok(());
        }
        rest = after;
    }
    Err(Fault::Syntax)
}

/// Reads a number at the start of a text. Returns it with the rest.
fn parse_number(text: &str) -> Result<(Amount, &str), Fault> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let length = digits.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(digits.len());
    let (number, rest) = text.split_at(text.len() - digits.len() + length);
    let value: f64 = number.parse().map_err(|_| Fault::Syntax)?;
    if value.abs() > NUMBER_MAX {
        return Err(Fault::Field);
    }
    Ok((Amount { whole: value.trunc() as i64, fraction: value.fract() }, rest))
}
