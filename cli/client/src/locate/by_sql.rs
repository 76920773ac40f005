//! Finds the other ports of a cluster, and its state, through one SQL endpoint.
//!
//! Behind a tunnel, an address that the cluster names may lead to another cluster. So each one is used only after it has
//! answered with the same cluster id.

use std::sync::Arc;

use anyhow::{Context, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures::{FutureExt, StreamExt};
use hypertide_proto::{
    ids::ClusterId,
    wire::meta::{IdentityRequest, StatusReply},
};
use tokio::time::timeout;
use tokio_postgres::error::SqlState;

use super::{ANSWER_LIMIT, ask_all, no_answer};
use crate::{
    flight::Client,
    listen::split,
    login::{Login, SqlAddress},
};

/// Name of these sessions in `pg_stat_activity`.
const APPLICATION: &str = "hypertide";
const LOCAL_NODE: &str =
    "SELECT hypertide_cluster(), node_name, pg, flight FROM hypertide.access_nodes WHERE is_local";

/// The two SQL endpoints of an access node.
#[derive(Clone, Copy, Debug)]
pub enum SqlPort {
    Postgres,
    Flight,
}

impl SqlPort {
    /// Returns the row of [`LOCAL_NODE`].
    async fn describe_node(self, at: &SqlAddress) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Postgres => {
                let row = at.connect_untimed(APPLICATION).await?.query_one(LOCAL_NODE, &[]).await?;
                (0..row.len()).map(|column| Ok(row.try_get(column)?)).collect()
            }
            Self::Flight => {
                let mut rows = Client::connect(at).await?.run(LOCAL_NODE).await?.cells()?;
                rows.pop().context("the access node is not registered")
            }
        }
    }

    /// Returns the other SQL endpoint of the access node whose endpoint of this kind is `known`.
    pub async fn find_other(self, known: &SqlAddress) -> anyhow::Result<SqlAddress> {
        let node = self.describe_node(known).await?;
        let [.., pg, flight] = node.as_slice() else { anyhow::bail!("the node names no ports") };
        let (other, advertised) = match self {
            Self::Postgres => (Self::Flight, flight),
            Self::Flight => (Self::Postgres, pg),
        };
        let on_same_host = format!("{}:{}", split(&known.address)?.0, split(advertised)?.1);
        let probe = async |address: &str| {
            let at = SqlAddress { address: address.to_owned(), login: Arc::clone(&known.login) };
            let found = timeout(ANSWER_LIMIT, other.describe_node(&at)).await;
            let found = found.with_context(|| format!("{at} does not answer"))??;
            ensure!(found == node, "{at} belongs to another node than {known}");
            Ok(at)
        };
        match probe(&on_same_host).await {
            Err(_) if on_same_host != *advertised => probe(advertised).await,
            found => found,
        }
    }
}

/// Returns the first PostgreSQL endpoint that accepts the login, or else the last one.
pub(super) async fn first_serving(
    addresses: &[String],
    login: &Arc<Login>,
) -> anyhow::Result<SqlAddress> {
    let at = |address: &String| SqlAddress { address: address.clone(), login: Arc::clone(login) };
    let (last, others) = addresses.split_last().context("no access node is known")?;
    login.password()?;
    for candidate in others.iter().map(at) {
        let Err(error) = candidate.connect(APPLICATION).await else { return Ok(candidate) };
        let state = error.downcast_ref::<tokio_postgres::Error>().and_then(|error| error.code());
        // Any other refusal would be the same at the next node.
        let of_node = [
            SqlState::CANNOT_CONNECT_NOW,
            SqlState::TOO_MANY_CONNECTIONS,
            SqlState::ADMIN_SHUTDOWN,
        ];
        if state.is_some_and(|state| !of_node.contains(state)) {
            return Err(error);
        }
        tracing::info!("trying the next access node: {error:#}");
    }
    Ok(at(last))
}

/// Returns an endpoint for each of `count` connections: `known`, and in turn those of the other access nodes that answer.
pub async fn spread_connections(
    known: &SqlAddress,
    count: usize,
    one_node: bool,
) -> Vec<SqlAddress> {
    let mut all = vec![known.clone()];
    if count > 1 && !one_node {
        match find_other_nodes(known, count - 1).await {
            Ok(others) => all.extend(others),
            Err(error) => tracing::debug!("using only {known}: {error:#}"),
        }
    }
    all.into_iter().cycle().take(count).collect()
}

async fn find_other_nodes(known: &SqlAddress, count: usize) -> anyhow::Result<Vec<SqlAddress>> {
    // Each load takes other nodes if there are more than it needs.
    let sql = format!(
        "SELECT hypertide_cluster(), pg FROM hypertide.access_nodes WHERE NOT is_local ORDER BY random() LIMIT {count}"
    );
    let rows =
        timeout(ANSWER_LIMIT, known.connect_untimed(APPLICATION).await?.query(&sql, &[])).await??;
    let probes = rows.iter().map(async |row| {
        let at = SqlAddress { address: row.try_get(1)?, login: Arc::clone(&known.login) };
        let found = timeout(ANSWER_LIMIT, SqlPort::Postgres.describe_node(&at)).await??;
        ensure!(found.first() == Some(&row.try_get(0)?), "{at} belongs to another cluster");
        Ok(at)
    });
    let found = futures::future::join_all(probes).await.into_iter();
    Ok(found
        .filter_map(|own| {
            own.inspect_err(|error| tracing::debug!("leaving out an access node: {error:#}")).ok()
        })
        .collect())
}

/// Returns the internal addresses of the access nodes that answer.
pub(super) async fn internal_addresses(pg: &SqlAddress) -> anyhow::Result<Vec<String>> {
    let sql = "SELECT hypertide_cluster(), array_agg(rpc) FROM hypertide.access_nodes";
    let row = pg.connect_untimed(APPLICATION).await?.query_one(sql, &[]).await?;
    let cluster: String = row.try_get(0)?;
    let mut answers = ask_all(&pg.login.channels()?, row.try_get(1)?, |mut client| {
        async move { Ok(client.identity(IdentityRequest::default()).await?.into_inner()) }.boxed()
    });
    let is_same = |id: &[u8]| id.try_into().is_ok_and(|id| ClusterId(id).to_string() == cluster);
    let mut addresses = Vec::new();
    let mut last = None;
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(node) if is_same(&node.cluster) => addresses.push(node.rpc),
            Ok(node) => last = Some(anyhow::anyhow!("{} belongs to another cluster", node.rpc)),
            Err(error) => last = Some(error),
        }
    }
    if addresses.is_empty() { no_answer(last) } else { Ok(addresses) }
}

/// Returns the state of the cluster, if the role may see it.
pub(super) async fn status(pg: &SqlAddress) -> anyhow::Result<StatusReply> {
    let client = pg.connect_untimed(APPLICATION).await?;
    let row = client.query_one("SELECT report FROM hypertide.cluster", &[]).await;
    let is_denied =
        row.as_ref().is_err_and(|error| error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE));
    ensure!(
        !is_denied,
        "role {} may not see the state of the cluster: grant it pg_monitor",
        pg.login.role()
    );
    let report: String = row.context("read the state of the cluster")?.try_get(0)?;
    Ok(StatusReply::from_report(&BASE64_STANDARD.decode(report)?)?)
}
