//! Background threads that rewrite chunk files: they purge deleted rows, merge small segments, and release unused space.
//!
//! Each has its share of the chunks. It holds the write lock only to begin a rewrite and to put its result in place, so that flushes go on meanwhile. If a
//! rewrite is not possible now, because somebody else rewrites the chunk or because memory or disk space are scarce, it
//! is tried again later.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;
use xxhash_rust::xxh3::xxh3_64;

use super::{Inner, retries::Task};
use crate::compact::{self, Goal};

/// Pause between two rounds.
const TICK: Duration = Duration::from_millis(200);
/// Pause after the purge of a cold chunk until that of the next, as a multiple of its duration. A slow archive must leave time for
/// the others, and rows that have come back for leaving again.
const COLD_PAUSE_FACTOR: u32 = 4;
/// Time after which a file is copied without the old segments that a purge has left in it. People also delete rows to erase them.
pub(super) const ERASE_DELAY: Duration = Duration::from_hours(6);

/// Purges and merges chunks until the store is closed.
pub(super) fn run_background(inner: &Inner, worker: u64) {
    let mut rewrites = Rewrites { worker, ..Rewrites::default() };
    while inner.stop.wait(TICK) && inner.poison.reason().is_none() {
        rewrites.run(inner, Instant::now());
    }
}

/// State of the background rewrites.
#[derive(Debug, Default)]
pub(super) struct Rewrites {
    worker: u64,
    cold_paused_until: Option<Instant>,
    /// Chunks without segments that qualify for a merge, with their number of segments at the last attempt.
    merged: BTreeMap<ChunkId, u64>,
    /// Chunks whose files may still hold purged rows, with the time of the first such purge.
    unerased: BTreeMap<ChunkId, Instant>,
}

impl Rewrites {
    /// Purges and merges all chunks that are due.
    pub(super) fn run(&mut self, inner: &Inner, now: Instant) {
        let retries = &inner.retries;
        let worker = self.worker;
        // The ids of one node's chunks often have a common divisor.
        let is_own = |chunk: &ChunkId| {
            xxh3_64(&chunk.0.to_le_bytes()) % inner.config.workers as u64 == worker
        };
        let purged = inner.due_purges(now);
        retries.retain_due(Task::Purge, || purged.iter().copied().collect());
        for chunk in purged.into_iter().filter(is_own).take_while(|_| !inner.stop.stopped()) {
            let is_cold =
                inner.node.manifest(chunk).is_some_and(|manifest| manifest.cold.is_some());
            let began = Instant::now();
            if is_cold && self.cold_paused_until.is_some_and(|until| began < until) {
                continue;
            }
            retries.run((Task::Purge, chunk), now, || {
                compact::rewrite(inner, chunk, Goal::Purge, Duration::ZERO)?;
                if inner.file(chunk)?.is_some_and(|file| !file.header().garbage.is_empty()) {
                    self.unerased.entry(chunk).or_insert(now);
                    if !is_cold {
                        compact::shrink_wasteful(inner, chunk, Duration::ZERO)?;
                    }
                }
                Ok(())
            });
            if is_cold && began.elapsed() > TICK {
                self.cold_paused_until = Some(Instant::now() + began.elapsed() * COLD_PAUSE_FACTOR);
            }
        }
        self.erase_purged_rows(inner, now);
        let crowded = inner.replicas().crowded();
        retries.retain_due(Task::Merge, || crowded.keys().copied().collect());
        self.merged.retain(|chunk, _| crowded.contains_key(chunk));
        for (chunk, segments) in crowded.into_iter().take_while(|_| !inner.stop.stopped()) {
            if !is_own(&chunk) || self.merged.get(&chunk) == Some(&segments) {
                continue;
            }
            let succeeded = retries.run((Task::Merge, chunk), now, || {
                compact::merge(inner, chunk, Duration::ZERO)?;
                compact::shrink_wasteful(inner, chunk, Duration::ZERO)
            });
            let after = inner.replicas().report(&[chunk]).first().map(|report| report.segments);
            if succeeded && after == Some(segments) {
                self.merged.insert(chunk, segments);
            }
        }
    }

    /// Copies one file that is due, so that merges need not wait for many.
    fn erase_purged_rows(&mut self, inner: &Inner, now: Instant) {
        let is_due =
            |_: &ChunkId, since: &mut Instant| now.saturating_duration_since(*since) >= ERASE_DELAY;
        let Some((chunk, _)) = self.unerased.extract_if(.., is_due).next() else { return };
        let erased = inner.file(chunk).and_then(|file| {
            match file.is_some_and(|own| own.manifest().cold.is_none()) {
                true => compact::rewrite(inner, chunk, Goal::Shrink, Duration::ZERO),
                false => Ok(()),
            }
        });
        if let Err(error) = erased {
            tracing::warn!("cannot remove the bytes of purged rows from chunk {chunk}: {error}");
            self.unerased.insert(chunk, now);
        }
    }
}
