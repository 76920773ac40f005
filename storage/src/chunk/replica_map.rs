//! The replicas of a data node by chunk, with two indexes that spare periodic tasks a visit to all of them.
//!
//! Nearly all replicas of a large node are idle: old, flushed and unchanged. Every mutable access counts as a change, so
//! that no caller can forget to record one.
//!
//! - Each replica is in `changes` exactly once, under the version of its last change.
//! - Each replica that is not idle is in `active`.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_proto::ids::ChunkId;

use super::Replica;

/// Number of changes to the replicas of a store since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoreVersion(u64);

#[derive(Debug, Default)]
pub(super) struct ReplicaMap {
    replicas: BTreeMap<ChunkId, (Replica, StoreVersion)>,
    changes: BTreeMap<StoreVersion, ChunkId>,
    active: BTreeSet<ChunkId>,
    version: StoreVersion,
}

impl ReplicaMap {
    pub(super) fn get(&self, chunk: &ChunkId) -> Option<&Replica> {
        self.replicas.get(chunk).map(|(replica, _)| replica)
    }

    pub(super) fn get_mut(&mut self, chunk: &ChunkId) -> Option<&mut Replica> {
        self.replicas.contains_key(chunk).then(|| self.get_or_create(*chunk))
    }

    pub(super) fn get_or_create(&mut self, chunk: ChunkId) -> &mut Replica {
        let (replica, changed) = self.replicas.entry(chunk).or_default();
        self.version.0 += 1;
        self.changes.remove(&std::mem::replace(changed, self.version));
        self.changes.insert(self.version, chunk);
        self.active.insert(chunk);
        replica
    }

    pub(super) fn remove(&mut self, chunk: &ChunkId) -> Option<Replica> {
        let (replica, changed) = self.replicas.remove(chunk)?;
        self.changes.remove(&changed);
        self.active.remove(chunk);
        Some(replica)
    }

    /// Returns all replicas, ordered by chunk.
    pub(super) fn all(&self) -> impl Iterator<Item = (&ChunkId, &Replica)> {
        self.replicas.iter().map(|(chunk, (replica, _))| (chunk, replica))
    }

    /// Returns the replicas that may need background work, ordered by chunk.
    pub(super) fn active(&self) -> impl Iterator<Item = (&ChunkId, &Replica)> {
        self.active.iter().map(|chunk| (chunk, self.get(chunk).expect("active replicas exist")))
    }

    /// Removes the idle replicas from the active ones.
    pub(super) fn forget_idle(&mut self) {
        let Self { replicas, active, .. } = self;
        active.retain(|chunk| replicas.get(chunk).is_some_and(|(replica, _)| !replica.is_idle()));
    }

    /// Returns the chunks whose replicas changed after a version, and the current version.
    pub(super) fn changed_since(&self, since: StoreVersion) -> (Vec<ChunkId>, StoreVersion) {
        let later = self.changes.range(StoreVersion(since.0 + 1)..);
        (later.map(|(_, chunk)| *chunk).collect(), self.version)
    }

    /// Checks the invariants listed at the top of this file.
    pub(super) fn check(&self) -> Result<(), String> {
        for (chunk, (replica, changed)) in &self.replicas {
            if self.changes.get(changed) != Some(chunk) {
                return Err(format!("the last change of chunk {chunk} is not recorded"));
            }
            if !replica.is_idle() && !self.active.contains(chunk) {
                return Err(format!("chunk {chunk} needs work, but is not active"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_and_busy_replicas_are_visited() {
        let mut replicas = ReplicaMap::default();
        for chunk in (1..=100).map(ChunkId) {
            replicas.get_or_create(chunk);
        }
        let (all, first) = replicas.changed_since(StoreVersion::default());
        assert_eq!(all.len(), 100);
        replicas.get_or_create(ChunkId(7)).stored.deletes = 1;
        replicas.get_or_create(ChunkId(3)).stored.bytes = 1;
        replicas.get_or_create(ChunkId(7));
        assert!(replicas.get_mut(&ChunkId(101)).is_none());
        let (changed, second) = replicas.changed_since(first);
        assert_eq!(changed, [ChunkId(3), ChunkId(7)]);
        replicas.forget_idle();
        assert_eq!(replicas.active().map(|(chunk, _)| *chunk).collect::<Vec<_>>(), [ChunkId(7)]);
        assert_eq!(replicas.changed_since(second), (Vec::new(), second));
        replicas.remove(&ChunkId(7));
        assert_eq!(replicas.changed_since(first).0, [ChunkId(3)]);
        assert_eq!((replicas.active().count(), replicas.check()), (0, Ok(())));
    }
}
