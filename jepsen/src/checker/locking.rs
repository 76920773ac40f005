//! Properties of transactions that lock, wait, refer to other rows, or exceed the memory.

pub(super) mod bulk_loads;
pub(super) mod conflicts;
pub(super) mod job_queue;
pub(super) mod leftover_locks;
pub(super) mod orphans;
pub(super) mod scheduled_job;
pub(super) mod turns;

use super::evidence::Evidence;
use crate::history::{Action, Answer, LockAction, Op};

/// Seconds after which the locks of a dead owner have ended.
pub(crate) const LOCK_EXPIRY_SECONDS: u64 = 35;

/// Returns the operations that were answered with pairs, in the order of their ends.
fn answered_pairs(evidence: &Evidence) -> impl Iterator<Item = (&Op, &LockAction, &[(u64, i64)])> {
    evidence.ops.iter().filter_map(|op| match (&op.action, &op.answer) {
        (Action::Locking(action), Answer::Pairs { pairs, .. }) => {
            Some((op, action, pairs.as_slice()))
        }
        _ => None,
    })
}
