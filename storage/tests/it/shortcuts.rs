//! Indexes, Bloom filters, the filter cache and the zone maps of commits skip blocks, but never a row.

use std::{path::Path, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray},
    datatypes::{Int64Type, SchemaRef, TimestampMicrosecondType},
};
use hypertide_proto::{
    ids::{ChunkId, Csn},
    predicate::{Predicate, Term, Test, Value},
    schema::{Column, ColumnType, TableSchema},
    time::TimeRange,
};
use hypertide_storage::{
    ChunkStore, CompressionSpec, Error, IndexKey, IndexLookup, Latest, LatestBy, RowsSince, Scan,
    ScanRequest, ScanShortcuts, ScanStats, StoreConfig, Top, batch,
};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use crate::support::{Gone, commit, config, delete, part_of, request, txn};

/// Rows of each of the two commits, whose times are numbered from 0.
const ROWS: i64 = 20_000;
const NONE: ScanShortcuts = ScanShortcuts { bloom_filters: false, filter_cache: false };

fn schema() -> SchemaRef {
    use ColumnType::{BigInt, Text, TimestampTz};
    let columns = [("time", TimestampTz), ("device", Text), ("user", BigInt), ("trace", Text)];
    let columns = columns.map(|(name, column_type)| Column::new(name, column_type)).to_vec();
    TableSchema::of(columns).to_arrow()
}

/// Returns the user of a row: a large number, which two rows share.
fn user(time: i64) -> i64 {
    (time / 2).wrapping_mul(0x1e37_79b9_7f4a_7c15)
}

fn trace(time: i64) -> Option<String> {
    (time % 9 != 0).then(|| format!("{:x}", user(time * 2)))
}

/// Writes the rows of commit `10 * id` to chunk 1.
async fn insert(store: &Arc<ChunkStore>, id: u64) {
    let times = || (id as i64 - 1) * ROWS..id as i64 * ROWS;
    let columns: Vec<ArrayRef> = vec![
        Arc::new(TimestampMicrosecondArray::from_iter_values(times()).with_timezone("UTC")),
        Arc::new(StringArray::from_iter_values(times().map(|time| format!("d{}", time % 4)))),
        Arc::new(Int64Array::from_iter_values(times().map(user))),
        Arc::new(times().map(trace).collect::<StringArray>()),
    ];
    let rows = batch::encode(&RecordBatch::try_new(schema(), columns).unwrap()).unwrap();
    store.prepare(txn(id), vec![part_of(1, 0, rows)]).await.unwrap();
    store.decide(&[commit(id, id * 10, &[(1, (id - 1) * 10)])]).unwrap();
}

/// Creates chunk 1 with commits 10 and 20 in segments, and a delete at 30.
async fn filled(dir: &Path) -> Arc<ChunkStore> {
    let store = ChunkStore::open(config(dir)).unwrap();
    for id in 1..=2 {
        insert(&store, id).await;
        store.flush(&[]).unwrap();
    }
    let gone = Gone { snapshot: 20, device: "d1".into(), until: 30_000 };
    store.prepare(txn(3), vec![delete(1, 0, &gone)]).await.unwrap();
    store.decide(&[commit(3, 30, &[(1, 20)])]).unwrap();
    store
}

/// Returns the sorted times of the rows that pass, and the counters of the scan.
fn times(
    store: &ChunkStore,
    terms: &[Term],
    snapshot: u64,
    shortcuts: ScanShortcuts,
) -> (Vec<i64>, ScanStats) {
    read_times(open_scan(store, terms, snapshot).with_shortcuts(shortcuts))
}

fn open_scan(store: &ChunkStore, terms: &[Term], snapshot: u64) -> Scan {
    let predicate = Predicate { terms: terms.to_vec() };
    store.scan(ScanRequest { columns: schema(), predicate, ..request(1, snapshot) }).unwrap()
}

fn read_times(mut scan: Scan) -> (Vec<i64>, ScanStats) {
    let mut found = Vec::new();
    for batch in scan.by_ref() {
        let batch = batch.unwrap();
        let times = batch.column(0).as_primitive::<TimestampMicrosecondType>().values();
        let users = batch.column(2).as_primitive::<Int64Type>().values();
        assert!(times.iter().zip(users).all(|(time, own)| user(*time) == *own));
        found.extend(times);
    }
    found.sort_unstable();
    (found, scan.stats())
}

fn term(column: &str, test: Test) -> Term {
    Term { column: column.into(), test }
}

fn user_in(times: &[i64]) -> Term {
    term("user", Test::In(times.iter().map(|time| Value::Int(user(*time).into())).collect()))
}

/// Returns one of few terms, so that the filter cache meets each of them again, with other terms and at other snapshots.
fn random_term(random: &mut StdRng) -> Term {
    let time = random.random_range(0..6) * 8001;
    match random.random_range(0..7) {
        0 => user_in(&[time]),
        1 => user_in(&[time, 20_001, -5]),
        2 => term("trace", Test::In(trace(time + 1).map(Value::Text).into_iter().collect())),
        3 => term("device", Test::In(vec![Value::Text(format!("d{}", time % 4))])),
        4 => term("time", Test::GtEq(Value::Int(time.into()))),
        5 => term("time", Test::Lt(Value::Int(time.into()))),
        _ => term("trace", Test::IsNull),
    }
}

#[tokio::test]
async fn random_scans_return_the_same_rows_with_and_without_each_shortcut() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    let mut random = StdRng::seed_from_u64(16);
    let (mut rows, mut saved) = (0, 0);
    for round in 0..240 {
        if round == 120 {
            // Compression mixes the commits in each block.
            let spec = CompressionSpec { segment_by: vec!["device".into()], order_by: vec![] };
            store.compress(ChunkId(1), spec).unwrap();
        }
        let terms: Vec<Term> = (0..2).map(|_| random_term(&mut random)).collect();
        let snapshot = [10, 20, 30][random.random_range(0..3)];
        let shortcuts =
            ScanShortcuts { bloom_filters: random.random(), filter_cache: random.random() };
        let (wanted, without) = times(&store, &terms, snapshot, NONE);
        let (found, with) = times(&store, &terms, snapshot, shortcuts);
        assert_eq!(found, wanted, "{terms:?} at {snapshot} with {shortcuts:?}");
        rows += found.len();
        saved += with.blocks_skipped - without.blocks_skipped;
    }
    assert!(rows > 0 && saved > 100, "{rows} rows were found, {saved} more blocks were skipped");
}

#[tokio::test]
async fn each_shortcut_leaves_only_the_block_with_the_row() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    let blocks_read = |terms: &[Term], shortcuts| {
        let (found, stats) = times(&store, terms, 20, shortcuts);
        assert_eq!(found, [25_001]);
        stats.blocks - stats.blocks_skipped
    };
    let by_trace = [term("trace", Test::In(vec![Value::Text(trace(25_001).unwrap())]))];
    assert_eq!(blocks_read(&by_trace, NONE), 8);
    assert_eq!(blocks_read(&by_trace, ScanShortcuts { bloom_filters: true, ..NONE }), 1);
    let cache = ScanShortcuts { filter_cache: true, ..NONE };
    assert_eq!(blocks_read(&by_trace, cache), 8);
    assert_eq!(blocks_read(&by_trace, cache), 1);
    let with_range = [by_trace[0].clone(), term("time", Test::GtEq(Value::Int(-7)))];
    assert_eq!(blocks_read(&with_range, cache), 1, "all rows pass the new term");
    assert!(store.check(ChunkId(1)).unwrap().faults.is_empty());
}

fn lookups_of(terms: &[Term]) -> Vec<IndexLookup> {
    let lookup = |term: &Term| IndexLookup {
        with_nulls: false,
        key: IndexKey::of_column(&term.column),
        tests: vec![term.test.clone()],
    };
    terms.iter().map(lookup).collect()
}

/// Returns a lookup of the row at a time by its trace in capitals. The key fails for the rows of `failing`.
fn by_capitals(time: i64, failing: Option<i64>) -> Vec<IndexLookup> {
    let definition = format!("upper {failing:?}").into();
    let key = IndexKey::computed(vec!["trace".into()], definition, move |columns| {
        let texts = columns[0].as_string::<i32>();
        if failing.is_some_and(|time| texts.iter().any(|own| own == trace(time).as_deref())) {
            return Err(Error::Invalid("no capitals".into()));
        }
        Ok(Arc::new(texts.iter().map(|own| own.map(str::to_uppercase)).collect::<StringArray>()))
    });
    let capitals = Value::Text(trace(time).unwrap().to_uppercase());
    vec![IndexLookup::new(key, vec![Test::In(vec![capitals])])]
}

#[tokio::test]
async fn random_scans_return_the_same_rows_with_and_without_indexes() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    insert(&store, 4).await;
    let mut random = StdRng::seed_from_u64(18);
    let mut saved = 0;
    for round in 0..120 {
        if round == 60 {
            let spec = CompressionSpec { segment_by: vec!["device".into()], order_by: vec![] };
            store.compress(ChunkId(1), spec).unwrap();
        }
        let mut terms: Vec<Term> = (0..2).map(|_| random_term(&mut random)).collect();
        if round % 5 == 0 {
            terms[0] = term("user", Test::Gt(Value::Int((i64::MAX / 100 * 98).into())));
        }
        let snapshot = [10, 20, 30, 40][random.random_range(0..4)];
        let (wanted, without) = times(&store, &terms, snapshot, NONE);
        let scan = open_scan(&store, &terms, snapshot).with_shortcuts(NONE);
        let (found, with) = read_times(scan.with_lookups(lookups_of(&terms)));
        assert_eq!(found, wanted, "{terms:?} at {snapshot}");
        saved += (without.blocks - without.blocks_skipped) - (with.blocks - with.blocks_skipped);
    }
    assert!(saved > 100, "{saved} more blocks were skipped");
}

#[tokio::test]
async fn an_index_is_built_by_the_second_lookup_and_then_reads_no_byte() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    let look_up =
        |failing| read_times(open_scan(&store, &[], 20).with_lookups(by_capitals(25_001, failing)));
    // Each scan builds the index of one segment.
    let counts = [0; 3].map(|_| look_up(None).0.len() as i64);
    assert_eq!(counts, [2 * ROWS, ROWS, 1]);
    let (found, stats) = look_up(None);
    assert_eq!((found, stats.segments_skipped, stats.bytes_read), (vec![25_001], 1, 0));
    assert!(store.index_bytes() > 16 * ROWS as usize);
    // A key that fails leaves its segment without an index.
    let counts = [0; 4].map(|_| look_up(Some(7)).0.len() as i64);
    assert_eq!(counts, [2 * ROWS, 2 * ROWS, ROWS + 1, ROWS + 1]);

    // A key is not computed for all rows if a column has found few.
    let terms = [user_in(&[25_008])];
    for _ in 0..5 {
        let key = IndexKey::computed(vec!["trace".into()], "costly".into(), |_| unreachable!());
        let mut lookups = lookups_of(&terms);
        lookups.push(IndexLookup::new(key, vec![Test::In(Vec::new())]));
        let (found, _) = read_times(open_scan(&store, &terms, 20).with_lookups(lookups));
        assert_eq!(found, [25_008, 25_009]);
    }

    // The rows that an index excludes do not fail the predicate, so the filter cache must not note their block.
    let terms = [user_in(&[25_010])];
    let (found, _) =
        read_times(open_scan(&store, &terms, 20).with_lookups(by_capitals(25_001, None)));
    assert!(found.is_empty());
    assert_eq!(times(&store, &terms, 20, ScanShortcuts::default()).0, [25_010, 25_011]);
}

#[tokio::test]
async fn indexes_that_exceed_their_memory_are_not_built() {
    let dir = tempfile::tempdir().unwrap();
    drop(filled(dir.path()).await);
    let room = 12 * ROWS as usize;
    let store =
        ChunkStore::open(StoreConfig { memory_bytes: 8 * room, ..config(dir.path()) }).unwrap();
    for _ in 0..5 {
        let (found, _) =
            read_times(open_scan(&store, &[], 20).with_lookups(by_capitals(25_001, None)));
        assert!(found.len() >= ROWS as usize && found.contains(&25_001));
    }
    assert!((room / 2..=room).contains(&store.index_bytes()));
}

/// Returns disjoint ranges with gaps between some of them.
fn random_ranges(random: &mut StdRng) -> Vec<RowsSince> {
    let mut edges = vec![i64::MIN, i64::MAX];
    edges.extend((0..3).map(|_| random.random_range(0..4 * ROWS)));
    edges.sort_unstable();
    let range = |[start, end]: &[i64; 2]| {
        let time = TimeRange::new(*start, *end).filter(|_| random.random_bool(0.8))?;
        Some(RowsSince { time, after: Csn([0, 9, 10, 20, 40][random.random_range(0..5)]) })
    };
    edges.array_windows().rev().filter_map(range).collect()
}

#[tokio::test]
async fn every_kind_of_scan_returns_only_the_rows_since_a_commit() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    insert(&store, 4).await;
    let mut random = StdRng::seed_from_u64(17);
    for round in 0..16 {
        if round == 8 {
            let spec = CompressionSpec { segment_by: vec!["device".into()], order_by: vec![] };
            store.compress(ChunkId(1), spec).unwrap();
        }
        let terms: Vec<Term> = (0..round % 2).map(|_| random_term(&mut random)).collect();
        let snapshot = [20, 40][random.random_range(0..2)];
        let ranges = random_ranges(&mut random);
        let (all, _) = times(&store, &terms, snapshot, NONE);
        let is_wanted = |time: &i64| {
            let csn = Csn((time / ROWS + 1) as u64 * 10);
            ranges.iter().any(|range| range.time.contains(*time) && csn > range.after)
        };
        let wanted: Vec<i64> = all.iter().copied().filter(is_wanted).collect();
        let scan = || open_scan(&store, &terms, snapshot).since("time", ranges.clone()).unwrap();
        assert_eq!(read_times(scan()).0, wanted, "{terms:?} {ranges:?}");
        assert_eq!(scan().summary(), None);
        let mut counting = scan();
        let answered = counting.answer(&[]).rows as usize;
        assert_eq!(answered + read_times(counting).0.len(), wanted.len());
        let top = Top { column: "time".into(), descending: false, rows: 1 };
        assert_eq!(read_times(scan().top(top)).0.first(), wanted.first());
        let by = Some(LatestBy { column: "time".into(), descending: true, rows: 1 });
        let latest = scan().latest(Latest { keys: vec!["device".into()], by }, Arc::default());
        assert_eq!(read_times(latest).0.last(), wanted.last());
        assert_eq!(times(&store, &terms, snapshot, ScanShortcuts::default()).0, all);
    }
}

#[tokio::test]
async fn a_scan_since_a_commit_reads_no_older_segment() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    let since = |csn| RowsSince { time: TimeRange::ALL, after: Csn(csn) };
    let scan = |ranges| open_scan(&store, &[], 20).since("time", ranges);
    assert_eq!(read_times(scan(vec![since(10)]).unwrap()).1.segments_skipped, 1);
    assert_eq!(read_times(scan(vec![since(20)]).unwrap()).1.bytes_read, 0);
    assert!(scan(vec![since(10), since(20)]).is_err());
}
