//! Support for the tests of all decoders, and the tests of decompression.

use std::io::Write;

use proptest::{
    collection::vec,
    prelude::any,
    sample::Index,
    test_runner::{Config, RngSeed, TestRunner},
};

use crate::{BodyError, IngestLimits, RefusedPoints, body::decompress, samples::SampleBatch};

pub(crate) const LIMITS: IngestLimits = IngestLimits {
    body_bytes: 1 << 16,
    decoded_bytes: 1 << 20,
    labels: 12,
    series_bytes: 1000,
    latest_micros: 2_000_000_000_000_000,
};

/// Checks the invariants of a batch, and prints a line for each point.
pub(crate) fn print_samples(batch: &SampleBatch) -> Vec<String> {
    assert!(batch.memory_bytes() <= LIMITS.decoded_bytes);
    let mut used = vec![false; batch.series.len()];
    let mut lines = Vec::new();
    let mut print = |series: u32, micros, value: Option<String>| {
        used[series as usize] = true;
        let entry = &batch.series[series as usize];
        assert!(
            batch.labels(entry).is_sorted_by(|a, b| a.0 < b.0) && micros <= LIMITS.latest_micros
        );
        let labels =
            Vec::from_iter(batch.labels(entry).map(|(name, value)| format!("{name}={value}")));
        let value = value.unwrap_or("stale".into());
        lines.push(format!("{}{{{}}} {value} @{micros}", batch.metric(entry), labels.join(",")));
    };
    for own in &batch.samples {
        print(own.series, own.micros, own.value.map(|value| value.to_string()));
    }
    for sample in &batch.histograms {
        let value = sample.value.as_ref().map(|own| {
            assert!(own.positive_indexes.is_sorted_by(|a, b| a < b));
            let positive = Vec::from_iter(own.positive_indexes.iter().zip(&own.positive_counts));
            let negative = Vec::from_iter(own.negative_indexes.iter().zip(&own.negative_counts));
            format!(
                "{}/{} schema {} {negative:?} {} {positive:?}",
                own.sum, own.count, own.bucket_schema, own.zero_count
            )
        });
        print(sample.series, sample.micros, value);
    }
    for own in &batch.exemplars {
        print(
            own.series,
            own.micros,
            Some(format!("{} {:?}", own.value, own.labels).replace('"', "")),
        );
    }
    assert!(!used.contains(&false));
    lines.extend(
        batch
            .metadata
            .iter()
            .map(|own| format!("# {} {} [{}] {}", own.metric, own.kind, own.unit, own.help)),
    );
    assert!(!lines.concat().contains('\0'));
    lines
}

#[track_caller]
pub(crate) fn assert_refused(refused: &RefusedPoints, count: u64, cause: &str) {
    assert!(refused.count == count && refused.describe().contains(cause), "{cause}: {refused:?}");
}

#[track_caller]
pub(crate) fn assert_too_large<T>(result: Result<T, BodyError>, setting: &str) {
    let error = result.err();
    assert!(
        matches!(&error, Some(BodyError::TooLarge(text)) if text.contains(setting)),
        "{error:?}"
    );
}

/// Decodes mutations of a valid body, of which some must still decode.
pub(crate) fn fuzz_decoder<T>(valid: &[u8], decode: impl Fn(&[u8]) -> Result<T, BodyError>) {
    let config = Config {
        cases: 1500,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    };
    let decoded = std::cell::Cell::new(0);
    let edits = vec((0..8, any::<Index>(), any::<Index>(), any::<u8>()), 1..4);
    let result = TestRunner::new(config).run(&edits, |edits| {
        let mut body = valid.to_vec();
        for (kind, at, from, byte) in edits {
            let at = at.index(body.len());
            match kind {
                0 => body.truncate(at + 1),
                1 => drop(
                    body.splice(at..=at, valid[from.index(valid.len())..].iter().take(9).copied()),
                ),
                2 => body.insert(at, *from.get(valid)),
                3 => body[at] = byte,
                4 => body[at] = *from.get(valid),
                5 => body[at] = *from.get(b"\0\x7f\xff\"\\\n"),
                _ => body[at] ^= 1 << (byte % 8),
            }
        }
        decoded.set(decoded.get() + u32::from(decode(&body).is_ok()));
        Ok(())
    });
    result.unwrap();
    assert!(decoded.get() > 0);
}

fn compress(plain: &[u8]) -> [(&'static str, Vec<u8>); 4] {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(plain).unwrap();
    [
        ("identity", plain.to_vec()),
        ("GZIP", gzip.finish().unwrap()),
        ("zstd", zstd::encode_all(plain, 1).unwrap()),
        ("snappy", snap::raw::Encoder::new().compress_vec(plain).unwrap()),
    ]
}

#[test]
fn bodies_decompress_up_to_the_limit() {
    let plain = vec![7; LIMITS.body_bytes];
    for (encoding, body) in compress(&plain) {
        let cut = decompress(encoding, body[..body.len() - 1].to_vec(), &LIMITS);
        assert!(encoding == "identity" || matches!(cut, Err(BodyError::Invalid(_))), "{encoding}");
        assert!(decompress(encoding, body, &LIMITS).unwrap() == plain);
        assert_eq!(decompress(encoding, Vec::new(), &LIMITS), Ok(Vec::new()));
    }
    for (encoding, body) in compress(&vec![7; LIMITS.body_bytes + 1]) {
        assert_too_large(decompress(encoding, body, &LIMITS), "ingest_max_body_bytes");
    }
    assert!(matches!(decompress("br", vec![1], &LIMITS), Err(BodyError::Unsupported(_))));
}

#[test]
fn mutated_bodies_do_not_panic() {
    for (encoding, body) in compress(&b"cpu,host=a load=1\n".repeat(9)) {
        fuzz_decoder(&body, |body| decompress(encoding, body.to_vec(), &LIMITS));
    }
}
