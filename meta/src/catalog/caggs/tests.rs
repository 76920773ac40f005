//! The rules for continuous aggregates, one by one and in random histories ([`model`]).

mod model;

use std::{collections::BTreeMap, convert::Infallible};

use hypertide_proto::{
    ids::{AccessId, Boot, ChunkId, Csn, DiskId, TableId, TxnId},
    schema::{Column, ColumnType, TableSchema},
    time::TimeRange,
    version::ClusterVersion,
};

use super::*;
use crate::catalog::{
    Catalog, Changes, Chunk, ChunkOrigin, ChunkState, Command, CommitPart, CommitRecord, Held,
    HypertableSpec, IdCounts, LastIds, Outcome, Reject, RelationChange, RelationHeader,
    StagedCommit, ViewQuery, ViewSource,
    rebuild::{NodeRemains, ReplicaRemains, Terms, rebuild},
};

const SOURCE: TableId = TableId(1);
/// Width of a bucket, and of a chunk. Buckets cross the edges of chunks on purpose.
const WIDTH: i64 = 2;
const INTERVAL: i64 = 3;

/// A catalog with one data node and the hypertable [`SOURCE`].
struct TestLog {
    catalog: Catalog,
    csn: Csn,
    /// The stored rows, with which each command compares the catalog; `None` to save that time.
    rows: Option<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl TestLog {
    fn new() -> Self {
        let mut log = Self { catalog: Catalog::default(), csn: Csn(0), rows: None };
        log.catalog.counters.cluster_version = ClusterVersion::TIMESCALE_API;
        let at = || "host:1".to_owned();
        for command in [
            Command::RegisterAccess {
                id: AccessId(1),
                rpc: at(),
                pg: at(),
                flight: at(),
                http: at(),
            },
            Command::RegisterData {
                rid: None,
                name: String::new(),
                disk: DiskId([1; 16]),
                rpc: at(),
                http: at(),
                certificate: None,
                zone: None,
            },
        ] {
            log.apply(command).unwrap();
        }
        log.create_hypertable("m");
        Self { rows: Some(log.catalog.rows().collect()), ..log }
    }

    #[expect(clippy::needless_pass_by_value, reason = "callers build the command in place")]
    fn apply(&mut self, command: Command) -> Result<Outcome, Reject> {
        let mut changes = Changes::default();
        self.csn = self.csn.next();
        let answer = self.catalog.apply(&command, self.csn, 0, &mut changes);
        if let Some(rows) = &mut self.rows {
            for key in changes.keys() {
                rows.remove(&key.to_bytes());
                rows.extend(self.catalog.row(key).map(|row| (key.to_bytes(), row)));
            }
            self.catalog.check().unwrap();
            assert_eq!(Catalog::from_rows(&*rows).unwrap(), self.catalog, "after {command}");
        }
        answer
    }

    fn change(&mut self, change: RelationChange) -> Result<Outcome, Reject> {
        self.apply(Command::ChangeRelation(Box::new(change)))
    }

    fn create_hypertable(&mut self, name: &str) -> TableId {
        let RelationHeader { schema, name, owner } = header(name);
        self.apply(Command::CreateTable {
            schema,
            name,
            owner,
            columns: columns(),
            if_not_exists: false,
        })
        .unwrap();
        let table = self.catalog.counters.table;
        self.apply(Command::CreateHypertable { table, spec: spec(), if_not_exists: false })
            .unwrap();
        table
    }

    /// Creates a continuous aggregate over a hypertable or another one.
    fn create_cagg(&mut self, name: &str, relation: TableId) -> TableId {
        let read = ViewSource {
            relation,
            schema: String::new(),
            name: String::new(),
            columns: Vec::new(),
        };
        let new = NewCagg {
            header: header(name),
            query: ViewQuery { sources: vec![read], ..ViewQuery::default() },
            source: self.catalog.cagg(relation).map_or(relation, |lower| lower.cagg.store),
            bucket_width: WIDTH,
            incremental: true,
            materialized_only: false,
            store_columns: columns(),
            store_spec: spec(),
            history: None,
        };
        self.change(RelationChange::Cagg(CaggChange::Create(Box::new(new)))).unwrap();
        self.catalog.relation_named("public", name).unwrap().id()
    }

    fn cagg(&self, view: TableId) -> &Cagg {
        self.catalog.cagg(view).unwrap().cagg
    }

    fn covered(&self, view: TableId) -> Vec<TimeRange> {
        self.catalog.cagg(view).unwrap().coverage.ranges().iter().map(|(range, _)| *range).collect()
    }

    fn record(&self, chunks: impl IntoIterator<Item = ChunkId>, keyed: bool) -> CommitRecord {
        let part = |id| {
            let chunk = self.catalog.chunk(id).unwrap();
            let table_version = self.catalog.table(chunk.table).unwrap().version;
            CommitPart {
                chunk: id,
                epoch: chunk.epoch,
                acks: chunk.in_sync.clone(),
                hash: 1,
                rows: 1,
                table_version,
                keyed,
            }
        };
        let txn = TxnId { access: AccessId(1), boot: Boot(1), seq: self.csn.0 };
        CommitRecord::new(txn, None, chunks.into_iter().map(part).collect())
    }

    fn insert(&mut self, table: TableId, time: i64) -> ChunkId {
        self.apply(Command::EnsureChunks { table, points: vec![vec![time]] }).unwrap();
        let chunk = self.catalog.chunk_at(table, &[time]).unwrap().id;
        self.apply(Command::Commit(self.record([chunk], false))).unwrap();
        chunk
    }

    fn commit_fold(&mut self, fold: Fold) -> Result<Outcome, Reject> {
        self.apply(Command::Commit(CommitRecord {
            fold: Some(Box::new(fold)),
            ..self.record([], false)
        }))
    }

    fn fold(&mut self, cagg: TableId, buckets: TimeRange) -> Csn {
        let snapshot = self.csn;
        self.commit_fold(Fold { cagg, buckets, snapshot }).unwrap();
        snapshot
    }

    fn drop_chunk(&mut self, chunk: ChunkId) -> Result<Outcome, Reject> {
        let table = self.catalog.chunk(chunk).unwrap().table;
        self.apply(Command::DropChunks { table, chunks: vec![chunk], force: false })
    }

    /// Loses the last commit of a chunk.
    fn lose_commit(
        &mut self,
        table: TableId,
        time: i64,
        before_loss: impl FnOnce(&mut Self),
    ) -> ChunkId {
        let id = self.insert(table, time);
        let chunk = self.catalog.chunk(id).unwrap().clone();
        self.insert(table, time);
        before_loss(self);
        let held = Held { chunk: id, csn: chunk.last_csn, chain: chunk.chain };
        self.apply(Command::NodeReset {
            rid: chunk.in_sync[0],
            disk: DiskId([1; 16]),
            held: vec![held],
        })
        .unwrap();
        let damaged = self.catalog.chunk(id).unwrap();
        assert!(
            damaged.state == ChunkState::Damaged && self.catalog.caggs_lacking(damaged).is_empty()
        );
        self.apply(Command::AcceptLoss { rid: damaged.left[0].0, held, rows: 1 }).unwrap();
        id
    }

    fn reads(&self, cagg: TableId, chunk: ChunkId, own: OwnChanges) -> Vec<BucketRead> {
        let widen = |times: TimeRange| {
            Ok::<_, Infallible>(bucket_of(times.start()).hull(&bucket_of(times.end() - 1)))
        };
        self.catalog
            .cagg(cagg)
            .unwrap()
            .chunk_reads(self.catalog.chunk(chunk).unwrap(), own, widen)
            .unwrap()
    }
}

fn header(name: &str) -> RelationHeader {
    RelationHeader { schema: "public".to_owned(), name: name.to_owned(), owner: "ann".to_owned() }
}

fn columns() -> TableSchema {
    TableSchema::of(vec![Column::new("time", ColumnType::BigInt)])
}

fn spec() -> HypertableSpec {
    HypertableSpec {
        distributed: true,
        time_column: "time".to_owned(),
        interval: INTERVAL,
        space: None,
        replication_factor: 1,
        data_nodes: None,
        chunk_schema: None,
        chunk_prefix: None,
        skips_default_indexes: true,
    }
}

fn bucket_of(time: i64) -> TimeRange {
    TimeRange::aligned(time, WIDTH)
}

fn range(start: i64, end: i64) -> TimeRange {
    TimeRange::new(start, end).unwrap()
}

fn read(start: i64, end: i64, since: Option<Csn>) -> BucketRead {
    BucketRead { buckets: range(start, end), since }
}

#[test]
fn a_delete_is_remembered_until_every_cagg_has_folded_it() {
    let mut log = TestLog::new();
    let chunk = log.insert(SOURCE, 0);
    let is_erased = |log: &TestLog| !log.catalog.chunk(chunk).unwrap().erased.is_empty();
    log.apply(Command::Commit(log.record([chunk], true))).unwrap();
    assert!(!is_erased(&log));

    let [one, other] = ["a", "b"].map(|name| log.create_cagg(name, SOURCE));
    let folded = Some(log.fold(one, TimeRange::ALL));
    assert_eq!(log.reads(one, chunk, OwnChanges::default()), []);
    let expected = [read(0, 2, None), read(2, 4, folded)];
    assert_eq!(
        log.reads(one, chunk, OwnChanges { has_rows: true, erased: Some(range(1, 2)) }),
        expected
    );
    let erases = Some([(chunk, range(1, 2))].into());
    log.apply(Command::Commit(CommitRecord { erases, ..log.record([chunk], true) })).unwrap();
    assert_eq!(log.reads(one, chunk, OwnChanges::default()), expected);
    log.fold(one, range(0, 2));
    assert!(is_erased(&log));
    log.change(RelationChange::DropViews(vec![other])).unwrap();
    assert!(!is_erased(&log));
}

#[test]
fn a_full_log_of_ranges_loses_no_change() {
    let mut log = RangeLog::<2>::new();
    let changes = [(5, 1), (0, 2), (9, 3), (9, 4), (2, 5)]
        .map(|(time, csn)| (range(time, time + 1), Csn(csn)));
    changes.iter().for_each(|(times, csn)| log.record(*times, *csn));
    assert_eq!(log.entries(), [(range(0, 10), Csn(4)), (range(2, 3), Csn(5))]);
}

#[test]
fn quiet_ranges_join_and_disjoint_folds_do_not_collide() {
    let mut log = TestLog::new();
    let cagg = log.create_cagg("a", SOURCE);
    let snapshot = log.csn;
    for bucket in 1..20 {
        log.fold(cagg, bucket_of(bucket * WIDTH));
        assert!(log.covered(cagg).len() <= 4);
    }
    let overlapping = log.commit_fold(Fold { cagg, buckets: range(0, 4), snapshot });
    assert_eq!(overlapping, Err(Reject::StaleFold("a".to_owned())));
    log.commit_fold(Fold { cagg, buckets: range(0, 2), snapshot }).unwrap();
}

#[test]
fn a_staged_drop_is_checked_again_at_commit() {
    let mut log = TestLog::new();
    let cagg = log.create_cagg("a", SOURCE);
    let chunks = vec![log.insert(SOURCE, 0)];
    log.fold(cagg, TimeRange::ALL);
    let drop = Command::DropChunks { table: SOURCE, chunks, force: false };
    let (_, changes) =
        log.catalog.clone().stage(&drop, LastIds::default(), IdCounts::default()).unwrap();
    log.insert(SOURCE, 1);
    let record = log.record([], false);
    let commit =
        Command::CommitStaged(Box::new(StagedCommit { owner: record.txn, changes, record }));
    assert!(matches!(log.apply(commit.clone()), Err(Reject::Unfolded { .. })));
    log.fold(cagg, TimeRange::ALL);
    log.apply(commit).unwrap();
    assert_eq!(log.cagg(cagg).dropped, [range(0, 3)]);
}

#[test]
fn chunks_of_a_store_go_below_the_floor_or_lose_their_coverage() {
    let mut log = TestLog::new();
    let view = log.create_cagg("a", SOURCE);
    let store = log.cagg(view).store;
    let [first, second, third] = [0, 3, 6].map(|time| log.insert(store, time));
    log.fold(view, range(0, 6));
    log.fold(view, range(6, 20));
    assert_eq!(log.catalog.floor_after_drop(store, &[first, third]), Some(3));
    log.change(RelationChange::Cagg(CaggChange::RaiseFloor { view, floor: 3 })).unwrap();
    log.drop_chunk(first).unwrap();
    log.drop_chunk(third).unwrap();
    assert_eq!(log.covered(view), [range(0, 6)]);
    let [hidden, partly] = [0, 3].map(|time| log.insert(SOURCE, time));
    assert_eq!(log.reads(view, partly, OwnChanges::default())[0].buckets, range(4, 6));
    log.drop_chunk(hidden).unwrap();

    let upper = log.create_cagg("b", view);
    log.insert(log.cagg(upper).store, 0);
    log.fold(upper, TimeRange::ALL);
    assert!(matches!(log.drop_chunk(second), Err(Reject::NotSupported(_))));
    log.apply(Command::TruncateTables { tables: vec![SOURCE] }).unwrap();
    assert!(log.catalog.chunks().next().is_none() && log.covered(upper).is_empty());
    assert!(log.cagg(view).floor.is_none() && log.cagg(view).dropped.is_empty());
}

#[test]
fn a_store_is_dropped_only_with_its_view() {
    let mut log = TestLog::new();
    let view = log.create_cagg("a", SOURCE);
    let upper = log.create_cagg("b", view);
    log.insert(log.cagg(view).store, 0);
    for table in [SOURCE, log.cagg(view).store] {
        let answer = log.apply(Command::DropTables { tables: vec![table] });
        assert!(matches!(answer, Err(Reject::HasDependents { .. })), "{answer:?}");
    }
    log.change(RelationChange::DropViews(vec![view, upper])).unwrap();
    assert_eq!((log.catalog.relations().count(), log.catalog.chunks().count()), (1, 0));
}

#[test]
fn lost_commits_are_folded_again() {
    let mut log = TestLog::new();
    let view = log.create_cagg("a", SOURCE);
    let fold = |log: &mut TestLog| {
        log.fold(view, TimeRange::ALL);
    };
    let chunk = log.lose_commit(SOURCE, 0, fold);
    assert_eq!(log.reads(view, chunk, OwnChanges::default()), [read(0, 4, None)]);
    assert!(matches!(log.drop_chunk(chunk), Err(Reject::Unfolded { .. })));
    log.lose_commit(log.cagg(view).store, 0, fold);
    assert_eq!(log.covered(view), []);
}

/// Rebuilds a catalog from its only data node, which has these chunks.
fn rebuild_with<'a>(catalog: &Catalog, chunks: impl IntoIterator<Item = &'a Chunk>) -> Catalog {
    let node = catalog.data_nodes().next().unwrap().clone();
    let chunks = chunks.into_iter().map(|chunk| ReplicaRemains {
        cold_line: None,
        chunk: chunk.id,
        origin: ChunkOrigin::of(chunk).to_bytes(),
        csn: chunk.last_csn,
        chain: chunk.chain,
        rows: chunk.rows,
        damaged: false,
        compressed: None,
    });
    let remains = NodeRemains {
        rid: node.rid,
        name: node.name,
        disk: node.disk,
        definitions: Some((1, catalog.definitions())),
        chunks: chunks.collect(),
    };
    rebuild(&[remains], &[], &Terms::default()).unwrap().catalog
}

#[test]
fn a_rebuild_discards_the_chunks_whose_drop_a_data_node_has_missed() {
    let mut log = TestLog { rows: None, ..TestLog::new() };
    log.catalog.counters.cluster_version = ClusterVersion::LOCKS;
    let view = log.create_cagg("a", SOURCE);
    let plain = log.create_hypertable("plain");
    let [first, replaced, second, kept, third] =
        [(SOURCE, 0), (plain, 0), (SOURCE, 3), (SOURCE, 6), (SOURCE, 9)]
            .map(|(table, time)| log.insert(table, time));
    log.fold(view, TimeRange::ALL);
    let before = log.catalog.clone();
    for (table, chunks) in [(SOURCE, vec![first, second, third]), (plain, vec![replaced])] {
        log.apply(Command::DropChunks { table, chunks, force: false }).unwrap();
    }
    assert_eq!(log.cagg(view).dropped_ids, [(first, second), (third, third)]);
    let new = log.insert(plain, 0);
    let rebuilt = rebuild_with(&log.catalog, before.chunks().chain(log.catalog.chunk(new)));
    assert_eq!(rebuilt.chunks().map(|chunk| chunk.id).collect::<Vec<_>>(), [kept, new]);
}

#[test]
fn a_rebuilt_catalog_keeps_the_history_and_no_coverage() {
    let mut log = TestLog::new();
    let view = log.create_cagg("a", SOURCE);
    log.catalog.counters.chunk = ChunkId(50_000);
    let chunk = log.insert(SOURCE, 0);
    let before = log.catalog.clone();
    log.fold(view, TimeRange::ALL);
    assert!(log.catalog.shares_definitions(&before));
    log.drop_chunk(chunk).unwrap();
    let rebuilt = rebuild_with(&log.catalog, []);
    let found = rebuilt.cagg(view).unwrap();
    assert_eq!(found.cagg, log.cagg(view));
    assert!(found.coverage.ranges().is_empty() && rebuilt.counters.chunk > chunk);
}

#[test]
fn an_older_cluster_refuses_the_new_fields() {
    let mut log = TestLog { rows: None, ..TestLog::new() };
    log.catalog.counters.cluster_version = ClusterVersion::CONCURRENT_CLIENTS;
    for command in [
        Command::Commit(CommitRecord { erases: Some(BTreeMap::new()), ..log.record([], true) }),
        Command::DropChunks { table: SOURCE, chunks: Vec::new(), force: true },
    ] {
        assert!(matches!(log.apply(command), Err(Reject::NotSupported(_))));
    }
}

#[test]
fn caggs_that_break_a_rule_are_found() {
    let mut log = TestLog::new();
    let view = log.create_cagg("a", SOURCE);
    let harms: [&dyn Fn(&mut Catalog); 3] = [
        &|catalog| drop(catalog.coverage.insert(SOURCE, Coverage::default())),
        &|catalog| catalog.coverage[&view].covered = vec![(range(0, 2), Csn(1)); 2],
        &|catalog| catalog.views[&view].cagg.as_mut().unwrap().store = SOURCE,
    ];
    for harm in harms {
        let mut catalog = log.catalog.clone();
        harm(&mut catalog);
        assert!(catalog.check().unwrap_err().rule.contains("continuous aggregate"));
    }
}

#[test]
fn stored_fields_are_frozen() {
    fn check<T: serde::Serialize + serde::de::DeserializeOwned>(text: &str) {
        let value: T = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), text);
    }
    check::<Cagg>(concat!(
        r#"{"source":1,"store":3,"bucket_width":2,"incremental":true,"materialized_only":false,"#,
        r#""floor":4,"dropped":[{"start":0,"end":3}],"last_dropped":5}"#,
    ));
    check::<Coverage>(
        r#"{"covered":[[{"start":0,"end":2},7]],"rewritten":[[{"start":0,"end":2},8]]}"#,
    );
    check::<Fold>(r#"{"cagg":2,"buckets":{"start":0,"end":2},"snapshot":7}"#);
    check::<StoreHistory>(r#"{"floor":4,"dropped":[{"start":0,"end":3}]}"#);
    check::<Vec<CaggChange>>(concat!(
        r#"[{"SetMaterializedOnly":{"view":2,"value":true}},{"RaiseFloor":{"view":2,"floor":4}},"#,
        r#"{"RenameColumn":{"view":2,"from":"a","to":"b"}}]"#,
    ));
}
