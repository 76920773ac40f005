//! The series in a block that no key index covers.

use std::{collections::HashSet, ops::Range, sync::Arc};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, BinaryArray, RecordBatch, UInt64Array},
    compute::take_arrays,
    datatypes::UInt64Type,
};

use super::{Blocks, Place, RowSelection};
use crate::{
    Error, exact,
    scan::{ScanStats, latest::encoded_keys},
    store::cache::RowsName,
};

/// The distinct values of some columns in a block, also those of rows that the scan does not see.
pub(in crate::scan) struct BlockKeys {
    pub(in crate::scan) encoded: BinaryArray,
    /// Positions of the keys that may pass the predicate.
    pub(in crate::scan) passing: Vec<usize>,
    /// The rows of each key, if all keys have adjacent rows. The tags of a table that is sorted by their hash do.
    pub(in crate::scan) runs: Option<Vec<Range<usize>>>,
}

impl Blocks {
    /// Returns the keys in these columns; `None` if the segment lacks one.
    pub(in crate::scan) fn distinct_keys(
        &mut self,
        place: &Place,
        names: &[String],
        stats: &mut ScanStats,
    ) -> Result<Option<BlockKeys>, Error> {
        let schema = place.segment.schema();
        let positions: Option<Vec<_>> =
            names.iter().map(|name| Some(schema.column_with_name(name)?.0)).collect();
        let Some(positions) = positions else { return Ok(None) };
        let columns = Arc::new(schema.project(&positions).map_err(failed)?);
        let name = RowsName {
            segment: place.segment.key(),
            block: place.block,
            rows: Vec::new(),
            columns,
        };
        let keys = match self.file().caches().rows.get(&name) {
            Some(keys) => keys,
            None => {
                let before = self.used();
                let all = positions.iter().map(|at| {
                    self.decode(place, (*at, schema.field(*at).data_type().clone()), stats)
                });
                let all = all.collect::<Result<Vec<_>, _>>()?;
                self.forget(&before);
                let keys = list_keys(&all)?;
                let bytes = name.memory_bytes(&keys);
                self.file().caches().rows.put(name, keys.clone(), bytes);
                keys
            }
        };
        let (starts, columns) = keys.columns().split_last().expect("the starts follow the keys");
        let mut left = RowSelection::all(keys.num_rows());
        for (name, values) in names.iter().zip(columns) {
            for term in self.terms.iter().filter(|term| term.column == *name) {
                left.and(exact::passing(&term.test, values).values());
            }
        }
        let rows = place.segment.block_rows(place.block);
        let runs = (starts.null_count() == 0).then(|| {
            let starts = starts.as_primitive::<UInt64Type>().values().iter().copied();
            let ends = starts.clone().skip(1).chain([rows.end - rows.start]);
            starts.zip(ends).map(|(start, end)| start as usize..end as usize).collect()
        });
        let passing = left.bits().set_indices().collect();
        Ok(Some(BlockKeys { encoded: encoded_keys(columns)?, passing, runs }))
    }
}

/// Returns the distinct keys. A last column has the first row of each, or NULLs unless all have adjacent rows.
fn list_keys(columns: &[ArrayRef]) -> Result<RecordBatch, Error> {
    let encoded = encoded_keys(columns)?;
    let changes =
        (0..encoded.len()).filter(|at| *at == 0 || encoded.value(*at) != encoded.value(at - 1));
    let changes = Vec::from_iter(changes);
    let mut known = HashSet::with_hasher(foldhash::fast::RandomState::default());
    let firsts = changes.iter().filter(|at| known.insert(encoded.value(**at)));
    let firsts = UInt64Array::from_iter_values(firsts.map(|at| *at as u64));
    let mut keys = take_arrays(columns, &firsts, None).map_err(failed)?;
    keys.push(Arc::new(match firsts.len() == changes.len() {
        true => firsts,
        false => UInt64Array::new_null(firsts.len()),
    }));
    RecordBatch::try_from_iter(keys.into_iter().map(|own| ("", own))).map_err(failed)
}

fn failed(error: arrow::error::ArrowError) -> Error {
    Error::Invalid(format!("cannot list the series of a block: {error}"))
}
