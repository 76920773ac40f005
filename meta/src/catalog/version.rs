//! The cluster version in the catalog.
//!
//! Only a command of the log raises it. A rule of `apply` that asks [`Catalog::cluster_version`] therefore decides the
//! same on every access node, and in every replay of an old log. A changed rule must keep its old form for the versions
//! before it.

use hypertide_proto::version::ClusterVersion;

use super::{Catalog, Command, Outcome, Reject, Table, apply::Step};

impl Catalog {
    /// Returns the cluster version: every node understands its commands, rules and formats.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.counters.cluster_version
    }

    /// Refuses a command that some nodes of the cluster may not understand.
    pub(crate) fn check_version_of(&self, command: &Command) -> Result<(), Reject> {
        let required = command.properties().since;
        let current = self.cluster_version();
        if required <= current {
            return Ok(());
        }
        Err(Reject::NotSupported(format!(
            "this change needs cluster version {required}, but the cluster has version {current}; \
             upgrade or remove the nodes that \"hypertide cluster status\" names"
        )))
    }

    /// Raises the cluster version by one, and converts the rows that the new version stores differently.
    pub(super) fn raise_version(&mut self, to: ClusterVersion, step: &mut Step) -> Outcome {
        if to > self.cluster_version() {
            self.counters.cluster_version = to;
            if to == ClusterVersion::COMPARED_CATALOGS {
                self.align_oldest_table_versions(step);
            }
            if to == ClusterVersion::DATABASES {
                self.withhold_owner_rights(step);
            }
            if to == ClusterVersion::SAFE_DEFAULTS {
                self.begin_inherited_factors(step);
            }
        }
        Outcome::Done
    }

    /// Makes [`Table::oldest`] equal on all access nodes. The two releases without cluster versions set it differently
    /// for some ALTER TABLE, and each node may have applied the end of their log with either program.
    fn align_oldest_table_versions(&mut self, step: &mut Step) {
        let tables = self.tables.clone();
        for table in tables.values().filter(|table| table.oldest != table.version) {
            self.put_table(Table { oldest: table.version, ..table.clone() }, step);
        }
    }
}
