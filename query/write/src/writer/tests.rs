//! Tests a writer whose partners do not answer.
//!
//! After a commit without an answer it reports committed, aborted or unknown, and never wrongly. It does not wait for a
//! data node that commits no longer need. What a dropped transaction block has reserved is released.

use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::{ArrayRef, Int64Array};
use async_trait::async_trait;
use datafusion::execution::runtime_env::RuntimeEnv;
use hypertide_distributed::LatencyTracker;
use hypertide_meta::{
    Answer, CatalogWriter, Error as MetaError, Image, MemoryCatalog,
    catalog::{ChunkState, Command, Outcome},
};
use hypertide_proto::{
    client::Channels,
    ids::{ClusterId, DiskId},
    schema::{Column, ColumnType, TableSchema},
    wire::meta::StatusReply,
};
use hypertide_runtime::statistics::temp_files::TempFiles;
use tokio::net::TcpListener;

use super::*;
use crate::{
    deliver::DecisionOutbox, edge_cache::EdgeCache, group_queues::GroupQueues,
    staged_catalog::StagedCatalog,
};

/// A catalog that loses the first answers.
#[derive(Debug)]
struct Lossy {
    inner: MemoryCatalog,
    /// Number of answers to lose.
    lost: AtomicUsize,
    /// True if those proposals are applied nevertheless.
    applied: bool,
    /// True if they are lost because no majority responds.
    alone: bool,
}

#[async_trait]
impl CatalogWriter for Lossy {
    fn cluster(&self) -> Option<ClusterId> {
        self.inner.cluster()
    }

    fn image(&self) -> Arc<Image> {
        self.inner.image()
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        self.inner.barrier(deadline).await
    }

    fn hints(&self) -> &hypertide_meta::LogHints {
        self.inner.hints()
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        self.inner.applied(index, deadline).await
    }

    async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(u64, Answer), MetaError> {
        let take = |lost: usize| lost.checked_sub(1);
        if self.lost.try_update(Ordering::SeqCst, Ordering::SeqCst, take).is_err() {
            return self.inner.propose(command, deadline).await;
        }
        if self.applied {
            self.inner.propose(command, deadline).await?.1.ok();
        }
        Err(match self.alone {
            true => MetaError::Undecided,
            false => MetaError::Unknown("the answer got lost".into()),
        })
    }

    fn begin(&self) -> OpenTxn {
        self.inner.begin()
    }

    fn rpc(&self) -> String {
        self.inner.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.inner.status().await
    }
}

fn register_data(disk: u8, rpc: &str) -> Command {
    let (name, rpc, http) = (format!("d{disk}"), rpc.to_owned(), String::new());
    Command::RegisterData {
        rid: None,
        name,
        disk: DiskId([disk; 16]),
        rpc,
        http,
        certificate: None,
        zone: None,
    }
}

fn create_table() -> Command {
    Command::CreateTable {
        schema: "public".to_owned(),
        name: "t".to_owned(),
        owner: "hypertide".to_owned(),
        columns: TableSchema::of(vec![Column::new("x", ColumnType::BigInt)]),
        if_not_exists: false,
    }
}

/// Commits a transaction without rows under a write id, with time for at most `lost + 1` proposals.
async fn commit(lost: usize, applied: bool, patience: Duration) -> Result<Committed, Error> {
    let (inner, lost) = (MemoryCatalog::default(), AtomicUsize::new(lost));
    commit_at(Arc::new(Lossy { inner, lost, applied, alone: false }), patience).await
}

async fn commit_at(catalog: Arc<Lossy>, patience: Duration) -> Result<Committed, Error> {
    let writer = Writer::new(&context_of(catalog));
    writer.commit(Some((WriteId([1; 16]), 7)), Instant::now() + patience).await
}

fn context_of(catalog: Arc<dyn CatalogWriter>) -> Arc<WriteContext> {
    let runtime = Arc::new(RuntimeEnv::default());
    Arc::new(WriteContext {
        catalog,
        channels: Channels::default(),
        memory_pool: Arc::clone(&runtime.memory_pool),
        memory_bytes: 2 << 30,
        temp_files: Arc::new(TempFiles::new(runtime, None)),
        commit_deadline: Duration::from_secs(30),
        append_queues: GroupQueues::new(tokio::runtime::Handle::current()),
        outbox: Arc::new(DecisionOutbox::new(LatencyTracker::default())),
        edges: EdgeCache::default(),
        backoff: Default::default(),
        staged: None,
    })
}

#[tokio::test]
async fn a_lost_answer_is_asked_for_again() {
    for applied in [true, false] {
        let committed = commit(1, applied, Duration::from_secs(60)).await;
        assert!(matches!(committed, Ok(Committed::Now(_))), "{committed:?}");
    }
}

/// The acknowledged log index must be that of the first attempt: from there on, readers see the rows.
#[tokio::test]
async fn a_commit_is_told_where_it_took_effect_first() {
    let index = async |lost, applied, patience| match commit(lost, applied, patience).await {
        Ok(Committed::Now(index)) => index,
        other => panic!("{other:?}"),
    };
    let patience = Duration::from_secs(60);
    let first = index(0, false, patience).await;
    assert_eq!(index(1, true, patience).await, first, "proposed again");
    assert_eq!(index(1, true, Duration::ZERO).await, first, "settled by an abort");
}

#[tokio::test]
async fn an_abort_settles_what_is_unknown() {
    // There is no time for a second proposal, but the abort is answered.
    let committed = commit(1, true, Duration::ZERO).await;
    assert!(matches!(committed, Ok(Committed::Now(_))), "{committed:?}");
    let aborted = commit(1, false, Duration::ZERO).await.expect_err("it was not applied");
    assert_eq!(aborted.state.0, "57P03", "{aborted}");
}

#[tokio::test]
async fn what_nobody_answers_stays_unknown() {
    for applied in [true, false] {
        let unknown = commit(usize::MAX, applied, Duration::ZERO).await.expect_err("no answer");
        assert_eq!(unknown.state.0, "08007", "{unknown}");
    }
}

#[tokio::test]
async fn without_a_majority_a_commit_is_proposed_once() {
    let (inner, lost) = (MemoryCatalog::default(), AtomicUsize::new(10));
    let catalog = Arc::new(Lossy { inner, lost, applied: false, alone: true });
    let unknown = commit_at(Arc::clone(&catalog), Duration::from_secs(60)).await;
    assert_eq!(unknown.expect_err("no answer").state.0, "08007");
    assert_eq!(catalog.lost.load(Ordering::SeqCst), 9);
}

#[tokio::test]
async fn a_delivery_ends_when_the_replica_is_removed() {
    // Connections to the first data node succeed, and nothing answers.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let rpc = listener.local_addr().expect("bound").to_string();
    let catalog = MemoryCatalog::default();
    let apply = |command| catalog.apply(&command).1.expect("accepted");
    for disk in [1, 2] {
        apply(register_data(disk, &rpc));
    }
    let Outcome::Table(table, _) = apply(create_table()) else { panic!("no table") };
    let points = vec![Vec::new()];
    let Outcome::Chunks(chunks) = apply(Command::EnsureChunks { table: table.id, points }) else {
        panic!("no chunk")
    };
    let (chunk, table) = (chunks[0].clone(), Arc::new(*table));
    let (id, hung) = (chunk.id, chunk.in_sync[0]);

    let catalog = Arc::new(catalog);
    let writer: Arc<dyn CatalogWriter> = Arc::<MemoryCatalog>::clone(&catalog);
    let mut writer = Writer::new(&context_of(writer));
    let place: Place = (table.id, Vec::new());
    writer.take(&table, place.clone(), chunk);
    let rows = RecordBatch::try_from_iter([("x", Arc::new(Int64Array::from(vec![1])) as ArrayRef)]);
    let part = encode(&rows.expect("one column")).expect("it fits");
    let (_, number) = writer.keep(&place, part).expect("it fits");
    writer.send(hung, vec![(id, number)], Instant::now() + Duration::from_secs(60));
    catalog.apply(&Command::Shrink { rid: hung, chunks: vec![id] }).1.expect("accepted");
    writer.join_one().await;
    let refusal = writer.refusals.get(&hung).expect("it was refused");
    assert_eq!(refusal.message, "the replicas of chunk c1 changed");
    assert!(!writer.missing(Members::All).contains_key(&hung));
}

#[tokio::test]
async fn deliveries_fit_into_a_message() {
    let catalog = MemoryCatalog::default();
    let apply = |command| catalog.apply(&command).1.expect("accepted");
    apply(register_data(1, "127.0.0.1:1"));
    let Outcome::Table(table, _) = apply(create_table()) else { panic!("no table") };
    let ensure = Command::EnsureChunks { table: table.id, points: vec![Vec::new()] };
    let Outcome::Chunks(chunks) = apply(ensure) else { panic!("no chunk") };
    let mut writer = Writer::new(&context_of(Arc::new(catalog)));
    let place: Place = (table.id, Vec::new());
    writer.take(&Arc::new(*table), place.clone(), chunks[0].clone());
    let parts = [20, 8, 8, 8, 1].map(|mib: usize| {
        let part =
            Encoded { rows: 1, hash: 0, payload: vec![0; mib << 20].into(), decoded_bytes: 1 };
        writer.keep(&place, part).expect("it fits")
    });
    assert_eq!(writer.deliveries(parts.into()), [&parts[..1], &parts[1..3], &parts[3..]]);
}

#[tokio::test]
async fn reserved_ids_are_released_when_a_majority_responds_again() {
    let inner = MemoryCatalog::default();
    inner.apply(&register_data(1, "127.0.0.1:1")).1.expect("a data node");
    let lost = AtomicUsize::new(0);
    let catalog = Arc::new(Lossy { inner, lost, applied: false, alone: true });
    let staged = StagedCatalog::new(Arc::<Lossy>::clone(&catalog), Arc::default());
    let deadline = Instant::now() + Duration::from_secs(60);
    let propose = async |command| {
        let (_, answer) = staged.propose(command, deadline).await.expect("a majority responds");
        answer.expect("accepted")
    };
    let Outcome::Table(table, _) = propose(create_table()).await else { panic!("no table") };
    let ensure = Command::EnsureChunks { table: table.id, points: vec![Vec::new()] };
    let Outcome::Chunks(chunks) = propose(ensure).await else { panic!("no chunk") };
    let before = catalog.image();
    assert!(before.catalog.is_reserved(chunks[0].id));

    catalog.lost.store(1, Ordering::SeqCst);
    drop(staged);
    let after = catalog.applied(before.applied + 1, deadline).await.expect("an abort");
    assert!(!after.catalog.is_reserved(chunks[0].id));
}

#[test]
fn only_an_earlier_holder_keeps_its_rows_in_a_sealing_chunk() {
    let catalog = MemoryCatalog::default();
    let apply = |command| catalog.apply(&command).1.expect("accepted");
    apply(register_data(1, "127.0.0.1:1"));
    let Outcome::Table(table, _) = apply(create_table()) else { panic!("no table") };
    let ensure = Command::EnsureChunks { table: table.id, points: vec![Vec::new()] };
    let Outcome::Chunks(chunks) = apply(ensure) else { panic!("no chunk") };
    let mut share = Share::new(chunks[0].clone(), Arc::new(*table));
    let part = |kind, rows| {
        let part = Encoded { rows, hash: 0, payload: Vec::new().into(), decoded_bytes: 0 };
        LoggedPart::new(WriteMark::START, kind, part)
    };
    for was_open in [true, false] {
        share.push(part(PartKind::Tombstone(None), 0));
        share.chunk.state = ChunkState::Sealing;
        assert!(share.is_open());
        share.push(part(PartKind::Rows, 1));
        assert_eq!(share.is_open(), was_open);
        share.void_since(WriteMark::START, false);
    }
}
