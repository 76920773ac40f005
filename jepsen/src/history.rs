//! Records of the history: the statements of the clients and their results.
//!
//! One [`Op`] is one statement. Its outcome is [`Outcome::Ok`] if it was acknowledged, [`Outcome::Fail`] if it
//! certainly did not take effect, and [`Outcome::Info`] if its effect is unknown. After `Info` the client continues
//! with a new process number. Times are in microseconds since the start of the run, on the single monotonic clock of
//! the harness. Rows that were read as they were written are recorded by number, to keep histories small; other rows
//! are recorded in full.

mod housekeeping_action;
mod lock_action;
mod point_batch;
mod rollup_view;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    housekeeping_action::HousekeepingAction,
    lock_action::{BulkLoad, LockAction, TurnLock},
    point_batch::{CollectorProtocol, PointBatch},
    rollup_view::RollupView,
};
use crate::workload::rows::Row;

/// One statement with its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Op {
    /// Position in the history.
    pub(crate) id: u64,
    /// Logical process of the client. A client gets a new one after an unknown outcome.
    pub(crate) process: u64,
    /// Access node that received the statement.
    pub(crate) node: String,
    /// Time at which it was sent.
    pub(crate) start_us: u64,
    /// Time at which its outcome was known.
    pub(crate) end_us: u64,
    /// The statement.
    pub(crate) action: Action,
    /// Outcome of the statement.
    pub(crate) outcome: Outcome,
    /// Result of the statement.
    #[serde(default, skip_serializing_if = "Answer::is_nothing")]
    pub(crate) answer: Answer,
    /// SQLSTATE of the failure, or a word for failures without one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) state: String,
    /// Error message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
    /// True for the final reads, after all faults have ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) closing: bool,
    /// True if the client sent a cancel request while the statement ran.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) cancelled: bool,
}

/// Outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// It was acknowledged.
    Ok,
    /// It certainly did not take effect.
    Fail,
    /// It may have taken effect, or may yet.
    Info,
}

/// Protocol by which rows are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Path {
    /// INSERT with literals, over the simple protocol.
    Text,
    /// INSERT with parameters, over the extended protocol.
    Bound,
    /// COPY in text format.
    Copy,
    /// COPY that the client aborts before its end.
    CopyCut,
    /// Flight SQL ingest.
    Flight,
    /// Flight SQL ingest that the client aborts before its end.
    FlightCut,
    /// INSERT by a prepared statement that is kept as long as the connection.
    Prepared,
    /// INSERT that the client cancels while it runs.
    Cancelled,
    /// Several INSERT statements in one message, and so in one implicit transaction.
    Batch,
    /// One INSERT for each row in a block, which also rolls rows back to savepoints and reads its own rows.
    Savepoints,
}

/// A table whose rows have one key each, and keep their value for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EntryTable {
    /// The table that migrations rewrite.
    Ledger,
    /// The table with a primary key for which clients compete.
    Claims,
    /// The queue together with the log of the jobs that have run.
    Jobs,
    /// The archive of the rotated log.
    Archive,
}

impl EntryTable {
    /// Returns the name of the table.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ledger => "ledger",
            Self::Claims => "claims",
            Self::Jobs => "jobs",
            Self::Archive => "archive",
        }
    }
}

/// A migration that leaves the rows and the columns of its table as they were.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MigrationForm {
    /// Renames the table, copies it to a new one, and drops it.
    CopyTable,
    /// Fills a new table, which then takes the name of the old one.
    SwapTable,
    /// Copies a column to a new one, and drops it.
    CopyColumn,
    /// Saves the rows, truncates the table, and inserts them again.
    Refill,
    /// [`Self::SwapTable`] after LOCK TABLE.
    LockedSwap,
    /// [`Self::Refill`] after LOCK TABLE.
    LockedRefill,
}

impl MigrationForm {
    /// All forms.
    pub(crate) const ALL: [Self; 6] = [
        Self::CopyTable,
        Self::SwapTable,
        Self::CopyColumn,
        Self::Refill,
        Self::LockedSwap,
        Self::LockedRefill,
    ];
}

/// Handling of keys that already exist. Each key is only written under one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Rule {
    /// Overwrites the old value: DO UPDATE.
    Upsert,
    /// Keeps the old value: DO NOTHING.
    Ignore,
    /// Fails.
    Strict,
}

impl Rule {
    /// All rules.
    pub(crate) const ALL: [Self; 3] = [Self::Upsert, Self::Ignore, Self::Strict];
}

/// Condition of a read; all parts must hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Filter {
    /// Rows at or after this time, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) from_us: Option<i64>,
    /// Rows before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) to_us: Option<i64>,
    /// Rows of this series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) series: Option<u32>,
    /// Rows of this statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) wid: Option<u64>,
}

impl Filter {
    /// Returns true if a row satisfies the condition.
    pub(crate) fn matches(&self, row: &Row) -> bool {
        self.from_us.is_none_or(|from| row.time_us >= from)
            && self.to_us.is_none_or(|to| row.time_us < to)
            && self.series.is_none_or(|series| row.series == series)
            && self.wid.is_none_or(|wid| row.wid() == wid)
    }
}

/// A statement, in terms of the workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    /// Inserts the rows of statement `wid` into the table of measurements.
    Insert {
        /// Number of the statement, from which its rows are derived.
        wid: u64,
        /// Protocol by which the rows are sent.
        path: Path,
        /// True if the statement has a write id, which is the same for all attempts.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        named: bool,
    },
    /// Reads rows.
    Read(Filter),
    /// Reads rows in pages, through a portal.
    Paged(Filter),
    /// Reads count, sum, minimum and maximum.
    Aggregate(Filter),
    /// Reads count and sum by hour.
    Buckets(Filter),
    /// Drops the chunks that end at or before this time.
    Retire {
        /// Time in microseconds since 1970, on a chunk boundary.
        before_us: i64,
    },
    /// Appends the values of statement `wid` to lists.
    Append {
        /// Number of the statement, from which keys and values are derived.
        wid: u64,
    },
    /// Reads several lists in one statement.
    Lists(Vec<u64>),
    /// Creates a table.
    Create(String),
    /// Drops a table.
    Drop(String),
    /// Checks if a table exists.
    Probe(String),
    /// Inserts keys and values of statement `wid` into the table with a unique key.
    Put {
        /// Number of the statement, from which keys and values are derived.
        wid: u64,
        /// Handling of keys that already exist.
        rule: Rule,
    },
    /// Reads several keys in one statement.
    Keys(Vec<u64>),
    /// Transfers money from one account to another.
    Transfer {
        /// Number of the statement, from which accounts and amount are derived.
        wid: u64,
        /// True for two statements in a transaction block, false for a single statement.
        block: bool,
    },
    /// Reads all accounts in one statement.
    Balances,
    /// Increments a counter.
    Count {
        /// Number of the counter.
        counter: u64,
        /// True if the statement is in a transaction block.
        block: bool,
        /// Longest time in milliseconds for which the block stays open before its COMMIT.
        #[serde(default, skip_serializing_if = "is_zero")]
        held_ms: u64,
    },
    /// Reads all counters in one statement.
    Counters,
    /// Reads two registers and writes one of them, in one transaction block.
    Swap {
        /// Number of the statement, from which registers and value are derived.
        wid: u64,
    },
    /// Reads all registers in one statement.
    Registers,
    /// Compresses or decompresses a chunk.
    Squeeze {
        /// Random number that selects the chunk.
        salt: u64,
        /// True to decompress.
        undo: bool,
    },
    /// Stops reading after the first row of a large result.
    Stall {
        /// Length of the pause in milliseconds.
        held_ms: u64,
        /// True to read the other rows after the pause, false to close the connection.
        resumes: bool,
    },
    /// Inserts a row into the ledger.
    Enter {
        /// Number of the statement, which is the key and the value.
        wid: u64,
    },
    /// Rewrites the ledger in a transaction block, and inserts a row that shows if the block has committed.
    Migrate {
        /// Number of the statement, which is the key and the value of that row.
        wid: u64,
        /// Statements of the block.
        form: MigrationForm,
        /// Pause before the COMMIT, in milliseconds.
        held_ms: u64,
    },
    /// Inserts a key that other clients insert too.
    Claim {
        /// Number of the statement, which is the value.
        wid: u64,
        /// The key.
        key: u64,
        /// Milliseconds between the snapshot of a REPEATABLE READ block and the INSERT; `None` without a block.
        held_ms: Option<u64>,
    },
    /// Reads a whole table.
    Entries(EntryTable),
    /// Inserts, updates or deletes rows below the continuous aggregates.
    Revise {
        /// Random number from which the statement is derived.
        salt: u64,
    },
    /// Refreshes a continuous aggregate.
    Refresh {
        /// The view.
        view: RollupView,
        /// Random number from which the window is derived.
        salt: u64,
    },
    /// Reads a continuous aggregate and computes its definition, in one statement.
    Rollup(RollupView),
    /// Increments one row in each chunk of the skewed table and reads these rows, in one transaction block.
    Sweep {
        /// Pause before the read and before the COMMIT, in milliseconds.
        held_ms: u64,
    },
    /// Works with locks, foreign keys or a large transaction.
    Locking(LockAction),
    /// Keeps house, or writes beside that.
    Housekeeping(HousekeepingAction),
    /// Posts points over HTTP.
    Post(PointBatch),
    /// Reads the points of a protocol, from a uid on.
    Points { protocol: CollectorProtocol, from_uid: u64 },
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Action {
    /// Returns true if the statement changes data.
    pub(crate) const fn writes(&self) -> bool {
        if let Self::Locking(action) = self {
            return action.writes();
        }
        !matches!(
            self,
            Self::Read(_)
                | Self::Paged(_)
                | Self::Aggregate(_)
                | Self::Buckets(_)
                | Self::Lists(_)
                | Self::Probe(_)
                | Self::Keys(_)
                | Self::Balances
                | Self::Counters
                | Self::Registers
                | Self::Stall { .. }
                | Self::Entries(_)
                | Self::Rollup(_)
                | Self::Points { .. }
        )
    }

    /// Returns the time for which the statement itself waits.
    pub(crate) const fn held(&self) -> Duration {
        match self {
            Self::Count { held_ms, .. }
            | Self::Stall { held_ms, .. }
            | Self::Migrate { held_ms, .. }
            | Self::Claim { held_ms: Some(held_ms), .. } => Duration::from_millis(*held_ms),
            Self::Sweep { held_ms } => Duration::from_millis(2 * *held_ms),
            Self::Locking(action) => action.held(),
            Self::Housekeeping(action) => action.held(),
            _ => Duration::ZERO,
        }
    }

    /// Returns the name of the action.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Insert { .. } => "insert",
            Self::Read(_) => "read",
            Self::Aggregate(_) => "aggregate",
            Self::Buckets(_) => "buckets",
            Self::Retire { .. } => "retire",
            Self::Append { .. } => "append",
            Self::Lists(_) => "lists",
            Self::Create(_) => "create",
            Self::Drop(_) => "drop",
            Self::Probe(_) => "probe",
            Self::Paged(_) => "paged",
            Self::Put { .. } => "put",
            Self::Keys(_) => "keys",
            Self::Transfer { .. } => "transfer",
            Self::Balances => "balances",
            Self::Count { .. } => "count",
            Self::Counters => "counters",
            Self::Swap { .. } => "swap",
            Self::Registers => "registers",
            Self::Squeeze { .. } => "squeeze",
            Self::Stall { .. } => "stall",
            Self::Enter { .. } => "enter",
            Self::Migrate { .. } => "migrate",
            Self::Claim { .. } => "claim",
            Self::Sweep { .. } => "sweep",
            Self::Revise { .. } => "revise",
            Self::Refresh { .. } => "refresh",
            Self::Rollup(_) => "rollup",
            Self::Post(_) => "post",
            Self::Points { .. } => "points",
            Self::Entries(table) => table.name(),
            Self::Locking(action) => action.name(),
            Self::Housekeeping(action) => action.name(),
        }
    }
}

/// Count, sum, minimum and maximum of the values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// Rows.
    pub(crate) count: i64,
    /// Sum of the values; `None` without rows.
    pub(crate) sum: Option<i64>,
    /// Smallest value.
    pub(crate) min: Option<i64>,
    /// Largest value.
    pub(crate) max: Option<i64>,
}

/// Result of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    /// No result that a checker uses.
    #[default]
    Nothing,
    /// Result of a write.
    Written {
        /// Index of the Raft log entry that committed it, if known.
        index: Option<u64>,
        /// Number of written rows that the server reported.
        rows: u64,
    },
    /// Rows.
    Rows {
        /// Snapshot of the read, as a Raft log index; `None` without rows.
        at: Option<u64>,
        /// Uids of the rows that are as they were written, as runs of first uid and count.
        uids: Vec<(u64, u64)>,
        /// Uids of rows that were returned more than once.
        twice: Vec<u64>,
        /// Rows that no statement wrote.
        odd: Vec<String>,
    },
    /// Count, sum, minimum and maximum.
    Figures {
        /// Snapshot of the read, as a Raft log index.
        at: Option<u64>,
        /// Count, sum, minimum and maximum.
        figures: Figures,
    },
    /// Count and sum by hour.
    Buckets {
        /// Snapshot of the read, as a Raft log index.
        at: Option<u64>,
        /// Start of the hour in microseconds, count and sum, in ascending order.
        buckets: Vec<(i64, i64, i64)>,
    },
    /// Lists: key and values.
    Lists {
        /// Snapshot of the read, as a Raft log index.
        at: Option<u64>,
        /// All requested lists with their values, including empty ones.
        lists: Vec<(u64, Vec<u64>)>,
    },
    /// Groups of a continuous aggregate, as sorted lines.
    Rollup {
        /// Snapshot of the read, as a Raft log index.
        at: Option<u64>,
        /// The rows of the view.
        shown: Vec<String>,
        /// The result of its definition.
        defined: Vec<String>,
    },
    /// True if the table exists.
    Exists(bool),
    /// Keys, accounts, counters or registers, each with its value.
    Pairs {
        /// Snapshot of the read, as a Raft log index.
        at: Option<u64>,
        /// Keys and values, in order.
        pairs: Vec<(u64, i64)>,
    },
    /// Result of a transaction that read registers and then wrote one.
    Swapped {
        /// Index of the Raft log entry that committed it, if known.
        index: Option<u64>,
        /// Registers that the transaction read, with their values.
        read: Vec<(u64, i64)>,
    },
}

impl Answer {
    const fn is_nothing(&self) -> bool {
        matches!(self, Self::Nothing)
    }

    /// Returns the snapshot of a read, as a Raft log index.
    pub(crate) const fn at(&self) -> Option<u64> {
        match self {
            Self::Rows { at, .. }
            | Self::Figures { at, .. }
            | Self::Buckets { at, .. }
            | Self::Lists { at, .. }
            | Self::Rollup { at, .. }
            | Self::Pairs { at, .. } => *at,
            Self::Nothing | Self::Written { .. } | Self::Swapped { .. } | Self::Exists(_) => None,
        }
    }
}

/// Compresses ascending numbers to runs of first number and count.
pub(crate) fn runs(uids: &[u64]) -> Vec<(u64, u64)> {
    let mut runs: Vec<(u64, u64)> = Vec::new();
    for uid in uids {
        match runs.last_mut() {
            Some((first, count)) if *first + *count == *uid => *count += 1,
            _ => runs.push((*uid, 1)),
        }
    }
    runs
}

/// Returns the numbers in the runs.
pub(crate) fn numbers(runs: &[(u64, u64)]) -> impl Iterator<Item = u64> {
    runs.iter().flat_map(|(first, count)| *first..first.saturating_add(*count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_hold_the_numbers() {
        let uids = [1, 2, 3, 7, 9, 10];
        assert_eq!(runs(&uids), [(1, 3), (7, 1), (9, 2)]);
        assert_eq!(numbers(&runs(&uids)).collect::<Vec<_>>(), uids);
    }

    #[test]
    fn a_line_of_history_is_read_back() {
        let op = Op {
            id: 4,
            process: 2,
            node: "a1".into(),
            start_us: 10,
            end_us: 20,
            action: Action::Read(Filter { wid: Some(3), ..Filter::default() }),
            outcome: Outcome::Ok,
            answer: Answer::Rows {
                at: Some(9),
                uids: vec![(1, 2)],
                twice: vec![],
                odd: vec!["x".into()],
            },
            state: String::new(),
            message: String::new(),
            closing: true,
            cancelled: false,
        };
        let line = serde_json::to_string(&op).expect("it is plain data");
        assert_eq!(serde_json::from_str::<Op>(&line).expect("it was written so"), op);
        assert!(!line.contains("message"), "{line}");
    }
}
