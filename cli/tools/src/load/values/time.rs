//! Times with the day or the month first, as numbers, or by a pattern.

use std::{ops::Range, str::FromStr, sync::LazyLock};

use chrono::{
    DateTime, Month, NaiveDate, Utc,
    format::{Item, Parsed, StrftimeItems},
};

use super::{
    Reading,
    choice::{Alternative, Choice, ValueFault},
    number::{is_digits, whole_number},
    time_shape::DashedTime,
};

const SECOND_NANOS: i128 = 1_000_000_000;
/// Excel's number for 1970-01-01.
const EXCEL_EPOCH_DAYS: f64 = 25_569.0;

/// The epoch seconds of a year from now.
static DISTANT_SECONDS: LazyLock<i64> = LazyLock::new(|| Utc::now().timestamp() + 366 * 86_400);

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
    /// `260113`, `20260113`, `202601130800` or `20260113080000`.
    CompactDate,
    /// `2026011308`.
    CompactHour,
    /// `202601`.
    CompactMonth,
    ExcelDays,
}

impl Alternative for TimeNumber {
    const ALL: &'static [Self] = &[
        Self::Seconds,
        Self::Milliseconds,
        Self::Microseconds,
        Self::Nanoseconds,
        Self::CompactDate,
        Self::CompactHour,
        Self::CompactMonth,
    ];
    const AMBIGUITY: &'static str = "is a number whose unit is unknown; pass --time-format epoch-s, epoch-ms, epoch-us, epoch-ns or a pattern such as %Y%m or %y%m%d";
    const OPTION: &'static str = "--time-format";

    fn describe(self) -> &'static str {
        match self {
            Self::Seconds => "epoch seconds",
            Self::Milliseconds => "epoch milliseconds",
            Self::Microseconds => "epoch microseconds",
            Self::Nanoseconds => "epoch nanoseconds",
            Self::CompactDate => "dates without separators",
            Self::CompactHour => "dates and hours without separators",
            Self::CompactMonth => "years and months without separators",
            Self::ExcelDays => "Excel's day numbers",
        }
    }
}

impl TimeNumber {
    /// Returns true if a time of our age can have these digits before the point.
    fn fits(self, whole: &str) -> bool {
        let digits = whole.len();
        let has = |at: Range<usize>, valid: Range<u32>| {
            whole
                .get(at)
                .and_then(|part| part.parse::<u32>().ok())
                .is_some_and(|number| valid.contains(&number))
        };
        let has_month = |first_year| has(0..4, first_year..2100) && has(4..6, 1..13);
        let has_hour = || has_month(1850) && has(6..8, 1..32) && has(8..10, 0..25);
        match self {
            Self::Seconds => matches!(digits, 9 | 10),
            Self::Milliseconds => digits == 13,
            Self::Microseconds => digits == 16,
            Self::Nanoseconds => digits == 19,
            Self::CompactDate => match digits {
                6 => has(2..4, 1..13) || !has_month(1600),
                12 => has_hour() && has(10..12, 0..60),
                // With hundredths of a second, which makes a column of microseconds ambiguous.
                16 => has_hour() && has(10..12, 0..60) && has(12..14, 0..60),
                _ => matches!(digits, 8 | 14),
            },
            Self::CompactHour => digits == 10 && has_hour(),
            Self::CompactMonth => digits == 6 && has_month(1600),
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
            Self::CompactDate | Self::CompactHour | Self::CompactMonth => {
                let text = match whole.split_at_checked(8) {
                    Some((date, time)) if !time.is_empty() => format!("{date}T{time:0<6}"),
                    _ if self == Self::CompactMonth => format!("{whole}01"),
                    _ => whole.to_owned(),
                };
                return decimals.bytes().all(|digit| digit == b'0').then_some(text);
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
    /// True if all dates have a year of two digits that could also stand at their other end; `None` before the first.
    pub(crate) has_loose_year: Option<bool>,
    /// True if a number that was taken for epoch seconds lies years ahead, as `2405130730` does.
    pub(crate) has_distant_epoch: bool,
    /// True if the values are ranges, which stand for their starts.
    pub(crate) has_ranges: bool,
    /// True once rows may have been sent, so that offsets can no longer turn out to be ends of ranges.
    pub(crate) is_sealed: bool,
    /// The times of day in the last value such as `07:00-08:00`.
    last_clocks: Option<[u32; 2]>,
}

impl TimeSpelling {
    pub(super) fn new(order: Option<DayOrder>, format: Option<TimeFormat>) -> Self {
        Self {
            order: Choice::new(order),
            unit: Choice::new(None),
            format,
            has_loose_year: order.map(|_| false),
            has_distant_epoch: false,
            has_ranges: false,
            is_sealed: false,
            last_clocks: None,
        }
    }

    /// Decides between hours and epoch seconds for a column that allows both. Few measurements lie in the future.
    pub(crate) fn assume_unit(&mut self, text: &str) {
        let is_past = text
            .trim()
            .parse::<f64>()
            .is_ok_and(|seconds| seconds as i64 <= Utc::now().timestamp());
        self.unit.prefer(Some(if is_past { TimeNumber::Seconds } else { TimeNumber::CompactHour }));
    }

    /// Returns the start of a range. SQL would read its end as an offset.
    fn range_start(&mut self, text: &str) -> Result<Option<String>, ValueFault> {
        let Some(dashed) = DashedTime::find(text).filter(|_| self.format.is_none()) else {
            return Ok(None);
        };
        let [start, end] = dashed.clocks;
        let last = self.last_clocks.replace(dashed.clocks);
        // An offset stays, whereas the end of a range moves with its start.
        let moves_along =
            last.is_some_and(|[from, to]| from < to && from != start && end + from == to + start);
        if self.is_sealed && !self.has_ranges && !dashed.may_be_offset {
            return Err(ValueFault::Invalid("is a range of times, unlike the first values".into()));
        }
        let is_standard = dashed.start.contains('T');
        self.has_ranges |=
            !dashed.may_be_offset || (moves_along && !is_standard && !self.is_sealed);
        Ok(self.has_ranges.then(|| [dashed.start, dashed.rest].concat()))
    }

    #[inline]
    pub(super) fn is_plain(&self, text: &str) -> bool {
        self.format.is_none()
            && is_iso(text)
            && match text.as_bytes().get(16..) {
                Some([b':', _, _] | [b':', _, _, b'Z'] | [b':', _, _, b'+' | b'-', _, _]) => true,
                Some([_, _, _, b',', ..]) => false,
                _ => {
                    !has_named_offset(text)
                        && without_zone_name(text).is_none()
                        && (text.as_bytes().get(19) == Some(&b'.')
                            || DashedTime::find(text).is_none())
                }
            }
    }

    pub(super) fn read(&mut self, text: &str, out: &mut String) -> Result<Reading, ValueFault> {
        if self.is_plain(text) {
            return Ok(Reading::Unchanged);
        }
        let start = self.range_start(text)?;
        let bare = with_bare_offset(start.as_deref().unwrap_or(text));
        let shortened = bare.filter(|_| self.format.is_none()).or(start);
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
            _ if TimeNumber::ExcelDays.fits(digits) => {
                return Err(invalid(
                    "looks like one of Excel's day numbers; if it is, pass --time-format excel",
                ));
            }
            // A spreadsheet saves 1.76829E+12, which has lost its minutes.
            _ if expanded.is_some() => return Err(invalid(TimeNumber::AMBIGUITY)),
            _ if let Some(day) =
                self.order.decided.and_then(|order| ordered_digits(text, order)) =>
            {
                return Ok(Some(day.to_string()));
            }
            _ => {
                let is_whole = decimals.bytes().all(|digit| digit == b'0') && digits == whole;
                let fits = |unit: TimeNumber| {
                    unit.fits(digits) && (is_whole || unit != TimeNumber::CompactHour)
                };
                let unit = self.unit.read(|unit| fits(unit).then_some(unit))?;
                if unit == Some(TimeNumber::Seconds) && digits.len() == 10 {
                    self.has_distant_epoch |=
                        whole.parse().is_ok_and(|at: i64| at > *DISTANT_SECONDS);
                }
                if unit == Some(TimeNumber::CompactDate) {
                    self.note_year(
                        digits.len() == 6 && ordered_digits(digits, DayOrder::Dmy).is_some(),
                    );
                }
                unit.ok_or_else(|| invalid(TimeNumber::AMBIGUITY))?
            }
        };
        unit.to_sql(whole, decimals).map(Some).ok_or_else(|| invalid("is out of range for a time"))
    }

    fn note_year(&mut self, is_loose: bool) {
        *self.has_loose_year.get_or_insert(true) &= is_loose;
    }

    /// Rewrites a date such as `24-May-13` if its year is first. SQL takes the last number for it.
    fn read_named_month(&mut self, text: &str) -> Option<String> {
        let (first, rest) = text.split_at_checked(2).filter(|(first, _)| is_digits(first))?;
        let (month, rest) = rest.split_at(rest.find(|c: char| c.is_ascii_digit())?);
        let month: Month = month.trim_matches(['-', '/', '.', ' ']).parse().ok()?;
        let (last, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let month = month.number_from_month().to_string();
        let date = NumericDate { parts: [first, &month, last], separator: '/', rest };
        let year_first = date.in_order(DayOrder::Ymd).filter(|_| last.len() == 2);
        self.note_year(year_first.is_some());
        year_first
            .filter(|_| self.order.decided == Some(DayOrder::Ymd))
            .map(|day| format!("{day}{rest}"))
    }

    /// Rewrites a date of three numbers, and keeps the weekday and the time around it.
    fn read_date(&mut self, text: &str) -> Result<Option<String>, ValueFault> {
        let mut starts = std::iter::once(0).chain(text.match_indices(' ').map(|(at, _)| at + 1));
        let found =
            starts.find_map(|at| Some((text.get(..at)?, NumericDate::find(text.get(at..)?)?)));
        let Some((before, date)) = found else { return Ok(self.read_named_month(text)) };
        let expects_year_first = self.order.decided == Some(DayOrder::Ymd);
        let is_short = date.parts.iter().all(|part| part.len() <= 2) && date.separator != '-';
        self.note_year(is_short && date.in_order(DayOrder::Ymd).is_some());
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
        // Without a time of day before it, a dash starts no offset.
        let after = if before.contains(':') { after } else { after.trim_start_matches(['-', ' ']) };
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

/// Reads a date of six digits in the order of `--date-order`.
fn ordered_digits(text: &str, order: DayOrder) -> Option<NaiveDate> {
    let parts = [text.get(..2)?, text.get(2..4)?, text.get(4..)?];
    NumericDate { parts, separator: ' ', rest: "" }.in_order(order).filter(|_| text.len() == 6)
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
    let (time, zone) = text.split_once("GMT").or_else(|| text.split_once("UTC"))?;
    let time = Some(time.trim_end()).filter(|time| !time.ends_with('/'))?;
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
