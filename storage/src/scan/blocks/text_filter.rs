//! Text filters: conditions of the reader on one text column, such as LIKE, tested once for each distinct text of a block.
//!
//! A condition may fail, so it sees only the texts of rows that are visible, are not deleted and have passed all other tests.

use std::{collections::BTreeMap, fmt, iter::zip, sync::Arc};

use arrow::{
    array::{
        Array as _, ArrayRef, AsArray as _, BooleanArray, BooleanBufferBuilder, new_null_array,
    },
    buffer::BooleanBuffer,
    compute,
    datatypes::{DataType, Field},
    record_batch::RecordBatch,
};

use super::{Blocks, Place, columns::older, selection::RowSelection};
use crate::{
    Error, codec::StoredTexts, exact::mask_of, scan::ScanStats, store::file::segment_error,
};

type TextTest = dyn Fn(ArrayRef) -> Result<BooleanBuffer, Error> + Send + Sync;

/// A condition whose outcome depends only on the value of one text column.
pub struct TextFilter {
    /// The column, with its value in older rows. The scan need not request it.
    pub column: Field,
    /// Returns a bit for each text of a plain array, set if it passes. Texts may be null.
    pub test: Box<TextTest>,
}

impl fmt::Debug for TextFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TextFilter").field("column", self.column.name()).finish_non_exhaustive()
    }
}

impl TextFilter {
    /// Returns the column of rows that are older than it.
    fn older_texts(&self, rows: usize) -> Result<StoredTexts, Error> {
        Ok(StoredTexts { texts: older(&self.column, 1)?, run_rows: Some(vec![rows]) })
    }

    /// Tests the rows whose bit is set in `asked`. The bits of other rows are arbitrary in the result.
    fn test_runs(&self, runs: &StoredTexts, asked: &BooleanBuffer) -> Result<BooleanBuffer, Error> {
        let Some(run_rows) = &runs.run_rows else { return self.test_entries(&runs.texts, asked) };
        let mut end = 0;
        let asked_runs = run_rows.iter().map(|rows| {
            end += rows;
            asked.slice(end - rows, *rows).count_set_bits() > 0
        });
        let passed = self.test_entries(&runs.texts, &asked_runs.collect())?;
        let mut bits = BooleanBufferBuilder::new(asked.len());
        zip(run_rows, &passed).for_each(|(rows, passes)| bits.append_n(*rows, passes));
        Ok(bits.finish())
    }

    /// Like [`Self::test_runs`], for an array that may have a dictionary.
    #[expect(clippy::indexing_slicing, reason = "normalized keys lie in the dictionary")]
    fn test_entries(
        &self,
        texts: &ArrayRef,
        asked: &BooleanBuffer,
    ) -> Result<BooleanBuffer, Error> {
        let Some(texts) = texts.as_any_dictionary_opt() else {
            return self.test_plain(texts, asked);
        };
        let present = match texts.keys().nulls() {
            Some(nulls) => asked & nulls.inner(),
            None => asked.clone(),
        };
        let mut passed = present.clone();
        if present.count_set_bits() > 0 {
            let keys = texts.normalized_keys();
            let mut used = vec![false; texts.values().len()];
            present.set_indices().for_each(|row| used[keys[row]] = true);
            let entries = self.test_plain(texts.values(), &used.into())?;
            passed = &present & &mask_of(&keys, |key| entries.value(key));
        }
        let nulls = asked ^ &present;
        if nulls.count_set_bits() > 0 && (self.test)(new_null_array(&DataType::Utf8, 1))?.value(0) {
            passed = &passed | &nulls;
        }
        Ok(passed)
    }

    fn test_plain(&self, texts: &ArrayRef, asked: &BooleanBuffer) -> Result<BooleanBuffer, Error> {
        if asked.count_set_bits() == texts.len() {
            return (self.test)(Arc::clone(texts));
        }
        let chosen = compute::filter(texts, &BooleanArray::new(asked.clone(), None))
            .map_err(|error| Error::Invalid(format!("cannot filter texts: {error}")))?;
        self.test_chosen(chosen, asked)
    }

    /// Like [`Self::test_runs`], given only the texts of the asked rows.
    fn test_chosen(&self, chosen: ArrayRef, asked: &BooleanBuffer) -> Result<BooleanBuffer, Error> {
        let passed = (self.test)(chosen)?;
        let mut bits = BooleanBufferBuilder::new(asked.len());
        bits.append_n(asked.len(), false);
        zip(asked.set_indices(), &passed).for_each(|(row, passes)| bits.set_bit(row, passes));
        Ok(bits.finish())
    }
}

impl Blocks {
    /// Excludes the rows of a block that fail a text filter.
    pub(super) fn filter_stored_texts(
        &mut self,
        place @ Place { segment, block, .. }: &Place,
        left: &mut RowSelection,
        decoded: &mut BTreeMap<usize, ArrayRef>,
        stats: &mut ScanStats,
    ) -> Result<(), Error> {
        for filter in Arc::clone(&self.text_filters).iter() {
            if left.count() == 0 {
                break;
            }
            let texts = match segment.schema().column_with_name(filter.column.name()) {
                None => filter.older_texts(left.rows)?,
                Some((position, _)) => match decoded.get(&position) {
                    Some(texts) => StoredTexts { texts: Arc::clone(texts), run_rows: None },
                    None if place.is_looked_up => {
                        let texts = self.cached_column(place, position, stats)?.values;
                        StoredTexts { texts, run_rows: None }
                    }
                    None => {
                        if let Some(objects) =
                            self.decode_members(place, position, &filter.column, left, stats)?
                        {
                            left.and(&filter.test_chosen(objects, &left.bits())?);
                            continue;
                        }
                        let extent =
                            self.extent(segment, segment.place(*block, position), stats)?;
                        let stored = segment.decode_texts(*block, position, &extent);
                        let stored = stored.map_err(|error| segment_error(self.chunk, error))?;
                        if stored.run_rows.is_none() && *stored.texts.data_type() == DataType::Utf8
                        {
                            decoded.insert(position, Arc::clone(&stored.texts));
                        }
                        stored
                    }
                },
            };
            left.and(&filter.test_runs(&texts, &left.bits())?);
        }
        Ok(())
    }

    /// Excludes the rows of an in-memory batch that fail a text filter.
    pub(super) fn filter_recent_texts(
        &self,
        batch: &RecordBatch,
        left: &mut RowSelection,
    ) -> Result<(), Error> {
        for filter in self.text_filters.iter() {
            if left.count() == 0 {
                break;
            }
            let texts = match batch.column_by_name(filter.column.name()) {
                Some(texts) => StoredTexts { texts: Arc::clone(texts), run_rows: None },
                None => filter.older_texts(left.rows)?,
            };
            left.and(&filter.test_runs(&texts, &left.bits())?);
        }
        Ok(())
    }
}
