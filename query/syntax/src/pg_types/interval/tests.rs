//! Tests: Intervals, with answers of PostgreSQL.

use super::*;
use crate::{
    Error,
    pg_types::{
        datetime_parse::{parse_timestamp, parse_timestamptz},
        text_output::write_interval,
        time_zone::Zone,
    },
    recorded::assert_answers,
};

/// Returns the modifier of a type such as `interval day to hour` or `interval(3)`.
fn modifier(type_name: &str) -> i32 {
    const FIELDS: [(&str, i32); 6] =
        [("year", 2), ("month", 1), ("day", 3), ("hour", 10), ("minute", 11), ("second", 12)];
    let declared = type_name.trim_start_matches("interval").trim();
    if declared.is_empty() {
        return -1;
    }
    if let Ok(precision) = declared.trim_matches(['(', ')']).parse::<i32>() {
        return 0x7fff << 16 | precision;
    }
    let mut ends = declared
        .split(" to ")
        .map(|name| FIELDS.iter().position(|(field, _)| *field == name).expect("a field"));
    let first = ends.next().expect("a field");
    let last = ends.next().unwrap_or(first);
    let bits = FIELDS[first..=last].iter().fold(0, |bits, (_, bit)| bits | 1 << bit);
    bits << 16 | 0xffff
}

fn read(type_name: &str, text: &str) -> Result<Option<String>, Error> {
    let Interval { months, days, micros } = parse_interval(text, modifier(type_name))?;
    let mut out = Vec::new();
    write_interval(months.into(), days.into(), micros, &mut out);
    Ok(Some(String::from_utf8(out).expect("it is ASCII")))
}

#[test]
fn texts_are_read_as_by_postgresql() {
    assert_answers(include_str!("tests/intervals.tsv"), |question| match question {
        [type_name, text] => read(type_name, text),
        _ => panic!("{question:?}"),
    });
}

#[test]
fn days_alone_may_exceed_the_range_of_timestamps() {
    let first = parse_timestamp("4713-01-01 BC", Zone::UTC).expect("it is valid");
    let days = parse_interval("107000000 days", -1).expect("an interval");
    let moved = days.added_to_timestamp(first).expect("the sum is in range");
    assert_eq!(moved, parse_timestamp("288244-01-20", Zone::UTC).expect("it is valid"));
    assert!(days.added_to_timestamp(moved).is_err());
}

/// The expected values are PostgreSQL's results.
#[test]
fn days_follow_the_clocks() {
    let zone = Zone::parse("Europe/Berlin").expect("a zone");
    let at = |text| parse_timestamptz(text, zone).expect("a time");
    for (from, interval, wanted) in [
        ("2026-03-01 00:00+01", "1 mon", "2026-04-01 00:00+02"),
        ("2026-03-28 12:00+01", "1 day", "2026-03-29 12:00+02"),
        ("2026-03-28 12:00+01", "24:00", "2026-03-29 13:00+02"),
        // This local time is skipped, and the next one repeated.
        ("2026-03-28 02:30+01", "1 day", "2026-03-29 03:30+02"),
        ("2026-10-24 02:30+02", "1 day", "2026-10-25 02:30+01"),
        ("2026-03-31 12:00+02", "-1 mons -01:00", "2026-02-28 11:00+01"),
    ] {
        let interval = parse_interval(interval, -1).expect("an interval");
        let moved = interval.added_to_instant(at(from), &mut OffsetCursor::new(zone));
        assert_eq!(moved, Ok(at(wanted)), "{from}");
    }
}

#[test]
fn arrow_holds_292_years_of_hours() {
    let interval = parse_interval("2562047:47:16", -1).expect("an interval");
    assert_eq!(interval.to_arrow().map(Interval::from), Ok(interval));
    let error = parse_interval("2562048:00", -1).and_then(Interval::to_arrow);
    assert_eq!(error.expect_err("it is too long").state.0, "22008");
}
