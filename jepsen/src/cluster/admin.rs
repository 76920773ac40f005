//! Queries about the state of the cluster, through its public endpoints.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::Context;
use hypertide_proto::wire::{
    meta::{IdentityRequest, StatusReply, StatusRequest},
    storage::{CheckChunkRequest, ChunksRequest},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpStream,
    task::AbortHandle,
};
use tokio_postgres::{NoTls, SimpleQueryMessage, SimpleQueryRow, config::SslMode};

use super::{Cluster, HTTP, Node, PG, POLL_INTERVAL, RPC, Role, certificates::Login};
use crate::checker::evidence::{CatalogChunk, Replica};

/// Time limit for connecting.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for a query.
const ASK_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for the status of a node.
const STATUS_LIMIT: Duration = Duration::from_secs(3);
/// Time limit for the answer whether a node is ready.
const READY_LIMIT: Duration = Duration::from_millis(500);
/// Time limit for checking the file of one replica.
const CHECK_LIMIT: Duration = Duration::from_secs(60);
/// Time during which a refused check is retried.
const REFUSAL_LIMIT: Duration = Duration::from_secs(3);
/// Time limit for checking the files of all replicas.
const CHECK_ALL_LIMIT: Duration = Duration::from_secs(60);

/// An SQL connection for queries about the cluster.
#[derive(Debug)]
pub(crate) struct Sql {
    client: tokio_postgres::Client,
}

impl Sql {
    /// Connects to an access node.
    pub(crate) async fn connect(node: &Node) -> anyhow::Result<Self> {
        let client = connect(node, CONNECT_LIMIT).await;
        Ok(Self { client: client.with_context(|| format!("connect to {}", node.name))? })
    }

    /// Connects to the access node with this address.
    pub(crate) async fn at_ip(
        ip: std::net::Ipv4Addr,
        login: Option<&Login>,
    ) -> anyhow::Result<Self> {
        Ok(Self { client: connect_to((&ip.to_string(), PG), login, CONNECT_LIMIT).await?.0 })
    }

    /// Connects to any PostgreSQL endpoint of an open cluster, `host:port`.
    pub(crate) async fn at(address: &str) -> anyhow::Result<Self> {
        let (host, port) = address.rsplit_once(':').context("an address has a port")?;
        let port = port.parse().context("a port is a number")?;
        let client = connect_to((host, port), None, CONNECT_LIMIT).await;
        Ok(Self { client: client.with_context(|| format!("connect to {address}"))?.0 })
    }

    /// Runs statements, and returns the rows of all of them.
    pub(crate) async fn run(&self, sql: &str) -> anyhow::Result<Vec<SimpleQueryRow>> {
        self.run_within(sql, ASK_LIMIT).await
    }

    /// Does the same with another time limit.
    pub(crate) async fn run_within(
        &self,
        sql: &str,
        limit: Duration,
    ) -> anyhow::Result<Vec<SimpleQueryRow>> {
        let answer = tokio::time::timeout(limit, self.client.simple_query(sql)).await;
        let answer = answer.with_context(|| format!("{sql} took over {limit:?}"))?;
        let messages = answer.map_err(|error| in_words(&error)).with_context(|| sql.to_owned())?;
        let rows = messages.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        Ok(rows.collect())
    }
}

/// Connects to the PostgreSQL endpoint of a node.
pub(crate) async fn connect(
    node: &Node,
    limit: Duration,
) -> Result<tokio_postgres::Client, anyhow::Error> {
    Ok(connect_abortable(node, limit).await?.0)
}

/// Connects, and also returns a handle that closes the socket at once. A dropped client first reads its pending results.
pub(crate) async fn connect_abortable(
    node: &Node,
    limit: Duration,
) -> anyhow::Result<(tokio_postgres::Client, AbortHandle)> {
    connect_to((&node.ip.to_string(), PG), node.login.as_ref(), limit).await
}

async fn connect_to(
    (host, port): (&str, u16),
    login: Option<&Login>,
    limit: Duration,
) -> anyhow::Result<(tokio_postgres::Client, AbortHandle)> {
    let mut settings = tokio_postgres::Config::new();
    settings.host(host).port(port).user("hypertide").dbname("hypertide");
    // The client's own calls report an error of the connection's task.
    let connect = async {
        let Some(login) = login else {
            let (client, connection) = settings.connect(NoTls).await?;
            return anyhow::Ok((client, tokio::spawn(connection).abort_handle()));
        };
        settings.password(login.password()).ssl_mode(SslMode::Require);
        let (client, connection) = settings.connect(login.postgres()).await?;
        Ok((client, tokio::spawn(connection).abort_handle()))
    };
    tokio::time::timeout(limit, connect).await.context("no answer")?
}

/// Converts an error to the message and SQLSTATE of the server, if it sent them.
pub(crate) fn in_words(error: &tokio_postgres::Error) -> anyhow::Error {
    match error.as_db_error() {
        Some(error) => anyhow::anyhow!("{}: {}", error.code().code(), error.message()),
        None => anyhow::anyhow!("{error}"),
    }
}

/// A row of `hypertide_check`: the state of one replica.
#[derive(Debug)]
pub(crate) struct Seen {
    /// Id of the chunk.
    pub(crate) chunk: u64,
    /// Name of the data node.
    pub(crate) node: String,
    /// True if the replica is correct; `None` if it could not be checked.
    pub(crate) whole: Option<bool>,
    /// Description of the problem.
    pub(crate) problem: String,
    /// Number of visible rows at the snapshot of the check.
    pub(crate) rows: Option<u64>,
}

/// Returns an error if a replica in the catalog was not checked. Chunks created after the check are ignored, because no
/// fault has damaged them.
fn all_seen(chunks: &[CatalogChunk], seen: &[Seen]) -> Result<(), String> {
    let newest = seen.iter().map(|seen| seen.chunk).max().unwrap_or_default();
    for chunk in chunks.iter().filter(|chunk| chunk.id <= newest) {
        let read =
            |node: &&String| seen.iter().any(|seen| seen.chunk == chunk.id && seen.node == **node);
        if let Some(node) = chunk.nodes.iter().find(|node| !read(node)) {
            return Err(format!("chunk {} at {node} was not read", chunk.id));
        }
    }
    Ok(())
}

impl Cluster {
    /// Returns the status that one access node reports. It asks the leader if it can.
    pub(crate) async fn status_at(&self, node: &Node) -> anyhow::Result<StatusReply> {
        self.ask_status(node, StatusRequest { forwarded: false }).await
    }

    /// Returns the status as one access node knows it by itself.
    pub(crate) async fn own_status(&self, node: &Node) -> anyhow::Result<StatusReply> {
        self.ask_status(node, StatusRequest { forwarded: true }).await
    }

    async fn ask_status(&self, node: &Node, request: StatusRequest) -> anyhow::Result<StatusReply> {
        let mut client = self.channels.meta(&node.address(RPC))?;
        let ask = client.status(request);
        let reply = tokio::time::timeout(STATUS_LIMIT, ask).await.context("no status in time")?;
        Ok(reply?.into_inner())
    }

    /// Returns the status from the first access node that knows a leader.
    pub(crate) async fn status(&self) -> anyhow::Result<StatusReply> {
        let mut last = anyhow::anyhow!("there is no access node");
        for node in self.of(Role::Access).filter(|node| node.state().is_some_and(|s| s != 'T')) {
            match self.status_at(node).await {
                Ok(status) if !status.leader.is_empty() => return Ok(status),
                Ok(_) => last = anyhow::anyhow!("{} knows no leader", node.name),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Returns true if a node answers calls. Its port is open before it does.
    pub(crate) async fn answers(&self, node: &Node) -> bool {
        let address = node.address(RPC);
        let ask = async {
            let (Ok(mut meta), Ok(mut storage)) =
                (self.channels.meta(&address), self.channels.storage(&address))
            else {
                return false;
            };
            let refused = match node.role {
                Role::Access => meta.identity(IdentityRequest::default()).await.err(),
                // Without the id of the cluster the node returns an error, which is an answer.
                Role::Data => storage.chunks(ChunksRequest::default()).await.err(),
            };
            refused.is_none_or(|status| std::error::Error::source(&status).is_none())
        };
        tokio::time::timeout(STATUS_LIMIT, ask).await.unwrap_or(false)
    }

    /// Returns true if a node is ready to serve, according to its HTTP endpoint.
    pub(crate) async fn is_ready(&self, node: &Node) -> bool {
        let ask = async {
            let stream = TcpStream::connect((node.ip, HTTP)).await?;
            match &node.login {
                None => health(stream).await,
                Some(login) => health(login.encrypt(&node.ip.to_string(), stream).await?).await,
            }
        };
        let answer = tokio::time::timeout(READY_LIMIT, ask).await;
        let status = answer.ok().and_then(Result::ok).unwrap_or_default();
        status.split(' ').nth(1) == Some("200")
    }

    /// Returns the name of the leader.
    pub(crate) async fn leader(&self) -> anyhow::Result<String> {
        Ok(self.status().await?.leader)
    }

    /// Connects to any access node that answers.
    pub(crate) async fn sql(&self) -> anyhow::Result<Sql> {
        let mut last = anyhow::anyhow!("there is no access node");
        for node in self.of(Role::Access).filter(|node| node.state().is_some_and(|s| s != 'T')) {
            match Sql::connect(node).await {
                Ok(sql) => return Ok(sql),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Returns the chunks in the catalog.
    pub(crate) async fn chunks(&self, sql: &Sql) -> anyhow::Result<Vec<CatalogChunk>> {
        let query = "SELECT chunk_id, chunk_name, hypertable_name, \
                     array_to_string(data_nodes, ',') FROM timescaledb_information.chunks";
        let rows = sql.run(query).await?;
        let chunk = |row: &SimpleQueryRow| {
            let text = |at| row.try_get(at).ok().flatten().unwrap_or_default().to_owned();
            Some(CatalogChunk {
                id: text(0).parse().ok()?,
                name: text(1),
                table: text(2),
                nodes: text(3).split(',').filter(|n| !n.is_empty()).map(str::to_owned).collect(),
            })
        };
        let mut chunks: Vec<CatalogChunk> = rows.iter().filter_map(chunk).collect();
        chunks.sort();
        Ok(chunks)
    }

    /// Returns an inner error with the reason if a chunk has fewer than `wanted` replicas, a copy is running, or a node
    /// is down.
    pub(crate) async fn redundant(&self, wanted: usize) -> anyhow::Result<Result<(), String>> {
        let status = self.status().await?;
        let moving = status.transfers.iter().find(|t| t.phase == "copying" || t.phase == "joining");
        if let Some(transfer) = moving {
            let words = format!("chunk {} is being copied ({})", transfer.chunk, transfer.reason);
            return Ok(Err(words));
        }
        let down =
            status.nodes.iter().find(|node| node.state != "up" && node.membership != "drained");
        if let Some(node) = down {
            return Ok(Err(format!("{} is {}", node.name, node.state)));
        }
        let chunks = self.chunks(&self.sql().await?).await?;
        let short = chunks.iter().find(|chunk| chunk.nodes.len() < wanted);
        Ok(short
            .map_or(Ok(()), |chunk| Err(format!("chunk {} has only {:?}", chunk.id, chunk.nodes))))
    }

    /// Runs `hypertide_check` on all in-sync replicas; with `checksums` it reads every file completely.
    pub(crate) async fn check(&self, checksums: bool) -> anyhow::Result<Vec<Seen>> {
        let check = format!(
            "SELECT chunk_id, node_name, ok, problem, rows \
             FROM hypertide_check(checksums => {checksums})"
        );
        let rows = self.sql().await?.run_within(&check, CHECK_ALL_LIMIT).await?;
        let seen = |row: &SimpleQueryRow| {
            let text = |at| row.try_get(at).ok().flatten().unwrap_or_default().to_owned();
            let chunk = text(0).parse().unwrap_or_default();
            let whole = match text(2).as_str() {
                "t" => Some(true),
                "f" => Some(false),
                _ => None,
            };
            Seen { chunk, node: text(1), whole, problem: text(3), rows: text(4).parse().ok() }
        };
        Ok(rows.iter().map(seen).collect())
    }

    /// Returns an inner error with the reason if a replica is missing or wrong. Reads all bytes of all replicas, so
    /// that each node detects damage now and starts to repair it.
    pub(crate) async fn whole(&self, wanted: usize) -> anyhow::Result<Result<(), String>> {
        if let Err(why) = self.redundant(wanted).await? {
            return Ok(Err(why));
        }
        let seen = self.check(true).await?;
        if let Some(bad) = seen.iter().find(|seen| seen.whole != Some(true)) {
            return Ok(Err(format!("chunk {} at {}: {}", bad.chunk, bad.node, bad.problem)));
        }
        // A replica that was created during the check was not checked itself.
        let chunks = self.chunks(&self.sql().await?).await?;
        Ok(all_seen(&chunks, &seen))
    }

    /// Returns the replicas on all data nodes; with `check` every file is read completely.
    pub(crate) async fn replicas(&self, check: bool) -> anyhow::Result<Vec<Replica>> {
        let status = self.status().await?;
        let mut found = Vec::new();
        for node in self.of(Role::Data).filter(|node| node.alive()) {
            let mut client = self.channels.storage(&node.address(RPC))?;
            let request = ChunksRequest { cluster: status.cluster.clone(), chunks: Vec::new() };
            let reply = tokio::time::timeout(ASK_LIMIT, client.chunks(request)).await;
            let reply = reply.with_context(|| format!("ask {}", node.name))??.into_inner();
            for report in reply.chunks {
                let faults = match check {
                    true => self.faults(node, &status.cluster, report.chunk).await?,
                    false => Vec::new(),
                };
                found.push(Replica {
                    chunk: report.chunk,
                    node: node.name.clone(),
                    rows: report.rows,
                    visible: None,
                    problem: String::new(),
                    csn: report.applied_csn,
                    chain: report.chain.to_vec(),
                    faults,
                });
            }
        }
        Ok(found)
    }

    /// Returns the errors in the file of a replica. A node may refuse the check while it uses the file, so it is
    /// retried; a refusal that persists counts as an error.
    async fn faults(&self, node: &Node, cluster: &[u8], chunk: u64) -> anyhow::Result<Vec<String>> {
        let mut client = self.channels.storage(&node.address(RPC))?;
        let deadline = Instant::now() + REFUSAL_LIMIT;
        loop {
            let request = CheckChunkRequest { cluster: cluster.to_vec().into(), chunk };
            let reply = tokio::time::timeout(CHECK_LIMIT, client.check_chunk(request)).await;
            let reply = reply.with_context(|| format!("check chunk {chunk} at {}", node.name))?;
            match reply {
                Ok(reply) => {
                    let faults = reply.into_inner().faults.into_iter();
                    return Ok(faults.map(|fault| fault.what).collect());
                }
                Err(status) if Instant::now() > deadline => {
                    return Ok(vec![status.message().to_owned()]);
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the chunks in the catalog of every access node.
    pub(crate) async fn catalogs(&self) -> anyhow::Result<BTreeMap<String, Vec<CatalogChunk>>> {
        let mut catalogs = BTreeMap::new();
        for node in self.of(Role::Access) {
            let sql = Sql::connect(node).await?;
            catalogs.insert(node.name.clone(), self.chunks(&sql).await?);
        }
        Ok(catalogs)
    }
}

/// Asks a node for its health over an open connection, and returns the first line of the response.
async fn health(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<String> {
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await?;
    stream.flush().await?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_was_not_read_is_told() {
        let chunk = |id, nodes: &[&str]| CatalogChunk {
            id,
            name: String::new(),
            table: String::new(),
            nodes: nodes.iter().map(|name| (*name).to_owned()).collect(),
        };
        let seen = |chunk, node: &str| Seen {
            chunk,
            node: node.to_owned(),
            whole: Some(true),
            problem: String::new(),
            rows: Some(5),
        };
        let read = [seen(1, "d1"), seen(1, "d2"), seen(3, "d1"), seen(3, "d3")];
        let whole = [chunk(1, &["d1", "d2"]), chunk(3, &["d1", "d3"]), chunk(4, &["d1", "d2"])];
        assert_eq!(all_seen(&whole, &read), Ok(()), "4 came later");
        let moved = [chunk(1, &["d2", "d3"]), chunk(3, &["d1", "d3"])];
        assert_eq!(all_seen(&moved, &read), Err("chunk 1 at d3 was not read".into()));
        assert!(all_seen(&[chunk(2, &["d1"])], &read).is_err());
    }
}
