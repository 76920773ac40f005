//! Reads schedules from arguments, and computes their starts with this node's time zone data.

use chrono::Utc;
use hypertide_meta::catalog::{Job, Policy, Schedule, Span};
use hypertide_proto::version::ClusterVersion;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{
    interval::Interval,
    time_zone::{OffsetCursor, Zone},
};
use hypertide_system_catalog::{job_config::schedule_interval, views::to_micros};

use super::{INVALID_PARAMETER_VALUE, invalid_value};
use crate::{Session, admin::descriptor::parameters::Arguments};

/// The time `infinity` in milliseconds.
const NEVER_MS: u64 = i64::MAX.unsigned_abs().div_ceil(1000);
/// Greatest number of months that an interval counts by the calendar.
const MONTHS_MAX: i32 = 12 * 10_000;

/// Reads the schedule of a new policy.
pub(crate) fn read_schedule(
    session: &mut Session,
    arguments: &Arguments,
    policy: Policy,
    default_ms: u64,
) -> Result<Schedule, Error> {
    let (every_ms, months) = read_interval(arguments)?.unwrap_or((default_ms, 0));
    let mut schedule = Schedule::new(every_ms, arguments.timestamp("initial_start")?.map(to_ms));
    schedule.options.months = months;
    schedule.options.timezone = match read_timezone(arguments) {
        // Released versions accept any zone for these policies.
        Err(error) if matches!(policy, Policy::Retention { .. } | Policy::Compression { .. }) => {
            session.notice(
                "WARNING",
                INVALID_PARAMETER_VALUE,
                format!("{}; the schedule uses UTC", error.message),
            );
            None
        }
        zone => zone?,
    };
    let needed = ClusterVersion::TIMESCALE_API;
    if schedule.follows_calendar()
        && session.engine.catalog.image().catalog.cluster_version() < needed
    {
        let message = format!(
            "the schedule uses UTC and months of 30 days, because calendars need cluster version {needed}"
        );
        session.notice("WARNING", "01000", message);
        return Ok(Schedule::new(every_ms, schedule.from_ms));
    }
    Ok(schedule)
}

/// Reads `schedule_interval`: its nominal length in milliseconds, and the calendar months in it.
pub(super) fn read_interval(arguments: &Arguments) -> Result<Option<(u64, i32)>, Error> {
    let Some(interval) = read_span(arguments, "schedule_interval")? else { return Ok(None) };
    let every_ms = length_ms(interval).filter(|every_ms| *every_ms > 0);
    let every_ms = every_ms.ok_or_else(|| invalid_value("schedule interval must be positive"))?;
    Ok(Some((every_ms, interval.months.clamp(0, MONTHS_MAX))))
}

/// Reads and checks `timezone`.
pub(super) fn read_timezone(arguments: &Arguments) -> Result<Option<String>, Error> {
    let name = arguments.text("timezone")?;
    name.as_deref().map(Zone::find).transpose()?;
    Ok(name)
}

/// Reads an argument of type `interval`.
pub(crate) fn read_span(arguments: &Arguments, name: &str) -> Result<Option<Span>, Error> {
    Ok(arguments.interval(name)?.map(|interval| to_span(interval.into())))
}

pub(super) const fn to_span(Interval { months, days, micros }: Interval) -> Span {
    Span { months, days, micros }
}

/// Returns the nominal length of an interval; `None` if it is negative.
pub(super) fn length_ms(interval: Span) -> Option<u64> {
    u64::try_from(interval.nominal_micros().div_euclid(1000).min(NEVER_MS.into())).ok()
}

/// Converts a timestamp to a time of the catalog. One before 1970 has passed like any other.
pub(super) fn to_ms(micros: i64) -> u64 {
    if micros == i64::MAX { NEVER_MS } else { (micros / 1000).max(0).unsigned_abs() }
}

/// Returns the time by this node's clock.
pub(super) fn clock_ms() -> u64 {
    to_ms(Utc::now().timestamp_micros())
}

/// Returns the start that follows a run which ends at `now_ms`.
pub(super) fn next_regular_start(job: &Job, now_ms: u64) -> Result<u64, Error> {
    let origin_ms = match job.schedule.options.is_drifting {
        true => now_ms,
        false => job.schedule.from_ms.unwrap_or(job.next_ms),
    };
    step_past(&job.schedule, origin_ms, now_ms)
}

/// Returns the next start of a job whose schedule has changed.
pub(super) fn start_after_change(job: &Job, now_ms: u64) -> Result<u64, Error> {
    let schedule = &job.schedule;
    match (schedule.from_ms, job.last_ms) {
        (Some(from_ms), _) if from_ms > now_ms || !schedule.options.is_drifting => {
            step_past(schedule, from_ms, now_ms)
        }
        (_, Some(last_ms)) => step_past(schedule, last_ms, last_ms),
        (_, None) => Ok(now_ms),
    }
}

/// Returns the first time after `now_ms` that is a whole number of intervals after `origin_ms`. Each start counts from
/// the origin, so that a short month or a skipped hour does not shift those after it.
fn step_past(schedule: &Schedule, origin_ms: u64, now_ms: u64) -> Result<u64, Error> {
    let zone = schedule.options.timezone.as_deref().map_or(Ok(Zone::UTC), Zone::find)?;
    let Span { months, days, micros } = schedule_interval(schedule);
    let start = |count: i64| {
        let steps = Interval {
            months: count.checked_mul(months.into())?.try_into().ok()?,
            days: count.checked_mul(days.into())?.try_into().ok()?,
            micros: count.checked_mul(micros)?,
        };
        steps.added_to_instant(to_micros(origin_ms), &mut OffsetCursor::new(zone)).ok()
    };
    let start_ms = |count| start(count).map_or(NEVER_MS, to_ms);
    if now_ms >= NEVER_MS {
        return Ok(NEVER_MS);
    }
    // Bisects between a count that has passed and one that has not.
    let mut counts = -1_i64..1;
    while start_ms(counts.end) <= now_ms {
        counts = counts.end..counts.end * 2;
    }
    while counts.end - counts.start > 1 {
        let middle = i64::midpoint(counts.start, counts.end);
        counts = if start_ms(middle) <= now_ms { middle..counts.end } else { counts.start..middle };
    }
    Ok(start_ms(counts.end))
}

#[cfg(test)]
mod tests {
    use hypertide_sql::pg_types::datetime_parse::parse_timestamptz;

    use super::*;

    #[test]
    fn starts_follow_the_calendar_of_their_zone() {
        let at = |text| to_ms(parse_timestamptz(text, Zone::UTC).unwrap());
        for (months, hours, origin, now, next) in [
            (1, 720, "2024-01-31 00:00+01", "2020-01-01", "2024-01-31 00:00+01"),
            (1, 720, "2024-01-31 00:00+01", "2024-01-31 00:00+01", "2024-02-29 00:00+01"),
            (1, 720, "2024-01-31 00:00+01", "2084-05-01", "2084-05-31 00:00+02"),
            (0, 24, "2024-01-01 02:30+01", "2024-03-30 12:00", "2024-03-31 03:30+02"),
            (0, 24, "2024-01-01 02:30+01", "2024-03-31 12:00", "2024-04-01 02:30+02"),
            (0, 1, "2024-01-01 00:00", "2024-10-27 00:00", "2024-10-27 01:00"),
            (1, 720, "infinity", "2024-01-01", "infinity"),
            (1, 720, "2024-01-01", "infinity", "infinity"),
        ] {
            let mut schedule = Schedule::new(hours * 3_600_000, None);
            schedule.options.months = months;
            schedule.options.timezone = Some("Europe/Berlin".to_owned());
            assert_eq!(step_past(&schedule, at(origin), at(now)).unwrap(), at(next), "{now}");
        }
    }
}
