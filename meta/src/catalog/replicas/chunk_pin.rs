//! Pins, which keep single chunks from following their buckets.

use std::fmt;

use hypertide_proto::ids::ChunkId;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Chunk, Outcome, apply::Step};

/// Time for which rebalancing leaves a chunk alone after an operator has moved it, in milliseconds.
const ORDERED_PIN_MS: u64 = 24 * 60 * 60 * 1000;

/// The reason why a chunk does not follow its bucket. Repairs and drains ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ChunkPin {
    /// Rebalancing moved the chunk, because moves of whole buckets could not balance the nodes.
    Balance,
    /// An operator moved the chunk.
    Ordered {
        /// Log time from which the pin counts as [`Self::Balance`], in milliseconds.
        until_ms: u64,
    },
}

impl fmt::Display for ChunkPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Balance => f.write_str("pinned"),
            Self::Ordered { until_ms } => write!(f, "pinned_until={until_ms}"),
        }
    }
}

impl Chunk {
    /// Returns true if an operator's move keeps rebalancing from moving the chunk at this log time.
    pub(crate) fn has_operator_pin(&self, now_ms: u64) -> bool {
        matches!(self.pin, Some(ChunkPin::Ordered { until_ms }) if now_ms < until_ms)
    }
}

impl Catalog {
    /// Pins or unpins chunks, except for those with an operator's pin. The outcome names the changed chunks.
    pub(crate) fn pin_chunks(&mut self, ids: &[ChunkId], pinned: bool, step: &mut Step) -> Outcome {
        let pin = pinned.then_some(ChunkPin::Balance);
        let mut changed = Vec::new();
        for id in ids {
            let changes = |chunk: &&Chunk| chunk.pin != pin && !chunk.has_operator_pin(step.at_ms);
            if let Some(chunk) = self.chunk(*id).filter(changes).cloned() {
                self.put_chunk(Chunk { pin, ..chunk }, step);
                changed.push(*id);
            }
        }
        Outcome::Changed(changed)
    }

    /// Pins a chunk that an operator moves.
    pub(super) fn pin_ordered(&mut self, chunk: Chunk, step: &mut Step) {
        let pin = ChunkPin::Ordered { until_ms: step.at_ms.saturating_add(ORDERED_PIN_MS) };
        self.put_chunk(Chunk { pin: Some(pin), ..chunk }, step);
    }
}
