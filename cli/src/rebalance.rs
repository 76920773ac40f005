//! `hypertide rebalance`: controls the rebalancing of chunks between data nodes.
//!
//! Rebalancing runs automatically and is on by default. Repairs and drains run even if it is off.

use clap::Subcommand;
use hypertide_client::{
    format::{Format, Listing},
    locate::Target,
    output,
    remote::Remote,
};
use hypertide_proto::{ids::Rid, wire::meta::StatusReply};
use indicatif::HumanBytes;
use serde::Serialize;
use serde_json::{Value, json};

use crate::status::chunk_name;

/// Subcommands of `hypertide rebalance`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Turn rebalancing on: the cluster moves chunks from the fullest data nodes to the emptiest.
    #[command(visible_alias = "resume")]
    Start {
        /// Rate limit for each copy of a chunk in bytes per second; without --repair-rate it also applies to repairs.
        #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(65_536..))]
        rate: Option<u64>,
        /// Rate limit for each copy that replaces a missing replica, in bytes per second.
        #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(65_536..))]
        repair_rate: Option<u64>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show the settings, the difference between the data nodes, and running and recent copies.
    Status {
        #[command(flatten)]
        target: Target,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
    },
    /// Turn rebalancing off; running copies are completed.
    #[command(visible_alias = "pause")]
    Stop {
        #[command(flatten)]
        remote: Remote,
    },
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Start { rate, repair_rate, remote } => {
            let rate = rate.map(|rate| format!(", bytes_per_second => {rate}"));
            let repair = repair_rate.map(|rate| format!(", repair_bytes_per_second => {rate}"));
            set(
                &remote,
                &format!("enabled => true{}", String::from_iter(rate.into_iter().chain(repair))),
            )
            .await?;
            say!("rebalancing is on");
        }
        Verb::Stop { remote } => {
            set(&remote, "enabled => false").await?;
            say!("rebalancing is off");
        }
        Verb::Status { target, format } => print(&target.status().await?, format)?,
    }
    Ok(())
}

async fn set(remote: &Remote, arguments: &str) -> anyhow::Result<()> {
    remote.connect().await?.run(&format!("SELECT set_rebalancing({arguments})")).await?;
    Ok(())
}

/// JSON of `rebalance status`.
#[derive(Serialize)]
struct Report {
    enabled: bool,
    bytes_per_second: u64,
    running: u64,
    copies_done: u64,
    moves_done: u64,
    bytes_copied: u64,
    spread_percent: Option<u64>,
    copies: Listing,
    repair_bytes_per_second: Option<u64>,
}

fn print(status: &StatusReply, format: Format) -> anyhow::Result<()> {
    let now = status.rebalance.unwrap_or_default();
    let report = Report {
        enabled: now.enabled,
        bytes_per_second: now.bytes_per_second,
        running: now.running,
        copies_done: now.copies_done,
        moves_done: now.moves_done,
        bytes_copied: now.bytes_copied,
        spread_percent: spread(status),
        copies: copies(status),
        repair_bytes_per_second: now.repair_bytes_per_second,
    };
    match format {
        Format::Json => output::line(&serde_json::to_string(&report)?),
        Format::Csv => report.copies.print(format)?,
        Format::Table => {
            let state = if report.enabled { "on" } else { "off" };
            let spread =
                report.spread_percent.map(|percent| format!(", nodes differ by {percent} %"));
            say!(
                "rebalancing is {state}, at most {}/s per copy{}",
                HumanBytes(report.bytes_per_second),
                spread.unwrap_or_default()
            );
            if let Some(rate) = report.repair_bytes_per_second {
                say!("repairs run at most at {}/s per copy", HumanBytes(rate));
            }
            say!(
                "since the last leader election: {} copies, {} of them moves, {}; {} running",
                report.copies_done,
                report.moves_done,
                HumanBytes(report.bytes_copied),
                report.running
            );
            report.copies.print(format)?;
        }
    }
    Ok(())
}

/// Returns the difference between the fullest and the emptiest data node, in percent of the mean size on disk.
fn spread(status: &StatusReply) -> Option<u64> {
    let takes = status.nodes.iter().filter(|node| {
        node.role == "data" && node.state == "up" && node.membership == "active" && !node.blocked
    });
    let bytes: Vec<u64> = takes.map(|node| node.bytes).collect();
    let mean = bytes.iter().sum::<u64>().checked_div(bytes.len() as u64)?;
    let (most, least) = (bytes.iter().max()?, bytes.iter().min()?);
    ((most - least) * 100).checked_div(mean)
}

fn copies(status: &StatusReply) -> Listing {
    let columns = ["chunk", "source", "target", "reason", "phase", "bytes", "whole", "ms", "error"];
    let mut listing = Listing::new(&columns);
    // A node that was removed since has no name.
    let name = |rid: Option<hypertide_proto::wire::types::Rid>| -> Value {
        let Some(Rid { node, .. }) = rid.map(Rid::from) else { return Value::Null };
        let mut nodes = status.nodes.iter().filter(|known| known.role == "data");
        json!(nodes.find(|known| known.id == node.0).map(|known| &known.name))
    };
    for copy in &status.transfers {
        listing.push(vec![
            json!(chunk_name(status, copy.chunk)),
            name(copy.source),
            name(copy.target),
            json!(copy.reason),
            json!(copy.phase),
            json!(copy.bytes),
            json!(copy.whole),
            json!(copy.elapsed_ms),
            json!(copy.error),
        ]);
    }
    listing
}

#[cfg(test)]
mod tests {
    use hypertide_proto::wire::meta::NodeStatus;

    use super::*;

    #[test]
    fn the_spread_is_of_nodes_that_take_chunks() {
        let node = |bytes: u64, state: &str| NodeStatus {
            role: "data".to_owned(),
            state: state.to_owned(),
            membership: "active".to_owned(),
            bytes,
            ..NodeStatus::default()
        };
        let nodes = vec![node(90, "up"), node(110, "up"), node(5, "down")];
        let status = StatusReply { nodes, ..StatusReply::default() };
        assert_eq!(spread(&status), Some(20));
        assert_eq!(spread(&StatusReply::default()), None);
    }
}
