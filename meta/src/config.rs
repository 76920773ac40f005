//! The parameters with which the catalog service of an access node starts.

use std::{collections::BTreeMap, path::PathBuf};

use hypertide_proto::{client::Channels, ids::AccessId, version::ClusterVersion};

use crate::{catalog::Verifier, reconcile::plan::DEAD_AFTER_MS};

/// Startup parameters of an access node's catalog.
#[derive(Clone, Debug)]
pub struct Config {
    /// Raft id, from `--id`.
    pub id: AccessId,
    /// Data directory, with `raft.redb`, `catalog.*.redb`, `CURRENT` and raft snapshots.
    pub dir: PathBuf,
    /// Address of the internal gRPC endpoint, as other nodes reach it. All four endpoints are already bound.
    pub rpc: String,
    /// Address of the PostgreSQL endpoint.
    pub pg: String,
    /// Address of the Flight SQL endpoint.
    pub flight: String,
    /// Address of the HTTP endpoint.
    pub http: String,
    /// Channels to other nodes.
    pub channels: Channels,
    /// Addresses of the internal gRPC endpoints of other access nodes, which are tried beside the registered ones. They
    /// matter only if nodes moved while the whole group was stopped: a node registers a new address by itself, but this
    /// takes a majority whose members reach each other.
    pub peers: BTreeMap<AccessId, String>,
    /// Verifier of the first superuser's password, set unless the catalog has or had one.
    pub first_password: Option<Verifier>,
}

/// Parameters that tests can change.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// Interval between the leader's heartbeats. Election timeouts are derived from it.
    pub heartbeat_ms: u64,
    /// Least number of log entries between two raft snapshots.
    pub snapshot_entries: u64,
    /// Number of log entries kept after a raft snapshot.
    pub kept_entries: u64,
    /// Time after which the replicas of a dead data node are copied elsewhere.
    pub dead_after_ms: u64,
    /// Silence of an access node after which its locks and transactions have ended, in milliseconds.
    pub lock_expiry_ms: u64,
    /// The newest cluster version that the node supports. With a greater one, it stands in for a later release.
    pub program_version: ClusterVersion,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            heartbeat_ms: 200,
            snapshot_entries: 20_000,
            kept_entries: 2_000,
            dead_after_ms: DEAD_AFTER_MS,
            lock_expiry_ms: 30_000,
            program_version: ClusterVersion::CURRENT,
        }
    }
}
