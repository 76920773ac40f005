//! `hypertide chunk`: the chunks of a cluster and their replicas.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use clap::Subcommand;
use hypertide_client::{
    format::{Format, Listing, count},
    locate::Target,
    remote::Remote,
};
use hypertide_proto::{
    ids::ChunkId,
    wire::storage::{ChunkReport, ChunksRequest},
};
use hypertide_sql::functions::quote_literal;
use serde_json::{Value, json};

/// Subcommands of `hypertide chunk`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the chunks with range, replicas, rows and bytes.
    Ls(LsArgs),
    /// Move a replica of a chunk from one data node to another, and wait until it is done. Reads and writes continue.
    Move(MoveArgs),
    /// Copy a chunk to another data node, and wait until the new replica is in sync. Reads and writes continue.
    Copy(MoveArgs),
    /// Compare the replicas of chunks with each other and with the catalog, at one snapshot.
    ///
    /// The exit code is 1 if a replica is wrong or could not be checked.
    Check(CheckArgs),
    /// Make a damaged chunk usable again from one of its replicas, and accept the loss of the commits that this replica
    /// lacks.
    ///
    /// Without --yes the command only prints what would be lost.
    AcceptLoss(LossArgs),
}

/// Options of `chunk ls`.
#[derive(Debug, clap::Args)]
pub(crate) struct LsArgs {
    /// List only the chunks of this hypertable.
    #[arg(long)]
    table: Option<String>,
    #[command(flatten)]
    remote: Remote,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Options of `chunk move` and `chunk copy`.
#[derive(Debug, clap::Args)]
pub(crate) struct MoveArgs {
    /// Name of the chunk, as `chunk ls` prints it.
    #[arg(value_name = "CHUNK")]
    chunk: String,
    /// Data node to copy the chunk from; a move removes the replica there.
    #[arg(long, value_name = "NODE")]
    from: String,
    /// Data node that gets the new replica.
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Name for the operation, to monitor it and to undo it with cleanup_copy_chunk_operation().
    #[arg(long, value_name = "ID")]
    operation: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

/// Options of `chunk check`.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Chunk or table to check [default: all tables].
    #[arg(value_name = "RELATION")]
    relation: Option<String>,
    /// Also read and decode all stored data, to verify its checksums.
    #[arg(long)]
    checksums: bool,
    /// Also list the replicas that have no problem.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    remote: Remote,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Options of `chunk accept-loss`.
#[derive(Debug, clap::Args)]
pub(crate) struct LossArgs {
    /// Name of the chunk, as `chunk check` prints it.
    #[arg(value_name = "CHUNK")]
    chunk: String,
    /// Data node whose replica is kept [default: the one that holds the most commits].
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Accept the loss; without this option nothing is changed.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Ls(args) => ls(args).await,
        Verb::Move(args) => order("move_chunk", args).await,
        Verb::Copy(args) => order("copy_chunk", args).await,
        Verb::Check(args) => check(args).await,
        Verb::AcceptLoss(args) => accept_loss(args).await,
    }
}

async fn ls(args: LsArgs) -> anyhow::Result<()> {
    let chunks = rows(&args.remote, &query(args.table.as_deref())).await?;
    let held = match args.remote.target.prefers_sql()? {
        true => measure_by_sql(&args).await?,
        false => held(&args.remote.target).await?,
    };
    listing(chunks, &held)?.print(args.format)
}

async fn rows(remote: &Remote, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
    remote.connect().await?.run(sql).await?.cells()
}

/// Returns the estimated rows and the mean size of the replicas, for the chunks that the role may measure.
async fn measure_by_sql(args: &LsArgs) -> anyhow::Result<BTreeMap<u64, ChunkReport>> {
    let condition = args
        .table
        .as_deref()
        .map(|table| format!("AND hypertable_name = {}", quote_literal(table)));
    let chunk = "format('%I.%I', chunk_schema, chunk_name)::regclass";
    let sql = format!(
        "SELECT chunk_id, approximate_row_count({chunk}), \
         pg_relation_size({chunk}) / greatest(cardinality(data_nodes), 1) \
         FROM timescaledb_information.chunks WHERE (pg_has_role('pg_monitor', 'USAGE') \
         OR has_table_privilege(format('%I.%I', hypertable_schema, hypertable_name), 'SELECT')) {}",
        condition.unwrap_or_default()
    );
    let mut held = BTreeMap::new();
    for cells in rows(&args.remote, &sql).await? {
        // The size is NULL while a data node does not answer.
        if let [chunk, rows, bytes] = cells.as_slice()
            && !bytes.is_empty()
        {
            let report = ChunkReport {
                rows: rows.parse()?,
                segment_bytes: bytes.parse()?,
                ..ChunkReport::default()
            };
            held.insert(chunk.parse()?, report);
        }
    }
    Ok(held)
}

/// Starts a copy or a move of a chunk, and waits until it is done.
async fn order(function: &str, args: MoveArgs) -> anyhow::Result<()> {
    let MoveArgs { chunk, from, to, operation, remote } = args;
    let operation =
        operation.map(|operation| format!(", operation_id => {}", quote_literal(&operation)));
    let sql = format!(
        "SELECT timescaledb_experimental.{function}(chunk => {}, source_node => {}, \
         destination_node => {}{})",
        quote_literal(&chunk),
        quote_literal(&from),
        quote_literal(&to),
        operation.unwrap_or_default()
    );
    rows(&remote, &sql).await?;
    say!("{chunk} now has a replica on {to}");
    Ok(())
}

/// Prints which commits of a damaged chunk are lost, and accepts the loss if `--yes` is given.
async fn accept_loss(args: LossArgs) -> anyhow::Result<()> {
    let node = args.node.as_deref().map_or_else(|| "NULL".to_owned(), quote_literal);
    let (chunk, dry) = (quote_literal(&args.chunk), !args.yes);
    let sql = format!(
        "SELECT chunk_name, node_name, lost_after, lost_up_to \
         FROM hypertide_accept_loss({chunk}, {node}, {dry})"
    );
    for cells in rows(&args.remote, &sql).await? {
        let [chunk, node, after, up_to] = cells.as_slice() else {
            bail!("expected 4 columns from the server, got {}", cells.len());
        };
        if args.yes {
            say!(
                "{chunk} continues with the replica on {node}: the commits after {after} up to {up_to} are lost"
            );
        } else {
            say!(
                "{chunk} would continue with the replica on {node}: the commits after {after} up to {up_to} \
                 would be lost"
            );
            say!("nothing was changed; add --yes to accept the loss");
        }
    }
    Ok(())
}

/// Prints the result of `hypertide_check`.
async fn check(args: CheckArgs) -> anyhow::Result<()> {
    let relation = args.relation.as_deref().map_or_else(|| "NULL".to_owned(), quote_literal);
    let sql = format!(
        "SELECT hypertable_name, chunk_name, node_name, rows, \
         CASE WHEN ok THEN 'ok' WHEN ok IS NULL THEN 'unknown' ELSE 'wrong' END, \
         coalesce(problem, '') FROM hypertide_check({relation}, {}) ORDER BY 1, 2, 3",
        args.checksums
    );
    let replicas = rows(&args.remote, &sql).await?;
    let mut listing = Listing::new(&["table", "chunk", "node", "rows", "verdict", "problem"]);
    let (mut checked, mut bad) = (0, 0);
    for cells in replicas {
        let fine = cells.get(4).is_some_and(|verdict| verdict == "ok");
        checked += 1;
        bad += u64::from(!fine);
        if args.all || !fine {
            listing.push(cells.into_iter().map(Value::String).collect());
        }
    }
    listing.print(args.format)?;
    if bad > 0 {
        bail!("{bad} of {checked} replicas are wrong or could not be checked");
    }
    note!("checked {}, found no problem", count(checked, "replica"));
    Ok(())
}

fn query(table: Option<&str>) -> String {
    let condition = table.map(|table| format!("WHERE hypertable_name = {}", quote_literal(table)));
    format!(
        "SELECT chunk_id, hypertable_name, chunk_name, \
         coalesce(CAST(range_start AS text), CAST(range_start_integer AS text)), \
         coalesce(CAST(range_end AS text), CAST(range_end_integer AS text)), \
         array_to_string(data_nodes, ',') \
         FROM timescaledb_information.chunks {} ORDER BY hypertable_name, range_start, chunk_name",
        condition.unwrap_or_default()
    )
}

/// Returns the report of one replica per chunk: the one with the most rows, because a replica that lags has fewer.
async fn held(target: &Target) -> anyhow::Result<BTreeMap<u64, ChunkReport>> {
    let status = target.status().await?;
    let channels = target.login()?.channels()?;
    let mut held = BTreeMap::new();
    for node in status.nodes.iter().filter(|node| node.role == "data" && node.serves()) {
        let request = ChunksRequest { cluster: status.cluster.clone(), chunks: Vec::new() };
        let answer = channels.storage(&node.rpc)?.chunks(request).await;
        let chunks = match answer {
            Ok(reply) => reply.into_inner().chunks,
            Err(status) => {
                // The chunks are still listed, without the figures of this node.
                tracing::error!("{} does not answer: {}", node.name, status.message());
                continue;
            }
        };
        for report in chunks {
            let known: &mut ChunkReport = held.entry(report.chunk).or_default();
            if known.rows <= report.rows {
                *known = report;
            }
        }
    }
    Ok(held)
}

fn listing(chunks: Vec<Vec<String>>, held: &BTreeMap<u64, ChunkReport>) -> anyhow::Result<Listing> {
    let columns = ["table", "chunk", "range_start", "range_end", "replicas", "rows", "bytes"];
    let mut listing = Listing::new(&columns);
    for cells in chunks {
        let mut cells = cells.into_iter();
        let chunk = cells.next().and_then(|chunk| chunk.parse().ok());
        let chunk: u64 = chunk.context("the view has no chunk id")?;
        let report = held.get(&chunk);
        let mut row: Vec<Value> = cells.map(Value::String).collect();
        row.push(report.map_or(Value::Null, |report| json!(report.rows)));
        let bytes = |report: &ChunkReport| report.segment_bytes + report.recent_bytes;
        row.push(report.map_or(Value::Null, |report| json!(bytes(report))));
        listing.push_with_id(row, ChunkId(chunk).to_string());
    }
    Ok(listing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_cannot_leave_its_quotes() {
        assert!(query(Some("a'b")).contains("'a''b'"));
        assert!(!query(None).contains("WHERE"));
    }
}
