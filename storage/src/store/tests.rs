//! Tests that need the inside of the store: rewrites beside flushes, many deletes, and files of other versions.

mod ageing;

use std::{collections::BTreeSet, path::Path};

use arrow::array::{Int64Array, RecordBatch};
use hypertide_proto::ids::{AccessId, Boot};
use redb::ReadableDatabase;
use tempfile::TempDir;

use super::*;
use crate::{
    Listed, Tombstone,
    batch::{self, Encoded},
    tables,
    tombstone::Delete,
};

const CHUNK: ChunkId = ChunkId(1);
const PATIENCE: Duration = Duration::from_secs(30);

fn numbers(numbers: impl IntoIterator<Item = i64>) -> RecordBatch {
    let numbers = Int64Array::from_iter_values(numbers);
    RecordBatch::try_from_iter([("number", Arc::new(numbers) as _)]).expect("one column")
}

/// Commits these parts to a chunk as number `seq`, after the commit `seq - 1`.
fn write(store: &ChunkStore, chunk: ChunkId, seq: u64, parts: Vec<Encoded>) {
    store.decide(&[prepare_commit(store, chunk, seq, parts)]).expect("it is decided");
}

/// Like [`write`], but returns the decision instead of applying it.
fn prepare_commit(store: &ChunkStore, chunk: ChunkId, seq: u64, parts: Vec<Encoded>) -> Decision {
    let txn = TxnId { access: AccessId(1), boot: Boot(1), seq };
    let part = |(number, encoded): (u32, Encoded)| {
        let Encoded { rows, hash, payload, decoded_bytes } = encoded;
        let spec = ChunkSpec {
            chunk,
            table: TableId(1),
            time_column: None,
            order_columns: Vec::new(),
            origin: Vec::new(),
        };
        Part { spec, epoch: Epoch(1), number, rows, hash, payload, decoded_bytes }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let parts = (0..).zip(parts).map(part).collect();
    let prepared = runtime.expect("it builds").block_on(store.prepare(txn, parts));
    prepared.expect("it is journaled");
    let links = vec![hypertide_proto::decision::ChunkLink { chunk, prev: Csn(seq - 1) }];
    let fate = Fate::Committed { csn: Csn(seq), links };
    Decision { txn, fate }
}

fn rows(numbers_of: std::ops::Range<i64>) -> Vec<Encoded> {
    vec![batch::encode(&numbers(numbers_of)).expect("it encodes")]
}

/// Returns the delete of the row with this number.
fn delete(snapshot: u64, number: i64) -> Tombstone {
    Tombstone {
        touched: Some(Vec::new()),
        listed: Some(Listed::of(&numbers([number])).expect("it is small")),
        ..Tombstone::passing(Csn(snapshot), Predicate::default())
    }
}

/// Deletes rows with these numbers, each by its own tombstone.
fn deletes(snapshot: u64, numbers_of: std::ops::Range<i64>) -> Vec<Encoded> {
    numbers_of.map(|number| delete(snapshot, number).encode().expect("it encodes")).collect()
}

fn scan(store: &ChunkStore, chunk: ChunkId, snapshot: u64) -> Result<usize, Error> {
    let (columns, predicate) = (numbers([]).schema(), Predicate::default());
    let (last, snapshot, own) = (Csn(0), Csn(snapshot), None);
    let scan = store.scan(ScanRequest { chunk, last, snapshot, own, columns, predicate })?;
    scan.map(|batch| batch.map(|batch| batch.num_rows())).sum()
}

fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn config(dir: &Path) -> StoreConfig {
    StoreConfig { space_reserve_bytes: 0, background: false, ..StoreConfig::new(dir) }
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("it is made")
}

fn file(store: &ChunkStore, chunk: ChunkId) -> Arc<ChunkFile> {
    store.inner.file(chunk).expect("it opens").expect("it is there")
}

#[test]
fn several_workers_flush_and_merge_all_chunks() {
    let dir = directory();
    let store =
        ChunkStore::open(StoreConfig { workers: 4, background: true, ..config(dir.path()) })
            .expect("it opens");
    let chunks = [2, 4, 6, 8, 10, 12].map(ChunkId);
    for seq in 1..=9 {
        let mut decisions = chunks.map(|chunk| prepare_commit(&store, chunk, seq, rows(0..10)));
        let links = chunks
            .map(|chunk| hypertide_proto::decision::ChunkLink { chunk, prev: Csn(seq - 1) })
            .into();
        decisions[0].fate = Fate::Committed { csn: Csn(seq), links };
        store.decide(&decisions[..1]).expect("it is decided");
        store.inner.journal_now(Vec::new()).expect("the decision is durable");
        flush::flush_together(&store.inner, &chunks);
        assert!(chunks.iter().all(|chunk| file(&store, *chunk).manifest().flushed.csn == Csn(seq)));
    }
    until("merges", || store.report(&chunks).iter().all(|report| report.segments < 9));
    drop(store);
    let store = ChunkStore::open(config(dir.path())).expect("it opens again");
    assert_eq!(chunks.map(|chunk| scan(&store, chunk, 9).expect("it is read")), [90; 6]);
}

#[test]
fn deletes_that_wait_for_their_purge_do_not_count_as_waste() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..10));
    let listed = Some(Listed::of(&numbers(5..500_000)).expect("it is small"));
    write(
        &store,
        CHUNK,
        2,
        vec![Tombstone { listed, ..delete(1, 0) }.encode().expect("it encodes")],
    );
    store.flush(&[]).expect("it is flushed");
    assert!(store.inner.files.size(CHUNK).expect("it is there") > 2 << 20);
    let generation = file(&store, CHUNK).manifest().generation;
    store.merge(CHUNK).expect("it has nothing to do");
    assert_eq!(file(&store, CHUNK).manifest().generation, generation);
    assert_eq!(scan(&store, CHUNK, 2).expect("it is read"), 5);
}

#[test]
fn a_merge_that_was_not_possible_is_tried_again_after_a_growing_pause() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    let segments = || store.report(&[CHUNK])[0].segments;
    for seq in 1..=9 {
        write(&store, CHUNK, seq, rows(0..10));
        store.flush(&[]).expect("it is flushed");
    }
    let busy = store.inner.rewriting.begin(CHUNK, Duration::ZERO).expect("nobody rewrites it");
    let mut rewrites = rewrites::Rewrites::default();
    let mut now = Instant::now();
    rewrites.run(&store.inner, now);
    now += Duration::from_secs(15);
    rewrites.run(&store.inner, now);
    drop(busy);
    now += Duration::from_secs(15);
    rewrites.run(&store.inner, now);
    assert_eq!(segments(), 9, "the second pause takes 20 seconds");
    assert_eq!(store.failed_tasks().len(), 1);
    now += Duration::from_secs(15);
    rewrites.run(&store.inner, now);
    assert_eq!(segments(), 1);
    assert!(store.failed_tasks().is_empty());
}

#[test]
fn many_deletes_in_one_chunk_do_not_displace_the_headers_of_others() {
    let dir = directory();
    let config =
        StoreConfig { directory_bytes: 64 << 10, deletes_bytes: 64 << 10, ..config(dir.path()) };
    let store = ChunkStore::open(config).expect("it opens");
    let chunks = [1, 2, 3].map(ChunkId);
    let [deleted, other, last] = chunks;
    for chunk in chunks {
        write(&store, chunk, 1, rows(0..3_000));
    }
    write(&store, deleted, 2, deletes(1, 0..2_000));
    store.flush(&[]).expect("it is flushed");
    let small = Arc::downgrade(&file(&store, other));
    let large = Arc::downgrade(&file(&store, deleted));
    assert!(large.upgrade().is_some_and(|file| file.deletes_bytes() > 64 << 10));
    assert_eq!(scan(&store, deleted, 2).expect("it is read"), 1_000);
    assert_eq!(scan(&store, last, 2).expect("it is read"), 3_000);
    assert!(large.upgrade().is_none(), "its deletes take too much memory while nobody reads it");
    assert!(small.upgrade().is_some());
}

#[test]
fn deletes_take_no_time_for_each_row_under_the_lock_on_all_replicas() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    // Only a scan looks at single rows, after it has released the lock.
    let indexed = || store.inner.replicas().view(CHUNK, Csn(9), None).deletes.cost(..);
    write(&store, CHUNK, 1, rows(0..10));
    write(&store, CHUNK, 2, deletes(1, 0..5));
    assert_eq!((indexed(), store.inner.replicas().deletes_cost(CHUNK)), (0, 5));
    for _ in 0..2 {
        assert_eq!(scan(&store, CHUNK, 2).expect("it is read"), 5);
        assert_eq!(indexed(), 5);
    }
    assert_eq!(scan(&store, CHUNK, 1).expect("it is read"), 10);
    store.flush(&[]).expect("it is flushed");
    assert_eq!((indexed(), store.inner.replicas().deletes_cost(CHUNK)), (0, 5));
    assert_eq!(scan(&store, CHUNK, 2).expect("it is read"), 5);
}

#[test]
fn a_transaction_deletes_rows_that_it_inserted_before() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, [rows(0..10), deletes(0, 3..5), rows(3..4)].concat());
    let check = |store: &ChunkStore| {
        assert_eq!(scan(store, CHUNK, 1).expect("it is read"), 9);
        assert_eq!(store.report(&[CHUNK])[0].rows, 9);
    };
    check(&store);
    store.close();
    drop(store);
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    check(&store);
    store.flush(&[]).expect("it is flushed");
    check(&store);
}

#[test]
fn a_chunk_takes_more_single_deletes_than_a_scan_could_compare_one_by_one() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..8_000));
    write(&store, CHUNK, 2, deletes(1, 0..5_000));
    write(&store, CHUNK, 3, deletes(2, 5_000..6_000));
    // A later version of deleted rows stays.
    write(&store, CHUNK, 4, rows(0..100));
    let check = |store: &ChunkStore| {
        for (snapshot, expected) in [(1, 8_000), (2, 3_000), (3, 2_000), (4, 2_100)] {
            assert_eq!(scan(store, CHUNK, snapshot).expect("it is read"), expected);
        }
    };
    check(&store);
    store.flush(&[]).expect("it is flushed");
    check(&store);
    write(&store, CHUNK, 5, deletes(4, 0..50));
    assert_eq!(scan(&store, CHUNK, 5).expect("it is read"), 2_050);
    store.flush(&[]).expect("it is flushed");
    store.close();
    drop(store);
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    check(&store);
    store.close();
    drop(store);
    let forgetful = StoreConfig { version_age: Duration::ZERO, ..config(dir.path()) };
    let store = ChunkStore::open(forgetful).expect("it opens");
    let report = store.compress(CHUNK, CompressionSpec::default()).expect("it is rewritten");
    assert_eq!(report.rows, 2_050);
    assert_eq!(scan(&store, CHUNK, 5).expect("it is read"), 2_050);
    assert_eq!(store.inner.replicas().deletes_cost(CHUNK), 0);
}

#[test]
fn a_few_deleted_rows_replace_only_their_segments() {
    const ROWS: i64 = 60_000;
    let dir = directory();
    let config =
        StoreConfig { memory_bytes: 8 << 20, version_age: Duration::ZERO, ..config(dir.path()) };
    let mut store = ChunkStore::open(config.clone()).expect("it opens");
    for seq in 1..=6 {
        write(&store, CHUNK, seq, rows((seq as i64 - 1) * ROWS..seq as i64 * ROWS));
        store.flush(&[]).expect("it is flushed");
    }
    let segments = |store: &ChunkStore| -> BTreeSet<u64> {
        file(store, CHUNK).segments().iter().map(|segment| segment.key().segment).collect()
    };
    // The second round replaces a compressed segment, and the later ones also an uncompressed one.
    for (seq, replaced) in [(7, 1), (8, 2), (9, 2), (10, 2)] {
        if seq == 8 {
            store.compress(CHUNK, CompressionSpec::default()).expect("it is compressed");
        }
        // The new row has its own segment, which the next round finds.
        write(
            &store,
            CHUNK,
            seq,
            [deletes(seq - 1, seq as i64..seq as i64 + 1), rows(-1..0)].concat(),
        );
        store.flush(&[]).expect("it is flushed");
        let (before, tail) = (segments(&store), seq.saturating_sub(8) as usize);
        let (columns, predicate) = (numbers([]).schema(), Predicate::default());
        let request = ScanRequest {
            chunk: CHUNK,
            last: Csn(0),
            snapshot: Csn(seq),
            own: None,
            columns,
            predicate,
        };
        let running = store.scan(request).expect("it starts");
        rewrites::Rewrites::default().run(&store.inner, Instant::now());
        assert_eq!(before.difference(&segments(&store)).count(), replaced + tail, "commit {seq}");
        assert!(before.len() > replaced + tail);
        assert_eq!(
            running.map(|batch| batch.expect("it is read").num_rows()).sum::<usize>(),
            6 * ROWS as usize
        );
        store.close();
        drop(store);
        store = ChunkStore::open(config.clone()).expect("it opens");
        assert_eq!(store.inner.replicas().deletes_cost(CHUNK), 0);
        assert_eq!(store.report(&[CHUNK])[0].rows, 6 * ROWS as u64);
        assert_eq!(scan(&store, CHUNK, seq).expect("it is read"), 6 * ROWS as usize);
        assert!(matches!(scan(&store, CHUNK, seq - 1), Err(Error::SnapshotTooOld { .. })));
        assert_eq!(store.check(CHUNK).expect("it is checked").faults, []);
    }
    let (header, numbers) = (file(&store, CHUNK).header(), segments(&store));
    assert_eq!(numbers.range(header.compression.expect("it stays").below..).count(), 3);
    assert_eq!(header.manifest.compressed.expect("it stays").rows, 6 * ROWS as u64 - 3);
}

#[test]
fn the_old_segment_of_a_purge_leaves_its_file_after_some_hours() {
    let dir = directory();
    let config = StoreConfig { version_age: Duration::ZERO, ..config(dir.path()) };
    let store = ChunkStore::open(config).expect("it opens");
    for (seq, parts) in (1..).zip([rows(0..10), rows(10..20), rows(20..30), deletes(3, 0..1)]) {
        write(&store, CHUNK, seq, parts);
        store.flush(&[]).expect("it is flushed");
    }
    let (mut rewrites, now) = (rewrites::Rewrites::default(), Instant::now());
    for (waited, is_kept) in [(0, true), (1, true), (2, false)] {
        rewrites.run(&store.inner, now + rewrites::ERASE_DELAY / 2 * waited);
        assert_eq!(file(&store, CHUNK).read_extent(0, 0).is_ok(), is_kept, "{waited}");
        assert_eq!(scan(&store, CHUNK, 4).expect("it is read"), 29);
    }
}

#[test]
fn a_busy_file_needs_no_repair_after_a_crash() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    for seq in 1..=2 {
        write(&store, CHUNK, seq, rows(0..10));
        store.flush(&[]).expect("it is flushed");
    }
    // The file is still open, so that the copy is what a killed process leaves.
    let left = dir.path().join("left.redb");
    std::fs::copy(dir.path().join("chunks/1.redb"), &left).expect("it is copied");
    let repaired = Arc::new(AtomicBool::new(false));
    let noted = Arc::clone(&repaired);
    let mut builder = redb::Builder::new();
    // A repair reads the whole file.
    builder.set_repair_callback(move |_| noted.store(true, Ordering::SeqCst));
    builder.open(&left).expect("it opens");
    assert!(!repaired.load(Ordering::SeqCst));
}

#[test]
fn steady_updates_leave_one_version_of_each_row_at_any_time() {
    const ROWS: u64 = 50;
    const UPDATES: u64 = 1_000;
    let dir = directory();
    let config = StoreConfig {
        flush_bytes: 1,
        version_age: Duration::from_millis(50),
        background: true,
        ..config(dir.path())
    };
    let store = ChunkStore::open(config).expect("it opens");
    // Each row has a number of its own that grows by `ROWS` with each update.
    write(&store, CHUNK, 1, rows(0..ROWS as i64));
    for update in 0..UPDATES {
        let (seq, old) = (update + 2, update as i64);
        let delete = delete(seq - 1, old).encode().expect("it encodes");
        let new = old + ROWS as i64;
        write(&store, CHUNK, seq, [vec![delete], rows(new..new + 1)].concat());
        if update % 10 == 0 {
            assert_eq!(scan(&store, CHUNK, seq).expect("it is read"), ROWS as usize);
        }
    }
    until("all old versions are purged", || store.inner.replicas().deletes_cost(CHUNK) == 0);
    assert_eq!(scan(&store, CHUNK, u64::MAX - 1).expect("it is read"), ROWS as usize);
    assert!(store.failed_tasks().is_empty());
}

/// Changes the body of a row in a closed database file.
fn change_row(path: &Path, table: tables::Definition, key: &[u8], change: impl Fn(&mut Vec<u8>)) {
    let database = redb::Database::open(path).expect("it opens");
    let mut body = {
        let txn = database.begin_read().expect("it reads");
        let row = txn.open_table(table).expect("it is there").get_owned(key).expect("it reads");
        tables::unframe(key, row.expect("it is there").value()).expect("it is whole").to_vec()
    };
    change(&mut body);
    let txn = database.begin_write().expect("it writes");
    tables::put(&mut txn.open_table(table).expect("it is there"), key, &[&body]).expect("writes");
    txn.commit().expect("it writes");
}

/// Sets the format version, which is the first field of a packed struct.
fn set_format(body: &mut Vec<u8>, format: u8) {
    assert_eq!(body.get(1), Some(&(tables::FORMAT as u8)));
    body.splice(1..2, [format]);
}

#[test]
fn files_of_version_4_are_read_and_converted() {
    let dir = directory();
    let open = || ChunkStore::open(config(dir.path())).expect("it opens");
    let store = open();
    write(&store, CHUNK, 1, rows(0..10));
    store.flush(&[]).expect("it is flushed");
    store.close();
    drop(store);
    let file = dir.path().join("chunks/1.redb");
    change_row(&file, tables::HEADER, tables::HEADER_KEY, |body| {
        // In this version, the header holds the deletes.
        let mut header: FileHeader = rmp_serde::from_slice(body).expect("it is whole");
        header.deletes.push(Delete { csn: Csn(1), tombstone: delete(1, 3) });
        header.manifest.deletes = 1;
        *body = tables::pack(&header);
        set_format(body, 4);
    });
    let node = dir.path().join("node.redb");
    change_row(&node, tables::IDENTITY, tables::IDENTITY_KEY, |body| set_format(body, 4));
    let store = open();
    assert_eq!(scan(&store, CHUNK, 9).expect("it is read"), 9);
    write(&store, CHUNK, 2, deletes(1, 4..5));
    store.flush(&[]).expect("it is flushed");
    store.close();
    drop(store);
    let is_new = |body: &mut Vec<u8>| set_format(body, tables::FORMAT as u8);
    change_row(&file, tables::HEADER, tables::HEADER_KEY, is_new);
    change_row(&node, tables::IDENTITY, tables::IDENTITY_KEY, is_new);
    assert_eq!(scan(&open(), CHUNK, 9).expect("it is read"), 8);
}

#[test]
fn files_of_another_version_are_refused_and_not_taken_for_damaged() {
    let dir = directory();
    let open = || ChunkStore::open(config(dir.path()));
    let store = open().expect("it opens");
    for chunk in [1, 2].map(ChunkId) {
        write(&store, chunk, 1, rows(0..10));
    }
    store.flush(&[]).expect("it is flushed");
    store.close();
    drop(store);
    let file = |chunk: ChunkId| dir.path().join(format!("chunks/{}.redb", chunk.0));
    change_row(&file(CHUNK), tables::HEADER, tables::HEADER_KEY, |body| set_format(body, 99));
    let segment = 0u64.to_be_bytes();
    change_row(&file(ChunkId(2)), tables::SEGMENTS, &segment, |frame| {
        frame.splice(4..6, 99u16.to_le_bytes());
        let end = frame.len() - 8;
        let checksum = xxhash_rust::xxh3::xxh3_64(&frame[..end]);
        frame.splice(end.., checksum.to_le_bytes());
    });
    let store = open().expect("neither file is needed to start");
    for chunk in [1, 2].map(ChunkId) {
        let refused = scan(&store, chunk, 9).expect_err("it cannot be read");
        assert!(matches!(refused, Error::Unsupported { .. }), "{refused}");
        assert!(refused.to_string().contains("unsupported format version 99"), "{refused}");
    }
    assert!(store.damaged().is_empty());
    let refused = store.compress(CHUNK, CompressionSpec::default()).map(|_| ());
    assert!(matches!(refused, Err(Error::Unsupported { .. })), "{refused:?}");
    write(&store, CHUNK, 2, rows(10..20));
    store.close();
    drop(store);
    // Rows in the journal must be compared with the header of the file.
    let refused = open().map(|_| ()).expect_err("it refuses to start");
    assert!(matches!(refused, Error::Unsupported { .. }), "{refused}");
    let node = dir.path().join("node.redb");
    change_row(&node, tables::IDENTITY, tables::IDENTITY_KEY, |body| set_format(body, 99));
    let refused = open().map(|_| ()).expect_err("it refuses to start");
    assert!(refused.to_string().contains("unsupported format version 99"), "{refused}");
}

#[test]
fn a_long_transaction_is_decided_beside_others_and_its_equal_deletes_count_once() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..10));
    write(&store, CHUNK, 2, rows(10..20));
    write(&store, CHUNK, 3, rows(20..23));
    let clear = |snapshot| Tombstone::passing(Csn(snapshot), Predicate::default());
    let round = |at: u64| [clear(1 + at / 50).encode().expect("it encodes"), rows(0..1).remove(0)];
    let long = prepare_commit(&store, CHUNK, 4, (0..100).flat_map(round).collect());
    let short = prepare_commit(&store, ChunkId(2), 5, rows(0..1));
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
    runtime.expect("it builds").block_on(async {
        // While the only blocking thread is busy, the long transaction cannot be decided.
        let (release, released) = std::sync::mpsc::channel::<()>();
        let _busy = tokio::task::spawn_blocking(move || released.recv());
        let mut deciding = Box::pin(store.apply_decisions(vec![long.clone(), short]));
        assert!(futures::FutureExt::now_or_never(&mut deciding).is_none());
        assert_eq!(Vec::from_iter(store.pending(&[]).iter().map(|(txn, _)| txn.seq)), [4]);
        drop(release);
        store.apply_decisions(vec![long]).await.expect("the first caller has applied it");
    });
    for _ in 0..2 {
        assert_eq!(scan(&store, CHUNK, 4).expect("it is read"), 4);
        assert_eq!(store.inner.replicas().deletes_cost(CHUNK), clear(0).cost());
        store.flush(&[CHUNK]).expect("it is flushed");
    }
}
