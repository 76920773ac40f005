//! Finds the rows of a segment by [indexes](crate::store::indexes). They only exclude rows; the scan still tests the others.

mod first_rows;

use std::{borrow::Cow, ops::Range, sync::Arc};

use hypertide_proto::predicate::{Test, Value, Zone};

use super::Scan;
use crate::{
    IndexKey, exact,
    segment::{Segment, ValueIndex},
    store::indexes::IndexState,
};

/// Number of blocks up to which testing their rows is as quick as an index.
const UNINDEXED_BLOCKS_MAX: usize = 2;
/// The same for the rows of a segment whose texts are compared.
const UNINDEXED_TEXTS_MAX: u64 = 256;
/// An index is of use if it leaves at most the rows of a segment divided by this number, or else so few.
const FOUND_SHARE: usize = 32;
const FEW_ROWS: usize = 64;

/// Conditions on a value by which rows may be indexed. The reader needs no row that fails one of them.
#[derive(Clone, Debug)]
pub struct IndexLookup {
    /// The value.
    pub key: IndexKey,
    /// The conditions.
    pub tests: Vec<Test>,
    /// True if the reader also needs the rows whose value is NULL.
    pub with_nulls: bool,
}

/// The rows of a segment that lookups leave.
#[derive(Clone, Debug)]
pub(super) enum IndexedRows {
    /// They may be many.
    Unknown,
    /// They are few, and zone maps find their blocks.
    InFewBlocks,
    /// Their sorted positions.
    Listed(Arc<[u32]>),
}

impl IndexLookup {
    /// Creates the lookup of the rows that pass all tests.
    #[must_use]
    pub const fn new(key: IndexKey, tests: Vec<Test>) -> Self {
        Self { key, tests, with_nulls: false }
    }

    /// Returns false for a test for NULL or a boolean, which most rows may well pass.
    #[must_use]
    pub fn is_selective(test: &Test) -> bool {
        !matches!(test, Test::IsNull | Test::IsNotNull)
            && !matches!(exact::values_of(test), [Value::Bool(_), ..])
    }

    /// Returns true if all rows that pass a test tie.
    #[must_use]
    pub fn fixes_value(test: &Test) -> bool {
        *test == Test::IsNull || matches!(test, Test::In(values) if values.len() == 1)
    }

    /// Returns true if one of the tests lists values other than booleans.
    #[must_use]
    pub fn has_list(&self) -> bool {
        self.tests.iter().any(|test| matches!(test, Test::In(_)) && Self::is_selective(test))
    }

    /// Returns true if it only tests a column for NULL, and too many rows pass for an index to be of use.
    fn is_common_in(&self, segment: &Segment) -> bool {
        let passing = |zone: Zone<'_>| match self.tests.as_slice() {
            [Test::IsNull] => zone.nulls,
            [Test::IsNotNull] => zone.rows - zone.nulls,
            _ => 0,
        };
        let zone = self.key.column().and_then(|column| segment.zone(column));
        zone.map_or(0, passing) > found_rows_max(segment) as u64
    }

    /// Returns true if it lists texts, and a small segment has too many to compare them one by one.
    fn searches_texts_in(&self, segment: &Segment) -> bool {
        let lists_texts = |test: &Test| matches!(test, Test::In(all) if matches!(all[..], [Value::Text(_) | Value::Bytes(_), ..]));
        self.tests.iter().any(lists_texts)
            && segment.rows() > UNINDEXED_TEXTS_MAX
            && segment.block_count() <= UNINDEXED_BLOCKS_MAX
    }

    fn needed_key(&self) -> Cow<'_, IndexKey> {
        let has_text = self
            .tests
            .iter()
            .any(|test| matches!(exact::values_of(test), [Value::Text(_) | Value::Bytes(_)]));
        if has_text && !self.has_list() {
            Cow::Owned(self.key.sorting_texts())
        } else {
            Cow::Borrowed(&self.key)
        }
    }
}

impl IndexedRows {
    /// Returns the listed rows within a block, as positions in it.
    pub(super) fn within(&self, block: &Range<u64>) -> Option<Vec<Range<usize>>> {
        let Self::Listed(rows) = self else { return None };
        let rows = rows.split_at(rows.partition_point(|row| u64::from(*row) < block.start)).1;
        let rows = rows.iter().map(|row| u64::from(*row)).take_while(|row| *row < block.end);
        Some(rows.map(|row| (row - block.start) as usize).map(|row| row..row + 1).collect())
    }
}

impl Scan {
    /// Lets the scan use indexes for these conditions. It skips those on expressions once earlier ones leave few rows. Call this
    /// before any method that lists blocks.
    #[must_use]
    pub fn with_lookups(mut self, lookups: Vec<IndexLookup>) -> Self {
        self.lookups = lookups.into();
        self
    }

    /// Like [`Self::with_lookups`] for an OR: the reader needs only the rows that pass all lookups of some branch.
    #[must_use]
    pub fn with_branches(mut self, branches: Vec<Vec<IndexLookup>>) -> Self {
        self.branches.push(branches.into());
        self
    }

    /// Returns the rows of a segment that may pass all lookups and ORs.
    pub(super) fn look_up(&mut self, segment: &Arc<Segment>) -> IndexedRows {
        let mut found = self.intersect(segment, &Arc::clone(&self.lookups));
        for branches in self.branches.clone() {
            if matches!(&found, IndexedRows::Listed(rows) if rows.len() <= 1) {
                break;
            }
            let Some(mut rows) = self.unite(segment, &branches) else { continue };
            if let IndexedRows::Listed(earlier) = &found {
                rows.retain(|row| earlier.binary_search(row).is_ok());
            }
            found = IndexedRows::Listed(rows.into());
        }
        found
    }

    /// Returns the sorted rows that may pass a branch; `None` if they may be many.
    fn unite(&mut self, segment: &Arc<Segment>, branches: &[Vec<IndexLookup>]) -> Option<Vec<u32>> {
        let mut all = Vec::new();
        for lookups in branches {
            let IndexedRows::Listed(rows) = self.intersect(segment, lookups) else { return None };
            all.extend_from_slice(&rows);
            (all.len() <= found_rows_max(segment)).then_some(())?;
        }
        all.sort_unstable();
        all.dedup();
        Some(all)
    }

    fn intersect(&mut self, segment: &Arc<Segment>, lookups: &[IndexLookup]) -> IndexedRows {
        let most = found_rows_max(segment);
        let mut found: Option<Vec<u32>> = None;
        let mut unlisted = IndexedRows::Unknown;
        for lookup in lookups {
            // Testing few rows costs less than computing an expression for all, or listing all with a boolean.
            let is_narrowed = found.is_some() || matches!(unlisted, IndexedRows::InFewBlocks);
            let is_costly = lookup.key.column().is_none()
                || !lookup.tests.iter().any(IndexLookup::is_selective);
            if (is_narrowed && is_costly) || lookup.is_common_in(segment) {
                continue;
            }
            // The range of a queue begins with the rows that were taken from it.
            let alive =
                |own: &Self| (!lookup.has_list()).then(|| own.blocks.alive_rows(segment))?;
            let is_decided = self.is_decided_by_zones(segment, lookup);
            if is_decided && lookup.has_list() && self.has_few_blocks(segment, |_| true) {
                unlisted = IndexedRows::InFewBlocks;
            }
            if (!is_decided || lookup.searches_texts_in(segment))
                && let Some(index) = self.index_of(segment, &lookup.needed_key())
                && let Some(mut rows) =
                    index.find(&lookup.tests, lookup.with_nulls, alive(self).as_ref(), most)
            {
                #[cfg(feature = "bug_index_drops_edge")]
                if hypertide_proto::planted::shown("bug_index_drops_edge") {
                    rows.pop();
                }
                if let Some(earlier) = &found {
                    rows.retain(|row| earlier.binary_search(row).is_ok());
                }
                if found.insert(rows).len() <= 1 {
                    break;
                }
            }
        }
        found.map_or(unlisted, |rows| IndexedRows::Listed(rows.into()))
    }

    /// Returns true if zone maps decide a lookup for nearly all blocks, as they do for a serial key.
    fn is_decided_by_zones(&self, segment: &Segment, lookup: &IndexLookup) -> bool {
        let Some(column) = lookup.key.column() else { return false };
        self.has_few_blocks(segment, |block| {
            let zone = segment.block_zone(block, column);
            zone.is_some_and(|zone| !lookup.tests.iter().all(|own| exact::all_pass(own, zone)))
        })
    }

    /// Returns true if few of the blocks that zone maps leave are counted.
    fn has_few_blocks(&self, segment: &Segment, is_counted: impl Fn(usize) -> bool) -> bool {
        let may_pass =
            |block| self.request.predicate.may_pass(|name| segment.block_zone(block, name));
        let mut blocks =
            (0..segment.block_count()).filter(|block| may_pass(*block) && is_counted(*block));
        blocks.nth(UNINDEXED_BLOCKS_MAX).is_none()
    }

    /// Returns the index of a segment. A scan builds at most one, since it cannot be cancelled meanwhile.
    fn index_of(&mut self, segment: &Arc<Segment>, key: &IndexKey) -> Option<Arc<ValueIndex>> {
        let file = self.blocks.file();
        let indexes = &file.caches().indexes;
        match indexes.use_index(segment, key, !self.has_built_index) {
            IndexState::Built(index) => Some(index),
            IndexState::Missing => None,
            IndexState::Due => {
                self.has_built_index = true;
                indexes.build(file, self.request.chunk, segment, key)
            }
        }
    }
}

fn found_rows_max(segment: &Segment) -> usize {
    FEW_ROWS.max(segment.rows() as usize / FOUND_SHARE)
}
