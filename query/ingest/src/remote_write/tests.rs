//! Examples for the rules of remote write and remote read, and fuzzing.

use prost::encoding;

use super::*;
use crate::{
    remote_read::{self, ReadQuery, ReadSeries},
    tests::{LIMITS, assert_refused, assert_too_large, fuzz_decoder, print_samples},
};

const VERSION_2: &str = "application/x-protobuf; proto=io.prometheus.write.v2.Request";

/// Encodes a message with prost from `number type value` for each field.
macro_rules! message {
    ($($number:literal $kind:ident $value:expr),*) => {{
        let mut out = Vec::<u8>::new();
        $(message!(@$kind, $number, $value, &mut out);)*
        out
    }};
    (@bytes, $number:expr, $value:expr, $out:expr) => { encoding::bytes::encode($number, &Vec::<u8>::from($value), $out) };
    (@$kind:ident, $number:expr, $value:expr, $out:expr) => { encoding::$kind::encode($number, &$value, $out) };
}

fn series(labels: &str, points: Vec<u8>) -> Vec<u8> {
    let labels = labels.split(',').map(|own| own.split_once('=').unwrap());
    let labels =
        labels.flat_map(|(name, value)| message!(1 bytes message!(1 bytes name, 2 bytes value)));
    message!(1 bytes Vec::from_iter(labels.chain(points)))
}

fn sample(value: f64, time: i64) -> Vec<u8> {
    message!(2 bytes message!(1 double value, 2 int64 time))
}

fn histogram(changes: Vec<u8>) -> Vec<u8> {
    let spans = message!(11 bytes message!(1 sint32 -1, 2 uint32 3), 11 bytes message!(1 sint32 2, 2 uint32 1));
    let rest =
        message!(1 uint64 9, 3 double 2.5, 6 uint64 1, 12 bytes [4, 1, 1], 12 sint64 5, 15 int64 7);
    [spans, rest, changes].concat()
}

#[test]
fn version_1_decodes_and_survives_mutations() {
    let exemplar = message!(1 bytes message!(1 bytes "id", 2 bytes "x"), 2 double 0.5, 3 int64 4);
    let body = [
        series(
            "z=1,__name__=up,e=,a=2",
            [sample(f64::NAN, -1), sample(f64::from_bits(STALE_BITS), 2)].concat(),
        ),
        series("__name__=h", message!(4 bytes histogram(message!(4 sint32 9)), 3 bytes exemplar)),
        message!(3 bytes message!(1 int32 2, 2 bytes "up", 4 bytes "a\0", 5 bytes "u")),
    ]
    .concat();
    let batch = decode("", &body, &LIMITS).unwrap();
    let expected = [
        "up{a=2,z=1} NaN @-1000",
        "up{a=2,z=1} stale @2000",
        "h{} 2.5/9 schema 8 [] 1 [(0, 3.0), (2, 5.0)] @7000",
        "h{} 0.5 {id: x} @4000",
        "# up gauge [u] a\u{fffd}",
    ];
    assert_eq!(print_samples(&batch), expected);
    assert!(matches!(decode("", &body[..body.len() - 1], &LIMITS), Err(BodyError::Invalid(_))));
    assert!(matches!(decode(VERSION_2, &body, &LIMITS), Err(BodyError::Invalid(_))));
    assert!(matches!(
        decode("application/x-protobuf;proto=x", &body, &LIMITS),
        Err(BodyError::Unsupported(_))
    ));
    fuzz_decoder(&body, |body| decode("", body, &LIMITS).map(|own| print_samples(&own)));
}

#[test]
fn stored_hashes_and_ids_stay() {
    let batch = decode("", &series("z=1,__name__=up,e=,a=2", sample(1.0, 1)), &LIMITS).unwrap();
    assert_eq!(batch.series[0].hash, 0x6f7f_18cf_ebd5_3c34_7fe4_93c9_7395_9c5c);
    assert_eq!(batch.series[0].id as u64, 0xdd29_93c9_7395_9c5c);
}

#[test]
fn version_2_decodes_and_survives_mutations() {
    let point =
        message!(1 bytes [1, 2, 3, 4], 2 bytes message!(1 double 1.0, 2 int64 5, 3 int64 3));
    let others =
        message!(3 bytes histogram(message!(17 int64 2)), 4 bytes message!(1 bytes [4, 3]));
    let body = [
        message!(5 bytes [point, others, message!(5 bytes message!(1 int32 3, 3 uint32 3, 4 uint32 4))].concat()),
        message!(5 bytes message!(1 bytes [1, 9], 2 bytes ""), 5 bytes message!(1 bytes [1], 2 bytes "")),
        ["", "__name__", "h_sum", "a", "b"].map(|own| message!(4 bytes own)).concat(),
    ].concat();
    let batch = decode(VERSION_2, &body, &LIMITS).unwrap();
    let expected = [
        "h_sum{a=b} 1 @5000",
        "h_sum{a=b} 2.5/9 schema 0 [] 1 [(-1, 2.0), (0, 1.0), (4, 5.0)] @7000",
        "h_sum{a=b} 0 {b: a} @0",
        "# h histogram [b] a",
    ];
    assert_eq!(print_samples(&batch), expected);
    assert_eq!(
        [batch.samples[0].start_micros, batch.histograms[0].start_micros],
        [Some(3000), Some(2000)]
    );
    assert_refused(&batch.refused, 2, "symbol 9");
    fuzz_decoder(&body, |body| decode(VERSION_2, body, &LIMITS).map(|own| print_samples(&own)));
}

#[test]
fn a_bad_point_costs_only_itself() {
    let labelled = |labels: &str| series(&format!("__name__=m{labels}"), sample(1.0, 1));
    let changed = |changes| series("__name__=h", message!(4 bytes histogram(changes)));
    for (bad, cause) in [
        (series("a=1", sample(1.0, 1)), "no metric name"),
        (labelled(",a=1,b=1,a=2"), "metric \"m\": the label \"a\" occurs twice"),
        (labelled(",__name__=n"), "twice"),
        (labelled(",=1"), "no name"),
        (labelled(",a=1\0b\0c"), "NUL"),
        (labelled(&",a=1".repeat(13)), "ingest_max_labels"),
        (labelled(&"m".repeat(1000)), "ingest_max_series_bytes"),
        (series("__name__=m", sample(1.0, i64::MAX)), "ingest_max_seconds_ahead"),
        (series("__name__=m", sample(1.0, i64::MIN)), "year 1"),
        (changed(message!(1 uint64 8)), "its count is 8"),
        (changed(message!(4 sint32 i32::MIN)), "below -4"),
        (changed(message!(4 sint32 -53)), "custom bounds"),
        (changed(message!(12 sint64 1)), "more buckets"),
        (changed(message!(11 bytes message!(2 uint32 u32::MAX))), "fewer buckets"),
        (changed(message!(11 bytes message!(1 sint32 -1))), "overlap"),
        (changed(message!(8 bytes message!(2 uint32 1), 9 sint64 i64::MIN)), "negative count"),
    ] {
        let batch = decode("", &[bad, labelled("")].concat(), &LIMITS).unwrap();
        assert_refused(&batch.refused, 1, cause);
        assert_eq!(print_samples(&batch), ["m{} 1 @1000"]);
    }
}

#[test]
fn memory_is_bounded() {
    let symbols = message!(4 bytes "", 4 bytes "__name__", 4 bytes "m".repeat(900));
    let repeated = message!(5 bytes message!(1 bytes [1, 2], 2 bytes "")).repeat(2000);
    assert_too_large(decode(VERSION_2, &[symbols, repeated].concat(), &LIMITS), "memory-mib");
    assert_too_large(
        decode("", &series("__name__=m", message!(4 bytes "").repeat(9000)), &LIMITS),
        "memory-mib",
    );
    assert_too_large(
        remote_read::decode(&message!(1 bytes "").repeat(30_000), &LIMITS),
        "memory-mib",
    );
}

#[test]
fn read_requests_decode_and_survive_mutations() {
    let query =
        message!(1 int64 -1, 2 int64 9, 3 bytes message!(1 int32 2, 2 bytes "a", 3 bytes "b.*"));
    let body = message!(1 bytes query, 2 bytes [1, 0]);
    let expected =
        ReadQuery { start_ms: -1, end_ms: 9, matchers: vec![("a".into(), "=~", "b.*".into())] };
    assert_eq!(remote_read::decode(&body, &LIMITS), Ok(vec![expected]));
    assert!(remote_read::decode(&message!(2 bytes [1]), &LIMITS).is_err());
    fuzz_decoder(&body, |body| remote_read::decode(body, &LIMITS));
}

/// The result of a query has the fields of a write request.
#[test]
fn read_responses_decode_as_writes() {
    let base = StoredHistogram {
        count: 6.5,
        sum: -1.0,
        positive_indexes: vec![0, 1, 3],
        positive_counts: vec![1.0, 2.0, 0.5],
        reset_hint: 3,
        ..Default::default()
    };
    let custom =
        StoredHistogram { bucket_schema: -53, bounds: vec![1.0, 2.0, 3.0], ..base.clone() };
    let exponential = StoredHistogram {
        zero_threshold: 0.1,
        zero_count: 1.0,
        negative_indexes: vec![-4],
        negative_counts: vec![2.0],
        ..base
    };
    let series = ReadSeries {
        labels: vec![("__name__".into(), "m".into())],
        samples: vec![(-1, Some(2.0)), (2, None)],
        histograms: vec![(3, Some(custom)), (4, Some(exponential)), (5, None)],
    };
    let response = remote_read::encode(vec![vec![], vec![series.clone()]]).unwrap();
    let response = crate::body::decompress("snappy", response, &LIMITS).unwrap();
    let batch =
        decode("", repeated_bytes(&response, 1).flatten().nth(1).unwrap(), &LIMITS).unwrap();
    assert_eq!(print_samples(&batch)[..2], ["m{} 2 @-1000", "m{} stale @2000"]);
    let histograms = batch.histograms.into_iter().map(|own| (own.micros / 1000, own.value));
    assert_eq!(Vec::from_iter(histograms), series.histograms);
}
