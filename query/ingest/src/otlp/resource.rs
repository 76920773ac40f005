//! The translation of a resource: its labels `job` and `instance`, its metrics, and `target_info`.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{attributes::AttributeList, data_point::DataPoint, metric::MetricFamily};
use crate::{
    BodyError,
    protobuf::{pick_fields, repeated_bytes},
    samples::builder::{RawLabel, SampleBuilder, SampleTime},
};

const TARGET_INFO: &[u8] = b"target_info";

/// Adds a `ResourceMetrics` message.
pub(super) fn add_resource(message: &[u8], out: &mut SampleBuilder) -> Result<(), BodyError> {
    let [resource] = pick_fields(message, [1])?;
    let mut attributes = AttributeList::read(resource.bytes()?, 1, out.budget)?;
    let [job, instance] = take_identity(&mut attributes);
    let target: [RawLabel; 2] = [(b"job", &job), (b"instance", &instance)];
    let mut newest = None;
    for scope in repeated_bytes(message, 2) {
        for metric in repeated_bytes(scope?, 2) {
            newest = newest.max(add_metric(metric?, target, out)?);
        }
    }
    let Some(newest) = newest.filter(|_| !attributes.pairs.is_empty()) else { return Ok(()) };
    out.add_or_refuse(0, TARGET_INFO, |out| {
        let series =
            out.add_series(TARGET_INFO, &mut attributes.rename_keys().to_labels(&target))?;
        out.add_metadata(TARGET_INFO, "gauge", b"", b"Target metadata")?;
        out.add_float(series, SampleTime::new(newest, 0, out.limits)?, Some(1.0))
    })
}

/// Removes the attributes that identify a service, and returns `job` and `instance`.
fn take_identity(attributes: &mut AttributeList) -> [Vec<u8>; 2] {
    let mut instance = attributes.remove("service.instance.id").into_owned();
    if instance.is_empty() && !attributes.pairs.is_empty() {
        // Tables store this hash, so it must not change.
        let texts = attributes.pairs.iter().flat_map(|(key, value)| [key, value]);
        let hash = texts.fold(0, |seed, text| xxh3_64_with_seed(text, seed));
        instance = format!("{hash:016x}").into_bytes();
    }
    let namespace = attributes.remove("service.namespace");
    let mut job = attributes.remove("service.name").into_owned();
    if !namespace.is_empty() && !job.is_empty() {
        job = [&*namespace, b"/", &job].concat();
    }
    [job, instance]
}

/// Adds a `Metric` message, and returns the newest time of its accepted points.
fn add_metric(
    message: &[u8],
    target: [RawLabel; 2],
    out: &mut SampleBuilder,
) -> Result<Option<i64>, BodyError> {
    let [name, help, unit] = pick_fields(message, [1, 2, 3])?;
    let name = name.bytes()?;
    let data = MetricFamily::find_data(message)?;
    let points = || data.into_iter().flat_map(|(_, data)| repeated_bytes(data, 1));
    let mut newest = None;
    let count = if data.is_some() { points().count() as u64 } else { 1 };
    out.add_or_refuse(count, name, |out| {
        let family = MetricFamily::read(name, unit.bytes()?, data, out)?;
        for point in points() {
            out.add_or_refuse(1, name, |out| {
                let point = DataPoint::read(point?, &family, target, out)?;
                point.add_samples(out).map(|()| newest = newest.max(Some(point.time.micros)))
            })?;
        }
        if newest.is_some() {
            out.add_metadata(
                family.name.as_bytes(),
                family.kind,
                family.unit.as_bytes(),
                help.bytes()?,
            )?;
        }
        Ok(())
    })?;
    Ok(newest)
}
