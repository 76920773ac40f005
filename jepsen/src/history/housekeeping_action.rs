//! Operations of housekeeping, and of the writers beside it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Time for which a churning transaction adds statements.
const CHURN_TIME: Duration = Duration::from_secs(30);

/// An operation. `wid` is the number of the statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HousekeepingAction {
    /// Inserts a row into the log, in a block that pauses before its COMMIT.
    AppendLog { wid: u64, held_ms: u64 },
    /// Renames the log, creates a new one, copies the old one to the archive and drops it, each outside a block. Then reads
    /// the archive.
    RotateLog,
    /// Inserts the rows of the new device `wid` in a block, at the instants of all other devices, in random order.
    Report { wid: u64 },
    /// Writes the row of the present time, to the table with retention and to its copy without.
    Advance { wid: u64 },
    /// Runs the retention policy.
    Expire,
    /// Inserts a row and deletes all rows of a table, again and again in one block.
    Churn,
    /// Fills an emptied table with a million rows and updates a tenth of them, in one block.
    Refill,
    /// Inserts a row into a table that nobody locks.
    StandBy,
}

impl HousekeepingAction {
    /// Returns the time for which the client keeps its transaction open.
    pub(crate) const fn held(self) -> Duration {
        match self {
            Self::AppendLog { held_ms, .. } => Duration::from_millis(held_ms),
            Self::Churn | Self::Refill => CHURN_TIME,
            Self::RotateLog
            | Self::Report { .. }
            | Self::Advance { .. }
            | Self::Expire
            | Self::StandBy => Duration::ZERO,
        }
    }

    /// Returns the name of the operation.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::AppendLog { .. } => "append_log",
            Self::RotateLog => "rotate_log",
            Self::Report { .. } => "report",
            Self::Advance { .. } => "advance",
            Self::Expire => "expire",
            Self::Churn => "churn",
            Self::Refill => "refill",
            Self::StandBy => "stand_by",
        }
    }
}
