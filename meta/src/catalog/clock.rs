//! Log time: milliseconds by the leaders' clocks. It never decreases, and a single clock that jumps ahead cannot move
//! it.
//!
//! Policies and the expiry of write ids use log time. If it followed a clock that is an hour ahead for a moment, it
//! could never return. So a leader alone cannot advance it by more than [`JUMP_MAX_MS`]. After the whole cluster was
//! stopped, such a step is correct; then the access nodes report their clocks, and log time advances as soon as a
//! majority agrees within one such step.

use hypertide_proto::ids::AccessId;

use super::{Catalog, Outcome, Reject, apply::Step};

/// The time that a leader attaches to a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderTime {
    /// The leader's clock: milliseconds since the Unix epoch.
    pub(crate) clock_ms: u64,
    /// Log time by the leader, if that is ahead of its clock.
    pub(crate) log_ms: Option<u64>,
}

/// Maximum step of log time that the catalog accepts from a single clock, in milliseconds.
pub const JUMP_MAX_MS: u64 = 5 * 60 * 1000;

impl Catalog {
    /// Returns the log time of a command to which the leader attached this time.
    pub(crate) fn log_time_at(&self, time: LeaderTime) -> u64 {
        let at_ms = time.log_ms.unwrap_or(time.clock_ms);
        let now = self.counters.time_ms;
        let jumps = now > 0 && at_ms > now.saturating_add(JUMP_MAX_MS);
        if jumps { now } else { at_ms.max(now) }
    }

    /// Records the clock of an access node, and advances log time if a majority of the voters agrees.
    pub(crate) fn advance_time(
        &mut self,
        access: AccessId,
        at_ms: u64,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if self.access_nodes().all(|node| node.id != access) {
            let message = format!("access node {access} is not known to this cluster");
            return Err(Reject::Identity(message));
        }
        let living = self.access_nodes().filter(|node| !node.learner).count();
        let clocks = &mut self.counters.clocks;
        clocks.insert(access, at_ms);
        clocks.retain(|other, _| {
            self.access_nodes.get(other).is_some_and(|node| !node.retired && !node.learner)
        });
        let near = |other: &u64| other.abs_diff(at_ms) <= JUMP_MAX_MS;
        let agreeing: Vec<u64> = clocks.values().copied().filter(near).collect();
        if agreeing.len() * 2 <= living {
            return Ok(Outcome::Done);
        }
        // Take the smallest of the agreeing clocks, so that log time is ahead of none of them.
        let agreed = agreeing.into_iter().min().unwrap_or_default();
        step.at_ms = step.at_ms.max(agreed);
        clocks.clear();
        Ok(Outcome::Done)
    }
}
