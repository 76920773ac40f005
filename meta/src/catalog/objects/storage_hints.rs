//! PostgreSQL's settings for the storage of a table. None has an effect; dumps and migrations need the catalog to remember them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The hints of a relation that has none.
pub(super) static NO_HINTS: StorageHints = StorageHints {
    parameters: Vec::new(),
    is_unlogged: false,
    replica_identity: ReplicaIdentity::PrimaryKey,
    cluster_index: None,
    columns: BTreeMap::new(),
    index_parameters: BTreeMap::new(),
};

/// Storage parameters with their values, in the order in which they were set.
pub type StorageParameters = Vec<(String, String)>;

/// The settings of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StorageHints {
    /// `WITH (…)`.
    pub parameters: StorageParameters,
    /// UNLOGGED.
    pub is_unlogged: bool,
    /// REPLICA IDENTITY.
    pub replica_identity: ReplicaIdentity,
    /// The index of CLUSTER ON.
    pub cluster_index: Option<String>,
    /// Settings of columns, by their names in chunk stores.
    pub columns: BTreeMap<String, ColumnHints>,
    /// Parameters by the names of indexes. They replace those of a definition.
    pub index_parameters: BTreeMap<String, StorageParameters>,
}

/// The settings of one column; `None` stands for the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnHints {
    /// SET STATISTICS.
    pub statistics_target: Option<u16>,
    /// The word after SET STORAGE, in lower case.
    pub storage: Option<String>,
    /// The word after SET COMPRESSION, in lower case.
    pub compression: Option<String>,
    /// The name after COLLATE. Every collation here compares bytes, but the default of a PostgreSQL may not.
    pub collation: Option<String>,
    /// `SET (…)`.
    pub parameters: StorageParameters,
}

/// The columns by which PostgreSQL's logical replication identifies a row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ReplicaIdentity {
    /// DEFAULT.
    #[default]
    PrimaryKey,
    /// NOTHING.
    Nothing,
    /// FULL.
    Full,
    /// USING INDEX, with its name.
    Index(String),
}

impl StorageHints {
    pub(super) fn is_empty(&self) -> bool {
        *self == NO_HINTS
    }

    /// Forgets the other indexes. As in PostgreSQL, nothing identifies rows after their index is gone.
    pub(super) fn retain_indexes(&mut self, exists: impl Fn(&str) -> bool) {
        self.cluster_index.take_if(|name| !exists(name));
        self.index_parameters.retain(|name, _| exists(name));
        if matches!(&self.replica_identity, ReplicaIdentity::Index(name) if !exists(name)) {
            self.replica_identity = ReplicaIdentity::Nothing;
        }
    }

    pub(super) fn rename_index(&mut self, name: &str, to: &str) {
        if self.cluster_index.as_deref() == Some(name) {
            self.cluster_index = Some(to.to_owned());
        }
        if let Some(parameters) = self.index_parameters.remove(name) {
            self.index_parameters.insert(to.to_owned(), parameters);
        }
        if self.replica_identity == ReplicaIdentity::Index(name.to_owned()) {
            self.replica_identity = ReplicaIdentity::Index(to.to_owned());
        }
    }
}
