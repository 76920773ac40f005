//! Random histories over the real catalog: late rows, deletes, folds that overlap and end in any order, drops, TRUNCATE and
//! lost coverage. The rows and the partials live in this model. After every step:
//!
//! - the view is its definition over all rows, those of dropped chunks included;
//! - the store holds, for each covered bucket, the view as of the CSN up to which the bucket is covered.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::*;

/// Number of points in time.
const TIMES: i64 = 18;
const STEPS: usize = 120;

/// A rule that is switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    IgnoredDeletes,
    UncheckedFolds,
    UnfoldedDrops,
}

/// Sums by the start of their bucket.
type BucketSums = BTreeMap<i64, i64>;

/// A row of the source, or a partial of the store.
#[derive(Clone, Copy)]
struct ModelRow {
    chunk: ChunkId,
    time: i64,
    value: i64,
    csn: Csn,
}

/// The result of reading the source: rows to add, and the buckets of chunks whose partials they replace.
#[derive(Default)]
struct StoreDelta {
    added: Vec<ModelRow>,
    replaced: Vec<(ChunkId, TimeRange)>,
}

impl StoreDelta {
    fn apply(self, store: &mut Vec<ModelRow>) {
        for (chunk, buckets) in self.replaced {
            store.retain(|row| row.chunk != chunk || !buckets.contains(row.time));
        }
        store.extend(self.added);
    }
}

struct ModelWorld {
    log: TestLog,
    random: StdRng,
    mistake: Option<Mistake>,
    /// The rows that were not deleted, also of dropped chunks.
    rows: Vec<ModelRow>,
    /// These rows after each step.
    history: BTreeMap<Csn, BucketSums>,
    stores: BTreeMap<TableId, Vec<ModelRow>>,
    folds: Vec<(Fold, StoreDelta)>,
}

impl ModelWorld {
    fn step(&mut self) {
        match self.random.random_range(0..100) {
            0..15 => self.insert(),
            15..27 => self.delete(),
            27..55 => self.begin_fold(),
            55..88 => self.end_fold(),
            88..98 => self.drop_chunk(),
            98 => {
                self.log.apply(Command::TruncateTables { tables: vec![SOURCE] }).unwrap();
                self.rows.clear();
                self.stores.values_mut().for_each(Vec::clear);
            }
            _ => self.rebuild(),
        }
        self.history.insert(self.log.csn, sums(&self.rows));
    }

    fn insert(&mut self) {
        let time = self.random.random_range(0..TIMES);
        let chunk = self.log.insert(SOURCE, time);
        let value = self.random.random_range(1..1_000_000);
        self.rows.push(ModelRow { chunk, time, value, csn: self.log.csn });
    }

    fn delete(&mut self) {
        let start = self.random.random_range(0..TIMES);
        let times = range(start, start + self.random.random_range(1..5));
        let is_hit = |row: &mut ModelRow| {
            times.contains(row.time) && self.log.catalog.chunk(row.chunk).is_some()
        };
        let chunks: BTreeSet<_> = self.rows.extract_if(.., is_hit).map(|row| row.chunk).collect();
        let erases = match self.mistake == Some(Mistake::IgnoredDeletes) {
            true => Some(BTreeMap::new()),
            false => {
                self.random.random_bool(0.8).then(|| chunks.iter().map(|id| (*id, times)).collect())
            }
        };
        let record = CommitRecord { erases, ..self.log.record(chunks, true) };
        self.log.apply(Command::Commit(record)).unwrap();
    }

    fn begin_fold(&mut self) {
        let cagg = *self.stores.keys().nth(self.random.random_range(0..2)).unwrap();
        let start = self.random.random_range(0..TIMES / WIDTH) * WIDTH;
        let buckets = match self.random.random_range(0..5) {
            0 => TimeRange::ALL,
            count => range(start, start + count * WIDTH),
        };
        self.folds.push((Fold { cagg, buckets, snapshot: self.log.csn }, self.read(cagg, buckets)));
    }

    fn end_fold(&mut self) {
        if self.folds.is_empty() {
            return;
        }
        let (fold, delta) = self.folds.remove(self.random.random_range(0..self.folds.len()));
        if self.mistake == Some(Mistake::UncheckedFolds) {
            self.log.catalog.coverage.entry(fold.cagg).or_default().rewritten = RangeLog::new();
        }
        match self.log.commit_fold(fold) {
            Ok(_) => delta.apply(self.stores.get_mut(&fold.cagg).unwrap()),
            Err(reject) => assert!(matches!(reject, Reject::StaleFold(_)), "{reject}"),
        }
    }

    fn drop_chunk(&mut self) {
        let point = [self.random.random_range(0..TIMES)];
        let chunks = self.log.catalog.chunks_at(SOURCE, &point).map(|chunk| chunk.id).collect();
        let force = self.mistake == Some(Mistake::UnfoldedDrops);
        let answer = self.log.apply(Command::DropChunks { table: SOURCE, chunks, force });
        assert!(matches!(answer, Ok(_) | Err(Reject::Unfolded { .. })), "{answer:?}");
    }

    /// Loses what a rebuilt catalog lacks. The access nodes are gone, and with them their folds.
    fn rebuild(&mut self) {
        let catalog = &mut self.log.catalog;
        catalog.coverage.clear();
        let without_erased =
            |chunk: &Chunk| (chunk.id, Chunk { erased: RangeLog::new(), ..chunk.clone() });
        catalog.chunks = catalog.chunks().map(without_erased).collect();
        self.folds.clear();
    }

    fn read(&self, cagg: TableId, within: TimeRange) -> StoreDelta {
        let mut delta = StoreDelta::default();
        for chunk in self.log.catalog.chunks_of(SOURCE).map(|chunk| chunk.id) {
            for BucketRead { buckets, since } in self.log.reads(cagg, chunk, OwnChanges::default())
            {
                let Some(buckets) = buckets.intersection(&within) else { continue };
                let is_read = |row: &&ModelRow| {
                    row.chunk == chunk && buckets.contains(row.time) && Some(row.csn) > since
                };
                let partial =
                    |row: &ModelRow| ModelRow { time: bucket_of(row.time).start(), ..*row };
                delta.added.extend(self.rows.iter().filter(is_read).map(partial));
                delta.replaced.extend(since.is_none().then_some((chunk, buckets)));
            }
        }
        delta
    }

    fn check(&self) -> Result<(), String> {
        for (cagg, store) in &self.stores {
            let mut view = store.clone();
            self.read(*cagg, TimeRange::ALL).apply(&mut view);
            if sums(&view) != sums(&self.rows) {
                return Err(format!(
                    "the view is {:?} instead of {:?}",
                    sums(&view),
                    sums(&self.rows)
                ));
            }
            let stored = sums(store);
            for (buckets, csn) in self.log.catalog.cagg(*cagg).unwrap().coverage.ranges() {
                let starts = || buckets.start()..buckets.end();
                if !stored.range(starts()).eq(self.history[csn].range(starts())) {
                    return Err(format!("the store is not the view of {buckets} at {csn}"));
                }
            }
        }
        Ok(())
    }
}

fn sums(rows: &[ModelRow]) -> BucketSums {
    let mut sums = BucketSums::new();
    rows.iter().for_each(|row| *sums.entry(bucket_of(row.time).start()).or_default() += row.value);
    sums
}

/// Runs one history, and returns the number of rows that outlived their chunks.
fn run(seed: u64, mistake: Option<Mistake>) -> Result<usize, String> {
    let mut log = TestLog { rows: None, ..TestLog::new() };
    let stores = ["a", "b"].map(|name| (log.create_cagg(name, SOURCE), Vec::new())).into();
    let mut world = ModelWorld {
        history: [(log.csn, BucketSums::new())].into(),
        log,
        random: StdRng::seed_from_u64(seed),
        mistake,
        rows: Vec::new(),
        stores,
        folds: Vec::new(),
    };
    for step in 0..STEPS {
        world.step();
        world.check().map_err(|what| format!("seed {seed}, step {step}: {what}"))?;
    }
    world.log.catalog.check().unwrap();
    Ok(world.rows.iter().filter(|row| world.log.catalog.chunk(row.chunk).is_none()).count())
}

#[test]
fn a_view_is_its_definition_after_every_step() {
    let outliving: usize = (0..300).map(|seed| run(seed, None).unwrap()).sum();
    assert!(outliving > 50, "only {outliving} rows of dropped chunks were tested");
}

#[test]
fn every_planted_mistake_is_found() {
    for mistake in [Mistake::IgnoredDeletes, Mistake::UncheckedFolds, Mistake::UnfoldedDrops] {
        assert!((0..50).any(|seed| run(seed, Some(mistake)).is_err()), "{mistake:?}");
    }
}
