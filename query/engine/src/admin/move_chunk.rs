//! `copy_chunk` and `move_chunk`: orders that the Raft leader carries out while the statement waits.
//!
//! The order is stored in the catalog. It therefore continues if this access node fails or the statement is cancelled.
//! `cleanup_copy_chunk_operation` cancels it.

use std::time::{Duration, Instant};

use hypertide_meta::catalog::{Chunk, Command, DataNode, Order};
use hypertide_proto::ids::{ChunkId, NodeId};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::regclass;
use hypertide_system_catalog::typed_row::cell_types::Text;

use super::{
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, optional, required},
        result_shape::{EmptyText, OneValue},
        returning,
    },
    registry::without_effect::{NO_TABLESPACES, report_no_effect},
};
use crate::{Session, session::Frame};

/// Pause between two checks of the chunk's replicas.
const LOOK_DELAY: Duration = Duration::from_millis(100);

pub(super) const COPY_CHUNK: AdminFunction = AdminFunction {
    name: "copy_chunk",
    summary: "Copies a chunk to another data node.",
    parameters: &[
        required("chunk", Type::Regclass),
        required("source_node", Type::Name),
        required("destination_node", Type::Name),
        optional("operation_id", Type::Name),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Text>, order, false),
};

pub(super) const MOVE_CHUNK: AdminFunction = AdminFunction {
    name: "move_chunk",
    summary: "Moves a replica of a chunk to another data node.",
    parameters: &[
        required("chunk", Type::Regclass),
        required("source_node", Type::Name),
        required("destination_node", Type::Name),
        optional("operation_id", Type::Name),
        optional("destination_tablespace", Type::Name),
        optional("index_destination_tablespace", Type::Name),
        optional("reorder_index", Type::Regclass),
        optional("verbose", Type::Boolean),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Text>, move_chunk),
};

pub(super) const CLEANUP_COPY_CHUNK_OPERATION: AdminFunction = AdminFunction {
    name: "cleanup_copy_chunk_operation",
    summary: "Cancels the copy or move of a chunk.",
    parameters: &[required("operation_id", Type::Name)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, cleanup),
};

/// `move_chunk`, to a data node or to a tablespace.
async fn move_chunk(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<String, Error> {
    let has_any = |names: &[&str]| names.iter().any(|name| arguments.get(name).is_some());
    if has_any(&[
        "destination_tablespace",
        "index_destination_tablespace",
        "reorder_index",
        "verbose",
    ]) {
        if has_any(&["source_node", "destination_node", "operation_id"]) {
            return Err(Error::of("22023", "move_chunk takes either data nodes or tablespaces"));
        }
        chunk_of(frame, arguments)?;
        report_no_effect(session, NO_TABLESPACES);
        return Ok(String::new());
    }
    order(session, frame, arguments, true).await
}

/// Orders a copy or a move, and waits until it is done.
async fn order(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    moves: bool,
) -> Result<String, Error> {
    let what = if moves { "move_chunk" } else { "copy_chunk" };
    if session.block.is_explicit() {
        return Err(Error::of(
            "25001",
            format_args!("{what} cannot run inside a transaction block"),
        ));
    }
    let chunk = chunk_of(frame, arguments)?;
    let source = node_of(frame, arguments, "source_node")?;
    let target = node_of(frame, arguments, "destination_node")?;
    if source.id() == target.id() {
        return Err(Error::of("42710", "source and destination data node match"));
    }
    if !chunk.in_sync.contains(&source.rid) {
        let (chunk, node) = (&chunk.name, &source.name);
        let message =
            format_args!("chunk \"{chunk}\" does not exist on source data node \"{node}\"");
        return Err(Error::of("42704", message));
    }
    let operation = match arguments.text("operation_id")? {
        Some(operation) => checked(operation)?,
        None => format!("ts_copy_{}_{}_{}", chunk.id.0, target.id().0, frame.snapshot.csn.0),
    };
    let order = Order {
        operation: operation.clone(),
        chunk: chunk.id,
        target: target.id(),
        source: moves.then(|| source.id()),
        at_ms: 0,
    };
    let (chunk, target, source) = (chunk.id, target.id(), order.source);
    session.propose(Command::OrderCopy(order)).await?;
    wait(session, &operation, (chunk, target, source)).await?;
    Ok(operation)
}

/// Cancels an order.
async fn cleanup(
    session: &mut Session,
    _frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let operation = arguments.text("operation_id")?;
    let operation =
        operation.ok_or_else(|| Error::of("22023", "invalid chunk copy operation id"))?;
    session.propose(Command::CancelOrder { operation }).await?;
    Ok(())
}

/// Waits until the replica at the target is in sync and, for a move, the one at the source is removed.
async fn wait(
    session: &mut Session,
    operation: &str,
    (chunk, target, source): (ChunkId, NodeId, Option<NodeId>),
) -> Result<(), Error> {
    let deadline = session.deadline();
    loop {
        // This fails while there is no leader, but the order remains in the catalog.
        if let Ok(image) = session.engine.catalog.barrier(session.commit_deadline()).await {
            let Some(now) = image.catalog.chunk(chunk) else {
                return Err(Error::of("55000", "the chunk was dropped during the operation"));
            };
            let at = |node: NodeId| now.in_sync.iter().any(|rid| rid.node == node);
            if at(target) && !source.is_some_and(at) {
                session.changed_at(image.applied);
                return Ok(());
            }
            if image.catalog.orders().all(|order| order.operation != operation) {
                return Err(Error::of("57014", "the operation was cancelled"));
            }
        }
        if Instant::now() + LOOK_DELAY >= deadline {
            let message =
                "timed out waiting for the chunk; the operation continues in the background";
            return Err(Error::of("57014", message));
        }
        tokio::time::sleep(LOOK_DELAY).await;
    }
}

pub(super) fn chunk_of<'a>(frame: &'a Frame, arguments: &Arguments) -> Result<&'a Chunk, Error> {
    let text = arguments.text("chunk")?.ok_or_else(|| Error::of("22023", "invalid chunk"))?;
    find_chunk(frame, &text)
}

/// Finds a chunk by its name, with or without its schema.
pub(crate) fn find_chunk<'a>(frame: &'a Frame, text: &str) -> Result<&'a Chunk, Error> {
    let (schema, name) = regclass(text)?;
    let catalog = &frame.snapshot.image.catalog;
    let found = catalog.tables().filter_map(|table| table.hypertable().map(|made| (table, made)));
    let mut found = found
        .filter(|(_, made)| schema.as_ref().is_none_or(|schema| *schema == made.chunk_schema))
        .flat_map(|(table, _)| catalog.chunks_of(table.id))
        .filter(|chunk| chunk.name == name);
    found.next().ok_or_else(|| {
        let error = Error::of("42P01", format_args!("chunk \"{text}\" does not exist"));
        // The status of the cluster names the chunks of all databases.
        let named = catalog.chunks().find(|chunk| chunk.name == name);
        let home = named.and_then(|chunk| catalog.database(catalog.scope_of(chunk.table).database));
        match home.filter(|home| home.id != catalog.database_id() && frame.rights.is_superuser()) {
            Some(home) => error.with_hint(format_args!("Connect to database \"{}\".", home.name)),
            None => error,
        }
    })
}

fn node_of<'a>(
    frame: &'a Frame,
    arguments: &Arguments,
    parameter: &str,
) -> Result<&'a DataNode, Error> {
    let name = arguments.text(parameter)?;
    let name = name.ok_or_else(|| Error::of("22023", "invalid source or destination node"))?;
    let node = frame.snapshot.image.catalog.data_node_named(&name);
    node.ok_or_else(|| Error::of("42704", format_args!("data node \"{name}\" does not exist")))
}

fn checked(operation: String) -> Result<String, Error> {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if !operation.is_empty() && operation.len() < 64 && operation.bytes().all(plain) {
        return Ok(operation);
    }
    let message = format_args!("operation_id argument \"{operation}\" contains invalid characters");
    Err(Error::of("22023", message)
        .with_hint("Use lower case letters, digits and underscores, 63 at most."))
}
