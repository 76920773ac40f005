//! The sessions and waits of this access node.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use chrono::Utc;
use hypertide_meta::{CatalogWriter, SessionPeers, catalog::LockOwner};
use hypertide_proto::ids::{AccessId, TableId};
use hypertide_runtime::{Error, backends::Backends, statistics::NodeStatistics};
use tokio::{runtime::Handle, sync::mpsc};

use super::{
    Blocker, LockTarget, LockWaiter, deadlock_search,
    lock_wait::ListedWait,
    lock_waiter::WaitingSession,
    survey::{self, NodeReport, WaitReport},
};

/// Time between two searches for a wait that has outlasted its `deadlock_timeout`.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two tests for fresh looks.
const LOOK_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Lists the tables, sessions and pids of the writers whose locks only this node knows.
type WriterList = Box<dyn Fn() -> Vec<(TableId, LockOwner, i32)> + Send + Sync>;

/// The sessions and waits of this access node. Each entry ends with its handle.
pub struct WaitRegistry {
    pub(super) own: AccessId,
    pub(super) catalog: Arc<dyn CatalogWriter>,
    pub(super) peers: Option<SessionPeers>,
    pub backends: Arc<Backends>,
    pub statistics: Arc<NodeStatistics>,
    writers: WriterList,
    runtime: Handle,
    state: Mutex<RegistryState>,
}

#[derive(Default)]
struct RegistryState {
    /// Last number of a session or a wait.
    last_number: u64,
    sessions: BTreeMap<u64, Weak<WaitingSession>>,
    waits: BTreeMap<u64, WaitEntry>,
    /// True while the task runs that searches for deadlocks.
    is_searching: bool,
}

struct WaitEntry {
    report: WaitReport,
    /// Number of looks at the lock.
    looks: u64,
    /// End of `deadlock_timeout`.
    expiry: Instant,
    next_search: Instant,
    verdict: mpsc::Sender<Error>,
}

impl WaitRegistry {
    /// Creates the registry, which answers the other access nodes from now on. Searches for deadlocks run on `runtime`.
    pub fn start(
        catalog: &Arc<dyn CatalogWriter>,
        writers: WriterList,
        runtime: &Handle,
    ) -> Arc<Self> {
        let peers = Arc::clone(catalog).session_peers();
        let (own, _) = catalog.begin().coordinator();
        let registry = Arc::new(Self {
            own,
            catalog: Arc::clone(catalog),
            peers,
            backends: Arc::new(Backends::of_node(own)),
            statistics: Arc::new(NodeStatistics::new(Arc::clone(catalog))),
            writers,
            runtime: runtime.clone(),
            state: Mutex::default(),
        });
        if let Some(peers) = &registry.peers {
            let weak = Arc::downgrade(&registry);
            peers.serve(Box::new(move |body| Box::pin(survey::answer_peer(weak.upgrade(), body))));
        }
        registry
    }

    pub(super) fn add_session(&self, session: &Weak<WaitingSession>) -> u64 {
        let mut state = self.lock();
        let number = state.next_number();
        state.sessions.insert(number, Weak::clone(session));
        number
    }

    pub(super) fn remove_session(&self, number: u64) {
        self.lock().sessions.remove(&number);
    }

    pub(super) fn add_wait(
        self: &Arc<Self>,
        session: u64,
        target: LockTarget,
        blockers: Vec<Blocker>,
        deadlock_timeout: Duration,
    ) -> ListedWait {
        let (sender, verdict) = mpsc::channel(1);
        let began = Utc::now();
        let expiry = Instant::now() + deadlock_timeout;
        let mut state = self.lock();
        let id = state.next_number();
        let report =
            WaitReport { id, session, target, blockers, began, expiry: began + deadlock_timeout };
        state.waits.insert(
            id,
            WaitEntry { report, looks: 1, expiry, next_search: expiry, verdict: sender },
        );
        if !std::mem::replace(&mut state.is_searching, true) {
            self.runtime.spawn(deadlock_search::keep_searching(Arc::clone(self)));
        }
        ListedWait { id, verdict }
    }

    pub(super) fn note_look(&self, id: u64, blockers: Vec<Blocker>) {
        let mut state = self.lock();
        let entry = state.waits.get_mut(&id).expect("a wait is listed until it is dropped");
        entry.report.blockers = blockers;
        entry.looks += 1;
    }

    pub(super) fn remove_wait(&self, id: u64) {
        self.lock().waits.remove(&id);
    }

    /// Returns the waits that have outlasted their `deadlock_timeout`, if a search is due for one of them. Returns `None` if
    /// nobody waits: the searching task must then end.
    pub(super) fn take_due_waits(&self) -> Option<Vec<u64>> {
        let now = Instant::now();
        let mut state = self.lock();
        state.is_searching = !state.waits.is_empty();
        let mut expired = Vec::new();
        if state.waits.values().any(|wait| wait.next_search <= now) {
            for wait in state.waits.values_mut().filter(|wait| wait.expiry <= now) {
                wait.next_search = now + SEARCH_INTERVAL;
                expired.push(wait.report.id);
            }
        }
        state.is_searching.then_some(expired)
    }

    /// Ends a wait with an error. Returns false if it has ended or failed already.
    pub(super) fn fail_wait(&self, id: u64, error: Error) -> bool {
        self.lock().waits.get(&id).is_some_and(|wait| wait.verdict.try_send(error).is_ok())
    }

    /// Returns those of the waits that end a look at their lock before `deadline` which they have begun after this call.
    pub(super) async fn await_fresh_looks(&self, ids: &[u64], deadline: Instant) -> Vec<u64> {
        let looks = |id: &u64| self.lock().waits.get(id).map(|wait| wait.looks);
        // The next look to end may have begun already.
        let mut needed: BTreeMap<u64, u64> =
            ids.iter().filter_map(|id| Some((*id, looks(id)? + 2))).collect();
        let lags = |id: &u64, needed: u64| looks(id).is_some_and(|looks| looks < needed);
        while Instant::now() < deadline && needed.iter().any(|(id, needed)| lags(id, *needed)) {
            tokio::time::sleep(LOOK_CHECK_INTERVAL).await;
        }
        needed.retain(|id, needed| !lags(id, *needed));
        needed.into_keys().collect()
    }

    /// Returns the sessions and waits, without the backends.
    pub(super) fn report(&self) -> NodeReport {
        // Dropping the last handle of a session takes the lock.
        let sessions: Vec<_> = self.lock().sessions.values().filter_map(Weak::upgrade).collect();
        let sessions = sessions.into_iter().map(|session| LockWaiter(session).report()).collect();
        let writers = (self.writers)();
        // Last, so that a session that still waits has held all the above meanwhile.
        let waits = self.lock().waits.values().map(|wait| wait.report.clone()).collect();
        NodeReport { sessions, writers, waits, ..NodeReport::default() }
    }

    fn lock(&self) -> MutexGuard<'_, RegistryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RegistryState {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl fmt::Debug for WaitRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitRegistry").field("own", &self.own).finish_non_exhaustive()
    }
}
