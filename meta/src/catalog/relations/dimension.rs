//! Partitioning dimensions of hypertables.

pub(in crate::catalog) mod change;

use std::fmt;

use hypertide_proto::{
    ids::{DimensionId, NodeId, TableId},
    partition,
    time::TimeRange,
};
use serde::{Deserialize, Serialize};

/// A partitioning column and the rule that slices it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dimension {
    /// Id; never reused.
    pub id: DimensionId,
    /// Name of the column.
    pub column: String,
    /// The slicing rule.
    pub rule: Rule,
}

/// The rule by which a dimension is sliced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Rule {
    /// Time slices of width `interval`, aligned to the epoch. Their unit is described in [`hypertide_proto::time`].
    Time {
        /// Width of new slices.
        interval: i64,
        /// Id of the function that returns the current time for an integer column.
        now_function: Option<TableId>,
    },
    /// Buckets of the column's hash.
    Hash {
        /// The nodes of each bucket. New chunks of bucket `i` are placed on `buckets[i]`, which has one node per
        /// replica. Only the first hash dimension has nodes.
        buckets: Vec<Vec<NodeId>>,
    },
}

impl Dimension {
    /// Returns the slice that contains `point` by the rule, before it is cut to fit between existing slices.
    #[must_use]
    pub fn slice(&self, point: i64) -> TimeRange {
        match &self.rule {
            Rule::Time { interval, .. } => TimeRange::aligned(point, *interval),
            Rule::Hash { buckets } => {
                let partitions = partitions(buckets);
                partition::bucket_range(partition::bucket(point.max(0), partitions), partitions)
            }
        }
    }

    /// Returns the nodes of the bucket that contains `hash`; none for a time dimension.
    pub(crate) fn bucket_nodes(&self, hash: i64) -> &[NodeId] {
        let Rule::Hash { buckets } = &self.rule else { return &[] };
        let bucket = partition::bucket(hash.max(0), partitions(buckets));
        buckets.get(usize::from(bucket)).map_or(&[], Vec::as_slice)
    }
}

/// Returns the number of partitions, which is at least 1 and at most [`partition::PARTITIONS_MAX`].
fn partitions(buckets: &[Vec<NodeId>]) -> u16 {
    u16::try_from(buckets.len()).unwrap_or(partition::PARTITIONS_MAX).max(1)
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}:", self.id, self.column)?;
        match &self.rule {
            Rule::Time { interval, .. } => write!(f, "time({interval})"),
            Rule::Hash { buckets } => {
                write!(f, "hash(")?;
                for (bucket, nodes) in buckets.iter().enumerate() {
                    let gap = if bucket == 0 { "" } else { " " };
                    write!(f, "{gap}{}", crate::catalog::display::list(nodes))?;
                }
                write!(f, ")")
            }
        }
    }
}
