//! Rows that are known to be deleted, so that scans pass over them until a purge removes them.
//!
//! A small table that changes all the time consists mostly of such rows. Without these findings, each scan would compare all
//! versions of the last minutes with the deletes. A block is examined once its deleted rows have cost scans as much as the
//! examination does, so that this at most doubles their work. A batch in memory counts as a block.
//!
//! Between two examinations, a block of a segment also notes the deleted rows that scans meet. The first rows of a queue lie in
//! many blocks if another column orders it, and each scan would otherwise visit all of these for the jobs that have left.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use arrow::{array::BooleanBufferBuilder, buffer::BooleanBuffer};
use hypertide_proto::ids::Csn;

use crate::segment::{Segment, SegmentKey};

/// Number of comparisons of rows that take as long as the visit of a block.
const VISIT_COST: usize = 128;

/// Findings about the segments of one chunk, by block. A purge drops those of all segments that are gone.
#[derive(Debug, Default)]
pub(super) struct DeadRows(Mutex<HashMap<SegmentKey, Vec<BlockFinding>>>);

/// The deleted rows of one block, as far as they are known.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockFinding {
    /// The finding holds at this and all later snapshots.
    since: Csn,
    /// The rows that may be visible; `None` for all.
    alive: Option<BooleanBuffer>,
    /// True if there are none.
    is_dead: bool,
    /// The rows of `alive` that no scan has found deleted since, and the first snapshot at which that holds. It moves on with each
    /// delete, so slightly older readers still need `alive`.
    latest: Option<(Csn, BooleanBuffer)>,
    /// Comparisons that scans have spent on other deleted rows.
    wasted: usize,
}

impl BlockFinding {
    fn is_dead_at(&self, snapshot: Csn) -> bool {
        self.is_dead && self.since <= snapshot
    }

    /// Returns the rows that may be visible; `None` for all.
    pub(super) fn alive_at(&self, snapshot: Csn) -> Option<BooleanBuffer> {
        match &self.latest {
            Some((since, alive)) if *since <= snapshot => Some(alive.clone()),
            _ => self.alive.clone().filter(|_| self.since <= snapshot),
        }
    }

    /// Records that these rows are deleted at the snapshot `since` and later.
    pub(super) fn note_deleted(&mut self, since: Csn, deleted: &BooleanBuffer) {
        let examined = || self.alive.clone().map(|alive| (self.since, alive));
        let (since, alive) = match self.latest.take().or_else(examined) {
            Some((earlier, alive)) => (since.max(earlier), &alive & &!deleted),
            None => (since, !deleted),
        };
        match alive.count_set_bits() {
            0 => self.note(since, alive),
            _ => self.latest = Some((since, alive)),
        }
    }

    /// Counts the deleted rows that a scan has compared. Returns true if that scan should examine all `rows` of the block.
    pub(super) fn count_wasted(&mut self, snapshot: Csn, deleted: usize, rows: usize) -> bool {
        // An older reader would find nothing new.
        if snapshot < self.since {
            return false;
        }
        self.wasted += deleted + VISIT_COST;
        let is_due = self.wasted >= rows;
        if is_due {
            self.wasted = 0;
        }
        is_due
    }

    /// Records that only the rows in `alive` may be visible at the snapshot `since` and later.
    pub(super) fn note(&mut self, since: Csn, alive: BooleanBuffer) {
        if self.since <= since {
            let is_dead = alive.count_set_bits() == 0;
            *self = Self { since, alive: Some(alive), is_dead, latest: None, wasted: 0 };
        }
    }
}

impl DeadRows {
    fn lock(&self) -> MutexGuard<'_, HashMap<SegmentKey, Vec<BlockFinding>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the finding about a block.
    pub(super) fn change<T>(
        &self,
        (segment, block): (&Segment, usize),
        change: impl FnOnce(&mut BlockFinding) -> T,
    ) -> T {
        let mut all = self.lock();
        let unexamined = || vec![BlockFinding::default(); segment.block_count()];
        let findings = all.entry(segment.key()).or_insert_with(unexamined);
        change(findings.get_mut(block).expect("the segment has this block"))
    }

    /// Returns a copy of the findings about these segments.
    pub(super) fn of_segments(&self, segments: impl Iterator<Item = SegmentKey>) -> Self {
        let all = self.lock();
        let known = segments.filter_map(|segment| all.get_key_value(&segment));
        Self(Mutex::new(known.map(|(key, findings)| (*key, findings.clone())).collect()))
    }

    /// Returns a bit for each block, which is set if none of its rows is visible; `None` if nothing is known.
    pub(super) fn dead_blocks(&self, segment: &Segment, snapshot: Csn) -> Option<BooleanBuffer> {
        Some(self.lock().get(&segment.key())?.iter().map(|own| own.is_dead_at(snapshot)).collect())
    }

    /// Like [`Self::dead_blocks`], for one block.
    pub(super) fn is_dead(&self, (segment, block): (&Segment, usize), snapshot: Csn) -> bool {
        let all = self.lock();
        let finding = all.get(&segment.key()).and_then(|findings| findings.get(block));
        finding.is_some_and(|own| own.is_dead_at(snapshot))
    }

    /// Returns the rows of a block that may be visible; `None` for all.
    pub(super) fn alive(
        &self,
        (segment, block): (&Segment, usize),
        snapshot: Csn,
    ) -> Option<BooleanBuffer> {
        self.lock().get(&segment.key())?.get(block)?.alive_at(snapshot)
    }

    /// Like [`Self::alive`], for a whole segment.
    pub(super) fn alive_rows(&self, segment: &Segment, snapshot: Csn) -> Option<BooleanBuffer> {
        let blocks: Vec<_> =
            self.lock().get(&segment.key())?.iter().map(|own| own.alive_at(snapshot)).collect();
        blocks.iter().flatten().next()?;
        let mut rows = BooleanBufferBuilder::new(segment.rows() as usize);
        for (block, alive) in blocks.into_iter().enumerate() {
            match alive {
                Some(alive) => rows.append_buffer(&alive),
                None => rows.append_n(segment.block_rows(block).count(), true),
            }
        }
        Some(rows.finish())
    }
}
