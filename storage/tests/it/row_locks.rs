//! Undone parts, locks and claims at one replica.

use std::{path::Path, sync::Arc, time::Duration};

use futures::FutureExt as _;
use hypertide_proto::{
    decision::chain_after,
    ids::{ChunkId, Csn, Epoch},
    row_lock::LockStrength,
};
use hypertide_storage::{
    ChunkStore, ClaimAnswer, ClaimOwner, Error, OwnParts, Part, ScanRequest, StoreConfig,
    Tombstone, WantedPlaces, part_hash,
};

use crate::support::{
    Gone, Random, Row, abort, commit, config, delete,
    disk::{Cuts, Machine},
    part, part_of, read, request, rows_of, txn,
};

fn settings() -> StoreConfig {
    StoreConfig { background: false, ..config(Path::new("/data")) }
}

fn open(machine: &Machine) -> Arc<ChunkStore> {
    ChunkStore::open_on(settings(), Arc::new(machine.clone())).unwrap()
}

fn undo(number: u32, from: u32) -> Part {
    part_of(1, number, Tombstone::undoing(from).encode().unwrap())
}

fn lock(number: u32, strength: LockStrength) -> Part {
    part_of(1, number, Tombstone::locking(Csn(10), Some(vec![7]), strength).encode().unwrap())
}

fn change(number: u32, place: u64) -> Part {
    part_of(1, number, Tombstone::reserving(Csn(10), Some(vec![place])).encode().unwrap())
}

fn read_own(store: &ChunkStore, parts: u32) -> Result<Vec<Row>, Error> {
    read(store, ScanRequest { own: Some(OwnParts { txn: txn(1), parts }), ..request(1, 0) })
}

/// A transaction of random inserts, deletes and rollbacks to savepoints.
#[derive(Default)]
struct RandomTransaction {
    parts: Vec<Part>,
    live: Vec<Part>,
    /// Its rows after each part.
    states: Vec<Vec<Row>>,
}

impl RandomTransaction {
    fn new(random: &mut Random) -> Self {
        let mut made = Self::default();
        let mut savepoints = Vec::new();
        let mut rows: Vec<Row> = Vec::new();
        for number in 0..12 {
            savepoints.push((number, rows.clone()));
            let next = match random.below(4) {
                0 => {
                    savepoints.truncate(1 + random.below(savepoints.len() as u64) as usize);
                    let (from, earlier) = savepoints.last().unwrap().clone();
                    rows = earlier;
                    made.live.retain(|part| part.number < from);
                    undo(number, from)
                }
                1 => {
                    let gone = Gone {
                        snapshot: 0,
                        device: format!("d{}", random.below(5)),
                        until: i64::MAX,
                    };
                    rows.retain(|row| !gone.takes(0, row));
                    delete(1, number, &gone)
                }
                _ => {
                    rows.extend(rows_of(number.into(), 5));
                    part(1, number, &rows_of(number.into(), 5))
                }
            };
            made.live.push(next.clone());
            made.parts.push(next);
            made.states.push(rows.clone());
        }
        made
    }

    fn any_part(&self, random: &mut Random) -> Vec<Part> {
        vec![self.parts[random.below(12) as usize].clone()]
    }
}

#[tokio::test]
async fn each_statement_sees_the_parts_that_are_not_undone() {
    for seed in 0..10 {
        let made = RandomTransaction::new(&mut Random(seed));
        let store = open(&Machine::default());
        for (part, rows) in made.parts.iter().zip(&made.states) {
            assert!(
                read_own(&store, part.number + 1).is_err(),
                "a replica must notice a missing part"
            );
            store.prepare(txn(1), vec![part.clone()]).await.unwrap();
            assert_eq!(&read_own(&store, part.number + 1).unwrap(), rows, "seed {seed}");
        }
    }
}

#[tokio::test]
async fn lost_late_and_repeated_parts_and_restarts_leave_the_same_commit() {
    for seed in 0..20 {
        let random = &mut Random(seed);
        let made = RandomTransaction::new(random);
        let mut machine = Machine::default();
        let mut store = open(&machine);
        let mut requests: Vec<_> = (0..seed).map(|_| made.any_part(random)).collect();
        requests.extend(made.live.chunks(3).map(<[Part]>::to_vec));
        requests.sort_by_cached_key(|_| random.next());
        for parts in requests {
            store.prepare(txn(1), parts).await.unwrap();
            if random.below(12) == 0 {
                machine = Machine::new(machine.image());
                store = open(&machine);
            }
        }
        assert_eq!(read_own(&store, 12).unwrap(), made.states[11], "seed {seed}");
        store.decide(&[commit(1, 10, &[(1, 0)])]).unwrap();
        for late in &made.parts {
            let answer = store.prepare(txn(1), vec![late.clone()]).await;
            assert!(matches!(answer, Ok(()) | Err(Error::Contended { .. })), "{answer:?}");
        }
        let chain = chain_after(0, Csn(10), part_hash(made.live.iter().map(|part| part.hash)));
        for store in [open(&Machine::new(machine.image())), store] {
            store.decide(&[commit(1, 10, &[(1, 0)])]).unwrap();
            store.flush(&[]).unwrap();
            assert_eq!(read(&store, request(1, 10)).unwrap(), made.states[11], "seed {seed}");
            assert_eq!(
                (store.report(&[])[0].chain, store.memory_used()),
                (chain, 0),
                "seed {seed}"
            );
        }
    }
}

#[tokio::test]
async fn a_power_cut_leaves_the_parts_or_their_undo() {
    let first = Machine::default();
    let parts = vec![part(1, 0, &rows_of(0, 2)), part(1, 1, &rows_of(1, 2))];
    open(&first).prepare(txn(1), parts).await.unwrap();
    let machine = Machine::new(first.image());
    let store = open(&machine);
    store.prepare(txn(1), vec![undo(2, 1)]).await.unwrap();
    let log = machine.log();
    let mut cuts = Cuts::new(first.image(), &log);
    while cuts.step() {
        let store = open(&Machine::new(cuts.image(cuts.at() as u64)));
        match read_own(&store, 3) {
            Ok(rows) => assert_eq!(rows, rows_of(0, 2)),
            Err(error) if cuts.at() == log.len() => panic!("the undo was acknowledged: {error}"),
            Err(_) => assert_eq!(read_own(&store, 2).unwrap().len(), 4),
        }
    }
}

#[tokio::test]
async fn an_undo_needs_neither_free_memory_nor_free_disk_space() {
    let machine = Machine::default();
    let settings = StoreConfig { memory_bytes: 1, space_reserve_bytes: 1000, ..settings() };
    let store = ChunkStore::open_on(settings, Arc::new(machine.clone())).unwrap();
    store.prepare(txn(1), vec![change(0, 7)]).await.unwrap();
    machine.set_free_bytes(1);
    store.prepare(txn(1), vec![undo(1, 0)]).await.unwrap();
    assert!(matches!(store.prepare(txn(1), vec![undo(2, 3)]).await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn locks_conflict_as_in_postgresql_also_after_a_restart() {
    for (held, expected) in LockStrength::ALL.into_iter().zip(["...x", "..xx", ".xxx", "xxxx"]) {
        let machine = Machine::default();
        open(&machine).prepare(txn(1), vec![lock(0, held)]).await.unwrap();
        let store = open(&Machine::new(machine.image()));
        let mut found = String::new();
        for (wanted, seq) in LockStrength::ALL.into_iter().zip(2..) {
            let answer = store.prepare(txn(seq), vec![lock(0, wanted)]).await;
            found.push(if answer.is_ok() { '.' } else { 'x' });
            store.decide(&[abort(seq)]).unwrap();
        }
        assert_eq!(found, expected, "{held}");
    }
}

#[tokio::test]
async fn a_committed_lock_is_a_change_only_for_a_snapshot_of_an_earlier_epoch() {
    for (epoch, is_change) in [(Epoch(1), false), (Epoch(2), true)] {
        let store = open(&Machine::default());
        store.prepare(txn(1), vec![part(1, 0, &rows_of(0, 2))]).await.unwrap();
        let parts =
            [lock(0, LockStrength::Update), change(1, 8)].map(|part| Part { epoch, ..part });
        store.prepare(txn(2), parts.into()).await.unwrap();
        store.decide(&[commit(1, 10, &[(1, 0)]), commit(2, 20, &[(1, 10)])]).unwrap();
        for (place, is_refused) in [(8, true), (7, is_change)] {
            let answer = store.prepare(txn(3), vec![Part { epoch, ..change(0, place) }]).await;
            assert_eq!(
                matches!(answer, Err(Error::Contended { .. })),
                is_refused,
                "{epoch} {place}"
            );
        }
    }
}

#[tokio::test]
async fn a_committed_lock_counts_with_its_own_strength() {
    let store = open(&Machine::default());
    let renewed = |part| Part { epoch: Epoch(2), ..part };
    store.prepare(txn(1), vec![part(1, 0, &rows_of(0, 2))]).await.unwrap();
    let parts = [lock(0, LockStrength::KeyShare), lock(1, LockStrength::Share), change(2, 8)];
    store.prepare(txn(2), parts.map(renewed).into()).await.unwrap();
    store.decide(&[commit(1, 10, &[(1, 0)]), commit(2, 20, &[(1, 10)])]).unwrap();
    let mut found = String::new();
    for (wanted, seq) in LockStrength::ALL.into_iter().zip(3..) {
        let answer = store.prepare(txn(seq), vec![renewed(lock(0, wanted))]).await;
        found.push(if answer.is_ok() { '.' } else { 'x' });
        store.decide(&[abort(seq)]).unwrap();
    }
    assert_eq!(found, "..xx");
}

#[tokio::test]
async fn a_commit_an_abort_and_an_undo_each_pass_the_place_to_the_waiter() {
    let owner = ClaimOwner { txn: txn(2), statement: 1 };
    let wanted = WantedPlaces {
        chunk: ChunkId(1),
        epoch: Epoch(1),
        snapshot: Csn(10),
        places: Some(vec![7]),
        scope: hypertide_storage::PlaceScope::UNBOUNDED,
        strength: LockStrength::Update,
    };
    for (end, changed) in
        [(Some(commit(1, 20, &[(1, 0)])), true), (Some(abort(1)), false), (None, false)]
    {
        let store = open(&Machine::default());
        store.prepare(txn(1), vec![change(0, 7)]).await.unwrap();
        let asked = store.claim(owner, &wanted, Duration::ZERO).await.unwrap();
        assert_eq!(asked, ClaimAnswer::Blocked(vec![txn(1)]));
        let mut waiting = Box::pin(store.claim(owner, &wanted, Duration::MAX));
        assert!(waiting.as_mut().now_or_never().is_none());
        match end {
            Some(decision) => store.decide(&[decision]).unwrap(),
            None => store.prepare(txn(1), vec![undo(1, 0)]).await.unwrap(),
        }
        let newcomer =
            || vec![part_of(1, 0, Tombstone::reserving(Csn(20), None).encode().unwrap())];
        assert!(matches!(store.prepare(txn(3), newcomer()).await, Err(Error::Reserved { .. })));
        assert_eq!(waiting.now_or_never().unwrap().unwrap(), ClaimAnswer::Granted { changed });
        store.decide(&[abort(2)]).unwrap();
        store.prepare(txn(3), newcomer()).await.unwrap();
    }
}
