//! Queues of the transactions that wait for the next group commit. Nobody waits for a group to fill: the next one consists of
//! those that arrived during the last one.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::runtime::Handle;

/// Maximum number of transactions in a group.
const GROUP_MEMBERS_MAX: usize = 256;
/// Number of waiting transactions that are worth a commit of their own, beside those under way.
const EARLY_MEMBERS_MIN: usize = 32;
/// Time after which the next group starts beside a commit. That one may wait for a data node which the next does not need.
const TURN_TIMEOUT: Duration = Duration::from_millis(100);

/// A transaction that can commit together with others.
pub trait GroupedCommit: Debug + Send + Sized + 'static {
    /// The facts that are equal within a group.
    type Key: Clone + Debug + Ord + Send;
    /// Maximum number of turns of a queue. Beyond it, groups grow with the load.
    const TURNS_MAX: usize;

    /// Commits a group and answers its members.
    fn commit_group(
        turn: GroupTurn<Self>,
        members: Vec<Self>,
    ) -> impl Future<Output = ()> + Send + 'static;
}

type Queues<M> = BTreeMap<<M as GroupedCommit>::Key, GroupQueue<M>>;

/// Queues of an access node. Each exists exactly as long as a [`GroupTurn`] does for it.
#[derive(Debug)]
pub struct GroupQueues<M: GroupedCommit> {
    queues: Mutex<Queues<M>>,
    runtime: Handle,
}

#[derive(Debug)]
struct GroupQueue<M> {
    waiting: VecDeque<M>,
    turns: usize,
}

/// A commit under way, for which a queue waits. Dropping the last one starts the next group.
#[derive(Debug)]
pub struct GroupTurn<M: GroupedCommit> {
    queues: Arc<GroupQueues<M>>,
    key: M::Key,
}

impl<M: GroupedCommit> GroupQueues<M> {
    /// Creates queues whose groups run on this runtime.
    pub fn new(runtime: Handle) -> Arc<Self> {
        Arc::new(Self { queues: Mutex::default(), runtime })
    }

    /// Returns the runtime of the groups.
    pub const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns the number of waiting transactions; `None` if a new one would not have to wait.
    pub fn waiting(&self, key: &M::Key) -> Option<usize> {
        self.lock().get(key).map(|queue| queue.waiting.len())
    }

    /// Queues a member if a commit is under way. Otherwise returns it with the turn, with which it commits by itself.
    pub fn join(self: &Arc<Self>, key: M::Key, member: M) -> Option<(GroupTurn<M>, M)> {
        let mut queues = self.lock();
        let Some(queue) = queues.get_mut(&key) else {
            return Some((self.add_turn(&mut queues, key), member));
        };
        queue.waiting.push_back(member);
        self.start_due_group(queues, &key);
        None
    }

    fn add_turn(self: &Arc<Self>, queues: &mut Queues<M>, key: M::Key) -> GroupTurn<M> {
        let idle = GroupQueue { waiting: VecDeque::new(), turns: 0 };
        queues.entry(key.clone()).or_insert(idle).turns += 1;
        GroupTurn { queues: Arc::clone(self), key }
    }

    /// Starts a group if one is due, and removes the queue if it is idle.
    fn start_due_group(self: &Arc<Self>, mut queues: MutexGuard<'_, Queues<M>>, key: &M::Key) {
        let GroupQueue { waiting, turns } = queues.get_mut(key).expect("the caller has it");
        if *turns >= M::TURNS_MAX || (*turns > 0 && waiting.len() < EARLY_MEMBERS_MIN) {
            return;
        }
        if waiting.is_empty() {
            queues.remove(key);
            return;
        }
        let members = waiting.drain(..waiting.len().min(GROUP_MEMBERS_MAX)).collect();
        let turn = self.add_turn(&mut queues, key.clone());
        // A runtime that is stopping drops the new turn at once.
        drop(queues);
        // A task of its own, since the group must go on if a member is cancelled.
        self.runtime.spawn(M::commit_group(turn, members));
    }

    fn lock(&self) -> MutexGuard<'_, Queues<M>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: GroupedCommit> GroupTurn<M> {
    /// Runs a commit, and passes the turn on at its end or after [`TURN_TIMEOUT`].
    pub(crate) async fn hold_during<F: Future + Unpin>(self, mut commit: F) -> F::Output {
        let early = tokio::time::timeout(TURN_TIMEOUT, &mut commit).await;
        drop(self);
        match early {
            Ok(output) => output,
            Err(_) => commit.await,
        }
    }
}

impl<M: GroupedCommit> Drop for GroupTurn<M> {
    fn drop(&mut self) {
        let mut queues = self.queues.lock();
        queues.get_mut(&self.key).expect("the queue lasts as long as the turn").turns -= 1;
        self.queues.start_due_group(queues, &self.key);
    }
}

/// For the tests of the engine, which decide when a group commits.
impl<M: GroupedCommit> GroupQueues<M> {
    /// Takes a turn, so that transactions wait.
    pub fn take_turn(self: &Arc<Self>, key: M::Key) -> GroupTurn<M> {
        self.add_turn(&mut self.lock(), key)
    }

    /// Removes the waiting transactions.
    pub fn take_waiting(&self) -> Vec<M> {
        self.lock().values_mut().flat_map(|queue| queue.waiting.drain(..)).collect()
    }
}
