//! Sends replica transfers: waits until the requested commits are applied, and limits the rate.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use hypertide_proto::{
    error::{Code, RpcError},
    wire::storage::FetchPiece,
};
use tokio::sync::{mpsc, watch};

use super::{
    DataNode,
    transfers::{Counters, OUTGOING_MAX, PIECES_QUEUED, STALL_LIMIT, time_at_rate},
};
use crate::{
    ChunkStore, Error,
    rpc::pieces,
    store::transfer::{Outgoing, Wanted},
};

/// Longest time to wait for a commit that is not applied here yet.
const BEHIND_LIMIT: Duration = Duration::from_secs(10);
const BEHIND_POLL: Duration = Duration::from_millis(20);
/// Longest sleep of a rate-limited sender, after which it checks whether the receiver is still there.
const PACE_MAX: Duration = Duration::from_millis(200);

impl DataNode {
    /// Starts to send a replica to another node. The pieces arrive through the returned receiver. `limit` is the longest time
    /// without progress.
    pub(crate) async fn send_out(
        &self,
        wanted: Wanted,
        limit: Duration,
        bytes_per_second: u64,
    ) -> Result<mpsc::Receiver<Result<FetchPiece, tonic::Status>>, RpcError> {
        let limit = if limit.is_zero() { STALL_LIMIT } else { limit.min(STALL_LIMIT) };
        let deadline = Instant::now() + limit;
        let slot = Arc::clone(&self.transfers.outgoing).acquire_owned();
        let slot = tokio::time::timeout_at(deadline.into(), slot).await;
        let slot = slot.map_err(|_| {
            let message = format_args!(
                "too many transfers: {OUTGOING_MAX} other chunks are being copied from this node"
            );
            RpcError::new(Code::Overloaded, message)
        })?;
        let slot = slot.map_err(|error| RpcError::new(Code::Internal, error))?;
        let outgoing = self.prepare_out(wanted, deadline).await?;
        let (send, receive) = mpsc::channel(PIECES_QUEUED);
        let counters = Arc::clone(&self.transfers.counters);
        let (pace, stop) = (Pace::new(bytes_per_second), self.stop.subscribe());
        let out = Out { send, limit, pace, counters, stop };
        tokio::task::spawn_blocking(move || {
            out.run(outgoing);
            drop(slot);
        });
        Ok(receive)
    }

    /// Waits until the requested commits are applied here.
    async fn prepare_out(&self, wanted: Wanted, deadline: Instant) -> Result<Outgoing, RpcError> {
        let deadline = deadline.min(Instant::now() + BEHIND_LIMIT);
        loop {
            let store: Arc<ChunkStore> = Arc::clone(self.store());
            let prepared = tokio::task::spawn_blocking(move || store.outgoing(wanted)).await;
            let prepared = prepared.map_err(|error| RpcError::new(Code::Internal, error))?;
            if let Some(outgoing) = prepared? {
                return Ok(outgoing);
            }
            if Instant::now() + BEHIND_POLL >= deadline {
                let chunk = wanted.chunk;
                let here = self.store().standing(chunk).map(|s| s.applied.csn).unwrap_or_default();
                let message = format_args!("chunk {chunk} is applied only up to commit {here}");
                return Err(RpcError::new(Code::Unavailable, message));
            }
            tokio::time::sleep(BEHIND_POLL).await;
        }
    }
}

/// An outgoing transfer.
struct Out {
    send: mpsc::Sender<Result<FetchPiece, tonic::Status>>,
    /// Longest time that the receiver may take for one piece.
    limit: Duration,
    pace: Pace,
    counters: Arc<Counters>,
    stop: watch::Receiver<bool>,
}

impl Out {
    /// Sends all pieces. Blocking.
    fn run(mut self, outgoing: Outgoing) {
        let sent = outgoing.send(|piece| {
            let bytes = piece.bytes();
            self.put(Ok(pieces::to_wire(piece)))?;
            self.counters.bytes_out.fetch_add(bytes, Ordering::Relaxed);
            self.pace(bytes)
        });
        if let Err(error) = sent
            && !self.send.is_closed()
        {
            tracing::debug!("cannot send a copy: {error}");
            // If even the error cannot be sent, the end of the stream tells the receiver.
            let _ = self.put(Err(RpcError::from(error).into()));
        }
    }

    fn put(&self, piece: Result<FetchPiece, tonic::Status>) -> Result<(), Error> {
        if *self.stop.borrow() {
            return Err(gone("this data node is shutting down"));
        }
        let handle = tokio::runtime::Handle::current();
        let sent = tokio::time::timeout(self.limit, self.send.send(piece));
        match handle.block_on(sent) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(gone("the receiver of a copy disconnected")),
            Err(_) => Err(gone("the receiver did not accept the copy in time")),
        }
    }

    /// Sleeps while more has been sent than the rate allows.
    fn pace(&mut self, bytes: u64) -> Result<(), Error> {
        self.pace.sent += bytes;
        loop {
            let pause = self.pace.pause(Instant::now());
            let over = self.send.is_closed() || *self.stop.borrow();
            if pause.is_zero() || over {
                return Ok(());
            }
            std::thread::sleep(pause.min(PACE_MAX));
        }
    }
}

fn gone(why: &str) -> Error {
    Error::Rpc(RpcError::new(Code::Cancelled, why))
}

/// Rate limiter.
#[derive(Debug)]
struct Pace {
    /// Maximum rate; 0 for unlimited.
    bytes_per_second: u64,
    sent: u64,
    since: Instant,
}

impl Pace {
    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, sent: 0, since: Instant::now() }
    }

    /// Returns the pause after which the bytes sent so far comply with the rate.
    fn pause(&self, now: Instant) -> Duration {
        let due = time_at_rate(self.sent, self.bytes_per_second);
        due.saturating_sub(now.saturating_duration_since(self.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pace_spreads_bytes_over_time() {
        let mut pace = Pace::new(1000);
        pace.sent = 2500;
        let at = |seconds| pace.since + Duration::from_secs(seconds);
        assert_eq!(pace.pause(at(0)), Duration::from_millis(2500));
        assert_eq!(pace.pause(at(2)), Duration::from_millis(500));
        assert_eq!(pace.pause(at(3)), Duration::ZERO);
        assert_eq!(Pace { bytes_per_second: 0, ..pace }.pause(Instant::now()), Duration::ZERO);
    }
}
