//! Estimates the rows of a scan from its chunks and from the sample of its table.
//!
//! Ranges of a hypertable's time follow from the chunks alone, since no sample has the newest rows.

use std::{sync::Arc, time::SystemTime};

use arrow::{
    array::{ArrayRef, AsArray as _, RecordBatch},
    buffer::BooleanBuffer,
};
use datafusion::{
    physical_expr::{
        PhysicalExprRef, expressions::Column, split_conjunction, utils::collect_columns,
    },
    physical_plan::{ExecutionPlan as _, filter::FilterExec},
};
use hypertide_distributed::{ChunkScanExec, fixes_value, route::ScanChunk};
use hypertide_proto::predicate::{Term, Test, Value};
use hypertide_storage::passing;

use super::{DISTINCT_VALUES, PASSING_SHARE, PlanEstimate};
use crate::rules::push_down::{filter_and_project::needs_access_node, scan_filters::test_of};

/// Number of rows of a sample on which other conditions than those of scans are computed.
const COMPUTED_ROWS: usize = 256;

pub(crate) fn estimate_scan(scan: &ChunkScanExec) -> PlanEstimate {
    let (spec, plan) = (scan.spec(), scan.plan());
    let (times, others): (Vec<_>, Vec<_>) = spec.predicate.terms.iter().partition(|term| {
        spec.time.as_ref() == Some(&term.column) && !matches!(term.test, Test::In(_))
    });
    let chunks = || plan.fragments.iter().flat_map(|fragment| &fragment.chunks);
    let within =
        chunks().map(|chunk| chunk.rows as f64 * time_share(chunk, &times)).sum::<f64>().ceil()
            as u64;
    let rows = match &plan.profile {
        Some(profile) => profile.live_among(within) as f64 * passing_share(scan, &others),
        None => (within as f64 * passing_share(scan, &others)).min(plan.rows as f64),
    };
    // A hypertable has many rows for each series, and an ordinary table is mostly joined by its key.
    let guess = |name: &String| match spec.time.as_ref().is_some_and(|time| time != name) {
        true => DISTINCT_VALUES,
        false => within as f64,
    };
    let distinct = spec.columns.iter().map(|own| {
        match others.iter().any(|term| term.column == own.name && fixes_value(term)) {
            true => 1.0,
            false => sampled_column(scan, &own.name)
                .map_or_else(|| guess(&own.name), |(_, distinct)| distinct),
        }
    });
    PlanEstimate { rows, distinct: distinct.collect() }
}

/// Returns the share of a chunk's time up to now that lies within bounds.
fn time_share(chunk: &ScanChunk, bounds: &[&Term]) -> f64 {
    let Some(slice) = chunk.time.filter(|_| !bounds.is_empty()) else { return 1.0 };
    let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0.0, |now| now.as_micros() as f64);
    let start = slice.start() as f64;
    let end = if now > start { now.min(slice.end() as f64) } else { slice.end() as f64 };
    // Bounds outside of a chunk that is read do not cut it, or have another unit.
    let inside = |time: &i128| Some(*time as f64).filter(|time| (start..end).contains(time));
    let (from, to) = bounds.iter().fold((start, end), |(from, to), term| match &term.test {
        Test::Gt(Value::Int(time)) | Test::GtEq(Value::Int(time)) => {
            (inside(time).map_or(from, |own| own.max(from)), to)
        }
        Test::Lt(Value::Int(time)) | Test::LtEq(Value::Int(time)) => {
            (from, inside(time).map_or(to, |own| own.min(to)))
        }
        _ => (from, to),
    });
    (to - from).max(1.0) / (end - start).max(1.0)
}

/// Returns the sample of a column, unless it is empty, and the number of distinct values.
fn sampled_column<'a>(scan: &'a ChunkScanExec, name: &String) -> Option<(&'a ArrayRef, f64)> {
    let profile = scan.plan().profile.as_ref().filter(|own| own.sample.num_rows() > 0)?;
    let (at, _) = profile
        .sample
        .schema_ref()
        .column_with_name(scan.spec().stored.get(name).unwrap_or(name))?;
    Some((profile.sample.column(at), *profile.distinct.get(at)?))
}

/// Returns the share of rows that pass all terms.
fn passing_share(scan: &ChunkScanExec, terms: &[&Term]) -> f64 {
    let mut passed: Option<BooleanBuffer> = None;
    let mut share = 1.0;
    for (at, term) in terms.iter().enumerate() {
        if terms.iter().take(at).any(|earlier| earlier == term) {
            continue;
        }
        let sample = sampled_column(scan, &term.column)
            .map(|(values, distinct)| (passing(&term.test, values), distinct));
        share *= match (sample, &term.test) {
            // The sample cannot tell how rare a rare value is.
            (Some((own, distinct)), Test::In(values)) if own.true_count() <= 1 => {
                (values.len() as f64 / distinct).min(1.0 / own.len() as f64)
            }
            (Some((own, _)), _) => {
                passed =
                    Some(passed.map_or_else(|| own.values().clone(), |all| &all & own.values()));
                1.0
            }
            (None, Test::In(values)) => (values.len() as f64 / DISTINCT_VALUES).min(1.0),
            (None, Test::IsNotNull) => 1.0,
            (None, _) => PASSING_SHARE,
        };
    }
    share * passed.map_or(1.0, |own| share_of(own.count_set_bits(), own.len()))
}

fn share_of(passed: usize, rows: usize) -> f64 {
    (passed as f64).max(0.5) / rows as f64
}

/// Returns the share of its input that passes a filter.
pub(super) fn filtered_share(filter: &FilterExec) -> f64 {
    let conditions = split_conjunction(filter.predicate());
    let Some(scan) = filter.input().downcast_ref::<ChunkScanExec>() else {
        let schema = filter.input().schema();
        let keeps_most =
            |own: &&PhysicalExprRef| matches!(test_of(own, &schema), Some((_, Test::IsNotNull)));
        return if conditions.iter().all(keeps_most) { 1.0 } else { PASSING_SHARE };
    };
    let further = conditions.into_iter().filter(|own| !is_in_predicate(own, scan));
    further.map(|own| computed_share(own, scan).unwrap_or(PASSING_SHARE)).product()
}

/// Returns true if the estimate of a scan accounts for a condition above it.
fn is_in_predicate(condition: &PhysicalExprRef, scan: &ChunkScanExec) -> bool {
    let spec = scan.spec();
    let is_term =
        test_of(condition, &scan.schema()).is_some_and(|(operand, _)| operand.is::<Column>());
    collect_columns(condition).iter().all(|own| {
        (is_term || spec.time.as_deref() == Some(own.name()))
            && spec.predicate.terms.iter().any(|term| term.column == own.name())
    })
}

/// Computes a condition for the sample; `None` if that has effects or fails, which it may for rows that the query never reads.
fn computed_share(condition: &PhysicalExprRef, scan: &ChunkScanExec) -> Option<f64> {
    if needs_access_node(condition) {
        return None;
    }
    let columns = scan
        .spec()
        .columns
        .iter()
        .map(|own| sampled_column(scan, &own.name).map(|(values, _)| Arc::clone(values)));
    let sample = RecordBatch::try_new(scan.schema(), columns.collect::<Option<_>>()?).ok()?;
    let rows = sample.num_rows().min(COMPUTED_ROWS);
    let passed = condition.evaluate(&sample.slice(0, rows)).ok()?.into_array(rows).ok()?;
    Some(share_of(passed.as_boolean_opt()?.true_count(), rows))
}
