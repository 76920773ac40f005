//! The cluster version: the number of the commands, rules and formats that all nodes of a cluster understand.
//!
//! A program supports every version up to [`ClusterVersion::CURRENT`], and behaves as the version in the catalog says.
//! That one rises when all nodes report a newer program, and never falls. So programs can mix, and a node can return to
//! its earlier program, until the last node is upgraded.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::{Code, RpcError};

/// The advice that ends every refusal of a program that is too old.
pub const UPGRADE_ADVICE: &str =
    "start the node with the newest release of hypertide that has run in its cluster";

/// A cluster version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The commands and formats of the programs that send no version. These programs drop unknown fields silently, so
    /// their data is read, but their nodes are refused.
    pub const UNVERSIONED: Self = Self(0);
    /// The catalog and the directories record the version, and access nodes compare their catalogs.
    pub const COMPARED_CATALOGS: Self = Self(1);
    /// Reservations follow a chunk that moves, and new constraints have a trial. `docs/internals/storage-format.md` lists the commands.
    pub const CONCURRENT_CLIENTS: Self = Self(2);
    /// Continuous aggregates, schemas, indexes, changed dimensions and the schedules of jobs.
    pub const TIMESCALE_API: Self = Self(3);
    /// Cheaper small writes, such as appends whose keys the replicas check.
    pub const SMALL_WRITES: Self = Self(4);
    /// Locks of rows, tables and advisory keys, foreign keys, and transactions of any size.
    pub const LOCKS: Self = Self(5);
    /// Databases, temporary relations, privileges on objects, enums, and further changes of tables.
    pub const DATABASES: Self = Self(6);
    /// Functions, procedures, triggers, domains, and jobs that run procedures.
    pub const ROUTINES: Self = Self(7);
    /// A default replication factor, locks for all DDL and by unique key, and repairs of the history of aggregates.
    pub const SAFE_DEFAULTS: Self = Self(8);
    /// Zones, buckets that outlast changes of nodes, ordinary tables on some nodes, and access nodes without a vote.
    pub const MANY_NODES: Self = Self(9);
    /// The archive, cold chunks, and a rate for repairs.
    pub const ARCHIVE: Self = Self(10);
    /// Row security, notifications, composite types, aggregates of users, ranges and bit strings.
    pub const APPLICATIONS: Self = Self(11);
    /// Domains as attributes of composite types.
    pub const DOMAIN_ATTRIBUTES: Self = Self(12);
    /// The leader of the access nodes sends an entry of its log while it syncs it.
    pub const OVERLAPPING_SYNCS: Self = Self(13);
    /// Write ids keep the row counts of their statements.
    pub const REPORTED_COUNTS: Self = Self(14);
    /// The newest version that this program supports.
    pub const CURRENT: Self = Self::REPORTED_COUNTS;

    /// Returns the version after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns true for [`Self::UNVERSIONED`].
    #[must_use]
    pub fn is_unversioned(&self) -> bool {
        *self == Self::UNVERSIONED
    }

    /// Refuses a node whose program cannot take part in a cluster of this version.
    pub fn admit_node(self, node: impl fmt::Display, program: Self) -> Result<(), RpcError> {
        let reason = if program.is_unversioned() {
            format!(
                "{node} runs a release without cluster versions, which cannot mix with later ones"
            )
        } else if program < self {
            format!(
                "{node} supports cluster versions up to {program}, but the cluster has version {self}"
            )
        } else {
            return Ok(());
        };
        Err(RpcError::new(Code::Version, format_args!("{reason}; {UPGRADE_ADVICE}")))
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_admits_programs_of_its_version_and_newer_ones() {
        let admits = |cluster, program| {
            ClusterVersion(cluster).admit_node("d1", ClusterVersion(program)).is_ok()
        };
        assert!(admits(0, 1) && admits(1, 1) && admits(1, 3));
        assert!(!admits(0, 0) && !admits(1, 0) && !admits(3, 2));
    }
}
