//! `add_data_node`: adds a running data node to the cluster.

use std::time::{Duration, Instant};

use hypertide_proto::{error::RpcError, wire::storage::AdoptRequest};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::DATABASE;
use hypertide_system_catalog::typed_row::typed_row;

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, flag, optional, required, with_default},
    result_shape::OneRow,
    returning,
};
use crate::{Session, session::Frame};

const PORT_MAX: i64 = 65_535;
/// Maximum time for a node to register after it was added.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two checks of the registration.
const LOOK_DELAY: Duration = Duration::from_millis(100);

pub(super) const ADD_DATA_NODE: AdminFunction = AdminFunction {
    name: "add_data_node",
    summary: "Adds a running data node to the cluster.",
    parameters: &[
        required("node_name", Type::Name),
        required("host", Type::Text),
        optional("database", Type::Name),
        with_default("port", Type::Integer, "5461"),
        flag("if_not_exists", false),
        flag("bootstrap", true),
        optional("password", Type::Text),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<AddedNodeRow>, add),
};

typed_row! {
    /// Result of `add_data_node`.
    struct AddedNodeRow {
        node_name: Text,
        host: Text,
        port: Int4,
        database: Text = DATABASE.to_owned(),
        node_created: Bool,
        database_created: Bool = false,
        extension_created: Bool = false,
    }
}

/// Adds a data node and waits until the catalog lists it.
async fn add(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<AddedNodeRow, Error> {
    if session.block.is_explicit() {
        return Err(Error::of("25001", "add_data_node cannot run inside a transaction block"));
    }
    let name = arguments.text("node_name")?;
    let name = name.ok_or_else(|| Error::of("22023", "data node name cannot be NULL"))?;
    let host = arguments.text("host")?;
    let host = host.ok_or_else(|| {
        Error::of("22023", "a host needs to be specified")
            .with_hint("Provide a host name or IP address of a data node to add.")
    })?;
    let port = arguments.int("port")?.expect("the port has a default");
    if !(1..=PORT_MAX).contains(&port) {
        return Err(Error::of("22023", format_args!("invalid port number {port}"))
            .with_hint(format_args!("The port number must be between 1 and {PORT_MAX}.")));
    }
    let catalog = &frame.snapshot.image.catalog;
    if catalog.data_node_named(&name).is_some() {
        let message = format!("server \"{name}\" already exists");
        if !arguments.flag("if_not_exists")? {
            return Err(Error::of("42710", message));
        }
        session.notice("NOTICE", "42710", format_args!("{message}, skipping"));
        return Ok(AddedNodeRow { node_name: name, host, port, node_created: false });
    }
    let address = format!("{host}:{port}");
    let access = catalog.access_nodes().map(|node| node.rpc.clone()).collect();
    adopt(session, &name, &address, access).await?;
    wait(session, &name).await?;
    Ok(AddedNodeRow { node_name: name, host, port, node_created: true })
}

async fn adopt(
    session: &Session,
    name: &str,
    address: &str,
    access: Vec<String>,
) -> Result<(), Error> {
    let cluster = session.engine.catalog.cluster();
    let cluster = cluster
        .ok_or_else(|| Error::of("57P03", "this access node does not belong to a cluster yet"))?;
    let request =
        AdoptRequest { cluster: cluster.0.to_vec().into(), name: name.to_owned(), access };
    let unreachable = |why: &dyn std::fmt::Display| {
        Error::of("08001", format_args!("could not connect to data node \"{name}\" at {address}"))
            .with_detail(why)
    };
    let mut client =
        session.engine.channels.storage(address).map_err(|error| unreachable(&error))?;
    match tokio::time::timeout(REGISTER_TIMEOUT, client.adopt(request)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(status)) => {
            let error = RpcError::from(status);
            match error.code {
                hypertide_proto::error::Code::Unavailable => Err(unreachable(&error)),
                _ => Err(Error::of("55000", format_args!("cannot add \"{name}\" as a data node"))
                    .with_detail(error)),
            }
        }
        Err(_) => Err(unreachable(&"no reply in time")),
    }
}

/// Waits until the catalog lists the node.
async fn wait(session: &mut Session, name: &str) -> Result<(), Error> {
    let deadline = session.deadline().min(Instant::now() + REGISTER_TIMEOUT);
    loop {
        let image = session.engine.catalog.barrier(deadline).await?;
        if image.catalog.data_node_named(name).is_some() {
            session.changed_at(image.applied);
            return Ok(());
        }
        if Instant::now() + LOOK_DELAY >= deadline {
            return Err(Error::of(
                "57014",
                format_args!("data node \"{name}\" was added but did not register in time"),
            ));
        }
        tokio::time::sleep(LOOK_DELAY).await;
    }
}
