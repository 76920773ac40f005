//! Power cuts, failing calls and damage in a directory whose format includes `journal.tail`.

use hypertide_proto::version::ClusterVersion;
use redb::{Database, ReadableTable, TableDefinition};

use super::*;

/// Returns the disk of an empty store in a cluster of this version.
pub(super) fn image_of(version: ClusterVersion) -> Image {
    let machine = Machine::default();
    open(&machine).unwrap().close();
    let path = quiet().dir.join("node.redb");
    let copy = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&copy, machine.image().bytes(&path)).unwrap();
    let database = Database::open(&copy).unwrap();
    let txn = database.begin_write().unwrap();
    let mut table = txn.open_table(TableDefinition::<&[u8], &[u8]>::new("identity")).unwrap();
    let key = b"identity".as_slice();
    let mut body = table.get(key).unwrap().unwrap().value()[16..].to_vec();
    // The format is the first field.
    body[1] += version.0 as u8;
    let hash = xxhash_rust::xxh3::xxh3_128(&[key, &body].concat()).to_be_bytes();
    table.insert(key, [hash.as_slice(), &body].concat().as_slice()).unwrap();
    drop(table);
    txn.commit().unwrap();
    drop(database);
    machine.set_bytes(&path, std::fs::read(&copy).unwrap());
    machine.image()
}

fn tail_path() -> PathBuf {
    quiet().dir.join("journal.tail")
}

/// Returns true for the writes that fill a new tail file, except for a few: all of them leave the same kind of image.
pub(super) fn is_routine(op: &disk::Op) -> bool {
    matches!(op, disk::Op::Write { offset, data, .. }
        if data.len() == 4096 && data[8..16] == [0; 8] && data[16..18] == ((offset / 4096) as u16).to_le_bytes()
            && offset / 4096 % 128 != 0)
}

async fn prepare_each(store: &ChunkStore, numbers: std::ops::Range<u64>) {
    for seq in numbers {
        store.prepare(txn(seq), vec![part(1, 0, &rows_of(seq as i64, 1))]).await.unwrap();
    }
}

#[tokio::test]
async fn a_power_cut_keeps_every_promise() {
    let start = image_of(ClusterVersion::SMALL_WRITES);
    let runs = if std::env::var_os("HYPERTIDE_LONG_TESTS").is_some() { 10 } else { 1 };
    for seed in 1..=runs {
        let mut work = Work::new(Machine::new(start.clone()), seed).unwrap();
        work.run(STEPS).await.unwrap();
        work.store.close();
        assert!(work.machine.changed_files().contains(&tail_path()));
        let log = work.machine.log();
        let mut cuts = Cuts::new(start.clone(), &log);
        let mut states = BTreeSet::new();
        while cuts.step() {
            let cut = cuts.at();
            for way in (0..3).filter(|_| !is_routine(&log[cut - 1])) {
                let image = cuts.image(way);
                if states.insert((image.fingerprint(), work.promises.count(cut))) {
                    let case = Case { seed, cut, way, trial: Trial::CutAgain };
                    named(&format!("tail {case}"), &image, || match states.len() % 8 {
                        0 => case.cut_again(&image, &work.promises),
                        _ => drop(verify(&image, &work.promises, cut, Depth::Plain)),
                    });
                }
            }
        }
    }
}

#[tokio::test]
async fn a_small_group_is_one_write_and_one_sync() {
    let machine = Machine::new(image_of(ClusterVersion::SMALL_WRITES));
    let store = open(&machine).unwrap();
    prepare_each(&store, 0..1).await;
    let before = machine.log_len();
    prepare_each(&store, 1..257).await;
    assert_eq!(machine.log_len() - before, 2 * 256);
    prepare_each(&store, 257..260).await;
    let restarted = Machine::new(machine.image());
    let store = open(&restarted).unwrap();
    prepare_each(&store, 260..263).await;
    assert_eq!(open(&Machine::new(restarted.image())).unwrap().pending(&[]).len(), 263);
}

#[tokio::test]
async fn a_failed_write_or_sync_of_the_tail_stops_the_store() {
    for (call, failure, kept) in
        [(1, Failure::Short, 3), (1, Failure::Full, 3), (2, Failure::Error, 4)]
    {
        let machine = Machine::new(image_of(ClusterVersion::SMALL_WRITES));
        let store = open(&machine).unwrap();
        prepare_each(&store, 0..3).await;
        machine.fail_at(call, failure, false);
        for seq in [3, 4] {
            let refused = store.prepare(txn(seq), vec![part(1, 0, &rows_of(seq as i64, 1))]).await;
            assert!(matches!(refused, Err(Error::Closed(_))), "{refused:?}");
        }
        store.close();
        assert_eq!(open(&Machine::new(machine.image())).unwrap().pending(&[]).len(), kept);
    }
}

#[tokio::test]
async fn a_damaged_tail_loses_the_journal_unless_that_was_closed() {
    let machine = Machine::new(image_of(ClusterVersion::SMALL_WRITES));
    let store = open(&machine).unwrap();
    prepare_each(&store, 0..2).await;
    let killed = machine.image();
    store.close();
    let harms: [fn(&mut Vec<u8>); 3] = [|tail| tail[40] ^= 1, |tail| tail.fill(0), Vec::clear];
    for harm in harms {
        for (mut image, is_lost) in [(killed.clone(), true), (machine.image(), false)] {
            let mut tail = image.bytes(&tail_path()).to_vec();
            harm(&mut tail);
            image.set_bytes(&tail_path(), tail);
            let machine = Machine::new(image);
            assert_eq!(open(&machine).unwrap().pending(&[]).len(), if is_lost { 0 } else { 2 });
            let is_aside = |path: &PathBuf| path.starts_with(quiet().dir.join("aside"));
            assert_eq!(machine.image().paths().iter().any(is_aside), is_lost);
        }
    }
}

#[tokio::test]
async fn an_older_cluster_has_no_tail() {
    let machine = Machine::new(image_of(ClusterVersion::TIMESCALE_API));
    prepare_each(&open(&machine).unwrap(), 0..3).await;
    assert!(!machine.image().paths().contains(&tail_path()));
}
