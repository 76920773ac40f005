//! Local times that SQL would misread: those that clocks show twice or skip, and those with an abbreviation of their zone.

use std::ops::Range;

use hypertide_sql::pg_types::{
    calendar::DAY_MICROS,
    datetime_parse::{parse_timestamp, parse_timestamptz},
    text_output::write_timestamp,
    time_zone::{OffsetCursor, Zone},
};

/// Abbreviations that are in wide use for several zones.
const SHARED_ABBREVIATIONS: [&str; 3] = ["AST", "CST", "IST"];

/// The zone of the times without an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalClock {
    zone: Zone,
    is_fixed: bool,
}

/// The reason why a time needs care.
pub(crate) enum ClockCase {
    /// Clocks show it twice. SQL takes the second moment; this is the first.
    Repeated(i64),
    Skipped,
    /// It has an abbreviation of the zone, and means this moment.
    Abbreviated(i64),
    /// It has one of [`SHARED_ABBREVIATIONS`], which the zone does not use.
    Foreign,
}

/// A part of a time that SQL drops without a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DroppedPart {
    /// In a column of `date`.
    TimeOfDay,
    /// In a column of `timestamp`.
    Offset,
}

impl DroppedPart {
    pub(crate) fn of_type(name: &str) -> Option<Self> {
        let is_local = name == "timestamp"
            || (name.starts_with("timestamp") && name.ends_with("without time zone"));
        (name == "date").then_some(Self::TimeOfDay).or(is_local.then_some(Self::Offset))
    }

    /// Returns true if a time in SQL's spelling has this part, and it is not zero.
    #[inline]
    pub(crate) fn is_in(self, text: &str) -> bool {
        let local = || parse_timestamp(text, Zone::UTC).ok();
        match (self, text.as_bytes()) {
            (_, [_, _, _, _, b'-', _, _, b'-', _, _]) => false,
            (Self::Offset, [.., b'Z'] | [.., b'+', b'0', b'0']) => false,
            (Self::Offset, [_, _, _, _, b'-', _, _, b'-', _, _, _, clock @ ..])
                if clock.iter().all(|byte| matches!(byte, b'0'..=b':' | b'.')) =>
            {
                false
            }
            (Self::Offset, _) => local() != parse_timestamptz(text, Zone::UTC).ok(),
            (Self::TimeOfDay, _) => local().is_some_and(|at| {
                at.unsigned_abs() < i64::MAX.unsigned_abs() && at % DAY_MICROS != 0
            }),
        }
    }
}

impl LocalClock {
    pub(crate) fn new(zone: Zone) -> Self {
        Self { zone, is_fixed: zone.is_fixed() }
    }

    /// Examines a time in SQL's spelling.
    #[inline]
    pub(crate) fn examine(self, text: &str) -> Option<ClockCase> {
        match text.as_bytes() {
            [.., b'Z'] | [.., b'+', _, _] | [.., b'+' | b'-', _, _, b':', _, _] => None,
            [b'0'..=b'9', .., b'0'..=b'9'] if self.is_fixed => None,
            [b'0'..=b'9', .., b'0'..=b'9'] => self.examine_change(text),
            _ => self.examine_abbreviation(text).or_else(|| self.examine_change(text)),
        }
    }

    fn examine_change(self, text: &str) -> Option<ClockCase> {
        let local = parse_timestamp(text, Zone::UTC).ok()?;
        let mut offsets = OffsetCursor::new(self.zone);
        let moment = offsets.to_utc(local)?;
        let case = match offsets.first_showing(moment) {
            first if first < moment => ClockCase::Repeated(first),
            _ if offsets.to_local(moment)? != local => ClockCase::Skipped,
            _ => return None,
        };
        let [one, other] =
            [Zone::UTC, Zone::Fixed(3600)].map(|zone| parse_timestamptz(text, zone).ok());
        // Both are equal for a text with its own zone.
        (one != other).then_some(case)
    }

    fn examine_abbreviation(self, text: &str) -> Option<ClockCase> {
        let is_name =
            |word: &&str| word.len() >= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase());
        let mut words = text.rsplit(|c: char| c == ' ' || c.is_ascii_digit());
        let name = words.find(is_name).filter(|name| *name != "UTC")?;
        let local = parse_timestamp(text.replace(name, "").trim(), Zone::UTC).ok()?;
        let moment = self.zone.to_utc(local)?;
        // Some loggers keep to standard time all year.
        let near =
            [0, -1, -91, 91, -182, 182].map(|days: i64| moment.saturating_add(days * DAY_MICROS));
        match near.into_iter().find(|near| self.zone.abbreviation_at(*near) == name) {
            Some(near) => {
                Zone::Fixed(self.zone.offset_at(near)).to_utc(local).map(ClockCase::Abbreviated)
            }
            None => SHARED_ABBREVIATIONS.contains(&name).then_some(ClockCase::Foreign),
        }
    }

    /// Spells a moment with its offset.
    pub(crate) fn spell(self, moment: i64) -> String {
        spell_time(moment, Some(self.zone))
    }

    /// Spells a time as the clocks of the zone show it.
    pub(crate) fn show(self, text: &str) -> Option<String> {
        let moment = match self.examine_abbreviation(text) {
            Some(ClockCase::Abbreviated(moment)) => moment,
            _ => parse_timestamptz(text, self.zone).ok()?,
        };
        Some(spell_time(self.zone.to_local(moment)?, None))
    }
}

fn spell_time(micros: i64, zone: Option<Zone>) -> String {
    let mut text = Vec::new();
    write_timestamp(micros, zone, &mut text);
    String::from_utf8(text).expect("it is ASCII")
}

/// Finds by the order of a file's rows which of them lie in the first of two equal hours.
///
/// A *run* is a sequence of rows in such an hour. It is decided if its times turn back once, or if it has one time and twice as
/// many rows as the time beside it.
#[derive(Default)]
pub(crate) struct RepeatedHours {
    /// Rows in a first hour, rising.
    first_rows: Vec<Range<u64>>,
    /// The line of the first run that is not decided.
    pub(crate) undecided_line: Option<u64>,
    current: Option<EqualTimes>,
    before_run: Option<EqualTimes>,
    run: Vec<EqualTimes>,
}

/// Successive rows with one local time.
pub(crate) struct EqualTimes {
    pub(crate) local: i64,
    pub(crate) is_repeated: bool,
    pub(crate) rows: Range<u64>,
    pub(crate) line: u64,
}

impl RepeatedHours {
    pub(crate) fn add(&mut self, next: EqualTimes) {
        match &mut self.current {
            Some(current)
                if current.local == next.local && current.is_repeated == next.is_repeated =>
            {
                current.rows.end = next.rows.end;
            }
            _ => {
                self.end_group();
                self.current = Some(next);
            }
        }
    }

    pub(crate) fn finish(&mut self) {
        self.end_group();
        self.end_run(None);
    }

    pub(crate) fn is_in_first_hour(&self, row: u64) -> bool {
        let at = self.first_rows.partition_point(|rows| rows.end <= row);
        self.first_rows.get(at).is_some_and(|rows| rows.contains(&row))
    }

    fn end_group(&mut self) {
        let Some(group) = self.current.take() else { return };
        if !group.is_repeated {
            self.end_run(Some(&group));
            self.before_run = Some(group);
            return;
        }
        if self.run.last().is_some_and(|last| !last.is_near(&group)) {
            self.end_run(None);
        }
        self.run.push(group);
    }

    fn end_run(&mut self, after: Option<&EqualTimes>) {
        let run = std::mem::take(&mut self.run);
        let Some((first, last)) = run.first().zip(run.last()) else { return };
        let before = self.before_run.take().filter(|before| before.is_near(first));
        let after = after.filter(|after| after.is_near(last));
        let times = before.iter().chain(&run).chain(after).map(|group| group.local);
        let trend: i64 =
            times.clone().zip(times.skip(1)).map(|(one, next)| (next - one).signum()).sum();
        let is_rising = trend >= 0;
        let steps = run.iter().zip(run.iter().skip(1));
        let mut turns = steps.filter(|(one, next)| (next.local > one.local) != is_rising);
        let series = before.as_ref().or(after).map(EqualTimes::count);
        let turn = match (turns.next(), turns.next()) {
            (Some((_, next)), None) if trend != 0 => next.rows.start,
            (None, _)
                if run.len() == 1
                    && trend != 0
                    && series.is_some_and(|series| first.count() == 2 * series) =>
            {
                first.rows.start + first.count() / 2
            }
            _ => {
                self.undecided_line.get_or_insert(first.line);
                return;
            }
        };
        self.first_rows.push(if is_rising { first.rows.start..turn } else { turn..last.rows.end });
    }
}

impl EqualTimes {
    fn count(&self) -> u64 {
        self.rows.end - self.rows.start
    }

    fn is_near(&self, other: &Self) -> bool {
        self.local.abs_diff(other.local) < DAY_MICROS.unsigned_abs() / 4
    }
}
