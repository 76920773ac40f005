//! Compression as a state of a chunk: the same rows in fewer bytes, without blocking readers or writers.

use std::{path::Path, sync::Arc, time::Duration};

use hypertide_proto::ids::ChunkId;
use hypertide_storage::{
    ChunkReport, ChunkState, ChunkStore, CompressionSpec, Error, OrderBy, StoreConfig,
};

use crate::support::{disk::Machine, *};

const CHUNK: ChunkId = ChunkId(1);
/// The file that a rewrite of the chunk makes, on a [`Machine`].
const DRAFT: &str = "/data/chunks/1.redb.new";

/// Opens a store without background work on a machine.
fn quiet(machine: &Machine) -> Arc<ChunkStore> {
    let config = StoreConfig { background: false, ..config(Path::new("/data")) };
    ChunkStore::open_on(config, Arc::new(machine.clone())).unwrap()
}

fn by_device() -> CompressionSpec {
    let order_by = vec![OrderBy { column: "time".into(), descending: true, nulls_first: false }];
    CompressionSpec { segment_by: vec!["device".into()], order_by }
}

fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_by(|a, b| a.partial_cmp(b).unwrap());
    rows
}

/// Commits `count` rows as transaction and commit `id`, after `prev`.
async fn insert(store: &ChunkStore, id: u64, prev: u64, count: i64) -> Vec<Row> {
    let rows = rows_of(id as i64, count);
    store.prepare(txn(id), vec![part(1, 0, &rows)]).await.unwrap();
    store.decide(&[commit(id, id, &[(1, prev)])]).unwrap();
    rows
}

fn report(store: &ChunkStore) -> ChunkReport {
    store.report(&[CHUNK])[0]
}

/// Creates a chunk with several flushed commits, and returns all its rows.
async fn filled(dir: &Path) -> (Arc<ChunkStore>, Vec<Row>) {
    let store = ChunkStore::open(config(dir)).unwrap();
    let mut rows = Vec::new();
    for id in 1..=4 {
        rows.extend(insert(&store, id, id - 1, 2_000).await);
        store.flush(&[]).unwrap();
    }
    (store, rows)
}

/// Returns the rows of a scan in their order.
fn in_order(store: &ChunkStore) -> Vec<Row> {
    store.scan(request(1, 999)).unwrap().flat_map(|batch| rows_in(&batch.unwrap())).collect()
}

#[tokio::test]
async fn a_chunk_goes_through_its_states_with_the_same_rows() {
    let dir = tempfile::tempdir().unwrap();
    let (store, mut rows) = filled(dir.path()).await;
    let plain = report(&store);
    assert_eq!((plain.state, plain.before_bytes, plain.after_bytes), (ChunkState::Plain, 0, 0));
    let compressed = store.compress(CHUNK, by_device()).unwrap();
    assert_eq!(compressed.state, ChunkState::Compressed);
    assert_eq!(compressed.before_bytes, plain.segment_bytes);
    assert_eq!(compressed.after_bytes, compressed.segment_bytes);
    assert_eq!((compressed.rows, compressed.segments), (plain.rows, 1));
    assert_eq!((compressed.applied_csn, compressed.chain), (plain.applied_csn, plain.chain));
    // Compressing again with the same settings changes nothing.
    assert_eq!(store.compress(CHUNK, by_device()).unwrap(), compressed);
    let key = |row: &Row| (row.1.clone(), std::cmp::Reverse(row.0));
    let found = in_order(&store);
    assert!(found.is_sorted_by_key(key), "rows lie in the order asked for");
    assert_eq!(sorted(found), sorted(rows.clone()));
    assert_eq!(read(&store, request(1, 2)).unwrap(), sorted(rows[..4_000].to_vec()));

    rows.extend(insert(&store, 5, 4, 100).await);
    assert_eq!(report(&store).state, ChunkState::Partial);
    store.flush(&[]).unwrap();
    let partial = report(&store);
    assert_eq!((partial.state, partial.segments), (ChunkState::Partial, 2));
    assert_eq!(partial.after_bytes, compressed.after_bytes);
    assert_eq!(read(&store, request(1, 999)).unwrap(), sorted(rows.clone()));
    store.close();
    drop(store);

    let store = ChunkStore::open(config(dir.path())).unwrap();
    assert_eq!(report(&store), partial);
    let again = store.compress(CHUNK, by_device()).unwrap();
    assert_eq!((again.state, again.segments, again.rows), (ChunkState::Compressed, 1, 8_100));
    assert!(again.before_bytes > compressed.before_bytes);
    assert!(in_order(&store).is_sorted_by_key(key));
    // Another order requires another compression. Without settings, the series of the chunk stay together.
    let by_time = store.compress(CHUNK, CompressionSpec::default()).unwrap();
    assert_eq!(by_time.before_bytes, again.before_bytes);
    assert!(in_order(&store).is_sorted_by_key(|row| (row.1.clone(), row.0)));
    let plain = store.decompress(CHUNK).unwrap();
    assert_eq!((plain.state, plain.before_bytes, plain.after_bytes), (ChunkState::Plain, 0, 0));
    assert_eq!(store.decompress(CHUNK).unwrap(), plain);
    assert_eq!(read(&store, request(1, 999)).unwrap(), sorted(rows.clone()));
    let checked = store.check(CHUNK).unwrap();
    assert_eq!((checked.rows, checked.faults), (8_100, vec![]));
}

#[tokio::test]
async fn many_rows_are_sorted_in_bands() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    let mut rows = Vec::new();
    for id in 1..=2u64 {
        rows.extend(insert(&store, id, id - 1, 140_000).await);
        store.flush(&[]).unwrap();
    }
    let report = store.compress(CHUNK, by_device()).unwrap();
    // With so many rows there are several bands, each of which becomes a segment.
    assert!(report.segments >= 2, "{report:?}");
    let found = in_order(&store);
    assert!(found.is_sorted_by_key(|row| (row.1.clone(), std::cmp::Reverse(row.0))));
    assert_eq!(sorted(found), sorted(rows));
}

#[tokio::test]
async fn long_texts_are_sorted_in_runs_that_fit_into_memory() {
    // The same text in all rows leaves no key to split the rows by.
    let equal: fn(i64) -> String = |_| "x".repeat(10_000);
    let distinct: fn(i64) -> String = |i| format!("{i}{}", "x".repeat(10_000));
    for text in [equal, distinct] {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig { memory_bytes: 8 << 20, background: false, ..config(dir.path()) };
        let store = ChunkStore::open(config).unwrap();
        let mut rows = Vec::new();
        for id in 1..=20u64 {
            let more = (0..100).map(|i| (i, text(i * 100 + id as i64), None));
            rows.extend(more);
            store.prepare(txn(id), vec![part(1, 0, &rows[rows.len() - 100..])]).await.unwrap();
            store.decide(&[commit(id, id, &[(1, id - 1)])]).unwrap();
            store.flush(&[]).unwrap();
        }
        let report = store.compress(CHUNK, by_device()).unwrap();
        // 20 MB of rows, of which about 1 MiB is sorted at once.
        assert!(report.segments >= 4, "{report:?}");
        assert_eq!(store.memory_used(), 0);
        assert_eq!(sorted(in_order(&store)), sorted(rows));
    }
}

#[tokio::test]
async fn scans_and_writers_go_on_while_a_chunk_is_rewritten() {
    let dir = tempfile::tempdir().unwrap();
    let (store, rows) = filled(dir.path()).await;
    let mut old = store.scan(request(1, 999)).unwrap();
    let first = old.next().unwrap().unwrap().num_rows();
    let done = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let reader = std::thread::spawn({
        let (store, done) = (Arc::clone(&store), Arc::clone(&done));
        move || {
            let mut scans = 0;
            while !done.load(std::sync::atomic::Ordering::SeqCst) {
                let applied = report(&store).applied_csn.0;
                let found = read(&store, request(1, applied)).unwrap();
                assert_eq!(found.len() as u64, 8_000 + (applied - 4) * 10, "at {applied}");
                scans += 1;
            }
            scans
        }
    });
    let rewriter = std::thread::spawn({
        let store = Arc::clone(&store);
        move || {
            for _ in 0..3 {
                store.compress(CHUNK, by_device()).unwrap();
                store.decompress(CHUNK).unwrap();
            }
        }
    });
    let mut expected = rows;
    for id in 5..=40 {
        expected.extend(insert(&store, id, id - 1, 10).await);
        // A rewrite and a flush wait for each other only during the replacement of the file.
        store.flush(&[]).unwrap();
    }
    rewriter.join().unwrap();
    done.store(true, std::sync::atomic::Ordering::SeqCst);
    assert!(reader.join().unwrap() > 0);
    // A scan that started before all this still reads the old file.
    assert_eq!(first + old.map(|batch| batch.unwrap().num_rows()).sum::<usize>(), 8_000);
    assert_eq!(read(&store, request(1, 999)).unwrap(), sorted(expected));
    assert!(!dir.path().join("chunks/1.redb.new").exists());
}

#[tokio::test]
async fn flushes_do_not_wait_for_the_rewrite_of_another_chunk() {
    let machine = Machine::default();
    let config =
        StoreConfig { flush_bytes: 1, version_age: Duration::ZERO, ..config(Path::new("/data")) };
    let store = ChunkStore::open_on(config, Arc::new(machine.clone())).unwrap();
    let held = machine.hold_syncs_of(DRAFT);
    let rows = insert(&store, 1, 0, 10).await;
    let gone = Gone { snapshot: 1, device: "d1".to_owned(), until: i64::MAX };
    store.prepare(txn(2), vec![delete(1, 0, &gone)]).await.unwrap();
    store.decide(&[commit(2, 2, &[(1, 1)])]).unwrap();
    // The purge of the deleted rows has begun, and waits for the disk.
    held.wait_for_one();
    let other = ChunkId(2);
    store.prepare(txn(3), vec![part(2, 0, &rows)]).await.unwrap();
    store.decide(&[commit(3, 3, &[(2, 0)])]).unwrap();
    until("the other chunk is flushed", || store.report(&[other])[0].recent_rows == 0).await;
    assert_eq!(report(&store).rows, 10, "the deleted rows are not purged yet");
    drop(held);
    until("the deleted rows are purged", || report(&store).rows == 8).await;
    assert_eq!(read(&store, request(1, 9)).unwrap().len(), 8);
}

#[tokio::test]
async fn segments_that_are_flushed_during_a_rewrite_cost_no_sync_each() {
    const FLUSHES: [u64; 2] = [1, 20];
    let mut syncs = Vec::new();
    for flushes in FLUSHES {
        let machine = Machine::default();
        let store = quiet(&machine);
        insert(&store, 1, 0, 100).await;
        let held = machine.hold_syncs_of(DRAFT);
        let compressing = std::thread::spawn({
            let store = Arc::clone(&store);
            move || store.compress(CHUNK, by_device()).unwrap()
        });
        held.wait_for_one();
        for id in 2..2 + flushes {
            insert(&store, id, id - 1, 10).await;
            store.flush(&[]).unwrap();
        }
        let before = machine.syncs();
        drop(held);
        let report = compressing.join().unwrap();
        syncs.push(machine.syncs() - before);
        assert_eq!((report.segments, report.rows), (1 + flushes, 100 + 10 * flushes));
        assert_eq!(store.check(CHUNK).unwrap().faults, []);
    }
    // A file that grows may need further syncs.
    assert!(syncs[1] < syncs[0] + 10, "{syncs:?} syncs after {FLUSHES:?} flushes");
}

#[tokio::test]
async fn a_merge_begins_only_with_enough_disk_space() {
    let machine = Machine::default();
    let store = quiet(&machine);
    for id in 1..=9 {
        insert(&store, id, id - 1, 10).await;
        store.flush(&[]).unwrap();
    }
    // This is enough for a flush.
    machine.set_free_bytes(64 << 20);
    let refused = store.merge(CHUNK).unwrap_err();
    assert!(matches!(refused, Error::DiskFull(_)), "{refused}");
    assert_eq!(report(&store).segments, 9);
    machine.heal();
    store.merge(CHUNK).unwrap();
    assert_eq!(report(&store).segments, 1);
}

#[tokio::test]
async fn what_cannot_be_compressed_is_refused_in_words() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    let refused = store.compress(CHUNK, by_device()).unwrap_err();
    assert!(refused.to_string().contains("chunk c1 does not exist on this node"), "{refused}");
    let mut twice = by_device();
    twice.segment_by.push("time".into());
    let refused = store.compress(CHUNK, twice).unwrap_err();
    assert!(matches!(&refused, Error::Invalid(what) if what.contains("\"time\" appears twice")));
    // A chunk with only pending rows is compressed as an empty one.
    store.prepare(txn(1), vec![part(1, 0, &rows_of(1, 10))]).await.unwrap();
    let empty = store.compress(CHUNK, by_device()).unwrap();
    assert_eq!((empty.state, empty.rows, empty.segments), (ChunkState::Compressed, 0, 0));
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    assert_eq!(report(&store).state, ChunkState::Partial);
    assert_eq!(store.compress(CHUNK, by_device()).unwrap().state, ChunkState::Compressed);
}

#[tokio::test]
async fn a_draft_that_a_crash_left_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (store, rows) = filled(dir.path()).await;
    store.close();
    drop(store);
    let draft = dir.path().join("chunks/1.redb.new");
    std::fs::copy(dir.path().join("chunks/1.redb"), &draft).unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    assert!(!draft.exists());
    assert_eq!(read(&store, request(1, 999)).unwrap(), sorted(rows));
}

#[tokio::test]
async fn space_that_merges_leave_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig { flush_bytes: 1, ..config(dir.path()) };
    let store = ChunkStore::open(config).unwrap();
    let mut rows = Vec::new();
    let mut random = Random(5);
    for id in 1..=12u64 {
        // Random texts hardly compress, so that shrinking the file is worthwhile.
        let noise = |i| (i, format!("{:x}{:x}", random.next(), random.next()), None);
        let noise: Vec<Row> = (0..6_000).map(noise).collect();
        store.prepare(txn(id), vec![part(1, 0, &noise)]).await.unwrap();
        store.decide(&[commit(id, id, &[(1, id - 1)])]).unwrap();
        store.flush(&[]).unwrap();
        rows.extend(noise);
    }
    let size = || std::fs::metadata(dir.path().join("chunks/1.redb")).unwrap().len();
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let settled = |report: ChunkReport| report.segments <= 16 && report.recent_rows == 0;
    while !settled(report(&store)) {
        assert!(std::time::Instant::now() < deadline, "{} {:?}", size(), report(&store));
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    // A flush after the last background merge may have enlarged the file again, which the next merge corrects.
    store.merge(CHUNK).unwrap();
    assert!(size() <= 2 * report(&store).segment_bytes + (1 << 20), "{}", size());
    assert_eq!(read(&store, request(1, 999)).unwrap(), sorted(rows));
    assert_eq!(store.check(CHUNK).unwrap().faults, vec![]);
}

#[tokio::test]
async fn a_wrong_block_stops_a_rewrite_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = filled(dir.path()).await;
    store.close();
    drop(store);
    let path = dir.path().join("chunks/1.redb");
    let mut bytes = std::fs::read(&path).unwrap();
    // Corrupt a block of the fourth segment, which a scan at commit 3 does not read.
    let of_last = |at: &usize| {
        bytes[*at..].starts_with(b"HTsg") && bytes[at + 24..at + 32] == 3u64.to_le_bytes()
    };
    let block = |at: &usize| bytes[at + 32..at + 36] != u32::MAX.to_le_bytes();
    let at = (0..bytes.len() - 40).filter(of_last).find(block).unwrap();
    bytes[at + 60] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    let refused = store.compress(CHUNK, by_device()).unwrap_err();
    assert!(matches!(refused, Error::Damaged { .. }), "{refused}");
    assert_eq!(store.damaged(), [CHUNK]);
    assert!(!dir.path().join("chunks/1.redb.new").exists());
    assert_eq!(read(&store, request(1, 3)).unwrap().len(), 6_000);
    assert!(read(&store, request(1, 4)).is_err());
}

#[tokio::test]
async fn compression_takes_the_strong_encodings() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    let mut random = Random(11);
    // Square roots use all bits of a float. Only the slowest encoding finds a pattern in them.
    let mut root = || (random.below(1000) as f64 * 1.1e-3).sqrt();
    let rows: Vec<Row> = (0..60_000).map(|i| (i, "d1".to_owned(), Some(root()))).collect();
    store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    store.flush(&[]).unwrap();
    let plain = report(&store);
    // The rows are already in this order, so only the encodings can make a difference.
    let natural = CompressionSpec { segment_by: vec!["device".into()], order_by: Vec::new() };
    let compressed = store.compress(CHUNK, natural).unwrap();
    assert!(
        compressed.segment_bytes * 100 < plain.segment_bytes * 97,
        "{} of {} bytes",
        compressed.segment_bytes,
        plain.segment_bytes
    );
    assert_eq!(store.decompress(CHUNK).unwrap().segment_bytes, plain.segment_bytes);
    assert_eq!(read(&store, request(1, 9)).unwrap(), sorted(rows));
}
