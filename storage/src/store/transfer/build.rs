//! Builds the file of a whole copy, beside the chunk's current file and in one transaction.

use std::sync::Arc;

use hypertide_proto::ids::ChunkId;
use redb::{Durability, WriteTransaction};

use crate::{
    ChunkSpec, Error,
    segment::SegmentKey,
    store::{
        Inner,
        cold::ColdSegment,
        contain::contain,
        disk::{OpenError, OpenOptionsRedb, open_database},
        file::{ChunkFile, put_deletes},
        files::NewFile,
        held::Held,
        history::{self, History},
    },
    tables::{self, ColdPart, Compression, FORMAT, FileHeader, Heritage, Manifest},
};

/// Larger than for a file that is only read, because it buffers the uncommitted writes.
const CACHE_BYTES: usize = 4 << 20;
/// Bytes after which the file leaves the page cache. The disk then writes beside the copy, and chunks in use stay cached.
const WRITE_BACK_BYTES: u64 = 16 << 20;

/// A file under construction. It is deleted if it is dropped before it is complete.
pub(super) struct Builder {
    inner: Arc<Inner>,
    new: NewFile,
    /// Declared before the database, so that it is dropped first.
    txn: Option<WriteTransaction>,
    database: Option<Held>,
    chunk: ChunkId,
    file: [u8; 16],
    segments: u64,
    bytes: u64,
    cold: Option<ColdPart>,
}

/// A complete file that is not in use yet.
pub(super) struct Built {
    pub(super) new: NewFile,
    pub(super) file: Arc<ChunkFile>,
}

impl Builder {
    pub(super) fn new(inner: &Arc<Inner>, chunk: ChunkId) -> Result<Self, Error> {
        let (new, file) = (inner.files.new_file(chunk), inner.files.disk().draw_id());
        let options = OpenOptionsRedb { cache_bytes: CACHE_BYTES, verify: false };
        let opened = open_database(inner.files.disk(), new.path(), options);
        let database = opened.map_err(|error| {
            let action = format!("create a file for a copy of chunk {chunk}");
            match error {
                OpenError::Scarce(error) => Error::Overloaded(format!("cannot {action}: {error}")),
                OpenError::Disk(cause) => Error::Disk { action, cause },
                other => Error::Disk { action, cause: format!("{other:?}").into() },
            }
        })?;
        let mut txn = database.begin_write().map_err(|error| failed(chunk, error.into()))?;
        let durable = txn.set_durability(Durability::Immediate);
        durable.map_err(|error| failed(chunk, redb::Error::Io(std::io::Error::other(error))))?;
        // Otherwise, after a crash before the file is closed, the next start would read all of it.
        txn.set_quick_repair(true);
        Ok(Self {
            inner: Arc::clone(inner),
            new,
            txn: Some(txn),
            database: Some(database),
            chunk,
            file,
            segments: 0,
            bytes: 0,
            cold: None,
        })
    }

    /// Returns the name of the next segment.
    pub(super) fn next_key(&self) -> SegmentKey {
        SegmentKey { file: self.file, segment: self.segments }
    }

    /// Completes a segment whose extents have been written.
    pub(super) fn segment(&mut self, header: &[u8]) -> Result<(), Error> {
        let key = self.segments.to_be_bytes();
        self.put(tables::SEGMENTS, &key, header)?;
        self.segments += 1;
        Ok(())
    }

    /// Adds a segment whose extents, of this size, stay in a line of the archive. All earlier ones must be cold.
    pub(super) fn cold_segment(
        &mut self,
        header: &[u8],
        line: u64,
        place: &ColdSegment,
        extent_bytes: u64,
    ) -> Result<(), Error> {
        let bytes = self.bytes + extent_bytes;
        self.put(tables::COLD, &self.segments.to_be_bytes(), &tables::pack(place))?;
        self.bytes = bytes;
        self.segment(header)?;
        self.cold = Some(ColdPart { line, below: self.segments, bytes: self.bytes });
        Ok(())
    }

    /// Writes an extent of the next segment.
    pub(super) fn extent(&mut self, number: u32, bytes: &[u8]) -> Result<(), Error> {
        if self.bytes % WRITE_BACK_BYTES + bytes.len() as u64 >= WRITE_BACK_BYTES
            && let Err(error) = self.inner.files.disk().forget_cached(self.new.path())
        {
            tracing::debug!(
                "cannot drop the copy of chunk {} from the page cache: {error}",
                self.chunk
            );
        }
        self.put(tables::EXTENTS, &tables::extent_key(self.segments, number), bytes)
    }

    fn put(&mut self, table: tables::Definition, key: &[u8], body: &[u8]) -> Result<(), Error> {
        self.bytes += body.len() as u64;
        let chunk = self.chunk;
        let txn = self.txn.as_ref();
        let put = || -> Result<(), redb::Error> {
            let txn = txn.ok_or(redb::Error::DatabaseClosed)?;
            tables::put(&mut txn.open_table(table)?, key, &[body])?;
            Ok(())
        };
        contained(chunk, put)
    }

    /// Completes the file, makes it durable, and checks that it can be opened.
    pub(super) fn finish(
        mut self,
        spec: ChunkSpec,
        history: &History,
        heritage: Heritage,
    ) -> Result<Built, Error> {
        let chunk = self.chunk;
        let Heritage { removed, horizon, deleted, compressed, deletes: run, compression, .. } =
            heritage;
        let deletes = run.cost()?;
        let manifest = Manifest {
            file: self.file,
            generation: 1,
            flushed: history.end(),
            segments: self.segments,
            bytes: self.bytes,
            ahead: false,
            removed,
            horizon,
            deleted,
            deletes,
            compressed,
            cold: self.cold,
        };
        let segment_next = self.segments;
        let compression = compression.map(|(spec, below)| Compression { spec, below });
        let (format, garbage, deletes) = (FORMAT, Vec::new(), Vec::new());
        let header =
            FileHeader { format, spec, manifest, segment_next, garbage, compression, deletes };
        let (txn, database) = (self.txn.take(), self.database.take());
        let end = || -> Result<(), redb::Error> {
            let txn = txn.ok_or(redb::Error::DatabaseClosed)?;
            txn.open_table(tables::SEGMENTS)?;
            txn.open_table(tables::EXTENTS)?;
            history::append(
                &mut txn.open_table(tables::COMMITS)?,
                history,
                self.inner.files.archive().lease(),
            )?;
            put_deletes(&txn, run.pack().as_slice())?;
            let mut head = txn.open_table(tables::HEADER)?;
            tables::put(&mut head, tables::HEADER_KEY, &[&tables::pack(&header)])?;
            drop(head);
            txn.commit()?;
            Ok(())
        };
        contained(chunk, end)?;
        drop(database);
        let file = self.inner.files.open_new(&self.new, chunk, manifest);
        let file = file.map_err(|error| match error {
            // The copy is damaged, not the chunk on this node.
            Error::Damaged { what, .. } => Error::Invalid(format!("copy of chunk {chunk}: {what}")),
            error => error,
        })?;
        Ok(Built { new: self.new, file: Arc::new(file) })
    }
}

/// Runs an operation on the new file. Corruption in a file just written is a fault of the disk.
fn contained(chunk: ChunkId, work: impl FnOnce() -> Result<(), redb::Error>) -> Result<(), Error> {
    match contain(work) {
        Ok(result) => result.map_err(|error| failed(chunk, error)),
        Err(what) => Err(Error::Disk {
            action: format!("write a copy of chunk {chunk}"),
            cause: what.into(),
        }),
    }
}

/// Converts an error. A full disk is reported as such, since it is no reason to distrust the disk.
fn failed(chunk: ChunkId, error: redb::Error) -> Error {
    let full = |error: &std::io::Error| {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(error.kind(), StorageFull | QuotaExceeded)
    };
    match error {
        redb::Error::Io(error) if full(&error) => {
            Error::DiskFull(format!("cannot write a copy of chunk {chunk}: {error}"))
        }
        error => {
            Error::Disk { action: format!("write a copy of chunk {chunk}"), cause: error.into() }
        }
    }
}
