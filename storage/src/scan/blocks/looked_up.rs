//! Reads the blocks of a lookup through the cache of columns.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, UInt64Array},
    buffer::ScalarBuffer,
    datatypes::UInt64Type,
};

use super::{Blocks, Place};
use crate::{Error, scan::ScanStats};

impl Blocks {
    /// Returns a column of a block in its stored type.
    pub(super) fn cached_column(
        &mut self,
        place: &Place,
        position: usize,
        stats: &mut ScanStats,
    ) -> Result<ArrayRef, Error> {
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
        Ok(csns.as_primitive::<UInt64Type>().values().clone())
    }

    fn cached(
        &mut self,
        place: &Place,
        position: usize,
        decode: impl FnOnce(&mut Self) -> Result<ArrayRef, Error>,
    ) -> Result<ArrayRef, Error> {
        let name = (place.segment.key(), place.block, position);
        if let Some(array) = self.file().caches().columns.get(&name) {
            return Ok(array);
        }
        let array = decode(self)?;
        self.file().caches().columns.put(name, Arc::clone(&array), array.get_array_memory_size());
        Ok(array)
    }
}
