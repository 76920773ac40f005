//! Functions that manage data nodes, their hypertables, and the number of replicas of a hypertable.
//!
//! The catalog checks all rules. This module converts arguments to commands and passes the catalog's notices to the
//! client.

use std::sync::Arc;

use hypertide_meta::catalog::{Block, Command, DataNode, Detach, Outcome, Table, TableKind};
use hypertide_proto::ids::NodeId;
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::DATABASE;
use hypertide_system_catalog::typed_row::{
    cell_types::{Bool, Int4},
    signed, typed_row,
};

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, flag, optional, required},
    result_shape::{EmptyText, OneRow, OneValue},
    returning,
};
use crate::{
    Session,
    session::{Frame, resolve_table::find_with_chunks},
};

/// Minimum rate of a chunk copy, in bytes per second. With less, it would never finish.
const COPY_RATE_MIN: i64 = 64 << 10;
const PORT_MAX: i64 = 65_535;
const FACTOR_MAX: i64 = 32_767;

pub(super) const ATTACH_DATA_NODE: AdminFunction = AdminFunction {
    name: "attach_data_node",
    summary: "Lets a hypertable place chunks on a data node.",
    parameters: &[
        required("node_name", Type::Name),
        required("hypertable", Type::Regclass),
        flag("if_not_attached", false),
        flag("repartition", true),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<AttachedNodeRow>, attach),
};

pub(super) const DETACH_DATA_NODE: AdminFunction = AdminFunction {
    name: "detach_data_node",
    summary: "Detaches a data node from one hypertable, or from all.",
    parameters: &[
        required("node_name", Type::Name),
        optional("hypertable", Type::Regclass),
        flag("if_attached", false),
        flag("force", false),
        flag("repartition", false),
        flag("drop_remote_data", false),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, detach),
};

pub(super) const DELETE_DATA_NODE: AdminFunction = AdminFunction {
    name: "delete_data_node",
    summary: "Removes a data node from the cluster.",
    parameters: &[
        required("node_name", Type::Name),
        flag("if_exists", false),
        flag("force", false),
        flag("repartition", false),
        flag("drop_database", false),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, delete),
};

pub(super) const ALTER_DATA_NODE: AdminFunction = AdminFunction {
    name: "alter_data_node",
    summary: "Changes the address or the availability of a data node.",
    parameters: &[
        required("node_name", Type::Name),
        optional("host", Type::Text),
        optional("database", Type::Name),
        optional("port", Type::Integer),
        optional("available", Type::Boolean),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<AlteredNodeRow>, alter),
};

pub(super) const BLOCK_NEW_CHUNKS: AdminFunction = AdminFunction {
    name: "block_new_chunks",
    summary: "Stops placing new chunks on a data node.",
    parameters: &[
        required("data_node_name", Type::Name),
        optional("hypertable", Type::Regclass),
        flag("force", false),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, block, true),
};

pub(super) const ALLOW_NEW_CHUNKS: AdminFunction = AdminFunction {
    name: "allow_new_chunks",
    summary: "Resumes placing new chunks on a data node.",
    parameters: &[required("data_node_name", Type::Name), optional("hypertable", Type::Regclass)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, block, false),
};

pub(super) const DRAIN_DATA_NODE: AdminFunction = AdminFunction {
    name: "drain_data_node",
    summary: "Starts or stops moving the chunks of a data node to other nodes.",
    parameters: &[required("node_name", Type::Name), flag("draining", true)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, drain),
};

pub(super) const SET_REPLICATION_FACTOR: AdminFunction = AdminFunction {
    name: "set_replication_factor",
    summary: "Sets the number of replicas of a hypertable or an ordinary table.",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("replication_factor", Type::Integer),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, set_replication_factor),
};

pub(super) const SET_DEFAULT_REPLICATION_FACTOR: AdminFunction = AdminFunction {
    name: "set_default_replication_factor",
    summary: "Sets the number of replicas for all hypertables that name none, and counts those that change.",
    parameters: &[required("replication_factor", Type::Integer)],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, set_default_factor),
};

pub(super) const SET_MIN_IN_SYNC: AdminFunction = AdminFunction {
    name: "set_min_in_sync",
    summary: "Sets the number of in-sync replicas that a hypertable needs to accept writes.",
    parameters: &[required("hypertable", Type::Regclass), required("replicas", Type::Integer)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, set_min_in_sync),
};

pub(super) const SET_REBALANCING: AdminFunction = AdminFunction {
    name: "set_rebalancing",
    summary: "Turns automatic rebalancing on or off, and limits the speed of chunk copies.",
    parameters: &[
        optional("enabled", Type::Boolean),
        optional("bytes_per_second", Type::Bigint),
        optional("repair_bytes_per_second", Type::Bigint),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<RebalancingRow>, set_rebalancing),
};

typed_row! {
    /// Result of `attach_data_node`.
    struct AttachedNodeRow {
        hypertable_id: Int4,
        node_hypertable_id: Int4,
        node_name: Text,
    }
}

typed_row! {
    /// Result of `alter_data_node`.
    struct AlteredNodeRow {
        node_name: Text,
        host: Text,
        port: Option<Int4>,
        database: Text = DATABASE.to_owned(),
        available: Bool,
    }
}

typed_row! {
    /// Result of `set_rebalancing`.
    struct RebalancingRow {
        enabled: Bool,
        bytes_per_second: Int8,
    }
}

/// `set_rebalancing`: turns automatic rebalancing on or off, and limits the speed of all chunk copies. Settings that
/// are not given stay as they are; the result shows the current ones.
async fn set_rebalancing(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<RebalancingRow, Error> {
    let now = frame.snapshot.image.catalog.rebalancing();
    let mut wanted = now.clone();
    if let Some(enabled) = arguments.bool("enabled")? {
        wanted.enabled = enabled;
    }
    let read_rate = |name| match arguments.int(name)? {
        Some(rate) if rate < COPY_RATE_MIN => {
            Err(Error::of("22023", "invalid number of bytes per second")
                .with_hint(format_args!("The number must be at least {COPY_RATE_MIN}.")))
        }
        rate => Ok(rate.map(i64::unsigned_abs)),
    };
    wanted.bytes_per_second = read_rate("bytes_per_second")?.unwrap_or(now.bytes_per_second);
    wanted.repair_bytes_per_second =
        read_rate("repair_bytes_per_second")?.or(now.repair_bytes_per_second);
    if wanted != *now {
        session.propose(Command::SetRebalancing(wanted.clone())).await?;
    }
    Ok(RebalancingRow {
        enabled: wanted.enabled,
        bytes_per_second: signed(wanted.bytes_per_second),
    })
}

/// `attach_data_node`.
async fn attach(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<AttachedNodeRow, Error> {
    let node = node_name(arguments, "node_name")?;
    let table = named_hypertable(session, frame, arguments)?;
    let table = table.ok_or_else(|| Error::of("22023", "hypertable cannot be NULL"))?;
    let command = Command::AttachDataNode {
        node: node.clone(),
        table: table.id,
        if_not_attached: arguments.flag("if_not_attached")?,
        repartition: arguments.flag("repartition")?,
    };
    nodes(session, command).await?;
    let id = signed(table.id.0);
    Ok(AttachedNodeRow { hypertable_id: id, node_hypertable_id: id, node_name: node })
}

/// `detach_data_node`.
async fn detach(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<i64, Error> {
    let node = node_name(arguments, "node_name")?;
    let table = named_hypertable(session, frame, arguments)?.map(|table| table.id);
    let how = Detach {
        if_attached: arguments.flag("if_attached")?,
        force: arguments.flag("force")?,
        repartition: arguments.flag("repartition")?,
    };
    let changed = nodes(session, Command::DetachDataNode { node, table, how }).await?;
    Ok(signed(changed))
}

/// `delete_data_node`.
async fn delete(
    session: &mut Session,
    _frame: &Frame,
    arguments: &Arguments,
) -> Result<bool, Error> {
    let command = Command::DeleteDataNode {
        node: node_name(arguments, "node_name")?,
        if_exists: arguments.flag("if_exists")?,
        how: Detach {
            if_attached: true,
            force: arguments.flag("force")?,
            repartition: arguments.flag("repartition")?,
        },
    };
    let changed = nodes(session, command).await?;
    Ok(changed > 0)
}

/// `alter_data_node`; with only the name it shows the node.
async fn alter(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<AlteredNodeRow, Error> {
    let name = node_name(arguments, "node_name")?;
    let old = existing(frame, &name)?;
    let (host, port) = old.rpc.rsplit_once(':').unwrap_or((&old.rpc, ""));
    let (new_host, new_port) = (arguments.text("host")?, arguments.int("port")?);
    if let Some(port) = new_port.filter(|port| !(1..=PORT_MAX).contains(port)) {
        return Err(Error::of("22023", format_args!("invalid port number {port}"))
            .with_hint(format_args!("The port number must be between 1 and {PORT_MAX}.")));
    }
    if arguments.text("database")?.is_some_and(|database| database != DATABASE) {
        let message = format_args!("a data node has one database, \"{DATABASE}\"");
        return Err(Error::of("0A000", message));
    }
    let available = arguments.bool("available")?;
    let moved = new_host.is_some() || new_port.is_some();
    let rpc = moved.then(|| {
        let host = new_host.as_deref().unwrap_or(host);
        let port = new_port.map_or_else(|| port.to_owned(), |port| port.to_string());
        format!("{host}:{port}")
    });
    if rpc.is_none() && available.is_none() {
        return Ok(shown(old));
    }
    let command = Command::AlterDataNode { node: name.clone(), rpc, available };
    session.propose(command).await?;
    let frame = session.frame().await?;
    Ok(shown(existing(&frame, &name)?))
}

/// `block_new_chunks` and `allow_new_chunks`.
async fn block(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    block: bool,
) -> Result<i64, Error> {
    let name = node_name(arguments, "data_node_name")?;
    let table = named_hypertable(session, frame, arguments)?.map(|table| table.id);
    let force = block && arguments.flag("force")?;
    let node = existing(frame, &name)?.id();
    let command = Command::BlockNewChunks(Block { node, table, block, force });
    Ok(signed(nodes(session, command).await?))
}

/// `set_replication_factor`.
async fn set_replication_factor(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let table = named_table(session, frame, arguments)?;
    let table = table.ok_or_else(|| Error::of("22023", "hypertable cannot be NULL"))?;
    let factor = check_factor(arguments.int("replication_factor")?)?;
    let factor =
        table.hypertable().map_or(factor, |_| fit_restored_factor(session, &table, factor));
    nodes(session, Command::SetReplicationFactor { table: table.id, factor }).await?;
    Ok(())
}

/// `set_default_replication_factor`.
async fn set_default_factor(
    session: &mut Session,
    _frame: &Frame,
    arguments: &Arguments,
) -> Result<i64, Error> {
    let factor = check_factor(arguments.int("replication_factor")?)?;
    Ok(signed(nodes(session, Command::SetDefaultReplicationFactor(factor)).await?))
}

/// Refuses a replication factor that is NULL or out of range.
pub(super) fn check_factor(factor: Option<i64>) -> Result<u16, Error> {
    let factor = factor.filter(|factor| (1..=FACTOR_MAX).contains(factor));
    factor.and_then(|factor| u16::try_from(factor).ok()).ok_or_else(|| {
        Error::of("22023", "invalid replication factor").with_hint(format_args!(
            "A hypertable's replication factor must be between 1 and {FACTOR_MAX}."
        ))
    })
}

/// Lowers a factor to the number of data nodes, with a warning, while the session restores a dump.
pub(super) fn fit_restored_factor(session: &mut Session, table: &Table, factor: u16) -> u16 {
    let nodes = session.engine.catalog.image().catalog.data_nodes().count();
    let fewer = u16::try_from(nodes).ok().filter(|nodes| (1..factor).contains(nodes));
    let Some(nodes) = fewer.filter(|_| session.settings.is_restoring()) else { return factor };
    let name = &table.name;
    let message = format_args!(
        "hypertable \"{name}\" gets the replication factor {nodes} instead of {factor}: there are no more data nodes"
    );
    session.notice("WARNING", "01000", message);
    nodes
}

/// `drain_data_node`: starts or stops moving the chunks of a node to other nodes. Returns false if nothing changed.
async fn drain(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<bool, Error> {
    let node = node_name(arguments, "node_name")?;
    let draining = arguments.flag("draining")?;
    let known = existing(frame, &node)?;
    let changed = known.draining != draining;
    if changed && draining {
        check_drain(frame, known)?;
    }
    if changed {
        session.propose(Command::SetDraining { node, draining }).await?;
    }
    Ok(changed)
}

/// Refuses to drain a node if too few others remain for the replicas of a hypertable: draining would never end.
fn check_drain(frame: &Frame, node: &DataNode) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let stays = |other: &NodeId| {
        let other = catalog.data_node(*other).filter(|other| other.id() != node.id());
        other.is_some_and(|other| !other.draining && !other.unavailable)
    };
    for table in catalog.all_tables() {
        let Some(made) = table.hypertable() else { continue };
        let held = catalog.replicas(table.id, node.id()) > 0;
        let stay = made.data_nodes.iter().filter(|other| stays(other)).count();
        let required = catalog.nodes_required(table);
        if held && stay < required {
            let name = &table.name;
            let message = format_args!(
                "insufficient number of data nodes for distributed hypertable \"{name}\""
            );
            return Err(Error::of("TS160", message)
                .with_detail(format_args!(
                    "{stay} data nodes would be left for {required} replicas."
                ))
                .with_hint("Attach another data node or lower the replication factor."));
        }
    }
    Ok(())
}

/// `set_min_in_sync`: sets the number of in-sync replicas that a hypertable needs to accept writes.
async fn set_min_in_sync(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let table = named_hypertable(session, frame, arguments)?;
    let table = table.ok_or_else(|| Error::of("22023", "hypertable cannot be NULL"))?;
    let replicas = arguments.int("replicas")?;
    let replicas = replicas.and_then(|replicas| u16::try_from(replicas).ok());
    let replicas = replicas.filter(|replicas| *replicas > 0).ok_or_else(|| {
        Error::of("22023", "invalid number of replicas")
            .with_hint("The number must be between 1 and the replication factor.")
    })?;
    session.propose(Command::SetMinInSync { table: table.id, replicas }).await?;
    Ok(())
}

/// Proposes a command about data nodes and passes on its notices; returns the number of changes.
async fn nodes(session: &mut Session, command: Command) -> Result<u64, Error> {
    match session.propose(command).await? {
        Outcome::Nodes { changed, notices } => {
            for notice in notices {
                let (severity, code) =
                    if notice.warning { ("WARNING", "01000") } else { ("NOTICE", "00000") };
                session.notice(severity, code, notice.text);
            }
            Ok(changed)
        }
        _ => Ok(0),
    }
}

fn node_name(arguments: &Arguments, parameter: &str) -> Result<String, Error> {
    let name = arguments.text(parameter)?;
    name.ok_or_else(|| Error::of("22023", "data node name cannot be NULL"))
}

fn existing<'a>(frame: &'a Frame, name: &str) -> Result<&'a DataNode, Error> {
    let node = frame.snapshot.image.catalog.data_node_named(name);
    node.ok_or_else(|| Error::of("42704", format_args!("data node \"{name}\" does not exist")))
}

/// Returns the hypertable that the arguments name, if any.
fn named_hypertable(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Option<Arc<Table>>, Error> {
    match named_table(session, frame, arguments)? {
        Some(table) if table.kind == TableKind::Reference => {
            Err(Error::of("TS001", format_args!("table \"{}\" is not a hypertable", table.name)))
        }
        table => Ok(table),
    }
}

fn named_table(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Option<Arc<Table>>, Error> {
    let Some(relation) = arguments.text("hypertable")? else { return Ok(None) };
    let (schema, name) = frame.split_regclass(&relation)?;
    find_with_chunks(&frame.snapshot.image, schema.as_deref(), &name, &session.search_path())
        .map(Some)
}

fn shown(node: &DataNode) -> AlteredNodeRow {
    let (host, port) = node.rpc.rsplit_once(':').unwrap_or((&node.rpc, ""));
    AlteredNodeRow {
        node_name: node.name.clone(),
        host: host.to_owned(),
        port: port.parse::<i32>().ok().map(i64::from),
        available: node.serves(),
    }
}
