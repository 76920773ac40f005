//! Writes one transaction: finds or creates the chunks, encodes the rows once, prepares them on every replica, and
//! commits them with one record.
//!
//! New rows are accepted while earlier ones are being encoded and sent, within limits that bound the memory. Rows of
//! a chunk are combined into parts worth sending. Encoded parts are kept until the commit: if the replicas of a chunk
//! change before that, the new ones need them. A writer that is dropped before its end aborts the transaction in the
//! background.
//!
//! Small appends wait in a buffer ([`append_buffer`]), and may commit with those of other transactions ([`append_group`]).

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use hypertide_meta::{
    Image, OpenTxn,
    catalog::{Chunk, ChunkState, Fold, MemberWrite, Reject, Table},
};
use hypertide_proto::{
    client::MESSAGE_BYTES_MAX,
    decision::Decision,
    ids::{ChunkId, Epoch, Rid, TableId, WriteId},
    time::TimeRange,
};
use hypertide_storage::batch::{Encoded, bytes_of, encode};
use tokio::task::{JoinHandle, JoinSet};

use super::{
    abort::abort,
    chunk_buffer::ChunkBuffer,
    deliver::{Delivery, contended, decide},
    lock_timeout::LockTimeout,
    split_by_chunk::{Edges, Group},
    stored_rows::stored_rows,
    write_context::WriteContext,
};
use crate::{Error, OwnRows};
use acks::Acked;
use append_buffer::AppendBuffer;
pub(crate) use append_group::AppendQueues;

mod acks;
mod append_buffer;
mod append_group;
mod commit;
mod ddl;
mod erases;
mod find_chunks;
mod one_round;
mod read_back;
mod replicate;
mod reserve;

/// Greatest total size of the encoded parts that a transaction keeps for sending again.
const KEPT_BYTES_MAX: usize = 256 << 20;
/// Greatest size of an encoded part, which must fit into one message. Only huge rows make a part that large.
const PART_BYTES_MAX: usize = MESSAGE_BYTES_MAX - (1 << 20);
/// Parts of one transaction being encoded at a time.
const ENCODINGS_MAX: usize = 4;
/// Size of rows up to which the task of the session checks and splits them itself.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Approximate limit, in bytes, for collected rows that have not been encoded.
const GATHERED_BYTES_MAX: usize = 32 << 20;
/// Pause before a delivery or proposal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time to wait for another transaction to release its reservations.
const RESERVED_PATIENCE: Duration = Duration::from_secs(1);

/// Write id and the hash of the written rows, for recognising a repeated write.
pub(crate) type WriteTag = (WriteId, u128);

/// Result of a successful commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Committed {
    /// Committed by the log entry with this index.
    Now(u64),
    /// The write id was committed earlier, with this number of rows.
    Before(u64),
    /// The transaction had no rows.
    Empty,
}

/// One chunk's share of the transaction.
#[derive(Clone, Debug)]
struct Share {
    chunk: Chunk,
    table: Arc<Table>,
    parts: Vec<Arc<Encoded>>,
    rows: u64,
    /// Set if the parts include a tombstone: the epoch in which every replica must acknowledge the parts.
    keyed: Option<Epoch>,
    /// Bounds of the times of the rows that the tombstones delete.
    erased: Option<TimeRange>,
    /// Parts that are durable on each disk.
    acks: BTreeMap<Rid, Acked>,
}

impl Share {
    /// Returns the disks that hold every part.
    fn covered(&self) -> Vec<Rid> {
        let count = self.count();
        let whole = self.acks.iter().filter(|(_, acked)| acked.whole(count));
        whole.map(|(rid, _)| *rid).collect()
    }

    /// Returns the number of parts; [`Writer::keep`] ensures that it fits.
    fn count(&self) -> u32 {
        u32::try_from(self.parts.len()).unwrap_or(u32::MAX)
    }

    /// Returns true if the chunk still takes the parts. A sealed chunk takes only deletes.
    fn is_open(&self) -> bool {
        match self.chunk.state {
            ChunkState::Open => true,
            ChunkState::Sealed => self.keyed.is_some() && self.rows == 0,
            ChunkState::Damaged => false,
        }
    }

    /// Returns the disks whose acknowledgement the commit needs.
    fn needed(&self) -> impl Iterator<Item = Rid> {
        self.chunk.write_set()
    }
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

/// Saved state of a writer for a savepoint; shares the encoded parts with the writer.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    shares: BTreeMap<ChunkId, Share>,
    found: HashMap<Place, ChunkId>,
    edges: HashMap<TableId, Arc<Edges>>,
    kept_bytes: usize,
}

/// Encoding task of a part; `None` if there were no rows.
type Encoding = JoinHandle<Result<Option<Encoded>, Error>>;

/// Writes one transaction.
#[derive(Debug)]
pub(crate) struct Writer {
    context: Arc<WriteContext>,
    txn: OpenTxn,
    shares: BTreeMap<ChunkId, Share>,
    found: HashMap<Place, ChunkId>,
    /// Irregular edges of each table's chunks, read when its first rows arrived.
    edges: HashMap<TableId, Arc<Edges>>,
    buffer: AppendBuffer,
    gathers: Gathers,
    /// Parts being encoded, in order of their numbers.
    encoding: VecDeque<(Place, Encoding)>,
    under_way: JoinSet<Delivery>,
    failed: Option<Error>,
    /// The latest reason why each disk did not store parts.
    refusals: BTreeMap<Rid, Error>,
    kept_bytes: usize,
    /// Accounts for the kept parts and the buffer.
    memory: MemoryReservation,
    /// A chunk that was sealed or dropped before the commit.
    closed: Option<ChunkId>,
    /// True if a commit was proposed and its answer was lost.
    unsure: bool,
    /// True if no majority of the access nodes responds, so that nobody can tell the outcome.
    hopeless: bool,
    /// Start of the wait for another transaction's reservations.
    held_up: Option<Instant>,
    /// Longest time of that wait.
    reserved_patience: Duration,
    /// Limit that the running statement has for such waits.
    pub(crate) lock_timeout: LockTimeout,
    /// The buckets of a continuous aggregate that the commit brings up to date.
    fold: Option<Fold>,
    /// Write ids of the members, if this is the transaction of a group.
    member_writes: Vec<MemberWrite>,
    /// The catalog with which the rows were built, if [`Writer::commit_in_group`] has to confirm it by a read barrier.
    pub(crate) unconfirmed: Option<Arc<Image>>,
    ended: bool,
}

impl Writer {
    /// Creates a writer for a new transaction.
    pub(crate) fn new(context: &Arc<WriteContext>) -> Self {
        let memory = MemoryConsumer::new("rows of a transaction");
        Self {
            memory: memory.register(&context.memory_pool),
            context: Arc::clone(context),
            txn: context.catalog.begin(),
            shares: BTreeMap::new(),
            found: HashMap::new(),
            edges: HashMap::new(),
            buffer: AppendBuffer::default(),
            gathers: Gathers::new(),
            encoding: VecDeque::new(),
            under_way: JoinSet::new(),
            failed: None,
            refusals: BTreeMap::new(),
            kept_bytes: 0,
            closed: None,
            unsure: false,
            hopeless: false,
            held_up: None,
            reserved_patience: RESERVED_PATIENCE,
            lock_timeout: LockTimeout::default(),
            fold: None,
            member_writes: Vec::new(),
            unconfirmed: None,
            ended: false,
        }
    }

    /// Sets the time to wait for rows that another transaction has reserved, after which the writer fails with 40001.
    pub(crate) fn set_patience(&mut self, patience: Duration) {
        self.reserved_patience = patience;
    }

    /// Returns the encoded rows, from which [`Writer::again`] can restart. The buffer must be empty.
    pub(crate) fn kept(&self) -> Kept {
        assert!(self.buffer.is_empty(), "buffered rows would be lost");
        let share = |share: &Share| Share {
            chunk: share.chunk.clone(),
            table: Arc::clone(&share.table),
            parts: share.parts.clone(),
            rows: share.rows,
            keyed: share.keyed,
            erased: share.erased,
            acks: BTreeMap::new(),
        };
        Kept {
            shares: self.shares.iter().map(|(id, one)| (*id, share(one))).collect(),
            found: self.found.clone(),
            edges: self.edges.clone(),
            kept_bytes: self.kept_bytes,
        }
    }

    /// Creates a writer for a new transaction with the kept parts of another one. None of them has been sent.
    pub(crate) fn again(context: &Arc<WriteContext>, kept: &Kept) -> Self {
        let mut writer = Self::new(context);
        let Kept { shares, found, edges, kept_bytes } = kept.clone();
        (writer.shares, writer.found, writer.kept_bytes) = (shares, found, kept_bytes);
        writer.edges = edges;
        writer.memory.grow(kept_bytes);
        writer.renew_epochs();
        writer
    }

    /// Returns the rows encoded so far, as a statement that begins now sees them. Without any, the transaction needs no
    /// number yet.
    pub(crate) fn written(&self) -> Option<OwnRows> {
        let parts = self.shares.iter().map(|(id, share)| (*id, share.count()));
        (!self.shares.is_empty() && !self.is_all_buffered())
            .then(|| OwnRows::new(self.txn.id(), parts).with_erased(self.erased_times()))
    }

    /// Accepts rows whose columns are exactly the table's.
    pub(crate) async fn write(
        &mut self,
        table: &Arc<Table>,
        rows: RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        // Statements may run long, but each of their steps has a limit.
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        let mut groups = self.group_rows(table, &rows, deadline).await?;
        if self.buffer_rows(table, &rows, &mut groups)? {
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
        let mut gathers = std::mem::take(&mut self.gathers);
        let (gathers, parts) = compute(bytes_of(&rows), move || {
            let parts = gather(&mut gathers, &table, &stored_rows(&rows)?, &groups)?;
            Ok((gathers, parts))
        })
        .await?;
        self.gathers = gathers;
        for (place, rows) in parts {
            self.encode(place, move || Ok(Some(encode(&rows)?)));
        }
        self.send_encoded(ENCODINGS_MAX, deadline).await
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

    /// Waits until all rows are durable on every replica, so that the transaction can read them. Fails with 40001 if a
    /// chunk was closed.
    pub(crate) async fn flush(&mut self, deadline: Instant) -> Result<(), Error> {
        let flushed = self.flush_parts(deadline).await;
        flushed.map_err(|error| self.closed.take().map_or(error, closed_concurrently))
    }

    /// Like [`Writer::flush`], but notes a closed chunk.
    async fn flush_parts(&mut self, deadline: Instant) -> Result<(), Error> {
        self.encode_gathered();
        self.send_encoded(0, deadline).await?;
        self.land().await;
        // A chunk may have been dropped long ago, while its rows were buffered.
        if let Some(share) = self.dropped_share().filter(|share| share.acks.is_empty()) {
            let chunk = share.chunk.id;
            self.closed = Some(chunk);
            return Err(Reject::ChunkClosed(chunk).into());
        }
        self.cover(Members::All, deadline).await
    }

    fn take(&mut self, table: &Arc<Table>, key: Place, chunk: Chunk) {
        self.found.insert(key, chunk.id);
        self.shares.entry(chunk.id).or_insert_with(|| Share {
            chunk,
            table: Arc::clone(table),
            parts: Vec::new(),
            rows: 0,
            keyed: None,
            erased: None,
            acks: BTreeMap::new(),
        });
    }

    /// Adds a part to the kept bytes and checks the limit.
    fn keep_bytes(&mut self, part: &Encoded) -> Result<(), Error> {
        if part.payload.len() > PART_BYTES_MAX {
            let limit = PART_BYTES_MAX >> 20;
            let message = format_args!("row is too big: it takes more than {limit} MiB compressed");
            return Err(Error::of("54000", message));
        }
        self.kept_bytes += part.payload.len();
        self.memory.try_grow(part.payload.len())?;
        if self.kept_bytes <= KEPT_BYTES_MAX {
            return Ok(());
        }
        let limit = KEPT_BYTES_MAX >> 20;
        let message =
            format_args!("transaction too large: its rows take more than {limit} MiB compressed");
        Err(Error::of("53200", message).with_hint("Write the rows in several transactions."))
    }

    /// Keeps an encoded part and returns its chunk and number.
    fn keep(&mut self, key: &Place, part: Encoded) -> Result<(ChunkId, u32), Error> {
        self.keep_bytes(&part)?;
        let share = self.found.get(key).and_then(|chunk| self.shares.get_mut(chunk));
        let share = share.ok_or_else(|| Error::of("XX000", "rows without a chunk"))?;
        share.rows += u64::from(part.rows);
        share.parts.push(Arc::new(part));
        let number = u32::try_from(share.parts.len() - 1)
            .map_err(|_| Error::of("54000", "transaction has too many parts"))?;
        Ok((share.chunk.id, number))
    }

    /// Reads the current state of the chunks from the local catalog.
    fn refresh(&mut self) {
        let image = self.context.catalog.image();
        for (id, share) in &mut self.shares {
            if let Some(chunk) =
                image.catalog.chunk(*id).filter(|chunk| chunk.epoch >= share.chunk.epoch)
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

    /// Returns the disks that may hold parts of the transaction.
    fn disks(&self) -> BTreeSet<Rid> {
        let shares = self.shares.values();
        shares.flat_map(|share| share.acks.keys().copied().chain(share.needed())).collect()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.ended || self.is_all_buffered() || (self.shares.is_empty() && self.fold.is_none()) {
            return;
        }
        self.under_way.abort_all();
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (context, txn) = (Arc::clone(&self.context), self.txn.id());
        let disks = self.disks();
        runtime.spawn(async move {
            let deadline = Instant::now() + context.commit_deadline;
            // Data nodes keep the reservations of the transaction until they learn its outcome.
            if let Some(fate) = abort(context.catalog.as_ref(), txn, deadline).await {
                decide(context, disks, Decision { txn, fate }).await;
            }
        });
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
) -> Result<Vec<(Place, RecordBatch)>, Error> {
    let mut parts = Vec::new();
    for Group { key, rows: positions, .. } in groups {
        let place = (table.id, key.clone());
        let gather = gathers.entry(place.clone());
        let gather = gather.or_insert_with(|| ChunkBuffer::new(table.columns.to_stored()));
        let complete = gather.add(rows, positions)?;
        parts.extend(complete.into_iter().map(|rows| (place.clone(), rows)));
    }
    if gathers.values().map(ChunkBuffer::bytes).sum::<usize>() > GATHERED_BYTES_MAX {
        for (place, mut gather) in std::mem::take(gathers) {
            parts.extend(gather.finish()?.map(|rows| (place, rows)));
        }
    }
    Ok(parts)
}

/// Runs CPU-heavy work on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(Error::of("XX000", error)),
    }
}

/// Runs work on rows of this size: at once if that is quicker than waking a blocking thread.
pub(crate) async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    if bytes <= INLINE_BYTES_MAX { work() } else { blocking(work).await }
}

#[cfg(test)]
mod tests;
