//! Receives replica transfers: brings a chunk up to date with the replica of another data node. The sender is in
//! `node/sending.rs`.
//!
//! - A chunk has at most one transfer at a time. A second request waits for the running one, and then finds its work
//!   done.
//! - At most [`INCOMING_MAX`] transfers are received and [`OUTGOING_MAX`] sent at once. A further incoming one is
//!   refused; a further outgoing one waits.
//! - A transfer may take any time, but fails if it makes no progress.
//! - If the requester disconnects, the transfer is abandoned and the replica stays unchanged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use hypertide_proto::{
    error::{CODE_KEY, Code, RpcError},
    ids::{ChunkId, Csn, Epoch, Rid},
    wire::storage::{ChunkPoint, FetchPiece, FetchRequest},
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinHandle,
};

use super::DataNode;
use crate::{
    ChunkSpec, Error,
    rpc::pieces,
    store::transfer::{Installed, Piece, Start, Wanted},
    tables::Point,
};

/// Maximum number of transfers received at once.
const INCOMING_MAX: usize = 2;
/// Maximum number of transfers sent at once.
pub(super) const OUTGOING_MAX: usize = 2;
/// Number of pieces buffered between network and disk.
pub(super) const PIECES_QUEUED: usize = 8;
/// Number of attempts if the replica advances on its own during a transfer.
const ATTEMPTS: usize = 4;
/// Longest time without progress. It is generous, because a dead peer or a hanging disk ends the connection.
pub(super) const STALL_LIMIT: Duration = Duration::from_secs(600);
/// Number of chunks whose last transfer is remembered. Recent transfers are always remembered.
const GATES_MAX: usize = 4096;
/// Time for which a chunk is not removed after a transfer, even if a heartbeat reply asks for it: the catalog adds the
/// replica only after the copy is complete.
const KEPT_AFTER: Duration = Duration::from_secs(30);

/// Request to bring a replica up to date.
#[derive(Clone, Debug)]
pub(crate) struct CatchUp {
    pub(crate) spec: ChunkSpec,
    pub(crate) epoch: Epoch,
    /// Address of the sender, and the id and incarnation expected there.
    pub(crate) source: (String, Rid),
    /// The transfer must reach at least this commit; 0 for everything that the sender has.
    pub(crate) to: Csn,
    /// The chain at `to`, if known.
    pub(crate) chain: Option<u128>,
    /// Longest time without progress; `None` for the default.
    pub(crate) limit: Option<Duration>,
    /// Maximum rate; 0 for unlimited.
    pub(crate) bytes_per_second: u64,
    /// Ranges `(after, up_to]` of abandoned commits.
    pub(crate) lost: Vec<(Csn, Csn)>,
    /// The lines of the archive from which the replica may read.
    pub(crate) cold_lines: Vec<u64>,
}

/// State of a replica after a transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CaughtUp {
    /// Position at the requested commit, or the last applied position.
    pub(crate) point: Point,
    /// The last applied position.
    pub(crate) reached: Point,
    pub(crate) whole: bool,
    pub(crate) bytes: u64,
    pub(crate) commits: u64,
    pub(crate) rows: u64,
}

/// Transfer counters since the start of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferStats {
    /// Whole chunks received.
    pub whole: u64,
    /// Deltas received.
    pub deltas: u64,
    /// Failed incoming transfers.
    pub failed: u64,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Incoming transfers in progress.
    pub running: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    whole: AtomicU64,
    deltas: AtomicU64,
    failed: AtomicU64,
    bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
}

/// Allows one transfer of a chunk at a time, and remembers the last epoch and time of a request.
#[derive(Debug, Default)]
struct Gate {
    turn: tokio::sync::Mutex<()>,
    last: Mutex<(Epoch, Option<Instant>)>,
}

/// All transfers of a node.
#[derive(Debug)]
pub(super) struct Transfers {
    incoming: Semaphore,
    pub(super) outgoing: Arc<Semaphore>,
    gates: Mutex<BTreeMap<ChunkId, Arc<Gate>>>,
    /// Bytes that each running transfer has received, by the number of its chunk.
    received: Mutex<BTreeMap<u64, u64>>,
    pub(super) counters: Arc<Counters>,
}

impl Default for Transfers {
    fn default() -> Self {
        Self {
            incoming: Semaphore::new(INCOMING_MAX),
            outgoing: Arc::new(Semaphore::new(OUTGOING_MAX)),
            gates: Mutex::default(),
            received: Mutex::default(),
            counters: Arc::default(),
        }
    }
}

/// A running incoming transfer. Dropping it records the end, also if the requester has disconnected.
struct RunningTransfer<'a> {
    transfers: &'a Transfers,
    chunk: ChunkId,
}

impl Drop for RunningTransfer<'_> {
    fn drop(&mut self) {
        self.transfers.received().remove(&self.chunk.0);
        self.transfers.gate(self.chunk).leave();
    }
}

impl Transfers {
    pub(super) fn received(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn gate(&self, chunk: ChunkId) -> Arc<Gate> {
        let mut gates = self.gates.lock().unwrap_or_else(PoisonError::into_inner);
        if gates.len() >= GATES_MAX {
            // Forget chunks without a recent request.
            gates.retain(|_, gate| Arc::strong_count(gate) > 1 || gate.lately());
        }
        Arc::clone(gates.entry(chunk).or_default())
    }

    /// Returns true if a transfer of the chunk is in progress or ended recently.
    pub(super) fn lately(&self, chunk: ChunkId) -> bool {
        self.known(chunk).is_some_and(|gate| gate.lately() || gate.turn.try_lock().is_err())
    }

    /// Returns true if a transfer of the chunk is in progress.
    fn under_way(&self, chunk: ChunkId) -> bool {
        self.known(chunk).is_some_and(|gate| gate.turn.try_lock().is_err())
    }

    fn known(&self, chunk: ChunkId) -> Option<Arc<Gate>> {
        let gates = self.gates.lock().unwrap_or_else(PoisonError::into_inner);
        gates.get(&chunk).map(Arc::clone)
    }

    /// Waits until all outgoing transfers have ended, because they read chunk files.
    pub(super) async fn ended(&self) {
        // The semaphore is never closed, so this cannot fail.
        drop(self.outgoing.acquire_many(OUTGOING_MAX as u32).await);
    }

    fn stats(&self) -> TransferStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let Counters { whole, deltas, failed, bytes_in, bytes_out } = self.counters.as_ref();
        TransferStats {
            whole: read(whole),
            deltas: read(deltas),
            failed: read(failed),
            bytes_in: read(bytes_in),
            bytes_out: read(bytes_out),
            running: INCOMING_MAX.saturating_sub(self.incoming.available_permits()) as u64,
        }
    }

    fn count(&self, done: &Result<CaughtUp, RpcError>) {
        let add = |counter: &AtomicU64, n| {
            counter.fetch_add(n, Ordering::Relaxed);
        };
        match done {
            Ok(CaughtUp { whole, bytes, .. }) => {
                add(if *whole { &self.counters.whole } else { &self.counters.deltas }, 1);
                add(&self.counters.bytes_in, *bytes);
            }
            Err(_) => add(&self.counters.failed, 1),
        }
    }
}

impl Gate {
    /// Refuses a request of an outdated epoch.
    fn enter(&self, chunk: ChunkId, epoch: Epoch) -> Result<(), RpcError> {
        let mut last = self.last();
        let known = last.0;
        if epoch < known {
            let message = format_args!(
                "chunk {chunk} is at epoch {known}, but the request has epoch {epoch}"
            );
            return Err(RpcError::new(Code::Stale, message));
        }
        *last = (epoch, Some(Instant::now()));
        Ok(())
    }

    /// Records the end of a transfer.
    fn leave(&self) {
        self.last().1 = Some(Instant::now());
    }

    fn lately(&self) -> bool {
        self.last().1.is_some_and(|at| at.elapsed() < KEPT_AFTER)
    }

    fn last(&self) -> MutexGuard<'_, (Epoch, Option<Instant>)> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DataNode {
    /// Returns true if a chunk is being copied to this node.
    pub(crate) fn copies(&self, chunk: ChunkId) -> bool {
        self.transfers.under_way(chunk)
    }

    /// Runs work that replaces a replica as the only transfer of its chunk, unless another one is running.
    pub(crate) fn receive_alone(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        work: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let gate = self.transfers.gate(chunk);
        let _turn = gate.turn.try_lock().map_err(|_| {
            RpcError::new(Code::Stale, format_args!("chunk {chunk} is being copied"))
        })?;
        gate.enter(chunk, epoch)?;
        let _running = RunningTransfer { transfers: &self.transfers, chunk };
        work()
    }

    /// Returns the transfer counters.
    #[must_use]
    pub fn transfers(&self) -> TransferStats {
        self.transfers.stats()
    }

    /// Brings the replica of a chunk up to date with another node's.
    pub(crate) async fn catch_up(&self, request: CatchUp) -> Result<CaughtUp, RpcError> {
        let started = Instant::now();
        let (chunk, source) = (request.spec.chunk, request.source.1);
        let limit = request.limit.unwrap_or(STALL_LIMIT).min(STALL_LIMIT);
        let gate = self.transfers.gate(chunk);
        let work = async {
            let _turn = gate.turn.lock().await;
            gate.enter(chunk, request.epoch)?;
            let _slot = self.transfers.incoming.try_acquire().map_err(|_| {
                let message = format_args!(
                    "too many transfers: {INCOMING_MAX} other chunks are being copied to this node"
                );
                RpcError::new(Code::Overloaded, message)
            })?;
            let _running = RunningTransfer { transfers: &self.transfers, chunk };
            self.copy_in(&request, limit).await
        };
        let done = work.await;
        self.transfers.count(&done);
        let seconds = started.elapsed().as_secs_f64();
        match &done {
            Ok(CaughtUp { reached, whole, bytes, commits, rows, .. }) => {
                let kind = if *whole { "whole copy" } else { "delta" };
                let csn = reached.csn;
                tracing::info!(
                    "chunk {chunk} caught up with {source} to {csn}: {kind} of {bytes} bytes, {commits} commits, \
                     {rows} rows in {seconds:.3} s"
                );
            }
            Err(error) => {
                tracing::warn!(
                    "chunk {chunk} did not catch up with {source} in {seconds:.3} s: {error}"
                );
            }
        }
        done
    }

    async fn copy_in(&self, request: &CatchUp, limit: Duration) -> Result<CaughtUp, RpcError> {
        let chunk = request.spec.chunk;
        let (store, lost) = (Arc::clone(self.store()), request.lost.clone());
        let back = tokio::task::spawn_blocking(move || {
            store.take_back(chunk)?;
            store.give_up(chunk, &lost)
        });
        back.await.map_err(|error| RpcError::new(Code::Internal, error))??;
        let mut sum = CaughtUp::default();
        for _ in 0..ATTEMPTS {
            let standing = self.store().standing(chunk);
            if standing.as_ref().is_some_and(|standing| standing.lost) {
                let message = format_args!(
                    "chunk {chunk} has a corrupt part of a transaction that may still be committed"
                );
                return Err(RpcError::new(Code::Unavailable, message));
            }
            let is_kept = |line| line == 0 || request.cold_lines.contains(&line);
            let standing =
                standing.filter(|standing| !standing.damaged && is_kept(standing.stored.cold.line));
            if standing.is_some() && self.has(request).await? {
                return self.reached(request, sum).await;
            }
            let from = standing.map(|standing| standing.applied);
            let from = from.filter(|point| point.csn > Csn(0));
            let wanted = Wanted {
                chunk,
                from: from.map(|point| (point.csn, point.chain)),
                to: request.to,
                chain: request.chain,
            };
            let (bytes, installed) = self.fetch(request, (wanted, from), limit).await?;
            sum.bytes += bytes;
            if let Some(Installed { whole, received, .. }) = installed {
                sum.whole |= whole && received.rows > 0;
                (sum.commits, sum.rows) = (received.commits, received.rows);
                return self.reached(request, sum).await;
            }
        }
        let message = format_args!("chunk {chunk} changed during the transfer, retry");
        Err(RpcError::new(Code::Stale, message))
    }

    /// Returns true if the replica provably has the requested commits.
    async fn has(&self, request: &CatchUp) -> Result<bool, RpcError> {
        let here = self.point_at(request).await?;
        let known = |chain| here.is_some_and(|point| point.chain == chain);
        Ok(request.to > Csn(0) && request.chain.is_some_and(known))
    }

    async fn point_at(&self, request: &CatchUp) -> Result<Option<Point>, RpcError> {
        let (store, chunk, to) = (Arc::clone(self.store()), request.spec.chunk, request.to);
        let at = tokio::task::spawn_blocking(move || store.point_at(chunk, to)).await;
        Ok(at.map_err(|error| RpcError::new(Code::Internal, error))??)
    }

    /// Fetches and installs the requested commits; `None` if the replica has advanced meanwhile.
    async fn fetch(
        &self,
        request: &CatchUp,
        (wanted, from): (Wanted, Option<Point>),
        limit: Duration,
    ) -> Result<(u64, Option<Installed>), RpcError> {
        let Some(member) = self.membership() else {
            return Err(RpcError::new(Code::Unavailable, "this data node belongs to no cluster"));
        };
        let asked = FetchRequest {
            cluster: member.cluster.0.to_vec().into(),
            rid: Some(request.source.1.into()),
            chunk: wanted.chunk.0,
            from: from.map(|Point { csn, chain, rows }| ChunkPoint {
                csn: csn.0,
                chain: pieces::hash_bytes(chain),
                rows,
            }),
            to_csn: wanted.to.0,
            chain: wanted.chain.map(pieces::hash_bytes).unwrap_or_default(),
            deadline_ms: u32::try_from(limit.as_millis()).unwrap_or(u32::MAX),
            bytes_per_second: request.bytes_per_second,
        };
        let mut client = self.channels.storage(&request.source.0)?;
        let answer = tokio::time::timeout(limit, client.fetch(asked)).await;
        let mut stream = answer.map_err(|_| stalled(limit))?.map_err(broken)?.into_inner();
        let Some(Piece::Start(start)) = next_piece(&mut stream, limit).await? else {
            return Err(RpcError::new(
                Code::Invalid,
                "the first piece of a transfer is not its start",
            ));
        };
        let (send, receive) = mpsc::channel(PIECES_QUEUED);
        let taking = self.take_in((request.spec.clone(), wanted, start), receive);
        let mut bytes = 0;
        // The rate limit makes the sender pause after each piece.
        let mut pause = Duration::ZERO;
        let passed = loop {
            match next_piece(&mut stream, limit + pause).await {
                Ok(Some(piece)) => {
                    bytes += piece.bytes();
                    pause = time_at_rate(piece.bytes(), request.bytes_per_second);
                    *self.transfers.received().entry(wanted.chunk.0).or_default() += piece.bytes();
                    // The installing task has failed; its result has the reason.
                    if send.send(piece).await.is_err() {
                        break Ok(());
                    }
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        drop(send);
        // Wait also after a failure, so that the remains are deleted before the error is returned.
        let taken = taking.await.map_err(|error| RpcError::new(Code::Internal, error))?;
        passed?;
        Ok((bytes, taken?))
    }

    fn take_in(
        &self,
        (spec, wanted, start): (ChunkSpec, Wanted, Start),
        mut receive: mpsc::Receiver<Piece>,
    ) -> JoinHandle<Result<Option<Installed>, Error>> {
        let store = Arc::clone(self.store());
        tokio::task::spawn_blocking(move || {
            let chunk = spec.chunk;
            let mut incoming = store.incoming(spec, wanted, start)?;
            while let Some(piece) = receive.blocking_recv() {
                if incoming.take(piece)? {
                    return incoming.finish();
                }
            }
            Err(Error::Rpc(RpcError::new(
                Code::Unavailable,
                format_args!("the transfer of chunk {chunk} ended early"),
            )))
        })
    }

    /// Returns the result once everything is installed.
    async fn reached(&self, request: &CatchUp, sum: CaughtUp) -> Result<CaughtUp, RpcError> {
        let chunk = request.spec.chunk;
        let reached = self.store().standing(chunk).map(|s| s.applied).unwrap_or_default();
        if reached.csn < request.to {
            let (csn, to) = (reached.csn, request.to);
            let message =
                format_args!("chunk {chunk} was copied only up to commit {csn}, not {to}");
            return Err(RpcError::new(Code::Unavailable, message));
        }
        let (at, to) = (self.point_at(request).await?, request.to);
        let point = if request.to > Csn(0) { at.unwrap_or(reached) } else { reached };
        if let Some(expected) = request.chain
            && point.csn == request.to
            && point.chain != expected
        {
            let found = point.chain;
            let message = format_args!(
                "chunk {chunk} has chain {found:032x} at commit {to} instead of {expected:032x}"
            );
            return Err(RpcError::new(Code::Damaged, message));
        }
        Ok(CaughtUp { point, reached, ..sum })
    }
}

async fn next_piece(
    stream: &mut tonic::Streaming<FetchPiece>,
    limit: Duration,
) -> Result<Option<Piece>, RpcError> {
    let message = tokio::time::timeout(limit, stream.message()).await;
    message.map_err(|_| stalled(limit))?.map_err(broken)?.map(pieces::from_wire).transpose()
}

fn stalled(limit: Duration) -> RpcError {
    RpcError::new(
        Code::DeadlineExceeded,
        format_args!("the sender made no progress for {limit:.0?}"),
    )
}

/// Returns the time that these bytes take at a rate, of which 0 is unlimited.
pub(super) fn time_at_rate(bytes: u64, bytes_per_second: u64) -> Duration {
    let nanos = (u128::from(bytes) * 1_000_000_000).checked_div(u128::from(bytes_per_second));
    Duration::from_nanos(nanos.map_or(0, |nanos| u64::try_from(nanos).unwrap_or(u64::MAX)))
}

/// Converts a gRPC status. Unless it comes from the sender itself, the connection was lost.
fn broken(status: tonic::Status) -> RpcError {
    if status.metadata().contains_key(CODE_KEY) {
        return status.into();
    }
    RpcError::new(
        Code::Unavailable,
        format_args!("lost the connection to the sender: {}", status.message()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_of_an_epoch_that_is_over_is_refused() {
        let gate = Gate::default();
        assert!(gate.enter(ChunkId(1), Epoch(3)).is_ok());
        assert!(gate.enter(ChunkId(1), Epoch(3)).is_ok());
        let refused = gate.enter(ChunkId(1), Epoch(2)).unwrap_err();
        assert_eq!(refused.message, "chunk c1 is at epoch e3, but the request has epoch e2");
        assert!(gate.enter(ChunkId(1), Epoch(4)).is_ok());
    }
}
