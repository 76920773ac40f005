//! The deletes of a chunk whose rows are still stored, indexed once for all scans.
//!
//! ```text
//! commit --first scan--> log of recent deletes
//!        --flush-------> log of the chunk's file, and a DeleteRun on disk --purge--> gone
//! ```
//!
//! - A log belongs to all scans. Deletes may be added while scans read it: each scan ignores the deletes that were
//!   committed after its snapshot.
//! - Deletes are never removed from a log, because a scan may still read the segments that they concern. A purge
//!   makes a new log of the remaining ones.
//! - The cost of a delete is the number of rows that it lists. A predicate costs as much as [`PREDICATE_COST`] rows,
//!   because each scan evaluates it for all rows. Of equal predicates in one commit, only that with the latest snapshot counts.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch, UInt32Array},
    buffer::BooleanBuffer,
    compute::{filter_record_batch, take},
    datatypes::{FieldRef, Schema},
    row::Rows,
};
use hypertide_proto::{ids::Csn, predicate::Term};
use serde::{Deserialize, Serialize};

use super::{
    Column, Delete, Listed, Tombstone, converter,
    dead_blocks::{BlockFinding, BlockName, DeadBlocks},
    list::Values,
    plain,
};
use crate::{Error, scan::older, segment::Segment, tables};

/// Cost of a delete that a predicate defines.
pub(super) const PREDICATE_COST: u64 = 1024;
/// Number of deletes up to which each is compared with the zone maps of a block.
const BOUNDS_MAX: usize = 256;
/// Maximum number of listed rows in a [`ListedRun`].
const RUN_ROWS_MAX: usize = 1 << 16;
/// Maximum size of the rows in a run, in bytes, so that the run fits into a message to another node. Only a single longer
/// row exceeds it.
const RUN_BYTES_MAX: usize = 8 << 20;
/// Approximate memory that a listed row takes beside its values, in bytes.
const ROW_BYTES: usize = 96;

/// The deletes of a chunk whose rows are still stored.
#[derive(Debug, Default)]
pub(crate) struct DeleteLog {
    log: RwLock<Log>,
    dead_blocks: DeadBlocks,
}

#[derive(Clone, Debug, Default)]
struct Log {
    /// The commits that deleted rows, with the cost of their deletes.
    commits: BTreeMap<Csn, u64>,
    /// Deletes that a predicate defines.
    passing: Vec<Arc<Delete>>,
    tables: Vec<Table>,
    /// The predicates that all rows of a list pass, as deletes without their lists.
    bounds: Vec<Arc<Delete>>,
    /// The greatest snapshot of lists whose predicates are not kept, because there are too many.
    unbounded: Option<Csn>,
    /// Approximate memory of the tables, in bytes.
    bytes: usize,
    /// Cost of the deletes that were added since the log was created.
    added_cost: u64,
}

/// Listed rows with the same columns.
#[derive(Clone, Debug)]
struct Table {
    columns: Arc<[FieldRef]>,
    rows: HashMap<Box<[u8]>, RowDeletes>,
}

/// The delete of one listed row: its commit, and the snapshot that it read.
type RowDelete = (Csn, Csn);

/// The deletes of one listed row, in order of their commits, each with the greatest snapshot of this delete and all
/// earlier ones. Versions of the row that were committed up to that snapshot are gone.
#[derive(Clone, Debug, Default)]
struct RowDeletes(Vec<RowDelete>);

/// The deletes that a scan sees. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deletes {
    /// If the chunk has a file, its log comes first.
    logs: Vec<Arc<DeleteLog>>,
    /// Later deletes are ignored.
    snapshot: Csn,
}

/// Deletes as they are stored and sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DeleteRun {
    passing: Vec<Delete>,
    listed: Vec<ListedRun>,
    bounds: Vec<Delete>,
    unbounded: Option<Csn>,
}

/// Listed rows with the same columns.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ListedRun {
    rows: Listed,
    /// The delete of each row.
    deleted: Vec<RowDelete>,
}

impl RowDeletes {
    fn add(&mut self, commit: Csn, snapshot: Csn) {
        let at = self.0.partition_point(|(other, _)| *other <= commit);
        let before = at.checked_sub(1).and_then(|at| self.0.get(at));
        let snapshot = before.map_or(snapshot, |(_, before)| snapshot.max(*before));
        self.0.insert(at, (commit, snapshot));
        for (_, later) in self.0.iter_mut().skip(at + 1) {
            *later = snapshot.max(*later);
        }
    }

    /// Returns true if a reader at `snapshot` no longer sees the version of the row that was committed at `csn`.
    fn cover(&self, csn: Csn, snapshot: Csn) -> bool {
        let at = self.0.partition_point(|(commit, _)| *commit <= snapshot);
        let last = at.checked_sub(1).and_then(|at| self.0.get(at));
        last.is_some_and(|(_, until)| csn <= *until)
    }
}

/// Returns the table with these columns, which is created if it does not exist.
fn table_of<'a>(tables: &'a mut Vec<Table>, columns: &[FieldRef]) -> &'a mut Table {
    let found = tables.iter().position(|table| *table.columns == *columns);
    let at = found.unwrap_or_else(|| {
        tables.push(Table { columns: columns.into(), rows: HashMap::new() });
        tables.len() - 1
    });
    tables.get_mut(at).expect("the position was found or made above")
}

impl Log {
    /// Adds listed rows, each with the commit and the snapshot of its delete.
    fn list(&mut self, values: &Values, deleted: impl Iterator<Item = RowDelete>) {
        self.added_cost += values.rows.len() as u64;
        let Self { commits, tables, bytes, .. } = self;
        let table = table_of(tables, &values.columns);
        for (row, (csn, snapshot)) in values.rows.iter().zip(deleted) {
            table.rows.entry(row.clone()).or_default().add(csn, snapshot);
            *commits.entry(csn).or_default() += 1;
            *bytes += row.len() + ROW_BYTES;
        }
    }

    fn add(&mut self, csn: Csn, tombstone: &Tombstone) -> Result<(), Error> {
        if !tombstone.takes_rows() {
            return Ok(());
        }
        let bare = || Arc::new(Delete { csn, tombstone: tombstone.without_rows() });
        let Some(listed) = &tombstone.listed else {
            let mut of_commit = self.passing.iter_mut().rev().take_while(|other| other.csn == csn);
            if let Some(same) =
                of_commit.find(|other| other.tombstone.predicate == tombstone.predicate)
            {
                if same.tombstone.snapshot < tombstone.snapshot {
                    *same = bare();
                }
                return Ok(());
            }
            *self.commits.entry(csn).or_default() += PREDICATE_COST;
            self.added_cost += PREDICATE_COST;
            self.passing.push(bare());
            return Ok(());
        };
        self.list(listed.values()?, std::iter::repeat((csn, tombstone.snapshot)));
        self.bound(bare());
        Ok(())
    }

    /// Keeps the predicate of a list, unless there are too many.
    fn bound(&mut self, delete: Arc<Delete>) {
        if self.unbounded.is_none() && self.bounds.len() < BOUNDS_MAX {
            self.bounds.push(delete);
            return;
        }
        let bounds = std::mem::take(&mut self.bounds);
        let snapshots = bounds.iter().chain([&delete]).map(|delete| delete.tombstone.snapshot);
        self.unbounded = self.unbounded.max(snapshots.max());
    }
}

impl DeleteLog {
    fn read(&self) -> RwLockReadGuard<'_, Log> {
        self.log.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Log> {
        self.log.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a log of these deletes.
    pub(crate) fn of<'a>(deletes: impl IntoIterator<Item = &'a Delete>) -> Result<Self, Error> {
        let log = Self::default();
        deletes.into_iter().try_for_each(|delete| log.add(delete))?;
        Ok(log)
    }

    /// Adds a delete that is not committed yet. A reader of this log sees it at any snapshot.
    pub(crate) fn add_pending(&self, tombstone: &Tombstone) -> Result<(), Error> {
        self.write().add(Csn(0), tombstone)
    }

    /// Adds the deletes of committed parts, except for commits that the log already has. The deletes of a commit must be
    /// given together.
    pub(crate) fn add_missing<'a>(&self, deletes: impl Iterator<Item = (Csn, &'a Tombstone)>) {
        let mut missing: Vec<(Csn, &Tombstone)> = {
            let log = self.read();
            let lacks = |(csn, tombstone): &(Csn, &Tombstone)| {
                tombstone.takes_rows() && !log.commits.contains_key(csn)
            };
            deletes.filter(lacks).collect()
        };
        if missing.is_empty() {
            return;
        }
        let mut log = self.write();
        // Another scan may have added them meanwhile.
        missing.retain(|(csn, _)| !log.commits.contains_key(csn));
        for (csn, tombstone) in missing {
            log.add(csn, tombstone).expect("its list was decoded when the part arrived");
        }
    }

    /// Adds a delete.
    pub(crate) fn add(&self, delete: &Delete) -> Result<(), Error> {
        self.write().add(delete.csn, &delete.tombstone)
    }

    /// Adds stored or received deletes.
    pub(crate) fn add_run(&self, run: &DeleteRun) -> Result<(), Error> {
        let mut log = self.write();
        run.passing.iter().try_for_each(|delete| log.add(delete.csn, &delete.tombstone))?;
        for listed in &run.listed {
            log.list(listed.values()?, listed.deleted.iter().copied());
        }
        run.bounds.iter().for_each(|delete| log.bound(Arc::new(delete.clone())));
        log.unbounded = log.unbounded.max(run.unbounded);
        Ok(())
    }

    /// Returns the cost of all deletes.
    pub(crate) fn cost(&self) -> u64 {
        self.read().commits.values().sum()
    }

    /// Returns the approximate memory of the listed rows, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.read().bytes
    }

    /// Returns the last commit up to `csn` that deleted rows.
    pub(crate) fn last_up_to(&self, csn: Csn) -> Option<Csn> {
        self.read().commits.range(..=csn).next_back().map(|(csn, _)| *csn)
    }

    /// Returns a log of the deletes whose commit passes `keep`.
    pub(crate) fn filtered(&self, keep: impl Fn(Csn) -> bool) -> Self {
        let log = self.read();
        let kept = |deletes: &[Arc<Delete>]| {
            deletes.iter().filter(|delete| keep(delete.csn)).map(Arc::clone).collect()
        };
        let tables = log.tables.iter().map(|Table { columns, rows }| {
            let rows = rows.iter().filter_map(|(row, RowDeletes(deaths))| {
                let left = deaths.iter().filter(|(csn, _)| keep(*csn)).copied();
                let left: Vec<RowDelete> = left.collect();
                (!left.is_empty()).then(|| (row.clone(), RowDeletes(left)))
            });
            Table { columns: Arc::clone(columns), rows: rows.collect() }
        });
        let tables: Vec<Table> = tables.filter(|table| !table.rows.is_empty()).collect();
        let rows = tables.iter().flat_map(|table| &table.rows);
        let bytes =
            rows.map(|(row, RowDeletes(deaths))| deaths.len() * (row.len() + ROW_BYTES)).sum();
        let commits = log.commits.iter().filter(|(csn, _)| keep(**csn));
        let log = RwLock::new(Log {
            commits: commits.map(|(csn, cost)| (*csn, *cost)).collect(),
            passing: kept(&log.passing),
            bounds: kept(&log.bounds),
            unbounded: log.unbounded.filter(|_| !tables.is_empty()),
            tables,
            bytes,
            added_cost: 0,
        });
        Self { log, dead_blocks: DeadBlocks::default() }
    }

    /// Returns all deletes in their stored form. Equal logs give equal runs.
    pub(crate) fn to_run(&self) -> Result<DeleteRun, Error> {
        let log = self.read();
        let plain = |deletes: &[Arc<Delete>]| deletes.iter().map(|d| d.as_ref().clone()).collect();
        let mut listed = Vec::new();
        for Table { columns, rows } in &log.tables {
            let mut all = Vec::with_capacity(rows.len());
            for (row, RowDeletes(deaths)) in rows {
                all.extend(deaths.iter().map(|death| (*death, row.clone())));
            }
            all.sort_unstable();
            for rows in runs(&all) {
                listed.push(ListedRun::of(columns, rows)?);
            }
        }
        let (passing, bounds, unbounded) = (plain(&log.passing), plain(&log.bounds), log.unbounded);
        Ok(DeleteRun { passing, listed, bounds, unbounded })
    }
}

/// Splits rows into runs that fit into a payload each, by their number and their size.
fn runs(mut rows: &[(RowDelete, Box<[u8]>)]) -> impl Iterator<Item = &[(RowDelete, Box<[u8]>)]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |(_, row): &&(RowDelete, Box<[u8]>)| {
            bytes += row.len();
            bytes <= RUN_BYTES_MAX
        };
        // A single row fits whatever its size, since it came in a payload.
        let count = rows.iter().take(RUN_ROWS_MAX).take_while(fits).count().max(1);
        let (run, rest) = rows.split_at_checked(count)?;
        rows = rest;
        Some(run)
    })
}

impl ListedRun {
    /// Returns the rows. Fails if they are corrupt, or not as many as their deletes.
    fn values(&self) -> Result<&Values, Error> {
        let values = self.rows.values()?;
        if values.rows.len() != self.deleted.len() {
            return Err(Error::Invalid("a list of deleted rows is incomplete".to_owned()));
        }
        Ok(values)
    }

    fn of(columns: &[FieldRef], rows: &[(RowDelete, Box<[u8]>)]) -> Result<Self, Error> {
        let converter = converter(columns)?;
        let parser = converter.parser();
        let arrays = converter.convert_rows(rows.iter().map(|(_, row)| parser.parse(row)));
        let batch = arrays.and_then(|arrays| {
            RecordBatch::try_new(Arc::new(Schema::new(columns.to_vec())), arrays)
        });
        let batch = batch
            .map_err(|error| Error::Invalid(format!("cannot store a list of rows: {error}")))?;
        let deleted = rows.iter().map(|(death, _)| *death).collect();
        Ok(Self { rows: Listed::of(&batch)?, deleted })
    }
}

impl DeleteRun {
    /// Converts deletes into their stored form.
    pub(crate) fn of<'a>(deletes: impl IntoIterator<Item = &'a Delete>) -> Result<Self, Error> {
        DeleteLog::of(deletes)?.to_run()
    }

    /// Returns the cost of all deletes. Decodes their lists, so that [`DeleteLog::add_run`] cannot fail after it.
    pub(crate) fn cost(&self) -> Result<u64, Error> {
        let mut cost = 0;
        for Delete { tombstone, .. } in &self.passing {
            if let Some(listed) = &tombstone.listed {
                listed.values()?;
            }
            cost += tombstone.cost();
        }
        for listed in &self.listed {
            cost += listed.values()?.rows.len() as u64;
        }
        Ok(cost)
    }

    /// Adds the deletes of another run.
    pub(crate) fn append(&mut self, other: Self) {
        self.passing.extend(other.passing);
        self.listed.extend(other.listed);
        self.bounds.extend(other.bounds);
        self.unbounded = self.unbounded.max(other.unbounded);
    }

    /// Splits the run into one or more runs, whose predicates and lists take at most `bytes_max` encoded bytes each. Only a
    /// single larger one exceeds it.
    pub(crate) fn split(self, bytes_max: usize) -> Vec<Self> {
        let first = Self { unbounded: self.unbounded, ..Self::default() };
        let mut split = SplitRun { runs: vec![first], bytes: 0, bytes_max };
        for delete in self.passing {
            split.run_for(&delete).passing.push(delete);
        }
        for listed in self.listed {
            split.run_for(&listed).listed.push(listed);
        }
        for delete in self.bounds {
            split.run_for(&delete).bounds.push(delete);
        }
        split.runs
    }

    /// Returns the first commit with a delete.
    pub(crate) fn first(&self) -> Option<Csn> {
        let listed = self.listed.iter().flat_map(|run| &run.deleted).map(|(csn, _)| *csn);
        self.passing.iter().map(|delete| delete.csn).chain(listed).min()
    }
}

/// The parts of a [`DeleteRun`] that is being split.
struct SplitRun {
    /// Never empty.
    runs: Vec<DeleteRun>,
    /// Encoded size of the last run.
    bytes: usize,
    bytes_max: usize,
}

impl SplitRun {
    /// Returns the run to which a predicate or list must be added.
    fn run_for(&mut self, next: &impl Serialize) -> &mut DeleteRun {
        let bytes = tables::pack(next).len();
        if self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            self.runs.push(DeleteRun::default());
            self.bytes = 0;
        }
        self.bytes += bytes;
        self.runs.last_mut().expect("it is never empty")
    }
}

impl Deletes {
    /// Returns the deletes of these logs that a reader at `snapshot` sees.
    pub(crate) fn at(snapshot: Csn, logs: impl IntoIterator<Item = Arc<DeleteLog>>) -> Self {
        Self { logs: logs.into_iter().collect(), snapshot }
    }

    /// Returns true if the reader sees no delete.
    pub(crate) fn is_empty(&self) -> bool {
        self.logs.iter().all(|log| log.last_up_to(self.snapshot).is_none())
    }

    /// Returns true if they may delete rows of this segment.
    pub(crate) fn concern(&self, segment: &Segment) -> bool {
        self.any(segment.csn_range().0, |tombstone| tombstone.concerns(segment))
    }

    /// Returns true if they may delete rows of this block.
    pub(crate) fn concern_block(&self, segment: &Segment, block: usize) -> bool {
        let first = segment.block_csn_range(block).map_or(Csn(0), |(first, _)| first);
        self.any(first, |tombstone| tombstone.concerns_block(segment, block))
    }

    /// Returns true if they may delete rows of their own transaction, for which `may_pass` judges a predicate.
    pub(crate) fn concern_own(&self, may_pass: impl Fn(&[Term]) -> bool) -> bool {
        self.any(Csn(0), |tombstone| may_pass(&tombstone.predicate.terms))
    }

    /// Returns true if all rows of a block are known to be deleted.
    pub(crate) fn is_dead(&self, block: BlockName) -> bool {
        self.logs.first().is_some_and(|log| log.dead_blocks.is_dead(block, self.snapshot))
    }

    /// Finds out for [`Deletes::is_dead`] whether all rows of a block are deleted, unless that was done recently. The other
    /// arguments are those of [`Deletes::kept`].
    pub(crate) fn examine(
        &self,
        block: BlockName,
        csns: &[u64],
        column: impl FnMut(&str) -> Result<Option<ArrayRef>, Error>,
    ) -> Result<(), Error> {
        let Some(log) = self.logs.first() else { return Ok(()) };
        let added_cost = log.read().added_cost;
        if !log.dead_blocks.is_due(block, added_cost) {
            return Ok(());
        }
        // The finding is for all readers, so it must not rest on the deletes of this reader's open transaction.
        let kept = Self::at(self.snapshot, [Arc::clone(log)]).kept(csns, None, column)?;
        let finding = match kept.is_some_and(|kept| kept.true_count() == 0) {
            true => BlockFinding::DeadSince(self.snapshot),
            false => BlockFinding::AliveUntil(added_cost + csns.len() as u64),
        };
        log.dead_blocks.note(block, finding);
        Ok(())
    }

    /// Returns true if a delete may concern rows of which the oldest was committed at `first`.
    fn any(&self, first: Csn, concerns: impl Fn(&Tombstone) -> bool) -> bool {
        let seen =
            |delete: &Arc<Delete>| delete.csn <= self.snapshot && concerns(&delete.tombstone);
        self.logs.iter().any(|log| {
            let log = log.read();
            log.unbounded.is_some_and(|last| first <= last)
                || log.passing.iter().chain(&log.bounds).any(seen)
        })
    }

    /// Returns a mask of the remaining rows, or `None` if all remain. Only rows in `among` are examined, the others
    /// count as remaining. `csns` has the commit of each row, `column` returns the values of a column.
    pub(crate) fn kept(
        &self,
        csns: &[u64],
        among: Option<&BooleanBuffer>,
        mut column: impl FnMut(&str) -> Result<Option<ArrayRef>, Error>,
    ) -> Result<Option<BooleanArray>, Error> {
        let among = ComparedRows::of(csns, among);
        let mut gone = BooleanBuffer::new_unset(csns.len());
        for log in &self.logs {
            // The log is not locked while columns are read.
            let (passing, tables) = {
                let log = log.read();
                let seen = |delete: &&Arc<Delete>| delete.csn <= self.snapshot;
                let passing = log.passing.iter().filter(seen).map(Arc::clone).collect::<Vec<_>>();
                let tables = log.tables.iter().map(|table| Arc::clone(&table.columns));
                (passing, tables.collect::<Vec<_>>())
            };
            for delete in passing {
                let Tombstone { snapshot, .. } = delete.tombstone;
                let passed = delete.tombstone.passed(csns.len(), &mut column)?;
                let early: BooleanBuffer = csns.iter().map(|csn| *csn <= snapshot.0).collect();
                gone = &gone | &(&passed & &early);
            }
            for (number, columns) in tables.iter().enumerate() {
                if let Some(rows) = among.rows(columns, &mut column)? {
                    let deleted = self.listed((log.as_ref(), number), &rows, &among);
                    gone = &gone | &deleted;
                }
            }
        }
        Ok((gone.count_set_bits() > 0).then(|| BooleanArray::new(!&gone, None)))
    }

    /// Returns the rows that are in a table of a log.
    fn listed(
        &self,
        (log, table): (&DeleteLog, usize),
        rows: &Rows,
        among: &ComparedRows<'_>,
    ) -> BooleanBuffer {
        let log = log.read();
        let deaths = log.tables.get(table).map(|table| &table.rows);
        let gone = |(row, csn): (&[u8], u64)| {
            let deaths = deaths.and_then(|deaths| deaths.get(row));
            deaths.is_some_and(|deaths| deaths.cover(Csn(csn), self.snapshot))
        };
        let Some(positions) = &among.positions else {
            let rows = rows.iter().zip(among.csns);
            return rows.map(|(row, csn)| gone((row.as_ref(), *csn))).collect();
        };
        let mut bits = vec![false; among.csns.len()];
        for (row, position) in rows.iter().zip(positions.values()) {
            let csn = among.csns.get(*position as usize).zip(bits.get_mut(*position as usize));
            if let Some((csn, bit)) = csn {
                *bit = gone((row.as_ref(), *csn));
            }
        }
        bits.into_iter().collect()
    }

    /// Removes deleted rows from batches that were committed together at `csn`.
    pub(crate) fn leave(
        &self,
        batches: Vec<RecordBatch>,
        csn: Csn,
    ) -> Result<Vec<RecordBatch>, Error> {
        let left = batches.into_iter().map(|batch| {
            let csns = vec![csn.0; batch.num_rows()];
            let column = |name: &str| Ok(batch.column_by_name(name).map(Arc::clone));
            match self.kept(&csns, None, column)? {
                None => Ok(batch),
                Some(kept) => filter_record_batch(&batch, &kept).map_err(|error| {
                    Error::Invalid(format!("cannot filter deleted rows: {error}"))
                }),
            }
        });
        left.collect()
    }
}

/// The rows that are compared with listed ones.
struct ComparedRows<'a> {
    /// The commits of all rows.
    csns: &'a [u64],
    /// The positions of the rows to compare; `None` for all.
    positions: Option<UInt32Array>,
}

impl<'a> ComparedRows<'a> {
    fn of(csns: &'a [u64], among: Option<&BooleanBuffer>) -> Self {
        // If most rows are compared, selecting them costs more than it saves.
        let few = among.filter(|among| among.count_set_bits() * 2 < csns.len());
        let positions = few.map(|among| among.set_indices_u32().collect());
        Self { csns, positions }
    }

    /// Returns the rows in the encoding of the table; `None` if they cannot be equal to listed ones.
    fn rows(&self, columns: &[FieldRef], column: &mut Column<'_>) -> Result<Option<Rows>, Error> {
        let failed =
            |error| Error::Invalid(format!("cannot compare rows with deleted ones: {error}"));
        let mut arrays = Vec::with_capacity(columns.len());
        for field in columns {
            let array = match column(field.name())? {
                Some(array) => array,
                None => older(field, self.csns.len())?,
            };
            let array = match &self.positions {
                Some(positions) => take(&array, positions, None).map_err(failed)?,
                None => array,
            };
            let array = plain(&array)?;
            if array.data_type() != field.data_type() {
                return Ok(None);
            }
            arrays.push(array);
        }
        converter(columns)?.convert_columns(&arrays).map(Some).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_rows_are_split_by_their_size() {
        let row = |bytes| ((Csn(1), Csn(0)), vec![0u8; bytes].into_boxed_slice());
        let third = RUN_BYTES_MAX / 3;
        let rows = [third, third, third, third, 2 * RUN_BYTES_MAX, 1].map(row);
        assert_eq!(runs(&rows).map(<[_]>::len).collect::<Vec<_>>(), [3, 1, 1, 1]);
        assert_eq!(runs(&[]).count(), 0);
        let short = vec![row(1); RUN_ROWS_MAX + 1];
        assert_eq!(runs(&short).map(<[_]>::len).collect::<Vec<_>>(), [RUN_ROWS_MAX, 1]);
    }
}
