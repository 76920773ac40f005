//! Background scrub: verifies every chunk file once a day, at a limited rate, to find bit rot while another replica is
//! intact. It takes at most one file a second, so a round over more than 86,400 files lasts longer.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;

use super::{
    Inner, audit,
    check::{Pace, check},
};
use crate::Error;

/// Time after which a verified file is due again.
const PERIOD: Duration = Duration::from_secs(24 * 3600);
/// Pause between two looks for a file that is due.
const TICK: Duration = Duration::from_secs(1);
/// Number of files among which one look searches.
const LOOKED_FILES_MAX: usize = 256;

/// Counters of faults and of verified bytes since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    faults: AtomicU64,
    damaged_reads: AtomicU64,
    scrubbed_files: AtomicU64,
    scrubbed_bytes: AtomicU64,
}

/// Snapshot of the integrity counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IntegrityStats {
    /// Faults found by checks and by the scrub.
    pub faults: u64,
    /// Reads and writes that found corrupt bytes.
    pub damaged_reads: u64,
    /// Files verified by the scrub.
    pub scrubbed_files: u64,
    /// Bytes verified by the scrub.
    pub scrubbed_bytes: u64,
}

impl Counters {
    pub(super) fn faults(&self, count: usize) {
        self.faults.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(super) fn damaged_read(&self) {
        self.damaged_reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn stats(&self) -> IntegrityStats {
        IntegrityStats {
            faults: self.faults.load(Ordering::Relaxed),
            damaged_reads: self.damaged_reads.load(Ordering::Relaxed),
            scrubbed_files: self.scrubbed_files.load(Ordering::Relaxed),
            scrubbed_bytes: self.scrubbed_bytes.load(Ordering::Relaxed),
        }
    }
}

/// Scrubs files until the store is closed.
pub(super) fn run_background(inner: &Inner) {
    if let Err(error) = audit::verify_suspects(inner, u64::MAX) {
        tracing::warn!("cannot verify all files after a disk failure: {error}");
    }
    if inner.config.scrub_bytes_per_second == 0 {
        return;
    }
    // Start at a random chunk: a node that restarts often would otherwise never reach the last ones.
    let mut next = ChunkId(u64::from(std::process::id()).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut done: BTreeMap<ChunkId, Instant> = BTreeMap::new();
    while inner.stop.wait(TICK) && inner.poison.reason().is_none() {
        let files = inner.node.files_from(next, LOOKED_FILES_MAX);
        let is_due = |chunk: &&ChunkId| done.get(chunk).is_none_or(|at| at.elapsed() >= PERIOD);
        let due = files.iter().find(is_due).copied();
        let Some(last) = due.or(files.last().copied()) else { continue };
        if last < next {
            // Once in each round over all files.
            done.retain(|chunk, _| inner.node.manifest(*chunk).is_some());
        }
        next = ChunkId(last.0.wrapping_add(1));
        let Some(chunk) = due else { continue };
        if let Err(error) = scrub(inner, chunk) {
            tracing::warn!("cannot scrub chunk {chunk}: {error}");
        }
        done.insert(chunk, Instant::now());
    }
}

/// Verifies the file of a chunk at the configured rate.
fn scrub(inner: &Inner, chunk: ChunkId) -> Result<(), Error> {
    let rate = inner.config.scrub_bytes_per_second;
    let mut read = |bytes: u64| {
        inner.counters.scrubbed_bytes.fetch_add(bytes, Ordering::Relaxed);
        inner.stop.wait(Duration::from_micros(bytes.saturating_mul(1_000_000) / rate))
    };
    check(inner, chunk, Pace { thorough: false, read: &mut read })?;
    inner.counters.scrubbed_files.fetch_add(1, Ordering::Relaxed);
    Ok(())
}
