//! Simulated data nodes: the content of their disks, and their part in the protocol.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_meta::catalog::{Command, DataNode, Held, Loss, Outcome};
use hypertide_proto::{
    decision::{Fate, chain_after},
    ids::{ChunkId, Csn, Epoch, Rid, TxnId},
};

use super::{
    cluster::{ACCESS, At, Bug, Cluster, Event},
    ordered::KeyFilter,
};

const HEARTBEAT_MS: u64 = 500;
const RESOLVE_MS: u64 = 1_000;
/// Age of a pending batch at which its transaction is aborted.
const OPEN_MAX_MS: u64 = 30_000;
/// Time for which a copied chunk is not dropped, because the catalog may be about to list the replica.
const KEPT_MS: u64 = 30_000;
/// Maximum time for which the removal of chunks waits for writes to other chunk files.
const DROP_DELAY_MS: u64 = 10_000;

/// A committed batch on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) csn: Csn,
    pub(crate) txn: TxnId,
    pub(crate) chain: u128,
}

/// A batch that waits for its decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub(crate) hash: u128,
    pub(crate) at: u64,
    /// The chunk's epoch when the batch was sent.
    pub(crate) epoch: Epoch,
}

/// A committed batch that waits for the chunk's previous commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    batch: Pending,
    txn: TxnId,
    prev: Csn,
}

#[derive(Clone, Debug)]
pub(crate) struct Data {
    node: usize,
    pub(crate) disk: u8,
    pub(crate) up: bool,
    pub(crate) paused: bool,
    pub(crate) slow_until: u64,
    /// The rid stored on the disk.
    pub(crate) rid: Option<Rid>,
    /// Time of the last attempt to register, which makes it count as up.
    pub(crate) entered: u64,
    /// True once it has registered after its start.
    pub(crate) serves: bool,
    pub(crate) pending: BTreeMap<(TxnId, ChunkId), Pending>,
    pub(crate) waiting: BTreeMap<(ChunkId, Csn), Waiting>,
    pub(crate) replicas: BTreeMap<ChunkId, Vec<Committed>>,
    pub(crate) copied: BTreeMap<ChunkId, u64>,
    /// Only in memory.
    pub(crate) filters: BTreeMap<ChunkId, KeyFilter>,
    /// True while chunks wait for their removal.
    pub(crate) drops: bool,
}

impl Data {
    pub(crate) fn new(node: usize) -> Self {
        Self {
            node,
            disk: 1,
            up: true,
            paused: false,
            slow_until: 0,
            rid: None,
            entered: 0,
            serves: false,
            pending: BTreeMap::new(),
            waiting: BTreeMap::new(),
            replicas: BTreeMap::new(),
            copied: BTreeMap::new(),
            filters: BTreeMap::new(),
            drops: false,
        }
    }

    pub(crate) fn stop(&mut self) {
        (self.up, self.serves, self.drops) = (false, false, false);
        self.filters.clear();
    }

    pub(crate) fn wipe(&mut self) {
        let disk = self.disk + 1;
        *self = Self { disk, entered: self.entered, ..Self::new(self.node) };
        self.stop();
    }

    /// Loses the journal: all waiting batches, and the last commits of some replicas. `lost` returns their number for a
    /// chunk.
    pub(crate) fn lose_journal(&mut self, mut lost: impl FnMut(ChunkId) -> usize) {
        self.disk += 1;
        self.pending.clear();
        self.waiting.clear();
        for (chunk, replica) in &mut self.replicas {
            replica.truncate(replica.len().saturating_sub(lost(*chunk)));
        }
        self.stop();
    }

    /// Removes all chunks except these.
    fn put_aside(&mut self, kept: &BTreeSet<ChunkId>) {
        self.pending.retain(|(_, chunk), _| kept.contains(chunk));
        self.waiting.retain(|(chunk, _), _| kept.contains(chunk));
        self.replicas.retain(|chunk, _| kept.contains(chunk));
        self.copied.clear();
    }

    /// Returns the last commit of its replica, and the chain there.
    pub(crate) fn point(&self, chunk: ChunkId) -> (Csn, u128) {
        let last = self.replicas.get(&chunk).and_then(|replica| replica.last());
        last.map_or((Csn(0), 0), |last| (last.csn, last.chain))
    }

    /// Returns true if every commit of the chunk is on the disk, committed or pending.
    pub(crate) fn holds_all(&self, chunk: ChunkId, commits: &[(TxnId, Csn)]) -> bool {
        let replica = self.replicas.get(&chunk).map_or(&[][..], Vec::as_slice);
        let place = |csn: &Csn| replica.binary_search_by_key(csn, |committed| committed.csn);
        commits.iter().all(|(txn, csn)| {
            place(csn).is_ok()
                || self.pending.contains_key(&(*txn, chunk))
                || self.waiting.contains_key(&(chunk, *csn))
        })
    }

    fn waiting(&self, chunk: ChunkId) -> impl Iterator<Item = (Csn, Waiting)> {
        let all = self.waiting.range((chunk, Csn(0))..=(chunk, Csn(u64::MAX)));
        all.map(|((_, csn), one)| (*csn, *one))
    }

    /// Returns the transactions in a chunk that are pending, or committed after a snapshot.
    pub(crate) fn unseen_txns(&self, chunk: ChunkId, snapshot: Csn) -> impl Iterator<Item = TxnId> {
        let applied = self.replicas.get(&chunk).into_iter().flatten().map(|one| (one.csn, one.txn));
        let committed = applied.chain(self.waiting(chunk).map(|(csn, one)| (csn, one.txn)));
        let pending = self.pending.keys().filter(move |(_, of)| *of == chunk).map(|(txn, _)| *txn);
        committed.filter(move |(csn, _)| *csn > snapshot).map(|(_, txn)| txn).chain(pending)
    }

    /// Returns true if it holds any commit of the chunk, applied or waiting.
    pub(crate) fn has_any(&self, chunk: ChunkId) -> bool {
        self.replicas.contains_key(&chunk) || self.waiting(chunk).next().is_some()
    }

    /// Returns true if it knows that the transaction committed in the chunk.
    pub(crate) fn has_committed(&self, chunk: ChunkId, txn: TxnId) -> bool {
        let mut applied = self.replicas.get(&chunk).into_iter().flatten();
        applied.any(|one| one.txn == txn) || self.waiting(chunk).any(|(_, one)| one.txn == txn)
    }

    /// Marks a pending batch as committed. It is applied once the chunk's previous commit is.
    fn decide(&mut self, (txn, chunk): (TxnId, ChunkId), (prev, csn): (Csn, Csn)) {
        let Some(batch) = self.pending.remove(&(txn, chunk)) else { return };
        self.waiting.insert((chunk, csn), Waiting { batch, txn, prev });
        self.advance(chunk);
    }

    /// Applies all commits whose predecessor is applied.
    pub(crate) fn advance(&mut self, chunk: ChunkId) {
        loop {
            let (last, chain) = self.point(chunk);
            let Some((csn, next)) = self.waiting(chunk).next() else { return };
            let Waiting { batch, txn, prev } = next;
            // Commits up to the last one arrived with a copy.
            if csn > last {
                if prev != last {
                    return;
                }
                let chain = chain_after(chain, csn, batch.hash);
                self.replicas.entry(chunk).or_default().push(Committed { csn, txn, chain });
            }
            self.waiting.remove(&(chunk, csn));
        }
    }

    /// Discards everything of the chunk that is not applied and was sent in or before `epoch`. Returns the number of
    /// discarded parts.
    pub(crate) fn settle(&mut self, chunk: ChunkId, epoch: Epoch) -> u64 {
        let before = self.pending.len() + self.waiting.len();
        self.pending.retain(|(_, of), batch| *of != chunk || batch.epoch > epoch);
        self.waiting.retain(|(of, _), one| *of != chunk || one.batch.epoch > epoch);
        (before - self.pending.len() - self.waiting.len()) as u64
    }

    /// Discards lost commits. Returns true if the replica had applied one of them: it is then removed as a whole,
    /// because applied commits cannot be undone.
    pub(crate) fn give_up(&mut self, chunk: ChunkId, lost: &[Loss]) -> bool {
        let within = |csn: Csn| lost.iter().any(|loss| loss.after < csn && csn <= loss.up_to);
        self.waiting.retain(|(of, csn), _| *of != chunk || !within(*csn));
        let goes = within(self.point(chunk).0);
        if goes {
            self.replicas.remove(&chunk);
            self.waiting.retain(|(of, _), _| *of != chunk);
            self.pending.retain(|(_, of), _| *of != chunk);
        }
        goes
    }
}

impl Cluster {
    fn reachable_access(&self, node: usize) -> Option<usize> {
        (0..ACCESS).find(|access| self.connected(At::Access(*access), At::Data(node)))
    }

    /// Registers a data node. It gets a new incarnation if its disk is not the registered one.
    pub(crate) fn register(&mut self, node: usize) {
        if !self.data[node].up || self.data[node].serves {
            return;
        }
        self.data[node].entered = self.now;
        let Some(rid) = self.enter(node) else {
            return self.after(300, Event::Register(node));
        };
        let counted = self.catalog.chunks().filter(|chunk| {
            chunk.in_sync.contains(&rid) || chunk.left.iter().any(|(left, _)| *left == rid)
        });
        let kept: BTreeSet<ChunkId> = counted.map(|chunk| chunk.id).collect();
        let data = &mut self.data[node];
        if data.rid != Some(rid) {
            self.totals.kept +=
                kept.iter().filter(|chunk| data.replicas.contains_key(chunk)).count() as u64;
            data.put_aside(&kept);
        }
        (data.rid, data.serves) = (Some(rid), true);
    }

    fn enter(&mut self, node: usize) -> Option<Rid> {
        let access = self.reachable_access(node)?;
        let (name, disk) = (format!("d{}", node + 1), Self::disk_id(node, self.data[node].disk));
        let mut rid = self.data[node].rid;
        let known = self.catalog.data_node_named(&name).cloned();
        // This includes a node that never received its latest incarnation number.
        let replaced =
            |known: &DataNode| known.disk != disk || rid.is_some_and(|rid| rid != known.rid);
        if let Some(known) = known.filter(replaced) {
            let held = self.data[node].replicas.keys().map(|chunk| {
                let (csn, chain) = self.data[node].point(*chunk);
                Held { chunk: *chunk, csn, chain }
            });
            // A node without an identity proves nothing.
            let held = held.filter(|_| rid.is_some()).collect();
            let reset = Command::NodeReset { rid: known.rid, disk, held };
            let Ok(Ok(Outcome::Data(data))) = self.propose(access, &reset) else { return None };
            self.go_on(known.rid, data.rid);
            rid = Some(data.rid);
        }
        let (rpc, http) = (name.clone(), String::new());
        let command =
            Command::RegisterData { rid, name, disk, rpc, http, certificate: None, zone: None };
        match self.propose(access, &command) {
            Ok(Ok(Outcome::Data(data))) => Some(data.rid),
            _ => None,
        }
    }

    /// Replaces the old incarnation of a disk in the lists of disks that held the last commits.
    fn go_on(&mut self, old: Rid, new: Rid) {
        for chunk in self.catalog.chunks().filter(|chunk| chunk.in_sync.contains(&new)) {
            let held = self.last_in_sync.get_mut(&chunk.id).into_iter().flatten();
            held.filter(|rid| **rid == old).for_each(|rid| *rid = new);
        }
    }

    /// Reports to every access node, and starts to drop the chunks that the catalog does not list.
    pub(crate) fn heartbeat(&mut self, node: usize) {
        self.after(HEARTBEAT_MS, Event::Heartbeat(node));
        let data = &self.data[node];
        if !data.up || data.paused || !data.serves {
            return;
        }
        for access in 0..ACCESS {
            if self.connected(At::Access(access), At::Data(node)) {
                self.hear(access, node);
            }
        }
        // The answers come from a catalog read after a barrier.
        let barrier = (0..ACCESS).any(|access| {
            self.connected(At::Access(access), At::Data(node)) && self.leader == Some(access)
        });
        if barrier {
            self.find_strange(node);
        }
    }

    fn find_strange(&mut self, node: usize) {
        let data = &self.data[node];
        let rid = data.rid.expect("it serves");
        let listed = |id: &ChunkId| {
            self.catalog.chunk(*id).is_some_and(|chunk| {
                let left = chunk.left.iter().any(|(left, _)| *left == rid);
                left || chunk.members().any(|member| member == rid)
            })
        };
        let held = data.replicas.keys().chain(data.pending.keys().map(|(_, chunk)| chunk));
        let held = held.chain(data.waiting.keys().map(|(chunk, _)| chunk));
        let strange: BTreeSet<ChunkId> =
            held.filter(|id| !listed(id) && !self.is_busy(node, **id)).copied().collect();
        if !strange.is_empty() && !data.drops {
            self.data[node].drops = true;
            let delay = self.below(DROP_DELAY_MS);
            self.after(delay, Event::Drop(node, strange));
        }
    }

    /// Returns true if a chunk must not be dropped, even if the catalog does not list the replica.
    fn is_busy(&self, node: usize, id: ChunkId) -> bool {
        let data = &self.data[node];
        let lately = data.copied.get(&id).is_some_and(|at| self.now < at + KEPT_MS);
        let open = |txn: TxnId| self.catalog.fate(txn).is_none();
        lately || data.pending.keys().any(|(txn, chunk)| *chunk == id && open(*txn))
    }

    pub(crate) fn drop_chunks(&mut self, node: usize, mut chunks: BTreeSet<ChunkId>) {
        // A restart cancels the removal.
        if !std::mem::take(&mut self.data[node].drops) {
            return;
        }
        if self.bug != Some(Bug::DropsUnchecked) {
            chunks.retain(|chunk| !self.is_busy(node, *chunk));
        }
        for chunk in chunks {
            self.say(|| format!("d{} drops {chunk}", node + 1));
            self.data[node].replicas.remove(&chunk);
            self.data[node].pending.retain(|(_, of), _| *of != chunk);
            self.data[node].waiting.retain(|(of, _), _| *of != chunk);
        }
    }

    /// Asks for the outcome of pending batches.
    pub(crate) fn resolve(&mut self, node: usize) {
        self.after(RESOLVE_MS, Event::Resolve(node));
        let data = &self.data[node];
        let any = !data.pending.is_empty() || !data.waiting.is_empty();
        let asks = data.up && !data.paused && data.serves && any;
        let leader = self
            .leader
            .filter(|leader| asks && self.connected(At::Access(*leader), At::Data(node)));
        let Some(leader) = leader else { return };
        let pending: Vec<(TxnId, ChunkId, u64)> =
            data.pending.iter().map(|((txn, chunk), batch)| (*txn, *chunk, batch.at)).collect();
        for (txn, chunk, at) in pending {
            let mut fate = self.catalog.fate(txn);
            if fate.is_none() && self.now > at + OPEN_MAX_MS {
                let _ = self.propose(leader, &Command::Abort { txn });
                fate = self.catalog.fate(txn);
            }
            match fate.map(|decision| decision.fate) {
                Some(Fate::Committed { csn, links }) => {
                    let link = links.iter().find(|link| link.chunk == chunk);
                    match link {
                        Some(link) => {
                            self.data[node].decide((txn, chunk), (link.prev, csn));
                        }
                        // The transaction committed in another chunk after this one was closed, or the commit was lost.
                        None => self.forget(node, txn, chunk),
                    }
                }
                Some(Fate::Aborted) => self.forget(node, txn, chunk),
                None => {}
            }
        }
        self.report_progress(node, leader);
    }

    fn forget(&mut self, node: usize, txn: TxnId, chunk: ChunkId) {
        self.data[node].pending.remove(&(txn, chunk));
    }

    fn report_progress(&mut self, node: usize, leader: usize) {
        let data = &self.data[node];
        let Some(rid) = data.rid else { return };
        let applied = data.replicas.keys().map(|chunk| (*chunk, data.point(*chunk).0)).collect();
        let _ = self.propose(leader, &Command::Progress { rid, applied });
    }

    pub(crate) fn node_of(rid: Rid) -> usize {
        rid.node.0 as usize - 1
    }
}
