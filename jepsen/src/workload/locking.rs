//! Workloads of locks, a queue, foreign keys and large transactions.

use super::{
    ClientConduct, Kind, Workload,
    rows::Times,
    tables::{PAIR_COLUMNS, define_hypertable},
};
use crate::{
    history::{Action, BulkLoad, EntryTable, LockAction, TurnLock},
    seed::Rng,
};

/// Width of a chunk of the large loads, whose time is an integer.
pub(crate) const BULK_CHUNK_WIDTH: u64 = 50_000;
/// Rows of 1 KiB in a load: more than an eighth of the usual memory.
const BULK_ROWS: u64 = 40_000;
/// Rows in a random load, which exceed an eighth of [`SCARCE_MEMORY_MIB`] even when compressed.
const RANDOM_BULK_ROWS: u64 = 6_000;
/// Memory of each node for workloads with random loads.
pub(crate) const SCARCE_MEMORY_MIB: u64 = 16;
/// Maximum pause before the end of a load. Loads are rare, so they stay open long enough to meet faults.
const BULK_HELD_MS_MAX: u64 = 3_000;
/// Maximum pause in other transactions.
const HELD_MS_MAX: u64 = 100;
/// Number of statements for which all clients compete for one lock.
const LOCK_AGE: u64 = 40;

/// Exclusive locks of each kind.
pub(super) const LOCKS: Workload = Workload {
    name: "locks",
    about: "advisory, table and row locks around a read and an append",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[(Kind::Locking(LockKind::TakeTurn), 50), (Kind::Locking(LockKind::Turns), 50)],
};

/// A queue of jobs.
pub(super) const QUEUE: Workload = Workload {
    name: "queue",
    about: "workers take jobs with SKIP LOCKED",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[
        (Kind::Locking(LockKind::Enqueue), 40),
        (Kind::Locking(LockKind::RunJob), 35),
        (Kind::Locking(LockKind::Jobs), 25),
    ],
};

/// Foreign keys. No key returns, so an orphan stays until a read finds it.
pub(super) const FAMILY: Workload = Workload {
    name: "family",
    about: "inserts of rows with a foreign key race with deletes of their parent",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[
        (Kind::Locking(LockKind::AddChild), 55),
        (Kind::Locking(LockKind::ReplaceParent), 15),
        (Kind::Locking(LockKind::Family), 30),
    ],
};

/// Large transactions beside small ones.
pub(super) const LARGE: Workload = Workload {
    name: "large",
    about: "COPY and UPDATE that spill to disk at nodes with 16 MiB, beside small writes",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[
        (Kind::Locking(LockKind::RandomLoad), 10),
        (Kind::Locking(LockKind::Loads), 2),
        (Kind::Insert, 44),
        (Kind::Read, 44),
    ],
};

/// A kind of [`LockAction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockKind {
    TakeTurn,
    Turns,
    Enqueue,
    RunJob,
    Jobs,
    AddChild,
    ReplaceParent,
    Family,
    Load,
    RandomLoad,
    Loads,
    Ticks,
}

impl LockKind {
    /// Returns an operation of this kind. Only one client is the loader, which bounds the cost of loads; the others read them.
    pub(super) fn draw_action(self, wid: u64, is_loader: bool, rng: &mut Rng) -> Action {
        let held_ms = if rng.chance(30) { 0 } else { rng.range(1, HELD_MS_MAX) };
        Action::Locking(match self {
            Self::TakeTurn => {
                let lock =
                    *Rng::new(wid / LOCK_AGE, 9).pick(&TurnLock::ALL).expect("there are locks");
                LockAction::TakeTurn { lock, held_ms }
            }
            Self::Turns => LockAction::Turns,
            Self::Ticks => LockAction::Ticks,
            Self::Enqueue => LockAction::Enqueue { wid },
            Self::RunJob => LockAction::RunJob { held_ms },
            Self::Jobs => return Action::Entries(EntryTable::Jobs),
            Self::AddChild => LockAction::AddChild { is_deferred: rng.chance(30), held_ms },
            Self::ReplaceParent => LockAction::ReplaceParent { wid, held_ms },
            Self::Family => LockAction::Family,
            Self::Load | Self::RandomLoad if is_loader => {
                let is_random = self == Self::RandomLoad;
                LockAction::Load(BulkLoad {
                    wid,
                    rows: if is_random { RANDOM_BULK_ROWS } else { BULK_ROWS },
                    is_random,
                    updates: is_random && rng.chance(50),
                    commits: rng.chance(80),
                    held_ms: rng.range(0, BULK_HELD_MS_MAX),
                })
            }
            Self::Load | Self::RandomLoad | Self::Loads => LockAction::Loads,
        })
    }
}

/// Returns the statements that create the tables. `turns` and `job_runs` have no key, so that only the locks protect them.
pub(super) fn define_tables(workload: &Workload, replication: u8) -> Vec<String> {
    let mut script = Vec::new();
    if workload.does(Kind::Locking(LockKind::Turns)) {
        script.extend(
            [
                "CREATE TABLE turns (key bigint, value bigint)",
                "CREATE TABLE table_gate (key bigint)",
                "CREATE TABLE row_gate (key bigint PRIMARY KEY)",
                "INSERT INTO row_gate VALUES (0)",
            ]
            .map(str::to_owned),
        );
    }
    if workload.does(Kind::Locking(LockKind::Jobs)) {
        script.push(format!(
            "CREATE TABLE jobs (time timestamptz, {PAIR_COLUMNS}, PRIMARY KEY (key))"
        ));
        script.push(format!("CREATE TABLE job_runs ({PAIR_COLUMNS})"));
    }
    if workload.does(Kind::Locking(LockKind::Family)) {
        script.extend([
            "CREATE TABLE parents (key bigint PRIMARY KEY)",
            "INSERT INTO parents VALUES (0)",
            "CREATE TABLE deferred_children (time timestamptz, key bigint REFERENCES parents DEFERRABLE INITIALLY DEFERRED, \
             id uuid PRIMARY KEY DEFAULT gen_random_uuid())",
        ].map(str::to_owned));
        let column = "key bigint REFERENCES parents ON DELETE CASCADE";
        script.extend(define_hypertable("children", column, "key", replication));
    }
    if workload.does(Kind::Locking(LockKind::Loads)) {
        script.push(format!("CREATE TABLE bulk (time bigint NOT NULL, {PAIR_COLUMNS}, note text)"));
        script.push(format!(
            "SELECT create_distributed_hypertable('bulk', 'time', chunk_time_interval => {BULK_CHUNK_WIDTH}, \
             replication_factor => {replication})"
        ));
    }
    if workload.does(super::schedule::READ_TICKS) {
        script.extend(super::schedule::define_job());
    }
    script
}

/// Returns the final search for locks; `None` for a workload without operations of this module.
pub(crate) fn plan_lock_search(workload: &Workload) -> Option<Action> {
    let tables = [
        (Kind::Locking(LockKind::Turns), "row_gate"),
        (Kind::Locking(LockKind::Jobs), "jobs"),
        (Kind::Locking(LockKind::Family), "parents"),
        (Kind::Transfer, "accounts"),
        (Kind::Count, "counters"),
        (Kind::Swap, "registers"),
        (Kind::Put, "keyed"),
        (Kind::Enter, "ledger"),
    ];
    let used = tables.into_iter().filter(|(kind, _)| workload.does(*kind));
    let tables = used.map(|(_, table)| table.to_owned()).collect();
    let locks = workload.mix.iter().any(|(kind, _)| matches!(kind, Kind::Locking(_)));
    locks.then_some(Action::Locking(LockAction::ExpectUnlocked { tables }))
}
