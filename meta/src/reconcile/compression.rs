//! Replicas whose compression does not match the request recorded in the catalog.
//!
//! The statement that requested the compression carries it out itself and has some time to do so. Replicas that do not
//! match after this time were unreachable, joined later, or lost their statement. A replica that is not in sync has to
//! wait, because the data that it copies may already be compressed.

use std::collections::BTreeMap;

use hypertide_proto::ids::{NodeId, Rid};

use super::plan::{Action, Scene, SeenChunk, SeenCompression};
use crate::catalog::{Asked, Chunk};

/// Time during which only the requesting statement compresses, in milliseconds of log time.
pub(super) const ALONE_MS: u64 = 10_000;

/// Returns the compression actions for these chunks.
pub(super) fn actions<'c>(
    scene: &Scene<'_>,
    chunks: impl Iterator<Item = &'c Chunk>,
) -> Vec<Action> {
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for ((_, node), under_way) in scene.compressing {
        *load.entry(*node).or_default() += usize::from(*under_way);
    }
    let mut actions = Vec::new();
    for chunk in chunks {
        let Some(asked) = chunk.asked else { continue };
        if scene.now_ms.saturating_sub(asked.at_ms) < ALONE_MS {
            continue;
        }
        let replicas = seen_replicas(scene, chunk);
        for (rid, seen) in &replicas {
            let busy = load.entry(rid.node).or_default();
            let known = scene.compressing.contains_key(&(chunk.id, rid.node));
            let workers = scene.seen.get(&rid.node).map_or(1, |node| node.workers.max(1));
            if needs_rewrite(asked, *seen) && !known && *busy < workers {
                *busy += 1;
                actions.push(Action::Compress { chunk: chunk.id, rid: *rid });
            }
        }
        actions.extend(note(chunk, asked, &replicas));
    }
    actions
}

/// Returns true if the chunk needs a compression action, now or after a wait.
pub(super) fn is_unfinished(scene: &Scene<'_>, chunk: &Chunk) -> bool {
    let Some(asked) = chunk.asked else { return false };
    let replicas = seen_replicas(scene, chunk);
    replicas.iter().any(|(_, seen)| needs_rewrite(asked, *seen))
        || note(chunk, asked, &replicas).is_some()
}

fn seen_replicas(scene: &Scene<'_>, chunk: &Chunk) -> Vec<(Rid, Option<SeenChunk>)> {
    chunk.in_sync.iter().map(|rid| (*rid, seen(scene, chunk, *rid))).collect()
}

fn needs_rewrite(asked: Asked, seen: Option<SeenChunk>) -> bool {
    seen.is_some_and(|seen| !seen.follows(asked))
}

/// Returns the replica as its node reported it, if the node serves and the replica is intact.
fn seen(scene: &Scene<'_>, chunk: &Chunk, rid: Rid) -> Option<SeenChunk> {
    let serves = scene.catalog.data_node(rid.node).is_some_and(|node| node.serves());
    let node = scene.seen.get(&rid.node).filter(|seen| serves && seen.rid == rid)?;
    node.chunks.get(&chunk.id).filter(|_| !node.damaged.contains(&chunk.id)).copied()
}

impl SeenChunk {
    /// Returns true if its compression matches the request.
    pub(crate) fn follows(&self, asked: Asked) -> bool {
        match (asked.up_to, self.compression) {
            (None, seen) => seen.is_none(),
            (Some(csn), seen) => seen.is_some_and(|seen| seen.csn >= csn),
        }
    }
}

/// Returns the action that records the compression of a chunk, once all replicas are compressed and the catalog does
/// not know it yet.
fn note(chunk: &Chunk, asked: Asked, replicas: &[(Rid, Option<SeenChunk>)]) -> Option<Action> {
    let up_to = asked.up_to?;
    if chunk.compressed.is_some_and(|known| known.csn >= up_to) {
        return None;
    }
    let all: Option<Vec<SeenCompression>> = replicas
        .iter()
        .map(|(_, seen)| seen.and_then(|seen| seen.compression))
        .map(|seen| seen.filter(|seen| seen.csn >= up_to))
        .collect();
    let seen = all?.into_iter().min_by_key(|seen| seen.csn)?;
    Some(Action::NoteCompressed { chunk: chunk.id, seen })
}
