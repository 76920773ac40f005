//! Excludes blocks that their zone maps let through, without decoding them: by Bloom filters, and by the filter cache, which
//! remembers the blocks in which no row passed a predicate.
//!
//! Both look at all stored rows of a block, whether visible or deleted, so their findings hold at every snapshot.

use std::sync::Arc;

use hypertide_proto::predicate::{Term, Test};

use super::{Blocks, Place};
use crate::{
    Error, exact,
    scan::ScanStats,
    store::{cache::FilterName, file::segment_error},
};

/// Maximum size of the encoded terms that the filter cache keeps for a block, in bytes. Long lists rarely come again.
const TERMS_BYTES_MAX: usize = 1024;
/// Maximum length of a list whose values are looked up in Bloom filters. Of more values, one would pass by chance.
const PROBED_VALUES_MAX: usize = 64;

/// The ways to skip blocks that a scan may use beside zone maps. The rows are the same with and without each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanShortcuts {
    /// True to look up the values of `=` and `IN` in the Bloom filters of blocks.
    pub bloom_filters: bool,
    /// True to use and to fill the filter cache.
    pub filter_cache: bool,
}

impl Default for ScanShortcuts {
    fn default() -> Self {
        Self { bloom_filters: true, filter_cache: true }
    }
}

impl Blocks {
    /// Returns the name of a block and the predicate in the filter cache; `None` if the cache is of no use for them.
    ///
    /// The name omits the terms that all rows of the block pass. So it stays the same while a time range moves.
    pub(super) fn filter_name(&self, Place { segment, block, .. }: &Place) -> Option<FilterName> {
        if !self.shortcuts.filter_cache {
            return None;
        }
        let encoded = self.encoded_terms.get_or_init(|| self.terms.iter().map(encode).collect());
        let mut terms = Vec::new();
        for (term, encoded) in self.terms.iter().zip(encoded) {
            // If the segment lacks the column, the outcome depends on the definition of the table.
            if !exact::all_pass(&term.test, segment.block_zone(*block, &term.column)?) {
                terms.push(Arc::clone(encoded));
            }
        }
        let name = FilterName { segment: segment.key(), block: *block, terms };
        (1..=TERMS_BYTES_MAX).contains(&name.terms_bytes()).then_some(name)
    }

    /// Returns true if an earlier scan found no row under this name.
    pub(super) fn is_known_empty(&self, name: &FilterName) -> bool {
        self.file().caches().empty_blocks.get(name).is_some()
    }

    /// Remembers that no row of a block passes the predicate.
    pub(super) fn note_empty(&self, name: FilterName) {
        let bytes = name.memory_bytes();
        self.file().caches().empty_blocks.put(name, (), bytes);
    }

    /// Returns true if a Bloom filter proves that no row of a block passes the predicate.
    pub(super) fn is_excluded_by_bloom_filter(
        &mut self,
        Place { segment, block, .. }: &Place,
        stats: &mut ScanStats,
    ) -> Result<bool, Error> {
        if !self.shortcuts.bloom_filters {
            return Ok(false);
        }
        for Term { column, test } in Arc::clone(&self.terms).iter() {
            let Test::In(values) = test else { continue };
            let filter = segment.bloom_filter(*block, column);
            let Some(filter) = filter.filter(|_| values.len() <= PROBED_VALUES_MAX) else {
                continue;
            };
            let extent = self.extent(segment, Some(filter.place), stats)?;
            let passes = segment.may_contain(filter, values, &extent);
            if !passes.map_err(|error| segment_error(self.chunk, error))? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn encode(term: &Term) -> Arc<[u8]> {
    rmp_serde::to_vec(term).expect("a term has only names, numbers and bytes").into()
}
