//! Chunks and their replicas.

use std::fmt;

use hypertide_proto::{
    ids::{ChunkId, Csn, Epoch, Generation, NodeId, Rid, TableId},
    time::TimeRange,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Asked, Catalog, ChunkPin, Compressed, Loss, Outcome, RangeLog, Reject, apply::Step,
    index::Corner,
};

/// A chunk: the product of one slice per dimension, and the unit of placement and replication.
///
/// - `in_sync` is not empty unless the chunk is [`ChunkState::Damaged`].
/// - A node occurs at most once in `in_sync` and `joining` together, at most once in `left`, and never in both
///   `in_sync` and `left`.
/// - Replicas joined and left at a commit that the chunk has.
/// - Open chunks of one table do not overlap. Closed chunks do not either, unless their boxes are equal and their
///   generations differ.
/// - Time slices of one table are equal or disjoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Chunk {
    /// Id; never reused.
    pub id: ChunkId,
    /// The table.
    pub table: TableId,
    /// Name, such as `_dist_hyper_1_1_chunk`.
    pub name: String,
    /// One slice per dimension, in the order of the dimensions. Empty for a reference table.
    pub slices: Vec<TimeRange>,
    /// Number of this chunk among those with the same box.
    pub generation: Generation,
    /// Open, sealing, sealed or damaged.
    pub state: ChunkState,
    /// Fencing number, incremented when a replica is removed or starts to join.
    pub epoch: Epoch,
    /// Replicas whose acknowledgement every commit needs.
    pub in_sync: Vec<Rid>,
    /// Replicas that are catching up. Every commit needs their acknowledgement, too.
    pub joining: Vec<Joiner>,
    /// Replicas that left the in-sync set, each with the chunk's last commit at that time. For a damaged chunk also
    /// replicas that lost some of its commits, with the last one that they hold.
    pub left: Vec<(Rid, Csn)>,
    /// CSN of the last commit.
    pub last_csn: Csn,
    /// Running hash over the commits; see [`hypertide_proto::decision::chain_after`].
    pub chain: u128,
    /// Number of rows committed.
    pub rows: u64,
    /// Time of creation: milliseconds since the Unix epoch, by the leader's clock.
    pub created_ms: u64,
    /// Result of the last compression; `None` if the chunk was never compressed, or was decompressed since.
    pub compressed: Option<Compressed>,
    /// The last request to compress or decompress the chunk, if there was one.
    pub asked: Option<Asked>,
    /// Commits that an operator accepted as lost. A replica that holds one of them has diverged and cannot be used.
    pub lost: Vec<Loss>,
    /// The reason why the chunk does not follow its bucket; `None` if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin: Option<ChunkPin>,
    /// Times of deleted rows that a continuous aggregate of the table has not folded yet.
    #[serde(default, skip_serializing_if = "RangeLog::is_empty")]
    pub erased: RangeLog<8>,
}

/// A replica that is catching up. Every commit since its start needs its acknowledgement, so once it has all commits up
/// to `csn`, it has everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Joiner {
    /// The replica.
    pub rid: Rid,
    /// The chunk's last commit when the join started.
    pub csn: Csn,
    /// The chunk's running hash at that commit.
    pub chain: u128,
}

/// A position in a chunk's commits, up to which a replica proves to hold everything durably.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Held {
    /// The chunk.
    pub chunk: ChunkId,
    /// The last commit held.
    pub csn: Csn,
    /// The running hash up to that commit, as the replica computed it.
    pub chain: u128,
}

/// The state of a chunk, which determines the writes that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ChunkState {
    /// The chunk accepts rows.
    Open,
    /// The chunk accepts no new rows, only deletes.
    Sealed,
    /// The last disk with all commits is gone. The chunk cannot be read until an operator accepts the loss.
    Damaged,
    /// The chunk is sealed, but still accepts the rows of keyed parts, which cannot move to the next generation. So writers of
    /// later generations must reserve their keys here, too.
    Sealing,
}

impl ChunkState {
    /// Returns true if a chunk in this state accepts a part with this number of new rows.
    #[must_use]
    pub const fn accepts_part(self, is_keyed: bool, rows: u64) -> bool {
        match self {
            Self::Open => true,
            Self::Sealing => is_keyed,
            Self::Sealed => is_keyed && rows == 0,
            Self::Damaged => false,
        }
    }
}

impl Chunk {
    /// Returns the time slice; all of time for the chunk of a reference table.
    #[must_use]
    pub fn time(&self) -> TimeRange {
        self.slices.first().copied().unwrap_or(TimeRange::ALL)
    }

    /// Returns the slice of the first hash dimension; all hashes if there is none.
    pub(crate) fn placing(&self) -> TimeRange {
        self.slices.get(1).copied().unwrap_or(TimeRange::ALL)
    }

    /// Returns true if the box contains the point. The point must have one coordinate per slice.
    #[must_use]
    pub fn holds(&self, point: &[i64]) -> bool {
        self.slices.len() == point.len()
            && self.slices.iter().zip(point).all(|(slice, at)| slice.contains(*at))
    }

    /// Returns the in-sync and the joining replicas.
    pub fn members(&self) -> impl Iterator<Item = Rid> {
        self.in_sync.iter().copied().chain(self.joining.iter().map(|joiner| joiner.rid))
    }

    /// Returns the replicas whose acknowledgement a commit needs: all members, because a joining replica may miss no
    /// commit.
    pub fn write_set(&self) -> impl Iterator<Item = Rid> {
        let members = self.members();
        #[cfg(feature = "bug_ignore_joining")]
        let members = members.filter(|rid| {
            !hypertide_proto::planted::shown("bug_ignore_joining") || self.in_sync.contains(rid)
        });
        members
    }

    /// Returns replicas that left and have missed no commit since. Any of them can replace the last in-sync disk.
    pub fn complete_left(&self) -> impl Iterator<Item = Rid> {
        let complete = self.left.iter().filter(|(_, csn)| *csn == self.last_csn);
        complete.map(|(rid, _)| *rid)
    }

    /// Returns true if the chunk is compressed and rows were committed since.
    #[must_use]
    pub fn partially_compressed(&self) -> bool {
        self.compressed.is_some_and(|compressed| compressed.csn < self.last_csn)
    }

    /// Returns the nodes of the members.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.members().map(|rid| rid.node)
    }

    /// Returns the lower corner of the chunk's box, its key in the index.
    pub(crate) fn corner(&self) -> Corner {
        (self.table, self.time().start(), self.placing().start(), self.id)
    }
}

impl fmt::Display for ChunkState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Sealing => "sealing",
            Self::Sealed => "sealed",
            Self::Damaged => "damaged",
        })
    }
}

impl fmt::Display for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, table, name, generation, state, epoch, .. } = self;
        write!(f, "chunk {id} {table} {name} {generation} {state} {epoch}")?;
        self.slices.iter().try_for_each(|slice| write!(f, " {slice}"))?;
        write!(f, " in_sync={}", crate::catalog::display::list(&self.in_sync))?;
        self.joining.iter().try_for_each(|at| write!(f, " joining={}@{}", at.rid, at.csn))?;
        self.left.iter().try_for_each(|(rid, csn)| write!(f, " left={rid}@{csn}"))?;
        write!(f, " last={} rows={}", self.last_csn, self.rows)?;
        self.lost.iter().try_for_each(|loss| write!(f, " lost={loss}"))?;
        self.erased.entries().iter().try_for_each(|(at, csn)| write!(f, " erased={at}@{csn}"))?;
        self.pin.iter().try_for_each(|pin| write!(f, " {pin}"))?;
        self.asked.iter().try_for_each(|asked| write!(f, " {asked}"))?;
        self.compressed.iter().try_for_each(|compressed| write!(f, " {compressed}"))
    }
}

impl Catalog {
    /// Drops chunks of a table. Chunks that do not exist or belong to another table are ignored, so repeating the
    /// command after a lost answer drops nothing more.
    pub(crate) fn drop_chunks(
        &mut self,
        table: TableId,
        chunks: &[ChunkId],
        force: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.existing(table)?;
        let of_table = |id: &ChunkId| self.chunk(*id).is_some_and(|chunk| chunk.table == table);
        let mut dropped: Vec<ChunkId> = chunks.iter().copied().filter(of_table).collect();
        dropped.sort_unstable();
        dropped.dedup();
        self.check_droppable(&dropped, force)?;
        self.remove_keeping_history(table, &dropped, step);
        Ok(Outcome::Dropped(dropped))
    }

    /// Refuses if one of these chunks of a table no longer exists.
    pub(crate) fn require_chunks(
        &self,
        table: TableId,
        chunks: &[ChunkId],
    ) -> Result<Outcome, Reject> {
        let table = self.existing(table)?;
        match chunks.iter().all(|id| self.chunk(*id).is_some()) {
            true => Ok(Outcome::Done),
            false => Err(Reject::ChangedConcurrently(table.name.clone())),
        }
    }

    pub(crate) fn remove_chunks(&mut self, ids: &[ChunkId], step: &mut Step) {
        ids.iter().for_each(|id| self.remove_chunk(*id, step));
    }
}
