//! Times with the day or the month first, as numbers, or by a pattern.

use std::str::FromStr;

use chrono::{
    DateTime, NaiveDate,
    format::{Item, Parsed, StrftimeItems},
};

use super::{
    Reading,
    choice::{Alternative, Choice, ValueFault},
    number::{is_digits, whole_number},
};

const SECOND_NANOS: i128 = 1_000_000_000;
/// Excel's number for 1970-01-01.
const EXCEL_EPOCH_DAYS: f64 = 25_569.0;

/// Order of the parts of a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DayOrder {
    Dmy,
    Mdy,
    Ymd,
}

impl Alternative for DayOrder {
    const ALL: &'static [Self] = &[Self::Dmy, Self::Mdy, Self::Ymd];
    const AMBIGUITY: &'static str =
        "has several readings: day and month are ambiguous; pass --date-order dmy, mdy or ymd";
    const OPTION: &'static str = "--date-order";

    fn describe(self) -> &'static str {
        match self {
            Self::Dmy => "the day first",
            Self::Mdy => "the month first",
            Self::Ymd => "the year first",
        }
    }
}

/// The meaning of a number in a time column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeNumber {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
    /// `20260113` or `20260113080000`.
    CompactDate,
    ExcelDays,
}

impl Alternative for TimeNumber {
    const ALL: &'static [Self] = &[
        Self::Seconds,
        Self::Milliseconds,
        Self::Microseconds,
        Self::Nanoseconds,
        Self::CompactDate,
    ];
    const AMBIGUITY: &'static str = "is a number whose unit is unknown; pass --time-format epoch-s, epoch-ms, epoch-us, epoch-ns or a pattern";
    const OPTION: &'static str = "--time-format";

    fn describe(self) -> &'static str {
        match self {
            Self::Seconds => "epoch seconds",
            Self::Milliseconds => "epoch milliseconds",
            Self::Microseconds => "epoch microseconds",
            Self::Nanoseconds => "epoch nanoseconds",
            Self::CompactDate => "dates without separators",
            Self::ExcelDays => "Excel's day numbers",
        }
    }
}

impl TimeNumber {
    /// Returns true if a time of our age has so many digits before the point.
    const fn fits(self, digits: usize) -> bool {
        match self {
            Self::Seconds => matches!(digits, 9 | 10),
            Self::Milliseconds => digits == 13,
            Self::Microseconds => digits == 16,
            Self::Nanoseconds => digits == 19,
            Self::CompactDate => matches!(digits, 6 | 8 | 14),
            Self::ExcelDays => digits == 5,
        }
    }

    fn to_sql(self, whole: &str, decimals: &str) -> Option<String> {
        let nano_digits = match self {
            Self::Seconds => 9,
            Self::Milliseconds => 6,
            Self::Microseconds => 3,
            Self::Nanoseconds => 0,
            Self::CompactDate if whole.len() == 14 => {
                let (date, time) = whole.split_at(8);
                return Some(format!("{date}T{time}.{decimals:0<1}"));
            }
            Self::CompactDate => {
                return decimals.bytes().all(|digit| digit == b'0').then(|| whole.to_owned());
            }
            Self::ExcelDays => {
                // Excel counts a February 29 in 1900, and shows no more than milliseconds.
                let days = format!("{whole}.{decimals}")
                    .parse()
                    .ok()
                    .filter(|days: &f64| *days >= 61.0)?;
                let millis = ((days - EXCEL_EPOCH_DAYS) * 86_400_000.0).round() as i64;
                return Some(DateTime::from_timestamp_millis(millis)?.naive_utc().to_string());
            }
        };
        let nanos: i128 = format!("{whole}{decimals:0<nano_digits$.nano_digits$}").parse().ok()?;
        let seconds = nanos.div_euclid(SECOND_NANOS).try_into().ok()?;
        let time =
            DateTime::from_timestamp(seconds, nanos.rem_euclid(SECOND_NANOS).try_into().ok()?)?;
        Some(format!("{}+00", time.naive_utc()))
    }
}

/// The value of `--time-format`.
#[derive(Clone, Debug)]
pub(crate) enum TimeFormat {
    Number(TimeNumber),
    Pattern(Vec<Item<'static>>),
    /// The server reads the text, as for COPY.
    Sql,
}

impl FromStr for TimeFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            "epoch-s" => Self::Number(TimeNumber::Seconds),
            "epoch-ms" => Self::Number(TimeNumber::Milliseconds),
            "epoch-us" => Self::Number(TimeNumber::Microseconds),
            "epoch-ns" => Self::Number(TimeNumber::Nanoseconds),
            "excel" => Self::Number(TimeNumber::ExcelDays),
            "sql" => Self::Sql,
            _ if text.contains("%Z") => return Err("%Z is not supported; use %z or --time-zone"),
            _ if text.contains('%') => Self::Pattern(
                StrftimeItems::new(text)
                    .parse_to_owned()
                    .map_err(|_| "it is no pattern of strftime")?,
            ),
            _ => {
                return Err(
                    "expected epoch-s, epoch-ms, epoch-us, epoch-ns, excel, sql, or a pattern with %",
                );
            }
        })
    }
}

/// The spelling of the times in one column.
#[derive(Clone, Debug)]
pub(crate) struct TimeSpelling {
    pub(crate) order: Choice<DayOrder>,
    pub(crate) unit: Choice<TimeNumber>,
    format: Option<TimeFormat>,
}

impl TimeSpelling {
    pub(super) fn new(order: Option<DayOrder>, format: Option<TimeFormat>) -> Self {
        Self { order: Choice::new(order), unit: Choice::new(None), format }
    }

    #[inline]
    pub(super) fn is_plain(&self, text: &str) -> bool {
        self.format.is_none()
            && is_iso(text)
            && match text.as_bytes().get(16..) {
                Some([b':', _, _] | [b':', _, _, b'Z'] | [b':', _, _, b'+' | b'-', _, _]) => true,
                Some([_, _, _, b',', ..]) => false,
                _ => !has_named_offset(text) && without_zone_name(text).is_none(),
            }
    }

    pub(super) fn read(&mut self, text: &str, out: &mut String) -> Result<Reading, ValueFault> {
        let shortened = with_bare_offset(text).filter(|_| self.format.is_none());
        let text = shortened.as_deref().unwrap_or(text);
        let rewritten = match &self.format {
            _ if self.is_plain(text) => None,
            Some(TimeFormat::Sql) => None,
            Some(TimeFormat::Pattern(items)) => match parse_pattern(text, items) {
                None if !is_iso(text) => {
                    return Err(ValueFault::Invalid("does not match --time-format".into()));
                }
                parsed => parsed,
            },
            _ if is_iso(text) => Some(text.replace(',', ".")),
            Some(TimeFormat::Number(_)) | None => match self.read_date(text)? {
                None => self.read_number(text)?,
                date => date,
            },
        };
        let Some(rewritten) = rewritten.or(shortened) else { return Ok(Reading::Unchanged) };
        *out = rewritten;
        Ok(Reading::Rewritten)
    }

    fn read_number(&mut self, text: &str) -> Result<Option<String>, ValueFault> {
        let expanded = text.contains(['e', 'E']).then(|| whole_number(text)).flatten();
        let text = expanded.as_deref().unwrap_or(text);
        let (whole, decimals) = text.split_once(['.', ',']).unwrap_or((text, ""));
        let digits = whole.strip_prefix('-').unwrap_or(whole);
        if digits.is_empty() || !is_digits(digits) || !is_digits(decimals) {
            return Ok(None);
        }
        let invalid = |reason: &str| ValueFault::Invalid(reason.to_owned());
        let unit = match self.format {
            Some(TimeFormat::Number(unit)) => unit,
            _ if TimeNumber::ExcelDays.fits(digits.len()) => {
                return Err(invalid(
                    "looks like one of Excel's day numbers; if it is, pass --time-format excel",
                ));
            }
            // A spreadsheet saves 1.76829E+12, which has lost its minutes.
            _ if expanded.is_some() => return Err(invalid(TimeNumber::AMBIGUITY)),
            _ => {
                let unit = self.unit.read(|unit| unit.fits(digits.len()).then_some(unit))?;
                unit.ok_or_else(|| invalid(TimeNumber::AMBIGUITY))?
            }
        };
        unit.to_sql(whole, decimals).map(Some).ok_or_else(|| invalid("is out of range for a time"))
    }

    /// Rewrites a date of three numbers, and keeps the weekday and the time around it.
    fn read_date(&mut self, text: &str) -> Result<Option<String>, ValueFault> {
        let mut starts = std::iter::once(0).chain(text.match_indices(' ').map(|(at, _)| at + 1));
        let found =
            starts.find_map(|at| Some((text.get(..at)?, NumericDate::find(text.get(at..)?)?)));
        let Some((before, date)) = found else { return Ok(None) };
        let expects_year_first = self.order.decided == Some(DayOrder::Ymd);
        let day = match date.parts {
            [year, ..] if year.len() == 4 => date.in_order(DayOrder::Ymd),
            // Unless the user says so, only dashes follow a year of two digits.
            _ => self.order.read(|order| {
                let is_usual =
                    order != DayOrder::Ymd || date.separator == '-' || expects_year_first;
                date.in_order(order).filter(|_| is_usual)
            })?,
        };
        let day = day.ok_or_else(|| ValueFault::Invalid("is no date".into()))?;
        let after = date.rest.trim_start_matches([',', '.', ' ', 'T', '_']);
        let after = after.replace(',', ".").replace(['\u{202f}', '\u{a0}'], " ");
        let after = with_colons(&after).unwrap_or(after);
        Ok(Some(format!("{day} {before}{after}").trim_end().to_owned()))
    }
}

/// Three numbers with the same separator between them.
struct NumericDate<'a> {
    parts: [&'a str; 3],
    separator: char,
    rest: &'a str,
}

impl<'a> NumericDate<'a> {
    fn find(text: &'a str) -> Option<Self> {
        let number = |text: &'a str| {
            let text = text.strip_prefix(' ').unwrap_or(text);
            let length = text.bytes().take_while(u8::is_ascii_digit).count();
            matches!(length, 1 | 2 | 4).then(|| text.split_at(length))
        };
        let (first, rest) = number(text)?;
        let separator = rest.chars().next().filter(|c| ['/', '.', '-', ' '].contains(c))?;
        let (second, rest) = number(rest.strip_prefix(separator)?)?;
        let (third, rest) = number(rest.strip_prefix(separator)?)?;
        let is_date = second.len() <= 2 && !rest.starts_with(':');
        is_date.then_some(Self { parts: [first, second, third], separator, rest })
    }

    fn in_order(&self, order: DayOrder) -> Option<NaiveDate> {
        let (year, month, day) = match (order, self.parts) {
            (DayOrder::Dmy, [day, month, year])
            | (DayOrder::Mdy, [month, day, year])
            | (DayOrder::Ymd, [year, month, day]) => (year, month, day),
        };
        // Two digits mean 1970 to 2069, as in PostgreSQL.
        let year = match (year.len(), year.parse::<i32>().ok()?) {
            (4, year) => year,
            (2, year) => 1970 + (year + 30) % 100,
            _ => return None,
        };
        NaiveDate::from_ymd_opt(year, month.parse().ok()?, day.parse().ok()?)
    }
}

#[inline]
fn is_iso(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-', ..])
}

/// Returns true if `GMT` or `UTC` with a sign may follow the date and the time.
#[inline]
fn has_named_offset(text: &str) -> bool {
    const SHORTEST_TIME: usize = "1/1/26 0:00 GM".len();
    let rest = text.as_bytes().get(SHORTEST_TIME..).unwrap_or_default();
    rest.windows(2).any(|pair| matches!(pair, [b'T' | b'C', b'+' | b'-']))
}

/// Rewrites `10:00 GMT+2 (Berlin)` as `10:00 +2`. SQL would take that zone to lie west of Greenwich.
fn with_bare_offset(text: &str) -> Option<String> {
    if !has_named_offset(text) {
        return without_zone_name(text).map(str::to_owned);
    }
    let (time, zone) = text.split_once(" GMT").or_else(|| text.split_once(" UTC"))?;
    let offset = zone.split_once(" (").map_or(zone, |(offset, _)| offset);
    offset.starts_with(['+', '-']).then(|| format!("{time} {offset}"))
}

/// Cuts the name from `10:00:00 +0200 CEST`, as Go prints times. SQL takes only one zone.
#[inline]
fn without_zone_name(text: &str) -> Option<&str> {
    let letters = text.bytes().rev().take_while(u8::is_ascii_uppercase).count();
    let time = text.get(..text.len() - letters).filter(|_| letters >= 3)?.strip_suffix(' ')?;
    let offset = time.rsplit_once(' ')?.1.strip_prefix(['+', '-'])?;
    (offset.len() == 4 && is_digits(offset)).then_some(time)
}

/// Rewrites a time of day such as `7.30` or `07.30.15`, as in Finland and Denmark.
fn with_colons(time: &str) -> Option<String> {
    let (hours, rest) = time.split_once('.')?;
    let is_time = matches!(hours.len(), 1 | 2)
        && time.split('.').all(is_digits)
        && rest.split('.').take(2).all(|part| part.len() == 2);
    is_time.then(|| time.replacen('.', ":", 2))
}

fn parse_pattern(text: &str, items: &[Item<'static>]) -> Option<String> {
    let mut parsed = Parsed::new();
    chrono::format::parse(&mut parsed, text, items.iter()).ok()?;
    if parsed.timestamp().is_some() {
        return Some(parsed.to_datetime().ok()?.to_rfc3339());
    }
    if parsed.to_naive_date().is_err() && parsed.day().is_none() {
        parsed.set_month(parsed.month().unwrap_or(1).into()).and(parsed.set_day(1)).ok()?;
    }
    if parsed.hour_mod_12().is_none() {
        parsed.set_hour(0).ok()?;
    }
    parsed.set_minute(parsed.minute().unwrap_or(0).into()).ok()?;
    match parsed.offset() {
        Some(_) => Some(parsed.to_datetime().ok()?.to_rfc3339()),
        None => Some(parsed.to_naive_datetime_with_offset(0).ok()?.to_string()),
    }
}
