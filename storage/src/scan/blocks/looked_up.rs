//! Reads the blocks of a lookup through the cache of columns.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, UInt64Array},
    buffer::ScalarBuffer,
    datatypes::UInt64Type,
};
use hypertide_proto::predicate::Test;

use super::{Blocks, Place};
use crate::{
    Error, chunk::part_index::SearchedColumn, scan::ScanStats, store::cache::CachedColumn,
};

/// Length of a list up to which searching for each value is faster than testing each row.
const SEARCHED_VALUES_MAX: usize = 64;

impl Blocks {
    /// Returns a column of a block in its stored type.
    pub(super) fn cached_column(
        &mut self,
        place: &Place,
        position: usize,
        stats: &mut ScanStats,
    ) -> Result<CachedColumn, Error> {
        self.cached(place, position, |blocks| {
            let stored = place.segment.schema().field(position).data_type().clone();
            blocks.decode_stored(place, (position, stored), stats)
        })
    }

    /// Returns the commits of a block's rows.
    pub(super) fn cached_csns(
        &mut self,
        place: &Place,
        stats: &mut ScanStats,
    ) -> Result<ScalarBuffer<u64>, Error> {
        let csns = self.cached(place, place.segment.schema().fields().len(), |blocks| {
            Ok(Arc::new(UInt64Array::from(blocks.decode_csns(place, stats)?)))
        })?;
        Ok(csns.values.as_primitive::<UInt64Type>().values().clone())
    }

    /// Drops the cached columns of a block that later scans skip.
    pub(super) fn forget_cached(&self, place: &Place) {
        for position in 0..=place.segment.schema().fields().len() {
            self.file().caches().columns.remove(&(place.segment.key(), place.block, position));
        }
    }

    fn cached(
        &mut self,
        place: &Place,
        position: usize,
        decode: impl FnOnce(&mut Self) -> Result<ArrayRef, Error>,
    ) -> Result<CachedColumn, Error> {
        let name = (place.segment.key(), place.block, position);
        if let Some(column) = self.file().caches().columns.get(&name) {
            return Ok(column);
        }
        let values = decode(self)?;
        let ascends = SearchedColumn::of(&values).is_some_and(|own| own.ascends());
        let bytes = values.get_array_memory_size();
        let column = CachedColumn { values, ascends };
        self.file().caches().columns.put(name, column.clone(), bytes);
        Ok(column)
    }
}

impl CachedColumn {
    /// Returns the sorted rows that pass a test; `None` unless a few binary searches find them.
    pub(super) fn search(&self, test: &Test) -> Option<Vec<Range<usize>>> {
        let Test::In(listed) = test else { return None };
        let column = SearchedColumn::of(&self.values)
            .filter(|_| self.ascends && listed.len() <= SEARCHED_VALUES_MAX)?;
        let found = listed.iter().map(|value| column.find_ascending(value));
        let mut found: Vec<_> = found.collect::<Option<_>>()?;
        found.sort_unstable_by_key(|rows| (rows.start, rows.end));
        found.dedup();
        Some(found)
    }
}
