//! Replicas that come from an archive, and the first catalog of a restored cluster, all of whose chunks wait for one.

use std::collections::BTreeSet;

use hypertide_proto::ids::{ChunkId, Csn, DiskId, Incarnation, NodeId, Rid, TableId};

use super::{Archive, ArchivePhase, ArchiveSettings, Line};
use crate::catalog::{
    Catalog, Chunk, ChunkState, DataNode, Health, Held, Job, Reject, RowKey, apply::Step,
    index::Index,
};

/// The choices for a restored cluster.
#[derive(Clone, Debug)]
pub struct RestoreTerms {
    /// The location of the archive for its nodes.
    pub location: String,
    /// Number of its data nodes, which are named `d1`, `d2` and so on.
    pub data_nodes: u16,
    /// The tables whose rows are fetched; all if empty.
    pub tables: BTreeSet<TableId>,
    /// The clock: milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl Catalog {
    /// Returns true if the archive can give a chunk a replica with all its commits.
    #[must_use]
    pub fn can_fetch(&self, chunk: &Chunk) -> bool {
        self.current_line(chunk.id).is_some_and(|line| chunk.last_csn <= line.end.csn)
    }

    /// Returns true if only an operator can make a chunk readable again.
    #[must_use]
    pub fn is_lost(&self, chunk: &Chunk) -> bool {
        chunk.state == ChunkState::Damaged && !self.can_fetch(chunk)
    }

    /// Takes a replica with all commits into the in-sync set. A shorter one of a damaged chunk waits for an operator.
    pub(super) fn take_fetched(
        &mut self,
        rid: Rid,
        held: &Held,
        step: &mut Step,
    ) -> Result<(), Reject> {
        self.current_node(rid)?;
        let mut chunk = self.existing_chunk(held.chunk)?.clone();
        if chunk.state != ChunkState::Damaged {
            return self.return_replicas(rid, &[*held], step).map(drop);
        }
        chunk.left.retain(|(other, _)| *other != rid);
        self.put_chunk(chunk, step);
        self.salvage_replica(rid, held, step);
        let chunk = self.chunk(held.chunk).expect("it was just written");
        if chunk.state == ChunkState::Sealed {
            let is_later =
                |other: &Chunk| other.slices == chunk.slices && other.generation > chunk.generation;
            if !self.chunks_overlapping(chunk.table, &chunk.time()).any(is_later) {
                self.put_chunk(Chunk { state: ChunkState::Open, ..chunk.clone() }, step);
            }
            self.forget_source_line(held.chunk, step);
        }
        Ok(())
    }

    /// Notes that a restore no longer needs a chunk. The last one ends it.
    pub(super) fn forget_source_line(&mut self, chunk: ChunkId, step: &mut Step) {
        let Some(source) =
            self.archive().filter(|own| own.phase == ArchivePhase::Restoring).map(|own| own.id)
        else {
            return;
        };
        if let Some(id) = self.current_line(chunk).map(|line| line.id) {
            self.lines.remove(&(chunk, id));
            step.changes.touch(RowKey::Line(chunk, id));
        }
        if self.lines.is_empty() {
            self.forget_archive(source, step);
        }
    }

    /// Turns the catalog at a log index into the first one of a new cluster. `newest` is the last catalog of the archive.
    ///
    /// Jobs are paused, since a retention policy would drop what was just restored. The first superuser gets the password of the new
    /// cluster.
    pub fn into_restored(
        mut self,
        index: u64,
        newest: &Self,
        terms: &RestoreTerms,
    ) -> Result<Self, String> {
        let step = &mut self.local_step();
        self.archives.clear();
        self.end_sessions(step);
        let empty = Vec::from_iter(
            self.chunks.values().filter(|own| own.last_csn == Csn(0)).map(|own| own.id),
        );
        self.remove_chunks(&empty, step);
        (self.lines, self.dropped_chunks, self.tierings, self.tails, self.orders) =
            Default::default();
        for (id, chunk) in self.chunks.clone() {
            if terms.tables.is_empty() || terms.tables.contains(&chunk.table) {
                let missing = || {
                    format!(
                        "the archive lacks rows that chunk {} had at log index {index}",
                        chunk.name
                    )
                };
                self.put_line(
                    Line { retired: None, ..*newest.line_at(&chunk, index).ok_or_else(missing)? },
                    step,
                );
            }
            let (in_sync, joining, left, pin) = Default::default();
            self.chunks.insert(
                id,
                Chunk { state: ChunkState::Damaged, in_sync, joining, left, pin, ..chunk },
            );
        }
        if !self.lines.is_empty() {
            let settings =
                ArchiveSettings { location: terms.location.clone(), ..ArchiveSettings::default() };
            self.archives.insert(
                0,
                Archive { settings, phase: ArchivePhase::Restoring, ..Archive::default() },
            );
        }
        self.counters.time_ms = self.time_ms().max(terms.now_ms);
        self.counters.first_password = false;
        for (id, mut job) in self.jobs.clone() {
            job.schedule.options.is_paused = true;
            self.jobs.insert(id, Job { claim: None, ..job });
        }
        self.replace_data_nodes(terms.data_nodes);
        self.index = Index::of(&self);
        self.check().map_err(|broken| format!("the archived catalog is inconsistent: {broken}"))?;
        Ok(self)
    }

    /// Removes the access nodes with their transactions, locks and temporary tables, and the certificates of the old cluster.
    fn end_sessions(&mut self, step: &mut Step) {
        for id in self.access_nodes.clone().keys() {
            self.end_trials_of(*id, step);
        }
        self.close_temp_schemas(|_, _| true, step);
        (
            self.access_nodes,
            self.ended,
            self.decided,
            self.locks,
            self.tokens,
            self.revoked,
            self.cutoffs,
        ) = Default::default();
        let counters = &mut self.counters;
        (counters.clocks, counters.reserved, counters.silent, counters.silence_ends) =
            Default::default();
    }

    /// Spreads all hypertables over nodes without an address. A new disk takes the place of the one with its name.
    fn replace_data_nodes(&mut self, count: u16) {
        let nodes = Vec::from_iter((1..=u64::from(count)).map(NodeId));
        let awaited = |node: &NodeId| {
            let disk = (
                Rid { node: *node, incarnation: Incarnation(1) },
                DiskId(u128::from(node.0).to_be_bytes()),
            );
            (
                *node,
                DataNode {
                    health: Health::Down,
                    ..DataNode::new(disk, format!("d{}", node.0), self.time_ms())
                },
            )
        };
        self.data_nodes = nodes.iter().map(awaited).collect();
        self.counters.node = NodeId(count.into());
        for (id, mut table) in self.tables.clone() {
            let Some(made) = table.hypertable_mut() else { continue };
            made.data_nodes.clone_from(&nodes);
            made.min_in_sync = made.min_in_sync.min(count);
            made.blocked.clear();
            self.tables.insert(id, self.rebucket(&table));
        }
    }
}
