//! One run of a query's plan, and the data nodes whose failure needs another plan.
//!
//! A fragment that computes complete groups, or joins, can move only to a node that holds all of its chunks. If there is
//! none, another plan can still read each chunk from some replica, as long as no row of the query has been returned.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use hypertide_proto::ids::NodeId;
use hypertide_runtime::admission::MemoryNeed;

use crate::lookup::reservation::WaitingReservation;

/// State that the fragments of a plan share with the reader of its rows. The default attempt cannot be repeated.
#[derive(Debug, Default)]
pub struct PlanAttempt {
    /// Nodes that failed in earlier attempts.
    avoided: BTreeSet<NodeId>,
    pub terms: AttemptTerms,
    pub reservation: WaitingReservation,
    state: Mutex<AttemptState>,
}

/// The choices by which the runs of one query differ, beside their nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttemptTerms {
    pub queueing: Queueing,
    pub first_chunks: Option<FirstChunks>,
    /// True after a broadcast that was larger than its estimate.
    pub avoids_exchanges: bool,
}

/// The way in which a run passes the admission queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Queueing {
    /// It never waits, as it may start other queries or wait for locks.
    #[default]
    Exempt,
    /// It waits if it is expected to need much memory.
    ByEstimate,
    /// It has run out of memory so many times, and waits until no other large query runs.
    Alone(u8),
}

/// Limits the only scan of a query to its first time slices.
#[derive(Clone, Copy, Debug)]
pub struct FirstChunks {
    /// Number of chunks after which no further slice begins.
    pub count: usize,
    pub descending: bool,
    /// The result is right if it has so many rows.
    pub rows: usize,
    /// True if it must also be free of NULLs.
    pub is_extreme: bool,
}

#[derive(Debug, Default)]
struct AttemptState {
    is_repeatable: bool,
    /// True if only another plan could replace the node of some fragment.
    is_fragile: bool,
    failed: BTreeSet<NodeId>,
    has_omitted_chunks: bool,
    has_large_broadcast: bool,
    expected_bytes: usize,
}

impl PlanAttempt {
    /// Creates an attempt that avoids these nodes and can be repeated.
    pub fn new(avoided: BTreeSet<NodeId>, terms: AttemptTerms) -> Self {
        let state = AttemptState { is_repeatable: true, ..AttemptState::default() };
        Self { avoided, terms, state: Mutex::new(state), ..Self::default() }
    }

    /// Returns the nodes that failed in earlier attempts.
    pub fn avoided_nodes(&self) -> &BTreeSet<NodeId> {
        &self.avoided
    }

    /// Records that only another plan could replace the node of a fragment.
    pub(crate) fn mark_fragile(&self) {
        self.lock().is_fragile = true;
    }

    /// Returns true after [`Self::mark_fragile`].
    pub fn is_fragile(&self) -> bool {
        self.lock().is_fragile
    }

    /// Records that [`AttemptTerms::first_chunks`] has had an effect.
    pub fn omit_chunks(&self) {
        self.lock().has_omitted_chunks = true;
    }

    pub fn has_omitted_chunks(&self) -> bool {
        self.lock().has_omitted_chunks
    }

    /// Records the memory that a large plan is expected to need.
    pub fn expect_bytes(&self, bytes: usize) {
        self.lock().expected_bytes = bytes;
    }

    /// Returns the memory for which the run must wait; `None` if it starts at once.
    pub fn awaited_bytes(&self) -> Option<MemoryNeed> {
        match self.terms.queueing {
            Queueing::Exempt => None,
            Queueing::ByEstimate => {
                Some(self.lock().expected_bytes).filter(|bytes| *bytes > 0).map(MemoryNeed::Bytes)
            }
            Queueing::Alone(_) => Some(MemoryNeed::All),
        }
    }

    /// Asks for a plan without the node. Returns false if there will be none. Each node causes at most one new plan.
    pub(crate) fn request_plan_without(&self, node: NodeId) -> bool {
        let mut state = self.lock();
        let is_granted = state.is_repeatable && !self.avoided.contains(&node);
        state.failed.extend(is_granted.then_some(node));
        is_granted
    }

    /// Asks for a plan without exchanges and broadcasts. Returns false if there will be none.
    pub(crate) fn request_plan_without_exchanges(&self) -> bool {
        let mut state = self.lock();
        state.has_large_broadcast = state.is_repeatable && !self.terms.avoids_exchanges;
        state.has_large_broadcast
    }

    /// Refuses further requests. Returns the attempt that replaces this one, if a fragment has asked for it.
    pub fn close(&self) -> Option<Self> {
        let mut state = self.lock();
        state.is_repeatable = false;
        let terms = AttemptTerms {
            avoids_exchanges: self.terms.avoids_exchanges || state.has_large_broadcast,
            ..self.terms
        };
        (!state.failed.is_empty() || state.has_large_broadcast)
            .then(|| Self::new(&self.avoided | &state.failed, terms))
    }

    fn lock(&self) -> MutexGuard<'_, AttemptState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
