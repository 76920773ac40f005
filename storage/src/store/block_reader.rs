//! Reads segments back as rows with commit numbers, block by block: for rewrites, merges and copies to other nodes.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch},
    buffer::BooleanBuffer,
};
use bytes::Bytes;
use hypertide_proto::ids::ChunkId;

use super::file::{ChunkFile, segment_error};
use crate::{
    Error,
    segment::{Place, Segment},
    tombstone::Deletes,
};

/// Reader for blocks of a chunk's segments. It bypasses the cache of extents, and keeps the one that each column used
/// last, which the next block mostly needs, too.
#[derive(Debug)]
pub(crate) struct BlockReader<'a> {
    file: &'a ChunkFile,
    chunk: ChunkId,
    segment: u64,
    /// The number and the bytes of the last extent, by column.
    extents: BTreeMap<usize, (usize, Bytes)>,
}

impl<'a> BlockReader<'a> {
    pub(crate) fn of(file: &'a ChunkFile, chunk: ChunkId) -> Self {
        Self { file, chunk, segment: 0, extents: BTreeMap::new() }
    }

    /// Returns all columns of a block.
    pub(crate) fn rows(&mut self, segment: &Segment, block: usize) -> Result<RecordBatch, Error> {
        let columns = 0..segment.schema().fields().len();
        let columns: Result<Vec<ArrayRef>, Error> =
            columns.map(|column| self.column(segment, block, column)).collect();
        RecordBatch::try_new(Arc::clone(segment.schema()), columns?)
            .map_err(|error| Error::Damaged { chunk: self.chunk, what: error.to_string() })
    }

    /// Returns one column of a block.
    pub(crate) fn column(
        &mut self,
        segment: &Segment,
        block: usize,
        column: usize,
    ) -> Result<ArrayRef, Error> {
        let place = segment.place(block, column);
        let extent = self.extent(segment, column, place)?;
        let array = segment.decode(block, column, &extent);
        array.map_err(|error| segment_error(self.chunk, error))
    }

    /// Returns the commit numbers of a block.
    pub(crate) fn csns(&mut self, segment: &Segment, block: usize) -> Result<Vec<u64>, Error> {
        let column = segment.schema().fields().len();
        let extent = self.extent(segment, column, segment.csn_place(block))?;
        let csns = segment.decode_csns(block, &extent);
        csns.map_err(|error| segment_error(self.chunk, error))
    }

    /// Returns a mask of the rows of a block that are not deleted; `None` for all. Decodes only the columns that the deletes compare.
    pub(crate) fn kept(
        &mut self,
        segment: &Segment,
        block: usize,
        deletes: &Deletes,
    ) -> Result<Option<BooleanArray>, Error> {
        if deletes.is_dead_block((segment, block)) {
            return Ok(Some(BooleanBuffer::new_unset(segment.block_rows(block).count()).into()));
        }
        if !deletes.concern_block(segment, block) {
            return Ok(None);
        }
        let csns = self.csns(segment, block)?;
        deletes.kept(&csns, None, |name| {
            let position = segment.schema().index_of(name).ok();
            position.map(|at| self.column(segment, block, at)).transpose()
        })
    }

    fn extent(
        &mut self,
        segment: &Segment,
        column: usize,
        place: Option<Place>,
    ) -> Result<Bytes, Error> {
        let id = segment.key().segment;
        let place = place.ok_or_else(|| Error::Damaged {
            chunk: self.chunk,
            what: format!("segment {id} has no location for a block"),
        })?;
        if place.len == 0 {
            // A constant block has no bytes and no location.
            return Ok(Bytes::new());
        }
        if self.segment != id {
            self.extents.clear();
            self.segment = id;
        }
        // Columns with small blocks share extents.
        let known = self.extents.values().find(|(extent, _)| *extent == place.extent);
        let bytes = match known {
            Some((_, bytes)) => bytes.clone(),
            None => self.file.read_extent(id, place.extent)?,
        };
        self.extents.insert(column, (place.extent, bytes.clone()));
        Ok(bytes)
    }
}
