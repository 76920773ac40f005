//! One run of a query's plan, and the data nodes whose failure needs another plan.
//!
//! A fragment that computes complete groups, or joins, can move only to a node that holds all of its chunks. If there is
//! none, another plan can still read each chunk from some replica, as long as no row of the query has been returned.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use hypertide_proto::ids::NodeId;

/// State that the fragments of a plan share with the reader of its rows. The default attempt cannot be repeated.
#[derive(Debug, Default)]
pub struct PlanAttempt {
    /// Nodes that failed in earlier attempts.
    avoided: BTreeSet<NodeId>,
    state: Mutex<AttemptState>,
}

#[derive(Debug, Default)]
struct AttemptState {
    is_repeatable: bool,
    /// True if only another plan could replace the node of some fragment.
    is_fragile: bool,
    failed: BTreeSet<NodeId>,
}

impl PlanAttempt {
    /// Creates an attempt that avoids these nodes and can be repeated.
    pub fn new(avoided: BTreeSet<NodeId>) -> Self {
        let state = AttemptState { is_repeatable: true, ..AttemptState::default() };
        Self { avoided, state: Mutex::new(state) }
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

    /// Asks for a plan without the node. Returns false if there will be none. Each node causes at most one new plan.
    pub(crate) fn request_plan_without(&self, node: NodeId) -> bool {
        let mut state = self.lock();
        let is_granted = state.is_repeatable && !self.avoided.contains(&node);
        state.failed.extend(is_granted.then_some(node));
        is_granted
    }

    /// Refuses further requests. Returns the attempt that replaces this one, if a fragment has asked for it.
    pub fn close(&self) -> Option<Self> {
        let mut state = self.lock();
        state.is_repeatable = false;
        (!state.failed.is_empty()).then(|| Self::new(&self.avoided | &state.failed))
    }

    fn lock(&self) -> MutexGuard<'_, AttemptState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
