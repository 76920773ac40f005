//! The series in a block that no key index covers.

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch, UInt64Array},
    compute::{filter_record_batch, take_arrays},
};

use super::{Blocks, Place, RowSelection, assemble};
use crate::{
    Error, exact,
    scan::{ScanStats, latest::encoded_keys},
    store::cache::RowsName,
};

impl Blocks {
    /// Returns the distinct values of some columns that may pass the predicate, also those of rows that the scan does not see; `None` if the
    /// segment lacks a column.
    pub(in crate::scan) fn distinct_keys(
        &mut self,
        place: &Place,
        names: &[String],
        stats: &mut ScanStats,
    ) -> Result<Option<RecordBatch>, Error> {
        let failed = |error| Error::Invalid(format!("cannot list the series of a block: {error}"));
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
                let encoded = encoded_keys(&all)?;
                let mut known = HashSet::with_hasher(foldhash::fast::RandomState::default());
                let firsts = (0..).zip(&encoded).filter(|(_, key)| known.insert(*key));
                let firsts = UInt64Array::from_iter_values(firsts.map(|(row, _)| row));
                let keys = assemble(
                    self.chunk,
                    &name.columns,
                    take_arrays(&all, &firsts, None).map_err(failed)?,
                    firsts.len(),
                )?;
                let bytes = name.memory_bytes(&keys);
                self.file().caches().rows.put(name, keys.clone(), bytes);
                keys
            }
        };
        let mut left = RowSelection::all(keys.num_rows());
        for term in self.terms.iter() {
            if let Some(values) = keys.column_by_name(&term.column) {
                left.and(exact::passing(&term.test, values).values());
            }
        }
        filter_record_batch(&keys, &BooleanArray::new(left.bits(), None)).map(Some).map_err(failed)
    }
}
