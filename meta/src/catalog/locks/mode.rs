//! PostgreSQL's lock modes and their conflicts.

use serde::{Deserialize, Serialize};

/// The mode of a lock, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum LockMode {
    /// ACCESS SHARE.
    AccessShare,
    /// ROW SHARE.
    RowShare,
    /// ROW EXCLUSIVE, the mode of writers.
    RowExclusive,
    /// SHARE UPDATE EXCLUSIVE.
    ShareUpdateExclusive,
    /// SHARE, also of advisory locks.
    Share,
    /// SHARE ROW EXCLUSIVE.
    ShareRowExclusive,
    /// EXCLUSIVE, also of advisory locks.
    Exclusive,
    /// ACCESS EXCLUSIVE, the mode of DDL.
    AccessExclusive,
}

impl LockMode {
    /// Returns true if two owners cannot hold one object in these modes.
    #[must_use]
    pub fn conflicts_with(self, other: Self) -> bool {
        let stronger = self.max(other);
        match self.min(other) {
            Self::AccessShare => stronger == Self::AccessExclusive,
            Self::RowShare => stronger >= Self::Exclusive,
            Self::RowExclusive => stronger >= Self::Share,
            Self::Share => stronger > Self::Share,
            Self::ShareUpdateExclusive
            | Self::ShareRowExclusive
            | Self::Exclusive
            | Self::AccessExclusive => true,
        }
    }

    /// Returns true if a table lock of this mode is a fence.
    #[must_use]
    pub fn excludes_writers(self) -> bool {
        self.conflicts_with(Self::RowExclusive)
    }

    /// Returns the name in `pg_locks`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AccessShare => "AccessShareLock",
            Self::RowShare => "RowShareLock",
            Self::RowExclusive => "RowExclusiveLock",
            Self::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Self::Share => "ShareLock",
            Self::ShareRowExclusive => "ShareRowExclusiveLock",
            Self::Exclusive => "ExclusiveLock",
            Self::AccessExclusive => "AccessExclusiveLock",
        }
    }
}
