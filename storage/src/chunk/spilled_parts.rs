//! Parts whose rows may be in a file instead of the memory (`store/spill.rs`).

use std::{collections::BTreeMap, sync::Arc};

use arrow::array::RecordBatch;
use hypertide_proto::ids::ChunkId;

use super::{Commit, FlushPlan, Replicas, Rows};
use crate::{Error, store::spill::SpilledRows};

impl Rows {
    /// Returns false for a tombstone.
    pub(crate) fn has_rows(&self) -> bool {
        !self.batches.is_empty() || self.spilled.is_some()
    }

    pub(super) fn count(&self) -> u64 {
        let in_memory = self.batches.iter().map(|batch| batch.num_rows() as u64);
        in_memory.chain(self.spilled.iter().map(SpilledRows::count)).sum()
    }

    /// Returns the rows, wherever they are. Blocking.
    pub(crate) fn read_batches(&self) -> Result<Vec<RecordBatch>, Error> {
        match &self.spilled {
            Some(spilled) => Ok(vec![spilled.read()?]),
            None => Ok(self.batches.clone()),
        }
    }

    /// Returns the part with other rows, for which the memory of the original parts stays charged.
    pub(crate) fn with_batches(&self, batches: Vec<RecordBatch>) -> Arc<Self> {
        Arc::new(Self { batches, ..self.emptied() })
    }

    pub(super) fn with_spilled(&self, spilled: SpilledRows) -> Arc<Self> {
        Arc::new(Self { spilled: Some(spilled), ..self.emptied() })
    }

    fn emptied(&self) -> Self {
        Self {
            batches: Vec::new(),
            spilled: None,
            tombstone: None,
            charge: Arc::clone(&self.charge),
            index: Default::default(),
            ..*self
        }
    }
}

impl FlushPlan {
    pub(crate) fn has_spilled(&self) -> bool {
        self.commits.iter().any(|commit| commit.spilled_bytes > 0)
    }
}

impl Commit {
    /// Returns the encoded size of its spilled parts.
    pub(crate) fn spill_file_bytes(&self) -> u64 {
        self.parts.iter().filter(|part| part.spilled.is_some()).map(|part| part.journal_bytes).sum()
    }
}

impl Replicas {
    /// Returns the memory that the parts of all pending transactions take.
    pub(crate) fn all_pending_bytes(&self) -> usize {
        self.pending.keys().map(|txn| self.pending_bytes(*txn)).sum()
    }

    /// Returns true if the next flush of a chunk has to read spilled parts.
    pub(crate) fn flushes_spilled(&self, chunk: ChunkId) -> bool {
        self.chunks.get(&chunk).is_some_and(|replica| {
            replica
                .commits
                .range(..=replica.applied.csn)
                .any(|(_, commit)| commit.spilled_bytes > 0)
        })
    }

    /// Returns true if one commit that awaits its flush has spilled more than `bytes` of rows, in all chunks together.
    pub(crate) fn has_spilled_commit(&self, bytes: usize) -> bool {
        let mut sums = BTreeMap::new();
        let commits = self.chunks.active().flat_map(|(_, replica)| replica.commits.values());
        commits.filter(|commit| commit.spilled_bytes > 0).any(|commit| {
            let sum = sums.entry(commit.csn).or_insert(0);
            *sum += commit.spilled_bytes;
            *sum > bytes
        })
    }
}
