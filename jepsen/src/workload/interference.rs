//! Workloads in which clients interfere with each other, or meet the background work of the cluster.

use super::{
    ClientConduct, Kind, Workload, housekeeping::HousekeepingKind, locking::LockKind, rows::Times,
};

/// Readers that stop in the middle of a large result.
pub(super) const STALL: Workload = Workload {
    name: "stall",
    about: "readers that stop in a large result, and then read on or leave",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Stall, 4), (Kind::Insert, 50), (Kind::Read, 46)],
};

/// Cancel requests. A statement that ends with 57014 counts as failed, so every checker demands that it has no effect.
pub(super) const CANCEL: Workload = Workload {
    name: "cancel",
    about: "writes, blocks and DDL that are cancelled at random moments",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[
        (Kind::Insert, 6),
        (Kind::Copy, 4),
        (Kind::Batch, 4),
        (Kind::Read, 12),
        (Kind::Create, 14),
        (Kind::Drop, 14),
        (Kind::Probe, 14),
        (Kind::Count, 8),
        (Kind::Counters, 4),
        (Kind::Put, 6),
        (Kind::Keys, 4),
        (Kind::Enter, 3),
        (Kind::Migrate, 3),
        (Kind::Ledger, 4),
    ],
};

/// Migrations. Writers are rare enough that some migrations commit although they read before they lock.
pub(super) const MIGRATE: Workload = Workload {
    name: "migrate",
    about: "migrations in transaction blocks beside writers and readers",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Migrate, 8), (Kind::Enter, 12), (Kind::Ledger, 40), (Kind::Probe, 40)],
};

/// Competing inserts of the same keys, some with a snapshot that is older than a failover.
pub(super) const CLAIMS: Workload = Workload {
    name: "claims",
    about: "inserts of the same keys, also late in blocks of REPEATABLE READ",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Claim, 55), (Kind::LateClaim, 24), (Kind::Claims, 21)],
};

/// Transactions of several statements with one write id.
pub(super) const BATCH: Workload = Workload {
    name: "batch",
    about: "batches and blocks with a write id, sent again through other access nodes",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Batch, 60), (Kind::Read, 40)],
};

/// One client, which has nobody to conflict with.
pub(super) const LONE: Workload = Workload {
    name: "lone",
    about: "one client beside rebalancing and compression; no statement may fail",
    times: Times::Spread,
    conduct: ClientConduct::Lone,
    mix: &[
        (Kind::Sweep, 50),
        (Kind::Insert, 6),
        (Kind::Copy, 3),
        (Kind::Flight, 3),
        (Kind::Prepared, 3),
        (Kind::Read, 8),
        (Kind::Paged, 3),
        (Kind::Aggregate, 4),
        (Kind::Put, 6),
        (Kind::Keys, 3),
        (Kind::Transfer, 8),
        (Kind::Balances, 2),
        (Kind::Count, 3),
        (Kind::Counters, 2),
        (Kind::Swap, 5),
        (Kind::Enter, 3),
        (Kind::Migrate, 4),
        (Kind::Ledger, 3),
        (Kind::Squeeze, 3),
        (Kind::Stall, 1),
    ],
};

/// All competing clients but three: `retire` exempts half of the rows from checks, `hold` stops other writers for
/// longer than a failover may, and `bystander` needs an otherwise idle cluster.
pub(super) const ALL: Workload = Workload {
    name: "all",
    about: "all workloads at once, except exchange, edges, retire, hold, schedule, bystander and lone",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[
        (Kind::Insert, 40),
        (Kind::Named, 12),
        (Kind::Batch, 12),
        (Kind::Savepoints, 6),
        (Kind::Copy, 8),
        (Kind::CopyCut, 4),
        (Kind::Flight, 8),
        (Kind::FlightCut, 4),
        (Kind::Prepared, 4),
        (Kind::Cancelled, 4),
        (Kind::Read, 50),
        (Kind::Paged, 4),
        (Kind::Aggregate, 10),
        (Kind::Buckets, 6),
        (Kind::Append, 16),
        (Kind::Lists, 16),
        (Kind::Create, 5),
        (Kind::Drop, 5),
        (Kind::Probe, 8),
        (Kind::Put, 16),
        (Kind::Keys, 12),
        (Kind::Transfer, 8),
        (Kind::Balances, 6),
        (Kind::Count, 8),
        (Kind::Upsert, 6),
        (Kind::Counters, 6),
        (Kind::Swap, 8),
        (Kind::Registers, 4),
        (Kind::Squeeze, 2),
        (Kind::Enter, 10),
        (Kind::Migrate, 4),
        (Kind::Ledger, 6),
        (Kind::Claim, 20),
        (Kind::LateClaim, 2),
        (Kind::Claims, 4),
        (Kind::Revise, 20),
        (Kind::Refresh, 8),
        (Kind::Rollup, 14),
        (Kind::Locking(LockKind::TakeTurn), 16),
        (Kind::Locking(LockKind::Turns), 3),
        (Kind::Locking(LockKind::Enqueue), 9),
        (Kind::Locking(LockKind::RunJob), 9),
        (Kind::Locking(LockKind::Jobs), 3),
        (Kind::Locking(LockKind::AddChild), 14),
        (Kind::Locking(LockKind::ReplaceParent), 6),
        (Kind::Locking(LockKind::Family), 3),
        (Kind::Locking(LockKind::Load), 3),
        (Kind::Locking(LockKind::Loads), 1),
        (Kind::Housekeeping(HousekeepingKind::AppendLog), 4),
        (Kind::Housekeeping(HousekeepingKind::RotateLog), 6),
        (Kind::Housekeeping(HousekeepingKind::Report), 8),
        (Kind::Housekeeping(HousekeepingKind::Advance), 6),
        (Kind::Housekeeping(HousekeepingKind::Expire), 8),
        (Kind::Collector, 24),
        (Kind::Stall, 1),
    ],
};
