//! `hypertide_accept_loss`: an operator gives up the lost commits of a damaged chunk and continues with what one data
//! node still has.
//!
//! First the data nodes are asked which commits they have. The best one is then told to stop waiting for later commits,
//! since these can no longer arrive. Finally the catalog records this position as the end of the chunk. A dry run stops
//! after the first step.

use std::time::Duration;

use hypertide_meta::catalog::{Chunk, ChunkState, Command, DataNode, Held, Loss, Outcome};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn},
    wire::storage::{ChunkPoint, PointWanted, PointsRequest, SettleRequest},
};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::regclass;
use hypertide_system_catalog::typed_row::{signed, typed_row};

use super::{
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, flag, optional, required},
        result_shape::OneRow,
        returning,
    },
    move_chunk::find_chunk,
};
use crate::{Engine, Session, session::Frame};

/// Maximum wait for a reply.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for a replica to write its data to its file.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const HYPERTIDE_ACCEPT_LOSS: AdminFunction = AdminFunction {
    name: "hypertide_accept_loss",
    summary: "Gives up the lost commits of a damaged chunk, so that it can be used again.",
    parameters: &[
        required("chunk", Type::Regclass),
        optional("node_name", Type::Name),
        flag("dry_run", false),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<LossRow>, run),
};

typed_row! {
    /// The result. Commits after the first number, up to and including the second, are lost.
    struct LossRow {
        chunk_name: Text,
        node_name: Text,
        lost_after: Int8,
        lost_up_to: Int8,
        accepted: Bool,
    }
}

/// Accepts the loss; a dry run only returns what would be lost.
async fn run(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<LossRow, Error> {
    if session.block.is_explicit() {
        let message = "hypertide_accept_loss cannot run inside a transaction block";
        return Err(Error::of("25001", message));
    }
    let name = arguments.text("chunk")?.ok_or_else(|| Error::of("22023", "invalid chunk"))?;
    let id = find(frame, &name)?;
    let dry = arguments.flag("dry_run")?;
    let wanted = arguments.text("node_name")?;
    // The barrier ensures that earlier decisions about the chunk are seen.
    let image = session.engine.catalog.barrier(session.commit_deadline()).await?;
    let gone = || Error::of("42P01", format_args!("chunk \"{name}\" was dropped concurrently"));
    let chunk = image.catalog.chunk(id).ok_or_else(gone)?;
    if chunk.state != ChunkState::Damaged {
        let message = format_args!("chunk \"{}\" is {}, not damaged", chunk.name, chunk.state);
        return Err(Error::of("55000", message));
    }
    let holders = chunk.left.iter().filter_map(|(rid, _)| {
        let node = image.catalog.data_node(rid.node).filter(|node| node.rid == *rid)?;
        wanted.as_ref().is_none_or(|wanted| *wanted == node.name).then_some(node)
    });
    let (node, end) = longest(&session.engine, chunk, holders.collect()).await?;
    let up_to = chunk.last_csn;
    if dry {
        return Ok(row(chunk, node, Loss { after: end, up_to }, false));
    }
    if chunk.joining.iter().any(|joiner| joiner.rid == node.rid) {
        // If this copy finished between the next two steps, the replica would count as complete, without the commits
        // that it drops.
        session.propose(Command::DropJoin { chunk: id, rid: node.rid }).await?;
    }
    let point = settle(&session.engine, chunk, node).await.map_err(|error| {
        let (chunk, node) = (&chunk.name, &node.name);
        Error::of("55000", format_args!("data node \"{node}\" could not settle chunk \"{chunk}\""))
            .with_detail(error)
    })?;
    let rows = point.rows;
    let held = held(chunk.id, &point)?;
    let outcome = session.propose(Command::AcceptLoss { rid: node.rid, held, rows }).await?;
    let Outcome::LossAccepted { loss, .. } = outcome else {
        return Err(Error::of(
            "XX000",
            format_args!("unexpected reply from the catalog: {outcome:?}"),
        ));
    };
    tracing::warn!(
        "accepted the loss of commits of chunk {} ({id}): the replica on {} is now complete, \
         commits after {} up to {} are lost",
        chunk.name,
        node.name,
        loss.after,
        loss.up_to
    );
    Ok(row(chunk, node, loss, true))
}

/// Finds a chunk by its name, including those of reference tables.
fn find(frame: &Frame, text: &str) -> Result<ChunkId, Error> {
    let (_, name) = regclass(text)?;
    let catalog = &frame.snapshot.image.catalog;
    let plain = |chunk: &&Chunk| {
        let table = catalog.table(chunk.table);
        chunk.name == name && table.is_some_and(|table| table.hypertable().is_none())
    };
    match catalog.chunks().find(plain) {
        Some(chunk) => Ok(chunk.id),
        None => find_chunk(frame, text).map(|chunk| chunk.id),
    }
}

/// Returns the data node that has the most commits of a chunk, and the last of these.
async fn longest<'a>(
    engine: &Engine,
    chunk: &Chunk,
    nodes: Vec<&'a DataNode>,
) -> Result<(&'a DataNode, Csn), Error> {
    let (mut best, mut silent) = (None, Vec::new());
    for node in nodes {
        match applied(engine, chunk.id, node).await {
            Ok(Some(csn)) if best.is_none_or(|(_, most)| csn > most) => best = Some((node, csn)),
            Ok(_) => {}
            Err(error) => silent.push(format!("{}: {error}", node.name)),
        }
    }
    best.ok_or_else(|| {
        let message =
            format_args!("no responding data node has usable data of chunk \"{}\"", chunk.name);
        let error = Error::of("55000", message);
        if silent.is_empty() { error } else { error.with_detail(silent.join("; ")) }
    })
}

/// Returns the last commit of a chunk that a data node has applied; `None` if it has no replica.
async fn applied(
    engine: &Engine,
    chunk: ChunkId,
    node: &DataNode,
) -> Result<Option<Csn>, RpcError> {
    let request = PointsRequest {
        cluster: cluster(engine)?,
        rid: Some(node.rid.into()),
        wanted: vec![PointWanted { chunk: chunk.0, csn: 0 }],
    };
    let mut client = engine.channels.storage(&node.rpc)?;
    let reply = tokio::time::timeout(ASK_TIMEOUT, client.points(request)).await;
    let found = reply.map_err(|_| silent())??.into_inner().found;
    Ok(found.first().filter(|found| found.held).map(|found| Csn(found.applied_csn)))
}

async fn settle(engine: &Engine, chunk: &Chunk, node: &DataNode) -> Result<ChunkPoint, RpcError> {
    let (cluster, rid) = (cluster(engine)?, Some(node.rid.into()));
    let mut client = engine.channels.storage(&node.rpc)?;
    let request = SettleRequest { cluster, rid, chunk: chunk.id.0, epoch: chunk.epoch.0 };
    let reply = tokio::time::timeout(SETTLE_TIMEOUT, client.settle(request)).await;
    let point = reply.map_err(|_| silent())??.into_inner().point;
    point.ok_or_else(|| RpcError::new(Code::NotFound, "the data node no longer has the chunk"))
}

fn cluster(engine: &Engine) -> Result<bytes::Bytes, RpcError> {
    let gone =
        || RpcError::new(Code::Unavailable, "this access node does not belong to a cluster yet");
    Ok(engine.catalog.cluster().ok_or_else(gone)?.0.to_vec().into())
}

fn silent() -> RpcError {
    RpcError::new(Code::DeadlineExceeded, "no reply in time")
}

fn held(chunk: ChunkId, point: &ChunkPoint) -> Result<Held, Error> {
    let chain = point.chain.as_ref().try_into().map(u128::from_be_bytes);
    let chain = chain.map_err(|_| Error::of("XX000", "running hash does not have 16 bytes"))?;
    Ok(Held { chunk, csn: Csn(point.csn), chain })
}

fn row(chunk: &Chunk, node: &DataNode, loss: Loss, accepted: bool) -> LossRow {
    LossRow {
        chunk_name: chunk.name.clone(),
        node_name: node.name.clone(),
        lost_after: signed(loss.after.0),
        lost_up_to: signed(loss.up_to.0),
        accepted,
    }
}
