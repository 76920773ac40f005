//! A list of keys of any length. All but the newest are in a temporary file.

use std::sync::Arc;

use arrow::{array::RecordBatch, compute::concat_batches};
use hypertide_runtime::{Error, statistics::temp_files::TempFiles};

use crate::spool::{SpoolFile, SpoolPiece};

/// Memory of the newest keys at which they move to the file.
const RECENT_BYTES_MAX: usize = 1 << 20;

/// Batches of one schema, in order.
#[derive(Debug, Default)]
pub struct KeyLog {
    older: Vec<SpoolPiece>,
    recent: Vec<RecordBatch>,
    recent_bytes: usize,
    count: usize,
}

impl KeyLog {
    /// Returns the number of keys.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Appends keys. After an error, the earlier ones are still readable.
    pub fn push(&mut self, keys: RecordBatch, files: &Arc<TempFiles>) -> Result<(), Error> {
        if keys.num_rows() == 0 {
            return Ok(());
        }
        if self.recent_bytes >= RECENT_BYTES_MAX {
            let file = match self.older.last() {
                Some(piece) => Arc::clone(&piece.file),
                None => SpoolFile::create_now(files)?,
            };
            self.older.push(file.append_batch_now(&join(&self.recent)?)?);
            self.recent.clear();
            self.recent_bytes = 0;
        }
        self.count += keys.num_rows();
        self.recent_bytes += keys.get_array_memory_size();
        self.recent.push(keys);
        Ok(())
    }

    /// Reads the keys in portions, none of which is empty.
    pub fn portions(&self) -> impl Iterator<Item = Result<RecordBatch, Error>> + Send {
        (0..).map_while(|number| self.portion(number))
    }

    /// Reads one portion; `None` after the last.
    pub fn portion(&self, number: usize) -> Option<Result<RecordBatch, Error>> {
        match self.older.get(number) {
            Some(piece) => Some(piece.read_batch_now()),
            None => {
                (number == self.older.len() && !self.recent.is_empty()).then(|| join(&self.recent))
            }
        }
    }
}

fn join(batches: &[RecordBatch]) -> Result<RecordBatch, Error> {
    match batches {
        [only] => Ok(only.clone()),
        _ => Ok(concat_batches(batches.first().expect("there are keys").schema_ref(), batches)?),
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ArrayRef, AsArray, Int64Array},
        datatypes::Int64Type,
    };

    use super::*;

    #[test]
    fn keys_return_from_the_file_in_order() {
        let files = Arc::new(TempFiles::new(Arc::default(), None));
        let mut log = KeyLog::default();
        for start in (0..500_000).step_by(50_000) {
            let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(start..start + 50_000));
            log.push(RecordBatch::try_from_iter([("k0", keys)]).unwrap(), &files).unwrap();
        }
        assert_eq!(log.older.len(), 3);
        let values =
            |keys: RecordBatch| keys.column(0).as_primitive::<Int64Type>().values().to_vec();
        assert!(log.portions().map(Result::unwrap).flat_map(values).eq(0..500_000));
    }
}
