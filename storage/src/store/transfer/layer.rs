//! Layers: transfers of a chunk that are stored in the archive. The body of a layer's bundle is the extents of its segments, in order.

use std::collections::BTreeMap;

use hypertide_archive::{BundleReader, BundleWriter, Error as ArchiveError, Store, names};
use hypertide_proto::ids::{ChunkId, Csn};
use serde::{Deserialize, Serialize};

use super::{Outgoing, Piece, Start};
use crate::{
    Error,
    segment::{Reframe, SegmentKey},
    tables::{CommitRow, Point},
    tombstone::Blob,
};

/// The description of a layer.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LayerHead {
    /// It has all deletes.
    pub(super) start: Start,
    pub(super) commits: Vec<CommitRow>,
    /// The file id, the number and the header of each segment.
    pub(super) segments: Vec<([u8; 16], u64, Blob)>,
}

/// A line of the archive up to one of its layers.
#[derive(Clone, Copy, Debug)]
pub struct LineTip {
    /// The chunk.
    pub chunk: ChunkId,
    /// Id of the line.
    pub line: u64,
    /// Id of the layer.
    pub tip: u64,
}

impl Outgoing {
    /// Returns the first commit at which a whole copy can restore the chunk: it needs the deleted rows, and proves the chain.
    pub(crate) fn first_restorable(&self) -> Csn {
        self.start.from.csn.max(self.start.heritage.horizon)
    }

    pub(crate) fn has_deletes(&self) -> bool {
        self.start.heritage.deletes.first().is_some()
    }

    /// Writes the transfer as a layer, and returns its size.
    pub(crate) fn write_layer(mut self, store: &Store, name: String) -> Result<u64, Error> {
        self.start.heritage.reservations = None;
        let mut head =
            LayerHead { start: self.start.clone(), commits: Vec::new(), segments: Vec::new() };
        let mut writer = BundleWriter::new(store, name);
        let inner = std::sync::Arc::clone(&self.inner);
        self.send(|piece| {
            match piece {
                Piece::Commits(commits) => head.commits.extend(commits),
                Piece::Segment(key, header) => {
                    head.segments.push((key.file, key.segment, Blob(header)))
                }
                Piece::Extent(bytes) => writer.write(&bytes)?,
                Piece::Start(_) | Piece::End(_) => {}
                Piece::Deletes(_) => unreachable!("the start of a layer has room for all deletes"),
            }
            inner.check_open()
        })?;
        Ok(writer.finish(&head)?)
    }
}

impl LineTip {
    /// Reads all layers, and verifies every block and the chain. Returns the last commit with its chain. Blocking.
    pub fn verify(self, store: &Store) -> Result<(Csn, u128), Error> {
        let mut end = Point::default();
        for layer in self.open_layers(store)? {
            let (head, mut body) = layer?;
            for (file, segment, Blob(header)) in head.segments {
                let key = SegmentKey { file, segment };
                let frames =
                    Reframe::open(key, key, &header).map_err(|error| self.damaged(&error))?;
                for (number, bytes) in frames.segment().extent_bytes().iter().enumerate() {
                    frames
                        .extent(number, &body.read(*bytes as usize)?)
                        .map_err(|error| self.damaged(&error))?;
                }
            }
            end = head.start.to;
        }
        Ok((end.csn, end.chain))
    }

    /// Opens the layers from the base on, and checks that each continues the one before. Those of failed attempts are no ancestors of the tip.
    pub(super) fn open_layers(
        self,
        store: &Store,
    ) -> Result<impl Iterator<Item = Result<(LayerHead, BundleReader<'_>), Error>>, Error> {
        let folder = names::line(self.chunk, self.line);
        let mut parents = BTreeMap::new();
        store.list(&folder, None, |found| {
            parents.extend(
                found
                    .iter()
                    .filter_map(|name| names::numbers(name))
                    .map(|[_, _, id, parent]| (id, parent)),
            );
            Ok(())
        })?;
        let (mut layers, mut id) = (Vec::new(), self.tip);
        while id != 0 {
            let parent = parents
                .remove(&id)
                .ok_or_else(|| ArchiveError::Missing(format!("{folder}/{id}-*")))?;
            layers.push(names::layer(&folder, std::mem::replace(&mut id, parent), parent));
        }
        layers.reverse();
        let mut before = None;
        Ok(BundleReader::open_all::<LayerHead>(store, layers).map(move |layer| {
            let (head, body) = layer?;
            let Start { whole, from, to, .. } = head.start;
            match before.replace(to) == (!whole).then_some(from)
                && head.commits.iter().fold(from, Point::after) == to
            {
                true => Ok((head, body)),
                false => Err(self.damaged(&"its layers do not continue each other")),
            }
        }))
    }

    /// Returns the error for wrong content. It does not mark the local replica.
    pub(super) fn damaged(self, what: &dyn std::fmt::Display) -> Error {
        ArchiveError::Damaged(names::line(self.chunk, self.line), what.to_string()).into()
    }
}
