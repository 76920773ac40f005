//! The load of an access node: a few sums since its start, from which the console derives its history.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use chrono::{DateTime, Utc};
use hypertide_proto::process_usage::resident_bytes;
use serde::{Deserialize, Serialize};

use super::{DatabaseCounters, NodeStatistics};

/// The middle of a bucket is then within 10 % of its durations.
const BUCKETS_PER_DOUBLING: f64 = 4.0;
/// The buckets reach from a microsecond to 12 days.
const BUCKETS: usize = 160;

/// One reading of an access node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    pub started_at: DateTime<Utc>,
    pub statements: u64,
    pub rows_written: u64,
    pub latencies: LatencyCounts,
    pub memory_bytes: Option<u64>,
}

/// Counts statements by their duration, without a lock.
#[derive(Debug)]
pub(crate) struct LatencyHistogram([AtomicU64; BUCKETS]);

/// Numbers of statements by the bucket of their duration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LatencyCounts(BTreeMap<u8, u64>);

impl NodeStatistics {
    /// Reads the load. It visits the counters of all databases.
    pub fn read_load(&self, latencies: LatencyCounts) -> NodeLoad {
        let mut sum = DatabaseCounters::default();
        self.lock().databases.values().for_each(|counters| sum += *counters);
        NodeLoad {
            started_at: self.started_at,
            statements: sum.statements,
            rows_written: sum.tables.inserted + sum.tables.updated + sum.tables.deleted,
            latencies,
            memory_bytes: resident_bytes(),
        }
    }
}

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; BUCKETS])
    }
}

impl LatencyHistogram {
    pub(crate) fn record(&self, took: Duration) {
        let bucket = ((took.as_secs_f64() * 1e6).log2() * BUCKETS_PER_DOUBLING) as usize;
        let [.., longest] = &self.0;
        self.0.get(bucket).unwrap_or(longest).fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn counts(&self) -> LatencyCounts {
        let counts = self.0.iter().map(|count| count.load(Ordering::Relaxed));
        LatencyCounts((0..).zip(counts).filter(|(_, count)| *count > 0).collect())
    }
}

impl LatencyCounts {
    /// Adds the statements between two readings of one histogram.
    pub fn add_between(&mut self, before: &Self, after: &Self) {
        for (bucket, count) in &after.0 {
            *self.0.entry(*bucket).or_default() +=
                count.saturating_sub(*before.0.get(bucket).unwrap_or(&0));
        }
    }

    /// Returns the duration that this percentage of the statements did not exceed; `None` without statements.
    pub fn percentile_ms(&self, percent: u64) -> Option<f32> {
        let rank = (self.0.values().sum::<u64>() * percent).div_ceil(100).max(1);
        let mut seen = 0;
        let (bucket, _) = self.0.iter().find(|(_, count)| {
            seen += **count;
            seen >= rank
        })?;
        Some((((f64::from(*bucket) + 0.5) / BUCKETS_PER_DOUBLING).exp2() / 1000.0) as f32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_between_two_readings_are_within_a_tenth() {
        let histogram = LatencyHistogram::default();
        histogram.record(Duration::ZERO);
        histogram.record(Duration::MAX);
        let before = histogram.counts();
        let mut counts = LatencyCounts::default();
        counts.add_between(&before, &before);
        assert_eq!(counts.percentile_ms(50), None);
        (1..=100).for_each(|ms| histogram.record(Duration::from_millis(ms)));
        counts.add_between(&before, &histogram.counts());
        for percent in 1..=100 {
            let found = counts.percentile_ms(percent).unwrap();
            assert!((found / percent as f32 - 1.0).abs() < 0.1, "{percent}: {found}");
        }
    }
}
