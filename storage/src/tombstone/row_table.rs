//! The listed rows of a log that have the same columns, with the deletes of each.
//!
//! ```text
//! deletes  (csn 7, snapshot 5)  (csn 9, snapshot 8)      in order of arrival
//! listed   0  1  2              1                        the numbers of their rows
//! rows     0 "a"   1 "b"   2 "c"                         each distinct row once
//! ```
//!
//! A busy table has millions of these rows until their purge. So they share a few vectors, and each takes about 25 bytes beside
//! its values. Its second delete adds about 60 bytes, and each further one 8.

use std::{
    hash::BuildHasher,
    ops::{Range, RangeBounds},
    sync::Arc,
};

use arrow::{buffer::BooleanBuffer, datatypes::FieldRef};
use foldhash::{HashMap, fast::RandomState};
use hashbrown::{HashTable, hash_table::Entry};
use hypertide_proto::ids::Csn;

/// The delete of one listed row: its commit, and the snapshot that it read.
pub(super) type RowDelete = (Csn, Csn);
/// A listed row, encoded as comparable bytes, after its delete.
pub(super) type DeletedRow<'a> = (RowDelete, &'a [u8]);

/// Listed rows with the same columns.
#[derive(Clone, Debug)]
pub(super) struct RowTable {
    pub(super) columns: Arc<[FieldRef]>,
    rows: DistinctRows,
    /// The deletes, each with its part of `listed`.
    deletes: Vec<(RowDelete, Range<u32>)>,
    /// Numbers of rows.
    listed: Vec<u32>,
    /// For each row, the number of the delete that listed it first.
    first_deletes: Vec<u32>,
    /// For each row that was listed again, the numbers of its deletes. Their commits and their snapshots both ascend: a delete is
    /// left out if another was committed no later, and read a snapshot no earlier.
    repeated_deletes: HashMap<u32, Vec<u32>>,
}

impl RowTable {
    pub(super) fn new(columns: &[FieldRef]) -> Self {
        Self {
            columns: columns.into(),
            rows: DistinctRows::default(),
            deletes: Vec::new(),
            listed: Vec::new(),
            first_deletes: Vec::new(),
            repeated_deletes: HashMap::default(),
        }
    }

    /// Adds a delete and the rows that it lists.
    pub(super) fn add<'a>(&mut self, delete: RowDelete, rows: impl Iterator<Item = &'a [u8]>) {
        let number = next_number(&self.deletes);
        let start = next_number(&self.listed);
        for row in rows {
            let row = self.rows.insert(row);
            self.listed.push(row);
            let Some(first) = self.first_deletes.get(row as usize) else {
                self.first_deletes.push(number);
                continue;
            };
            let of_row = self.repeated_deletes.entry(row).or_insert_with(|| vec![*first]);
            // Only the number of the new delete has no entry yet.
            let delete_of = |own: &u32| self.deletes.get(*own as usize).map_or(delete, |own| own.0);
            insert_delete(of_row, number, delete_of);
        }
        self.deletes.push((delete, start..next_number(&self.listed)));
    }

    /// Returns the deletes in order of arrival.
    pub(super) fn deletes(&self) -> impl Iterator<Item = RowDelete> {
        self.deletes.iter().map(|(delete, _)| *delete)
    }

    /// Returns a bit for each of these rows with their commits, which is set if a reader at `snapshot` no longer sees it.
    pub(super) fn are_deleted<'a>(
        &self,
        snapshot: Csn,
        rows: impl Iterator<Item = (&'a [u8], Csn)>,
    ) -> BooleanBuffer {
        // The commit up to which the versions of a row are deleted.
        let deleted_up_to = |of_row: &[u32]| {
            let delete_of = |number: &u32| numbered(&self.deletes, *number).0;
            let seen = of_row.split_at(count_up_to(of_row, snapshot, delete_of)).0;
            seen.last().map(|last| delete_of(last).1)
        };
        // A row with many deletes has as many versions, which share one search.
        let mut searched = HashMap::default();
        let is_deleted = |(row, csn): (&[u8], Csn)| {
            let Some(row) = self.rows.find(row) else { return false };
            let last = match self.repeated_deletes.get(&row) {
                Some(of_row) => *searched.entry(row).or_insert_with(|| deleted_up_to(of_row)),
                None => deleted_up_to(&[*numbered(&self.first_deletes, row)]),
            };
            last.is_some_and(|last| csn <= last)
        };
        rows.map(is_deleted).collect()
    }

    /// Returns the rows that these commits list, in the order of their deletes and values.
    pub(super) fn sorted_rows(&self, commits: &impl RangeBounds<Csn>) -> Vec<DeletedRow<'_>> {
        let mut sorted = Vec::new();
        for (delete, part) in self.deletes.iter().filter(|((csn, _), _)| commits.contains(csn)) {
            let rows = part.clone().map(|at| self.rows.get(*numbered(&self.listed, at)));
            sorted.extend(rows.map(|row| (*delete, row)));
        }
        sorted.sort_unstable();
        sorted
    }

    /// Returns the approximate memory in bytes, without the unused capacity of the vectors.
    pub(super) fn memory_bytes(&self) -> usize {
        let repeated = (self.listed.len() - self.first_deletes.len()) * size_of::<u32>()
            + self.repeated_deletes.capacity() * size_of::<(u32, Vec<u32>, [u32; 2])>();
        let numbers = size_of_val(&*self.listed) + size_of_val(&*self.first_deletes);
        self.rows.memory_bytes() + size_of_val(&*self.deletes) + numbers + repeated
    }
}

/// Returns the number of a row's deletes that were committed up to `csn`.
fn count_up_to(of_row: &[u32], csn: Csn, delete_of: impl Fn(&u32) -> RowDelete) -> usize {
    // Nearly always these are all. A search would miss the processor's cache at each step.
    match of_row.last() {
        Some(last) if csn < delete_of(last).0 => {
            of_row.partition_point(|number| delete_of(number).0 <= csn)
        }
        _ => of_row.len(),
    }
}

/// Adds a delete to those of a row, in the form of [`RowTable::repeated_deletes`].
fn insert_delete(of_row: &mut Vec<u32>, number: u32, delete_of: impl Fn(&u32) -> RowDelete) {
    let (commit, snapshot) = delete_of(&number);
    let (earlier, later) = of_row.split_at(count_up_to(of_row, commit, &delete_of));
    if earlier.last().is_some_and(|last| snapshot <= delete_of(last).1) {
        return;
    }
    let same_commit = earlier.last().is_some_and(|last| delete_of(last).0 == commit);
    let covered = later.partition_point(|other| delete_of(other).1 <= snapshot);
    let replaced = earlier.len() - usize::from(same_commit)..earlier.len() + covered;
    of_row.splice(replaced, [number]);
}

/// Byte strings, numbered in the order of their first insertion.
#[derive(Clone, Debug, Default)]
struct DistinctRows {
    bytes: Vec<u8>,
    /// The end of each row in `bytes`.
    ends: Vec<usize>,
    numbers: HashTable<u32>,
    hasher: RandomState,
}

impl DistinctRows {
    fn get(&self, number: u32) -> &[u8] {
        row_at(&self.bytes, &self.ends, number)
    }

    fn find(&self, row: &[u8]) -> Option<u32> {
        self.numbers.find(self.hasher.hash_one(row), |number| self.get(*number) == row).copied()
    }

    /// Returns the number of a row, which is added if it is new.
    fn insert(&mut self, row: &[u8]) -> u32 {
        let Self { bytes, ends, numbers, hasher } = self;
        let row_of = |number: &u32| row_at(bytes, ends, *number);
        let hash_of = |number: &u32| hasher.hash_one(row_of(number));
        match numbers.entry(hasher.hash_one(row), |number| row_of(number) == row, hash_of) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(place) => {
                let number = *place.insert(next_number(ends)).get();
                bytes.extend_from_slice(row);
                ends.push(bytes.len());
                number
            }
        }
    }

    fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&*self.ends) + self.numbers.allocation_size()
    }
}

fn row_at<'a>(bytes: &'a [u8], ends: &[usize], number: u32) -> &'a [u8] {
    let start = number.checked_sub(1).map_or(0, |before| *numbered(ends, before));
    bytes.get(start..*numbered(ends, number)).expect("the ends ascend within the bytes")
}

fn numbered<T>(items: &[T], number: u32) -> &T {
    items.get(number as usize).expect("numbers are positions, and nothing is removed")
}

fn next_number<T>(items: &[T]) -> u32 {
    items.len().try_into().expect("the deletes of a chunk are limited to some millions")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn table_of(deletes: &[(u64, u64, Vec<u8>)]) -> RowTable {
        let mut table = RowTable::new(&[]);
        for (csn, snapshot, rows) in deletes {
            table.add((Csn(*csn), Csn(*snapshot)), rows.iter().map(std::slice::from_ref));
        }
        table
    }

    proptest! {
        #[test]
        fn the_order_of_deletes_does_not_matter(
            mut deletes in prop::collection::vec(
                (0..8u64, 0..8u64, prop::collection::vec(0..4u8, 0..4)), 0..12),
        ) {
            let table = table_of(&deletes);
            let versions = [0, 1, 2, 3, 4].map(|row| (0..9).map(move |csn| ([row], csn)));
            let versions: Vec<([u8; 1], u64)> = versions.into_iter().flatten().collect();
            for reader in 0..9 {
                let rows = versions.iter().map(|(row, csn)| (row.as_slice(), Csn(*csn)));
                let found: Vec<bool> = table.are_deleted(Csn(reader), rows).iter().collect();
                let is_deleted = |([row], version): &([u8; 1], u64)| {
                    let seen = deletes.iter().filter(|(csn, ..)| *csn <= reader);
                    seen.filter(|(.., rows)| rows.contains(row)).any(|own| *version <= own.1)
                };
                prop_assert_eq!(found, versions.iter().map(is_deleted).collect::<Vec<_>>());
            }
            let later = deletes.iter().filter(|(csn, ..)| *csn >= 3).map(|(.., rows)| rows.len());
            prop_assert_eq!(table.sorted_rows(&(Csn(3)..)).len(), later.sum::<usize>());
            deletes.reverse();
            let reversed = table_of(&deletes);
            prop_assert_eq!(table.sorted_rows(&..), reversed.sorted_rows(&..));
        }
    }
}
