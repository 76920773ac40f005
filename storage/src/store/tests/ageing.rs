//! Tables that change all the time: the memory of their deletes, their purges, and their entries in the caches.

use hypertide_proto::predicate::{Term, Test, Value};

use super::*;
use crate::{IndexKey, IndexLookup, OwnParts, tombstone::Deletes};

/// Returns one delete of the rows with these numbers.
fn delete_all(snapshot: u64, numbers_of: std::ops::Range<i64>) -> Vec<Encoded> {
    let listed = Some(Listed::of(&numbers(numbers_of)).expect("it is small"));
    vec![Tombstone { listed, ..delete(snapshot, 0) }.encode().expect("it encodes")]
}

#[test]
fn updates_of_the_same_rows_take_little_memory() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..1_000));
    for seq in 2..=101 {
        write(&store, CHUNK, seq, [delete_all(seq - 1, 0..1_000), rows(0..1_000)].concat());
    }
    store.flush(&[]).expect("it is flushed");
    assert!((800_000..1_000_000).contains(&file(&store, CHUNK).deletes_bytes()));
    for snapshot in [1, 2, 50, 101] {
        assert_eq!(scan(&store, CHUNK, snapshot).expect("it is read"), 1_000);
    }
}

#[test]
fn the_deletes_that_a_purge_leaves_are_stored_in_several_runs() {
    const STEP: i64 = 40_000;
    let stored_runs = |store: &ChunkStore| {
        let tables = file(store, CHUNK).tables(&[]).expect("they are read");
        let deletes = tables.iter().find(|(name, _)| name == "deletes");
        deletes.expect("it has the table").1.len()
    };
    for in_place in [true, false] {
        let dir = directory();
        let config = StoreConfig { version_age: Duration::ZERO, ..config(dir.path()) };
        let mut store = ChunkStore::open(config.clone()).expect("it opens");
        store.hold_snapshot(Csn(3), PATIENCE);
        let later = (1..=5).map(|step| delete_all(2, step * STEP..(step + 1) * STEP));
        let first = [rows(0..10), rows(STEP..7 * STEP), delete_all(2, 0..5)];
        for (seq, parts) in (1..).zip(first.into_iter().chain(later)) {
            write(&store, CHUNK, seq, parts);
            store.flush(&[]).expect("it is flushed");
        }
        let before = file(&store, CHUNK);
        // The second scan finds the deleted rows of the segment that stays.
        for _ in 0..2 {
            assert_eq!(scan(&store, CHUNK, 8).expect("it is read"), STEP as usize + 5);
        }
        if in_place {
            rewrites::Rewrites::default().run(&store.inner, Instant::now());
        } else {
            store.compress(CHUNK, CompressionSpec::default()).expect("it is rewritten");
        }
        assert_eq!(Arc::ptr_eq(&before, &file(&store, CHUNK)), in_place);
        drop(before);
        for _ in 0..2 {
            assert_eq!(stored_runs(&store), 3);
            assert_eq!(store.inner.replicas().deletes_cost(CHUNK), 5 * STEP as u64);
            assert!(matches!(scan(&store, CHUNK, 2), Err(Error::SnapshotTooOld { .. })));
            for snapshot in 3..=8 {
                let expected = (9 - snapshot as usize) * STEP as usize + 5;
                assert_eq!(scan(&store, CHUNK, snapshot).expect("it is read"), expected);
            }
            assert_eq!(store.check(CHUNK).expect("it is checked").faults, []);
            store.close();
            drop(store);
            store = ChunkStore::open(config.clone()).expect("it opens again");
        }
    }
}

#[test]
fn replaced_segments_leave_the_caches() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    let other = ChunkId(2);
    let scattered = || vec![batch::encode(&numbers((0..100).map(|n| n * n))).expect("it encodes")];
    write(&store, other, 1, scattered());
    for seq in 1..=9 {
        write(&store, CHUNK, seq, scattered());
        store.flush(&[]).expect("it is flushed");
    }
    let mut now = Instant::now();
    let mut cached_after_sweeps = || {
        for _ in 0..2 {
            now += PATIENCE;
            store.inner.files.caches().evict(now);
        }
        store.cache_stats().bytes
    };
    scan(&store, other, 1).expect("it is read");
    let of_other = cached_after_sweeps();
    assert!(of_other > 0);
    let merge = || store.merge(CHUNK).map(drop);
    let compress = || store.compress(CHUNK, CompressionSpec::default()).map(drop);
    for replace in [&merge as &dyn Fn() -> Result<(), Error>, &compress] {
        assert_eq!(scan(&store, CHUNK, 9).expect("it is read"), 900);
        assert!(cached_after_sweeps() > of_other);
        replace().expect("it replaces all segments");
        assert_eq!(cached_after_sweeps(), of_other);
    }
}

#[test]
fn a_block_of_deleted_rows_leaves_the_cache_of_columns() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..100));
    write(&store, CHUNK, 2, delete_all(1, 0..100));
    store.flush(&[]).expect("it is flushed");
    let look_up = |snapshot| {
        let test = Test::In(vec![Value::Int(7)]);
        let lookup = IndexLookup::new(IndexKey::of_column("number"), vec![test.clone()]);
        let predicate = Predicate { terms: vec![Term { column: "number".to_owned(), test }] };
        let (columns, last, own) = (numbers([]).schema(), Csn(0), None);
        let request = ScanRequest { chunk: CHUNK, last, snapshot, own, columns, predicate };
        let scan = store.scan(request).expect("it starts").with_lookups(vec![lookup]);
        let found: usize = scan.map(|batch| batch.expect("it is read").num_rows()).sum();
        (found, store.inner.files.caches().columns.stats().bytes > 0)
    };
    assert_eq!([1, 2, 2, 1].map(Csn).map(look_up), [(1, true), (0, false), (0, false), (1, true)]);
}

/// Scans a chunk, and returns the number of its rows and the number of those that were read in vain.
fn scan_counting(store: &ChunkStore, snapshot: u64, own: Option<OwnParts>) -> (u64, u64) {
    let (columns, predicate) = (numbers([]).schema(), Predicate::default());
    let (last, snapshot) = (Csn(0), Csn(snapshot));
    let request = ScanRequest { chunk: CHUNK, last, snapshot, own, columns, predicate };
    let mut scan = store.scan(request).expect("it starts");
    scan.by_ref().for_each(|batch| drop(batch.expect("it is read")));
    (scan.stats().rows, scan.stats().rows_skipped)
}

#[test]
fn scans_pass_over_the_old_versions_in_memory() {
    // Small parts are gathered, and large ones are read in slices.
    for count in [100, 10_000] {
        let dir = directory();
        let store = ChunkStore::open(config(dir.path())).expect("it opens");
        write(&store, CHUNK, 1, rows(0..count + 1));
        for seq in 2..=20 {
            write(&store, CHUNK, seq, [delete_all(seq - 1, 0..count), rows(0..count)].concat());
        }
        write(&store, CHUNK, 21, delete_all(20, 0..count / 2));
        let count = count as u64;
        assert_eq!(scan_counting(&store, 20, None), (count + 1, 19 * count));
        assert_eq!(scan_counting(&store, 20, None), (count + 1, 0));
        for snapshot in [21, 21, 21, 1, 10, 20, 21] {
            let visible = if snapshot == 21 { count / 2 } else { count };
            assert_eq!(scan_counting(&store, snapshot, None).0, visible + 1);
        }
    }
}

#[test]
fn rows_in_memory_outlive_the_deletes_of_an_open_transaction() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..10));
    write(&store, CHUNK, 2, delete_all(1, 0..2));
    let open = prepare_commit(&store, CHUNK, 3, delete_all(2, 2..9)).txn;
    for _ in 0..2 {
        assert_eq!(scan_counting(&store, 2, Some(OwnParts::all(open))).0, 1);
        assert_eq!(scan_counting(&store, 2, None), (8, 0));
    }
}

#[test]
fn a_deleted_row_of_a_segment_is_found_once_and_stays_for_older_readers() {
    let dir = directory();
    let store = ChunkStore::open(config(dir.path())).expect("it opens");
    write(&store, CHUNK, 1, rows(0..5_000));
    store.flush(&[]).expect("it is flushed");
    let segment = Arc::clone(&file(&store, CHUNK).segments()[0]);
    let known = |snapshot| {
        let deletes = Deletes::at(Csn(snapshot), [file(&store, CHUNK).deletes()]);
        deletes.alive_rows(&segment).map_or(0, |alive| alive.len() - alive.count_set_bits())
    };
    for seq in 2..=4 {
        write(&store, CHUNK, seq, delete_all(seq - 1, 0..seq as i64));
        assert_eq!(scan_counting(&store, seq, None).0, 5_000 - seq);
        assert_eq!(known(seq), seq as usize);
    }
    let open = prepare_commit(&store, CHUNK, 5, delete_all(4, 0..10)).txn;
    assert_eq!(scan_counting(&store, 4, Some(OwnParts::all(open))).0, 4_990);
    for (snapshot, deleted) in [(4, 4), (1, 0), (3, 3), (2, 2), (4, 4)] {
        assert_eq!(scan_counting(&store, snapshot, None).0, 5_000 - deleted);
    }
}

#[test]
fn a_purge_drops_dead_segments_and_keeps_young_ones() {
    let dir = directory();
    let config = StoreConfig { version_age: Duration::ZERO, ..config(dir.path()) };
    let mut store = ChunkStore::open(config.clone()).expect("it opens");
    store.hold_snapshot(Csn(5), PATIENCE);
    let scattered = || vec![batch::encode(&numbers((0..100).map(|n| n * n))).expect("it encodes")];
    for seq in 1..=7 {
        write(&store, CHUNK, seq, [delete_all(seq - 1, 0..10_000), scattered()].concat());
        store.flush(&[]).expect("it is flushed");
    }
    let names = |store: &ChunkStore| -> Vec<_> {
        file(store, CHUNK).segments().iter().map(|segment| segment.key()).collect()
    };
    let before = names(&store);
    rewrites::Rewrites::default().run(&store.inner, Instant::now());
    for _ in 0..2 {
        assert_eq!(names(&store), before[4..]);
        assert!(matches!(scan(&store, CHUNK, 4), Err(Error::SnapshotTooOld { .. })));
        assert_eq!([5, 6, 7].map(|csn| scan(&store, CHUNK, csn).expect("it is read")), [100; 3]);
        assert_eq!(store.check(CHUNK).expect("it is checked").faults, []);
        store.close();
        drop(store);
        store = ChunkStore::open(config.clone()).expect("it opens again");
    }
}

#[test]
fn a_purge_of_most_rows_releases_their_space_while_further_deletes_wait() {
    let dir = directory();
    let config = StoreConfig { version_age: Duration::ZERO, ..config(dir.path()) };
    let store = ChunkStore::open(config).expect("it opens");
    store.hold_snapshot(Csn(3), PATIENCE);
    let random = (0..400_000_i64).map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()) as i64);
    let random = vec![batch::encode(&numbers(random)).expect("it encodes")];
    let all = Tombstone::passing(Csn(1), Predicate::default()).encode().expect("it encodes");
    for (seq, parts) in (1..).zip([random, rows(0..10), vec![all], delete_all(3, 0..1)]) {
        write(&store, CHUNK, seq, parts);
        store.flush(&[]).expect("it is flushed");
    }
    let size = || store.inner.files.size(CHUNK).expect("it is there");
    assert!(size() > 3 << 20);
    rewrites::Rewrites::default().run(&store.inner, Instant::now());
    assert!(size() < 1 << 20);
    assert_eq!([3, 4].map(|csn| scan(&store, CHUNK, csn).expect("it is read")), [10, 9]);
}

/// Returns rows with a name for each of these numbers.
fn names(numbers_of: std::ops::Range<i64>) -> RecordBatch {
    let names = numbers_of.map(|number| format!("device-{number}"));
    let names = arrow::array::StringArray::from_iter_values(names);
    RecordBatch::try_from_iter([("name", Arc::new(names) as _)]).expect("one column")
}

fn look_up_name(store: &ChunkStore, snapshot: u64, name: &str) -> usize {
    let test = Test::In(vec![Value::Text(name.to_owned())]);
    let lookup = IndexLookup::new(IndexKey::of_column("name"), vec![test.clone()]);
    let predicate = Predicate { terms: vec![Term { column: "name".to_owned(), test }] };
    let (columns, last, snapshot, own) = (names(0..0).schema(), Csn(0), Csn(snapshot), None);
    let request = ScanRequest { chunk: CHUNK, last, snapshot, own, columns, predicate };
    let scan = store.scan(request).expect("it starts").with_lookups(vec![lookup]);
    scan.map(|batch| batch.expect("it is read").num_rows()).sum()
}

#[test]
fn texts_of_a_small_table_are_indexed_and_older_snapshots_find_deleted_ones() {
    for (count, is_indexed) in [(100, false), (1_000, true)] {
        let dir = directory();
        let store = ChunkStore::open(config(dir.path())).expect("it opens");
        write(&store, CHUNK, 1, vec![batch::encode(&names(0..count)).expect("it encodes")]);
        let listed = Some(Listed::of(&names(1..count)).expect("it is small"));
        let delete = Tombstone { listed, ..delete(1, 0) };
        write(&store, CHUNK, 2, vec![delete.encode().expect("it encodes")]);
        store.flush(&[]).expect("it is flushed");
        for _ in 0..20 {
            assert_eq!(["device-0", "device-7"].map(|name| look_up_name(&store, 2, name)), [1, 0]);
        }
        assert_eq!(look_up_name(&store, 1, "device-7"), 1);
        assert_eq!(store.inner.files.caches().indexes.bytes() > 0, is_indexed);
    }
}
