//! A day of the cluster's rates, latency and memory, in rings of fixed length.
//!
//! Every access node keeps the whole history, so that it outlives the node that was in trouble. A round costs one small
//! question to each access node; the memory of data nodes comes with their heartbeats.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use hypertide_meta::catalog::Catalog;
use hypertide_proto::ids::{AccessId, NodeId};
use hypertide_runtime::statistics::node_load::{LatencyCounts, NodeLoad};
use serde::Deserialize;
use serde_json::{Value, json};

/// Time between two readings.
pub(super) const ROUND: Duration = Duration::from_secs(10);
/// Length of a ring: an hour of rounds.
const SAMPLES_KEPT: usize = 360;

/// The history at one access node.
#[derive(Debug, Default)]
pub(super) struct LoadHistory {
    last: Option<ClusterLoad>,
    hour: SampleRing<1>,
    day: SampleRing<24>,
}

/// The time that a chart covers.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum HistorySpan {
    Hour,
    Day,
}

/// One reading of the nodes that answer.
#[derive(Debug, Default)]
pub(super) struct ClusterLoad {
    /// Milliseconds since the Unix epoch.
    pub(super) at_ms: i64,
    /// The same moment by the monotonic clock.
    pub(super) uptime: Duration,
    pub(super) access: BTreeMap<AccessId, NodeLoad>,
    pub(super) data_memory: Vec<(NodeId, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MeasuredNode {
    Access(AccessId),
    Data(NodeId),
}

/// Samples of `ROUNDS` rounds each, oldest first. The last one may have fewer so far.
#[derive(Debug, Default)]
struct SampleRing<const ROUNDS: u32> {
    samples: VecDeque<LoadSample>,
    /// The durations behind the last sample.
    latencies: LatencyCounts,
}

#[derive(Debug, Default)]
struct LoadSample {
    end_ms: i64,
    rounds: u32,
    length: Duration,
    statements: u64,
    rows_written: u64,
    median_ms: Option<f32>,
    p99_ms: Option<f32>,
    /// The greatest reading of each node.
    memory_bytes: BTreeMap<MeasuredNode, u64>,
}

impl LoadHistory {
    pub(super) fn add(&mut self, load: ClusterLoad) {
        if let Some(before) = &self.last {
            self.hour.add_round(before, &load);
            self.day.add_round(before, &load);
        }
        self.last = Some(load);
    }

    /// Returns the samples of a span. Only a role that `monitors` gets the memory of the nodes.
    pub(super) fn describe(&self, span: HistorySpan, catalog: &Catalog, monitors: bool) -> Value {
        let samples = match span {
            HistorySpan::Hour => &self.hour.samples,
            HistorySpan::Day => &self.day.samples,
        };
        let name_of = |node: &MeasuredNode| match node {
            MeasuredNode::Access(id) => Some(id.to_string()),
            MeasuredNode::Data(id) => catalog.data_node(*id).map(|node| node.name.clone()),
        };
        let describe = |sample: &LoadSample| {
            let memory = sample
                .memory_bytes
                .iter()
                .filter_map(|(node, bytes)| Some((name_of(node)?, *bytes)));
            json!({
                "time": sample.end_ms,
                "statements": sample.statements as f64 / sample.length.as_secs_f64(),
                "rows": sample.rows_written as f64 / sample.length.as_secs_f64(),
                "median": sample.median_ms,
                "p99": sample.p99_ms,
                "memory": monitors.then(|| memory.collect::<Value>()),
            })
        };
        samples.iter().map(describe).collect()
    }
}

impl<const ROUNDS: u32> SampleRing<ROUNDS> {
    fn add_round(&mut self, before: &ClusterLoad, after: &ClusterLoad) {
        if self.samples.back().is_none_or(|last| last.rounds == ROUNDS) {
            if self.samples.len() == SAMPLES_KEPT {
                self.samples.pop_front();
            }
            self.samples.push_back(LoadSample::default());
            self.latencies = LatencyCounts::default();
        }
        let sample = self.samples.back_mut().expect("a sample is open");
        sample.end_ms = after.at_ms;
        sample.rounds += 1;
        sample.length += after.uptime - before.uptime;
        for (node, new) in &after.access {
            // A node that was silent or has restarted counts from its next round on. `pg_stat_reset` lowers the sums.
            if let Some(old) =
                before.access.get(node).filter(|old| old.started_at == new.started_at)
            {
                sample.statements += new.statements.saturating_sub(old.statements);
                sample.rows_written += new.rows_written.saturating_sub(old.rows_written);
                self.latencies.add_between(&old.latencies, &new.latencies);
            }
        }
        sample.median_ms = self.latencies.percentile_ms(50);
        sample.p99_ms = self.latencies.percentile_ms(99);
        for (node, bytes) in after.memory_bytes() {
            let peak = sample.memory_bytes.entry(node).or_default();
            *peak = bytes.max(*peak);
        }
    }
}

impl ClusterLoad {
    fn memory_bytes(&self) -> impl Iterator<Item = (MeasuredNode, u64)> {
        let access = self
            .access
            .iter()
            .filter_map(|(id, load)| Some((MeasuredNode::Access(*id), load.memory_bytes?)));
        access.chain(self.data_memory.iter().map(|(id, bytes)| (MeasuredNode::Data(*id), *bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the reading of a node that runs 5 statements a second, and whose memory peaks once in 24 rounds.
    fn reading(round: u32) -> ClusterLoad {
        let load = NodeLoad {
            statements: 50 * u64::from(round),
            memory_bytes: Some(u64::from(round % 24)),
            ..NodeLoad::default()
        };
        ClusterLoad {
            uptime: ROUND * round,
            access: [(AccessId(1), load)].into(),
            ..ClusterLoad::default()
        }
    }

    #[test]
    fn the_rings_keep_an_hour_and_a_day() {
        let mut history = LoadHistory::default();
        (0..=3 * 8640).for_each(|round| history.add(reading(round)));
        for (samples, hours) in [(&history.hour.samples, 1), (&history.day.samples, 24)] {
            assert_eq!(
                samples.iter().map(|sample| sample.length.as_secs()).sum::<u64>(),
                hours * 3600
            );
        }
        let shown = history.describe(HistorySpan::Day, &Catalog::default(), true);
        assert_eq!(shown.pointer("/0/statements"), Some(&json!(5.0)));
        assert_eq!(shown.pointer("/0/memory/a1"), Some(&json!(23)));
    }

    #[test]
    fn a_returning_node_causes_no_spike() {
        let mut history = LoadHistory::default();
        for load in [
            reading(0),
            ClusterLoad { access: BTreeMap::new(), ..reading(1) },
            reading(2),
            reading(3),
        ] {
            history.add(load);
        }
        let counts: Vec<u64> =
            history.hour.samples.iter().map(|sample| sample.statements).collect();
        assert_eq!(counts, [0, 0, 50]);
    }
}
