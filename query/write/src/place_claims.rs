//! The claims of one statement: its positions in the queues of data nodes, and the places that have passed to it.
//!
//! Claims only give fairness and progress. One that cannot be released ends with its transaction, or expires.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use hypertide_proto::{
    call_stream::{CLAIM, CLAIM_FREE, RELEASE_CLAIMS},
    error::{Code, RpcError},
    ids::{ChunkId, Rid, TxnId},
    wire::storage::{ClaimFreeRequest, ClaimRequest, ReleaseClaimsRequest},
};
use hypertide_storage::{ClaimAnswer, ClaimOwner, WantedPlaces};
use tokio::task::{AbortHandle, JoinHandle};

use super::write_context::WriteContext;

/// Time limit of a call, beyond the wait that it asks for.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts to deliver a release, and the pause after a failed one.
const RELEASE_ATTEMPTS: u32 = 3;
const RELEASE_PAUSE: Duration = Duration::from_millis(200);
/// Pause between two renewals. A granted claim expires after 30 s without one.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(8);

/// Number of the next statement that claims places.
static NEXT_STATEMENT: AtomicU64 = AtomicU64::new(1);

/// The claims of one statement. Dropping them releases them in the background.
#[derive(Debug)]
pub struct PlaceClaims {
    context: Arc<WriteContext>,
    /// The replicas that may have claims. Each knows the statement under another number, and so can be released alone.
    asked: BTreeMap<(ChunkId, Rid, TxnId), u64>,
    /// For each of their disks, a task that keeps granted claims alive during a long statement.
    renewals: BTreeMap<(Rid, TxnId), AbortHandle>,
    /// True if [`PlaceClaims::claim_free`] has skipped a row that may be free.
    pub(super) has_skipped_range: bool,
}

impl PlaceClaims {
    /// Creates an empty set of claims.
    pub fn new(context: &Arc<WriteContext>) -> Self {
        Self {
            context: Arc::clone(context),
            asked: BTreeMap::new(),
            renewals: BTreeMap::new(),
            has_skipped_range: false,
        }
    }

    /// Queues for places, and waits up to `wait` for them. Another call within two seconds keeps the position in the queue.
    pub async fn claim(
        &mut self,
        txn: TxnId,
        rid: Rid,
        wanted: &WantedPlaces,
        wait: Duration,
    ) -> Result<ClaimAnswer, RpcError> {
        let (cluster, address) = find_disk(&self.context, rid)?;
        let request = ClaimRequest {
            cluster,
            rid: Some(rid.into()),
            owner: Some(self.note_request(txn, rid, wanted.chunk).into()),
            wanted: Some(wanted.into()),
            wait_ms: wait.as_millis().try_into().expect("a call waits for a moment only"),
            is_probe: false,
        };
        let call = CLAIM.call(&self.context.channels, &address, request);
        Ok(ask_about_holders(&self.context, wait, call).await?.into())
    }

    /// Claims the first `count` rows that no other transaction holds, and returns their positions. With `skips_changed`, a row
    /// that was changed after its snapshot counts as held.
    pub async fn claim_free(
        &mut self,
        txn: TxnId,
        rid: Rid,
        rows: &[WantedPlaces],
        count: usize,
        skips_changed: bool,
    ) -> Result<Vec<u32>, RpcError> {
        let Some(first) = rows.first() else { return Ok(Vec::new()) };
        let (cluster, address) = find_disk(&self.context, rid)?;
        let request = ClaimFreeRequest {
            cluster,
            rid: Some(rid.into()),
            owner: Some(self.note_request(txn, rid, first.chunk).into()),
            rows: rows.iter().map(Into::into).collect(),
            count: count.min(rows.len()).try_into().expect("the rows fit into a message"),
            skips_changed,
        };
        let call = CLAIM_FREE.call(&self.context.channels, &address, request);
        let reply = ask_about_holders(&self.context, Duration::ZERO, call).await?;
        self.has_skipped_range |= reply.has_skipped_range;
        Ok(reply.rows)
    }

    /// Ends all claims.
    pub async fn release(&mut self) {
        self.release_where(|_, _| true).await;
    }

    /// Ends the claims at some replicas.
    pub(crate) async fn release_where(&mut self, is_released: impl Fn(ChunkId, Rid) -> bool) {
        if let Some(releasing) = self.start_release(is_released) {
            // The task continues if a data node is slow.
            tokio::time::timeout(RELEASE_PAUSE, releasing).await.ok();
        }
    }

    fn start_release(
        &mut self,
        is_released: impl Fn(ChunkId, Rid) -> bool,
    ) -> Option<JoinHandle<()>> {
        let released: Vec<_> =
            self.asked.extract_if(.., |(chunk, rid, _), _| is_released(*chunk, *rid)).collect();
        if released.is_empty() {
            return None;
        }
        if self.asked.is_empty() {
            std::mem::take(&mut self.renewals).values().for_each(AbortHandle::abort);
        }
        let context = Arc::clone(&self.context);
        Some(tokio::runtime::Handle::try_current().ok()?.spawn(async move {
            let release = |((_, rid, txn), statement)| {
                release_at(&context, rid, ClaimOwner { txn, statement })
            };
            join_all(released.into_iter().map(release)).await;
        }))
    }

    fn note_request(&mut self, txn: TxnId, rid: Rid, chunk: ChunkId) -> ClaimOwner {
        let next = || NEXT_STATEMENT.fetch_add(1, Ordering::Relaxed);
        self.renewals.entry((rid, txn)).or_insert_with(|| {
            let owner = ClaimOwner { txn, statement: next() };
            tokio::spawn(keep_renewing(Arc::clone(&self.context), rid, owner)).abort_handle()
        });
        ClaimOwner { txn, statement: *self.asked.entry((chunk, rid, txn)).or_insert_with(next) }
    }
}

impl Drop for PlaceClaims {
    fn drop(&mut self) {
        self.start_release(|_, _| true);
    }
}

/// Asks a replica whether other transactions are deleting rows, or have changed them. Claims nothing.
pub(super) async fn probe_places(
    context: &WriteContext,
    txn: Option<TxnId>,
    rid: Rid,
    wanted: &WantedPlaces,
) -> Result<ClaimAnswer, RpcError> {
    let (cluster, address) = find_disk(context, rid)?;
    let request = ClaimRequest {
        cluster,
        rid: Some(rid.into()),
        owner: txn.map(|txn| ClaimOwner { txn, statement: 0 }.into()),
        wanted: Some(wanted.into()),
        wait_ms: 0,
        is_probe: true,
    };
    let call = CLAIM.call(&context.channels, &address, request);
    Ok(ask_about_holders(context, Duration::ZERO, call).await?.into())
}

/// Runs a call whose answer tells of other transactions, and which may `wait` for them.
async fn ask_about_holders<T>(
    context: &WriteContext,
    wait: Duration,
    call: impl Future<Output = Result<T, impl Into<RpcError>>>,
) -> Result<T, RpcError> {
    let answer = call_within(wait + CALL_TIMEOUT, call).await;
    context.catalog.hints().note_doubt();
    answer
}

async fn keep_renewing(context: Arc<WriteContext>, rid: Rid, owner: ClaimOwner) {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if let Err(error) = Box::pin(send_renewal(&context, rid, owner)).await {
            tracing::debug!(%rid, %error, "cannot renew claims");
        }
    }
}

/// Claims no rows. Like every request, this extends the granted claims of the transaction.
async fn send_renewal(context: &WriteContext, rid: Rid, owner: ClaimOwner) -> Result<(), RpcError> {
    let (cluster, address) = find_disk(context, rid)?;
    let request = ClaimFreeRequest {
        cluster,
        rid: Some(rid.into()),
        owner: Some(owner.into()),
        ..Default::default()
    };
    call_within(CALL_TIMEOUT, CLAIM_FREE.call(&context.channels, &address, request)).await.map(drop)
}

async fn release_at(context: &WriteContext, rid: Rid, owner: ClaimOwner) {
    for _ in 0..RELEASE_ATTEMPTS {
        let Err(error) = send_release(context, rid, owner).await else { return };
        tracing::debug!(%rid, %error, "cannot release claims");
        tokio::time::sleep(RELEASE_PAUSE).await;
    }
}

async fn send_release(context: &WriteContext, rid: Rid, owner: ClaimOwner) -> Result<(), RpcError> {
    let (cluster, address) = find_disk(context, rid)?;
    let request = ReleaseClaimsRequest { cluster, owner: Some(owner.into()) };
    call_within(CALL_TIMEOUT, RELEASE_CLAIMS.call(&context.channels, &address, request))
        .await
        .map(drop)
}

/// Returns the id of the cluster and the address of a disk's data node.
pub(super) fn find_disk(context: &WriteContext, rid: Rid) -> Result<(Bytes, String), RpcError> {
    let image = context.catalog.image();
    let node = image.catalog.data_node(rid.node).filter(|node| node.rid == rid);
    match context.catalog.cluster().zip(node) {
        Some((cluster, node)) => Ok((cluster.0.to_vec().into(), node.rpc.clone())),
        None => Err(RpcError::new(Code::Unavailable, format_args!("disk {rid} is not registered"))),
    }
}

pub(super) async fn call_within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, impl Into<RpcError>>>,
) -> Result<T, RpcError> {
    let late = |_| RpcError::new(Code::DeadlineExceeded, "no response before the deadline");
    tokio::time::timeout(limit, call).await.map_err(late)?.map_err(Into::into)
}
