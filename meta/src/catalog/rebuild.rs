//! Rebuilds the catalog from the directories of the data nodes when the access nodes have lost their majority for good.
//!
//! For each chunk, the replicas with the most commits become the in-sync set, since an in-sync replica never lacks a
//! commit. The others count as having left, and catch up later. All boots of the lost access nodes are fenced, so
//! transactions that are still pending on data nodes are rolled back.
//!
//! The directory of a remaining access node adds more: newer definitions, decisions, the dropped chunks, and the write
//! ids.

mod dropped_chunks;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use hypertide_proto::{
    decision::Decision,
    ids::{AccessId, Boot, ChunkId, Csn, DiskId, Epoch, Rid},
    time::TimeRange,
};

use super::{
    Asked, Catalog, Chunk, ChunkOrigin, ChunkState, Compressed, DataNode, Table, TableKind, Tail,
    index::Index,
};

/// Safety margins for boot numbers, chunk ids and log entries that the lost access nodes may have assigned without a
/// trace in the remaining directories.
const BOOTS_UNSEEN: u64 = 1_000;
const CHUNKS_UNSEEN: u64 = 1_000;
const ENTRIES_UNSEEN: u64 = 1_000_000;

/// The data found in the directory of a data node.
#[derive(Clone, Debug)]
pub struct NodeRemains {
    /// The node and the incarnation of its disk.
    pub rid: Rid,
    /// Its name.
    pub name: String,
    /// Its disk.
    pub disk: DiskId,
    /// Copy of [`Catalog::definitions`], with the log index at which it was made.
    pub definitions: Option<(u64, Vec<u8>)>,
    /// Its replicas.
    pub chunks: Vec<ReplicaRemains>,
}

/// The data found of one replica.
#[derive(Clone, Debug)]
pub struct ReplicaRemains {
    /// The chunk.
    pub chunk: ChunkId,
    /// The chunk's origin; see [`ChunkOrigin::to_bytes`].
    pub origin: Vec<u8>,
    /// Its last commit.
    pub csn: Csn,
    /// Running hash over its commits.
    pub chain: u128,
    /// Its rows.
    pub rows: u64,
    /// True if some of its data is corrupt.
    pub damaged: bool,
    /// Compression state: the last compressed commit, and the size in bytes before and after.
    pub compressed: Option<(Csn, u64, u64)>,
    /// The line of an archive from which it reads.
    pub cold_line: Option<u64>,
}

/// The catalog found in the directory of a remaining access node.
#[derive(Clone, Debug)]
pub struct CatalogRemains {
    /// Index of the last log entry that the node had applied.
    pub index: u64,
    /// The catalog at that index.
    pub catalog: Catalog,
}

impl CatalogRemains {
    /// Returns the decided transactions that the catalog still knows.
    pub fn decisions(&self) -> impl Iterator<Item = Decision> {
        let decided = self.catalog.decided.iter();
        decided.map(|(txn, decided)| Decision { txn: *txn, fate: decided.fate.clone() })
    }
}

/// Parameters of a rebuild.
#[derive(Clone, Debug, Default)]
pub struct Terms {
    /// Initial log time of the new catalog: milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Id of the first access node of the new group.
    pub access: AccessId,
    /// Names of data nodes that are lost, too. Data that only they held is lost.
    pub without: BTreeSet<String>,
    /// True to discard chunks whose table is unknown.
    pub forget_unknown: bool,
}

/// Result of a rebuild.
#[derive(Clone, Debug)]
pub struct Rebuilt {
    /// The new catalog.
    pub catalog: Catalog,
    /// Log index of the new catalog, greater than any that a data node has seen.
    pub index: u64,
    /// Differences from the state before the loss.
    pub findings: Vec<Finding>,
}

/// A difference between the rebuilt catalog and the state before the loss. Names are those of chunk and data node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A replica lacks commits that another has, and will catch up.
    Behind(String, String),
    /// Two replicas differ at the same commit; the replica on this node is discarded.
    Differs(String, String),
    /// No replica of the chunk is intact.
    Damaged(String),
    /// The last commits of the chunk, after the first CSN and up to the second, are on no data node.
    Short(String, Csn, Csn),
    /// The chunk was already dropped, but a data node had not yet deleted it.
    Dropped(ChunkId),
    /// The table of the chunk is unknown; the chunk is discarded.
    Unknown(ChunkId),
    /// The data node is lost, together with data that only it held.
    Lost(String),
    /// The passwords of all roles are lost, because data nodes do not store them.
    Passwords,
    /// The position of the sequence with this name is lost. An older one could repeat values.
    Sequence(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Behind(chunk, node) => {
                write!(f, "{chunk} on {node} lacks commits and will catch up")
            }
            Self::Differs(chunk, node) => {
                write!(f, "{chunk} on {node} differs from the other replicas; discarding it")
            }
            Self::Damaged(chunk) => write!(f, "no replica of {chunk} is intact"),
            Self::Short(chunk, held, last) => {
                write!(f, "the commits of {chunk} after {held} up to {last} are lost")
            }
            Self::Dropped(chunk) => {
                write!(f, "chunk {chunk} was already dropped; discarding what is left of it")
            }
            Self::Unknown(chunk) => {
                write!(f, "the table of chunk {chunk} is unknown; discarding the chunk")
            }
            Self::Lost(node) => {
                write!(f, "data node {node} is lost, with all data that only it held")
            }
            Self::Passwords => {
                write!(f, "the passwords of all roles are lost; set them again with ALTER ROLE")
            }
            Self::Sequence(name) => {
                write!(f, "the position of sequence {name} is lost; set it again with setval")
            }
        }
    }
}

/// Reasons why a catalog cannot be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No definitions were found.
    #[error("no data directory contains a copy of the table definitions")]
    NoDefinitions,
    /// The definitions cannot be decoded.
    #[error("cannot read the copy of the table definitions on data node {0}: {1}")]
    Definitions(String, String),
    /// Two directories belong to the same node.
    #[error("two data directories belong to data node {0}")]
    Twice(String),
    /// The directories of some nodes are missing.
    #[error("no directory was given for these data nodes: {}", .0.join(", "))]
    Missing(Vec<String>),
    /// A node is named as lost, but its directory was given.
    #[error("data node {0} is named as lost, but its directory was given")]
    NotLost(String),
    /// The tables of some chunks are unknown.
    #[error("the tables of {} chunks are unknown: {}", .0.len(), list(.0))]
    Unknown(Vec<ChunkId>),
    /// The id of the first access node belongs to a removed node, and cannot be reused.
    #[error("access node {0} was removed from the cluster; its id cannot be reused")]
    Retired(AccessId),
    /// The data found is inconsistent.
    #[error("the data directories contradict each other: {0}")]
    Broken(String),
}

fn list(chunks: &[ChunkId]) -> String {
    let shown = chunks.iter().take(10).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if chunks.len() > 10 { format!("{shown}, ...") } else { shown }
}

/// Builds a catalog from the directories of data nodes, and of access nodes if any remain.
pub fn rebuild(
    nodes: &[NodeRemains],
    left: &[CatalogRemains],
    terms: &Terms,
) -> Result<Rebuilt, Refusal> {
    let known = left.iter().max_by_key(|left| left.index);
    let (mut catalog, seen) = defined(nodes, known)?;
    let mut findings = take_nodes(&mut catalog, nodes, (&terms.without, terms.now_ms))?;
    fence(&mut catalog, terms.access)?;
    let has_passwords = known.is_some_and(|known| known.index == seen);
    if !has_passwords && catalog.roles.values().any(|role| role.login) {
        findings.push(Finding::Passwords);
    }
    let (mut replicas, unknown) = by_chunk(&catalog, nodes);
    replicas.retain(|_, (origin, _)| !catalog.is_temporary(origin.table));
    catalog.close_temp_schemas(|_, _| true, &mut catalog.local_step());
    findings.extend(catalog.sequences.values().map(|sequence| lost_position(&catalog, sequence)));
    if let Some(known) = known {
        findings.extend(forget_dropped(&mut replicas, known));
    }
    for id in dropped_chunks::find_dropped(&catalog, &replicas) {
        replicas.remove(&id);
        findings.push(Finding::Dropped(id));
    }
    if !unknown.is_empty() && !terms.forget_unknown {
        return Err(Refusal::Unknown(unknown));
    }
    findings.extend(unknown.into_iter().map(Finding::Unknown));
    for (id, (origin, replicas)) in &replicas {
        let mut chunk = chunk_of((*id, origin), replicas, (&catalog, terms.now_ms), &mut findings);
        if let Some(before) = known.and_then(|known| known.catalog.chunk(*id)) {
            (chunk.asked, chunk.lost) = (before.asked, before.lost.clone());
            if before.last_csn > chunk.last_csn {
                let shown = full_name(catalog.tables.get(&chunk.table), &chunk.name);
                findings.push(Finding::Short(shown, chunk.last_csn, before.last_csn));
            }
        }
        if let line @ Some(_) = replicas.iter().find_map(|(_, replica)| replica.cold_line) {
            catalog.tierings.insert(
                *id,
                super::Tiering { up_to: Some(chunk.last_csn), line, asked_ms: terms.now_ms },
            );
        }
        number_after(&mut catalog, &chunk);
        let applied = chunk.in_sync.iter().map(|rid| (*rid, chunk.last_csn)).collect();
        catalog.tails.insert(*id, Tail { applied, floor: chunk.last_csn });
        catalog.chunks.insert(*id, chunk);
    }
    seal_all_but_the_last(&mut catalog);
    if let Some(known) = known {
        keep_writes(&mut catalog, known, &findings);
    }
    let last = nodes.iter().flat_map(|node| &node.chunks);
    let last_chunk = last.clone().map(|replica| replica.chunk.0).max().unwrap_or(0);
    let last_entry = last.map(|replica| replica.csn.index()).max().unwrap_or(0).max(seen);
    let last_chunk = last_chunk.max(known.map_or(0, |known| known.catalog.counters.chunk.0));
    let caggs = catalog.views.values().flat_map(|view| &view.cagg);
    let last_chunk = caggs.map(|cagg| cagg.last_dropped.0).fold(last_chunk, Ord::max);
    catalog.counters.chunk = ChunkId(last_chunk + CHUNKS_UNSEEN);
    catalog.counters.time_ms = terms.now_ms;
    catalog.start_jobs_after(terms.now_ms);
    catalog.index = Index::of(&catalog);
    catalog.check().map_err(|broken| Refusal::Broken(broken.to_string()))?;
    Ok(Rebuilt { catalog, index: last_entry + ENTRIES_UNSEEN, findings })
}

/// Returns the finding for a sequence. Outside the default database, its name begins with that of the database.
fn lost_position(catalog: &Catalog, sequence: &super::Sequence) -> Finding {
    let name = format!("{}.{}", sequence.header.schema, sequence.header.name);
    let database = catalog.database(catalog.scope_of(sequence.id).database);
    Finding::Sequence(match database.filter(|database| !database.id.is_default()) {
        Some(database) => format!("{}.{name}", database.name),
        None => name,
    })
}

/// Returns a catalog with the newest definitions, and the log index at which they were copied.
fn defined(
    nodes: &[NodeRemains],
    known: Option<&CatalogRemains>,
) -> Result<(Catalog, u64), Refusal> {
    let copies = nodes.iter().filter_map(|node| Some((node, node.definitions.as_ref()?)));
    let newest = copies.max_by_key(|(_, (index, _))| *index);
    if let Some(known) = known
        && newest.is_none_or(|(_, (index, _))| *index <= known.index)
    {
        let own = Catalog::from_definitions(&known.catalog.definitions());
        let mut own = own.map_err(|error| Refusal::Broken(error.to_string()))?;
        // Definitions lack the passwords.
        own.roles = known.catalog.roles.clone();
        own.counters.first_password = known.catalog.counters.first_password;
        return Ok((own, known.index));
    }
    let (node, (index, body)) = newest.ok_or(Refusal::NoDefinitions)?;
    let catalog = Catalog::from_definitions(body)
        .map_err(|error| Refusal::Definitions(node.name.clone(), error.to_string()))?;
    Ok((catalog, *index))
}

/// Updates the catalog's data nodes from what their disks say. Returns the nodes that are lost.
fn take_nodes(
    catalog: &mut Catalog,
    nodes: &[NodeRemains],
    (without, now_ms): (&BTreeSet<String>, u64),
) -> Result<Vec<Finding>, Refusal> {
    let mut here = BTreeSet::new();
    for node in nodes {
        if !here.insert(node.rid.node) {
            return Err(Refusal::Twice(node.name.clone()));
        }
        if without.contains(&node.name) {
            return Err(Refusal::NotLost(node.name.clone()));
        }
        let fresh = || DataNode::new((node.rid, node.disk), node.name.clone(), now_ms);
        let row = catalog.data_nodes.entry(node.rid.node).or_insert_with(fresh);
        (row.rid, row.disk) = (node.rid, node.disk);
        catalog.counters.node = catalog.counters.node.max(node.rid.node);
    }
    let away = catalog.data_nodes.values().filter(|node| !here.contains(&node.id()));
    let (lost, missing): (Vec<String>, Vec<String>) =
        away.map(|node| node.name.clone()).partition(|name| without.contains(name));
    if missing.is_empty() {
        Ok(lost.into_iter().map(Finding::Lost).collect())
    } else {
        Err(Refusal::Missing(missing))
    }
}

/// Retires all access nodes except the first one of the new group, and fences all boots.
fn fence(catalog: &mut Catalog, beginning: AccessId) -> Result<(), Refusal> {
    let ids: Vec<AccessId> = catalog.access_nodes.keys().copied().collect();
    for id in ids {
        let Some(node) = catalog.access_nodes.get_mut(&id) else { continue };
        if id == beginning && node.retired {
            return Err(Refusal::Retired(id));
        }
        node.boot = Boot(node.boot.0 + BOOTS_UNSEEN);
        node.retired = id != beginning;
        if node.retired {
            [&mut node.rpc, &mut node.pg, &mut node.flight, &mut node.http]
                .into_iter()
                .for_each(String::clear);
        }
    }
    Ok(())
}

type Replicas<'a> = Vec<(&'a NodeRemains, &'a ReplicaRemains)>;

/// Groups the replicas by chunk. Returns the chunks that have commits and a known table, and the ids of those whose
/// table is unknown.
fn by_chunk<'a>(
    catalog: &Catalog,
    nodes: &'a [NodeRemains],
) -> (BTreeMap<ChunkId, (ChunkOrigin, Replicas<'a>)>, Vec<ChunkId>) {
    let mut all: BTreeMap<ChunkId, Replicas<'a>> = BTreeMap::new();
    for node in nodes {
        for replica in node.chunks.iter().filter(|replica| replica.csn > Csn(0)) {
            all.entry(replica.chunk).or_default().push((node, replica));
        }
    }
    let (mut known, mut unknown) = (BTreeMap::new(), Vec::new());
    for (id, replicas) in all {
        let origin =
            replicas.iter().find_map(|(_, replica)| ChunkOrigin::from_bytes(&replica.origin));
        match origin.and_then(|origin| fit_origin(catalog, origin)) {
            Some(origin) => drop(known.insert(id, (origin, replicas))),
            None => unknown.push(id),
        }
    }
    (known, unknown)
}

/// Gives an origin one slice for each dimension of its table; `None` if it belongs to no known table. A chunk covers all
/// values of the dimensions that were added after it, whether its replica or the definitions know of them first.
fn fit_origin(catalog: &Catalog, mut origin: ChunkOrigin) -> Option<ChunkOrigin> {
    let arity = catalog.tables.get(&origin.table)?.arity();
    let fits = (arity == 0) == origin.slices.is_empty()
        && origin.slices.iter().skip(arity).all(|slice| *slice == TimeRange::ALL);
    origin.slices.resize(arity, TimeRange::ALL);
    fits.then_some(origin)
}

/// Removes chunks that a remaining access node no longer had, although it had applied all of their commits.
fn forget_dropped(
    replicas: &mut BTreeMap<ChunkId, (ChunkOrigin, Replicas<'_>)>,
    known: &CatalogRemains,
) -> Vec<Finding> {
    let dropped = |id: &ChunkId, (_, replicas): &(ChunkOrigin, Replicas<'_>)| {
        let seen =
            |(_, replica): &(&NodeRemains, &ReplicaRemains)| replica.csn.index() <= known.index;
        known.catalog.chunk(*id).is_none() && replicas.iter().all(seen)
    };
    let gone: Vec<ChunkId> =
        replicas.iter().filter(|(id, of)| dropped(id, of)).map(|(id, _)| *id).collect();
    replicas.retain(|id, _| !gone.contains(id));
    gone.into_iter().map(Finding::Dropped).collect()
}

/// Builds the catalog row of a chunk from its replicas.
fn chunk_of(
    (id, origin): (ChunkId, &ChunkOrigin),
    replicas: &Replicas<'_>,
    (catalog, now_ms): (&Catalog, u64),
    findings: &mut Vec<Finding>,
) -> Chunk {
    let ChunkOrigin { table, name, slices, generation, created_ms } = origin.clone();
    let whole = || replicas.iter().filter(|(_, replica)| !replica.damaged);
    // If replicas differ at the same commit, the state that most of them share wins.
    let votes = |replica: &ReplicaRemains| {
        let same = |other: &&(&NodeRemains, &ReplicaRemains)| {
            (other.1.csn, other.1.chain) == (replica.csn, replica.chain)
        };
        (replica.csn, whole().filter(same).count())
    };
    let best = whole().map(|(_, replica)| *replica).max_by_key(|replica| votes(replica));
    let shown = full_name(catalog.tables.get(&table), &name);
    let (mut in_sync, mut left) = (Vec::new(), Vec::new());
    for (node, replica) in whole() {
        match best {
            Some(best) if (replica.csn, replica.chain) == (best.csn, best.chain) => {
                in_sync.push(node.rid);
            }
            Some(best) if replica.csn < best.csn => {
                left.push((node.rid, replica.csn));
                findings.push(Finding::Behind(shown.clone(), node.name.clone()));
            }
            _ => findings.push(Finding::Differs(shown.clone(), node.name.clone())),
        }
    }
    if best.is_none() {
        findings.push(Finding::Damaged(shown));
    }
    let last = best.or_else(|| replicas.iter().map(|(_, replica)| *replica).max_by_key(|r| r.csn));
    let compressed = best.and_then(|best| best.compressed).map(|(csn, before, after)| Compressed {
        csn,
        before_bytes: before,
        after_bytes: after,
        at_ms: now_ms,
    });
    Chunk {
        id,
        table,
        name,
        slices,
        generation,
        state: if best.is_some() { ChunkState::Open } else { ChunkState::Damaged },
        epoch: Epoch(0),
        in_sync,
        joining: Vec::new(),
        left,
        last_csn: last.map_or(Csn(0), |last| last.csn),
        chain: last.map_or(0, |last| last.chain),
        rows: last.map_or(0, |last| last.rows),
        lost: Vec::new(),
        pin: None,
        erased: Default::default(),
        created_ms,
        asked: compressed.map(|of| Asked { up_to: Some(of.csn), at_ms: now_ms }),
        compressed,
    }
}

fn full_name(table: Option<&Table>, name: &str) -> String {
    let made = table.and_then(Table::hypertable);
    made.map_or_else(|| name.to_owned(), |made| format!("{}.{name}", made.chunk_schema))
}

/// Raises the counter of chunk names beyond the name of this chunk.
fn number_after(catalog: &mut Catalog, chunk: &Chunk) {
    let Some(table) = catalog.tables.get_mut(&chunk.table) else { return };
    let TableKind::Hypertable(made) = &mut table.kind else { return };
    let number = chunk.name.strip_prefix(made.chunk_prefix.as_str());
    let number = number.and_then(|rest| rest.strip_prefix('_')?.strip_suffix("_chunk"));
    if let Some(number) = number.and_then(|number| number.parse::<u64>().ok()) {
        made.next_chunk = made.next_chunk.max(number.saturating_add(1));
    }
}

/// Keeps the write ids of commits that still exist. After a lost commit the client may send its rows again.
fn keep_writes(catalog: &mut Catalog, known: &CatalogRemains, findings: &[Finding]) {
    let held = findings.iter().filter_map(|finding| {
        let Finding::Short(_, held, _) = finding else { return None };
        Some(*held)
    });
    let all_up_to = held.min().unwrap_or(Csn(u64::MAX));
    let writes = known.catalog.writes.iter().filter(|(_, write)| write.csn <= all_up_to);
    catalog.writes = writes.map(|(id, write)| (*id, write.clone())).collect();
}

/// Seals all generations of a box except the last.
fn seal_all_but_the_last(catalog: &mut Catalog) {
    let mut last = BTreeMap::new();
    for chunk in catalog.chunks.values() {
        let generation = last.entry((chunk.table, chunk.slices.clone())).or_default();
        *generation = chunk.generation.max(*generation);
    }
    let older = catalog.chunks.values().filter(|chunk| {
        let last = last.get(&(chunk.table, chunk.slices.clone()));
        chunk.state == ChunkState::Open && last.is_some_and(|last| chunk.generation < *last)
    });
    let older: Vec<ChunkId> = older.map(|chunk| chunk.id).collect();
    for id in older {
        if let Some(chunk) = catalog.chunks.get_mut(&id) {
            chunk.state = ChunkState::Sealed;
        }
    }
}
