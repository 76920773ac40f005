//! Transactions that exceed the memory: their rows, power cuts, failing calls, damage and a full disk.

use hypertide_proto::{
    predicate::{Predicate, Term, Test, Value},
    version::ClusterVersion,
};
use hypertide_storage::{OwnParts, ScanRequest, Tombstone};

use super::{
    journal_tail::{image_of, is_routine},
    *,
};
use crate::support::work::sorted;

const MEMORY_BYTES: usize = 64 << 10;
const RESERVE_BYTES: u64 = 1 << 30;
/// Together they take about three times the memory.
const PARTS: u32 = 40;

fn open_small(machine: &Machine) -> Arc<ChunkStore> {
    let config = StoreConfig {
        memory_bytes: MEMORY_BYTES,
        spill_bytes: usize::MAX,
        space_reserve_bytes: RESERVE_BYTES,
        ..quiet()
    };
    machine.set_free_bytes(2 * RESERVE_BYTES);
    ChunkStore::open_on(config, Arc::new(machine.clone())).unwrap()
}

fn spill_files(machine: &Machine) -> Vec<PathBuf> {
    let paths = machine.image().paths().into_iter();
    paths.filter(|path| path.extension().is_some_and(|end| end == "parts")).collect()
}

/// Prepares the same rows for each of these transactions, in turns, and returns them.
async fn load(store: &ChunkStore, seqs: std::ops::Range<u64>) -> Vec<Row> {
    let mut all = Vec::new();
    for number in 0..PARTS {
        let rows = rows_of(number.into(), 200);
        for seq in seqs.clone() {
            store.prepare(txn(seq), vec![part(1, number, &rows)]).await.unwrap();
        }
        assert!(store.memory_used() <= MEMORY_BYTES);
        all.extend(rows);
    }
    all
}

fn own_request(parts: u32) -> ScanRequest {
    ScanRequest { own: Some(OwnParts { txn: txn(1), parts }), ..request(1, 0) }
}

#[tokio::test]
async fn loads_side_by_side_survive_a_restart_and_leave_no_file() {
    let machine = Machine::new(image_of(ClusterVersion::LOCKS));
    let store = open_small(&machine);
    let rows = load(&store, 1..4).await;
    let machine = Machine::new(machine.image());
    let store = open_small(&machine);
    assert!(store.memory_used() < MEMORY_BYTES / 2);
    assert_eq!(read(&store, own_request(PARTS)).unwrap(), rows);
    load(&store, 1..2).await;
    assert_eq!(spill_files(&machine).len(), 3, "parts that are sent again are not written again");

    store.decide(&[commit(1, 1, &[(1, 0)]), abort(2), commit(3, 2, &[(1, 1)])]).unwrap();
    assert_eq!(store.summary(ChunkId(1), Csn(2)).unwrap().map(drop), None);
    let open_scan = store.scan(request(1, 1)).unwrap();
    store.flush(&[]).unwrap();
    assert_eq!(spill_files(&machine).len(), 1);
    assert_eq!(open_scan.map(|batch| batch.unwrap().num_rows()).sum::<usize>(), rows.len());
    store.flush(&[]).unwrap();
    assert_eq!((spill_files(&machine), store.memory_used()), (vec![], 0));
    assert_eq!(read(&store, request(1, 1)).unwrap(), rows);
    assert_eq!(read(&store, request(1, 2)).unwrap(), sorted([rows.clone(), rows].concat()));
    assert_eq!(store.check(ChunkId(1)).unwrap().faults, []);
}

#[tokio::test]
async fn a_transaction_deletes_and_undoes_its_spilled_rows() {
    let machine = Machine::new(image_of(ClusterVersion::LOCKS));
    let store = open_small(&machine);
    let mut rows = load(&store, 1..2).await;
    for (number, device) in [(PARTS, "d1"), (PARTS + 1, "d2")] {
        let gone = Gone { snapshot: 0, device: device.into(), until: 20_000_100 };
        store.prepare(txn(1), vec![delete(1, number, &gone)]).await.unwrap();
        assert_eq!(read(&store, own_request(number)).unwrap(), rows);
        rows.retain(|row| !gone.takes(0, row));
        assert_eq!(read(&store, own_request(number + 1)).unwrap(), rows);
    }
    let undo = part_of(1, PARTS + 3, Tombstone::undoing(PARTS + 2).encode().unwrap());
    for part in [part(1, PARTS + 2, &rows_of(99, 500)), undo] {
        store.prepare(txn(1), vec![part]).await.unwrap();
    }
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    store.close();
    let store = open_small(&machine);
    for _ in 0..2 {
        assert_eq!(read(&store, request(1, 1)).unwrap(), rows);
        assert_eq!(store.report(&[])[0].rows, rows.len() as u64);
        store.flush(&[]).unwrap();
    }
}

#[tokio::test]
async fn a_second_scan_reads_only_the_parts_that_may_match() {
    let store = open_small(&Machine::new(image_of(ClusterVersion::LOCKS)));
    load(&store, 1..2).await;
    let term = Term { column: "time".into(), test: Test::In(vec![Value::Int(20_000_007)]) };
    let request = ScanRequest { predicate: Predicate { terms: vec![term] }, ..own_request(PARTS) };
    assert_eq!(read(&store, request.clone()).unwrap().len(), 1);
    let mut scan = store.scan(request).unwrap();
    scan.by_ref().for_each(drop);
    assert_eq!((scan.stats().rows, scan.stats().rows_skipped), (1, 199));
}

#[tokio::test]
async fn small_commits_do_not_wait_for_the_flush_of_a_large_one() {
    let store = open_small(&Machine::new(image_of(ClusterVersion::LOCKS)));
    let mut rows = load(&store, 1..2).await;
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    for seq in 2..40 {
        let more = rows_of(100 + seq as i64, 200);
        store.prepare(txn(seq), vec![part(1, 0, &more)]).await.unwrap();
        store.decide(&[commit(seq, seq, &[(1, seq - 1)])]).unwrap();
        rows.extend(more);
    }
    store.flush(&[]).unwrap();
    assert_eq!(read(&store, request(1, 99)).unwrap(), rows);
}

#[tokio::test]
async fn a_load_is_refused_while_small_transactions_still_have_space() {
    let machine = Machine::new(image_of(ClusterVersion::LOCKS));
    let store = open_small(&machine);
    load(&store, 1..2).await;
    machine.set_free_bytes(RESERVE_BYTES + RESERVE_BYTES / 4 + 20_000);
    let refused = store.prepare(txn(1), vec![part(1, PARTS, &rows_of(99, 200))]).await;
    assert!(matches!(refused, Err(Error::DiskFull(_))), "{refused:?}");
    store.prepare(txn(2), vec![part(1, 0, &rows_of(99, 200))]).await.unwrap();
}

#[tokio::test]
async fn a_wrong_or_short_file_damages_its_chunk() {
    let machine = Machine::new(image_of(ClusterVersion::LOCKS));
    let store = open_small(&machine);
    load(&store, 1..2).await;
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    store.close();
    let path = &spill_files(&machine)[0];
    let harms: [fn(&mut Vec<u8>); 2] = [|file| file[40] ^= 1, |file| file.truncate(9000)];
    for harm in harms {
        let mut image = machine.image();
        let mut bytes = image.bytes(path).to_vec();
        harm(&mut bytes);
        image.set_bytes(path, bytes);
        let store = open_small(&Machine::new(image));
        assert!(matches!(read(&store, request(1, 1)), Err(Error::Damaged { .. })));
        assert_eq!(store.damaged(), [ChunkId(1)]);
    }
}

#[tokio::test]
async fn an_older_cluster_refuses_one_of_two_loads_that_would_wait_for_each_other() {
    let machine = Machine::new(image_of(ClusterVersion::SMALL_WRITES));
    let store = open_small(&machine);
    let send = |seq, number| store.prepare(txn(seq), vec![part(1, number, &rows_of(1, 1100))]);
    send(1, 0).await.unwrap();
    send(2, 0).await.unwrap();
    assert!(matches!(send(2, 1).await, Err(Error::TransactionTooLarge { .. })));
    store.decide(&[abort(2)]).unwrap();
    send(1, 1).await.unwrap();
    assert!(spill_files(&machine).is_empty());
}

#[tokio::test]
async fn a_power_cut_keeps_every_promise() {
    let start = image_of(ClusterVersion::LOCKS);
    let runs = if std::env::var_os("HYPERTIDE_LONG_TESTS").is_some() { 10 } else { 1 };
    for seed in 1..=runs {
        let mut work = Work::new(Machine::new(start.clone()), seed).unwrap();
        work.run(STEPS).await.unwrap();
        work.store.close();
        let log = work.machine.log();
        let mut cuts = Cuts::new(start.clone(), &log);
        let mut states = BTreeSet::new();
        let mut has_spilled = false;
        while cuts.step() {
            let cut = cuts.at();
            for way in (0..3).filter(|_| !is_routine(&log[cut - 1])) {
                let image = cuts.image(way);
                if states.insert((image.fingerprint(), work.promises.count(cut))) {
                    has_spilled |= !spill_files(&Machine::new(image.clone())).is_empty();
                    let case = Case { seed, cut, way, trial: Trial::CutAgain };
                    named(&format!("spill {case}"), &image, || match states.len() % 12 {
                        0 => case.cut_again(&image, &work.promises),
                        6 => drop(verify(&image, &work.promises, cut, Depth::Deep)),
                        _ => drop(verify(&image, &work.promises, cut, Depth::Plain)),
                    });
                }
            }
        }
        assert!(has_spilled);
        println!("seed {seed}: {} changes, {} states", log.len(), states.len());
    }
}

#[tokio::test]
async fn a_failing_call_loses_no_acknowledged_row() {
    let start = image_of(ClusterVersion::LOCKS);
    let failures = [Failure::Full, Failure::Error, Failure::Short].into_iter().cycle();
    for (call, failure) in (1..).zip(failures) {
        let machine = Machine::new(start.clone());
        let store = open_small(&machine);
        let mut rows = rows_of(0, 1);
        store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
        let before = machine.calls();
        machine.fail_at(call, failure, false);
        let more = [rows_of(1, 500), rows_of(2, 500)];
        let parts = vec![part(1, 1, &more[0]), part(1, 2, &more[1])];
        let decision = [commit(1, 1, &[(1, 0)])];
        let is_acknowledged = store.prepare(txn(1), parts.clone()).await.is_ok();
        if is_acknowledged {
            drop(store.decide(&decision).and_then(|()| store.flush(&[])));
        }
        if machine.calls() - before < call {
            return;
        }
        store.close();
        let machine = Machine::new(machine.image());
        let store = open_small(&machine);
        if !is_acknowledged {
            store.prepare(txn(1), parts).await.unwrap();
        }
        store.decide(&decision).unwrap();
        store.flush(&[]).unwrap();
        rows.extend(more.concat());
        assert_eq!(read(&store, request(1, 1)).unwrap(), rows, "{failure:?} at call {call}");
        assert!(spill_files(&machine).is_empty());
    }
}
