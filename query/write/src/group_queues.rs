//! Queues of the transactions that wait for the next group commit. A group consists of those that arrived during the last one, and
//! may [wait](regrouping) for the clients that this one has answered.

mod regrouping;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    slice,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot, time::Instant};

use self::regrouping::Regrouping;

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

    /// Returns true if its rows cost little beside the rounds of a commit. Only for such members does a group wait.
    fn is_small(&self) -> bool;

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
    regrouping: Regrouping,
}

/// A commit under way, for which a queue waits. Dropping the last one starts the next group.
#[derive(Debug)]
pub struct GroupTurn<M: GroupedCommit> {
    queues: Arc<GroupQueues<M>>,
    key: M::Key,
    began: Instant,
    /// Number of its members if all are small, else 0.
    small_members: usize,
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
            let mut turn = self.add_turn(&mut queues, key);
            turn.begin(slice::from_ref(&member));
            return Some((turn, member));
        };
        queue.waiting.push_back(member);
        if !queue.regrouping.note_arrival(queue.waiting.len()) {
            self.start_due_group(queues, &key);
        }
        None
    }

    fn add_turn(self: &Arc<Self>, queues: &mut Queues<M>, key: M::Key) -> GroupTurn<M> {
        let idle = GroupQueue { waiting: VecDeque::new(), turns: 0, regrouping: Regrouping::new() };
        queues.entry(key.clone()).or_insert(idle).turns += 1;
        GroupTurn { queues: Arc::clone(self), key, began: Instant::now(), small_members: 0 }
    }

    /// Starts a group if one is due, and removes the queue if it is idle.
    fn start_due_group(self: &Arc<Self>, mut queues: MutexGuard<'_, Queues<M>>, key: &M::Key) {
        let GroupQueue { waiting, turns, .. } = queues.get_mut(key).expect("the caller has it");
        if *turns >= M::TURNS_MAX || (*turns > 0 && waiting.len() < EARLY_MEMBERS_MIN) {
            return;
        }
        if waiting.is_empty() {
            queues.remove(key);
            return;
        }
        let members = take_group(waiting);
        let mut turn = self.add_turn(&mut queues, key.clone());
        turn.begin(&members);
        // A runtime that is stopping drops the new turn at once.
        drop(queues);
        // A task of its own, since the group must go on if a member is cancelled.
        self.runtime.spawn(M::commit_group(turn, members));
    }

    fn lock(&self) -> MutexGuard<'_, Queues<M>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn take_group<M>(waiting: &mut VecDeque<M>) -> Vec<M> {
    waiting.drain(..waiting.len().min(GROUP_MEMBERS_MAX)).collect()
}

impl<M: GroupedCommit> GroupTurn<M> {
    fn begin(&mut self, members: &[M]) {
        self.began = Instant::now();
        self.small_members = if members.iter().all(M::is_small) { members.len() } else { 0 };
    }

    /// Commits those that wait once the group is complete, or at the latest after `patience`.
    async fn regroup(mut self, completed: oneshot::Receiver<()>, patience: Duration) {
        let is_complete = tokio::time::timeout(patience, completed).await.is_ok();
        let members = {
            let mut queues = self.queues.lock();
            let queue = queues.get_mut(&self.key).expect("the queue lasts as long as the turn");
            // Timers are coarser than a quick commit.
            queue.regrouping.end(is_complete && self.began.elapsed() <= patience);
            take_group(&mut queue.waiting)
        };
        if !members.is_empty() {
            self.begin(&members);
            M::commit_group(self, members).await;
        }
    }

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
        let GroupQueue { waiting, turns, regrouping } =
            queues.get_mut(&self.key).expect("the queue lasts as long as the turn");
        *turns -= 1;
        let may_wait = *turns == 0 && waiting.iter().all(M::is_small);
        match may_wait.then(|| regrouping.begin(self.small_members, waiting.len())).flatten() {
            Some(completed) => {
                let turn = self.queues.add_turn(&mut queues, self.key.clone());
                drop(queues);
                let patience = regrouping::patience_after(self.began.elapsed());
                self.queues.runtime.spawn(turn.regroup(completed, patience));
            }
            None => self.queues.start_due_group(queues, &self.key),
        }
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
