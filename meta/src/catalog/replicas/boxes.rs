//! Lookup of the chunk that contains a point, and creation of missing chunks.
//!
//! Both use the lower corners of the chunks' boxes, ordered by table, start of the time slice, and start of the first
//! hash slice. Time slices of one table are equal or disjoint, so the last corner that starts at or before a point
//! determines the only time slice that can contain it. With one hash dimension, the same holds for the hash slices
//! within that time slice.

use hypertide_proto::{
    ids::{ChunkId, Csn, Epoch, Generation, NodeId, Rid, TableId},
    time::TimeRange,
};

use crate::catalog::{
    Catalog, Chunk, ChunkState, DataNode, DiskState, Outcome, Reject, RowKey, Table, TableKind,
    apply::Step, index::Corner, nodes::block::is_open_to,
};
use crate::placement::{self, Candidate};

/// The smallest and the largest chunk id, as bounds of a range of corners that start at the same place.
const CHUNK_MIN: ChunkId = ChunkId(0);
const CHUNK_MAX: ChunkId = ChunkId(u64::MAX);

impl Catalog {
    /// Returns the open chunk that contains a point: the time value, then one hash value per hash dimension.
    #[must_use]
    pub fn chunk_at(&self, table: TableId, point: &[i64]) -> Option<&Chunk> {
        self.boxes_at(table, point).find(|chunk| chunk.state == ChunkState::Open)
    }

    /// Returns all chunks that contain a point, of every generation and state.
    pub fn chunks_at<'a>(
        &'a self,
        table: TableId,
        point: &[i64],
    ) -> impl Iterator<Item = &'a Chunk> {
        self.boxes_at(table, point)
    }

    /// Returns the earlier generations of a chunk that can get new keys after a snapshot, as it has them. Returns `None` if the
    /// chunk is gone, or if the snapshot lacks one of its earlier generations or has it as open.
    pub fn sealing_before<'a>(&self, chunk: ChunkId, snapshot: &'a Self) -> Option<Vec<&'a Chunk>> {
        let chunk = self.chunk(chunk)?;
        let is_earlier =
            |other: &&Chunk| other.slices == chunk.slices && other.generation < chunk.generation;
        let mut sealing = Vec::new();
        for earlier in self.chunks_overlapping(chunk.table, &chunk.time()).filter(is_earlier) {
            let seen = snapshot.chunk(earlier.id)?;
            match seen.state {
                ChunkState::Open => return None,
                ChunkState::Sealing => sealing.push(seen),
                ChunkState::Sealed | ChunkState::Damaged => {}
            }
        }
        Some(sealing)
    }

    /// Returns the chunks of a table whose time slice overlaps `range`, ordered by time. The chunk of a reference table
    /// covers all of time.
    pub fn chunks_overlapping(
        &self,
        table: TableId,
        range: &TimeRange,
    ) -> impl DoubleEndedIterator<Item = &Chunk> {
        let first = self.time_slice_at(table, range.start()).unwrap_or(*range).start();
        let corners = self
            .index
            .corners
            .range((table, first, i64::MIN, CHUNK_MIN)..(table, range.end(), i64::MIN, CHUNK_MIN));
        corners.filter_map(|corner| self.at(corner))
    }

    /// Returns the open chunk of each point, creating those that are missing.
    pub(crate) fn ensure_chunks(
        &mut self,
        table: TableId,
        points: &[Vec<i64>],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let row = self.existing(table)?;
        let arity = row.arity();
        if let Some(point) = points.iter().find(|point| point.len() != arity) {
            return Err(Reject::InvalidDimension(format!(
                "table \"{}\" has {arity} dimensions, but a point has {} coordinates",
                row.name,
                point.len()
            )));
        }
        let missing = points.iter().any(|point| self.chunk_at(table, point).is_none());
        if missing && self.candidates(row).is_empty() {
            return Err(self.no_candidate(row));
        }
        let ensure = |point: &Vec<i64>| match self.chunk_at(table, point) {
            Some(chunk) => chunk.clone(),
            None => self.make_chunk(table, point, step),
        };
        Ok(Outcome::Chunks(points.iter().map(ensure).collect()))
    }

    /// Returns the reason why no node can hold a new chunk of the table.
    fn no_candidate(&self, table: &Table) -> Reject {
        let name = &table.name;
        let full = |node: &&DataNode| node.disk_state == DiskState::Full && node.serves();
        let attached = |node: &&DataNode| {
            table.hypertable().is_none_or(|made| made.data_nodes.contains(&node.id()))
        };
        let full = self.data_nodes.values().filter(full).filter(attached);
        let full: Vec<&str> = full.map(|node| node.name.as_str()).collect();
        if full.is_empty() {
            let message = format!(
                "insufficient number of data nodes for table \"{name}\": none accepts new chunks"
            );
            return Reject::NoDataNodes(message);
        }
        let nodes = full.join(", ");
        Reject::DisksFull(format!(
            "no disk space for a new chunk of table \"{name}\" on data node {nodes}"
        ))
    }

    /// Creates a chunk for a point that no open chunk contains. The table must exist and have a candidate node.
    fn make_chunk(&mut self, table: TableId, point: &[i64], step: &mut Step) -> Chunk {
        let row = self.tables.get(&table).expect("the table was looked up before");
        let (slices, generation) = self.slices_for(row, point);
        let in_sync = self.place(row, point.get(1).copied());
        self.counters.chunk = self.counters.chunk.next();
        let id = self.counters.chunk;
        let chunk = Chunk {
            id,
            table,
            name: self.next_chunk_name(table, id, step),
            slices,
            generation,
            state: ChunkState::Open,
            epoch: Epoch(0),
            in_sync,
            joining: Vec::new(),
            left: Vec::new(),
            last_csn: Csn(0),
            chain: 0,
            rows: 0,
            created_ms: step.at_ms,
            compressed: None,
            asked: None,
            lost: Vec::new(),
            pin: None,
            erased: Default::default(),
        };
        self.put_chunk(chunk.clone(), step);
        chunk
    }

    /// Returns the name of the table's next chunk. The counter is incremented in place, because cloning the row would
    /// copy thousands of buckets.
    pub(crate) fn next_chunk_name(
        &mut self,
        table: TableId,
        chunk: ChunkId,
        step: &mut Step,
    ) -> String {
        match self.tables.get_mut(&table).map(|row| &mut row.kind) {
            Some(TableKind::Hypertable(made)) => {
                let number = made.next_chunk;
                made.next_chunk += 1;
                step.changes.touch(RowKey::Table(table));
                format!("{}_{number}_chunk", made.chunk_prefix)
            }
            _ => format!("_ref_{}_{}_chunk", table.0, chunk.0),
        }
    }

    /// Returns the box of a new chunk that contains `point`. If a closed chunk covers the point, it is that chunk's box
    /// in the next generation; otherwise the product of the dimensions' slices, cut so that it overlaps no existing
    /// box.
    pub(crate) fn slices_for(&self, table: &Table, point: &[i64]) -> (Vec<TimeRange>, Generation) {
        if let Some(closed) = self.boxes_at(table.id, point).max_by_key(|chunk| chunk.generation) {
            return (closed.slices.clone(), closed.generation.next());
        }
        let dimensions = table.hypertable().map_or(&[][..], |made| &made.dimensions);
        let wanted = dimensions.iter().zip(point).map(|(dimension, at)| dimension.slice(*at));
        let mut slices: Vec<TimeRange> = wanted.collect();
        if let (Some(time), Some(at)) = (slices.first_mut(), point.first()) {
            *time = self.cut_time(table.id, *time, *at);
        }
        self.cut_hashes(table.id, &mut slices, point);
        (slices, Generation(1))
    }

    /// Returns the existing time slice that contains the point, or else the wanted slice without the parts that its
    /// neighbours cover.
    fn cut_time(&self, table: TableId, wanted: TimeRange, at: i64) -> TimeRange {
        if let Some(slice) = self.time_slice_at(table, at) {
            return slice;
        }
        let corners = &self.index.corners;
        let before = corners.range(..=(table, at, i64::MAX, CHUNK_MAX)).next_back();
        let before = before.filter(|corner| corner.0 == table).and_then(|corner| self.at(corner));
        let after = corners.range((table, at, i64::MAX, CHUNK_MAX)..).next();
        let after = after.filter(|corner| corner.0 == table);
        let start = before.map_or(wanted.start(), |chunk| wanted.start().max(chunk.time().end()));
        let end = after.map_or(wanted.end(), |corner| wanted.end().min(corner.1));
        TimeRange::new(start, end).expect("a cut slice still holds its point")
    }

    /// Cuts the hash slices so that the box overlaps no other box of its time slice. Every overlapping box misses the
    /// point in at least one hash dimension, and the cut is made there.
    fn cut_hashes(&self, table: TableId, slices: &mut [TimeRange], point: &[i64]) {
        let Some(start) = slices.first().map(TimeRange::start) else { return };
        let all = (table, start, i64::MIN, CHUNK_MIN)..=(table, start, i64::MAX, CHUNK_MAX);
        for other in self.index.corners.range(all).filter_map(|corner| self.at(corner)) {
            if !slices.iter().zip(&other.slices).all(|(one, two)| one.overlaps(two)) {
                continue;
            }
            let mut sides = slices.iter_mut().zip(&other.slices).zip(point);
            if let Some(((slice, theirs), at)) = sides.find(|((_, two), at)| !two.contains(**at)) {
                let (start, end) = if theirs.end() <= *at {
                    (theirs.end(), slice.end())
                } else {
                    (slice.start(), theirs.start())
                };
                *slice = TimeRange::new(start, end).expect("a cut slice still holds its point");
            }
        }
    }

    /// Chooses the replicas of a new chunk at this hash of the placing dimension.
    pub(crate) fn place(&self, table: &Table, hash: Option<i64>) -> Vec<Rid> {
        let candidates = self.candidates(table);
        let count = table.hypertable().map_or(table.copies, |made| Some(made.replication_factor));
        let nodes = match count {
            Some(count) => placement::choose(
                &self.preferred_nodes(table, hash),
                &candidates,
                count.into(),
                &[],
                &self.all_zones(),
            ),
            None => candidates.iter().map(|candidate| candidate.node).collect(),
        };
        nodes.iter().filter_map(|id| self.data_nodes.get(id)).map(|node| node.rid).collect()
    }

    /// Returns the nodes on which a chunk at this hash should lie. Reference tables share the oldest nodes, so that their
    /// transactions and joins need no others.
    pub(crate) fn preferred_nodes(&self, table: &Table, hash: Option<i64>) -> Vec<NodeId> {
        match &table.kind {
            TableKind::Hypertable(made) => made.bucket_nodes(hash).to_vec(),
            TableKind::Reference if table.copies.is_none() => Vec::new(),
            TableKind::Reference => {
                self.data_nodes().filter(|node| node.is_open()).map(DataNode::id).collect()
            }
        }
    }

    /// Returns the nodes that may hold a new chunk of the table, ordered by name. Nodes with a slow disk are used only if
    /// the others are too few for all replicas.
    fn candidates(&self, table: &Table) -> Vec<Candidate> {
        let open = |node: &&DataNode| match &table.kind {
            // A node that accepts no new chunks of hypertables still has old ones to join with.
            TableKind::Reference => node.serves(),
            TableKind::Hypertable(made) => is_open_to(made, node),
        };
        let nodes = |state| {
            let nodes = self.data_nodes.values().filter(open);
            nodes.filter(move |node| node.disk_state == state).collect::<Vec<&DataNode>>()
        };
        let mut usable = nodes(DiskState::Ready);
        let lacking = match table.hypertable() {
            Some(made) => usize::from(made.replication_factor).saturating_sub(usable.len()),
            None if usable.is_empty() => usize::MAX,
            None => 0,
        };
        usable.extend(nodes(DiskState::Slow).into_iter().take(lacking));
        usable.sort_by(|one, other| one.name.cmp(&other.name));
        let replicas =
            |node: NodeId| self.index.replicas.get(&(table.id, node)).copied().unwrap_or(0);
        let candidate =
            |node: &DataNode| Candidate { node: node.id(), replicas: replicas(node.id()) };
        usable.into_iter().map(candidate).collect()
    }

    /// Returns the chunks, open or closed, whose box contains the point.
    fn boxes_at<'a, 'p>(
        &'a self,
        table: TableId,
        point: &'p [i64],
    ) -> impl Iterator<Item = &'a Chunk> + use<'a, 'p> {
        let placing = point.get(1).copied().unwrap_or(i64::MIN);
        let slice = point.first().map_or(Some(TimeRange::ALL), |at| self.time_slice_at(table, *at));
        let corners = slice.into_iter().flat_map(move |slice| {
            let start = slice.start();
            let range = (table, start, i64::MIN, CHUNK_MIN)..=(table, start, placing, CHUNK_MAX);
            self.index.corners.range(range).rev()
        });
        // With at most one hash dimension, the first box in reverse order that misses the point ends the search.
        let one_way = point.len() <= 2;
        let chunks = corners.filter_map(|corner| self.at(corner));
        let near = chunks.take_while(move |chunk| !one_way || chunk.holds(point));
        near.filter(move |chunk| chunk.holds(point))
    }

    /// Returns the existing time slice of the table's chunks that contains `at`.
    fn time_slice_at(&self, table: TableId, at: i64) -> Option<TimeRange> {
        let last = self.index.corners.range(..=(table, at, i64::MAX, CHUNK_MAX)).next_back()?;
        let chunk = self.at(last).filter(|chunk| chunk.table == table)?;
        Some(chunk.time()).filter(|slice| slice.contains(at))
    }

    fn at(&self, corner: &Corner) -> Option<&Chunk> {
        self.chunks.get(&corner.3)
    }
}
