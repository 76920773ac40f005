//! Writes one transaction: finds or creates the chunks, encodes the rows once, prepares them on every replica, and
//! commits them with one record.
//!
//! New rows are accepted while earlier ones are being encoded and sent, within limits that bound the memory. Rows of
//! a chunk are combined into parts worth sending. Encoded parts are kept until the commit: if the replicas of a chunk
//! change before that, the new ones need them. A writer that is dropped before its end aborts the transaction in the
//! background.
//!
//! A statement that loses a conflict waits for the holder ([`reserve`]) and is undone alone ([`undo`]).
//! Small appends wait in a buffer ([`append_buffer`]), and may commit with those of other transactions ([`append_group`]).
//! So may a statement that changes a few rows by their keys ([`postponed`]). In a block, only the commit waits for disks.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use append_buffer::AppendBuffer;
pub use append_buffer::BufferedRow;
pub use append_group::AppendQueues;
use arrow::array::RecordBatch;
use commit::CommitProgress;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use delete_lists::DeleteLists;
pub use delete_lists::ListedParts;
use hypertide_distributed::OwnRows;
use hypertide_meta::{
    Image, OpenTxn,
    catalog::{
        Chunk, Fold, LockClaim, MemberWrite, Reject, ReportedCounts, SentNotifications, Table,
    },
};
use hypertide_proto::{
    client::MESSAGE_BYTES_MAX,
    decision::Decision,
    ids::{ChunkId, Rid, TableId, WriteId},
};
use hypertide_runtime::Error;
use hypertide_storage::batch::{Encoded, bytes_of, encode};
pub use lost_replicas::name_lost_replicas;
pub use postponed::KeySearch;
use postponed::PostponedWrite;
use reserve::RowConflict;
pub use reserve::{FindingReplica, LostAttempts, RowQuery, WriteAttempts};
use share::{LoggedPart, PartKind, Share};
pub use statement_state::StatementState;
use tokio::task::{JoinHandle, JoinSet};
use undo::ParkedShare;
pub use undo::WriteMark;

use super::{
    abort::abort,
    chunk_buffer::{ChunkBuffer, part_bytes_for},
    deliver::{Delivery, contended, decide},
    references::NotedKeys,
    row_moves::RowMoves,
    split_by_chunk::{Edges, Group},
    stored_rows::stored_rows,
    write_context::WriteContext,
};
use crate::{locks::SessionLocks, waits::LockWaiter};

mod append_buffer;
pub mod append_group;
mod commit;
mod ddl;
mod delete_lists;
mod erases;
mod find_chunks;
pub mod footprint;
mod lost_replicas;
mod note_keys;
mod one_round;
mod part_locks;
mod postponed;
mod read_back;
mod replicate;
mod reserve;
mod share;
mod statement_state;
mod undo;

/// Greatest size of an encoded part, which must fit into one message. Only huge rows make a part that large.
const PART_BYTES_MAX: usize = MESSAGE_BYTES_MAX - (1 << 20);
/// Parts of one transaction being encoded at a time.
const ENCODINGS_MAX: usize = 4;
/// Size of rows up to which the task of the session checks and splits them itself.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Approximate limit for collected rows that have not been encoded, in full parts.
const GATHERED_PARTS_MAX: usize = 4;
/// Pause before a delivery or proposal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time for another transaction to give up places at a new replica, if this one has held them at the old ones.
const RENEWAL_PATIENCE: Duration = Duration::from_secs(10);

/// Write id and the hash of the written rows, for recognising a repeated write.
pub type WriteTag = (WriteId, u128);

/// Result of a successful commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// Committed by the log entry with this index.
    Now(u64),
    /// The write id was committed earlier. A single statement has reported this row count.
    Before(u64),
    /// The transaction had no rows.
    Empty,
}

/// Replicas to send to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Members {
    /// All replicas whose acknowledgement the commit needs.
    All,
    /// The first in-sync replica. Reservations are made there before they are made elsewhere, so that one of two
    /// competing transactions gets all of them.
    First,
}

impl Members {
    fn of(self, share: &Share) -> impl Iterator<Item = Rid> {
        let count = if self == Self::All { usize::MAX } else { 1 };
        share.needed().take(count)
    }
}

/// Table and group key, by which a group's chunk is found.
type Place = (TableId, Vec<i64>);

/// Collected rows of each chunk that have not been encoded.
type Gathers = BTreeMap<Place, ChunkBuffer>;

/// Encoding task of a part; `None` if there were no rows.
type Encoding = JoinHandle<Result<Option<Encoded>, Error>>;

/// Writes one transaction.
#[derive(Debug)]
pub struct Writer {
    context: Arc<WriteContext>,
    txn: OpenTxn,
    /// True if data nodes may know the transaction by other things than its shares, so that the log must decide it.
    is_known_elsewhere: bool,
    /// The last mark, which precedes all new parts.
    pub step: WriteMark,
    shares: BTreeMap<ChunkId, Share>,
    parked: BTreeMap<ChunkId, ParkedShare>,
    /// Tasks that send undo parts.
    releases: Vec<JoinHandle<()>>,
    found: HashMap<Place, ChunkId>,
    /// Irregular edges of each table's chunks, read when its first rows arrived.
    edges: HashMap<TableId, Arc<Edges>>,
    buffer: AppendBuffer,
    gathers: Gathers,
    /// Parts being encoded, in order of their numbers.
    encoding: VecDeque<(Place, Encoding)>,
    under_way: JoinSet<Delivery>,
    syncs: replicate::DeferredSyncs,
    trailing: replicate::TrailingParts,
    /// True if a query has run since the last INSERT in one round.
    pub has_read: bool,
    /// Number of rows that their lookup has reserved.
    rows_taken_by_lookups: u64,
    failed: Option<Error>,
    /// The latest reason why each disk did not store parts.
    refusals: BTreeMap<Rid, Error>,
    /// Time since which a replica has had no disk space for new parts.
    full_since: Option<Instant>,
    /// Size of the parts in memory.
    kept_bytes: usize,
    spool: replicate::PartSpool,
    lists: DeleteLists,
    /// Accounts for the kept parts and the buffer.
    memory: MemoryReservation,
    /// A chunk that was sealed or dropped before the commit.
    closed: Option<ChunkId>,
    progress: CommitProgress,
    /// True if the fence of another session has refused the last commit record.
    pub is_locked_out: bool,
    /// The latest refusal of a reservation.
    conflict: Option<RowConflict>,
    pub statement: StatementState,
    /// The session on whose behalf the writer waits.
    pub(crate) waiter: LockWaiter,
    /// The locks of that session; `None` for folds and groups.
    pub session_locks: Option<SessionLocks>,
    /// False if rows that another transaction holds give 40001 at once.
    pub waits: bool,
    /// True if the transaction has one snapshot, so that no statement can run again.
    pub repeats_reads: bool,
    /// The buckets of a continuous aggregate that the commit brings up to date.
    fold: Option<Fold>,
    /// Write ids of the members, if this is the transaction of a group.
    member_writes: Vec<MemberWrite>,
    /// The locks of the session, without which the transaction must not commit.
    pub locks: Option<Box<LockClaim>>,
    /// The notifications that the commit sends.
    pub notifications: Option<Arc<SentNotifications>>,
    /// The row counts that the commit stores with its write id.
    pub counts: ReportedCounts,
    /// The catalog with which the rows were built, if [`Writer::commit_in_group`] has to confirm it by a read barrier.
    pub unconfirmed: Option<Arc<Image>>,
    /// The keys that foreign keys have to check at the commit.
    pub references: NotedKeys,
    /// The keys that updatable cursors have to follow.
    pub row_moves: RowMoves,
}

impl Writer {
    /// Creates a writer for a new transaction.
    pub fn new(context: &Arc<WriteContext>) -> Self {
        let memory = MemoryConsumer::new("rows of a transaction");
        Self {
            memory: memory.register(&context.memory_pool),
            context: Arc::clone(context),
            txn: context.catalog.begin(),
            is_known_elsewhere: false,
            step: WriteMark::START,
            shares: BTreeMap::new(),
            parked: BTreeMap::new(),
            releases: Vec::new(),
            found: HashMap::new(),
            edges: HashMap::new(),
            buffer: AppendBuffer::default(),
            gathers: Gathers::new(),
            encoding: VecDeque::new(),
            under_way: JoinSet::new(),
            syncs: Default::default(),
            trailing: Default::default(),
            has_read: false,
            rows_taken_by_lookups: 0,
            failed: None,
            refusals: BTreeMap::new(),
            full_since: None,
            kept_bytes: 0,
            spool: Default::default(),
            lists: DeleteLists::default(),
            is_locked_out: false,
            closed: None,
            progress: CommitProgress::Open,
            conflict: None,
            statement: StatementState::default(),
            waiter: LockWaiter::default(),
            session_locks: None,
            waits: true,
            repeats_reads: false,
            fold: None,
            member_writes: Vec::new(),
            notifications: None,
            counts: ReportedCounts::default(),
            locks: None,
            unconfirmed: None,
            references: NotedKeys::default(),
            row_moves: RowMoves::default(),
        }
    }

    /// Makes the transaction one of a session, with its limits for waits.
    pub fn set_waiter(&mut self, waiter: &LockWaiter) {
        waiter.adopt(&self.txn);
        self.waiter = waiter.clone();
    }

    /// Returns the rows encoded so far, as a statement that begins now sees them. Without any, the transaction needs no
    /// number yet.
    pub fn written(&self) -> Option<OwnRows> {
        let parts = self.shares.iter().map(|(id, share)| (*id, share.readable_count()));
        (!self.shares.is_empty() && !self.is_all_buffered()).then(|| {
            OwnRows::new(self.txn.id(), parts)
                .with_erased(self.erased_times())
                .with_parts_in_transit(self.trailing.in_transit())
                .with_pin(self.pin_parts(self.step.next()))
        })
    }

    /// Accepts rows whose columns are exactly the table's, and checks neither rules nor keys: rows that the table had before, or
    /// those of a continuous aggregate.
    pub async fn write_unchecked(
        &mut self,
        table: &Arc<Table>,
        rows: RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.accept_rows(table, rows, table.columns.keys.is_empty(), deadline).await
    }

    /// Like [`Writer::write_unchecked`]. The rows `may_wait` in the buffer if they have no keys, or these are reserved.
    async fn accept_rows(
        &mut self,
        table: &Arc<Table>,
        rows: RecordBatch,
        may_wait: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        if rows.num_columns() == 0 && rows.num_rows() > 0 {
            let what = format_args!("a row in table \"{}\", which has no columns,", table.name);
            return Err(Error::unsupported(what).with_hint("Add a column first."));
        }
        let mut groups = self.group_rows(table, &rows, deadline).await?;
        // Statements may run long, but each of their steps has a limit.
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        if may_wait && self.buffer_rows(table, &rows, &mut groups)? {
            return Ok(());
        }
        // Boxed, since each small append would otherwise copy the state of a large one.
        Box::pin(self.collect_rows(Arc::clone(table), rows, groups, deadline)).await
    }

    /// Collects rows by chunk, and sends the parts that are full.
    async fn collect_rows(
        &mut self,
        table: Arc<Table>,
        rows: RecordBatch,
        groups: Vec<Group>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let part_bytes = self.part_bytes();
        let mut gathers = std::mem::take(&mut self.gathers);
        let (gathers, parts) = compute(bytes_of(&rows), move || {
            let parts = gather(&mut gathers, &table, &stored_rows(&rows)?, &groups, part_bytes)?;
            Ok((gathers, parts))
        })
        .await?;
        self.gathers = gathers;
        for (place, rows) in parts {
            self.encode(place, move || Ok(Some(encode(&rows)?)));
        }
        self.send_encoded(ENCODINGS_MAX, deadline).await
    }

    /// Returns the size of a full part before encoding.
    pub fn part_bytes(&self) -> usize {
        part_bytes_for(self.context.memory_bytes)
    }

    /// Starts encoding a part.
    fn encode(
        &mut self,
        place: Place,
        work: impl FnOnce() -> Result<Option<Encoded>, Error> + Send + 'static,
    ) {
        self.encoding.push_back((place, tokio::task::spawn_blocking(work)));
    }

    /// Sends encoded parts, and waits until at most `most` parts are still being encoded.
    async fn send_encoded(&mut self, most: usize, deadline: Instant) -> Result<(), Error> {
        let fresh = self.keep_encoded(most).await?;
        self.send_fresh(fresh, deadline).await
    }

    /// Keeps encoded parts until at most `most` parts are still being encoded, and returns their numbers.
    async fn keep_encoded(&mut self, most: usize) -> Result<BTreeMap<ChunkId, Vec<u32>>, Error> {
        self.spool_if_due().await?;
        self.encode_buffered().await?;
        let mut fresh: BTreeMap<ChunkId, Vec<u32>> = BTreeMap::new();
        while let Some((_, work)) = self.encoding.front()
            && (self.encoding.len() > most || work.is_finished())
            && let Some((place, work)) = self.encoding.pop_front()
        {
            let part = work.await.map_err(|error| Error::of("XX000", error))??;
            if let Some(part) = part {
                let (chunk, number) = self.keep(&place, part)?;
                fresh.entry(chunk).or_default().push(number);
            }
        }
        Ok(fresh)
    }

    /// Starts encoding all collected rows.
    fn encode_gathered(&mut self) {
        for (place, mut gather) in std::mem::take(&mut self.gathers) {
            self.encode(place, move || {
                Ok(gather.finish()?.map(|rows| encode(&rows)).transpose()?)
            });
        }
    }

    /// Waits until every replica has all rows, so that the transaction can read them. Fails with 40001 if a
    /// chunk was closed.
    pub async fn flush(&mut self, deadline: Instant) -> Result<(), Error> {
        let flushed = self.flush_parts(deadline).await;
        flushed.map_err(|error| self.closed.take().map_or(error, |chunk| self.closed_error(chunk)))
    }

    /// Like [`Writer::flush`], but notes a closed chunk.
    async fn flush_parts(&mut self, deadline: Instant) -> Result<(), Error> {
        self.encode_gathered();
        self.send_encoded(0, deadline).await?;
        self.spool_if_due().await?;
        self.land().await;
        // A chunk may have been dropped long ago, while its rows were buffered.
        if let Some(share) = self.dropped_share().filter(|share| share.acks.is_empty()) {
            let chunk = share.chunk.id;
            self.closed = Some(chunk);
            return Err(Reject::ChunkClosed(chunk).into());
        }
        self.cover(Members::All, RENEWAL_PATIENCE, deadline).await
    }

    fn take(&mut self, table: &Arc<Table>, key: Place, chunk: Chunk) {
        self.found.insert(key, chunk.id);
        self.share_for(table, chunk);
    }

    /// Returns the share of a chunk, which may be new.
    fn share_for(&mut self, table: &Arc<Table>, chunk: Chunk) -> &mut Share {
        if let Some(mut share) = self.unpark_share(chunk.id) {
            share.chunk = chunk.clone();
            share.table = Arc::clone(table);
            share.earlier_tables.clear();
            self.shares.insert(chunk.id, share);
        }
        self.shares.entry(chunk.id).or_insert_with(|| Share::new(chunk, Arc::clone(table)))
    }

    /// Adds a part to the kept bytes.
    fn keep_bytes(&mut self, part: &Encoded) -> Result<(), Error> {
        if part.payload.len() > PART_BYTES_MAX {
            let limit = PART_BYTES_MAX >> 20;
            let message = format_args!("row is too big: it takes more than {limit} MiB compressed");
            return Err(Error::of("54000", message));
        }
        self.kept_bytes += part.payload.len();
        self.charge_parts();
        Ok(())
    }

    /// Keeps an encoded part and returns its chunk and number.
    fn keep(&mut self, key: &Place, part: Encoded) -> Result<(ChunkId, u32), Error> {
        self.keep_bytes(&part)?;
        let share = self.found.get(key).and_then(|chunk| self.shares.get_mut(chunk));
        let share = share.ok_or_else(|| Error::of("XX000", "rows without a chunk"))?;
        let number = share.push(LoggedPart::new(self.step, PartKind::Rows, part));
        Ok((share.chunk.id, number))
    }

    /// Reads the current state of the chunks from the local catalog.
    fn refresh(&mut self) {
        let image = self.context.catalog.image();
        for (id, share) in &mut self.shares {
            if let Some(chunk) = image
                .catalog
                .chunk(*id)
                .filter(|chunk| chunk.epoch >= share.chunk.epoch && **chunk != share.chunk)
            {
                share.chunk = chunk.clone();
            }
        }
    }

    fn learn(&mut self, chunk: Chunk) {
        if let Some(share) = self.shares.get_mut(&chunk.id) {
            share.chunk = chunk;
        }
    }

    fn all_shares(&self) -> impl Iterator<Item = &Share> {
        self.shares.values().chain(self.parked.values().map(|parked| &parked.share))
    }

    /// Returns the disks that may hold parts of the transaction.
    fn disks(&self) -> BTreeSet<Rid> {
        self.all_shares()
            .flat_map(|share| share.acks.keys().copied().chain(share.needed()))
            .collect()
    }

    /// Starts a task that aborts the transaction and tells the data nodes; `None` if the node is stopping.
    fn abort_in_background(&mut self) -> Option<JoinHandle<()>> {
        self.under_way = JoinSet::new();
        self.trailing.clear();
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        let context = Arc::clone(&self.context);
        let txn = self.txn.id();
        let disks = self.disks();
        Some(runtime.spawn(async move {
            let deadline = Instant::now() + context.commit_deadline;
            // Data nodes keep the reservations of the transaction until they learn its outcome.
            if let Some(fate) = abort(context.catalog.as_ref(), txn, deadline).await {
                decide(context, disks, Decision { txn, fate }).await;
            }
        }))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let is_unknown = self.is_all_buffered() || (self.is_unused() && self.fold.is_none());
        if self.progress != CommitProgress::Ended && !is_unknown {
            self.abort_in_background();
        }
    }
}

/// Returns the error for a statement whose chunk was closed, and which must read its rows again.
fn closed_concurrently(chunk: ChunkId) -> Error {
    contended(format_args!("Chunk {chunk} was sealed or dropped by a concurrent command."))
}

fn repartitioned(table: &Table) -> Error {
    let message =
        format_args!("the partitioning of table \"{}\" was changed concurrently", table.name);
    Error::of("40001", message).with_hint("Run the statement again.")
}

/// Collects rows in the form of chunk stores by chunk, and returns the full parts, or all parts if the collected rows exceed their memory limit.
fn gather(
    gathers: &mut Gathers,
    table: &Table,
    rows: &RecordBatch,
    groups: &[Group],
    part_bytes: usize,
) -> Result<Vec<(Place, RecordBatch)>, Error> {
    let mut parts = Vec::new();
    for Group { key, rows: positions, .. } in groups {
        let place = (table.id, key.clone());
        let gather = gathers.entry(place.clone());
        let gather = gather
            .or_insert_with(|| ChunkBuffer::with_part_bytes(table.columns.to_stored(), part_bytes));
        let complete = gather.add(rows, positions)?;
        parts.extend(complete.into_iter().map(|rows| (place.clone(), rows)));
    }
    if gathers.values().map(ChunkBuffer::bytes).sum::<usize>() > GATHERED_PARTS_MAX * part_bytes {
        for (place, mut gather) in std::mem::take(gathers) {
            parts.extend(gather.finish()?.map(|rows| (place, rows)));
        }
    }
    Ok(parts)
}

/// Runs CPU-heavy work on a blocking thread.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(Error::of("XX000", error)),
    }
}

/// Runs work on rows of this size: at once if that is quicker than waking a blocking thread.
pub async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    if bytes <= INLINE_BYTES_MAX { work() } else { blocking(work).await }
}

#[cfg(test)]
mod tests;
