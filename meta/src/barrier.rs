//! Read barriers: the log index that a linearizable read must have applied.
//!
//! While the log is calm, a quorum read confirms this node's own index. Otherwise the leader tells its commit index. A single voter
//! confirms it on the thread of the reader.
//!
//! Only one request is in progress at a time, for all readers that were waiting when it started. A reader
//! that arrives later waits for the next request, because the answer to the current one may be older than the last
//! write acknowledged before the reader arrived.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use hypertide_proto::{
    call_stream::READ_BARRIER,
    error::{Code, RpcError},
    wire::meta::ReadBarrierRequest,
};
use tokio::sync::{mpsc, oneshot};

use crate::{Error, leader::Leader, raft::NotRead};

/// Maximum number of waiting readers. When the queue is full, a reader waits for a place until its deadline.
const READERS_MAX: usize = 16_384;
/// Pause before the leader is asked again. A change of the leader ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Time limit for one answer of the leader.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a quorum read after which the leader is asked as well. It is the delay that a silent voter causes.
const HEDGE_AFTER: Duration = Duration::from_millis(10);

/// Index of a barrier, or the reason why there is none yet.
type Barred = Result<u64, RpcError>;
type Reader = oneshot::Sender<Barred>;

/// Batches the requests of many readers: one request at a time answers all readers that wait for it.
#[derive(Clone, Debug)]
struct Shared {
    readers: mpsc::Sender<Reader>,
}

impl Shared {
    /// Starts the task that calls `ask`. It ends when the last handle is dropped.
    fn start<F>(ask: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Barred> + Send,
    {
        let (readers, mut queue) = mpsc::channel::<Reader>(READERS_MAX);
        tokio::spawn(async move {
            while let Some(first) = queue.recv().await {
                let mut waiting = vec![first];
                while let Ok(reader) = queue.try_recv() {
                    waiting.push(reader);
                }
                let barred = ask().await;
                for reader in waiting {
                    // A reader that has given up waiting has dropped its receiver.
                    let _ = reader.send(barred.clone());
                }
            }
        });
        Self { readers }
    }

    async fn ask(&self) -> Barred {
        let stopped = || RpcError::new(Code::Unavailable, "this access node is shutting down");
        let (reader, barred) = oneshot::channel();
        self.readers.send(reader).await.map_err(|_| stopped())?;
        barred.await.map_err(|_| stopped())?
    }
}

/// Read barriers of this node.
#[derive(Clone, Debug)]
pub(crate) struct Barrier {
    leader: Arc<Leader>,
    /// Requests the barrier from this node, if it leads.
    leading: Shared,
    /// Requests the barrier from a majority, or else from the current leader.
    any: Shared,
}

impl Barrier {
    pub(crate) fn start(leader: Arc<Leader>) -> Self {
        let own = Arc::clone(&leader);
        let leading = Shared::start(move || read_index(Arc::clone(&own)));
        let (other, asked) = (Arc::clone(&leader), leading.clone());
        let turn = Arc::new(AtomicUsize::new(0));
        let any =
            Shared::start(move || ask_group(Arc::clone(&other), asked.clone(), Arc::clone(&turn)));
        Self { leader, leading, any }
    }

    /// Returns the commit index if this node leads.
    pub(crate) async fn leading(&self) -> Barred {
        self.leading.ask().await
    }

    /// Returns the index that a read starting now must have applied.
    pub(crate) async fn index(&self, deadline: Instant) -> Result<u64, Error> {
        let request = self.leader.majority().request();
        // Readers that never wait must still let other tasks run.
        tokio::task::coop::consume_budget().await;
        let index = match self.leader.group().read_alone() {
            Some(index) => index,
            None => tokio::select! {
                index = self.ask_until(deadline) => index?,
                () = request.hopeless() => return Err(Error::NoMajority),
            },
        };
        request.answered();
        Ok(index)
    }

    async fn ask_until(&self, deadline: Instant) -> Result<u64, Error> {
        let until = tokio::time::Instant::from_std(deadline);
        let mut last = RpcError::new(Code::Unavailable, "no answer before the deadline");
        loop {
            match tokio::time::timeout_at(until, self.any.ask()).await {
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(error)) => last = error,
                Err(_) => return Err(Error::Unavailable(last.message)),
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(Error::Unavailable(last.message));
            }
            self.leader.changed(RETRY_PAUSE).await;
        }
    }
}

async fn read_index(leader: Arc<Leader>) -> Barred {
    leader.group().read_index().await.map_err(|error| match error {
        NotRead::NotLeader => RpcError::new(Code::NotLeader, "this access node is not the leader"),
        NotRead::NoQuorum(reason) => RpcError::new(Code::Unavailable, reason),
    })
}

/// Tries a quorum read, and asks the leader if that proves nothing or is late. `turn` then moves on to other voters.
async fn ask_group(leader: Arc<Leader>, leading: Shared, turn: Arc<AtomicUsize>) -> Barred {
    let mut read = pin!(leader.group().quorum_read(turn.load(Ordering::Relaxed)).fuse());
    if let Ok(Some(index)) = tokio::time::timeout(HEDGE_AFTER, &mut read).await {
        return Ok(index);
    }
    turn.fetch_add(1, Ordering::Relaxed);
    tokio::select! {
        Some(index) = read => Ok(index),
        barred = ask_leader(&leader, leading) => barred,
    }
}

async fn ask_leader(leader: &Leader, leading: Shared) -> Barred {
    if leader.here() {
        return leading.ask().await;
    }
    let address = leader.leader_address()?;
    let asking = async {
        let vote = leader.group().current_vote().await;
        let request =
            ReadBarrierRequest { cluster: leader.cluster_bytes(), from: leader.own().0, vote };
        READ_BARRIER.call(leader.channels(), &address, request).await
    };
    let asked = tokio::time::timeout(ASK_TIMEOUT, asking).await;
    let late = |_| RpcError::new(Code::Unavailable, "the leader did not answer in time");
    Ok(asked.map_err(late)??.index)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use tokio::sync::Semaphore;

    use super::*;

    /// A reader that arrives during a request does not get its answer; all such readers share the next one.
    #[tokio::test]
    async fn late_readers_share_the_next_question() {
        let (asked, gate) = (Arc::new(AtomicU64::new(0)), Arc::new(Semaphore::new(0)));
        let (count, open) = (Arc::clone(&asked), Arc::clone(&gate));
        let shared = Shared::start(move || {
            let (count, open) = (Arc::clone(&count), Arc::clone(&open));
            async move {
                let number = count.fetch_add(1, Ordering::SeqCst) + 1;
                open.acquire().await.expect("never closed").forget();
                Ok(number)
            }
        });
        let ask = |shared: &Shared| {
            let shared = shared.clone();
            tokio::spawn(async move { shared.ask().await.expect("answered") })
        };
        let first = ask(&shared);
        while asked.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let late: Vec<_> = (0..10).map(|_| ask(&shared)).collect();
        while shared.readers.capacity() != READERS_MAX - 10 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(2);
        assert_eq!(first.await.expect("no panic"), 1);
        for reader in late {
            assert_eq!(reader.await.expect("no panic"), 2);
        }
        assert_eq!(asked.load(Ordering::SeqCst), 2);
    }
}
