//! Background thread that rewrites chunk files: purges deleted rows, merges small segments, and releases unused space.
//!
//! It holds the write lock only to begin a rewrite and to put its result in place, so that flushes go on meanwhile. If a
//! rewrite is not possible now, because somebody else rewrites the chunk or because memory or disk space are scarce, it
//! is tried again later.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hypertide_proto::ids::ChunkId;

use super::{Inner, retries::Task};
use crate::compact::{self, Goal};

/// Pause between two rounds.
const TICK: Duration = Duration::from_millis(200);

/// Purges and merges chunks until the store is closed.
pub(super) fn run_background(inner: &Inner) {
    let mut rewrites = Rewrites::default();
    while inner.stop.wait(TICK) && inner.poison.reason().is_none() {
        rewrites.run(inner, Instant::now());
    }
}

/// State of the background rewrites.
#[derive(Debug, Default)]
pub(super) struct Rewrites {
    /// Chunks without segments that qualify for a merge, with their number of segments at the last attempt.
    merged: BTreeMap<ChunkId, u64>,
}

impl Rewrites {
    /// Purges and merges all chunks that are due.
    pub(super) fn run(&mut self, inner: &Inner, now: Instant) {
        let retries = &inner.retries;
        let purged = inner.due_purges(now);
        retries.retain_due(Task::Purge, || purged.iter().copied().collect());
        for chunk in purged.into_iter().take_while(|_| !inner.stop.stopped()) {
            let purge = || compact::rewrite(inner, chunk, Goal::Purge, Duration::ZERO);
            retries.run((Task::Purge, chunk), now, purge);
        }
        let crowded = inner.replicas().crowded();
        retries.retain_due(Task::Merge, || crowded.keys().copied().collect());
        self.merged.retain(|chunk, _| crowded.contains_key(chunk));
        for (chunk, segments) in crowded.into_iter().take_while(|_| !inner.stop.stopped()) {
            if self.merged.get(&chunk) == Some(&segments) {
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
}
