//! Scans that return random rows, for statistics.

use arrow::{
    array::{BooleanArray, RecordBatch},
    buffer::BooleanBuffer,
    compute::filter_record_batch,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Scan;
use crate::Error;

/// The probability that a block is read, and that one of its rows is returned.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct SampleShares {
    /// Of a block.
    pub blocks: f64,
    /// Of a row.
    pub rows: f64,
}

/// Makes the same choices in each scan of a chunk.
#[derive(Debug)]
pub(super) struct RowSampler {
    shares: SampleShares,
    seed: u64,
    draws: u64,
}

impl Scan {
    /// Limits a scan without an order to random rows.
    #[must_use]
    pub fn sampled(mut self, shares: SampleShares) -> Self {
        self.sampler = Some(RowSampler { shares, seed: self.request.chunk.0, draws: 0 });
        self
    }

    /// Decides about the next block, or the next rows in memory.
    pub(super) fn samples_block(&mut self) -> bool {
        self.sampler.as_mut().is_none_or(|own| own.draw(own.shares.blocks))
    }

    pub(super) fn sample_rows(&mut self, rows: RecordBatch) -> Result<RecordBatch, Error> {
        let Some(own) = &mut self.sampler else { return Ok(rows) };
        let kept = BooleanBuffer::collect_bool(rows.num_rows(), |_| own.draw(own.shares.rows));
        filter_record_batch(&rows, &BooleanArray::new(kept, None))
            .map_err(|error| Error::Invalid(format!("cannot sample rows: {error}")))
    }
}

impl RowSampler {
    fn draw(&mut self, share: f64) -> bool {
        self.draws += 1;
        xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed) as f64 <= share * u64::MAX as f64
    }
}
