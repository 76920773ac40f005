//! The timeline of an archive: the moments to which its log leads.

use serde::{Deserialize, Serialize};

use crate::catalog::apply::Step;

/// Greatest distance between two checkpoints, in time and in bytes of the archived log.
const CHECKPOINT_MS: u64 = 24 * 3600 * 1000;
const CHECKPOINT_BYTES: u64 = 64 << 20;

/// The state of a cluster after a log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Moment {
    /// Index of the entry.
    pub index: u64,
    /// Log time.
    pub time_ms: u64,
}

impl Moment {
    pub(super) const fn of(step: &Step) -> Self {
        Self { index: step.csn.index(), time_ms: step.at_ms }
    }
}

/// A whole catalog in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// Its moment.
    pub at: Moment,
    /// The round whose log continues it.
    pub round: u64,
    /// The token of that round.
    pub token: u64,
}

/// The end of a round. Two clusters with the same token have the same log up to here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cut {
    /// Random number.
    pub token: u64,
    /// The beginning of the round.
    pub began: Moment,
    /// Its last log entry.
    pub end: Moment,
    /// If the lines have all commits up to the beginning, the index at which their last gap ends.
    pub whole_from: Option<u64>,
    /// True if the beginning has a checkpoint.
    pub has_checkpoint: bool,
}

/// The content of the archived log. The log of each round has a copy that includes this round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timeline {
    /// Number of the last round; the first is 1.
    pub round: u64,
    /// Its last entry.
    pub logged: Moment,
    /// The checkpoints in order. The first is the *floor*.
    pub checkpoints: Vec<Checkpoint>,
    /// The first and last moments of the restorable ranges, in order.
    pub ranges: Vec<[Moment; 2]>,
    /// Index of the last entry to which a checkpoint and the log lead.
    pub replayable_to: u64,
    /// Index of the first checkpoint after the last hole in the log.
    pub(super) replayable_from: Option<u64>,
    bytes_since_checkpoint: u64,
}

impl Timeline {
    pub(super) fn after(start: Moment) -> Self {
        Self { logged: start, ..Self::default() }
    }

    /// Returns the newest restorable moment.
    #[must_use]
    pub fn newest(&self) -> Option<Moment> {
        self.ranges.last().map(|[_, last]| *last)
    }

    /// Returns true if a round that begins at this time should write a checkpoint.
    #[must_use]
    pub fn needs_checkpoint(&self, now_ms: u64, keep_ms: u64) -> bool {
        let is_old = |last: &Checkpoint| last.at.time_ms + CHECKPOINT_MS.min(keep_ms / 2) <= now_ms;
        self.replayable_from.is_none()
            || self.bytes_since_checkpoint >= CHECKPOINT_BYTES
            || self.checkpoints.last().is_none_or(is_old)
    }

    /// Adds a round whose log has the entries from `first` on.
    pub fn append(&mut self, cut: &Cut, first: u64, bytes: u64) {
        self.round += 1;
        self.bytes_since_checkpoint += bytes;
        if first > self.logged.index + 1 {
            self.replayable_from = None;
        }
        self.logged = cut.end;
        if cut.has_checkpoint && first <= cut.began.index + 1 {
            self.checkpoints.push(Checkpoint {
                at: cut.began,
                round: self.round,
                token: cut.token,
            });
            self.replayable_from.get_or_insert(cut.began.index);
            self.bytes_since_checkpoint = 0;
        }
        let Some(replayable_from) = self.replayable_from else { return };
        self.replayable_to = cut.end.index;
        let Some(from) = cut.whole_from.map(|index| index.max(replayable_from)) else { return };
        match self.ranges.last_mut() {
            Some([_, last]) if from <= last.index => *last = cut.began,
            _ if from <= cut.began.index => self.ranges.push([cut.began; 2]),
            _ => {}
        }
    }

    /// Raises the floor to the last checkpoint that is `keep_ms` older than the newest restorable moment, so that an outage expires
    /// nothing. Returns its index if it has moved.
    pub(super) fn expire(&mut self, keep_ms: u64) -> Option<u64> {
        let edge_ms = self.newest()?.time_ms.checked_sub(keep_ms.max(1))?;
        let expired = self
            .checkpoints
            .iter()
            .rposition(|own| own.at.time_ms <= edge_ms)
            .filter(|count| *count > 0)?;
        self.checkpoints.drain(..expired);
        let floor = self.checkpoints.first()?.at;
        self.ranges.retain(|[_, last]| floor <= *last);
        self.ranges.iter_mut().for_each(|[first, _]| *first = floor.max(*first));
        Some(floor.index)
    }
}
