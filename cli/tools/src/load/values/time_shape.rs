//! The shapes of times that have one meaning. SQL's parser takes many more, such as the lot number `2024-117`.

use std::sync::LazyLock;

use regex::Regex;

use super::number::is_digits;

/// A date alone, and one with a time of day.
static SHAPES: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    let weekday = "((mon|tue|wed|thu|fri|sat|sun)[a-z]*[ ,.]*)?";
    let month = "(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*";
    let dates = [
        r"\d{1,4}[-/.]\d\d?[-/.]\d{1,4}".to_owned(),
        r"\d{8}".to_owned(),
        format!(r"\d{{1,4}}[-/. ]*{month}[-/., ]*\d{{1,4}}"),
        format!(r"{month}[-/. ]*\d\d?[-/, ]+\d{{2,4}}"),
    ];
    let date = format!("{weekday}({}) ?{weekday}", dates.join("|"));
    let clock = r"(\d\d?:\d\d?(:\d\d?(\.\d*)?)?|\d{4}|\d{6}(\.\d+)?)( ?[ap]m)?";
    let zone = r"( *([-+]\d\d?(:?\d\d){0,2}|[a-z]+(/[-+\w/]+)?))?";
    let of_unix = format!(r"{weekday}{month} +\d\d? {clock}{zone} \d{{4}}{zone}");
    let time = format!("{date}([ ,T_:]+| at ){clock}{zone}|{clock}{zone},? {date}|{of_unix}");
    [date, time].map(|shape| Regex::new(&format!("(?i-u)^({shape})( BC)?$")).expect("it is valid"))
});

/// The content of a text in SQL's spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeShape {
    Date,
    Timestamp,
}

impl TimeShape {
    /// Finds the shape of a text that SQL takes as a time.
    pub(crate) fn of(text: &str) -> Option<Self> {
        match text.as_bytes() {
            [_, _, _, _, b'-', _, _, b'-', _, _] => Some(Self::Date),
            [_, _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', _, _, b':', _, _, b':', ..] => {
                Some(Self::Timestamp)
            }
            _ => {
                let mut shapes = SHAPES.iter().zip([Self::Date, Self::Timestamp]);
                shapes.find_map(|(pattern, shape)| pattern.is_match(text).then_some(shape))
            }
        }
    }
}

/// A time of day, a dash and another time: a range, or in `07:00-08:00` perhaps a time with its offset.
pub(super) struct DashedTime<'a> {
    /// The text before the dash, and that after the second time.
    pub(super) start: &'a str,
    pub(super) rest: &'a str,
    /// Both times of day in seconds.
    pub(super) clocks: [u32; 2],
    pub(super) may_be_offset: bool,
}

impl<'a> DashedTime<'a> {
    pub(super) fn find(text: &'a str) -> Option<Self> {
        let colon = text.bytes().position(|byte| byte == b':');
        let clock = colon.or_else(|| text.find(' '))?;
        let (start, end) = text.split_at(clock + text.get(clock..)?.find(['-', '–'])?);
        let is_sign = end.starts_with('-') && !end.starts_with("- ");
        let start = start.trim_end();
        let (_, first) = start.rsplit_once([' ', 'T'])?;
        let end = end.trim_start_matches(['-', '–', ' ']);
        // The end may repeat the date.
        let dated =
            end.split_once([' ', 'T']).filter(|(date, _)| date.len() > 4 && !date.contains(':'));
        let end = dated.map_or(end, |(_, clock)| clock);
        let (second, rest) =
            end.split_at(end.find(|c: char| !c.is_ascii_digit() && c != ':').unwrap_or(end.len()));
        let has_one_form = first.len().abs_diff(second.len()) <= 1;
        if is_sign && !has_one_form {
            return None;
        }
        let read = |clock: &str| match colon {
            None if clock.len() == 4 => {
                clock_seconds(&[clock.get(..2)?, clock.get(2..)?].join(":"))
            }
            _ => clock_seconds(clock),
        };
        let clocks = [read(first)?, read(second)?];
        let is_offset = match (clocks[1] / 3600, clocks[1] % 3600) {
            (..=12, 0) | (2..=4 | 9, 1800) => true,
            // Local mean times, as PostgreSQL prints them.
            (_, seconds) => !matches!(seconds % 60, 0 | 59),
        };
        Some(Self {
            start,
            rest,
            clocks,
            may_be_offset: (is_sign || !has_one_form) && is_offset && dated.is_none(),
        })
    }
}

/// Reads `7:30` or `07:30:15`.
pub(crate) fn clock_seconds(text: &str) -> Option<u32> {
    let number =
        |part: &str| part.parse::<u32>().ok().filter(|_| part.len() <= 2 && is_digits(part));
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    Some(number(hours)? * 3600 + number(minutes)? * 60 + number(seconds)?)
}
