//! Verification of a data node's disk when the node registers.
//!
//! A registering node reports its disk id and the durable state of every chunk. If the disk is a different one, or
//! lacks anything that it once reported as durable, the node gets a new incarnation before it may acknowledge or serve
//! anything. All acknowledgements of the old incarnation become void, except in the chunks for which the disk proves
//! that it holds every commit. The node keeps these chunks, is told which they are, and sets all others aside.
//!
//! On a secured cluster, the first registration binds the certificate of the caller to the data node. No other node can
//! register with it, and the node can get another one only while it is silent.
//!
//! A disk that was replaced may return, and keeps the replicas that the cluster lacks. If its successor is silent, it takes
//! that one's place. Otherwise it joins as a further data node, since each of the two may have rows that no other disk has.
//!
//! If the answer is lost, the node registers again under its old incarnation. It is then reset once more, on the basis
//! of what its disk holds at that time. Whichever answer the node receives, it keeps what the catalog expects it to
//! keep.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use hypertide_proto::{
    error::{Code, RpcError},
    ids::{CertificateId, ChunkId, Csn, DiskId, Rid},
    wire::{RETURNED_SUFFIX, meta::RegisterRequest},
};

use crate::{
    catalog::{Catalog, Chunk, ChunkState, Command, DataNode, Held, Outcome},
    fleet::seen_chunk,
    node::{CatalogWriter, MetaNode},
    reconcile::plan::SeenChunk,
};

/// Time for which an access node must have been running before it concludes from silence that a data node is down.
const LISTENED_MIN: Duration = Duration::from_secs(3);

/// Time within which a running data node sends three heartbeats.
const LISTEN_FOR: Duration = Duration::from_millis(1_500);

/// The identity that a registering node claims.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    /// Its rid; `None` if it is new or lost its directory.
    pub(crate) rid: Option<Rid>,
    /// Its disk.
    pub(crate) disk: DiskId,
    /// Its certificate; `None` in an open cluster.
    pub(crate) certificate: Option<CertificateId>,
}

/// Returns the rid under which to register a node: its own, or a new one if its disk is not the registered one any
/// more.
pub(crate) async fn admit(
    node: &MetaNode,
    claim: Claim,
    request: &RegisterRequest,
    deadline: Instant,
) -> Result<Option<Rid>, RpcError> {
    let image = node.barrier(deadline).await?;
    let Some(known) = claimed(&image.catalog, &claim, &request.name) else {
        return check_new_name(&request.name).map(|()| claim.rid);
    };
    let certified = image.catalog.check_certificate(Some(known.id()), claim.certificate);
    certified.map_err(|reject| RpcError::new(Code::WrongNode, reject))?;
    let Claim { rid, disk, certificate } = claim;
    let rid_known = known.rid;
    let held = reported(request);
    let why = reason_to_reset(&image.catalog, known, &claim, &held);
    // Two processes with the same name would take the replicas from each other.
    let other_disk = why.is_some() && (known.disk != disk || rid != Some(rid_known));
    let other_process = other_disk || known.has_other_certificate(certificate);
    if other_process && (node.fleet().hears(rid_known) || node.age() < LISTENED_MIN) {
        let refusal = refuse_namesake(node, known).await;
        let was_replaced = known.disk != disk && rid.is_some_and(|rid| rid != rid_known);
        let is_needed =
            self::held(&sound(request)).any(|held| image.catalog.needs_replica(&held, None));
        if refusal.code != Code::WrongNode || !was_replaced || !is_needed {
            return Err(refusal);
        }
        let added = register_beside(node, known, claim, request, deadline).await?;
        let why = "its disk was replaced and has returned";
        return reset_disk(node, added, why, claim, request, deadline).await.map(Some);
    }
    let Some(why) = why else { return Ok(rid) };
    reset_disk(node, rid_known, why, claim, request, deadline).await.map(Some)
}

/// Registers a replaced disk as a new data node, which is named after its successor.
async fn register_beside(
    node: &MetaNode,
    successor: &DataNode,
    claim: Claim,
    request: &RegisterRequest,
    deadline: Instant,
) -> Result<Rid, RpcError> {
    let image = node.image();
    let name = (1u64..)
        .map(|number| format!("{}{RETURNED_SUFFIX}{number}", successor.name))
        .find(|name| image.catalog.data_node_named(name).is_none())
        .expect("there are fewer data nodes than numbers");
    let command = Command::RegisterData {
        rid: None,
        name,
        disk: claim.disk,
        rpc: request.rpc.clone(),
        http: request.http.clone(),
        certificate: claim.certificate,
        zone: None,
    };
    match node.propose(command, deadline).await?.1 {
        Ok(Outcome::Data(data)) => Ok(data.rid),
        Ok(other) => Err(RpcError::new(
            Code::Internal,
            format_args!("unexpected outcome of registering a data node: {other:?}"),
        )),
        Err(reject) => Err(RpcError::new(Code::WrongNode, reject)),
    }
}

/// Makes the claimed disk the next incarnation after `rid_known`, and returns that.
async fn reset_disk(
    node: &MetaNode,
    rid_known: Rid,
    why: &str,
    claim: Claim,
    request: &RegisterRequest,
    deadline: Instant,
) -> Result<Rid, RpcError> {
    let Claim { rid, disk, .. } = claim;
    let image = node.image();
    let held = reported(request);
    let proof = match rid {
        Some(_) => proof(&image.catalog, rid_known, &sound(request)),
        // A node that does not know its rid cannot vouch for the data of the old disk.
        None => Vec::new(),
    };
    let reset = Command::NodeReset { rid: rid_known, disk, held: proof };
    let (index, answer) = node.propose(reset, deadline).await?;
    let after = node.applied(index, deadline).await?;
    match answer {
        Ok(Outcome::Data(data)) => {
            let (name, new) = (&data.name, data.rid);
            let count = after.catalog.chunks().filter(|chunk| chunk.in_sync.contains(&new)).count();
            tracing::warn!(
                "data node {name} changed from {rid_known} to {new}: {why}; it keeps {count} chunks of which it \
                 holds every commit"
            );
            for chunk in lost(&after.catalog, &image.catalog, rid_known) {
                tell_damaged(chunk, name, held.get(&chunk.id).copied().unwrap_or_default().csn);
            }
            Ok(new)
        }
        other => Err(RpcError::new(
            Code::Unavailable,
            format_args!("could not assign a new incarnation: {other:?}"),
        )),
    }
}

/// Refuses a name that commands would take for that of an access node, or that would break lines of logs and listings.
fn check_new_name(name: &str) -> Result<(), RpcError> {
    let reason = if name.strip_prefix('a').is_some_and(|number| number.parse::<u64>().is_ok()) {
        "is that of an access node"
    } else if name.contains(char::is_control) {
        "contains a control character"
    } else {
        return Ok(());
    };
    Err(RpcError::new(
        Code::Invalid,
        format_args!("the name {name:?} {reason}; give this data node another name"),
    ))
}

/// Refuses a node that claims to be one which may still run. The refusal is final if that one goes on reporting: a node that
/// kept trying would take its place at its next restart.
async fn refuse_namesake(node: &MetaNode, known: &DataNode) -> RpcError {
    let DataNode { name, rid, rpc, .. } = known;
    tokio::time::sleep(LISTEN_FOR).await;
    // The first half of the wait does not count, since the last heartbeat of an ended process may arrive late.
    if node.fleet().silence(*rid, None).0 < LISTEN_FOR / 2 {
        let message = format_args!(
            "data node \"{name}\" is running at {rpc}; give this data node another name"
        );
        return RpcError::new(Code::WrongNode, message);
    }
    RpcError::new(
        Code::Unavailable,
        format_args!("data node \"{name}\" ({rid}) may still be running elsewhere"),
    )
}

/// Logs that a chunk is damaged, and the command that can repair it.
fn tell_damaged(chunk: &Chunk, name: &str, held: Csn) {
    let Chunk { id, name: chunk_name, last_csn, .. } = chunk;
    let way = match chunk.left.is_empty() {
        true => format!("unless {name} is started with its previous directory"),
        false => {
            format!("until the loss is accepted with `hypertide chunk accept-loss {chunk_name}`")
        }
    };
    tracing::error!(
        "chunk {chunk_name} ({id}) is damaged: no replica has all commits up to {last_csn}, and {name} has only those \
         up to {held}; it cannot be read {way}"
    );
}

/// Returns the reported chunks that a disk keeps under its new incarnation: those that the catalog counts as in sync
/// there, and those recorded in `left` at the reported commit.
pub(crate) fn kept(catalog: &Catalog, rid: Rid, request: &RegisterRequest) -> Vec<ChunkId> {
    let counted = |held: &Held| {
        catalog.chunk(held.chunk).is_some_and(|chunk| {
            let left = chunk.left.contains(&(rid, held.csn));
            left || (chunk.in_sync.contains(&rid) && chunk.ends_at(held))
        })
    };
    held(&sound(request)).filter(counted).map(|held| held.chunk).collect()
}

fn reported(request: &RegisterRequest) -> BTreeMap<ChunkId, SeenChunk> {
    request.progress.iter().map(|at| (ChunkId(at.chunk), seen_chunk(at))).collect()
}

/// Returns the reported chunks without those that have corrupt data.
fn sound(request: &RegisterRequest) -> BTreeMap<ChunkId, SeenChunk> {
    let damaged: BTreeSet<ChunkId> = request.damaged.iter().copied().map(ChunkId).collect();
    let mut held = reported(request);
    held.retain(|chunk, _| !damaged.contains(chunk));
    held
}

/// Returns the positions to submit with the reset: chunks that the disk holds completely, and chunks for which nobody
/// may hold more. If a commit intervenes, the proof no longer matches and is ignored.
fn proof(catalog: &Catalog, rid: Rid, held: &BTreeMap<ChunkId, SeenChunk>) -> Vec<Held> {
    let of_use = |held: &Held| {
        catalog.chunk(held.chunk).is_some_and(|chunk| {
            let last = chunk.in_sync == [rid] || chunk.state == ChunkState::Damaged;
            chunk.knows(rid) && (last || chunk.ends_at(held))
        }) || catalog.needs_replica(held, Some(rid))
    };
    self::held(held).filter(of_use).collect()
}

fn held(seen: &BTreeMap<ChunkId, SeenChunk>) -> impl Iterator<Item = Held> {
    seen.iter().map(|(chunk, at)| Held { chunk: *chunk, csn: at.csn, chain: at.chain })
}

/// Returns the chunks that are damaged after the loss of a disk which had a replica of them.
fn lost<'a>(after: &'a Catalog, before: &'a Catalog, rid: Rid) -> impl Iterator<Item = &'a Chunk> {
    let held = move |id| before.chunk(id).is_some_and(|chunk| chunk.has_member(rid));
    let damaged = after.chunks().filter(|chunk| chunk.state == ChunkState::Damaged);
    damaged.filter(move |chunk| held(chunk.id) && chunk.last_csn > Csn(0))
}

/// Returns the data node that a registering node claims to be: by its rid, its name, or its certificate.
fn claimed<'a>(catalog: &'a Catalog, claim: &Claim, name: &str) -> Option<&'a DataNode> {
    match claim.rid {
        // A disk that joined beside its successor still names its old node if the answer was lost.
        Some(rid) => catalog.data_node(rid.node).map(|named| {
            catalog.data_nodes().find(|node| node.disk == claim.disk).unwrap_or(named)
        }),
        None if name.is_empty() => catalog.data_node_certified(claim.certificate?),
        None => catalog.data_node_named(name),
    }
}

/// Returns the reason why a registering node needs a new incarnation; `None` if its disk has all that it acknowledged.
fn reason_to_reset(
    catalog: &Catalog,
    known: &DataNode,
    claim: &Claim,
    held: &BTreeMap<ChunkId, SeenChunk>,
) -> Option<&'static str> {
    match claim.rid {
        // The answer to its first registration was lost.
        None if known.disk == claim.disk => None,
        None => Some("its data directory is new"),
        Some(rid) if rid != known.rid => Some("its incarnation is outdated"),
        Some(_) if known.disk != claim.disk => Some("its disk was replaced"),
        Some(rid) => missing(catalog, rid, held).map(|_| "its disk was rolled back"),
    }
}

/// Returns a chunk of which the disk lacks a commit that it had reported as durable, or has a different history.
fn missing(catalog: &Catalog, rid: Rid, held: &BTreeMap<ChunkId, SeenChunk>) -> Option<ChunkId> {
    let lost = |chunk: &&crate::catalog::Chunk| {
        let reported = catalog.applied(chunk.id, rid).unwrap_or_default();
        let at = held.get(&chunk.id).copied().unwrap_or_default();
        let differs = at.csn == chunk.last_csn && at.chain != chunk.chain;
        chunk.has_member(rid) && (at.csn < reported || differs)
    };
    catalog.chunks().find(lost).map(|chunk| chunk.id)
}

#[cfg(test)]
mod tests {
    use hypertide_proto::{
        ids::{AccessId, Boot, Epoch, TableId, TxnId},
        wire::meta::ChunkProgress,
    };

    use super::*;
    use crate::catalog::{Changes, CommitPart, CommitRecord};

    /// Builds a catalog with a reference table, one chunk on one node, and two commits that the node has reported.
    fn reported() -> (Catalog, Rid) {
        let at = || "host:1".to_owned();
        let disk = DiskId([1; 16]);
        let id = AccessId(1);
        let mut catalog = Catalog::default();
        let mut commands = vec![
            Command::RegisterAccess { id, rpc: at(), pg: at(), flight: at(), http: at() },
            Command::RegisterData {
                rid: None,
                name: String::new(),
                disk,
                rpc: at(),
                http: at(),
                certificate: Some(CertificateId([3; 16])),
                zone: None,
            },
            Command::CreateTable {
                schema: "public".to_owned(),
                name: "t".to_owned(),
                owner: "ann".to_owned(),
                columns: hypertide_proto::schema::TableSchema::default(),
                if_not_exists: false,
            },
            Command::EnsureChunks { table: TableId(1), points: vec![Vec::new()] },
        ];
        let rid = Rid {
            node: hypertide_proto::ids::NodeId(1),
            incarnation: hypertide_proto::ids::Incarnation(1),
        };
        for seq in 1..3 {
            let part = CommitPart {
                chunk: ChunkId(1),
                epoch: Epoch(0),
                acks: vec![rid],
                hash: 5,
                rows: 1,
                table_version: 1,
                keyed: false,
            };
            let txn = TxnId { access: id, boot: Boot(1), seq };
            commands.push(Command::Commit(CommitRecord::new(txn, None, vec![part])));
        }
        commands.push(Command::Progress { rid, applied: vec![(ChunkId(1), Csn(6))] });
        for (csn, command) in (1..).zip(&commands) {
            let csn = Csn(csn);
            catalog.apply(command, csn, 1, &mut Changes::default()).expect("it applies");
        }
        (catalog, rid)
    }

    #[test]
    fn a_disk_proves_what_it_holds_but_for_wrong_bytes() {
        let (mut catalog, rid) = reported();
        let chunk = catalog.chunk(ChunkId(1)).expect("made").clone();
        let request = |csn, chain: u128, damaged| {
            let chain = chain.to_be_bytes().to_vec().into();
            let at = ChunkProgress { chunk: 1, applied_csn: csn, chain, ..Default::default() };
            let strange = ChunkProgress { chunk: 9, ..at.clone() };
            RegisterRequest { progress: vec![at, strange], damaged, ..Default::default() }
        };
        let whole = request(6, chunk.chain, vec![]);
        let proven = |request: &RegisterRequest| proof(&catalog, rid, &sound(request));
        assert_eq!(proven(&whole), [Held { chunk: chunk.id, csn: Csn(6), chain: chunk.chain }]);
        assert_eq!(proven(&request(5, 7, vec![])).len(), 1, "nobody else holds more");
        assert_eq!(proven(&request(6, chunk.chain, vec![1])), []);
        let (held, disk) = (proven(&whole), DiskId([2; 16]));
        let reset = Command::NodeReset { rid, disk, held };
        catalog.apply(&reset, Csn(7), 1, &mut Changes::default()).expect("it applies");
        let next = Rid { incarnation: rid.incarnation.next(), ..rid };
        assert_eq!(kept(&catalog, next, &whole), [chunk.id]);
        assert_eq!(kept(&catalog, next, &request(6, chunk.chain, vec![1])), []);
        assert_eq!(kept(&catalog, next, &request(5, 7, vec![])), [], "it is not what was proven");
        assert_eq!(kept(&catalog, rid, &whole), []);
    }

    #[test]
    fn a_disk_that_was_turned_back_is_told_by_what_it_reported() {
        let (catalog, rid) = reported();
        let chunk = catalog.chunk(ChunkId(1)).expect("made").clone();
        let holds = |csn: u64, chain: u128| {
            let at = SeenChunk { csn: Csn(csn), chain, ..SeenChunk::default() };
            missing(&catalog, rid, &BTreeMap::from([(chunk.id, at)]))
        };
        assert_eq!(holds(6, chunk.chain), None);
        assert_eq!(holds(5, 77), Some(chunk.id), "behind what it reported");
        assert_eq!(holds(6, 77), Some(chunk.id), "another history");
        assert_eq!(missing(&catalog, rid, &BTreeMap::new()), Some(chunk.id), "the chunk is gone");
        let claims = |rid: Option<Rid>, certificate: Option<u8>, name: &str| {
            let certificate = certificate.map(|byte| CertificateId([byte; 16]));
            let claim = Claim { rid, disk: DiskId([1; 16]), certificate };
            claimed(&catalog, &claim, name).map(|node| node.rid)
        };
        assert_eq!(claims(None, None, "d1"), Some(rid));
        assert_eq!(claims(None, Some(3), "d2"), None);
        assert_eq!(claims(Some(rid), None, ""), Some(rid));
        assert_eq!(claims(None, Some(3), ""), Some(rid));
        assert_eq!(claims(None, Some(4), ""), None);
    }
}
