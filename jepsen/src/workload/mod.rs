//! Workloads: the statements of the clients and their proportions. The statements of a client depend only on the seed,
//! the number of the client, and the number of statements started before.
//!
//! | Name | Description |
//! |---|---|
//! | [`insert`] | statements of 1 to 50 rows in up to 6 days, many series; reads by time, series, statement |
//! | [`retry`] | the same with a write id, sent again through other access nodes |
//! | [`append`] | lists; a statement appends to several, or reads several |
//! | [`edges`] | times at the boundaries of chunks and of the calendar |
//! | [`aggregate`] | counts, sums and `time_bucket` at one snapshot |
//! | [`retire`] | `drop_chunks` under load |
//! | [`ddl`] | CREATE TABLE and DROP TABLE at several access nodes |
//! | [`stream`] | COPY and Flight ingest; the client aborts some of the streams |
//! | [`session`] | prepared statements, portals read in pages, cancelled statements |
//! | [`small`] | single rows of many clients at one access node; blocks with savepoints |
//! | [`squeeze`] | `compress_chunk` and `decompress_chunk` under load |
//! | [`keys`] | unique keys: DO UPDATE, DO NOTHING, and duplicate key errors |
//! | [`bank`] | UPDATE transfers money between accounts |
//! | [`counter`] | UPDATE increments counters, also in blocks; upserts of many clients at one access node do so, too |
//! | [`hold`] | the same, also in long transaction blocks |
//! | [`registers`] | transaction blocks that read two registers and write one |
//! | [`mixed`] | all of the above that need neither unique keys nor UPDATE |
//! | [`caggs`] | continuous aggregates beside refreshes, late rows, updates and deletes |
//! | [`locking`] | locks, a queue, foreign keys, large transactions |
//! | [`housekeeping`] | DDL outside blocks, keys without a space column, retention below aggregates, a bystander |
//! | [`schedule`] | a user's job that logs its runs |
//! | [`collectors`] | line protocol and remote write over HTTP, sent again without write ids |
//! | [`interference`] | paused readers, cancels, migrations, old snapshots, batches, a lone client, and all at once |

pub(crate) mod aggregate;
mod append;
mod bank;
pub(crate) mod caggs;
pub(crate) mod collectors;
mod counter;
mod ddl;
mod edges;
mod hold;
pub(crate) mod housekeeping;
mod insert;
mod interference;
mod keys;
pub(crate) mod locking;
mod mixed;
mod next;
mod registers;
mod retire;
mod retry;
pub(crate) mod rows;
pub(crate) mod schedule;
mod session;
mod small;
mod squeeze;
mod stream;
pub(crate) mod tables;

use rows::Times;

pub(crate) use next::Next;

/// A kind of statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// INSERT over the simple or the extended protocol.
    Insert,
    /// INSERT with a write id.
    Named,
    /// Complete COPY.
    Copy,
    /// COPY that the client aborts.
    CopyCut,
    /// Complete Flight ingest.
    Flight,
    /// Flight ingest that the client aborts.
    FlightCut,
    /// Read of rows.
    Read,
    /// Count, sum, minimum and maximum.
    Aggregate,
    /// Count and sum by hour.
    Buckets,
    /// Drop of old chunks.
    Retire,
    /// Append to lists.
    Append,
    /// Read of lists.
    Lists,
    /// CREATE TABLE.
    Create,
    /// DROP TABLE.
    Drop,
    /// Lookup of a table.
    Probe,
    /// INSERT with a prepared statement.
    Prepared,
    /// INSERT that is cancelled.
    Cancelled,
    /// Read of rows in pages.
    Paged,
    /// INSERT into the table with a unique key.
    Put,
    /// Read of keys.
    Keys,
    /// Transfer between accounts.
    Transfer,
    /// Read of accounts.
    Balances,
    /// Increment of a counter.
    Count,
    /// Increment of a counter in a long transaction block.
    Hold,
    /// Increment of one of many counters by an upsert.
    Upsert,
    /// Increment of one of many counters in a transaction block.
    BlockCount,
    /// Read of counters.
    Counters,
    /// Read of two registers and write of one, in one transaction.
    Swap,
    /// Read of registers.
    Registers,
    /// Compression or decompression of a chunk.
    Squeeze,
    /// Several INSERT statements with one write id.
    Batch,
    /// Block of single-row appends, with savepoints and reads of its own rows.
    Savepoints,
    /// Read of a large result with a pause.
    Stall,
    /// INSERT into the table that migrations rewrite.
    Enter,
    /// Migration in a transaction block.
    Migrate,
    /// Read of the table that migrations rewrite.
    Ledger,
    /// INSERT of a key that other clients insert too.
    Claim,
    /// The same in REPEATABLE READ, some time after the snapshot.
    LateClaim,
    /// Read of those keys.
    Claims,
    /// UPDATE of one row in each chunk of a table that the cluster rebalances and compresses.
    Sweep,
    /// Change of the rows below continuous aggregates.
    Revise,
    /// Refresh of a continuous aggregate.
    Refresh,
    /// Read of a continuous aggregate and its rows.
    Rollup,
    /// Work with locks, foreign keys or a large transaction.
    Locking(locking::LockKind),
    /// Housekeeping, or a write beside it.
    Housekeeping(housekeeping::HousekeepingKind),
    /// Request of a collector, or a read of its points.
    Collector,
}

/// Behaviour of the clients, apart from their statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientConduct {
    /// Several clients, which wait for their answers.
    Patient,
    /// Several clients, which cancel some statements of every kind.
    Cancelling,
    /// Many cancelling clients, which prefer one access node.
    Crowding,
    /// One patient client.
    Lone,
}

impl ClientConduct {
    /// Returns the number of clients for the value of `--clients`.
    pub(crate) const fn clients(self, given: u64) -> u64 {
        match self {
            Self::Patient | Self::Cancelling => given,
            Self::Crowding => 4 * given,
            Self::Lone => 1,
        }
    }
}

impl Workload {
    /// Returns the memory limit of each node.
    pub(crate) fn memory_mib(&self) -> u64 {
        match self.does(Kind::Locking(locking::LockKind::RandomLoad)) {
            true => locking::SCARCE_MEMORY_MIB,
            false => crate::config::MEMORY_MIB,
        }
    }

    /// Returns true if the workload contains this kind of statement.
    pub(crate) fn does(&self, kind: Kind) -> bool {
        self.mix.iter().any(|(other, _)| *other == kind)
    }
}

/// A workload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// Name of the workload.
    pub(crate) name: &'static str,
    /// Short description for the command line.
    pub(crate) about: &'static str,
    /// Distribution of the times of its rows.
    pub(crate) times: Times,
    /// Behaviour of its clients.
    pub(crate) conduct: ClientConduct,
    /// Kinds of statements with their relative frequency.
    pub(crate) mix: &'static [(Kind, u64)],
}

/// All workloads.
pub(crate) const WORKLOADS: [Workload; 38] = [
    insert::WORKLOAD,
    retry::WORKLOAD,
    append::WORKLOAD,
    edges::WORKLOAD,
    aggregate::WORKLOAD,
    aggregate::EXCHANGE,
    retire::WORKLOAD,
    ddl::WORKLOAD,
    stream::WORKLOAD,
    session::WORKLOAD,
    small::WORKLOAD,
    squeeze::WORKLOAD,
    keys::WORKLOAD,
    bank::WORKLOAD,
    counter::WORKLOAD,
    counter::UPSERTS,
    counter::BLOCKS,
    hold::WORKLOAD,
    registers::WORKLOAD,
    mixed::WORKLOAD,
    caggs::WORKLOAD,
    locking::LOCKS,
    locking::QUEUE,
    locking::FAMILY,
    locking::LARGE,
    housekeeping::ROTATE,
    housekeeping::DEVICES,
    housekeeping::EXPIRE,
    housekeeping::BYSTANDER,
    schedule::WORKLOAD,
    collectors::WORKLOAD,
    interference::STALL,
    interference::CANCEL,
    interference::MIGRATE,
    interference::CLAIMS,
    interference::BATCH,
    interference::LONE,
    interference::ALL,
];

/// Returns the workload with this name.
pub(crate) fn named(name: &str) -> Option<Workload> {
    WORKLOADS.into_iter().find(|workload| workload.name == name)
}
