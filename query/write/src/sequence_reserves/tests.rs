//! Tests the reserves of several access nodes over one catalog. The tests make the pauses themselves.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicI64, Ordering},
};

use async_trait::async_trait;
use futures::future::join_all;
use hypertide_meta::{
    Answer, Error as MetaError, Image, MemoryCatalog, OpenTxn,
    catalog::{RelationChange, RelationHeader, SequenceOptions},
};
use hypertide_proto::{ids::ClusterId, schema::ColumnType, wire::meta::StatusReply};
use proptest::{collection::vec, prelude::*};

use super::*;

const LONG: Duration = Duration::from_secs(3600);
const PLAIN: SequenceOptions = SequenceOptions {
    data_type: ColumnType::BigInt,
    start: 1,
    increment: 1,
    min: 1,
    max: i64::MAX,
    cache: 1,
    cycle: false,
};

/// The catalog of a follower that applies the log only when it has to.
#[derive(Debug)]
struct LaggingCatalog {
    log: Arc<MemoryCatalog>,
    image: Mutex<Arc<Image>>,
}

#[async_trait]
impl CatalogWriter for LaggingCatalog {
    fn cluster(&self) -> Option<ClusterId> {
        self.log.cluster()
    }

    fn image(&self) -> Arc<Image> {
        Arc::clone(&lock(&self.image))
    }

    async fn barrier(&self, _: Instant) -> Result<Arc<Image>, MetaError> {
        *lock(&self.image) = self.log.image();
        Ok(self.image())
    }

    fn hints(&self) -> &hypertide_meta::LogHints {
        self.log.hints()
    }

    async fn applied(&self, _: u64, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        self.barrier(deadline).await
    }

    async fn propose(&self, command: Command, _: Instant) -> Result<(u64, Answer), MetaError> {
        let answered = self.log.apply(&command);
        tokio::task::yield_now().await;
        Ok(answered)
    }

    fn begin(&self) -> OpenTxn {
        self.log.begin()
    }

    fn rpc(&self) -> String {
        self.log.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.log.status().await
    }
}

struct SharedSequence {
    log: Arc<MemoryCatalog>,
    id: TableId,
    transactions: AtomicI64,
}

impl SharedSequence {
    fn new(options: SequenceOptions) -> Self {
        let log = Arc::new(MemoryCatalog::default());
        let header =
            RelationHeader { schema: "public".into(), name: "s".into(), owner: "ann".into() };
        let create = RelationChange::CreateSequence { header, options, owned_by: None };
        log.apply(&Command::ChangeRelation(Box::new(create))).1.unwrap();
        let id = log.image().catalog.sequences().next().unwrap().id;
        Self { log, id, transactions: AtomicI64::new(0) }
    }

    fn start_node(&self) -> Arc<SequenceReserves> {
        let catalog = LaggingCatalog { log: Arc::clone(&self.log), image: self.log.image().into() };
        let catalog = Arc::new(catalog);
        Arc::new(SequenceReserves { catalog, active: Mutex::default(), pause: LONG })
    }

    /// Returns the request of a new transaction.
    fn request(&self, count: usize) -> ValueRequest {
        let transaction_start = self.transactions.fetch_add(1, Ordering::Relaxed);
        ValueRequest { sequence: self.id, count, transaction_start, deadline: far_deadline() }
    }

    /// Takes values one by one, each in a transaction of its own.
    async fn take(&self, node: &Arc<SequenceReserves>, calls: usize) -> Vec<i64> {
        let mut values = Vec::new();
        for _ in 0..calls {
            values.extend(node.take_values(self.request(1)).await.unwrap());
        }
        values
    }

    async fn pause(&self, node: &SequenceReserves) {
        while node.find_active(self.id).is_some() && node.test_for_pause(self.id).await {}
    }

    fn position(&self) -> i64 {
        self.log.image().catalog.sequence_position(self.id).unwrap().last_value
    }

    fn set(&self, last_value: i64) {
        let how = SequenceMove::Set(SequencePosition { last_value, is_called: true });
        self.log.apply(&Command::MoveSequence { sequence: self.id, how }).1.unwrap();
    }
}

fn far_deadline() -> Instant {
    Instant::now() + LONG
}

#[tokio::test]
async fn a_lone_client_gets_every_value_from_few_commands() {
    let sequence = SharedSequence::new(PLAIN);
    let node = sequence.start_node();
    assert_eq!(sequence.take(&node, 10_000).await, Vec::from_iter(1..=10_000));
    let image = sequence.log.image();
    assert!(image.applied < 50 && sequence.position() > 10_000);
    assert_eq!(node.used_position(&image.catalog, sequence.id).unwrap().last_value, 10_000);
    sequence.pause(&node).await;
    assert!(lock(&node.active).is_empty());
    assert!(sequence.log.image().catalog.shares_definitions(&image.catalog));
    assert_eq!(sequence.take(&sequence.start_node(), 1).await, [10_001]);
}

#[tokio::test]
async fn a_client_that_alternates_between_nodes_gets_every_value() {
    let sequence = SharedSequence::new(PLAIN);
    let nodes = [sequence.start_node(), sequence.start_node()];
    for (value, node) in (1..300).zip(nodes.iter().cycle()) {
        assert_eq!(sequence.take(node, 1).await, [value]);
    }
}

#[tokio::test]
async fn a_lone_client_gets_no_lower_value_at_its_former_node() {
    let sequence = SharedSequence::new(PLAIN);
    let node = sequence.start_node();
    sequence.take(&node, 100).await;
    let later = sequence.take(&sequence.start_node(), 1).await[0];
    node.catalog.barrier(far_deadline()).await.unwrap();
    assert_eq!(sequence.take(&node, 1).await, [later + 1]);
}

#[tokio::test]
async fn transactions_at_two_nodes_both_get_reserves() {
    let sequence = SharedSequence::new(PLAIN);
    let callers = [(); 2].map(|()| (sequence.start_node(), sequence.request(1)));
    let mut values = BTreeSet::new();
    for (node, request) in callers.iter().cycle().take(10_000) {
        values.extend(node.take_values(*request).await.unwrap());
    }
    assert_eq!(values.len(), 10_000);
    assert!(sequence.log.image().applied < 100);
}

#[tokio::test]
async fn concurrent_sessions_at_three_nodes_share_reserves() {
    let sequence = SharedSequence::new(PLAIN);
    let nodes = [(); 3].map(|()| sequence.start_node());
    let taken = join_all(nodes.iter().cycle().take(24).map(|node| sequence.take(node, 500))).await;
    assert!(taken.iter().all(|values| values.is_sorted()));
    assert_eq!(BTreeSet::from_iter(taken.concat()).len(), 12_000);
    assert!(sequence.log.image().applied < 150);
}

#[tokio::test]
async fn setval_voids_the_reserve_of_a_lagging_node_even_if_the_position_stays() {
    for pauses in [false, true] {
        let sequence = SharedSequence::new(PLAIN);
        let node = sequence.start_node();
        sequence.take(&node, 100).await;
        let end = sequence.position();
        assert!(end > 100);
        sequence.set(end);
        outlast_leases(&sequence.log.image().catalog, &[sequence.id]).await;
        if pauses {
            sequence.pause(&node).await;
        }
        assert_eq!(sequence.take(&node, 1).await, [end + 1]);
    }
}

#[tokio::test]
async fn a_sequence_ends_exactly_at_its_bound() {
    for (start, increment) in [(i64::MAX - 3 * 1999, 3), (i64::MIN + 3 * 1999, -3)] {
        let options = SequenceOptions { start, increment, min: i64::MIN, ..PLAIN };
        let sequence = SharedSequence::new(options);
        let node = sequence.start_node();
        sequence.take(&node, 1900).await;
        assert_eq!(sequence.take(&sequence.start_node(), 100).await[99], options.end());
        assert_eq!(node.take_values(sequence.request(1)).await.unwrap_err().state.0, "2200H");
    }
}

proptest! {
    #[test]
    fn no_value_repeats(
        increment in prop_oneof![-3..0_i64, 1..4_i64],
        steps in vec((0..3_usize, 0..9_u8, 1..80_usize), 0..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let sequence = SharedSequence::new(SequenceOptions { increment, min: i64::MIN, ..PLAIN });
        let mut nodes = [(); 3].map(|()| sequence.start_node());
        let mut values = Vec::new();
        runtime.block_on(async {
            for (at, action, count) in steps {
                let node = &nodes[at];
                match action {
                    0 => nodes[at] = sequence.start_node(),
                    1 => sequence.pause(node).await,
                    2 => node.recall(sequence.id, far_deadline()).await.unwrap(),
                    3 => drop(node.catalog.barrier(far_deadline()).await.unwrap()),
                    4 => sequence.set(sequence.position()),
                    // A call that is cancelled if it has to wait.
                    5 => {
                        let call = node.take_values(sequence.request(count));
                        values.extend(futures::FutureExt::now_or_never(call).into_iter().flat_map(Result::unwrap));
                    }
                    6 => values.extend(node.take_values(sequence.request(count)).await.unwrap()),
                    7 => values.extend(join_all([0, 1].map(|_| sequence.take(node, count))).await.concat()),
                    _ => values.extend(sequence.take(node, count).await),
                }
            }
        });
        prop_assert_eq!(BTreeSet::from_iter(&values).len(), values.len());
    }
}
