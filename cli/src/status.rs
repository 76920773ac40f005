//! Prints the state of a cluster and its nodes.

use std::collections::BTreeMap;

use hypertide_client::{
    format::{Format, Listing},
    output,
};
use hypertide_proto::{
    ids::{AccessId, Incarnation, NodeId},
    tls::Holder,
    wire::meta::{ChunkCounts, FailedTask, NodeStatus, StatusReply},
};
use serde::Serialize;
use serde_json::{Value, json};

/// Columns of `node ls` and of the nodes in the JSON of `cluster status`. Programs rely on them.
const NODE_COLUMNS: [&str; 7] = ["name", "role", "state", "pid", "chunks", "bytes", "membership"];

/// Returns a listing with one row per node.
pub(crate) fn nodes(status: &StatusReply) -> Listing {
    let mut listing = Listing::new(&NODE_COLUMNS);
    for node in in_order(status) {
        listing.push_with_id(node_row(node), logged_id(node));
    }
    listing
}

/// Sorts the nodes by role, access nodes first, and then by the number in their names.
fn in_order(status: &StatusReply) -> Vec<&NodeStatus> {
    let mut nodes: Vec<&NodeStatus> = status.nodes.iter().collect();
    nodes.sort_by_key(|node| (&node.role, node.name.len(), &node.name));
    nodes
}

/// Returns the id by which logs name a node.
fn logged_id(node: &NodeStatus) -> String {
    match node.role.as_str() {
        "data" => format!("{}{}", NodeId(node.id), Incarnation(node.incarnation)),
        _ => Holder::Access(AccessId(node.id)).to_string(),
    }
}

fn node_row(node: &NodeStatus) -> Vec<Value> {
    let NodeStatus { name, role, state, .. } = node;
    vec![
        json!(name),
        json!(role),
        json!(state),
        json!(node.pid),
        json!(node.chunks),
        json!(node.bytes),
        json!(node.membership),
    ]
}

/// Prints the cluster with its leader and term.
pub(crate) fn print(status: &StatusReply, format: Format) -> anyhow::Result<()> {
    match format {
        Format::Json => output::line(&serde_json::to_string(&Report::new(status))?),
        Format::Csv => wide(status).print(format)?,
        Format::Table => {
            wide(status).print(format)?;
            say!("{}", describe_versions(status));
            say!("{}", sentence(&status.chunks.unwrap_or_default()));
            describe_replication(status).into_iter().for_each(|text| say!("{text}"));
            describe_zones(status).into_iter().for_each(|line| say!("{line}"));
            failures(status).for_each(|line| say!("{line}"));
        }
    }
    Ok(())
}

/// JSON of `cluster status`, on which programs rely. The leader is null if there is none.
#[derive(Serialize)]
struct Report<'a> {
    leader: Option<&'a str>,
    term: u64,
    nodes: Listing,
    chunks: Chunks,
    cluster_version: u32,
    program_versions: Vec<NodeProgram<'a>>,
    default_replication_factor: Option<u32>,
    unreplicated_tables: &'a [String],
    unreplicated_table_count: u64,
}

/// The newest cluster version that a node supports; null while the node does not answer.
#[derive(Serialize)]
struct NodeProgram<'a> {
    name: &'a str,
    version: Option<u32>,
}

/// Number of chunks by the state of their replicas.
#[derive(Serialize)]
struct Chunks {
    total: u64,
    in_sync: u64,
    under_replicated: u64,
    joining: u64,
    damaged: u64,
    unavailable: u64,
}

impl<'a> Report<'a> {
    fn new(status: &'a StatusReply) -> Self {
        let leader = Some(status.leader.as_str()).filter(|leader| !leader.is_empty());
        let counts = status.chunks.unwrap_or_default();
        let chunks = Chunks {
            total: counts.total,
            in_sync: counts.in_sync,
            under_replicated: counts.under_replicated,
            joining: counts.joining,
            damaged: counts.damaged,
            unavailable: counts.unavailable,
        };
        let program =
            |node: &'a NodeStatus| NodeProgram { name: &node.name, version: node.program_version };
        let program_versions = in_order(status).into_iter().map(program).collect();
        Self {
            leader,
            term: status.term,
            nodes: nodes(status),
            chunks,
            cluster_version: status.cluster_version,
            program_versions,
            default_replication_factor: default_factor(status),
            unreplicated_tables: &status.unreplicated_tables,
            unreplicated_table_count: status.unreplicated_table_count,
        }
    }
}

/// Formats the cluster version, and the nodes for which a newer one waits.
fn describe_versions(status: &StatusReply) -> String {
    let current = status.cluster_version;
    let newest =
        status.nodes.iter().filter_map(|node| node.program_version).fold(current, u32::max);
    let obstacle = |node: &NodeStatus| match node.program_version {
        None => Some(format!("{} (no answer)", node.name)),
        Some(version) => (version < newest).then(|| format!("{} (older program)", node.name)),
    };
    let obstacles: Vec<String> = in_order(status).into_iter().filter_map(obstacle).collect();
    if newest == current || obstacles.is_empty() {
        return format!("cluster version: {current}");
    }
    format!("cluster version: {current}; version {newest} waits for {}", obstacles.join(", "))
}

/// Returns the default replication factor; `None` if no access node answers, or one with an older program.
fn default_factor(status: &StatusReply) -> Option<u32> {
    Some(status.default_replication_factor).filter(|factor| *factor > 0)
}

/// Formats the default replication factor, and the tables that have a chunk on only one data node.
fn describe_replication(status: &StatusReply) -> Option<String> {
    let mut text = format!("default replication factor: {}", default_factor(status)?);
    let names = &status.unreplicated_tables;
    if !names.is_empty() {
        let listed = names.join(", ").replace(char::is_control, " ");
        text += &format!("\nthe failure of one data node would break: {listed}");
    }
    match status.unreplicated_table_count.saturating_sub(names.len() as u64) {
        0 => Some(text),
        others => Some(format!("{text} and {others} more")),
    }
}

/// Formats the learners, the nodes of each zone, and the chunks that are not spread over the zones yet.
fn describe_zones(status: &StatusReply) -> Vec<String> {
    let has_zones = status.nodes.iter().any(|node| node.zone.is_some());
    let mut groups = BTreeMap::<String, Vec<&str>>::new();
    for node in in_order(status) {
        let other = match (node.role.as_str(), node.membership.as_str()) {
            ("data", _) if has_zones => Some("without a zone".to_owned()),
            (_, "learner") => Some("learners".to_owned()),
            _ => None,
        };
        if let Some(group) = node.zone.as_ref().map(|zone| format!("zone {zone}")).or(other) {
            groups.entry(group).or_default().push(&node.name);
        }
    }
    let crowded = status
        .chunks
        .filter(|own| own.crowded > 0)
        .map(|own| format!("chunks not spread over the zones: {}", own.crowded));
    groups
        .iter()
        .map(|(group, names)| format!("{group}: {}", names.join(", ")))
        .chain(crowded)
        .collect()
}

/// Formats the numbers of chunks as a line of text.
fn sentence(counts: &ChunkCounts) -> String {
    let ChunkCounts { total, in_sync, under_replicated, joining, damaged, unavailable, .. } =
        counts;
    format!(
        "chunks: {total}, in sync {in_sync}, under-replicated {under_replicated}, joining {joining}, \
         damaged {damaged}, unavailable {unavailable}"
    )
}

/// Formats the background tasks that fail, one a line.
fn failures(status: &StatusReply) -> impl Iterator<Item = String> {
    let tasks = move |node: &NodeStatus| -> Vec<String> {
        let line = |failed: &FailedTask| {
            let FailedTask { chunk, task, error, failing_seconds } = failed;
            let (node, chunk) = (&node.name, chunk_name(status, *chunk));
            format!("{node} cannot {task} chunk {chunk}, for {failing_seconds} s: {error}")
        };
        node.failed_tasks.iter().map(line).collect()
    };
    in_order(status).into_iter().flat_map(tasks)
}

/// Returns the name of a chunk that the status mentions, as other commands accept it.
pub(crate) fn chunk_name(status: &StatusReply, chunk: u64) -> String {
    let name = status.chunk_names.get(&chunk).cloned();
    name.unwrap_or_else(|| format!("{chunk} (dropped)"))
}

/// Returns a listing of the nodes with all columns, for the table and CSV formats.
fn wide(status: &StatusReply) -> Listing {
    let columns =
        ["name", "role", "state", "leader", "term", "pid", "chunks", "rows", "bytes", "rpc"];
    let mut listing = Listing::new(&columns);
    for node in in_order(status) {
        let leads = !status.leader.is_empty() && node.name == status.leader;
        let access = node.role == "access";
        listing.push(vec![
            json!(node.name),
            json!(node.role),
            json!(node.state),
            json!(if leads { "*" } else { "" }),
            if access { json!(status.term) } else { Value::Null },
            json!(node.pid),
            json!(node.chunks),
            json!(node.rows),
            json!(node.bytes),
            json!(node.rpc),
        ]);
    }
    listing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> StatusReply {
        let node = NodeStatus {
            name: "d1".to_owned(),
            role: "data".to_owned(),
            state: "up".to_owned(),
            pid: 1236,
            membership: "active".to_owned(),
            chunks: 18,
            bytes: 10_485_760,
            rows: 5,
            ..NodeStatus::default()
        };
        let chunks = ChunkCounts {
            total: 9,
            in_sync: 8,
            under_replicated: 1,
            joining: 1,
            ..Default::default()
        };
        let chunks = Some(chunks);
        StatusReply {
            leader: "a1".to_owned(),
            term: 3,
            nodes: vec![node],
            chunks,
            ..Default::default()
        }
    }

    #[test]
    fn the_json_is_the_contract() {
        let node = r#"{"name":"d1","role":"data","state":"up","pid":1236,"chunks":18,"bytes":10485760,"membership":"active"}"#;
        let chunks = r#"{"total":9,"in_sync":8,"under_replicated":1,"joining":1,"damaged":0,"unavailable":0}"#;
        let versions = r#""cluster_version":0,"program_versions":[{"name":"d1","version":null}]"#;
        let replication = r#""default_replication_factor":null,"unreplicated_tables":[],"unreplicated_table_count":0"#;
        let expected = format!(
            r#"{{"leader":"a1","term":3,"nodes":[{node}],"chunks":{chunks},{versions},{replication}}}"#
        );
        let report = serde_json::to_string(&Report::new(&status())).expect("it is plain");
        assert_eq!(report, expected);
    }

    #[test]
    fn tasks_that_fail_are_named_with_their_reason() {
        let failed = FailedTask {
            chunk: 7,
            task: "purge".to_owned(),
            error: "no space".to_owned(),
            failing_seconds: 125,
        };
        let gone = FailedTask { chunk: 8, ..failed.clone() };
        let node = NodeStatus { failed_tasks: vec![failed, gone], ..status().nodes.remove(0) };
        let chunk_names = [(7, "_hyper_1_7_chunk".to_owned())].into();
        let status = StatusReply { nodes: vec![node], chunk_names, ..Default::default() };
        let lines: Vec<String> = failures(&status).collect();
        let expected = [
            "d1 cannot purge chunk _hyper_1_7_chunk, for 125 s: no space",
            "d1 cannot purge chunk 8 (dropped), for 125 s: no space",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn an_upgrade_names_the_nodes_that_it_waits_for() {
        let line = |programs: [Option<u32>; 3]| {
            let node = |(number, program_version)| NodeStatus {
                name: format!("d{number}"),
                program_version,
                ..NodeStatus::default()
            };
            let nodes = (1..).zip(programs).map(node).collect();
            describe_versions(&StatusReply { nodes, cluster_version: 1, ..Default::default() })
        };
        assert_eq!(line([Some(1), Some(1), None]), "cluster version: 1");
        let waiting = "cluster version: 1; version 2 waits for d1 (older program), d3 (no answer)";
        assert_eq!(line([Some(1), Some(2), None]), waiting);
    }

    #[test]
    fn no_leader_is_null() {
        let leaderless = StatusReply { leader: String::new(), ..status() };
        assert_eq!(Report::new(&leaderless).leader, None);
    }
}
