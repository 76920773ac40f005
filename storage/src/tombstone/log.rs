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
    collections::BTreeMap,
    ops::{Bound, RangeBounds},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use arrow::{buffer::BooleanBuffer, datatypes::FieldRef};
use hypertide_proto::ids::Csn;

use super::{
    Delete, Tombstone,
    dead_rows::DeadRows,
    list::Values,
    row_table::{RowDelete, RowTable},
    run::{DeleteRun, ListedRun, PackedRun, RUN_ROWS_MAX},
};
use crate::{Error, segment::SegmentKey};

/// Cost of a delete that a predicate defines.
pub(super) const PREDICATE_COST: u64 = 1024;
/// Number of deletes up to which each is compared with the zone maps of a block.
const BOUNDS_MAX: usize = 256;
/// Approximate memory of a commit's entry in a log, in bytes.
const COMMIT_BYTES: usize = 32;
/// Size with which a listed row counts among the contents of its file, beside its values. It is more than the stored size, since a
/// new file has to index the row again.
const LISTED_ROW_BYTES: usize = 96;

/// The deletes of a chunk whose rows are still stored.
#[derive(Debug, Default)]
pub(crate) struct DeleteLog {
    log: RwLock<Log>,
    /// Used only in the log of a file.
    pub(super) dead_rows: DeadRows,
}

/// The deletes that a purge leaves, as a new log and in their stored form.
#[derive(Debug, Default)]
pub(crate) struct RemainingDeletes {
    pub(crate) log: Arc<DeleteLog>,
    pub(crate) runs: Vec<PackedRun>,
}

#[derive(Clone, Debug, Default)]
struct Log {
    /// The commits that deleted rows, with the cost of their deletes.
    commits: BTreeMap<Csn, u64>,
    /// Deletes that a predicate defines.
    passing: Vec<Arc<Delete>>,
    tables: Vec<RowTable>,
    /// The predicates that all rows of a list pass, as deletes without their lists.
    bounds: Vec<Arc<Delete>>,
    /// The greatest snapshot of lists whose predicates are not kept, because there are too many.
    unbounded: Option<Csn>,
    /// See [`DeleteLog::listed_bytes`].
    listed_bytes: usize,
}

/// Returns the table with these columns, which is created if it does not exist.
fn table_of<'a>(tables: &'a mut Vec<RowTable>, columns: &[FieldRef]) -> &'a mut RowTable {
    let found = tables.iter().position(|table| *table.columns == *columns);
    let at = found.unwrap_or_else(|| {
        tables.push(RowTable::new(columns));
        tables.len() - 1
    });
    tables.get_mut(at).expect("the position was found or made above")
}

impl Log {
    /// Adds listed rows. `deleted` has their deletes in order, each with its number of rows.
    fn list(&mut self, values: &Values, deleted: impl Iterator<Item = (RowDelete, usize)>) {
        let Self { commits, tables, listed_bytes, .. } = self;
        let table = table_of(tables, &values.columns);
        let mut rows = values.rows().inspect(|row| *listed_bytes += row.len() + LISTED_ROW_BYTES);
        for (delete @ (csn, _), count) in deleted {
            *commits.entry(csn).or_default() += count as u64;
            table.add(delete, rows.by_ref().take(count));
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
            self.passing.push(bare());
            return Ok(());
        };
        let values = listed.values()?;
        self.list(values, std::iter::once(((csn, tombstone.snapshot), values.count())));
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
        let mut log = Log::default();
        deletes.into_iter().try_for_each(|delete| log.add(delete.csn, &delete.tombstone))?;
        Ok(Self { log: RwLock::new(log), dead_rows: DeadRows::default() })
    }

    /// Returns a log of the same deletes, which its readers do not share.
    pub(crate) fn copy(&self) -> Self {
        Self { log: RwLock::new(self.read().clone()), dead_rows: DeadRows::default() }
    }

    /// Adds a delete that is not committed yet. A reader of this log sees it at any snapshot.
    pub(crate) fn add_pending(&self, tombstone: &Tombstone) -> Result<(), Error> {
        self.write().add(Csn(0), tombstone)
    }

    /// Adds the deletes of commits, except for those that the log already has.
    pub(crate) fn add_missing<'a>(
        &self,
        commits: impl Iterator<Item = (Csn, impl Iterator<Item = &'a Tombstone>)>,
    ) {
        let mut missing: Vec<(Csn, &Tombstone)> = {
            let log = self.read();
            let lacking = commits.filter(|(csn, _)| !log.commits.contains_key(csn));
            lacking.flat_map(|(csn, deletes)| deletes.map(move |delete| (csn, delete))).collect()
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

    /// Adds stored or received deletes.
    pub(crate) fn add_run(&self, run: &DeleteRun) -> Result<(), Error> {
        let mut log = self.write();
        run.passing.iter().try_for_each(|delete| log.add(delete.csn, &delete.tombstone))?;
        for listed in &run.listed {
            log.list(listed.values()?, listed.counted_deletes());
        }
        run.bounds.iter().for_each(|delete| log.bound(Arc::new(delete.clone())));
        log.unbounded = log.unbounded.max(run.unbounded);
        Ok(())
    }

    /// Returns the cost of the deletes of these commits.
    pub(crate) fn cost(&self, commits: impl RangeBounds<Csn>) -> u64 {
        self.read().commits.range(commits).map(|(_, cost)| cost).sum()
    }

    /// Returns the approximate memory of the listed rows, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let log = self.read();
        log.commits.len() * COMMIT_BYTES
            + log.tables.iter().map(RowTable::memory_bytes).sum::<usize>()
    }

    /// Returns the size with which the lists count among the contents of their file. A row counts each time that it is listed.
    pub(crate) fn listed_bytes(&self) -> usize {
        self.read().listed_bytes
    }

    /// Returns the last commit up to `csn` that deleted rows.
    pub(crate) fn last_up_to(&self, csn: Csn) -> Option<Csn> {
        self.read().commits.range(..=csn).next_back().map(|(csn, _)| *csn)
    }

    /// Returns the last commit whose rows the deletes up to `csn` may concern.
    pub(crate) fn last_snapshot_up_to(&self, csn: Csn) -> Csn {
        let log = self.read();
        let passing = log.passing.iter().map(|delete| (delete.csn, delete.tombstone.snapshot));
        let all = passing.chain(log.tables.iter().flat_map(RowTable::deletes));
        all.filter(|(commit, _)| *commit <= csn)
            .map(|(_, snapshot)| snapshot)
            .max()
            .unwrap_or_default()
    }

    /// Returns the deletes of these commits in their stored form. Equal logs give equal runs.
    pub(crate) fn to_run(&self, commits: impl RangeBounds<Csn>) -> Result<DeleteRun, Error> {
        let log = self.read();
        let chosen = |deletes: &[Arc<Delete>]| {
            let chosen = deletes.iter().filter(|delete| commits.contains(&delete.csn));
            chosen.map(|delete| delete.as_ref().clone()).collect()
        };
        let mut listed = Vec::new();
        for table in &log.tables {
            listed.extend(ListedRun::all_of(&table.columns, &table.sorted_rows(&commits))?);
        }
        let unbounded = log.unbounded.filter(|_| !listed.is_empty());
        Ok(DeleteRun {
            passing: chosen(&log.passing),
            listed,
            bounds: chosen(&log.bounds),
            unbounded,
        })
    }

    /// Returns the deletes after a commit as runs of whole commits, so that only a few are in their stored form at once.
    pub(crate) fn runs_after(&self, csn: Csn) -> impl Iterator<Item = Result<DeleteRun, Error>> {
        let mut before = csn;
        std::iter::from_fn(move || {
            let start = Bound::Excluded(before);
            let mut cost = 0;
            for (csn, own) in self.read().commits.range((start, Bound::Unbounded)) {
                cost += own;
                before = *csn;
                if cost >= RUN_ROWS_MAX as u64 {
                    break;
                }
            }
            (cost > 0).then(|| self.to_run((start, Bound::Included(before))))
        })
    }

    /// Returns the deletes that remain after a purge up to a commit. The findings about the `staying` segments still hold.
    pub(crate) fn remaining_after(
        &self,
        csn: Csn,
        staying: impl Iterator<Item = SegmentKey>,
    ) -> Result<RemainingDeletes, Error> {
        let log = Self { log: RwLock::default(), dead_rows: self.dead_rows.of_segments(staying) };
        let mut runs = Vec::new();
        for run in self.runs_after(csn) {
            let run = run?;
            log.add_run(&run)?;
            runs.extend(run.pack());
        }
        Ok(RemainingDeletes { log: Arc::new(log), runs })
    }

    /// Returns true if a delete up to `snapshot` may concern rows of which the oldest was committed at `first`.
    pub(super) fn may_concern(
        &self,
        (first, snapshot): (Csn, Csn),
        concerns: impl Fn(&Tombstone) -> bool,
    ) -> bool {
        let log = self.read();
        let seen = |delete: &Arc<Delete>| delete.csn <= snapshot && concerns(&delete.tombstone);
        log.unbounded.is_some_and(|last| first <= last)
            || log.passing.iter().chain(&log.bounds).any(seen)
    }

    /// Returns the deletes up to `snapshot` that a predicate defines, and the columns of each table of listed rows.
    pub(super) fn tests_at(&self, snapshot: Csn) -> (Vec<Arc<Delete>>, Vec<Arc<[FieldRef]>>) {
        let log = self.read();
        let passing = log.passing.iter().filter(|delete| delete.csn <= snapshot).map(Arc::clone);
        (passing.collect(), log.tables.iter().map(|table| Arc::clone(&table.columns)).collect())
    }

    /// Returns a bit for each of these rows with their commits, which is set if a table lists it as deleted at `snapshot`.
    pub(super) fn are_listed<'a>(
        &self,
        (table, snapshot): (usize, Csn),
        rows: impl Iterator<Item = (&'a [u8], Csn)>,
    ) -> BooleanBuffer {
        let log = self.read();
        log.tables.get(table).expect("tables are never removed").are_deleted(snapshot, rows)
    }
}
