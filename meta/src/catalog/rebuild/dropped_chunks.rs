//! Recognises replicas whose data nodes had not learned that their chunks were dropped.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::zip,
};

use hypertide_proto::{
    ids::{ChunkId, Csn},
    time::TimeRange,
};

use super::Replicas;
use crate::catalog::{Catalog, ChunkOrigin};

/// A chunk that some data node has.
struct FoundChunk<'a> {
    id: ChunkId,
    origin: &'a ChunkOrigin,
    time: TimeRange,
    last_commit: Option<Csn>,
}

/// Returns the chunks that their table or a continuous aggregate lists as dropped, and those whose place a chunk with later commits has taken.
pub(super) fn find_dropped(
    catalog: &Catalog,
    replicas: &BTreeMap<ChunkId, (ChunkOrigin, Replicas<'_>)>,
) -> BTreeSet<ChunkId> {
    let chunks = replicas.iter().map(|(id, (origin, replicas))| FoundChunk {
        id: *id,
        origin,
        time: origin.slices.first().copied().unwrap_or(TimeRange::ALL),
        last_commit: replicas.iter().map(|(_, replica)| replica.csn).max(),
    });
    let mut chunks: Vec<_> = chunks.collect();
    chunks.sort_by_key(|chunk| (chunk.origin.table, chunk.time.start()));
    let mut dropped = BTreeSet::new();
    let mut neighbours: Vec<&FoundChunk<'_>> = Vec::new();
    for chunk in &chunks {
        let table = chunk.origin.table;
        let is_replaced = Some(chunk.id) <= catalog.table(table).and_then(|of| of.replaced_up_to);
        if is_replaced
            || catalog.caggs_of(table).any(|found| found.cagg.has_dropped(chunk.id, chunk.time))
        {
            dropped.insert(chunk.id);
        }
        neighbours.retain(|other| other.origin.table == table && other.time.overlaps(&chunk.time));
        let rivals = neighbours.iter().filter(|other| !chunk.can_exist_beside(other));
        dropped.extend(
            rivals.map(|other| (chunk.last_commit, chunk.id).min((other.last_commit, other.id)).1),
        );
        neighbours.push(chunk);
    }
    dropped
}

impl FoundChunk<'_> {
    /// Returns true if one catalog can have both chunks, whose times overlap.
    fn can_exist_beside(&self, other: &Self) -> bool {
        let [one, another] = [self.origin, other.origin];
        let are_apart = zip(&one.slices, &another.slices).any(|(a, b)| !a.overlaps(b));
        let are_heirs = one.slices == another.slices && one.generation != another.generation;
        self.time == other.time && (are_apart || are_heirs)
    }
}
