//! `health()`: state of the nodes as the leader last knew it, without waiting for nodes that do not respond.

use std::collections::BTreeSet;

use hypertide_meta::catalog::Health;
use hypertide_proto::ids::NodeId;
use hypertide_runtime::{Error, access::Right};
use hypertide_system_catalog::typed_row::typed_row;

use super::descriptor::{
    AdminFunction, FunctionEffect, parameters::Arguments, result_shape::RowSet, returning,
};
use crate::{Session, session::Frame};

pub(super) const HEALTH: AdminFunction = AdminFunction {
    name: "health",
    summary: "Lists the state of this access node and of all data nodes.",
    parameters: &[],
    right: Right::Monitor,
    effect: FunctionEffect::Reads,
    body: returning!(RowSet<NodeHealthRow>, rows),
};

typed_row! {
    /// Row of the result. The first is the access node that runs the statement, without a name; the data nodes follow.
    struct NodeHealthRow {
        node_name: Option<Text>,
        healthy: Bool,
        /// True if replicas of the node are catching up.
        in_recovery: Bool,
        error: Option<Text>,
    }
}

/// Returns the rows.
async fn rows(_: &Session, frame: &Frame, _: &Arguments) -> Result<Vec<NodeHealthRow>, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let mut behind: BTreeSet<NodeId> = BTreeSet::new();
    for chunk in catalog.chunks() {
        behind.extend(chunk.joining.iter().map(|joiner| joiner.rid.node));
        behind.extend(chunk.left.iter().map(|(rid, _)| rid.node));
    }
    // This access node reaches a majority of the cluster, or the statement would not have a snapshot.
    let mut rows =
        vec![NodeHealthRow { node_name: None, healthy: true, in_recovery: false, error: None }];
    for node in catalog.data_nodes() {
        let error = match node.health {
            _ if node.unavailable => Some("the data node was taken out of service".to_owned()),
            Health::Up => None,
            Health::Suspect => Some("the data node does not respond".to_owned()),
            Health::Down => Some("the data node is down".to_owned()),
        };
        rows.push(NodeHealthRow {
            node_name: Some(node.name.clone()),
            healthy: error.is_none(),
            in_recovery: behind.contains(&node.id()),
            error,
        });
    }
    Ok(rows)
}
