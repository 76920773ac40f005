//! Queues of the appends that wait for the next group commit.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hypertide_meta::catalog::Table;
use hypertide_proto::ids::TableId;
use tokio::runtime::Handle;

use super::{GroupMember, commit_group};

/// Maximum number of transactions in a group.
const GROUP_MEMBERS_MAX: usize = 256;
/// Number of waiting transactions that are worth a commit of their own, beside those under way.
const EARLY_MEMBERS_MIN: usize = 32;
/// Maximum number of turns of a queue. Beyond it, groups grow with the load.
const TURNS_MAX: usize = 3;
/// Time after which the next group starts beside a commit. That one may wait for a data node which the next does not need.
const TURN_TIMEOUT: Duration = Duration::from_millis(100);

/// The tables of a transaction, with the versions for which its rows were built. They are equal within a group, so that
/// neither a stale version nor the state of another table makes it fail.
pub type TableVersions = BTreeMap<TableId, u32>;

type Queues = BTreeMap<TableVersions, AppendQueue>;

/// Queues of an access node. Each exists exactly as long as an [`AppendTurn`] does for it.
#[derive(Clone, Debug)]
pub struct AppendQueues {
    queues: Arc<Mutex<Queues>>,
    runtime: Handle,
}

#[derive(Debug, Default)]
struct AppendQueue {
    waiting: VecDeque<GroupMember>,
    turns: usize,
}

/// A commit under way, for which a queue waits. Dropping the last one starts the next group.
#[derive(Debug)]
pub struct AppendTurn {
    queues: AppendQueues,
    tables: TableVersions,
}

impl AppendQueues {
    /// Creates queues whose groups run on this runtime.
    pub fn new(runtime: Handle) -> Self {
        Self { queues: Arc::default(), runtime }
    }

    /// Returns the runtime of the node's connections. A task that only makes calls wakes fewer threads there.
    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns true if an append to the table would now wait for a group.
    pub fn is_busy(&self, table: &Table) -> bool {
        let tables = TableVersions::from([(table.id, table.version)]);
        self.lock().contains_key(&tables)
    }

    /// Queues a member if a commit is under way. Otherwise returns the turn, with which the transaction commits by itself.
    pub(super) fn join(&self, tables: TableVersions, member: GroupMember) -> Option<AppendTurn> {
        let mut queues = self.lock();
        let Some(queue) = queues.get_mut(&tables) else {
            queues.entry(tables.clone()).or_default().turns = 1;
            return Some(AppendTurn { queues: self.clone(), tables });
        };
        queue.waiting.push_back(member);
        self.start_due_group(queues, tables);
        None
    }

    /// Starts a group if one is due, and removes the queue if it is idle.
    fn start_due_group(&self, mut queues: MutexGuard<'_, Queues>, tables: TableVersions) {
        let AppendQueue { waiting, turns } = queues.get_mut(&tables).expect("the caller has it");
        if *turns >= TURNS_MAX || (*turns > 0 && waiting.len() < EARLY_MEMBERS_MIN) {
            return;
        }
        if waiting.is_empty() {
            queues.remove(&tables);
            return;
        }
        let members = waiting.drain(..waiting.len().min(GROUP_MEMBERS_MAX)).collect();
        *turns += 1;
        // A runtime that is stopping drops the new turn at once.
        drop(queues);
        // A task of its own, since the group must go on if a member is cancelled.
        self.runtime.spawn(commit_group(AppendTurn { queues: self.clone(), tables }, members));
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AppendTurn {
    /// Runs a commit, and passes the turn on at its end or after [`TURN_TIMEOUT`].
    pub(super) async fn hold_during<F: Future + Unpin>(self, mut commit: F) -> F::Output {
        let early = tokio::time::timeout(TURN_TIMEOUT, &mut commit).await;
        drop(self);
        match early {
            Ok(output) => output,
            Err(_) => commit.await,
        }
    }
}

impl Drop for AppendTurn {
    fn drop(&mut self) {
        let mut queues = self.queues.lock();
        queues.get_mut(&self.tables).expect("the queue lasts as long as the turn").turns -= 1;
        self.queues.start_due_group(queues, std::mem::take(&mut self.tables));
    }
}

/// For the tests of the engine, which decide when a group commits.
impl AppendQueues {
    /// Takes a turn, so that transactions wait.
    pub fn take_turn(&self, tables: TableVersions) -> AppendTurn {
        self.lock().entry(tables.clone()).or_default().turns += 1;
        AppendTurn { queues: self.clone(), tables }
    }

    /// Removes the waiting transactions.
    pub fn take_waiting(&self) -> Vec<GroupMember> {
        self.lock().values_mut().flat_map(|queue| queue.waiting.drain(..)).collect()
    }
}
