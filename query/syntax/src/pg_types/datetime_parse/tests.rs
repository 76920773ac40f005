//! Tests: Texts of dates and times, with answers of PostgreSQL.

use proptest::prelude::*;

use super::*;
use crate::{
    Error,
    pg_types::{pg_type::PgType, text_output},
    recorded::assert_answers,
};

proptest! {
    #[test]
    fn what_is_written_is_read(micros in TIMESTAMP_MIN..TIMESTAMP_END, hours in -12i32..13) {
        let zone = Zone::Fixed(hours * 3600);
        let mut out = Vec::new();
        text_output::write_timestamp(micros, Some(zone), &mut out);
        let written = String::from_utf8(out).expect("it is ASCII");
        prop_assert_eq!(parse_timestamptz(&written, Zone::UTC), Ok(micros), "{}", written);
    }

    /// The fast path and the general parser give the same result.
    #[test]
    fn usual_forms_mean_what_all_forms_do(
        text in "[0-9]{4}-[01][0-9]-[0-3][0-9][ T][0-2][0-9]:[0-6][0-9]:[0-6][0-9]([.][0-9]{1,7})?(Z|[+]00(:?00)?)?",
    ) {
        let paris = Zone::parse("Europe/Paris").expect("it exists");
        prop_assert_eq!(
            parse_timestamptz(&text, paris),
            parse_any_timestamptz(&text, paris.into())
        );
        prop_assert_eq!(parse_timestamp(&text, paris), parse_any_timestamp(&text, paris.into()));
    }

    #[test]
    fn no_text_panics(text in "\\PC{0,24}") {
        let _ = parse_timestamptz(&text, Zone::UTC);
        let _ = parse_date(&text, Zone::UTC);
        let _ = parse_timetz(&text, Zone::UTC);
    }

    #[test]
    fn no_near_text_panics(
        text in "([0-9]{1,9}|[A-Z]{1,4}) ?[-/:. ]?[0-9]{1,3}[-/: T][0-9:.+ -]{0,16}[A-Za-z/]{0,8}[0-9.+-]{0,3}",
    ) {
        let _ = parse_timestamptz(&text, Zone::UTC);
        let _ = parse_timetz(&text, Zone::UTC);
    }
}

/// Parses a value of a type and returns its text.
fn read(zone: &str, type_name: &str, text: &str) -> Result<Option<String>, Error> {
    let zone = Zone::parse(zone).expect("a zone");
    let pg_type = match type_name {
        "date" => PgType::DATE,
        "time" => PgType::TIME,
        "timetz" => PgType::TIMETZ,
        "timestamp" => PgType::TIMESTAMP,
        _ => PgType::TIMESTAMPTZ,
    };
    let mut out = Vec::new();
    let parsed = match pg_type {
        PgType::DATE => parse_date(text, zone).map(|days| text_output::write_date(days, &mut out)),
        PgType::TIME => parse_time(text, zone).map(|time| text_output::write_time(time, &mut out)),
        PgType::TIMETZ => parse_timetz(text, zone)
            .map(|(time, offset)| text_output::write_timetz(time, offset, &mut out)),
        PgType::TIMESTAMP => parse_timestamp(text, zone)
            .map(|time| text_output::write_timestamp(time, None, &mut out)),
        _ => parse_timestamptz(text, zone)
            .map(|time| text_output::write_timestamp(time, Some(zone), &mut out)),
    };
    parsed.map_err(|fault| fault.error(text, &pg_type.arrow_type(None)))?;
    Ok(Some(String::from_utf8(out).expect("it is ASCII")))
}

#[test]
fn texts_are_read_as_by_postgresql() {
    assert_answers(include_str!("tests/inputs.tsv"), |question| match question {
        [zone, type_name, text] => read(zone, type_name, text),
        _ => panic!("{question:?}"),
    });
}

/// 2024-07-04 23:30 in UTC, which is the next day in Berlin.
#[test]
fn now_is_the_start_of_the_transaction() {
    let now = parse_timestamptz("2024-07-04 23:30:00.5+00", Zone::UTC).expect("a time");
    let session =
        SessionTime { now: Some(now), ..Zone::parse("Europe/Berlin").expect("a zone").into() };
    assert_eq!(parse_timestamptz("now", session), Ok(now));
    let local = |text| parse_timestamp(text, Zone::UTC);
    assert_eq!(parse_timestamp("now", session), local("2024-07-05 01:30:00.5"));
    assert_eq!(parse_timestamp("yesterday 10:00", session), local("2024-07-04 10:00"));
    assert_eq!(parse_date("today", session), parse_date("2024-07-05", Zone::UTC));
    assert_eq!(parse_date("tomorrow", session), parse_date("2024-07-06", Zone::UTC));
    assert_eq!(parse_time("now", session), parse_time("01:30:00.5", Zone::UTC));
    assert_eq!(parse_timetz("10:00", session), parse_timetz("10:00+02", Zone::UTC));
}
