//! Temporary files of a transaction on its access node, for rows that exceed its share of the memory.
//!
//! A file has no name, so that neither an abort nor a crash leaves anything of it. Its space is freed with its last piece.

use std::{
    fs::File,
    io::{self, Cursor},
    os::unix::fs::FileExt as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arrow::{
    array::RecordBatch,
    ipc::{
        CompressionType,
        reader::StreamReader,
        writer::{IpcWriteOptions, StreamWriter},
    },
};
use futures::stream::BoxStream;
use hypertide_runtime::{Error, statistics::temp_files::TempFiles};
use xxhash_rust::xxh3::xxh3_64;

use super::writer::blocking;

/// SQLSTATE of a node without disk space.
pub const DISK_FULL: &str = "53100";
const IO_ERROR: &str = "58030";
/// Disk space that spools leave to the Raft log, and to a data node on the same disk.
const RESERVE_BYTES: u64 = 768 << 20;

/// Batches with the same columns.
pub type RowStream = BoxStream<'static, Result<RecordBatch, Error>>;

/// A temporary file that grows by pieces.
#[derive(Debug)]
pub struct SpoolFile {
    file: File,
    end: AtomicU64,
    reserve_bytes: u64,
    files: Arc<TempFiles>,
}

/// Bytes in a [`SpoolFile`].
#[derive(Clone, Debug)]
pub struct SpoolPiece {
    pub(crate) file: Arc<SpoolFile>,
    offset: u64,
    bytes: usize,
    hash: u64,
}

impl SpoolFile {
    /// Creates a file in the directory of the node, or without one in the system's temporary directory.
    pub async fn create(files: &Arc<TempFiles>) -> Result<Arc<Self>, Error> {
        let files = Arc::clone(files);
        blocking(move || {
            let dir = files.dir.as_deref().map_or_else(std::env::temp_dir, Path::to_owned);
            let file = tempfile::tempfile_in(dir).map_err(failure)?;
            Ok(Arc::new(Self { file, end: AtomicU64::new(0), reserve_bytes: RESERVE_BYTES, files }))
        })
        .await
    }

    pub fn bytes(&self) -> u64 {
        self.end.load(Ordering::Relaxed)
    }

    /// Adds a piece with one batch.
    pub async fn append_batch(self: &Arc<Self>, rows: RecordBatch) -> Result<SpoolPiece, Error> {
        let file = Arc::clone(self);
        blocking(move || file.append(&encode_batch(&rows)?)).await
    }

    /// Adds a piece. Blocking.
    pub fn append(self: &Arc<Self>, data: &[u8]) -> Result<SpoolPiece, Error> {
        let disk =
            nix::sys::statvfs::fstatvfs(&self.file).map_err(|error| failure(error.into()))?;
        let free = disk.blocks_available() * disk.fragment_size();
        if free.saturating_sub(data.len() as u64) < self.reserve_bytes {
            let reserve = self.reserve_bytes;
            return Err(disk_full(format_args!("{free} bytes are free, {reserve} must stay free")));
        }
        let offset = self.end.fetch_add(data.len() as u64, Ordering::Relaxed);
        self.file.write_all_at(data, offset).map_err(failure)?;
        Ok(SpoolPiece { file: Arc::clone(self), offset, bytes: data.len(), hash: xxh3_64(data) })
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.files.count_closed(self.bytes());
    }
}

impl SpoolPiece {
    /// Reads a piece of [`SpoolFile::append_batch`].
    pub async fn read_batch(self) -> Result<RecordBatch, Error> {
        blocking(move || {
            let mut batches = StreamReader::try_new(Cursor::new(self.read()?), None)?;
            Ok(batches.next().expect("a piece has one batch")?)
        })
        .await
    }

    /// Reads and verifies the bytes. Blocking.
    pub fn read(&self) -> Result<Vec<u8>, Error> {
        let mut data = vec![0; self.bytes];
        self.file.file.read_exact_at(&mut data, self.offset).map_err(failure)?;
        match xxh3_64(&data) == self.hash {
            true => Ok(data),
            false => Err(failure(io::Error::other("its bytes are corrupt"))),
        }
    }
}

fn encode_batch(rows: &RecordBatch) -> Result<Vec<u8>, Error> {
    let options =
        IpcWriteOptions::default().try_with_compression(Some(CompressionType::LZ4_FRAME))?;
    let mut writer = StreamWriter::try_new_with_options(Vec::new(), rows.schema_ref(), options)?;
    writer.write(rows)?;
    Ok(writer.into_inner()?)
}

fn failure(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => disk_full(error),
        _ => Error::of(
            IO_ERROR,
            format_args!("cannot use a temporary file of the transaction: {error}"),
        ),
    }
}

fn disk_full(detail: impl std::fmt::Display) -> Error {
    Error::of(DISK_FULL, "the access node has no space for the rows of the transaction")
        .with_detail(detail)
        .with_hint("Free disk space on the access node, or write the rows in several transactions.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_spool_has_no_name_notices_wrong_bytes_and_leaves_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let files = Arc::new(TempFiles::new(Arc::default(), Some(dir.path().into())));
        let mut file = SpoolFile::create(&files).await.unwrap();
        let pieces = [b"one", b"two"].map(|data| file.append(data).unwrap());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        file.file.write_all_at(b"x", 1).unwrap();
        let read = pieces.map(|piece| piece.read().map_err(|error| error.state.0));
        assert_eq!(read, [Err(IO_ERROR), Ok(b"two".to_vec())]);
        Arc::get_mut(&mut file).unwrap().reserve_bytes = u64::MAX;
        assert_eq!(file.append(b"three").unwrap_err().state.0, DISK_FULL);
    }
}
