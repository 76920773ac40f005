//! `hypertide_check`: compares the replicas of chunks with each other and with the catalog, at one snapshot.
//!
//! For each in-sync replica it compares:
//! - the running hash over all commits up to the chunk's last one at the snapshot. It equals the catalog's only if the
//!   replica applied the same commits, in the same order and with the same bytes;
//! - the number of rows that these commits added;
//! - the number of rows that the snapshot sees, which a scan counts.
//!
//! With `checksums`, the data nodes also read and decode every stored block.
//!
//! Column `ok` is NULL for a replica that could not be checked: it is not known to be wrong.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use datafusion::execution::TaskContext;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use hypertide_distributed::count_rows;
use hypertide_meta::{
    Image,
    catalog::{Chunk, ChunkState, Table},
};
use hypertide_planner::stored_table::advice;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, NodeId, Rid},
    wire::storage::{CheckChunkRequest, PointFound, PointWanted, PointsRequest},
};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::regclass;
use hypertide_system_catalog::typed_row::{signed, typed_row};

use super::{
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, flag, optional},
        result_shape::RowSet,
        returning,
    },
    move_chunk::find_chunk,
};
use crate::{
    Engine, Session,
    session::{Frame, resolve_table::find_with_chunks},
};

/// Maximum time for a replica to apply the commits that were made before the check.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const APPLY_PAUSE: Duration = Duration::from_millis(50);
/// Maximum wait for a reply that requires little work.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// SQLSTATE for damaged data.
const DATA_CORRUPTED: &str = "XX001";
/// Number of data nodes checked at the same time.
const NODES_AT_ONCE: usize = 8;
/// Number of replicas of one data node read at the same time.
const READS_AT_ONCE: usize = 2;

pub(super) const HYPERTIDE_CHECK: AdminFunction = AdminFunction {
    name: "hypertide_check",
    summary: "Compares the replicas of chunks with each other and with the catalog.",
    parameters: &[optional("relation", Type::Regclass), flag("checksums", false)],
    right: Right::Monitor,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<CheckedReplicaRow>, run),
};

typed_row! {
    /// Row of the result; there is one for each replica.
    struct CheckedReplicaRow {
        hypertable_schema: Text,
        hypertable_name: Text,
        chunk_name: Text,
        chunk_id: Int8,
        node_name: Option<Text>,
        csn: Int8,
        rows: Option<Int8>,
        ok: Option<Bool>,
        problem: Option<Text>,
    }
}

/// Runs the check.
async fn run(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<CheckedReplicaRow>, Error> {
    if frame.snapshot.own.is_some() {
        let message = "hypertide_check cannot run in a transaction that has written";
        return Err(Error::of("25001", message));
    }
    let chunks = chosen(session, frame, arguments)?;
    let checksums = arguments.flag("checksums")?;
    let mut by_node: BTreeMap<NodeId, Vec<ChunkId>> = BTreeMap::new();
    for (_, chunk) in &chunks {
        for rid in &chunk.in_sync {
            by_node.entry(rid.node).or_default().push(chunk.id);
        }
    }
    let visits = by_node.into_iter().map(|(node, chunks)| {
        let visit = Visit {
            engine: Arc::clone(&session.engine),
            image: Arc::clone(&frame.snapshot.image),
            task: Arc::clone(frame.ctx.task()),
            deadline: frame.deadline,
            node,
            checksums,
        };
        async move { (node, Arc::new(visit).look(chunks).await) }.boxed()
    });
    let visits: Vec<BoxFuture<'static, _>> = visits.collect();
    let visited: BTreeMap<NodeId, BTreeMap<ChunkId, Seen>> =
        stream::iter(visits).buffer_unordered(NODES_AT_ONCE).collect().await;
    // Skip replicas that left the in-sync set during the check: they need not have all commits.
    let now = session.engine.catalog.barrier(session.commit_deadline()).await?;
    let mut rows = Vec::new();
    for (table, chunk) in &chunks {
        let Some(after) = now.catalog.chunk(chunk.id) else { continue };
        let mut judged = judge(frame, (table, chunk), &visited);
        judged.retain(|row| row.rid.is_none_or(|rid| after.in_sync.contains(&rid)));
        rows.extend(judged);
    }
    Ok(rows.into_iter().map(result_row).collect())
}

/// Returns the chunks of the given table, the given chunk, or all chunks.
fn chosen<'a>(
    session: &Session,
    frame: &'a Frame,
    arguments: &Arguments,
) -> Result<Vec<(&'a Table, &'a Chunk)>, Error> {
    let image = &frame.snapshot.image;
    let catalog = &image.catalog;
    let all = |table: &'a Table| catalog.chunks_of(table.id).map(move |chunk| (table, chunk));
    let Some(relation) = arguments.text("relation")? else {
        return Ok(catalog.all_tables().flat_map(all).collect());
    };
    let (schema, name) = regclass(&relation)?;
    let path = &session.search_path();
    if let Ok(found) = find_with_chunks(image, schema.as_deref(), &name, path) {
        return Ok(catalog.table(found.id).into_iter().flat_map(all).collect());
    }
    let chunk = find_chunk(frame, &relation).map_err(|_| Error::no_relation(&relation))?;
    let table = catalog.table(chunk.table).ok_or_else(|| Error::no_relation(&relation))?;
    Ok(vec![(table, chunk)])
}

/// Findings about one replica.
#[derive(Clone, Debug, Default)]
struct Seen {
    /// Number of rows that the snapshot sees.
    rows: Option<u64>,
    /// Error found in the replica.
    wrong: Option<String>,
    /// Reason why the replica could not be checked.
    unknown: Option<String>,
}

/// Checks the replicas of one data node.
struct Visit {
    engine: Arc<Engine>,
    image: Arc<Image>,
    task: Arc<TaskContext>,
    deadline: Instant,
    node: NodeId,
    checksums: bool,
}

impl Visit {
    async fn look(self: Arc<Self>, chunks: Vec<ChunkId>) -> BTreeMap<ChunkId, Seen> {
        let mut points = match self.points(&chunks).await {
            Ok(points) => points,
            Err(error) => {
                let unknown = Some(error.message);
                let seen = Seen { unknown, ..Seen::default() };
                return chunks.into_iter().map(|id| (id, seen.clone())).collect();
            }
        };
        let looks = chunks.into_iter().map(|id| {
            let (visit, point) = (Arc::clone(&self), points.remove(&id));
            async move { (id, visit.replica(id, point).await) }.boxed()
        });
        let looks: Vec<BoxFuture<'static, _>> = looks.collect();
        stream::iter(looks).buffer_unordered(READS_AT_ONCE).collect().await
    }

    /// Returns the position of each replica at its chunk's last commit. Waits for replicas that have not applied it
    /// yet.
    async fn points(&self, chunks: &[ChunkId]) -> Result<BTreeMap<ChunkId, PointFound>, RpcError> {
        let last = |id: &ChunkId| self.image.catalog.chunk(*id).map_or(0, |chunk| chunk.last_csn.0);
        let deadline = Instant::now() + APPLY_TIMEOUT;
        let mut found: BTreeMap<ChunkId, PointFound> = BTreeMap::new();
        let mut missing = chunks.to_vec();
        while !missing.is_empty() {
            let wanted = missing.iter().map(|id| PointWanted { chunk: id.0, csn: last(id) });
            for point in self.ask(wanted.collect()).await? {
                found.insert(ChunkId(point.chunk), point);
            }
            let late =
                |id: &ChunkId| found.get(id).is_none_or(|point| point.applied_csn < last(id));
            missing.retain(late);
            if Instant::now() + APPLY_PAUSE >= deadline {
                break;
            }
            if !missing.is_empty() {
                tokio::time::sleep(APPLY_PAUSE).await;
            }
        }
        Ok(found)
    }

    async fn ask(&self, wanted: Vec<PointWanted>) -> Result<Vec<PointFound>, RpcError> {
        let (mut client, cluster) = self.client()?;
        let rid = self.image.catalog.data_node(self.node).map(|node| node.rid.into());
        let request = PointsRequest { cluster, rid, wanted };
        let asked = tokio::time::timeout(ASK_TIMEOUT, client.points(request)).await;
        Ok(asked.map_err(|_| silent())??.into_inner().found)
    }

    async fn replica(&self, id: ChunkId, point: Option<PointFound>) -> Seen {
        let mut seen = Seen::default();
        let Some(chunk) = self.image.catalog.chunk(id) else { return seen };
        match &point {
            None => seen.unknown = Some("the data node did not report this replica".to_owned()),
            Some(point) => compare(chunk, point, &mut seen),
        }
        if seen.wrong.is_some() {
            return seen;
        }
        // The work grows with the replica, so only the deadline of the statement limits it.
        let limit = self.deadline.saturating_duration_since(Instant::now());
        let counted = count_rows(&self.task, &self.image, chunk, self.node);
        match tokio::time::timeout(limit, counted).await {
            Ok(Ok(rows)) => seen.rows = Some(rows),
            Ok(Err(error)) => note(&mut seen, Error::from(error)),
            Err(_) => seen.unknown = Some("timed out while reading the replica".to_owned()),
        }
        if self.checksums && chunk.last_csn.0 > 0 {
            self.read_all(chunk, &mut seen, limit).await;
        }
        seen
    }

    /// Asks the data node to read and decode everything that it stores of the chunk.
    async fn read_all(&self, chunk: &Chunk, seen: &mut Seen, limit: Duration) {
        let work = async {
            let (mut client, cluster) = self.client()?;
            let request = CheckChunkRequest { cluster, chunk: chunk.id.0 };
            let asked = tokio::time::timeout(limit, client.check_chunk(request)).await;
            Ok::<_, RpcError>(asked.map_err(|_| silent())??.into_inner().faults)
        };
        match work.await {
            Err(error) => seen.unknown = Some(error.message),
            Ok(faults) => {
                let Some(first) = faults.first() else { return };
                let segment = first.segment.map(|number| format!(" (segment {number})"));
                seen.wrong = Some(format!(
                    "{} errors in the chunk file, first: {}{}",
                    faults.len(),
                    first.what,
                    segment.unwrap_or_default()
                ));
            }
        }
    }

    fn client(&self) -> Result<(StorageClient, bytes::Bytes), RpcError> {
        let gone = || RpcError::new(Code::Unavailable, "the data node is no longer in the cluster");
        let node = self.image.catalog.data_node(self.node).ok_or_else(gone)?;
        let cluster = self.engine.catalog.cluster().ok_or_else(gone)?;
        let client = self.engine.channels.linked_storage(&node.rpc)?;
        Ok((client, cluster.0.to_vec().into()))
    }
}

type StorageClient =
    hypertide_proto::wire::storage::storage_client::StorageClient<hypertide_proto::client::Link>;

fn silent() -> RpcError {
    RpcError::new(Code::Unavailable, "the data node does not respond")
}

/// Records an error. Damage that a replica reports is a finding; after any other error its state is unknown.
fn note(seen: &mut Seen, error: Error) {
    let damaged = error.state.0 == DATA_CORRUPTED;
    let place = if damaged { &mut seen.wrong } else { &mut seen.unknown };
    *place = Some(error.into_inner().message);
}

/// Compares the commits of a replica with the catalog.
fn compare(chunk: &Chunk, found: &PointFound, seen: &mut Seen) {
    let csn = chunk.last_csn.0;
    if !found.held && csn > 0 {
        seen.wrong = Some("the data node does not have this replica".to_owned());
    } else if found.applied_csn < csn {
        seen.wrong = Some(format!("last applied commit is {}, expected {csn}", found.applied_csn));
    } else if let Some(point) = &found.point {
        let chain = chunk.chain.to_be_bytes();
        let known = if csn == 0 { point.rows == 0 } else { point.chain == chain.as_slice() };
        if !known {
            seen.wrong = Some(format!("history up to commit {csn} differs from the catalog"));
        } else if point.rows > chunk.rows {
            // Only the catalog counts the rows that their own transaction deleted again.
            let (rows, wanted) = (point.rows, chunk.rows);
            seen.wrong = Some(format!("commits added {rows} rows, expected at most {wanted}"));
        }
    } else {
        seen.unknown = Some(format!("history at commit {csn} is no longer available"));
    }
}

/// A replica with its findings, or a chunk that has no replica in sync.
struct Row<'a> {
    table: &'a Table,
    chunk: &'a Chunk,
    rid: Option<Rid>,
    node: Option<String>,
    seen: Seen,
}

/// Builds the result rows of a chunk, and compares the row counts of its replicas.
fn judge<'a>(
    frame: &Frame,
    (table, chunk): (&'a Table, &'a Chunk),
    visited: &BTreeMap<NodeId, BTreeMap<ChunkId, Seen>>,
) -> Vec<Row<'a>> {
    if chunk.state == ChunkState::Damaged || chunk.in_sync.is_empty() {
        let wrong = Some(format!("the chunk is damaged. {}", advice(chunk)));
        let seen = Seen { wrong, ..Seen::default() };
        return vec![Row { table, chunk, rid: None, node: None, seen }];
    }
    let catalog = &frame.snapshot.image.catalog;
    let row = |rid: Rid| {
        let node = rid.node;
        let seen = visited.get(&node).and_then(|seen| seen.get(&chunk.id)).cloned();
        let name = catalog.data_node(node).map_or_else(|| node.to_string(), |at| at.name.clone());
        Row { table, chunk, rid: Some(rid), node: Some(name), seen: seen.unwrap_or_default() }
    };
    let mut rows: Vec<Row<'a>> = chunk.in_sync.iter().map(|rid| row(*rid)).collect();
    let counts: Vec<(String, u64)> =
        rows.iter().filter_map(|row| Some((row.node.clone()?, row.seen.rows?))).collect();
    let differ = counts.iter().any(|(_, rows)| Some(*rows) != counts.first().map(|first| first.1));
    for row in rows.iter_mut().filter(|row| row.seen.wrong.is_none()) {
        if differ {
            let counts = counts.iter().map(|(node, rows)| format!("{rows} on {node}"));
            let counts: Vec<String> = counts.collect();
            row.seen.wrong =
                Some(format!("replicas have different numbers of rows: {}", counts.join(", ")));
        } else if row.seen.rows.is_some_and(|rows| rows > chunk.rows) {
            let rows = row.seen.rows.unwrap_or_default();
            row.seen.wrong =
                Some(format!("replica has {rows} rows, but only {} were committed", chunk.rows));
        }
    }
    rows
}

fn result_row(Row { table, chunk, node, seen, .. }: Row<'_>) -> CheckedReplicaRow {
    CheckedReplicaRow {
        hypertable_schema: table.schema.clone(),
        hypertable_name: table.name.clone(),
        chunk_name: chunk.name.clone(),
        chunk_id: signed(chunk.id.0),
        node_name: node,
        csn: signed(chunk.last_csn.0),
        rows: seen.rows.map(signed),
        ok: match (&seen.wrong, &seen.unknown) {
            (Some(_), _) => Some(false),
            (None, Some(_)) => None,
            (None, None) => Some(true),
        },
        problem: seen.wrong.or(seen.unknown),
    }
}
