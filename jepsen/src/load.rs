//! The clients. Each runs one statement after the other at its access node, and changes to another one if it gets no
//! response. All clients are tasks of this process and share its monotonic clock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    client::{Client, Failure, collectors::post_batch},
    cluster::{Cluster, Node, Role},
    config::Config,
    history::{Action, Answer, Op, Outcome, PointBatch, Rule},
    workload::{Next, Workload, collectors::draw_retry},
};

/// Time limit for a statement in seconds, before it is multiplied by the slack factor.
const STATEMENT_SECONDS: u64 = 8;
/// Pause after a refused connection, or a post with an unknown outcome.
const RECONNECT_DELAY: Duration = Duration::from_millis(300);
/// Maximum number of attempts for a statement with a write id, or a batch of points.
const ATTEMPTS_MAX: u32 = 6;
/// Percentage of acknowledged statements with a write id, and of batches, that are sent again nevertheless.
const AGAIN_PERCENT: u64 = 20;

/// State shared by all clients.
#[derive(Debug)]
pub(crate) struct Load {
    cluster: Arc<Cluster>,
    clock: Instant,
    config: Config,
    limit: Duration,
    statements: AtomicU64,
    ops: AtomicU64,
    acks: AtomicU64,
    processes: AtomicU64,
    stop: AtomicBool,
    history: mpsc::UnboundedSender<Op>,
}

impl Load {
    /// Creates the shared state; each operation is sent to `history` when it ends.
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        clock: Instant,
        config: &Config,
        history: mpsc::UnboundedSender<Op>,
    ) -> Self {
        Self {
            cluster,
            clock,
            config: config.clone(),
            limit: Duration::from_micros(config.limit_us(STATEMENT_SECONDS)),
            statements: AtomicU64::new(0),
            ops: AtomicU64::new(0),
            acks: AtomicU64::new(0),
            processes: AtomicU64::new(config.clients),
            stop: AtomicBool::new(false),
            history,
        }
    }

    /// Starts the clients.
    pub(crate) fn start(self: &Arc<Self>, workload: &Workload, clients: u64) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for number in 0..clients {
            let next = Next::new(workload, self.config.source(), number);
            tasks.spawn(Worker::new(Arc::clone(self), next, number).run());
        }
        tasks
    }

    /// Makes each client end after its current statement.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns the number of acknowledged statements.
    pub(crate) fn acks(&self) -> u64 {
        self.acks.load(Ordering::SeqCst)
    }

    /// Returns all keys that a statement may have written.
    pub(crate) fn all_keys(&self) -> Vec<u64> {
        let wids = 0..self.statements.load(Ordering::SeqCst);
        let puts = wids.flat_map(|wid| Rule::ALL.map(|rule| self.config.source().puts(wid, rule)));
        let mut keys: Vec<u64> = puts.flatten().map(|(key, _)| key).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Runs a read after all faults have ended, and retries it until `deadline`. Returns true if it was answered.
    pub(crate) async fn closing_read(
        &self,
        node: &Node,
        action: Action,
        deadline: Instant,
    ) -> bool {
        loop {
            let start_us = self.now_us();
            let read = async {
                let mut client = Client::connect(node, &self.config, self.limit * 4).await?;
                client.bypass_lookup_cache().await?;
                client.run(&action).await
            };
            let result = read.await;
            let (answered, late) = (result.is_ok(), Instant::now() > deadline);
            self.note(
                Note { process: u64::MAX, node, start_us, closing: true, cancelled: false },
                &action,
                result,
            );
            if answered || late {
                return answered;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    fn note(&self, note: Note<'_>, action: &Action, result: Result<Answer, Failure>) -> Outcome {
        let (outcome, answer, state, message) = match result {
            Ok(answer) => (Outcome::Ok, answer, String::new(), String::new()),
            Err(failure) => (failure.outcome, Answer::Nothing, failure.state, failure.message),
        };
        let op = Op {
            id: self.ops.fetch_add(1, Ordering::SeqCst),
            process: note.process,
            node: note.node.name.clone(),
            start_us: note.start_us,
            end_us: self.now_us(),
            action: action.clone(),
            outcome,
            answer,
            state,
            message,
            closing: note.closing,
            cancelled: note.cancelled,
        };
        self.acks.fetch_add(u64::from(outcome == Outcome::Ok), Ordering::SeqCst);
        // The receiver lives as long as the run.
        self.history.send(op).ok();
        outcome
    }
}

#[derive(Clone, Copy)]
struct Note<'a> {
    process: u64,
    node: &'a Node,
    start_us: u64,
    closing: bool,
    cancelled: bool,
}

struct Worker {
    load: Arc<Load>,
    next: Next,
    process: u64,
    /// Index of the access node that it uses.
    node: usize,
    client: Option<Client>,
}

impl Worker {
    fn new(load: Arc<Load>, next: Next, number: u64) -> Self {
        let node = usize::try_from(number).unwrap_or_default();
        Self { load, next, process: number, node, client: None }
    }

    async fn run(mut self) {
        while !self.load.stopped() {
            if self.next.rejoins_crowd() && self.node != 0 {
                self.client = None;
                self.node = 0;
            }
            let wid = self.load.statements.fetch_add(1, Ordering::SeqCst);
            let action = self.next.action(wid);
            match action {
                Action::Insert { named: true, .. } => self.insist(&action).await,
                Action::Post(batch) => self.deliver_batch(batch).await,
                _ => {
                    self.once(&action).await;
                }
            }
            let pause = self.next.rng().range(0, 2 * self.load.config.pause_ms + 1);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Sends a statement with a write id until it is acknowledged, each time through another access node.
    async fn insist(&mut self, action: &Action) {
        for _ in 0..ATTEMPTS_MAX {
            let outcome = self.once(action).await;
            let again = self.next.rng().chance(AGAIN_PERCENT);
            if outcome == Outcome::Ok && !again {
                return;
            }
            self.move_on();
            if self.load.stopped() {
                return;
            }
        }
    }

    /// Posts a batch until it is acknowledged, each time to the next access node.
    async fn deliver_batch(&mut self, mut batch: PointBatch) {
        for _ in 0..ATTEMPTS_MAX {
            // After a failure, `once` has already changed the node.
            match self.once(&Action::Post(batch)).await {
                Outcome::Ok if self.next.rng().chance(AGAIN_PERCENT) => self.move_on(),
                Outcome::Ok => return,
                Outcome::Info => tokio::time::sleep(RECONNECT_DELAY).await,
                Outcome::Fail => {}
            }
            if self.load.stopped() {
                return;
            }
            batch = draw_retry(batch, self.next.rng());
        }
    }

    async fn once(&mut self, action: &Action) -> Outcome {
        let load = Arc::clone(&self.load);
        let access: Vec<&Node> = load.cluster.of(Role::Access).collect();
        let Some(node) = access.get(self.node % access.len().max(1)).copied() else {
            return Outcome::Fail;
        };
        let start_us = load.now_us();
        let (result, cancelled) = self.attempt(node, action).await;
        let lost = result.as_ref().is_err_and(|failure| failure.lost);
        let note = Note { process: self.process, node, start_us, closing: false, cancelled };
        let outcome = load.note(note, action, result);
        if outcome == Outcome::Info {
            self.process = load.processes.fetch_add(1, Ordering::SeqCst);
        }
        if lost {
            self.move_on();
        }
        if outcome == Outcome::Fail && lost {
            // The node may be down: do not retry at once.
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        outcome
    }

    /// Runs an action. Returns its result, and true if the client sent a cancel request meanwhile.
    async fn attempt(&mut self, node: &Node, action: &Action) -> (Result<Answer, Failure>, bool) {
        // A post must also reach a node that accepts no SQL connection.
        if let Action::Post(batch) = action {
            return (post_batch(node, *batch, self.load.limit).await, false);
        }
        let delay = self.next.cancel_delay();
        let mut client = match self.client.take() {
            Some(client) => client,
            None => match Client::connect(node, &self.load.config, self.load.limit).await {
                Ok(client) => client,
                Err(failure) => return (Err(failure), false),
            },
        };
        let request = client.cancel_request();
        let mut cancelled = false;
        let cancelling = async {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
                cancelled = true;
                request.await;
            }
            std::future::pending().await
        };
        let result = tokio::select! {
            result = client.run(action) => result,
            never = cancelling => never,
        };
        // A late request would cancel a later statement of this connection.
        self.client = (!cancelled).then_some(client);
        (result, cancelled)
    }

    /// Switches to the next access node.
    fn move_on(&mut self) {
        self.client = None;
        self.node += 1;
    }
}
