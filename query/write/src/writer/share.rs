//! One chunk's share of a transaction: a log of numbered parts, and the disks that hold them.
//!
//! ```text
//! number   0      1          2      3       4          5
//! part     rows   tombstone  rows   undo 1  tombstone  rows
//!                 └──── void ────┘
//! ```
//!
//! - A number is never used twice under one transaction id, since a request that was given up may still arrive.
//! - An *undo part* makes a range of earlier parts *void*. A replica needs all other parts, and only these enter the hash.
//! - The steps of the rows and tombstones that are not void ascend, so each mark names a range of numbers.

mod acks;
mod reserved_places;

use std::{collections::BTreeMap, sync::Arc};

use acks::Acked;
use hypertide_meta::catalog::{Chunk, ChunkState, Table};
use hypertide_proto::{
    ids::{Csn, Epoch, Rid},
    time::TimeRange,
};
use hypertide_storage::{Tombstone, batch::Encoded};

pub(super) use self::reserved_places::ReservedPlaces;
use super::WriteMark;
use crate::spool::SpoolPiece;

/// One chunk's share of the transaction.
#[derive(Clone, Debug)]
pub(super) struct Share {
    pub(super) chunk: Chunk,
    pub(super) table: Arc<Table>,
    /// Definitions that DDL of the transaction has replaced, each with the step of that DDL.
    pub(super) earlier_tables: Vec<(WriteMark, Arc<Table>)>,
    /// The parts that are not void, by their numbers.
    parts: BTreeMap<u32, LoggedPart>,
    /// The next number. Each statement asks all shares for it, and `parts` may be deep.
    count: u32,
    pub(super) rows: u64,
    /// Set if the parts include a tombstone: the epoch in which every replica must acknowledge the parts.
    pub(super) keyed: Option<Epoch>,
    /// True if the chunk was open at the first tombstone, so that its seal waits for the transaction.
    delays_seal: bool,
    /// Tombstones below this number are from earlier epochs, or from before the restart of a replica.
    renewed_below: u32,
    /// For some tombstones, the commit up to which a witness has found no conflict.
    pub(super) witnessed: BTreeMap<u32, Csn>,
    /// True if a tombstone has deleted rows, even if it is void by now.
    pub(super) has_deleted: bool,
    /// Bounds of the times of the rows that the tombstones delete.
    pub(super) erased: Option<TimeRange>,
    /// Parts that each disk has acknowledged.
    pub(super) acks: BTreeMap<Rid, Acked>,
    /// True if the last part is an undo part, and replicas may hold what it undoes.
    pub(super) needs_release: bool,
    /// The places that its tombstones have reserved, even if they are void by now.
    pub(super) places: ReservedPlaces,
}

/// A part with the facts that an undo needs.
#[derive(Clone, Debug)]
pub(super) struct LoggedPart {
    pub(super) step: WriteMark,
    pub(super) kind: PartKind,
    pub(super) part: Arc<Encoded>,
    /// The payload, if it has moved from `part` to a file.
    pub(super) spooled: Option<SpoolPiece>,
    /// Decoded size of a tombstone that deletes rows; 0 for other parts.
    pub(super) listed_bytes: usize,
}

impl LoggedPart {
    pub(super) fn new(step: WriteMark, kind: PartKind, part: Encoded) -> Self {
        Self { step, kind, part: Arc::new(part), spooled: None, listed_bytes: 0 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PartKind {
    Rows,
    /// A tombstone, with the bounds of the times that it deletes.
    Tombstone(Option<TimeRange>),
    Undo,
}

impl Share {
    pub(super) const fn new(chunk: Chunk, table: Arc<Table>) -> Self {
        Self {
            chunk,
            table,
            earlier_tables: Vec::new(),
            parts: BTreeMap::new(),
            count: 0,
            rows: 0,
            keyed: None,
            delays_seal: false,
            renewed_below: 0,
            witnessed: BTreeMap::new(),
            has_deleted: false,
            erased: None,
            acks: BTreeMap::new(),
            needs_release: false,
            places: ReservedPlaces::None,
        }
    }

    /// Appends a part and returns its number.
    pub(super) fn push(&mut self, logged: LoggedPart) -> u32 {
        self.rows += u64::from(logged.part.rows);
        if let PartKind::Tombstone(times) = logged.kind {
            if self.keyed.is_none() {
                self.keyed = Some(self.chunk.epoch);
                self.delays_seal = self.chunk.state == ChunkState::Open;
            }
            self.erased = hull(self.erased.into_iter().chain(times));
        }
        self.needs_release = false;
        let number = self.count();
        self.parts.insert(number, logged);
        self.recount();
        number
    }

    /// Removes the last part, which no disk has received, for another one with its number.
    pub(super) fn pop_unsent(&mut self) -> LoggedPart {
        let (_, logged) = self.parts.pop_last().expect("it has a part");
        self.recount();
        logged
    }

    /// Makes the parts since a mark void, and returns their rows and tombstones. `has_unanswered` is true if a disk may hold
    /// parts that it has not acknowledged.
    pub(super) fn void_since(&mut self, mark: WriteMark, has_unanswered: bool) -> Vec<LoggedPart> {
        let later = self.content().rev().take_while(|(_, logged)| logged.step >= mark);
        let Some((from, _)) = later.last() else { return Vec::new() };
        let number = self.count();
        let void = self.parts.split_off(&from);
        let is_stored = |acked: &Acked| void.keys().any(|number| acked.contains(*number));
        self.needs_release |= has_unanswered || self.acks.values().any(is_stored);
        // Gaps would make the sets grow.
        for rid in self.chunk.write_set() {
            let acked = self.acks.entry(rid).or_default();
            (from..number).for_each(|number| acked.insert(number));
        }
        let part = Tombstone::undoing(from).encode().expect("an undo part is small");
        self.parts.insert(number, LoggedPart::new(mark, PartKind::Undo, part));
        self.recount();
        self.rows -= void.values().map(|logged| u64::from(logged.part.rows)).sum::<u64>();
        let tombstones = self.parts.values().filter_map(|logged| match logged.kind {
            PartKind::Tombstone(times) => Some(times),
            PartKind::Rows | PartKind::Undo => None,
        });
        self.keyed = self.keyed.filter(|_| tombstones.clone().next().is_some());
        self.erased = hull(tombstones.flatten());
        void.into_values().filter(|logged| logged.kind != PartKind::Undo).collect()
    }

    /// Adds the parts of another share among its own, in the order of their steps.
    pub(super) fn merge(&mut self, mut parts: Vec<LoggedPart>) {
        let Some(first) = parts.first().map(|logged| logged.step) else { return };
        parts.splice(..0, self.void_since(first.next(), true));
        parts.sort_by_key(|logged| logged.step);
        for logged in parts {
            self.push(logged);
        }
    }

    /// Numbers the rows and tombstones from 0, for a new transaction id.
    pub(super) fn renumber(&mut self) {
        self.parts = (0..).zip(self.content().map(|(_, logged)| logged.clone())).collect();
        self.recount();
        self.keyed = self.keyed.map(|_| self.chunk.epoch);
        self.renewed_below = 0;
        self.witnessed.clear();
        self.acks.clear();
        self.needs_release = false;
    }

    /// Forgets the acknowledgements of the tombstones, so that they are sent again in the chunk's epoch.
    pub(super) fn renew_epoch(&mut self) {
        self.keyed = Some(self.chunk.epoch);
        self.renewed_below = self.count();
        let is_tombstone = |logged: &LoggedPart| matches!(logged.kind, PartKind::Tombstone(_));
        for acked in self.acks.values_mut() {
            acked.retain(|number| !self.parts.get(&number).is_some_and(is_tombstone));
        }
    }

    /// Forgets the acknowledgements of a disk that may have lost parts, so that it gets all of them again.
    pub(super) fn forget_acks(&mut self, rid: Rid) {
        let count = self.count();
        if let Some(acked) = self.acks.get_mut(&rid) {
            acked.retain(|number| !self.parts.contains_key(&number));
            self.renewed_below = self.keyed.map_or(self.renewed_below, |_| count);
        }
    }

    /// Returns true if a replica has changed or restarted while the transaction had reservations in the chunk.
    pub(super) const fn has_renewed(&self) -> bool {
        self.renewed_below > 0
    }

    /// Returns true if a replica has yet to accept parts from before the last change of the epoch, or trailing ones. A refusal does
    /// not count against these while the first replica lacks a part, too.
    pub(super) fn is_renewing(&self) -> bool {
        let has_old = |rid| self.lacking(rid).next().is_some_and(|own| own < self.renewed_below);
        let has_trailing = |rid| self.lacking(rid).any(|own| self.witnessed.contains_key(&own));
        self.needed().any(has_old)
            || (self.needed().take(1).all(|first| self.is_readable_at(first))
                && self.needed().any(has_trailing))
    }

    /// Returns a part, unless it is void.
    pub(super) fn part(&self, number: u32) -> Option<&Arc<Encoded>> {
        self.parts.get(&number).map(|logged| &logged.part)
    }

    /// Returns the payload of a part, if it is in a file.
    pub(super) fn spooled(&self, number: u32) -> Option<SpoolPiece> {
        self.parts.get(&number)?.spooled.clone()
    }

    /// Returns the parts whose payloads can still move to a file.
    pub(super) fn rows_in_memory(&mut self) -> impl Iterator<Item = &mut LoggedPart> {
        let parts = self.parts.values_mut();
        parts.filter(|logged| logged.kind == PartKind::Rows && logged.spooled.is_none())
    }

    /// Returns the parts that are not void, in order.
    pub(super) fn live_parts(&self) -> impl Iterator<Item = &Arc<Encoded>> {
        self.parts.values().map(|logged| &logged.part)
    }

    /// Returns the decoded size of the tombstones that have deleted rows since a mark.
    pub(super) fn listed_bytes_since(&self, mark: WriteMark) -> usize {
        let later = self.content().rev().take_while(|(_, logged)| logged.step >= mark);
        later.map(|(_, logged)| logged.listed_bytes).sum()
    }

    fn content(&self) -> impl DoubleEndedIterator<Item = (u32, &LoggedPart)> {
        let parts = self.parts.iter().map(|(number, logged)| (*number, logged));
        parts.filter(|(_, logged)| logged.kind != PartKind::Undo)
    }

    /// Returns the next number.
    pub(super) const fn count(&self) -> u32 {
        self.count
    }

    /// Follows a change of the parts. The last one is never void.
    fn recount(&mut self) {
        self.count = self.parts.last_key_value().map_or(0, |(number, _)| number + 1);
    }

    /// Returns the number of parts that the transaction reads. It leaves out undo parts at the end, so that they can travel with
    /// the next parts.
    pub(super) fn readable_count(&self) -> u32 {
        self.content().next_back().map_or(0, |(number, _)| number + 1)
    }

    /// Returns the numbers of the parts that a disk needs and has not acknowledged, in order.
    pub(super) fn lacking(&self, rid: Rid) -> impl Iterator<Item = u32> {
        static NONE: Acked = Acked::EMPTY;
        let lacking = self.acks.get(&rid).unwrap_or(&NONE).lacking(self.count());
        lacking.filter(|number| self.parts.contains_key(number))
    }

    /// Returns true if a disk holds all parts that the transaction reads.
    pub(super) fn is_readable_at(&self, rid: Rid) -> bool {
        self.lacking(rid).next().is_none_or(|number| number >= self.readable_count())
    }

    /// Returns the disks that hold every part.
    pub(super) fn covered(&self) -> Vec<Rid> {
        self.acks.keys().copied().filter(|rid| self.lacking(*rid).next().is_none()).collect()
    }

    /// Returns true if the chunk will take the parts at the commit. A sealed chunk takes only deletes.
    pub(super) fn is_open(&self) -> bool {
        let may_be_sealed = self.chunk.state == ChunkState::Sealing && !self.delays_seal;
        let state = if may_be_sealed { ChunkState::Sealed } else { self.chunk.state };
        state.accepts_part(self.keyed.is_some(), self.rows)
    }

    /// Returns the disks whose acknowledgement the commit needs.
    pub(super) fn needed(&self) -> impl Iterator<Item = Rid> {
        self.chunk.write_set()
    }
}

fn hull(times: impl Iterator<Item = TimeRange>) -> Option<TimeRange> {
    times.reduce(|one, other| one.hull(&other))
}
