//! Assigns each chunk of a scan to one data node that holds a replica; pure logic.
//!
//! - Every chunk is read from exactly one in-sync replica.
//! - All chunks of a bucket are read from one node if one holds them all. Groups that include the hash column then
//!   lie on one node each.
//! - The choice depends on the chunks alone and spreads them evenly, so equal statements read from the same nodes.
//! - An ordinary table has one chunk, so its reads are spread by session.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hypertide_meta::catalog::{Chunk, Rule, Table, TableKind};
use hypertide_proto::{
    ids::{ChunkId, Csn, NodeId},
    time::TimeRange,
};

/// Number of buckets or single chunks beyond which the first choice is even enough.
const EVENED_GROUPS_MAX: usize = 1024;

/// A chunk to be scanned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanChunk {
    /// Chunk id.
    pub id: ChunkId,
    /// Time slice; `None` for a reference table.
    pub time: Option<TimeRange>,
    /// Slice of the first hash dimension; `None` without such a dimension.
    pub(crate) bucket: Option<TimeRange>,
    /// Nodes that hold an in-sync replica.
    pub(crate) replicas: Vec<NodeId>,
    /// Number of committed rows, according to the catalog.
    pub rows: u64,
    /// Last commit, according to the catalog; 0 if there is none.
    pub last: Csn,
}

impl ScanChunk {
    /// Extracts from the catalog's chunk the parts that routing needs.
    pub fn new(table: &Table, chunk: &Chunk) -> Self {
        let bucket = match &table.kind {
            TableKind::Hypertable(hypertable) => hypertable
                .dimensions
                .iter()
                .position(|dimension| matches!(dimension.rule, Rule::Hash { .. }))
                .and_then(|at| chunk.slices.get(at).copied()),
            TableKind::Reference => None,
        };
        let time = match &table.kind {
            // The first dimension is time.
            TableKind::Hypertable(_) => chunk.slices.first().copied(),
            TableKind::Reference => None,
        };
        let replicas = chunk.in_sync.iter().map(|rid| rid.node).collect();
        let (rows, last) = (chunk.rows, chunk.last_csn);
        Self { id: chunk.id, time, bucket, replicas, rows, last }
    }

    /// Chooses the replica on a node, if there is one.
    pub fn read_at(&self, node: NodeId) -> Option<Fragment> {
        self.replicas.contains(&node).then(|| Fragment { node, chunks: vec![self.clone()] })
    }

    /// Returns the nodes that hold an in-sync replica.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied()
    }

    /// Chooses the replica for the session with this pid. Consecutive sessions take turns.
    pub fn read_by_session(&self, pid: i32, except: &BTreeSet<NodeId>) -> Option<Fragment> {
        let nodes = common_replicas(&[self], except);
        let turn = (pid.unsigned_abs() as usize).checked_rem(nodes.len())?;
        Some(Fragment { node: nodes.into_iter().nth(turn)?, chunks: vec![self.clone()] })
    }
}

/// Chunks of a scan that one data node reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    /// Data node.
    pub node: NodeId,
    /// Chunks, ordered by id.
    pub chunks: Vec<ScanChunk>,
}

/// Returns the chunks of all fragments.
pub(crate) fn chunks_read(fragments: &[Fragment]) -> impl Iterator<Item = &ScanChunk> {
    fragments.iter().flat_map(|fragment| &fragment.chunks)
}

/// Error for a chunk without an in-sync replica on an allowed node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable(pub ChunkId);

/// Chooses a replica for each chunk, excluding the nodes in `except`.
pub fn route(chunks: &[ScanChunk], except: &BTreeSet<NodeId>) -> Result<Vec<Fragment>, Unreadable> {
    let mut buckets: BTreeMap<Option<TimeRange>, Vec<&ScanChunk>> = BTreeMap::new();
    for chunk in chunks {
        buckets.entry(chunk.bucket).or_default().push(chunk);
    }
    let mut assignment = ReadAssignment::default();
    for (bucket, members) in &buckets {
        if bucket.is_none() || !assignment.add(members, except) {
            for chunk in members {
                assignment
                    .add(std::slice::from_ref(chunk), except)
                    .then_some(())
                    .ok_or(Unreadable(chunk.id))?;
            }
        }
    }
    if assignment.groups.len() <= EVENED_GROUPS_MAX {
        while assignment.relieve_busiest() {}
    }
    let mut load: BTreeMap<NodeId, Vec<ScanChunk>> = BTreeMap::new();
    for group in assignment.groups {
        load.entry(group.node).or_default().extend(group.chunks.iter().copied().cloned());
    }
    let fragment = |(node, mut chunks): (NodeId, Vec<ScanChunk>)| {
        chunks.sort_by_key(|chunk| chunk.id);
        Fragment { node, chunks }
    };
    Ok(load.into_iter().map(fragment).collect())
}

/// Returns the allowed nodes that hold all of these chunks.
fn common_replicas(chunks: &[&ScanChunk], except: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let allowed = |chunk: &ScanChunk| -> BTreeSet<NodeId> {
        chunk.replicas.iter().filter(|node| !except.contains(node)).copied().collect()
    };
    let sets = chunks.iter().map(|chunk| allowed(chunk));
    sets.reduce(|a, b| a.intersection(&b).copied().collect()).unwrap_or_default()
}

/// Groups of chunks with the nodes that read them.
#[derive(Default)]
struct ReadAssignment<'a> {
    groups: Vec<ReadGroup<'a>>,
    /// Number of chunks of each node that could read some.
    loads: BTreeMap<NodeId, usize>,
}

struct ReadGroup<'a> {
    chunks: &'a [&'a ScanChunk],
    replicas: BTreeSet<NodeId>,
    node: NodeId,
}

impl<'a> ReadAssignment<'a> {
    /// Gives a group to the node with the fewest chunks so far, the first of equals. Returns false if no node has all.
    fn add(&mut self, chunks: &'a [&'a ScanChunk], except: &BTreeSet<NodeId>) -> bool {
        let replicas = common_replicas(chunks, except);
        let Some(node) =
            replicas.iter().copied().min_by_key(|node| *self.loads.entry(*node).or_default())
        else {
            return false;
        };
        *self.loads.entry(node).or_default() += chunks.len();
        self.groups.push(ReadGroup { chunks, replicas, node });
        true
    }

    /// Passes groups along a chain of replicas, so that the busiest node and all those of the chain end below its load. Returns false
    /// if there is no such chain.
    #[expect(
        clippy::indexing_slicing,
        reason = "every replica has a load, and the positions are those of groups"
    )]
    fn relieve_busiest(&mut self) -> bool {
        let Some((&busiest, &most)) = self.loads.iter().max_by_key(|(_, load)| **load) else {
            return false;
        };
        // For each node that the search has reached, the group that it would get.
        let mut gets = BTreeMap::<NodeId, usize>::new();
        let mut open = VecDeque::from([(busiest, most)]);
        while let Some((mut node, load)) = open.pop_front() {
            if load < most {
                while let Some(at) = gets.remove(&node) {
                    let group = &mut self.groups[at];
                    *self.loads.entry(node).or_default() += group.chunks.len();
                    node = std::mem::replace(&mut group.node, node);
                    *self.loads.entry(node).or_default() -= group.chunks.len();
                }
                return true;
            }
            for (at, group) in self
                .groups
                .iter()
                .enumerate()
                .filter(|(_, own)| own.node == node && load - own.chunks.len() < most)
            {
                for next in group.replicas.iter().filter(|next| **next != busiest) {
                    gets.entry(*next).or_insert_with(|| {
                        open.push_back((*next, self.loads[next] + group.chunks.len()));
                        at
                    });
                }
            }
        }
        false
    }
}

/// Returns true if every value of the hash column is read from one node only.
pub fn buckets_apart(fragments: &[Fragment]) -> bool {
    let mut slices: Vec<(TimeRange, NodeId)> = Vec::new();
    for fragment in fragments {
        for chunk in &fragment.chunks {
            let Some(bucket) = chunk.bucket else { return false };
            slices.push((bucket, fragment.node));
        }
    }
    slices.sort();
    slices.dedup();
    // Slices are sorted by start, so the furthest end so far shows whether a slice overlaps another
    // node's.
    let mut reach: BTreeMap<NodeId, i64> = BTreeMap::new();
    for (slice, node) in slices {
        if reach.iter().any(|(other, end)| *other != node && *end > slice.start()) {
            return false;
        }
        let end = reach.entry(node).or_insert(i64::MIN);
        *end = slice.end().max(*end);
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sessions_take_turns_on_the_allowed_replicas() {
        let nodes = |except: &[u64]| {
            let except = except.iter().copied().map(NodeId).collect();
            [3, 4, 5].map(|pid| {
                chunk(1, None, &[7, 2, 4]).read_by_session(pid, &except).map(|own| own.node.0)
            })
        };
        assert_eq!(nodes(&[]), [2, 4, 7].map(Some));
        assert_eq!(nodes(&[4]), [7, 2, 7].map(Some));
        assert_eq!(nodes(&[2, 4, 7]), [None; 3]);
    }

    fn chunk(id: u64, bucket: Option<(i64, i64)>, replicas: &[u64]) -> ScanChunk {
        ScanChunk {
            id: ChunkId(id),
            time: None,
            bucket: bucket.and_then(|(start, end)| TimeRange::new(start, end)),
            replicas: replicas.iter().map(|node| NodeId(*node)).collect(),
            rows: 1,
            last: Csn(0),
        }
    }

    fn chunks() -> impl Strategy<Value = Vec<ScanChunk>> {
        let one = (0..4i64, prop::collection::btree_set(1..5u64, 1..4));
        prop::collection::vec(one, 0..20).prop_map(|list| {
            let number = list.into_iter().enumerate();
            number
                .map(|(id, (bucket, nodes))| {
                    let nodes: Vec<u64> = nodes.into_iter().collect();
                    chunk(id as u64, Some((bucket * 10, bucket * 10 + 10)), &nodes)
                })
                .collect()
        })
    }

    proptest! {
        #[test]
        fn every_chunk_is_read_once_from_a_replica(chunks in chunks()) {
            let fragments = route(&chunks, &BTreeSet::new()).expect("each has a replica");
            let mut read: Vec<ChunkId> = Vec::new();
            for fragment in &fragments {
                for chunk in &fragment.chunks {
                    prop_assert!(chunk.replicas.contains(&fragment.node));
                    read.push(chunk.id);
                }
            }
            read.sort();
            prop_assert_eq!(read, chunks.iter().map(|chunk| chunk.id).collect::<Vec<_>>());
        }

        #[test]
        fn buckets_with_a_common_node_are_read_from_one(chunks in chunks()) {
            let mut chunks = chunks;
            for chunk in &mut chunks {
                chunk.replicas.push(NodeId(9));
            }
            let fragments = route(&chunks, &BTreeSet::new()).expect("each has a replica");
            prop_assert!(buckets_apart(&fragments));
        }

        #[test]
        fn nodes_left_out_read_nothing(chunks in chunks()) {
            let except = BTreeSet::from([NodeId(1)]);
            match route(&chunks, &except) {
                Ok(fragments) => prop_assert!(fragments.iter().all(|f| f.node != NodeId(1))),
                Err(Unreadable(id)) => {
                    let chunk = chunks.iter().find(|chunk| chunk.id == id).expect("it is known");
                    prop_assert_eq!(&chunk.replicas, &vec![NodeId(1)]);
                }
            }
        }
    }

    #[test]
    fn buckets_are_spread() {
        let all = [1, 2, 3];
        let chunks: Vec<_> =
            (0..3).map(|i| chunk(i, Some((i as i64 * 10, i as i64 * 10 + 10)), &all)).collect();
        let fragments = route(&chunks, &BTreeSet::new()).expect("each has a replica");
        assert_eq!(fragments.len(), 3);
        assert!(buckets_apart(&fragments));
    }

    #[test]
    fn each_node_of_a_ring_reads_one_bucket_whatever_the_order_of_names() {
        for count in 2..30 {
            let mut ring = Vec::from_iter(1..=count);
            ring.sort_by_key(u64::to_string);
            let chunks = (0..ring.len()).map(|at| {
                chunk(
                    at as u64,
                    Some((at as i64, at as i64 + 1)),
                    &[ring[at], ring[(at + 1) % ring.len()]],
                )
            });
            assert_eq!(route(&Vec::from_iter(chunks), &BTreeSet::new()).unwrap().len(), ring.len());
        }
    }

    #[test]
    fn one_bucket_on_two_nodes_is_seen() {
        let chunks = [chunk(1, Some((0, 10)), &[1]), chunk(2, Some((0, 10)), &[2])];
        let fragments = route(&chunks, &BTreeSet::new()).expect("each has a replica");
        assert!(!buckets_apart(&fragments));
        // After a change of the number of partitions, new slices may overlap older ones of another
        // width.
        let chunks = [chunk(1, Some((0, 20)), &[1]), chunk(2, Some((10, 20)), &[2])];
        let fragments = route(&chunks, &BTreeSet::new()).expect("each has a replica");
        assert!(!buckets_apart(&fragments));
        let chunks = [chunk(1, None, &[1]), chunk(2, None, &[2])];
        let fragments = route(&chunks, &BTreeSet::new()).expect("each has a replica");
        assert!(!buckets_apart(&fragments));
    }
}
