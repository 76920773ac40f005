//! Lookups of keys compared with scans, and the number of keys that the key filter leaves in doubt.

use hypertide_proto::ids::{ChunkId, Csn};
use hypertide_storage::{
    ChunkStore, CompressionSpec, Error, KeyLookup, OwnParts, Part, ScanRequest, StoreConfig,
};

use crate::support::{
    Gone, Random, Row, abort, batch_of, commit, config, delete, part, read, request, rows_in,
    schema, txn,
};

const CHUNK: u64 = 1;

fn lookup(snapshot: u64, keys: &[Row]) -> KeyLookup {
    let keys = batch_of(keys).project(&[0, 1]).unwrap();
    KeyLookup {
        chunk: ChunkId(CHUNK),
        last: Csn(snapshot),
        snapshot: Csn(snapshot),
        own: None,
        keys,
    }
}

/// Returns the sorted rows of a lookup, and the number of its doubtful keys.
fn find(store: &ChunkStore, lookup: KeyLookup) -> (Vec<Row>, usize) {
    let found = store.find_keys(&[lookup], Some(&schema())).unwrap();
    let mut rows: Vec<Row> = found.batches.iter().flat_map(rows_in).collect();
    rows.sort_by(|a, b| a.partial_cmp(b).unwrap());
    (rows, found.doubtful_keys)
}

async fn write(store: &ChunkStore, csn: u64, part: Part) {
    store.prepare(txn(csn), vec![part]).await.unwrap();
    store.decide(&[commit(csn, csn, &[(CHUNK, csn - 1)])]).unwrap();
}

fn rows_at(time: i64, devices: u64) -> Vec<Row> {
    (0..devices).map(|device| (time, format!("d{device:05}"), None)).collect()
}

#[tokio::test]
async fn only_keys_that_have_a_row_need_a_scan() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = ChunkStore::open(config(dir.path())).unwrap();
    write(&store, 1, part(CHUNK, 0, &rows_at(100, 200))).await;
    for (csn, time) in (1..).zip([101, 110, 105, 3, 50, 120]) {
        let rows = rows_at(time, 200);
        assert_eq!(find(&store, lookup(csn, &rows)), (vec![], 0), "time {time}");
        write(&store, csn + 1, part(CHUNK, 0, &rows)).await;
        store.flush(&[]).unwrap();
    }
    store.close();
    store = ChunkStore::open(config(dir.path())).unwrap();
    let keys = [rows_at(121, 200), rows_at(120, 2)].concat();
    assert_eq!(find(&store, lookup(7, &keys)), (rows_at(120, 2), 2));
    assert!(store.memory_used() > 0);
}

#[tokio::test]
async fn a_replica_that_lacks_a_commit_or_an_own_part_refuses() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    write(&store, 1, part(CHUNK, 0, &rows_at(1, 1))).await;
    let keys = rows_at(2, 1);
    assert_eq!(find(&store, lookup(1, &keys)), (vec![], 0));
    write(&store, 3, part(CHUNK, 0, &rows_at(0, 1))).await;
    assert!(matches!(store.find_keys(&[lookup(3, &keys)], None), Err(Error::Incomplete { .. })));
    let own = Some(OwnParts { txn: txn(9), parts: 1 });
    assert!(matches!(
        store.find_keys(&[KeyLookup { own, ..lookup(1, &keys) }], None),
        Err(Error::Rpc(_))
    ));
    write(&store, 2, part(CHUNK, 0, &keys)).await;
    assert_eq!(find(&store, lookup(3, &keys)).0, keys);
    for columns in [&[1, 0][..], &[0, 2], &[]] {
        let wrong =
            KeyLookup { keys: batch_of(&keys).project(columns).unwrap(), ..lookup(3, &keys) };
        assert!(matches!(store.find_keys(&[wrong], None), Err(Error::Invalid(_))));
    }
}

#[tokio::test]
async fn a_filter_that_exceeds_its_memory_is_not_kept() {
    let dir = tempfile::tempdir().unwrap();
    let store =
        ChunkStore::open(StoreConfig { memory_bytes: 256 << 10, ..config(dir.path()) }).unwrap();
    let rows = rows_at(1, 5000);
    write(&store, 1, part(CHUNK, 0, &rows)).await;
    store.flush(&[]).unwrap();
    assert_eq!(find(&store, lookup(1, &rows)).0, rows);
    assert!(store.memory_used() < 64 << 10);
}

#[tokio::test]
async fn lookups_find_what_scans_find() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = ChunkStore::open(config(dir.path())).unwrap();
    let random = &mut Random(7);
    for csn in 1..=200 {
        let rows = |random: &mut Random| -> Vec<Row> {
            let span = if random.below(5) == 0 { 60 } else { 4 };
            let row =
                |_| (csn as i64 - random.below(span) as i64, format!("d{}", random.below(4)), None);
            (0..6).map(row).collect()
        };
        let gone = Gone { snapshot: csn - 1, device: format!("d{}", csn % 4), until: i64::MAX };
        let written = if random.below(5) == 0 {
            delete(CHUNK, 0, &gone)
        } else {
            part(CHUNK, 0, &rows(random))
        };
        write(&store, csn, written).await;
        match random.below(16) {
            0..3 => store.flush(&[]).unwrap(),
            3 => {
                let spec = CompressionSpec { segment_by: vec!["device".into()], order_by: vec![] };
                store.compress(ChunkId(CHUNK), spec).unwrap();
            }
            4 => {
                store.flush(&[]).unwrap();
                store.close();
                store = ChunkStore::open(config(dir.path())).unwrap();
            }
            _ => {}
        }
        let reader = 1000 + csn;
        for parts in 0..=random.below(3) as u32 {
            if parts > 0 {
                store
                    .prepare(txn(reader), vec![part(CHUNK, parts - 1, &rows(random))])
                    .await
                    .unwrap();
            }
            let own = Some(OwnParts { txn: txn(reader), parts });
            let snapshot = csn.saturating_sub(random.below(3));
            let keys = rows(random);
            let mut expected =
                read(&store, ScanRequest { own, ..request(CHUNK, snapshot) }).unwrap();
            expected.retain(|row| keys.contains(row));
            assert_eq!(
                find(&store, KeyLookup { own, ..lookup(snapshot, &keys) }).0,
                expected,
                "commit {csn}"
            );
        }
        store.decide(&[abort(reader)]).unwrap();
    }
}
