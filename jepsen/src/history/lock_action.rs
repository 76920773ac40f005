//! Operations of transactions that lock, wait, refer to other rows, or exceed the memory.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A lock that one client holds at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TurnLock {
    /// An advisory lock of the transaction.
    Advisory,
    /// An advisory lock of the session, around statements outside a block.
    Session,
    /// LOCK TABLE.
    Table,
    /// SELECT FOR UPDATE.
    Row,
}

impl TurnLock {
    /// All locks.
    pub(crate) const ALL: [Self; 4] = [Self::Advisory, Self::Session, Self::Table, Self::Row];
}

/// A COPY of more rows than a data node keeps in memory for one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BulkLoad {
    /// Number of the statement, which is the key of all rows.
    pub(crate) wid: u64,
    /// Number of rows, whose values count from 1.
    pub(crate) rows: u64,
    /// True if the rows hardly compress, so that the access node spills them too.
    pub(crate) is_random: bool,
    /// True if an UPDATE of all rows gives them their values.
    pub(crate) updates: bool,
    /// False to end with ROLLBACK.
    pub(crate) commits: bool,
    /// Pause before the end of the block, in milliseconds.
    pub(crate) held_ms: u64,
}

/// An operation. `wid` is the number of the statement, and `held_ms` a pause within its transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LockAction {
    /// Takes a lock, counts the turns that were taken under it, and appends that number.
    TakeTurn { lock: TurnLock, held_ms: u64 },
    /// Reads the turns of all locks.
    Turns,
    /// Adds the job `wid` to the queue.
    Enqueue { wid: u64 },
    /// Moves the first job that nobody holds from the queue to the log of runs.
    RunJob { held_ms: u64 },
    /// Inserts a row that references the only parent; outside a block if there is no pause.
    AddChild { is_deferred: bool, held_ms: u64 },
    /// Deletes the parent with its children, and inserts one whose key was never used.
    ReplaceParent { wid: u64, held_ms: u64 },
    /// Reads the keys of the parent and the children in one statement.
    Family,
    /// Drops all loads but the last, and adds one.
    Load(BulkLoad),
    /// Reads the sum of each load.
    Loads,
    /// Reads the intervals in which the scheduled job has run, and the present one.
    Ticks,
    /// Fails if `pg_locks` has a lock, or if a row of these tables is held.
    ExpectUnlocked { tables: Vec<String> },
}

impl LockAction {
    /// Returns true if the operation changes data.
    pub(crate) const fn writes(&self) -> bool {
        !matches!(
            self,
            Self::Turns | Self::Family | Self::Loads | Self::Ticks | Self::ExpectUnlocked { .. }
        )
    }

    /// Returns the time for which the client pauses.
    pub(crate) const fn held(&self) -> Duration {
        match self {
            Self::TakeTurn { held_ms, .. }
            | Self::RunJob { held_ms }
            | Self::AddChild { held_ms, .. }
            | Self::ReplaceParent { held_ms, .. }
            | Self::Load(BulkLoad { held_ms, .. }) => Duration::from_millis(*held_ms),
            Self::Turns
            | Self::Enqueue { .. }
            | Self::Family
            | Self::Loads
            | Self::Ticks
            | Self::ExpectUnlocked { .. } => Duration::ZERO,
        }
    }

    /// Returns the name of the operation.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::TakeTurn { .. } => "take_turn",
            Self::Turns => "turns",
            Self::Enqueue { .. } => "enqueue",
            Self::RunJob { .. } => "run_job",
            Self::AddChild { .. } => "add_child",
            Self::ReplaceParent { .. } => "replace_parent",
            Self::Family => "family",
            Self::Load(_) => "load",
            Self::Loads => "loads",
            Self::Ticks => "ticks",
            Self::ExpectUnlocked { .. } => "expect_unlocked",
        }
    }
}
