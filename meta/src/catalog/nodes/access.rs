//! Access nodes: registration, boot numbers and removal.

use std::fmt;

use hypertide_proto::ids::{AccessId, Boot};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Outcome, Reject, RowKey, apply::Step};

/// An access node as the catalog records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessNode {
    /// Its Raft id.
    pub id: AccessId,
    /// Number of its latest start. Transactions of earlier boots are fenced.
    pub boot: Boot,
    /// Address of its internal gRPC endpoint.
    pub rpc: String,
    /// Address of its PostgreSQL endpoint.
    pub pg: String,
    /// Address of its Flight SQL endpoint.
    pub flight: String,
    /// Address of its HTTP endpoint.
    pub http: String,
    /// True if it was removed from the cluster.
    pub retired: bool,
    /// True if it has no vote in Raft, and therefore none on log time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub learner: bool,
}

impl fmt::Display for AccessNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, boot, rpc, pg, flight, http, retired, learner } = self;
        if *retired {
            return write!(f, "access {id} boot={boot} retired");
        }
        write!(f, "access {id} boot={boot} rpc={rpc} pg={pg} flight={flight} http={http}")?;
        f.write_str(if *learner { " learner" } else { "" })
    }
}

/// Addresses of a starting access node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoints<'a> {
    pub(crate) rpc: &'a str,
    pub(crate) pg: &'a str,
    pub(crate) flight: &'a str,
    pub(crate) http: &'a str,
}

impl Catalog {
    /// Assigns a started access node its boot number. If the command is applied twice, one number is wasted, and no
    /// live transaction is fenced: the node uses the greatest number that it receives.
    pub(crate) fn register_access(
        &mut self,
        id: AccessId,
        at: Endpoints<'_>,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if self.access_nodes.get(&id).is_some_and(|node| node.retired) {
            return Err(Reject::Identity(format!(
                "access node {id} was removed from this cluster"
            )));
        }
        let boot = self.access_nodes.get(&id).map_or(Boot(0), |node| node.boot).next();
        let node = AccessNode {
            id,
            boot,
            rpc: at.rpc.to_owned(),
            pg: at.pg.to_owned(),
            flight: at.flight.to_owned(),
            http: at.http.to_owned(),
            retired: false,
            learner: self.access_nodes.get(&id).is_some_and(|node| node.learner),
        };
        // The new boot closes every transaction of earlier boots, so their sequence numbers are no longer needed.
        self.forget_ended_before(id, boot, step);
        self.end_trials_of(id, step);
        self.end_locks_of(id, step);
        self.access_nodes.insert(id, node);
        step.changes.touch(RowKey::Access(id));
        Ok(Outcome::Boot(boot))
    }

    /// Records whether an access node lacks a vote.
    pub(crate) fn set_learner(&mut self, id: AccessId, learner: bool, step: &mut Step) -> Outcome {
        if let Some(node) = self.access_nodes.get_mut(&id) {
            node.learner = learner;
            step.changes.touch(RowKey::Access(id));
        }
        Outcome::Done
    }

    /// Retires an access node and fences its transactions for good. Its row stays, without addresses, because ids and
    /// boot numbers are never reused.
    pub(crate) fn remove_access(
        &mut self,
        id: AccessId,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let Some(node) = self.access_nodes.get(&id).filter(|node| !node.retired) else {
            return Ok(Outcome::Done);
        };
        let boot = node.boot.next();
        let none = String::new;
        let (rpc, pg, flight, http) = (none(), none(), none(), none());
        self.forget_ended_before(id, boot, step);
        self.end_trials_of(id, step);
        self.end_locks_of(id, step);
        let retired = AccessNode { id, boot, rpc, pg, flight, http, retired: true, learner: false };
        self.access_nodes.insert(id, retired);
        step.changes.touch(RowKey::Access(id));
        Ok(Outcome::Done)
    }
}
