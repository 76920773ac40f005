//! Tells the reader of a scan which index finds the first rows of an order, and how far to read it.

use std::{cmp::Ordering, sync::Arc};

use hypertide_proto::predicate::Test;

use super::{IndexLookup, IndexedRows, Scan, UNINDEXED_BLOCKS_MAX};
use crate::{IndexKey, exact, scan::are_all, segment::Segment};

/// Number of rows up to which sorting them is as quick as a further index.
const SORTED_ROWS: usize = 256;

impl Scan {
    /// Guesses by indexes a test that `count` of the first rows of a lookup pass, and few others. Its key must be [for an
    /// order](IndexKey::for_order_of). The reader must verify that enough of them are visible. Returns `None` if zone maps find these
    /// rows, if there are no more, or if an index is missing.
    pub fn bound_first(
        &mut self,
        IndexLookup { key, tests, .. }: &IndexLookup,
        descending: bool,
        count: usize,
    ) -> Option<Test> {
        let mut bounds = Vec::new();
        for segment in self.large_segments().iter().filter(|own| !is_sorted_by(own, key)) {
            let (index, alive) = (self.index_of(segment, key)?, self.blocks.alive_rows(segment));
            bounds.extend(index.bound_first(tests, alive.as_ref(), descending, count));
        }
        let better = if descending { Ordering::Greater } else { Ordering::Less };
        bounds.into_iter().reduce(|best, other| {
            match (exact::values_of(&other), exact::values_of(&best)) {
                ([own], [bound]) if own.compare(bound) == Some(better) => other,
                _ => best,
            }
        })
    }

    /// Counts a use of an index, and returns true if all segments that need it have it.
    pub fn has_index(&mut self, key: &IndexKey) -> bool {
        let segments = self.large_segments();
        segments.iter().filter_map(|own| self.index_of(own, key)).count() == segments.len()
    }

    /// Returns true if the lookups leave so few rows that their order needs no index.
    pub fn finds_few_rows(&mut self) -> bool {
        self.large_segments().iter().all(|segment| match self.look_up(segment) {
            IndexedRows::Unknown => false,
            IndexedRows::InFewBlocks => true,
            IndexedRows::Listed(rows) => rows.len() <= SORTED_ROWS,
        })
    }

    /// Returns true if zone maps find the first rows by a key.
    #[must_use]
    pub fn is_in_order_of(&self, key: &IndexKey) -> bool {
        self.large_segments().iter().all(|own| is_sorted_by(own, key))
    }

    /// Returns true if the key of an order is known to be equal for many rows.
    pub fn has_ties(&mut self, key: &IndexKey) -> bool {
        self.large_segments().iter().any(|segment| {
            // The last block may have a single row.
            let mut zones = (0..segment.block_count() - 1)
                .filter_map(|block| segment.block_zone(block, key.column()?));
            zones.any(|own| own.nulls == own.rows || (own.min.is_some() && own.min == own.max))
                || (!is_sorted_by(segment, key)
                    && self.index_of(segment, key).is_some_and(|own| own.has_ties(SORTED_ROWS)))
        })
    }

    /// Returns the segments that may hold wanted rows, and are worth an index.
    fn large_segments(&self) -> Vec<Arc<Segment>> {
        let large = self.segments.iter().filter(|own| {
            own.block_count() > UNINDEXED_BLOCKS_MAX
                && self.request.predicate.may_pass(|column| own.zone(column))
                && !are_all(self.blocks.dead_blocks(own).as_ref())
        });
        large.cloned().collect()
    }
}

/// Returns true if the values of few blocks overlap those of the next one, as for a serial key.
fn is_sorted_by(segment: &Segment, key: &IndexKey) -> bool {
    let Some(column) = key.column().filter(|_| !key.sorts_texts()) else { return false };
    let precedes = |one, other| {
        let order =
            segment.block_zone(one, column)?.max?.compare(segment.block_zone(other, column)?.min?);
        order.filter(|order| order.is_le())
    };
    let mut overlapping = (1..segment.block_count())
        .filter(|block| precedes(block - 1, *block).or(precedes(*block, block - 1)).is_none());
    overlapping.nth(UNINDEXED_BLOCKS_MAX - 1).is_none()
}
