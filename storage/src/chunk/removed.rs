//! Replicas that the catalog has removed from this node, because the chunk was dropped or moved. They stay readable for
//! older snapshots until no such snapshot can be in use any more.

use std::time::{Duration, Instant};

use hypertide_proto::ids::{ChunkId, Csn};

use super::{Replica, Replicas};

/// The removal of a replica from the catalog.
#[derive(Clone, Copy, Debug)]
pub(super) struct Removed {
    /// The removal took effect at this snapshot or earlier.
    csn: Csn,
    /// Time at which this node learned of the removal, or started.
    since: Instant,
}

/// Availability of a replica on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The node has nothing of the chunk: no rows arrived yet, or it was deleted long ago.
    #[default]
    Absent,
    /// The replica is available at all snapshots.
    Here,
    /// The replica was removed; it is available only at snapshots before this one.
    Before(Csn),
}

impl Replica {
    pub(super) fn presence(&self) -> Presence {
        self.removed.map_or(Presence::Here, |removed| Presence::Before(removed.csn))
    }
}

impl Replicas {
    /// Returns the availability of a chunk's replica.
    pub(crate) fn presence(&self, chunk: ChunkId) -> Presence {
        self.chunks.get(&chunk).map_or(Presence::Absent, Replica::presence)
    }

    /// Records that the catalog has removed a replica as of a snapshot.
    pub(crate) fn set_removed(&mut self, chunk: ChunkId, csn: Csn, since: Instant) {
        let replica = self.chunks.get_or_create(chunk);
        replica.removed.get_or_insert(Removed { csn, since });
    }

    /// Cancels the removal, because the catalog is about to place the replica here again.
    pub(crate) fn take_back(&mut self, chunk: ChunkId) {
        if let Some(replica) = self.chunks.get_mut(&chunk) {
            replica.removed = None;
        }
    }

    /// Returns the removed replicas with the snapshots of their removal.
    pub(crate) fn removed(&self) -> Vec<(ChunkId, Csn)> {
        let removed = self.chunks.active();
        removed.filter_map(|(chunk, replica)| Some((*chunk, replica.removed?.csn))).collect()
    }

    /// Returns the removed replicas that can be deleted. Either the removal is at least `age` old and `held`, the
    /// oldest snapshot in use, is not older than it, or the replica is damaged and thus unreadable anyway.
    pub(crate) fn unneeded(&self, age: Duration, held: Csn, now: Instant) -> Vec<(ChunkId, Csn)> {
        let over = |replica: &Replica, removed: Removed| {
            let old = now.saturating_duration_since(removed.since) >= age;
            replica.wrong() || (old && removed.csn <= held)
        };
        let removed = self.chunks.active().filter_map(|(chunk, replica)| {
            let removed = replica.removed.filter(|removed| over(replica, *removed))?;
            Some((*chunk, removed.csn))
        });
        removed.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: ChunkId = ChunkId(1);
    /// The value of `held` if no snapshot is in use.
    const NONE: Csn = Csn(u64::MAX);

    #[test]
    fn a_removed_replica_is_kept_for_older_snapshots_and_reported_no_more() {
        let (mut replicas, now) = (Replicas::default(), Instant::now());
        assert_eq!(replicas.presence(CHUNK), Presence::Absent);
        replicas.restore(CHUNK, super::super::Stored::default());
        assert_eq!(replicas.presence(CHUNK), Presence::Here);
        replicas.set_removed(CHUNK, Csn(7), now);
        // A later notice of the same removal changes nothing.
        replicas.set_removed(CHUNK, Csn(9), now + Duration::from_secs(1));
        assert_eq!(replicas.presence(CHUNK), Presence::Before(Csn(7)));
        assert!(replicas.report(&[]).is_empty() && replicas.report(&[CHUNK]).is_empty());
        let age = Duration::from_secs(60);
        assert!(replicas.unneeded(age, NONE, now + age / 2).is_empty());
        assert_eq!(replicas.unneeded(age, NONE, now + age), [(CHUNK, Csn(7))]);
        assert!(replicas.unneeded(age, Csn(6), now + age).is_empty(), "a snapshot before is held");
        assert_eq!(replicas.unneeded(age, Csn(7), now + age), [(CHUNK, Csn(7))]);
        replicas.take_back(CHUNK);
        assert_eq!(replicas.presence(CHUNK), Presence::Here);
        assert_eq!(replicas.report(&[]).len(), 1);
        assert!(
            replicas.removed().is_empty() && replicas.unneeded(age, NONE, now + age).is_empty()
        );
    }

    #[test]
    fn nobody_needs_a_removed_replica_with_wrong_bytes() {
        let (mut replicas, now) = (Replicas::default(), Instant::now());
        replicas.mark_damaged(CHUNK, "wrong bytes");
        assert_eq!(replicas.damaged(), [CHUNK]);
        replicas.set_removed(CHUNK, Csn(7), now);
        assert!(replicas.damaged().is_empty(), "the catalog knows");
        assert_eq!(replicas.unneeded(Duration::from_secs(60), Csn(0), now), [(CHUNK, Csn(7))]);
    }
}
