//! A list of keys of any length. All but the newest are in a temporary file.

use std::{
    fmt,
    fs::File,
    io::{self, BufReader, Seek as _, SeekFrom, Write as _},
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::RecordBatch,
    compute::concat_batches,
    ipc::{reader::StreamReader, writer::StreamWriter},
};
use datafusion::{
    error::DataFusionError,
    execution::{DiskManager, SpillFile, SpillWriter},
};
use hypertide_runtime::Error;

/// Memory of the newest keys at which they move to the file.
const RECENT_BYTES_MAX: usize = 1 << 20;

/// Batches of one schema, in order.
#[derive(Debug, Default)]
pub struct KeyLog {
    older: Option<Box<KeyFile>>,
    recent: Vec<RecordBatch>,
    recent_bytes: usize,
    count: usize,
}

/// A file with one Arrow stream for each portion. It is deleted with this value.
struct KeyFile {
    file: Arc<dyn SpillFile>,
    /// The mutex only makes the type `Sync`.
    writer: Mutex<Box<dyn SpillWriter>>,
    starts: Vec<u64>,
}

impl KeyLog {
    /// Returns the number of keys.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Appends keys. After an error, the earlier ones are still readable.
    pub fn push(&mut self, keys: RecordBatch, disk: &Arc<DiskManager>) -> Result<(), Error> {
        if keys.num_rows() == 0 {
            return Ok(());
        }
        if self.recent_bytes >= RECENT_BYTES_MAX {
            let portion = join(&self.recent)?;
            let file = match &mut self.older {
                Some(file) => file,
                None => self.older.insert(Box::new(KeyFile::create(disk)?)),
            };
            file.append(&portion)?;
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
        let starts = self.older.as_ref().map_or(&[][..], |file| &file.starts);
        match self.older.as_ref().zip(starts.get(number)) {
            Some((file, start)) => Some(file.read(*start)),
            None => (number == starts.len() && !self.recent.is_empty()).then(|| join(&self.recent)),
        }
    }
}

impl KeyFile {
    fn create(disk: &Arc<DiskManager>) -> Result<Self, Error> {
        let file = disk.create_tmp_file("the foreign keys of a transaction")?;
        Ok(Self { writer: Mutex::new(file.open_writer()?), file, starts: Vec::new() })
    }

    fn open_at(&self, position: SeekFrom) -> io::Result<(File, u64)> {
        let mut file = File::open(self.file.path().expect("spill files are on the local disk"))?;
        let offset = file.seek(position)?;
        Ok((file, offset))
    }

    fn append(&mut self, keys: &RecordBatch) -> Result<(), Error> {
        let mut stream = StreamWriter::try_new(Vec::new(), keys.schema_ref())?;
        stream.write(keys)?;
        let (_, start) = self.open_at(SeekFrom::End(0)).map_err(DataFusionError::IoError)?;
        let writer = self.writer.get_mut().unwrap_or_else(PoisonError::into_inner);
        writer.write_all(&stream.into_inner()?).and_then(|()| writer.flush()).map_err(|error| {
            Error::of(
                "53100",
                format_args!(
                    "could not write the keys of a transaction to a temporary file: {error}"
                ),
            )
        })?;
        self.starts.push(start);
        Ok(())
    }

    fn read(&self, start: u64) -> Result<RecordBatch, Error> {
        let (file, _) = self.open_at(SeekFrom::Start(start)).map_err(DataFusionError::IoError)?;
        let keys = StreamReader::try_new(BufReader::new(file), None)?.next();
        Ok(keys.ok_or_else(|| Error::of("58030", "a temporary file with keys ends too early"))??)
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFile").field("starts", &self.starts).finish_non_exhaustive()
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
        let disk = Arc::new(DiskManager::builder().build().unwrap());
        let mut log = KeyLog::default();
        for start in (0..500_000).step_by(50_000) {
            let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(start..start + 50_000));
            log.push(RecordBatch::try_from_iter([("k0", keys)]).unwrap(), &disk).unwrap();
        }
        assert_eq!(log.older.as_ref().unwrap().starts.len(), 3);
        let values =
            |keys: RecordBatch| keys.column(0).as_primitive::<Int64Type>().values().to_vec();
        assert!(log.portions().map(Result::unwrap).flat_map(values).eq(0..500_000));
    }
}
