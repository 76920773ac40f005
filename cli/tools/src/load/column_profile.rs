//! The narrowest type that holds all values of a column, for `--create`.

use hypertide_sql::pg_types::{
    calendar::DAY_MICROS, datetime_parse::parse_timestamptz, time_zone::Zone,
};

use super::{
    csv_layout::is_written_time,
    file::InputFile,
    input::record::{Field, FieldForm, excerpt},
    options::ReadOptions,
    table::plain_name,
    values::{
        ValueKind, ValueReader,
        choice::{Alternative, ValueFault},
        is_null_word,
        number::{DecimalMark, is_number, normalize_number},
        time::{DayOrder, TimeNumber},
        time_shape::{TimeShape, clock_seconds},
    },
};

/// Words in the name of a column whose numbers are times.
const TIME_WORDS: &[&str] = &["timestamp", "datetime", "ts", "epoch", "unix", "unixtime"];
/// Words that say so alone, but also occur in the names of amounts.
const VAGUE_WORDS: &[&str] = &["time", "date", "day", "at"];
/// Words that make such a name one of an amount.
const AMOUNT_WORDS: &[&str] = &[
    "avg", "busy", "bytes", "count", "cpu", "duration", "elapsed", "gc", "idle", "latency",
    "packets", "per", "spent", "sum", "total", "wait",
];
/// Words in the name of a column whose values with points are no dates.
const VERSION_WORDS: &[&str] =
    &["build", "firmware", "fw", "release", "rev", "sw", "ver", "version"];
/// Units in a name, with the digits that an epoch time has in them.
const UNIT_DIGITS: [(&str, usize); 6] =
    [("ms", 13), ("millis", 13), ("us", 16), ("micros", 16), ("ns", 19), ("nanos", 19)];
/// The years 1990 to 2099, in which the latest epoch time under a vague name must lie.
const RECENT: std::ops::Range<i64> = 7305 * DAY_MICROS..47_482 * DAY_MICROS;
/// Number of words from which a column that has mostly words is no longer examined.
const WORDS_EXAMINED: i64 = 1000;

/// Types that values can have. Of two numbers or two times, the later holds the earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FoundType {
    Integer,
    Float,
    Numeric,
    Date,
    Timestamp,
    Boolean,
    Uuid,
    Text,
    Json,
}

/// The strength with which a name says that its column has times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NameHint {
    Version,
    None,
    /// `trading_day` or `visits_day`: `20260113` is a date, but no number is an epoch time.
    Day,
    /// `start_time` or `render_time`.
    Vague,
    Time,
}

impl NameHint {
    fn of(name: &str) -> Self {
        let is_unit = |word: &str| {
            ["s", "utc"].contains(&word) || UNIT_DIGITS.iter().any(|(unit, _)| *unit == word)
        };
        let words: Vec<&str> =
            name.split('_').filter(|word| !word.is_empty() && !is_unit(word)).collect();
        let has = |list: &[&str]| words.iter().any(|word| list.contains(word));
        match words.as_slice() {
            _ if has(AMOUNT_WORDS) => Self::None,
            [.., "at"] => Self::Time,
            [_] if has(VAGUE_WORDS) => Self::Time,
            _ if has(TIME_WORDS) => Self::Time,
            _ if has(&["time", "date"]) => Self::Vague,
            _ if has(VAGUE_WORDS) => Self::Day,
            _ if has(VERSION_WORDS) => Self::Version,
            _ => Self::None,
        }
    }
}

/// The facts about the values of one column.
pub(super) struct ColumnProfile {
    pub(super) name: String,
    /// The type in all Parquet files.
    pub(super) declared: Option<String>,
    found: Option<FoundType>,
    /// True for the time column of the hypertable. While values are added, only for that of `--time-column`.
    pub(super) is_chosen: bool,
    hint: NameHint,
    /// Shorter numbers are durations in the unit that the name states.
    epoch_digits_min: usize,
    times: ValueReader,
    has_time_format: bool,
    /// Number of the values that are not NULL.
    pub(super) values: i64,
    /// The first and the last value with the positions of their files, as long as all may be times.
    pub(super) ends: Option<[(usize, String); 2]>,
    has_only_times: bool,
    /// True if one of its times has a time of day.
    pub(super) has_clock: bool,
    /// Number of the values that resemble neither a number nor a time.
    words: i64,
    /// The first value that is neither, with its place.
    first_misfit: Option<String>,
    /// True if `double precision` could round one of its integers.
    has_long_integer: bool,
    has_nan: bool,
    /// The earliest and the latest of the times with one reading, and of the others by their likely reading.
    span: Option<[i64; 2]>,
    likely_span: Option<[i64; 2]>,
}

impl ColumnProfile {
    pub(super) fn new(
        name: &str,
        declared: Option<String>,
        is_chosen: bool,
        options: &ReadOptions,
    ) -> Self {
        let plain = plain_name(name);
        let unit = UNIT_DIGITS
            .iter()
            .find(|(unit, _)| !is_chosen && plain.split('_').any(|word| word == *unit));
        Self {
            name: name.to_owned(),
            declared,
            found: None,
            is_chosen,
            hint: if is_chosen { NameHint::Time } else { NameHint::of(&plain) },
            epoch_digits_min: unit.map_or(0, |(_, digits)| *digits),
            times: ValueReader::new(ValueKind::Time, options, true),
            has_time_format: options.time_format.is_some(),
            values: 0,
            ends: None,
            has_only_times: true,
            has_clock: false,
            words: 0,
            first_misfit: None,
            has_long_integer: false,
            has_nan: false,
            span: None,
            likely_span: None,
        }
    }

    /// Adds a value of the file at `position`.
    pub(super) fn add(&mut self, field: Field<'_>, file: &InputFile, position: usize, line: u64) {
        use FoundType::{Date, Float, Integer, Json, Numeric, Text, Timestamp};
        self.has_nan |= field.form == FieldForm::NotANumber;
        if is_null_word(field.text) || field.form == FieldForm::NotANumber {
            return;
        }
        self.values += 1;
        if self.has_only_times || self.is_chosen {
            let [_, last] = self
                .ends
                .get_or_insert_with(|| [(position, field.text.to_owned()), (0, String::new())]);
            last.0 = position;
            field.text.clone_into(&mut last.1);
        }
        let found = match field.form {
            FieldForm::Nested => Json,
            _ if self.found >= Some(Text) && !self.is_chosen => Text,
            _ => self.type_of(field),
        };
        self.has_only_times &= found < Text || self.is_chosen;
        self.has_long_integer |= found == Integer && field.text.len() > f64::DIGITS as usize;
        // The rest of a stream may have decimals, or times of day.
        let found = match found {
            Integer if file.source.is_stream() => Numeric,
            Date if file.source.is_stream() => Timestamp,
            found => found,
        };
        let had_type = self.found.is_some_and(|found| found < Text);
        self.found = Some(match (self.found.unwrap_or(found), found) {
            (one, other) if one == other => one,
            (one @ (Integer | Float | Numeric), other @ (Integer | Float | Numeric))
            | (one @ (Date | Timestamp), other @ (Date | Timestamp)) => one.max(other),
            (one, other) => one.max(other).max(Text),
        });
        if self.found == Some(Text) {
            self.count_text(field.text, had_type, file, line);
        }
    }

    fn count_text(&mut self, text: &str, had_type: bool, file: &InputFile, line: u64) {
        let is_prose = self.words > WORDS_EXAMINED.max(self.values / 2);
        let bare = text.trim_matches(['(', ')', '-', '%', '$', '€', '£', '<', '>', ' ']);
        self.words += i64::from(is_prose || !(is_number(bare) || is_written_time(text)));
        // Postal codes are texts on purpose, and so are versions and times of day.
        let is_code =
            || is_number(text) || (is_written_time(text) && !is_number(bare) && !had_type);
        if self.first_misfit.is_none() && !is_code() {
            self.first_misfit = Some(format!(
                "{} {line} of {} has {}",
                file.unit(),
                file.source.name,
                excerpt(text)
            ));
        }
    }

    /// Points at a line of units or totals, or at an unknown spelling of numbers or of NULL.
    pub(super) fn warn_of_words(&self) {
        if let Some(place) = &self.first_misfit
            && self.declared.is_none()
            && self.sql_type() == "text"
            && self.words * 2 <= self.values
        {
            note!(
                "warning: column {} becomes text: most of its values have digits, but {place}; see --null, --skip-after-header and --skip-footer",
                self.name
            );
        }
    }

    fn type_of(&mut self, field: Field<'_>) -> FoundType {
        let text = field.text.trim();
        let number = number_type(text);
        let is_digits = number.is_some() || text.bytes().all(|byte| byte.is_ascii_digit());
        let may_count_time = self.hint >= NameHint::Day
            && text.bytes().take_while(u8::is_ascii_digit).count() >= self.epoch_digits_min;
        let may_be_time = self.has_only_times && (!is_digits || may_count_time);
        let time = may_be_time.then(|| self.time_type(field)).flatten();
        self.has_only_times = time.is_some();
        match number.or(time) {
            Some(_) if number.is_some() && field.form == FieldForm::JsonString => FoundType::Text,
            Some(found) => found,
            None if ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(text)) => {
                FoundType::Boolean
            }
            None if text.len() == 36 && uuid::Uuid::parse_str(text).is_ok() => FoundType::Uuid,
            None => FoundType::Text,
        }
    }

    /// Returns true for a version such as `1.2.10` or `2024.1.5`, and for a word such as `today`.
    fn is_no_date(&self, text: &str) -> bool {
        let runs = || text.split(|c: char| !c.is_ascii_digit()).map(str::len);
        let is_dotted = text.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit());
        let is_version = is_dotted
            && !self.has_time_format
            && (self.hint == NameHint::Version
                || (runs().next() == Some(4) && runs().any(|run| run == 1)));
        let is_short = runs().all(|run| run < 4) && !text.contains([':', '/']);
        runs().sum::<usize>() < 4 || (self.hint < NameHint::Day && (is_version || is_short))
    }

    fn time_type(&mut self, field: Field<'_>) -> Option<FoundType> {
        if self.is_no_date(field.text.trim()) {
            return None;
        }
        let [mut buffer, mut likely_buffer] = [String::new(), String::new()];
        let (text, span) = match self.times.spell(field, &mut buffer) {
            Err(ValueFault::Ambiguous(_)) => {
                let mut likely = self.times.clone();
                DayOrder::ALL.iter().for_each(|order| likely.time.order.prefer(Some(*order)));
                likely.time.assume_unit(field.text);
                likely.time.unit.prefer(Some(TimeNumber::CompactMonth));
                (likely.spell(field, &mut likely_buffer).ok()??, &mut self.likely_span)
            }
            text => (text.ok()??, &mut self.span),
        };
        // A range would lose its end, and six digits may be a time of day.
        let has_six_digits =
            field.text.len() == 6 && is_number(field.text) && !self.has_time_format;
        if !self.is_chosen && (self.times.time.has_ranges || has_six_digits) {
            return None;
        }
        let time = parse_timestamptz(text, Zone::UTC).ok()?;
        *span = Some(
            span.map_or([time; 2], |[earliest, latest]| [earliest.min(time), latest.max(time)]),
        );
        let has_clock = TimeShape::of(text.trim())? == TimeShape::Timestamp;
        self.has_clock |= has_clock;
        Some(if has_clock { FoundType::Timestamp } else { FoundType::Date })
    }

    /// Returns the days from the earliest to the latest time.
    pub(super) fn span_days(&self) -> i64 {
        let span = self.span.or(self.likely_span);
        span.map_or(0, |[earliest, latest]| latest.saturating_sub(earliest) / DAY_MICROS)
    }

    /// Returns true if the column seems to have the times of day for a column of dates.
    pub(super) fn has_times_of_day(&self) -> bool {
        let first = self
            .ends
            .as_ref()
            .and_then(|[(_, first), _]| first.trim().split([' ', '.', '-']).next());
        !self.is_chosen
            && (first.and_then(clock_seconds).is_some()
                || ["time", "hour"].contains(&self.name.as_str()))
    }

    fn has_epoch_times(&self) -> bool {
        use TimeNumber::{Microseconds, Milliseconds, Nanoseconds, Seconds};
        matches!(
            self.times.time.unit.decided,
            Some(Seconds | Milliseconds | Microseconds | Nanoseconds)
        )
    }

    /// Returns the type of its values as times, if all are.
    fn guessed_time(&self) -> Option<&'static str> {
        let is_recent = self.span.is_some_and(|[_, latest]| RECENT.contains(&latest));
        let is_likely = !self.has_epoch_times()
            || self.hint == NameHint::Time
            || (self.hint == NameHint::Vague && is_recent);
        let name = if self.found == Some(FoundType::Date) { "date" } else { "timestamptz" };
        (self.values > 0 && self.has_only_times && is_likely).then_some(name)
    }

    pub(super) fn declared_time(&self) -> Option<&str> {
        self.declared.as_deref().filter(|name| ["timestamptz", "date"].contains(name))
    }

    /// Returns its rank as the time column of the hypertable; the least wins.
    pub(super) fn time_rank(&self) -> Option<u8> {
        let is_date = self.declared_time().or(self.guessed_time())? == "date";
        let changes_type = self.declared.is_some() && self.declared_time().is_none();
        let is_vague = self.has_epoch_times() && self.hint < NameHint::Time;
        Some(match (is_date, changes_type, is_vague) {
            (false, false, false) => 0,
            (false, true, false) | (false, false, true) => 1,
            (true, false, _) => 2,
            (_, true, _) => 3,
        })
    }

    pub(super) fn sql_type(&self) -> &str {
        if self.is_chosen {
            return self.declared_time().or(self.guessed_time()).unwrap_or("timestamptz");
        }
        let found = self.found.or(self.has_nan.then_some(FoundType::Float));
        self.declared.as_deref().or(self.guessed_time()).unwrap_or(match found {
            Some(FoundType::Integer) if !self.has_nan => "bigint",
            Some(FoundType::Integer | FoundType::Float) if !self.has_long_integer => {
                "double precision"
            }
            Some(FoundType::Integer | FoundType::Float | FoundType::Numeric) => "numeric",
            Some(FoundType::Boolean) => "boolean",
            Some(FoundType::Uuid) => "uuid",
            Some(FoundType::Json) => "jsonb",
            Some(FoundType::Date | FoundType::Timestamp | FoundType::Text) | None => "text",
        })
    }
}

fn number_type(text: &str) -> Option<FoundType> {
    /// Digits with which programs print a `double precision`.
    const FLOAT_DIGITS_MAX: usize = 17;
    // Postal codes and telephone numbers would lose their start.
    if matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
        || (text.starts_with('+') && !text.contains(['.', ',']) && text.len() > 7)
    {
        return None;
    }
    if text.parse::<i64>().is_ok() {
        return Some(FoundType::Integer);
    }
    let Some(number) = DecimalMark::ALL.iter().find_map(|mark| normalize_number(text, *mark))
    else {
        // NaN and infinity.
        return text.parse::<f64>().is_ok().then_some(FoundType::Float);
    };
    let digits = number.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
    let decimals = number.split_once('.').map_or(0, |(_, decimals)| decimals.len().min(400));
    let is_kept =
        |float: f64| float.to_string() == number || format!("{float:.decimals$}") == number;
    let is_float = digits <= f64::DIGITS as usize
        || number.contains(['e', 'E'])
        || (digits <= FLOAT_DIGITS_MAX && number.parse::<f64>().is_ok_and(is_kept));
    Some(if is_float { FoundType::Float } else { FoundType::Numeric })
}
