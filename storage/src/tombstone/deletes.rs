//! Compares rows with the deletes that a reader sees.

use std::sync::{Arc, Mutex};

use arrow::{
    array::{ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch, UInt32Array},
    buffer::BooleanBuffer,
    compute::{filter_record_batch, take},
    datatypes::FieldRef,
    row::Rows,
};
use hypertide_proto::{ids::Csn, predicate::Term};

use super::{BlockFinding, Column, DeleteLog, Tombstone, converter, plain};
use crate::{Error, scan::older, segment::Segment, store::lock};

/// The deletes that a scan sees. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deletes {
    /// If the chunk has a file, its log comes first.
    committed: Vec<Arc<DeleteLog>>,
    /// Those of the reader's open transaction.
    own: Option<Arc<DeleteLog>>,
    /// Later deletes are ignored.
    snapshot: Csn,
}

impl Deletes {
    /// Returns the deletes of these logs that a reader at `snapshot` sees.
    pub(crate) fn at(snapshot: Csn, logs: impl IntoIterator<Item = Arc<DeleteLog>>) -> Self {
        Self { committed: logs.into_iter().collect(), own: None, snapshot }
    }

    /// Adds the deletes of the reader's open transaction.
    pub(crate) fn with_own(self, own: Arc<DeleteLog>) -> Self {
        Self { own: Some(own), ..self }
    }

    fn logs(&self) -> impl Iterator<Item = &Arc<DeleteLog>> {
        self.committed.iter().chain(&self.own)
    }

    /// Returns true if the reader sees no delete.
    pub(crate) fn is_empty(&self) -> bool {
        self.logs().all(|log| log.last_up_to(self.snapshot).is_none())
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

    /// Returns a bit for each block, which is set if all its rows are known to be deleted; `None` if nothing is known.
    pub(crate) fn dead_blocks(&self, segment: &Segment) -> Option<BooleanBuffer> {
        self.committed.first()?.dead_rows.dead_blocks(segment, self.snapshot)
    }

    /// Returns true if all rows of a block are known to be deleted.
    pub(crate) fn is_dead_block(&self, block: (&Segment, usize)) -> bool {
        self.committed.first().is_some_and(|log| log.dead_rows.is_dead(block, self.snapshot))
    }

    /// Returns a bit for each row, which is unset if it is known to be deleted; `None` if nothing is known.
    pub(crate) fn alive_rows(&self, segment: &Segment) -> Option<BooleanBuffer> {
        self.committed.first()?.dead_rows.alive_rows(segment, self.snapshot)
    }

    /// Like [`Self::alive_rows`], for one block.
    pub(crate) fn alive_in_block(&self, block: (&Segment, usize)) -> Option<BooleanBuffer> {
        self.committed.first()?.dead_rows.alive(block, self.snapshot)
    }

    /// Returns a mask that lacks the deleted rows of a block that are in `among`; `None` if there are none. It compares none that
    /// earlier scans found deleted. The other arguments are those of [`Deletes::kept`].
    pub(crate) fn kept_in_block(
        &self,
        block: (&Segment, usize),
        csns: &[u64],
        among: &BooleanBuffer,
        mut column: impl FnMut(&str) -> Result<Option<ArrayRef>, Error>,
    ) -> Result<Option<BooleanBuffer>, Error> {
        let known = &self.committed.first().expect("a segment's file has a log").dead_rows;
        let alive = self.alive_in_block(block);
        let among = alive.as_ref().map_or_else(|| among.clone(), |alive| among & alive);
        let Some(kept) = self.kept_among(csns, &among, &mut column)? else { return Ok(alive) };
        let deleted = among.count_set_bits() - kept.count_set_bits();
        if deleted == 0 {
            return Ok(alive);
        }
        if known.change(block, |own| own.count_wasted(self.snapshot, deleted, csns.len())) {
            let (since, alive) = self.examine(csns, alive, &mut column)?;
            known.change(block, |finding| finding.note(since, alive));
        } else if self.own.as_ref().is_none_or(|own| own.last_up_to(self.snapshot).is_none()) {
            let (since, deleted) = (self.last_commit(), &among ^ &kept);
            known.change(block, |finding| finding.note_deleted(since, &deleted));
        }
        Ok(Some(kept))
    }

    /// Like [`Self::alive_rows`], for the batch in memory that has this finding.
    pub(crate) fn alive_in_batch(&self, finding: &Mutex<BlockFinding>) -> Option<BooleanBuffer> {
        lock(finding).alive_at(self.snapshot)
    }

    /// Counts the `deleted` rows that the reader has met in a batch that was committed at `csn`, and renews its finding if that is due.
    pub(crate) fn count_in_batch(
        &self,
        (batch, csn): (&RecordBatch, Csn),
        finding: &Mutex<BlockFinding>,
        deleted: usize,
    ) -> Result<(), Error> {
        if lock(finding).count_wasted(self.snapshot, deleted, batch.num_rows()) {
            let csns = vec![csn.0; batch.num_rows()];
            let mut column = |name: &str| Ok(batch.column_by_name(name).map(Arc::clone));
            let (since, alive) = self.examine(&csns, self.alive_in_batch(finding), &mut column)?;
            lock(finding).note(since, alive);
        }
        Ok(())
    }

    /// Compares all rows of a block that may be `alive`. Returns the first snapshot at which the others are deleted, and those that remain.
    fn examine(
        &self,
        csns: &[u64],
        alive: Option<BooleanBuffer>,
        column: &mut Column<'_>,
    ) -> Result<(Csn, BooleanBuffer), Error> {
        // The finding is for all readers, so it must not rest on the deletes of this reader's open transaction.
        let committed = Self { own: None, ..self.clone() };
        let alive = alive.unwrap_or_else(|| BooleanBuffer::new_set(csns.len()));
        let alive = committed.kept_among(csns, &alive, column)?.unwrap_or(alive);
        Ok((self.last_commit(), alive))
    }

    /// Returns a snapshot that sees all committed deletes of this reader. Ask after a comparison, during which the logs may grow.
    fn last_commit(&self) -> Csn {
        let commits = self.committed.iter().filter_map(|log| log.last_up_to(self.snapshot));
        commits.max().unwrap_or(self.snapshot)
    }

    /// Returns the rows in `among` that remain; `None` if all do.
    fn kept_among(
        &self,
        csns: &[u64],
        among: &BooleanBuffer,
        column: &mut Column<'_>,
    ) -> Result<Option<BooleanBuffer>, Error> {
        if !among.has_true() {
            return Ok(None);
        }
        Ok(self.kept(csns, Some(among), column)?.map(|kept| kept.values() & among))
    }

    /// Returns true if a delete may concern rows of which the oldest was committed at `first`.
    fn any(&self, first: Csn, concerns: impl Fn(&Tombstone) -> bool) -> bool {
        self.logs().any(|log| log.may_concern((first, self.snapshot), &concerns))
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
        for log in self.logs() {
            // The log is not locked while columns are read.
            let (passing, tables) = log.tests_at(self.snapshot);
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
        Ok(gone.has_true().then(|| BooleanArray::new(!&gone, None)))
    }

    /// Returns the rows that are in a table of a log.
    fn listed(
        &self,
        (log, table): (&DeleteLog, usize),
        rows: &Rows,
        among: &ComparedRows<'_>,
    ) -> BooleanBuffer {
        let (table, rows) = ((table, self.snapshot), rows.iter().map(|row| row.data()));
        let Some(positions) = &among.positions else {
            return log.are_listed(table, rows.zip(among.csns.iter().copied().map(Csn)));
        };
        let positions = || positions.values().iter().map(|position| *position as usize);
        let csns = positions().map(|at| Csn(*among.csns.get(at).expect("each row has a commit")));
        let listed = log.are_listed(table, rows.zip(csns));
        let mut bits = BooleanBufferBuilder::new(among.csns.len());
        bits.append_n(among.csns.len(), false);
        positions().zip(&listed).for_each(|(at, is_listed)| bits.set_bit(at, is_listed));
        bits.finish()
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
