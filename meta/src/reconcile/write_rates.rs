//! Write rates of the chunks that receive rows, as the leader measures them from the catalog.
//!
//! A measurement visits only the chunks that changed in the last minute. The rates are averages over about half a
//! minute: clients write in bursts, and chunks must not be moved after each of them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;
use imbl::ordmap::DiffItem;

use crate::catalog::Catalog;

/// Time after the last commit during which a chunk counts as hot.
const HOT_FOR: Duration = Duration::from_secs(60);
/// Number of measurements over which a rate is averaged.
const AVERAGED: u64 = 16;
/// Number of measurements in which a chunk must grow before its rows count. A single load is no rate.
const IGNORED_GROWTHS: u8 = 3;

/// The write rates.
#[derive(Debug, Default)]
pub(super) struct WriteRates {
    chunks: BTreeMap<ChunkId, WriteRate>,
    /// The catalog at the last measurement, and its time.
    last: Option<(Catalog, Instant)>,
}

#[derive(Clone, Copy, Debug)]
struct WriteRate {
    /// Rows per 1,000 seconds, so that slow chunks differ, too.
    rate: u64,
    /// Time at which the chunk last grew.
    grown: Instant,
    /// Number of measurements in which it grew.
    growths: u8,
}

impl WriteRates {
    /// Measures the growth of all chunks. Chunks that exist at the first measurement are cold until they grow.
    pub(super) fn measure(&mut self, catalog: &Catalog, now: Instant) {
        let Some((before, since)) = self.last.replace((catalog.clone(), now)) else { return };
        let millis = u64::try_from(now.duration_since(since).as_millis()).unwrap_or(u64::MAX);
        self.chunks.values_mut().for_each(|chunk| chunk.rate -= chunk.rate / AVERAGED);
        for item in before.chunks.diff(&catalog.chunks) {
            let (chunk, before) = match item {
                DiffItem::Add(_, chunk) => (chunk, 0),
                DiffItem::Update { old: (_, old), new: (_, new) } => (new, old.rows),
                DiffItem::Remove(id, _) => {
                    self.chunks.remove(id);
                    continue;
                }
            };
            let rows = chunk.rows.saturating_sub(before);
            if rows > 0 {
                self.add(chunk.id, rows.saturating_mul(1_000_000) / millis.max(1), now);
            }
        }
        self.chunks.retain(|_, chunk| now.duration_since(chunk.grown) < HOT_FOR);
    }

    fn add(&mut self, id: ChunkId, rate: u64, now: Instant) {
        let chunk = self.chunks.entry(id).or_insert(WriteRate { rate: 1, grown: now, growths: 0 });
        chunk.grown = now;
        chunk.growths = chunk.growths.saturating_add(1);
        if chunk.growths > IGNORED_GROWTHS {
            chunk.rate += rate / AVERAGED;
        }
    }

    /// Returns the rates of the chunks that receive rows.
    pub(super) fn hot(&self) -> BTreeMap<ChunkId, u64> {
        self.chunks.iter().map(|(id, chunk)| (*id, chunk.rate)).collect()
    }
}
