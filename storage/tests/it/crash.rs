//! Power cuts and failing calls: everything acknowledged survives a restart, committed rows exist exactly once, and
//! nothing panics.
//!
//! Every change that a run makes to its disk is logged. After each change, a power cut may keep nothing, everything, or
//! any part of the unsynced data. The test builds these disk images, opens the store on each, and compares it with its
//! promises up to that point. A failure prints a command that reproduces it from its seed, cut and way of losing data,
//! because a repeated run makes the same disk calls. `HYPERTIDE_CRASH_KEEP` names a directory to which the disk image
//! is copied.
//!
//! Every cut is tested. With `HYPERTIDE_LONG_TESTS`, which `scripts/check.sh --long` sets, runs follow each other until
//! there were 21,000 different images. Without it, each test makes one run, with fewer seeds for the loss of data. One
//! image in eight is cut again during its recovery. With `HYPERTIDE_CRASH_STRIDE=20`, only every 20th cut is tested.
//!
//! The tests were checked with planted bugs, each of which the first seed found: unsynced journal and chunk files, a
//! directory not synced after a file was created or replaced, and a dropped chunk whose file is deleted before its
//! manifest.

mod journal_tail;
mod spilled_parts;

use std::{
    collections::BTreeSet,
    fmt,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::Arc,
};

use hypertide_proto::ids::{ChunkId, Csn};
use hypertide_storage::{ChunkStore, Disk, Error, StoreConfig};

use crate::support::{
    disk::{Cuts, Failure, Image, Machine},
    work::{Depth, Promises, Work, open, quiet, verify},
    *,
};

const STEPS: usize = 40;
/// Number of tests that share the seeds, so that they run in parallel.
const TESTS: usize = 10;
/// Minimum number of different disk images per long test; 21,000 in total.
const STATES_MIN: usize = 2_100;

/// Environment variable with the case to reproduce, as printed by a failure.
const REPLAY: &str = "HYPERTIDE_CRASH_REPLAY";
/// Environment variable that plants a bug: no change to a directory is durable. Used to test the reproduction of
/// failures.
const PLANT: &str = "HYPERTIDE_CRASH_PLANT";

/// The check applied to a disk image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trial {
    Recover(Depth),
    /// The recovery itself is interrupted by another power cut.
    CutAgain,
}

/// Identifies a disk image and the check applied to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Case {
    seed: u64,
    cut: usize,
    way: u64,
    trial: Trial,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trial = match self.trial {
            Trial::Recover(Depth::Deep) => "deep",
            Trial::Recover(_) => "plain",
            Trial::CutAgain => "again",
        };
        write!(f, "{}:{}:{}:{trial}", self.seed, self.cut, self.way)
    }
}

impl Case {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(':');
        let (seed, cut) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let way = words.next()?.parse().ok()?;
        let trial = match words.next()? {
            "deep" => Trial::Recover(Depth::Deep),
            "plain" => Trial::Recover(Depth::Plain),
            "again" => Trial::CutAgain,
            _ => return None,
        };
        Some(Self { seed, cut, way, trial })
    }

    /// Returns the only case to run; `None` to run all.
    fn wanted() -> Option<Self> {
        let text = std::env::var(REPLAY).ok()?;
        Some(Self::parse(&text).unwrap_or_else(|| panic!("{REPLAY}={text} names no state")))
    }

    /// Runs the case. A failure prints how to reproduce it.
    fn run(self, image: &Image, promises: &Promises) {
        named(&self.to_string(), image, || match self.trial {
            Trial::Recover(depth) => drop(verify(image, promises, self.cut, depth)),
            Trial::CutAgain => self.cut_again(image, promises),
        });
    }

    fn cut_again(self, image: &Image, promises: &Promises) {
        let log = verify(image, promises, self.cut, Depth::Plain).log();
        let mut random = Random(self.cut as u64);
        let mut cuts = Cuts::new(image.clone(), &log);
        let until = random.below(log.len() as u64 + 1);
        while (cuts.at() as u64) < until && cuts.step() {}
        let way = random.below(6);
        let image = cuts.image(way);
        println!("cut {self} again after {until} of {}, way {way}: {}", log.len(), shown(&image));
        verify(&image, promises, self.cut, Depth::Again);
    }
}

fn shown(image: &Image) -> String {
    format!("{:032x}", image.fingerprint())
}

/// Runs `check`, and prints the case if it fails.
fn named<T>(what: &str, image: &Image, check: impl FnOnce() -> T) -> T {
    match std::panic::catch_unwind(AssertUnwindSafe(check)) {
        Ok(value) => value,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            println!("failed: {what} on {}: {}", shown(image), text.unwrap_or("no reason given"));
            if let Some(case) = Case::parse(what) {
                let test = (case.seed - 1) % TESTS as u64 + 1;
                println!(
                    "again: {REPLAY}={case} cargo test --workspace --test it crash::cuts_of_runs_from_{test} -- --exact --nocapture"
                );
            }
            if let Ok(dir) = std::env::var("HYPERTIDE_CRASH_KEEP") {
                image.dump(Path::new(&dir));
            }
            std::panic::resume_unwind(panic)
        }
    }
}

/// Only every n-th cut is tested.
fn stride() -> usize {
    std::env::var("HYPERTIDE_CRASH_STRIDE").ok().and_then(|n| n.parse().ok()).unwrap_or(1)
}

async fn worked(seed: u64) -> (Vec<disk::Op>, Promises) {
    let mut work = Work::new(Machine::default(), seed).unwrap();
    work.run(STEPS).await.unwrap();
    work.store.close();
    let mut log = work.machine.log();
    if std::env::var(PLANT).is_ok() {
        let forget = |op: &mut disk::Op| {
            if let disk::Op::SyncDir { dir } = op {
                *dir = PathBuf::from("/elsewhere");
            }
        };
        log.iter_mut().for_each(forget);
    }
    (log, work.promises)
}

/// Tests the cuts of a run with each of these ways of losing data. Returns the number of different images.
async fn cut_everywhere(seed: u64, ways: std::ops::Range<u64>) -> usize {
    let (log, promises) = worked(seed).await;
    let mut states = BTreeSet::new();
    let mut cuts = Cuts::new(Image::default(), &log);
    while cuts.step() {
        if !(cuts.at() as u64 + seed).is_multiple_of(stride() as u64) {
            continue;
        }
        let at = cuts.at();
        for way in ways.clone() {
            let image = cuts.image(way);
            if !states.insert((image.fingerprint(), promises.count(at))) {
                continue;
            }
            let depth = if states.len() % 16 == 0 { Depth::Deep } else { Depth::Plain };
            let case = Case { seed, cut: at, way, trial: Trial::Recover(depth) };
            case.run(&image, &promises);
            if states.len() % 8 == 0 {
                Case { trial: Trial::CutAgain, ..case }.run(&image, &promises);
            }
        }
    }
    println!("seed {seed}: {} changes, {} states", log.len(), states.len());
    states.len()
}

/// Reproduces one case.
async fn replay(case: Case) {
    let (log, promises) = worked(case.seed).await;
    let mut cuts = Cuts::new(Image::default(), &log);
    while cuts.at() < case.cut && cuts.step() {}
    assert_eq!(cuts.at(), case.cut, "seed {} makes {} changes", case.seed, log.len());
    let image = cuts.image(case.way);
    println!("meet {case} again: {}", shown(&image));
    case.run(&image, &promises);
}

/// Tests the cuts of one run after another, from this seed on, until there were enough different images.
async fn cut_runs(first: u64) {
    if let Some(case) = Case::wanted() {
        return replay(case).await;
    }
    if std::env::var_os("HYPERTIDE_LONG_TESTS").is_none() {
        let states = cut_everywhere(first, 0..4).await;
        return assert!(states * stride() >= STATES_MIN / 10, "only {states} different images");
    }
    let mut states = 0;
    for seed in (first..).step_by(TESTS) {
        states += cut_everywhere(seed, 0..6).await;
        if states * stride() >= STATES_MIN {
            return;
        }
    }
}

macro_rules! cuts {
    ($($name:ident: $first:literal)*) => {$(
        #[tokio::test]
        async fn $name() {
            cut_runs($first).await;
        }
    )*};
}

cuts! {
    cuts_of_runs_from_1: 1
    cuts_of_runs_from_2: 2
    cuts_of_runs_from_3: 3
    cuts_of_runs_from_4: 4
    cuts_of_runs_from_5: 5
    cuts_of_runs_from_6: 6
    cuts_of_runs_from_7: 7
    cuts_of_runs_from_8: 8
    cuts_of_runs_from_9: 9
    cuts_of_runs_from_10: 10
}

#[tokio::test]
async fn a_run_asks_the_same_of_its_disk_whenever_it_is_repeated() {
    for seed in [1, 5, 12] {
        let ((one, _), (other, _)) = (worked(seed).await, worked(seed).await);
        let differs = one.iter().zip(&other).position(|(one, other)| one != other);
        assert_eq!(differs, None, "seed {seed} differs at a change of {}", one.len());
        assert_eq!(one.len(), other.len(), "seed {seed}");
        let last = |log: &[disk::Op]| {
            let mut cuts = Cuts::new(Image::default(), log);
            while cuts.step() {}
            cuts.image(1).fingerprint()
        };
        assert_eq!(last(&one), last(&other), "seed {seed}");
    }
}

/// Runs a test of this file with the planted bug: changes to directories are not durable.
fn run_planted(test: &str, replayed: Option<&str>) -> Output {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([test, "--exact", "--nocapture"]).env(PLANT, "directories");
    match replayed {
        Some(case) => command.env(REPLAY, case),
        None => command.env_remove(REPLAY),
    };
    command.output().unwrap()
}

#[test]
fn a_failure_names_a_command_that_meets_it_again() {
    let found = run_planted("crash::cuts_of_runs_from_2", None);
    assert!(!found.status.success(), "what was planted is not found");
    let text = String::from_utf8(found.stdout).unwrap();
    let line = |start: &str, text: &str| {
        let line = text.lines().find(|line| line.starts_with(start));
        line.unwrap_or_else(|| panic!("no line begins with {start}: {text}")).to_owned()
    };
    let (failed, again) = (line("failed: ", &text), line("again: ", &text));
    let mut words = again.split(' ').skip(1);
    let case = words.next().unwrap().strip_prefix(REPLAY).unwrap().strip_prefix('=').unwrap();
    let test = words.find(|word| word.starts_with("crash::cuts_of_")).unwrap();
    let met = run_planted(test, Some(case));
    assert!(!met.status.success(), "{again} meets nothing");
    // The same disk image fails with the same message.
    assert_eq!(line("failed: ", &String::from_utf8(met.stdout).unwrap()), failed);
    // The image itself is faulty: it also fails without the planted bug.
    let mended = Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture"])
        .env(REPLAY, case)
        .output();
    assert!(mended.unwrap().status.success(), "it fails without what was planted, too");
}

/// Works on a disk with a failing call, then checks the state after a kill and after a power cut.
async fn fail_once(seed: u64, call: u64, failure: Failure, stay: bool) {
    let what = format!("seed {seed}, {failure:?} at call {call}, stay {stay}");
    let machine = Machine::default();
    let Ok(mut work) = Work::new(machine.clone(), seed) else { panic!("{what}: the first start") };
    machine.fail_at(call, failure, stay);
    let ended = work.run(STEPS).await;
    if let Err(error) = &ended {
        let told = matches!(
            error,
            Error::Closed(_) | Error::Disk { .. } | Error::DiskFull(_) | Error::Overloaded(_)
        );
        assert!(told, "{what}: {error}");
    }
    work.store.close();
    let (log, promises) = (machine.log(), work.promises);
    drop(work.store);
    machine.heal();
    let killed = machine.image();
    named(&what, &killed, || verify(&killed, &promises, log.len(), Depth::Plain));
    let mut cuts = Cuts::new(Image::default(), &log);
    while cuts.step() {}
    for way in 0..3 {
        let image = cuts.image(way);
        let what = format!("{what}, then a cut, way {way}");
        named(&what, &image, || verify(&image, &promises, log.len(), Depth::Plain));
    }
}

#[tokio::test]
async fn a_call_that_fails_loses_nothing() {
    let seed = 9;
    let (log, _) = worked(seed).await;
    for (round, failure) in (0..).zip([Failure::Error, Failure::Short, Failure::Full]) {
        for call in (1 + round * 5..log.len() as u64).step_by(61) {
            fail_once(seed, call, failure, call % 2 == 0).await;
        }
    }
}

#[tokio::test]
async fn a_failed_sync_ends_the_store_and_all_files_are_verified_at_the_next_start() {
    let machine = Machine::default();
    let mut work = Work::new(machine.clone(), 1).unwrap();
    work.run(20).await.unwrap();
    let store = work.store;
    let rows = rows_of(1, 10);
    store.prepare(txn(999), vec![part(98, 0, &rows)]).await.unwrap();
    store.decide(&[commit(999, 999, &[(98, 0)])]).unwrap();
    store.flush(&[ChunkId(98)]).unwrap();
    // The next call is a write to the journal.
    machine.fail_at(1, Failure::Error, true);
    let refused = store.prepare(txn(1000), vec![part(99, 0, &rows)]).await.unwrap_err();
    assert!(matches!(refused, Error::Closed(_)), "{refused}");
    let failed = store.failed().await;
    assert!(failed.to_string().contains("cannot write to the journal"), "{failed}");
    machine.heal();
    drop(store);
    // The marker could not be written either, because the disk had failed.
    let mut image = machine.image();
    assert!(!image.paths().contains(&"/data/io_error".into()));
    let store = open(&machine).unwrap();
    store.close();
    Disk::write_note(&machine, Path::new("/data/io_error"), "the disk failed").unwrap();
    let store = open(&machine).unwrap();
    assert_eq!(store.damaged(), []);
    store.close();
    assert!(!machine.image().paths().contains(&"/data/io_error".into()), "the mark is gone");
    // The marker makes the next start find a corrupt byte before anybody reads it.
    let chunk = Path::new("/data/chunks/98.redb");
    let mut bytes = image.bytes(chunk).to_vec();
    let at = bytes.windows(4).rposition(|window| window == b"HTsg").unwrap();
    bytes[at + 60] ^= 1;
    image.set_bytes(chunk, bytes);
    let machine = Machine::new(image);
    Disk::write_note(&machine, Path::new("/data/io_error"), "the disk failed").unwrap();
    let store = open(&machine).unwrap();
    assert_eq!(store.damaged(), [ChunkId(98)]);
    store.close();
    // A start that verifies nothing keeps the marker, and the first use of the file finds the byte.
    Disk::write_note(&machine, Path::new("/data/io_error"), "the disk failed").unwrap();
    let config = hypertide_storage::StoreConfig { audit_bytes: 0, ..crate::support::work::quiet() };
    let store =
        hypertide_storage::ChunkStore::open_on(config, std::sync::Arc::new(machine.clone()))
            .unwrap();
    assert_eq!(store.damaged(), []);
    assert!(machine.image().paths().contains(&"/data/io_error".into()));
    assert!(matches!(store.merge(ChunkId(98)), Err(Error::Damaged { .. })));
}

#[tokio::test]
async fn a_start_after_a_crash_does_not_touch_busy_chunk_files() {
    let machine = Machine::default();
    let store = open(&machine).unwrap();
    for chunk in 1..=10 {
        let first = chunk * 10;
        let second = first + 1;
        store.prepare(txn(first), vec![part(chunk, 0, &rows_of(1, 2000))]).await.unwrap();
        store.decide(&[commit(first, first, &[(chunk, 0)])]).unwrap();
        store.flush(&[ChunkId(chunk)]).unwrap();
        store.prepare(txn(second), vec![part(chunk, 0, &rows_of(2, 10))]).await.unwrap();
        store.decide(&[commit(second, second, &[(chunk, first)])]).unwrap();
    }
    // An empty flush waits until the decisions are durable.
    store.flush(&[ChunkId(0)]).unwrap();
    // The files are still open, so that this is what a killed process leaves.
    let machine = Machine::new(machine.image());
    let store = open(&machine).unwrap();
    assert_eq!(store.open_files(), 0);
    for chunk in 1..=10 {
        assert_eq!(read(&store, request(chunk, 999)).unwrap().len(), 2010);
    }
    let chunks = Path::new("/data/chunks");
    let changed: Vec<_> =
        machine.changed_files().into_iter().filter(|path| path.starts_with(chunks)).collect();
    assert!(changed.is_empty(), "{changed:?} were changed");
    store.flush(&[]).unwrap();
    assert_eq!(read(&store, request(1, 999)).unwrap().len(), 2010);
}

#[tokio::test]
async fn a_power_cut_after_the_start_that_follows_a_kill_loses_nothing() {
    // More calls than a flush makes.
    const CALLS: u64 = 60;
    let second = commit(2, 2, &[(1, 1)]);
    for call in 1..=CALLS {
        let machine = Machine::default();
        let store = open(&machine).unwrap();
        for id in 1..=2 {
            store.prepare(txn(id), vec![part(1, 0, &rows_of(id as i64, 10))]).await.unwrap();
            store.decide(&[commit(id, id, &[(1, id - 1)])]).unwrap();
            if id == 2 {
                // The process ends with this call.
                machine.fail_at(call, Failure::Error, true);
            }
            let flushed = store.flush(&[]);
            assert!(flushed.is_ok() || id == 2, "{flushed:?}");
        }
        store.close();
        drop(store);
        machine.heal();
        // This start reads all that the process had written, also what is not durable yet.
        let store = open(&machine).unwrap();
        // A data node asks for the outcome of pending transactions.
        store.decide(std::slice::from_ref(&second)).unwrap();
        // An empty flush waits until the journal has no rows left that are in the chunk's file.
        store.flush(&[ChunkId(0)]).unwrap();
        let log = machine.log();
        drop(store);
        let mut cuts = Cuts::new(Image::default(), &log);
        while cuts.step() {}
        let store = open(&Machine::new(cuts.image(0))).unwrap();
        store.decide(std::slice::from_ref(&second)).unwrap();
        let found = read(&store, request(1, 2)).unwrap_or_else(|error| panic!("{call}: {error}"));
        assert_eq!(found.len(), 20, "call {call}");
    }
}

#[tokio::test]
async fn a_failed_write_leaves_its_mark() {
    let machine = Machine::default();
    let store = open(&machine).unwrap();
    machine.fail_at(1, Failure::Error, false);
    let rows = rows_of(1, 10);
    store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap_err();
    assert!(machine.image().paths().contains(&"/data/io_error".into()));
    drop(store);
    let store = open(&machine).unwrap();
    store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
    assert!(!machine.image().paths().contains(&"/data/io_error".into()));
}

#[tokio::test]
async fn a_lack_of_file_handles_passes() {
    let machine = Machine::default();
    let store = open(&machine).unwrap();
    let rows = rows_of(1, 10);
    store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    // The journal is open; the next file to open is the chunk's.
    machine.fail_at(1, Failure::NoHandle, true);
    let refused = store.flush(&[]).unwrap_err();
    assert!(matches!(refused, Error::Overloaded(_)), "{refused}");
    assert_eq!(read(&store, request(1, 1)).unwrap().len(), 10);
    store.prepare(txn(2), vec![part(1, 0, &rows)]).await.unwrap();
    machine.heal();
    store.flush(&[]).unwrap();
    assert_eq!(store.report(&[])[0].recent_rows, 0);
    assert_eq!(read(&store, request(1, 1)).unwrap().len(), 10);
}

#[tokio::test]
async fn a_lack_of_file_handles_at_any_moment_of_a_flush_does_not_end_the_store() {
    const CALLS: u64 = 40;
    let rows = rows_of(1, 10);
    for call in 1..CALLS {
        let machine = Machine::default();
        let store = open(&machine).unwrap();
        store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
        store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
        machine.fail_at(call, Failure::NoHandle, false);
        if let Err(refused) = store.flush(&[]) {
            assert!(matches!(refused, Error::Overloaded(_)), "call {call}: {refused}");
        }
        machine.heal();
        store.flush(&[]).unwrap();
        assert_eq!(store.report(&[])[0].recent_rows, 0, "call {call}");
        assert_eq!(read(&store, request(1, 1)).unwrap().len(), 10, "call {call}");
    }
}

#[tokio::test]
async fn a_file_that_cannot_be_read_is_damage_and_is_opened_anew() {
    let machine = Machine::default();
    let config = StoreConfig { cache_bytes: 0, ..quiet() };
    let store = ChunkStore::open_on(config, Arc::new(machine.clone())).unwrap();
    // More rows than the database caches of a file.
    let noise = |i: i64| (i, format!("{:x}", Random(i as u64).next()), None);
    let rows: Vec<Row> = (0..100_000).map(noise).collect();
    store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
    store.decide(&[commit(1, 1, &[(1, 0)])]).unwrap();
    store.flush(&[]).unwrap();
    machine.make_unreadable(Path::new("/data/chunks/1.redb"));
    let refused = read(&store, request(1, 1)).unwrap_err();
    assert!(matches!(refused, Error::Damaged { .. }), "{refused}");
    assert_eq!(store.damaged(), [ChunkId(1)]);
    machine.heal();
    assert_eq!(read(&store, request(1, 1)).unwrap().len(), rows.len());
    assert!(store.integrity_stats().damaged_reads > 0);
}

#[tokio::test]
async fn a_full_disk_refuses_rows_and_goes_on_reading_and_flushing() {
    let machine = Machine::default();
    let config = StoreConfig { space_reserve_bytes: 1 << 30, ..quiet() };
    let store = ChunkStore::open_on(config, Arc::new(machine.clone())).unwrap();
    let rows = rows_of(1, 10);
    store.prepare(txn(1), vec![part(1, 0, &rows)]).await.unwrap();
    store.decide(&[commit(1, 10, &[(1, 0)])]).unwrap();
    machine.set_free_bytes(1 << 29);
    let refused = store.prepare(txn(2), vec![part(1, 0, &rows)]).await.unwrap_err();
    assert!(matches!(refused, Error::DiskFull(_)), "{refused}");
    assert!(refused.to_string().contains("must stay free"), "{refused}");
    let gone = Gone { snapshot: 10, device: "none".to_owned(), until: 0 };
    store.prepare(txn(3), vec![delete(1, 0, &gone)]).await.unwrap();
    machine.set_free_bytes((1 << 29) - 1);
    let refused = store.prepare(txn(4), vec![delete(1, 0, &gone)]).await.unwrap_err();
    assert!(matches!(refused, Error::DiskFull(_)), "{refused}");
    assert_eq!(read(&store, request(1, 10)).unwrap().len(), 10);
    store.flush(&[]).unwrap();
    assert_eq!(store.report(&[])[0].recent_rows, 0);
    assert_eq!(read(&store, request(1, 10)).unwrap().len(), 10);
    // Dropped chunks are deleted at once if disk space is low.
    store.drop_chunks(&[ChunkId(1)], Csn(11)).unwrap();
    assert_eq!(store.removed(), [], "room is worth more than what was");
    machine.heal();
    store.prepare(txn(2), vec![part(2, 0, &rows)]).await.unwrap();
}

#[tokio::test]
async fn a_group_of_prepares_costs_one_sync() {
    let machine = Machine::default();
    let store = open(&machine).unwrap();
    let rows = rows_of(1, 10);
    let before = machine.syncs();
    store.prepare(txn(1), vec![part(1, 0, &rows), part(2, 0, &rows)]).await.unwrap();
    assert_eq!(machine.syncs() - before, 1);
    // A growing file needs an additional sync. Let it grow here, by twice what is needed, so that it does not grow
    // during the measured group.
    let noise = |i: i64| (i, format!("{:x}", Random(i as u64).next()), None);
    let large: Vec<Row> = (0..40_000).map(noise).collect();
    store.prepare(txn(500), vec![part(3, 0, &large)]).await.unwrap();
    let before = machine.syncs();
    let held = machine.hold_syncs();
    let prepares = (2..=101).map(|id| store.prepare(txn(id), vec![part(1, 0, &rows)]));
    // Without `unconstrained`, one poll would not queue all of them.
    let all = tokio::task::unconstrained(futures::future::join_all(prepares));
    let mut all = std::pin::pin!(all);
    assert!(futures::poll!(&mut all).is_pending(), "nothing is durable before a sync");
    drop(held);
    for prepared in all.await {
        prepared.unwrap();
    }
    // One sync for the first prepares, and one for all that arrived meanwhile.
    let groups = machine.syncs() - before;
    assert!(groups <= 2, "100 waiting prepares took {groups} syncs");
}
