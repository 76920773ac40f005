//! Hints that the log may be ahead of the local catalog. They decide if the statements of a routine can share a read barrier.
//!
//! A session misses a commit only if it can tell that the commit came first. Its reads tell it nothing, since they have a snapshot. So each
//! other answer that this access node gets leaves a hint: the log entry that it reflects, or a *doubt* if that is unknown.

use std::sync::atomic::{AtomicU64, Ordering};

use hypertide_proto::{ids::Csn, wire::storage::PrepareReply};

use crate::Image;

/// The hints of all sessions of an access node.
#[derive(Debug, Default)]
pub struct LogHints {
    /// The latest log entry that an answer has reflected.
    index: AtomicU64,
    doubts: AtomicU64,
}

/// The number of doubts before a read barrier, which settles them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettledDoubts(u64);

impl LogHints {
    /// Notes an answer that reflects the log up to an entry.
    pub fn note_entry(&self, index: u64) {
        self.index.fetch_max(index, Ordering::SeqCst);
    }

    /// Notes an answer that may reflect any commit so far.
    pub fn note_doubt(&self) {
        self.doubts.fetch_add(1, Ordering::SeqCst);
    }

    /// Notes the answer of a data node to a `Prepare`; `None` for a refusal.
    pub fn note_prepared(&self, reply: Option<&PrepareReply>) {
        match reply.and_then(|reply| reply.latest_csn) {
            Some(csn) => self.note_entry(Csn(csn).index()),
            None => self.note_doubt(),
        }
    }

    /// Returns the doubts that a read barrier settles if it begins after this call.
    pub fn doubts(&self) -> SettledDoubts {
        SettledDoubts(self.doubts.load(Ordering::SeqCst))
    }

    /// Returns true if an image has all that the answers since a read barrier have reflected.
    pub fn are_within(&self, image: &Image, settled: SettledDoubts) -> bool {
        self.doubts() == settled && self.index.load(Ordering::SeqCst) <= image.applied
    }
}
