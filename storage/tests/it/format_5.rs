//! A data directory of format 5 opens, returns its rows at every snapshot, and takes writes.
//!
//! The crates `proto` and `storage` of commit fc3694a wrote `format_5.tar.xz`, and their process ended without closing the
//! store. Chunks 1, 2 and 3 each have the commits of [`rows_at`]:
//!
//! | Chunk | Commits 1 and 2: rows | 3 and 4: tombstones | 5 and 6: rows, tombstone |
//! |---|---|---|---|
//! | 1 | two plain segments | chunk file | journal |
//! | 2 | one compressed segment | chunk file | journal |
//! | 3 | journal | journal | journal |

use std::{path::Path, process::Command, sync::Arc};

use hypertide_proto::ids::ChunkId;
use hypertide_storage::{ChunkState, ChunkStore, CompressionSpec, StoreConfig};

use crate::support::{Gone, Row, commit, config, delete, part, read, request, rows_of, txn};

const CHUNKS: [u64; 3] = [1, 2, 3];

/// Returns the sorted rows of each chunk at a snapshot. Commits 7 and 8 are those of the test.
fn rows_at(snapshot: u64) -> Vec<Row> {
    let mut rows = Vec::new();
    for csn in 1..=snapshot {
        match csn {
            3 | 6 | 8 => rows.retain(|row| !deleted_by(csn).takes(0, row)),
            // This tombstone names its rows.
            4 => rows.retain(|row| !rows_of(2, 10).contains(row)),
            _ => rows.extend(rows_of(csn as i64, 500)),
        }
    }
    rows
}

fn deleted_by(csn: u64) -> Gone {
    Gone { snapshot: csn - 1, device: format!("d{}", csn / 2), until: 1_000_100 }
}

fn open_store(dir: &Path) -> Arc<ChunkStore> {
    ChunkStore::open(StoreConfig { background: false, ..config(dir) }).unwrap()
}

fn compare_rows(store: &ChunkStore, snapshot: u64) {
    for chunk in CHUNKS {
        let found = read(store, request(chunk, snapshot)).unwrap();
        assert_eq!(found, rows_at(snapshot), "chunk {chunk} at snapshot {snapshot}");
        assert_eq!(store.check(ChunkId(chunk)).unwrap().faults, []);
    }
}

#[tokio::test]
async fn the_directory_opens_and_takes_writes() {
    let dir = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format_5.tar.xz");
    let tar = Command::new("tar").arg("-xmJf").arg(archive).arg("-C").arg(dir.path()).status();
    assert!(tar.unwrap().success());

    let store = open_store(dir.path());
    let reports = store.report(&CHUNKS.map(ChunkId));
    let shapes: Vec<_> =
        reports.iter().map(|one| (one.state, one.segments, one.recent_rows)).collect();
    assert_eq!(
        shapes,
        [(ChunkState::Plain, 2, 500), (ChunkState::Partial, 1, 500), (ChunkState::Plain, 0, 1500)]
    );
    (1..=6).for_each(|snapshot| compare_rows(&store, snapshot));

    let rows = CHUNKS.map(|chunk| part(chunk, 0, &rows_of(7, 500)));
    let deletes = CHUNKS.map(|chunk| delete(chunk, 0, &deleted_by(8)));
    for (csn, parts) in [(7, rows), (8, deletes)] {
        store.prepare(txn(csn), parts.into()).await.unwrap();
        store.decide(&[commit(csn, csn, &CHUNKS.map(|chunk| (chunk, csn - 1)))]).unwrap();
    }
    store.flush(&[]).unwrap();
    store.close();
    drop(store);

    // The files now have segments of both formats.
    let store = open_store(dir.path());
    compare_rows(&store, 8);
    for chunk in CHUNKS {
        store.compress(ChunkId(chunk), CompressionSpec::default()).unwrap();
    }
    compare_rows(&store, 8);
}
