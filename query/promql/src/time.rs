//! Times, durations, the steps of a query and the windows that end at them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Result, bad_data};

/// About 31,000 years from 1970. Times minus durations still fit `i64` as microseconds.
const TIME_MS_MAX: i64 = 1_000_000_000_000_000;
const DAY_MS: i64 = 86_400_000;
const DURATION_MS_MAX: i64 = 300 * 365 * DAY_MS;
/// 11,000 intervals, with both ends.
pub(crate) const STEPS_MAX: usize = 11_001;

/// Evenly spaced times of evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepGrid {
    pub start_ms: i64,
    pub step_ms: i64,
    pub count: usize,
}

impl StepGrid {
    pub(crate) fn time_at(self, step: usize) -> i64 {
        self.start_ms + step as i64 * self.step_ms
    }

    pub(crate) fn check(self) -> Result<()> {
        check_time(self.start_ms)?;
        check_duration(self.step_ms)?;
        let span = self.count.saturating_sub(1) as i128 * i128::from(self.step_ms);
        check_time(i128::from(self.start_ms) + span).map(drop)
    }
}

/// The times at which a client asks for values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepRange {
    pub(crate) grid: StepGrid,
    pub(crate) end_ms: i64,
    pub(crate) is_instant: bool,
}

impl StepRange {
    pub fn instant(at_ms: i64) -> Self {
        let grid = StepGrid { start_ms: at_ms, step_ms: 1, count: 1 };
        Self { grid, end_ms: at_ms, is_instant: true }
    }

    pub fn range(start_ms: i64, end_ms: i64, step_ms: i64) -> Result<Self> {
        if check_time(end_ms)? < check_time(start_ms)? {
            return bad_data("the end of the range lies before its start");
        }
        if step_ms <= 0 {
            return bad_data("the step must be at least one millisecond");
        }
        let count = ((end_ms - start_ms) / check_duration(step_ms)?) as usize + 1;
        if count > STEPS_MAX {
            return bad_data(format!(
                "the range has {count} points, and the limit is 11,000; use a larger step"
            ));
        }
        Ok(Self { grid: StepGrid { start_ms, step_ms, count }, end_ms, is_instant: false })
    }
}

/// One window `(end - range, end]` for each step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepWindows {
    pub steps: StepGrid,
    /// End of the first window, after `offset` and `@`.
    pub first_end_ms: i64,
    /// With `@`, all steps share one window.
    pub is_pinned: bool,
    pub range_ms: i64,
}

impl StepWindows {
    pub(crate) fn ends(self) -> StepGrid {
        let step_ms = if self.is_pinned { 0 } else { self.steps.step_ms };
        StepGrid { start_ms: self.first_end_ms, step_ms, ..self.steps }
    }

    pub(crate) fn check(self) -> Result<()> {
        if check_duration(self.range_ms)? == 0 || self.steps.step_ms == 0 {
            return bad_data("a range or step must be at least one millisecond");
        }
        self.steps.check().and(self.ends().check())
    }

    /// Returns the first and the last millisecond of all windows.
    pub(crate) fn span(self) -> (i64, i64) {
        let last_step = self.steps.count.saturating_sub(1);
        (self.first_end_ms - self.range_ms + 1, self.ends().time_at(last_step))
    }

    /// Yields the positions of each window in `times`, in one pass.
    pub(crate) fn slide(self, times: &[i64]) -> impl Iterator<Item = Range<usize>> {
        let ends = self.ends();
        let mut window = 0..0;
        (0..ends.count).map(move |step| {
            let end_ms = ends.time_at(step);
            while times.get(window.end).is_some_and(|time| *time <= end_ms) {
                window.end += 1;
            }
            while times.get(window.start).is_some_and(|time| *time <= end_ms - self.range_ms) {
                window.start += 1;
            }
            window.clone()
        })
    }
}

/// Parses seconds, or a duration with units such as `1h30m`.
pub fn parse_duration_ms(text: &str) -> Result<i64> {
    match parse_seconds(text).or_else(|| parse_units(text)) {
        Some(duration_ms) => check_duration(duration_ms),
        None => {
            bad_data(format!("{text:?} is not a duration; write seconds, or units as in 1h30m"))
        }
    }
}

/// Parses seconds since 1970, or RFC 3339.
pub fn parse_time_ms(text: &str) -> Result<i64> {
    parse_bound_ms(text).and_then(check_time)
}

/// Like [`parse_time_ms`], for an end of a search, which may lie at any distance.
pub fn parse_bound_ms(text: &str) -> Result<i64> {
    let date = || Some(chrono::DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis());
    match parse_seconds(text).or_else(date) {
        Some(time_ms) => Ok(time_ms),
        // Prometheus' client for Go sends these for open ends.
        None if text == "-292273086-05-16T16:47:06Z" => Ok(i64::MIN),
        None if text == "292277025-08-18T07:12:54.999999999Z" => Ok(i64::MAX),
        None => bad_data(format!("{text:?} is not a time; write seconds since 1970, or RFC 3339")),
    }
}

fn parse_seconds(text: &str) -> Option<i64> {
    let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.is_finite())?;
    Some((seconds * 1000.0).round() as i64)
}

fn parse_units(mut text: &str) -> Option<i64> {
    let lengths = [365 * DAY_MS, 7 * DAY_MS, DAY_MS, 3_600_000, 60_000, 1000, 1];
    // Each search continues the previous one, so units must descend.
    let mut units = ["y", "w", "d", "h", "m", "s", "ms"].into_iter().zip(lengths);
    let mut total = 0_i64;
    loop {
        let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        text = rest.trim_start_matches(|c: char| !c.is_ascii_digit());
        let (_, length) = units.find(|(unit, _)| rest.strip_suffix(text) == Some(unit))?;
        total = total.saturating_add(digits.parse::<i64>().ok()?.saturating_mul(length));
        if text.is_empty() {
            return Some(total);
        }
    }
}

pub(crate) fn check_time(time_ms: impl Into<i128>) -> Result<i64> {
    let time_ms = time_ms.into();
    if time_ms.abs() > i128::from(TIME_MS_MAX) {
        return bad_data(format!("the time {time_ms} ms lies more than 10^12 seconds from 1970"));
    }
    Ok(time_ms as i64)
}

pub(crate) fn check_duration(duration_ms: i64) -> Result<i64> {
    if !(0..=DURATION_MS_MAX).contains(&duration_ms) {
        return bad_data(format!("the duration {duration_ms} ms is not between 0 and 300 years"));
    }
    Ok(duration_ms)
}

pub(crate) fn to_seconds(milliseconds: i64) -> f64 {
    milliseconds as f64 / 1000.0
}
