//! Builds a new file for a chunk beside the one that it will replace.
//!
//! ```text
//! 7.redb.new   segments --> compacted --> segments flushed meanwhile --> header --> closed --> opened and checked
//! 7.redb       <-- renamed over it, directory synced --> manifest
//! ```
//!
//! A draft that was not renamed is deleted at the next start. It keeps the identity of the file that it replaces, so
//! that segments can be copied unchanged, and uses only segment numbers that were reserved for it.

use std::{path::Path, sync::Arc};

use hypertide_proto::ids::ChunkId;
use redb::{Durability, TableHandle, WriteTransaction};

use super::{
    contain::contain,
    disk::{Disk, Health},
    file::{ChunkFile, encoded_bytes, put_deletes, put_segment},
    handle::{failure, open},
    held::Held,
};
use crate::{
    Error,
    segment::EncodedSegment,
    tables::{self, FileHeader},
    tombstone::DeleteRun,
};

/// A chunk file that is not in use yet.
#[derive(Debug)]
pub(crate) struct Draft {
    chunk: ChunkId,
    database: Held,
    health: Arc<Health>,
    segments: u64,
    bytes: u64,
    /// Durability of the next changes.
    durability: Durability,
}

impl Draft {
    /// Creates a draft at `path`, where no file in use may exist.
    pub(super) fn create(disk: &dyn Disk, path: &Path, chunk: ChunkId) -> Result<Self, Error> {
        let health = Arc::default();
        let database = open(disk, path, (chunk, &health))?;
        let draft = Self {
            chunk,
            database,
            health,
            segments: 0,
            bytes: 0,
            durability: Durability::Immediate,
        };
        draft.write(|txn| {
            txn.open_table(tables::SEGMENTS)?;
            txn.open_table(tables::EXTENTS)?;
            Ok(())
        })?;
        Ok(draft)
    }

    /// Returns the number of segments added so far.
    pub(crate) fn segments(&self) -> u64 {
        self.segments
    }

    /// Returns the encoded size of the segments added so far, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a segment that was encoded for this number.
    pub(crate) fn add(&mut self, segment: u64, encoded: &EncodedSegment) -> Result<(), Error> {
        self.write(|txn| put_segment(txn, segment, encoded))?;
        self.segments += 1;
        self.bytes += encoded_bytes(encoded);
        Ok(())
    }

    /// Saves the syncs of all further changes up to [`Draft::sync`] or [`Draft::finish`].
    pub(crate) fn defer_syncs(&mut self) {
        self.durability = Durability::None;
    }

    /// Makes all changes durable.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        self.write_as(Durability::Immediate, |_| Ok(()))
    }

    /// Copies the rows of all tables except for those that the draft fills itself.
    pub(crate) fn copy_others(&self, file: &ChunkFile) -> Result<(), Error> {
        let own =
            [tables::HEADER, tables::SEGMENTS, tables::EXTENTS, tables::DELETES, tables::COLD];
        let own = own.each_ref().map(TableHandle::name);
        let others = file.tables(&own)?;
        if others.is_empty() {
            return Ok(());
        }
        self.write(|txn| {
            for (name, rows) in &others {
                let mut table = txn.open_table(tables::definition(name))?;
                for (key, value) in rows {
                    // The value already has a frame for this key.
                    table.insert(key.as_slice(), value.as_slice())?;
                }
            }
            Ok(())
        })
    }

    /// Adds deletes whose rows remain. No other run may have the same commits.
    pub(crate) fn put_deletes(&self, run: &DeleteRun) -> Result<(), Error> {
        self.write(|txn| put_deletes(txn, run.pack().as_slice()))
    }

    /// Moves all segments to the front of the file, so that closing it releases the rest.
    pub(crate) fn compact(&mut self) -> Result<(), Error> {
        let Self { chunk, ref mut database, ref health, .. } = *self;
        let compacted = contain(|| database.compact());
        let compacted = compacted.map_err(|what| Error::Damaged { chunk, what })?;
        compacted.map_err(|error| {
            let action = format!("pack the new file of chunk {chunk}");
            failure(chunk, (action, error), health.ailment())
        })
    }

    /// Writes the header, and closes the file.
    pub(super) fn finish(self, header: &FileHeader) -> Result<(), Error> {
        self.write_as(Durability::Immediate, |txn| {
            let body = tables::pack(header);
            tables::put(&mut txn.open_table(tables::HEADER)?, tables::HEADER_KEY, &[&body])?;
            Ok(())
        })?;
        let Self { chunk, database, health, .. } = self;
        let closed = database.close().map_err(|what| Error::Damaged { chunk, what })?;
        closed.map_err(|error| {
            let action = format!("close the new file of chunk {chunk}");
            failure(chunk, (action, error.into()), health.ailment())
        })
    }

    fn write(
        &self,
        work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), Error> {
        self.write_as(self.durability, work)
    }

    fn write_as(
        &self,
        durability: Durability,
        work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), Error> {
        let run = || -> Result<(), redb::Error> {
            let mut txn = self.database.begin_write()?;
            txn.set_durability(durability)?;
            work(&txn)?;
            txn.commit()?;
            Ok(())
        };
        let chunk = self.chunk;
        let done = contain(run).map_err(|what| Error::Damaged { chunk, what })?;
        done.map_err(|error| {
            let action = format!("write the new file of chunk {chunk}");
            failure(chunk, (action, error), self.health.ailment())
        })
    }
}
