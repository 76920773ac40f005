//! Tests: Date and time functions, with answers of PostgreSQL.

use std::collections::BTreeMap;

use arrow::array::ArrayRef;
use datafusion::common::ScalarValue;

use crate::{
    Error,
    functions::{Arguments, find_function},
    pg_types::{
        catalog::catalog,
        datetime_parse::{parse_date, parse_time, parse_timestamp, parse_timestamptz},
        interval::parse_interval,
        pg_type::PgType,
        text_output::{TextColumn, TextStyle, write_timestamp},
        time_zone::Zone,
    },
    recorded::{answer, assert_answers, lines},
};

/// The server has no `time_bucket`: its answers were computed with `date_bin`.
const CALLS: [&str; 3] = [
    include_str!("tests/calls.tsv"),
    include_str!("tests/templates.tsv"),
    include_str!("tests/time_buckets.tsv"),
];

/// Start of the transaction for calls that need it. In Berlin, it is the next day.
const NOW: &str = "timestamptz:2024-07-04 23:30:00+00";

/// A recorded call: the session's time zone, the kernel, its result type, and arguments such as `date:2024-01-01`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Call<'a> {
    zone: &'a str,
    kernel: &'a str,
    result: &'a str,
    arguments: &'a [String],
}

impl<'a> Call<'a> {
    fn new(question: &'a [String]) -> Self {
        let [zone, kernel, result, arguments @ ..] = question else { panic!("{question:?}") };
        Self { zone, kernel, result, arguments }
    }
}

fn pg_type(name: &str) -> PgType {
    PgType::of(catalog().type_named(name).expect(name).oid)
}

/// Reads an argument such as `int4:5`.
fn value(argument: &str, zone: Zone) -> ScalarValue {
    let (type_name, text) = argument.split_once(':').expect("a type");
    let data_type = pg_type(type_name).arrow_type(None);
    if text == "NULL" {
        return ScalarValue::try_from(&data_type).expect("a NULL");
    }
    match type_name {
        "date" => ScalarValue::Date32(Some(parse_date(text, zone).expect(text))),
        "time" => ScalarValue::Time64Microsecond(Some(parse_time(text, zone).expect(text))),
        "timestamp" => {
            ScalarValue::TimestampMicrosecond(Some(parse_timestamp(text, zone).expect(text)), None)
        }
        "timestamptz" => {
            let instant = parse_timestamptz(text, zone).expect(text);
            ScalarValue::TimestampMicrosecond(Some(instant), Some("UTC".into()))
        }
        "interval" => {
            let interval = parse_interval(text, -1).and_then(|interval| interval.to_arrow());
            ScalarValue::IntervalMonthDayNano(Some(interval.expect(text)))
        }
        "text" | "timetz" => ScalarValue::from(text),
        _ => ScalarValue::try_from_string(text.to_owned(), &data_type).expect(text),
    }
}

/// Evaluates calls of one kernel as a batch. An argument that is the same for all is a constant.
fn evaluate(calls: &[Call<'_>]) -> Result<Vec<Option<String>>, Error> {
    let Call { zone, kernel, result, arguments } = calls[0];
    let function = find_function(kernel).expect(kernel);
    let session = Zone::parse(zone).expect(zone);
    let mut arrays: Vec<(ArrayRef, bool)> = Vec::new();
    for (at, first) in arguments.iter().enumerate() {
        let constant = calls.iter().all(|call| call.arguments[at] == *first);
        let rows = if constant { &calls[..1] } else { calls };
        let values = rows.iter().map(|call| value(&call.arguments[at], session));
        arrays.push((ScalarValue::iter_to_array(values).expect("one type"), constant));
    }
    if function.zoned {
        arrays.push((ScalarValue::from(zone).to_array().expect("a text"), true));
    }
    if function.takes_now {
        arrays.push((value(NOW, Zone::UTC).to_array().expect("a time"), true));
    }
    let result = pg_type(result);
    let data_type = catalog().arrow_type(result);
    let arguments = Arguments::new(arrays, calls.len(), function.takes_null, data_type)?;
    let values = (function.kernel)(&arguments)?;
    let style = TextStyle { zone: session, ..TextStyle::default() };
    let column = TextColumn::of_type(&values, result, style);
    let text = |row| {
        let mut out = Vec::new();
        column.write(row, &mut out).then(|| String::from_utf8(out).expect("a text"))
    };
    Ok((0..calls.len()).map(text).collect())
}

#[test]
fn calls_have_the_answers_of_postgresql() {
    for recorded in CALLS {
        assert_answers(recorded, |question| {
            evaluate(&[Call::new(question)]).map(|mut answers| answers.remove(0))
        });
    }
}

/// Kernels remember zones, units and buckets from one row to the next.
#[test]
fn a_batch_has_the_answers_of_its_rows() {
    let all: Vec<Vec<String>> = CALLS.into_iter().flat_map(lines).collect();
    let mut batches: BTreeMap<_, (Vec<Call<'_>>, Vec<&str>)> = BTreeMap::new();
    for line in &all {
        let (expected, question) = line.split_last().expect("an answer");
        let call = Call::new(question);
        if expected.starts_with("ERROR") {
            continue;
        }
        let types: Vec<_> = call.arguments.iter().map(|one| one.split(':').next()).collect();
        // With all rows, and with those that share the first argument, which is then a constant.
        for first in [None, call.arguments.first()] {
            let batch = batches.entry((call.zone, call.kernel, types.clone(), first)).or_default();
            batch.0.push(call);
            batch.1.push(expected);
        }
    }
    for (calls, expected) in batches.values() {
        let answers = evaluate(calls).expect("no call fails");
        for ((call, expected), found) in calls.iter().zip(expected).zip(answers) {
            assert_eq!(answer(Ok(found)), **expected, "{call:?}");
        }
    }
}

/// Calls over times near a change of clocks: kernel and the arguments before and after the time.
const CACHED: [(&str, &[&str], &[&str]); 16] = [
    ("timestamptz_pl_interval", &[], &["interval:1 day"]),
    ("timestamptz_pl_interval", &[], &["interval:NULL"]),
    ("timestamptz_mi_interval", &[], &["interval:01:30:00"]),
    ("timestamptz_to_char", &[], &["text:YYYY-MM-DD Dy"]),
    ("timestamptz_to_char", &[], &["text:DD OF"]),
    ("timestamptz_to_char", &[], &["text:AM"]),
    ("timestamptz_to_char", &[], &["text:MI TZ"]),
    ("timestamptz_trunc", &["text:hour"], &[]),
    ("timestamptz_trunc", &["text:day"], &[]),
    ("timestamptz_trunc", &["text:week"], &[]),
    ("timestamptz_trunc_zone", &["text:month"], &["text:Australia/Lord_Howe"]),
    ("time_bucket", &["interval:00:20:00"], &[]),
    ("time_bucket", &["interval:1 mon"], &["interval:2 days"]),
    ("time_bucket_zone", &["interval:01:00:00"], &["text:Europe/Berlin", NONE, "interval:NULL"]),
    ("time_bucket_zone", &["interval:1 day"], &["text:Europe/Berlin", NONE, "interval:02:30:00"]),
    ("time_bucket_zone", &["interval:1 mon"], &["text:America/New_York", NONE, "interval:NULL"]),
];
const NONE: &str = "timestamptz:NULL";
/// Changes of clocks in the zones of the calls, and the end of a month and year.
const CHANGES: [&str; 6] = [
    "2024-03-31 01:00+00",
    "2024-10-27 01:00+00",
    "2024-03-10 07:00+00",
    "2024-11-03 06:00+00",
    "2024-04-06 15:00+00",
    "2025-01-01 00:00+00",
];

/// Kernels remember the last result and the time for which it is right. That time must end with the offset of the zone.
#[test]
fn remembered_results_end_with_their_offset() {
    const STEP: i64 = 20 * 60_000_000;
    for (change, (kernel, before, after)) in
        CHANGES.iter().flat_map(|change| CACHED.map(|call| (change, call)))
    {
        let change = parse_timestamptz(change, Zone::UTC).expect("a time");
        let arguments = |time: String| {
            let time = format!("timestamptz:{time}");
            let all = before.iter().copied().chain([time.as_str()]).chain(after.iter().copied());
            all.map(str::to_owned).collect::<Vec<_>>()
        };
        let mut rows: Vec<_> =
            (-90..90).map(|step| arguments(value_text(change + step * STEP))).collect();
        for _ in ["forwards", "backwards"] {
            let calls: Vec<Call<'_>> = rows
                .iter()
                .map(|arguments| Call {
                    zone: "Europe/Berlin",
                    kernel,
                    result: if kernel.ends_with("to_char") { "text" } else { "timestamptz" },
                    arguments,
                })
                .collect();
            let together = evaluate(&calls).expect("no call fails");
            for (call, found) in calls.iter().zip(together) {
                let alone = evaluate(&[*call]).expect("it does not fail").remove(0);
                assert_eq!(found, alone, "{call:?}");
            }
            rows.reverse();
        }
    }
}

fn value_text(instant: i64) -> String {
    let mut out = Vec::new();
    write_timestamp(instant, Some(Zone::UTC), &mut out);
    String::from_utf8(out).expect("it is ASCII")
}
