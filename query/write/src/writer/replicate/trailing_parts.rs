//! Reservations whose statement ends once the first replica holds them. Every competitor needs that replica, too.
//!
//! ```text
//! first replica    reserves ──────────────────────────────── further parts, sync
//! other replicas               (after 25 ms: reserve) ────── all parts, sync
//! ```
//!
//! The others get such a part with the next request of the transaction, and before that in the background, so that an idle holder
//! outlasts the first replica. The commit does not rely on these requests. The first replica is the [witness](super::witnesses) of
//! the part: a replica that gets it late refuses it if anybody has changed or locked its rows since.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use hypertide_distributed::PartsInTransit;
use hypertide_meta::catalog::Catalog;
use hypertide_proto::{
    deferred_sync::SyncRequest,
    ids::{ChunkId, Csn, NodeId, Rid, TableId, TxnId},
    version::ClusterVersion,
    wire::storage::{Part, WitnessedPart},
};
use hypertide_runtime::Error;
use tokio::{sync::watch, task::JoinSet};

use super::wire_part;
use crate::{
    deliver::{Shipment, prepare},
    refusal_backoff::WriteAssumption,
    write_context::WriteContext,
    writer::{Members, RENEWAL_PATIENCE, Share, Writer},
};

/// Time for which parts wait for another request of their transaction.
const TRAILING_DELAY: Duration = Duration::from_millis(25);
/// Time by which the pause after each refusal grows.
const RETRY_STEP: Duration = Duration::from_millis(4);
/// Greatest number of parts of a chunk that a replica may not have acknowledged at the end of a statement.
pub(in crate::writer) const TRAILING_PARTS_MAX: usize = 64;

/// The parts that replicas get in the background.
#[derive(Debug, Default)]
pub(in crate::writer) struct TrailingParts {
    trails: BTreeMap<(ChunkId, Rid), PartTrail>,
    tasks: JoinSet<()>,
    /// The latest reservation for which a replica has vouched.
    witnessed: Option<(Rid, WitnessedPart)>,
}

/// The parts of one chunk for one replica.
#[derive(Debug)]
struct PartTrail {
    /// The numbers of all that tasks have got.
    numbers: Range<u32>,
    unsent: UnsentParts,
    /// Stands for the last task, which ends after the earlier ones.
    transit: PartsInTransit,
    /// Set once a task has let readers go without an acknowledgement.
    has_failed: Arc<AtomicBool>,
}

/// The parts of a task; `None` once it has begun to send them.
#[derive(Clone, Debug)]
struct UnsentParts(Arc<Mutex<Option<Vec<Part>>>>);

impl UnsentParts {
    fn lock(&self) -> MutexGuard<'_, Option<Vec<Part>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TrailingParts {
    pub(in crate::writer) fn is_empty(&self) -> bool {
        self.trails.is_empty()
    }

    /// Stops all tasks, since the replicas have their parts or the transaction ends.
    pub(in crate::writer) fn clear(&mut self) {
        if !self.is_empty() {
            *self = Self::default();
        }
    }

    pub(super) fn note_witness(&mut self, rid: Rid, part: Option<WitnessedPart>) {
        self.witnessed = part.map(|part| (rid, part)).or(self.witnessed);
    }

    /// Returns true if a replica has all parts that the transaction reads, or gets the rest in the background.
    pub(in crate::writer) fn completes(&self, share: &Share, rid: Rid) -> bool {
        if share.lacking(rid).next().is_none() {
            return true;
        }
        let trail = self.trails.get(&(share.chunk.id, rid));
        let trail = trail.filter(|own| !own.has_failed.load(Ordering::Relaxed));
        let count = share.readable_count();
        let mut lacking = share.lacking(rid).take_while(|number| *number < count);
        lacking.all(|number| trail.is_some_and(|own| own.numbers.contains(&number)))
    }

    /// Returns the parts for which a read has to wait.
    pub(in crate::writer) fn in_transit(&self) -> BTreeMap<(ChunkId, NodeId), PartsInTransit> {
        let trails = self.trails.iter();
        trails.map(|((chunk, rid), own)| ((*chunk, rid.node), own.transit.clone())).collect()
    }

    /// Hands a task the parts of a share that a replica lacks, and that no task has yet.
    fn add(&mut self, context: &Arc<WriteContext>, txn: TxnId, share: &Share, rid: Rid) {
        let key = (share.chunk.id, rid);
        let earlier = self.trails.remove(&key);
        let Some(first) = share.lacking(rid).next() else { return };
        let handed = earlier.as_ref().map_or(first..first, |own| own.numbers.clone());
        let image = context.catalog.image();
        let part = |number| Some(wire_part(&image.catalog, share, number, share.part(number)?));
        let mut parts = share.lacking(rid).filter(|number| *number >= handed.end).filter_map(part);
        let numbers = handed.start..share.count();
        let is_added = |own: &PartTrail| {
            own.unsent.lock().as_mut().map(|unsent| unsent.extend(&mut parts)).is_some()
        };
        let trail = if earlier.as_ref().is_some_and(is_added) {
            PartTrail { numbers, ..earlier.expect("it has got the parts") }
        } else {
            let (sender, sending) = watch::channel(());
            let transit = PartsInTransit { is_needed: Arc::default(), sending };
            let unsent = UnsentParts(Arc::new(Mutex::new(Some(parts.collect()))));
            let has_failed =
                earlier.as_ref().map_or_else(Arc::default, |own| Arc::clone(&own.has_failed));
            let task = TrailingTask {
                context: Arc::clone(context),
                txn,
                rid,
                unsent: unsent.clone(),
                transit: transit.clone(),
                has_failed: Arc::clone(&has_failed),
                earlier: earlier.map(|own| own.transit),
            };
            self.tasks.spawn_on(task.run(sender), context.append_queues.runtime());
            PartTrail { numbers, unsent, transit, has_failed }
        };
        self.trails.insert(key, trail);
    }
}

/// One request in the background.
struct TrailingTask {
    context: Arc<WriteContext>,
    txn: TxnId,
    rid: Rid,
    unsent: UnsentParts,
    transit: PartsInTransit,
    has_failed: Arc<AtomicBool>,
    earlier: Option<PartsInTransit>,
}

impl TrailingTask {
    /// Sends the parts until the replica has them. Readers watch `sender`, and wait only while a competitor has to give way.
    async fn run(self, sender: watch::Sender<()>) {
        let Self { context, txn, rid, unsent, transit, has_failed, earlier } = self;
        tokio::time::timeout(TRAILING_DELAY, transit.is_needed.notified()).await.ok();
        if let Some(earlier) = earlier {
            earlier.hurry().await;
        }
        let parts = unsent.lock().take().expect("no other task takes them");
        let began = Instant::now();
        let deadline = began + context.commit_deadline;
        let mut sender = Some(sender);
        for attempt in 1.. {
            let sync = SyncRequest::Deferred;
            let shipment =
                Shipment { txn, rid, parts: parts.clone(), absent_keys: Vec::new(), sync };
            let Err(refused) = prepare(&context, shipment, deadline).await else { return };
            tracing::debug!(%txn, error = %refused.error, "trailing parts not delivered");
            let is_over = Instant::now() >= deadline || !(refused.transient || refused.reserved);
            if is_over || !refused.reserved || began.elapsed() >= RENEWAL_PATIENCE {
                // The next statement sends the parts itself, and reports a lasting refusal.
                has_failed.store(true, Ordering::Relaxed);
                drop(sender.take());
            }
            if is_over {
                return;
            }
            tokio::time::sleep(RETRY_STEP * attempt).await;
        }
    }
}

impl Writer {
    /// Waits until every competitor meets the new parts. They trail if their only reservation is the `lone` one, whose chunk was
    /// [current](Self::can_ask_for_rows) before.
    pub(in crate::writer) async fn cover_or_trail(
        &mut self,
        table: TableId,
        lone: Option<(ChunkId, u32)>,
        deadline: Instant,
    ) -> Result<(), Error> {
        if let Some((chunk, number)) = lone.filter(|(chunk, _)| self.saves_requests(*chunk))
            && self.context.backoff.admit_write(table, WriteAssumption::Witness)
        {
            self.trailing.witnessed = None;
            self.cover(Members::First, Duration::ZERO, deadline).await?;
            if let Some((first, part)) = self.trailing.witnessed.take()
                && (ChunkId(part.chunk), part.part) == (chunk, number)
                && self.let_trail((chunk, number), first, Csn(part.compared_csn))
            {
                return Ok(());
            }
            self.context.backoff.note_refusal(table, WriteAssumption::Witness);
        }
        self.cover(Members::All, Duration::ZERO, deadline).await
    }

    /// Returns true if the new parts of a chunk are likely to trail, and no other chunk needs a request.
    fn saves_requests(&self, chunk: ChunkId) -> bool {
        let share = self.shares.get(&chunk).expect("it has the parts");
        let is_complete =
            |other: &Share| other.needed().all(|rid| self.trailing.completes(other, rid));
        matches!(*share.chunk.in_sync, [first, _, ..] if may_trail(&self.context.catalog.image().catalog, share, first))
            && self.shares.values().all(|other| other.chunk.id == chunk || is_complete(other))
    }

    /// Lets the last reservation of a chunk trail, and the rows after it, which only the `first` replica holds. That one has `compared`
    /// the reservation up to a commit, or with 0 does not vouch for it. Returns false if the statement has to wait for the other replicas.
    pub(in crate::writer) fn let_trail(
        &mut self,
        (chunk, number): (ChunkId, u32),
        first: Rid,
        compared: Csn,
    ) -> bool {
        let share = self.shares.get_mut(&chunk).expect("it has the part");
        if compared == Csn(0)
            || !share.is_readable_at(first)
            || !may_trail(&self.context.catalog.image().catalog, share, first)
        {
            return false;
        }
        share.witnessed.insert(number, compared);
        for rid in share.needed().filter(|rid| *rid != first) {
            self.trailing.add(&self.context, self.txn.id(), share, rid);
        }
        true
    }
}

fn may_trail(catalog: &Catalog, share: &Share, first: Rid) -> bool {
    let has_room = |rid| share.lacking(rid).nth(TRAILING_PARTS_MAX).is_none();
    // A task cannot read the file.
    let is_in_memory = |rid| share.lacking(rid).all(|number| share.spooled(number).is_none());
    share.needed().all(|rid| has_room(rid) && is_in_memory(rid))
        && is_staying(catalog, share, first)
}

/// Returns true unless the leader may soon remove the first replica. It would not forward a reservation that arrives just before.
fn is_staying(catalog: &Catalog, share: &Share, first: Rid) -> bool {
    let is_settled = catalog.chunk(share.chunk.id).is_some_and(|chunk| {
        share.keyed == Some(chunk.epoch)
            && chunk.in_sync.first() == Some(&first)
            && chunk.joining.is_empty()
            && share.table.copies.is_none_or(|copies| chunk.in_sync.len() <= copies.into())
    });
    is_settled
        && catalog.data_node(first.node).is_some_and(|node| node.takes_rows() && !node.draining)
        // The data nodes of earlier releases overlook a lock that has committed since the witness compared the part.
        && catalog.cluster_version() >= ClusterVersion::DOMAIN_ATTRIBUTES
}
