//! Data nodes: registration, disks, health and draining.

use std::fmt;

use hypertide_proto::{
    ids::{CertificateId, DiskId, Incarnation, NodeId, Rid},
    schema::NAME_BYTES_MAX,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Outcome, Reject, RowKey, apply::Step, check_zone};

/// A data node as the catalog records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DataNode {
    /// The node and the incarnation of its disk.
    pub rid: Rid,
    /// Name, unique among data nodes.
    pub name: String,
    /// The disk that belongs to the incarnation.
    pub disk: DiskId,
    /// Address of its internal gRPC endpoint, `host:port`.
    pub rpc: String,
    /// Address of its HTTP endpoint.
    pub http: String,
    /// True if it receives no new chunks.
    pub block_new_chunks: bool,
    /// True if its chunks are being moved to other nodes.
    pub draining: bool,
    /// True if an operator took it out of service. It is then treated like a node that is down.
    pub unavailable: bool,
    /// Its state as the leader's failure detector sees it.
    pub health: Health,
    /// Time of the last change of `health`: milliseconds of log time.
    pub health_since_ms: u64,
    /// The state of its disk as the leader sees it.
    #[serde(default)]
    pub disk_state: DiskState,
    /// The certificate by which other nodes recognise it; `None` in an open cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateId>,
    /// The group of nodes with which it may fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl DataNode {
    /// Creates a node that is up since `at_ms`, with unknown addresses.
    pub(crate) fn new((rid, disk): (Rid, DiskId), name: String, at_ms: u64) -> Self {
        Self {
            rid,
            name,
            disk,
            rpc: String::new(),
            http: String::new(),
            block_new_chunks: false,
            draining: false,
            unavailable: false,
            health: Health::Up,
            health_since_ms: at_ms,
            disk_state: DiskState::Ready,
            certificate: None,
            zone: None,
        }
    }
}

/// The state of a data node as the leader's failure detector sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Health {
    /// The node reports regularly.
    Up,
    /// The node is silent. Reads and new chunks avoid it.
    Suspect,
    /// The node is silent and did not answer a probe. It is removed from write sets.
    Down,
}

/// The ability of a data node's disk to take rows. Reads use the node in every state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DiskState {
    /// The disk takes rows.
    #[default]
    Ready,
    /// The disk has so little free space that the node refuses rows.
    Full,
    /// The disk takes rows, but too slowly: every commit would wait for it.
    Slow,
}

/// Progress of draining a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node is not being drained.
    Active,
    /// The node is being drained and still holds chunks.
    Draining,
    /// The node was drained and holds no chunks.
    Drained,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Drained => "drained",
        })
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Down => "down",
        })
    }
}

impl fmt::Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "ready",
            Self::Full => "full",
            Self::Slow => "slow",
        })
    }
}

impl DataNode {
    /// The node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.rid.node
    }

    /// Returns true if the node is known by another certificate than this one.
    pub(crate) fn has_other_certificate(&self, certificate: Option<CertificateId>) -> bool {
        certificate.is_some() && self.certificate.is_some() && self.certificate != certificate
    }

    /// Returns true if new chunks may be placed on the node. A single hypertable may still block it.
    #[must_use]
    pub fn takes_new_chunks(&self) -> bool {
        self.is_open() && self.takes_rows()
    }

    /// Returns true if the node takes new chunks as far as its disk allows.
    pub(crate) fn is_open(&self) -> bool {
        !self.block_new_chunks && !self.draining && self.serves()
    }

    /// Returns true if commits can wait for the node: it serves, and its disk takes rows.
    #[must_use]
    pub fn takes_rows(&self) -> bool {
        self.serves() && self.disk_state == DiskState::Ready
    }

    /// Returns true if reads may use the node: it is up, and no operator took it out of service.
    #[must_use]
    pub fn serves(&self) -> bool {
        !self.unavailable && self.health == Health::Up
    }
}

impl fmt::Display for DataNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rid, name, disk, rpc, http, .. } = self;
        write!(f, "data {rid} {name} disk={disk} rpc={rpc} http={http}")?;
        self.certificate.iter().try_for_each(|id| write!(f, " certificate={id}"))?;
        self.zone.iter().try_for_each(|zone| write!(f, " zone={zone}"))?;
        f.write_str(if self.block_new_chunks { " blocked" } else { "" })?;
        f.write_str(if self.draining { " draining" } else { "" })?;
        f.write_str(if self.unavailable { " unavailable" } else { "" })?;
        match self.disk_state {
            DiskState::Ready => {}
            state @ (DiskState::Full | DiskState::Slow) => write!(f, " {state}")?,
        }
        match self.health {
            Health::Up => Ok(()),
            health @ (Health::Suspect | Health::Down) => {
                write!(f, " {health} since={}", self.health_since_ms)
            }
        }
    }
}

/// The data that a node sends when it registers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    /// Its name. If empty, a known node keeps its name and a new one gets the next free name.
    pub(crate) name: &'a str,
    pub(crate) disk: DiskId,
    pub(crate) rpc: &'a str,
    pub(crate) http: &'a str,
    pub(crate) certificate: Option<CertificateId>,
    /// The zone of a new node.
    pub(crate) zone: Option<&'a str>,
}

impl Catalog {
    /// Registers a node without a rid. If its disk is already registered, it is the same node, and the answer to its
    /// first registration was lost.
    ///
    /// Hypertables that are attached to all existing nodes are attached to the new one, too. Existing chunks, such as
    /// those of reference tables, get replicas there later through joins.
    pub(crate) fn register_new_data(
        &mut self,
        arrival: Arrival<'_>,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let Arrival { name, disk, certificate, .. } = arrival;
        if let Some(known) = self.data_nodes.values().find(|node| node.disk == disk) {
            check_name(known, name)?;
            self.check_certificate(Some(known.id()), certificate)?;
            return Ok(self.put_arrival(known.clone(), arrival, step));
        }
        if name.len() > NAME_BYTES_MAX {
            return Err(Reject::Identity(format!(
                "data node name \"{name}\" has more than {NAME_BYTES_MAX} bytes"
            )));
        }
        if let Some(other) = self.data_node_named(name) {
            let (id, theirs) = (other.id(), other.disk);
            return Err(Reject::Identity(format!(
                "data node \"{name}\" exists as {id} on disk {theirs}; disk {disk} is not registered"
            )));
        }
        self.check_certificate(None, certificate)?;
        arrival.zone.map(check_zone).transpose()?;
        let id = self.counters.node.next();
        let name = if name.is_empty() { self.free_name() } else { name.to_owned() };
        self.counters.node = id;
        let rid = Rid { node: id, incarnation: Incarnation(1) };
        let node = DataNode {
            zone: arrival.zone.map(str::to_owned),
            ..DataNode::new((rid, disk), name, step.at_ms)
        };
        let all: Vec<NodeId> = self.data_nodes.keys().copied().collect();
        let outcome = self.put_arrival(node, arrival, step);
        self.attach_everywhere(id, &all, step);
        Ok(outcome)
    }

    /// Registers a node that already has a rid, after a restart.
    pub(crate) fn register_known_data(
        &mut self,
        rid: Rid,
        arrival: Arrival<'_>,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let Some(known) = self.data_nodes.get(&rid.node) else {
            return Err(Reject::Identity(format!(
                "data node {} is not known to this cluster",
                rid.node
            )));
        };
        let (id, name) = (rid.node, &known.name);
        if known.rid != rid {
            return Err(Reject::Identity(format!(
                "data node {id} \"{name}\" is at incarnation {}, but the request names {}",
                known.rid.incarnation, rid.incarnation
            )));
        }
        if known.disk != arrival.disk {
            return Err(Reject::Identity(format!(
                "data node {id} \"{name}\" has disk {}, but the request names disk {}",
                known.disk, arrival.disk
            )));
        }
        check_name(known, arrival.name)?;
        self.check_certificate(Some(id), arrival.certificate)?;
        Ok(self.put_arrival(known.clone(), arrival, step))
    }

    /// Writes the row of an arriving node. A new certificate replaces the old one, which is then revoked.
    fn put_arrival(&mut self, node: DataNode, at: Arrival<'_>, step: &mut Step) -> Outcome {
        // The node was down until now, or this is its first registration.
        let since = if node.health == Health::Up { node.health_since_ms } else { step.at_ms };
        let (rpc, http) = (at.rpc.to_owned(), at.http.to_owned());
        if node.has_other_certificate(at.certificate) {
            node.certificate.into_iter().for_each(|old| self.revoke(old, step));
        }
        let certificate = at.certificate.or(node.certificate);
        let health = Health::Up;
        let node = DataNode { rpc, http, health, health_since_ms: since, certificate, ..node };
        step.changes.touch(RowKey::Data(node.id()));
        self.data_nodes.insert(node.id(), node.clone());
        Outcome::Data(node)
    }

    /// Returns the first name of `d1`, `d2`, ... that no node has.
    fn free_name(&self) -> String {
        let names = (1u64..).map(|number| format!("d{number}"));
        let mut free = names.filter(|name| self.data_node_named(name).is_none());
        free.next().expect("there are fewer data nodes than numbers")
    }

    /// Records the state of a disk as the failure detector sees it.
    pub(crate) fn set_health(
        &mut self,
        rid: Rid,
        health: Health,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut node = self.current_node(rid)?.clone();
        if node.health != health {
            (node.health, node.health_since_ms) = (health, step.at_ms);
            self.put_data(node.clone(), step);
        }
        Ok(Outcome::Data(node))
    }

    /// Records the state of a node's disk as the leader sees it.
    pub(crate) fn set_disk_state(
        &mut self,
        rid: Rid,
        state: DiskState,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut node = self.current_node(rid)?.clone();
        if node.disk_state != state {
            node.disk_state = state;
            self.put_data(node.clone(), step);
        }
        Ok(Outcome::Data(node))
    }

    /// Starts or ends draining a node.
    pub(crate) fn set_draining(
        &mut self,
        name: &str,
        draining: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut node = self.named_node(name)?.clone();
        node.draining = draining;
        self.put_data(node.clone(), step);
        self.align_all_factors(step);
        Ok(Outcome::Data(node))
    }

    /// Changes the address of a node, or takes it out of service and back. At its next start, the node reports its own
    /// address again.
    pub(crate) fn alter_data_node(
        &mut self,
        name: &str,
        rpc: Option<&str>,
        available: Option<bool>,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut node = self.named_node(name)?.clone();
        node.rpc = rpc.unwrap_or(&node.rpc).to_owned();
        node.unavailable = available.map_or(node.unavailable, |available| !available);
        self.put_data(node.clone(), step);
        Ok(Outcome::Data(node))
    }

    /// Returns the progress of draining the node.
    #[must_use]
    pub fn node_state(&self, node: &DataNode) -> NodeState {
        let holds = |(key, _): (&(_, NodeId), &u64)| key.1 == node.id();
        match node.draining {
            false => NodeState::Active,
            true if self.index.replicas.iter().any(holds) => NodeState::Draining,
            true => NodeState::Drained,
        }
    }

    /// Returns the data node of that name, or a refusal.
    pub(crate) fn named_node(&self, name: &str) -> Result<&DataNode, Reject> {
        self.data_node_named(name).ok_or_else(|| Reject::UnknownNode(name.to_owned()))
    }

    pub(crate) fn put_data(&mut self, node: DataNode, step: &mut Step) {
        step.changes.touch(RowKey::Data(node.id()));
        self.data_nodes.insert(node.id(), node);
    }
}

/// Refuses a returning node that gives another name than its registered one. An empty name is accepted.
fn check_name(known: &DataNode, name: &str) -> Result<(), Reject> {
    if name.is_empty() || name == known.name {
        return Ok(());
    }
    Err(Reject::Identity(format!(
        "disk {} is registered as data node \"{}\", not \"{name}\"",
        known.disk, known.name
    )))
}
