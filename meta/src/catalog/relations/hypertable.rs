//! Hypertables: their partitioning and replication settings, and the rules for creating one.

use std::{collections::BTreeSet, fmt};

use hypertide_proto::{
    ids::{NodeId, TableId},
    partition::PARTITIONS_MAX,
    schema::ColumnType,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, Compression, DataNode, Dimension, HypertableSpec, Outcome, Reject, Rule, Table,
    TableKind, apply::Step, relations::table::check_name,
};

/// Default schema of chunks.
pub const DEFAULT_CHUNK_SCHEMA: &str = "_timescaledb_internal";

/// Maximum number of replicas of a chunk.
const REPLICATION_FACTOR_MAX: u16 = 32_767;
/// Maximum length of a chunk name's prefix in bytes, which leaves room for the number and the suffix.
const CHUNK_PREFIX_BYTES_MAX: usize = 36;
/// From this replication factor on, a commit requires two in-sync replicas by default, so that an acknowledged row
/// survives the loss of any one disk. With fewer replicas, this rule would stop writes when the first disk fails.
const FACTOR_OF_TWO_IN_SYNC: u16 = 3;

/// The partitioning and replication settings of a hypertable.
///
/// - The first dimension, and no other, is a time dimension.
/// - `replication_factor >= 1`, and `min_in_sync` is between 1 and the replication factor.
/// - `data_nodes` is sorted, has no duplicates, and is not empty. It and all buckets name existing nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hypertable {
    /// True if it was created as a distributed hypertable. This affects only names, since every hypertable is
    /// distributed.
    pub distributed: bool,
    /// The time dimension, then the hash dimensions. The first hash dimension determines the placement of chunks.
    pub dimensions: Vec<Dimension>,
    /// Number of replicas of a new chunk.
    pub replication_factor: u16,
    /// True if nobody has named the factor. It then follows the default of the cluster, or in the store of a continuous
    /// aggregate the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inherits_factor: bool,
    /// Minimum size of the in-sync set. Commits are refused while it is smaller.
    pub min_in_sync: u16,
    /// Data nodes that the table is attached to, ordered by id.
    pub data_nodes: Vec<NodeId>,
    /// Nodes that were attached automatically when they registered. Attaching one of them by hand is then no error.
    pub attached_unasked: Vec<NodeId>,
    /// Attached nodes that receive no new chunks of this table, ordered by id.
    pub blocked: Vec<NodeId>,
    /// Compression settings; `None` if compression is disabled.
    pub compression: Option<Compression>,
    /// Schema of the chunks.
    pub chunk_schema: String,
    /// Prefix of the chunk names.
    pub chunk_prefix: String,
    /// Number in the name of the next chunk.
    pub next_chunk: u64,
}

impl Hypertable {
    /// Returns the nodes of the placing dimension's bucket that contains `hash`; none if there is no hash dimension.
    pub(crate) fn bucket_nodes(&self, hash: Option<i64>) -> &[NodeId] {
        let placing = self.dimensions.get(1);
        placing.zip(hash).map_or(&[], |(dimension, hash)| dimension.bucket_nodes(hash))
    }
}

impl fmt::Display for Hypertable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.distributed { "distributed" } else { "hypertable" })?;
        write!(f, " rf={} min_in_sync={}", self.replication_factor, self.min_in_sync)?;
        f.write_str(if self.inherits_factor { " inherited" } else { "" })?;
        write!(f, " chunks={}.{}_{}", self.chunk_schema, self.chunk_prefix, self.next_chunk)?;
        write!(f, " nodes={}", crate::catalog::display::list(&self.data_nodes))?;
        if !self.blocked.is_empty() {
            write!(f, " blocked={}", crate::catalog::display::list(&self.blocked))?;
        }
        self.dimensions.iter().try_for_each(|dimension| write!(f, " {dimension}"))?;
        self.compression.iter().try_for_each(|compression| write!(f, " {compression}"))
    }
}

impl Catalog {
    /// Turns an empty reference table into a hypertable, and drops its empty chunk if it has one.
    pub(crate) fn create_hypertable(
        &mut self,
        id: TableId,
        spec: &HypertableSpec,
        if_not_exists: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let table = self.existing(id)?;
        if table.materialized.is_some() {
            let what = format!("materialized view \"{}\" cannot be a hypertable", table.name);
            return Err(Reject::NotSupported(what));
        }
        if table.hypertable().is_some() {
            if if_not_exists {
                return Ok(Outcome::Table(Box::new(table.clone()), false));
            }
            return Err(Reject::AlreadyHypertable(table.name.clone()));
        }
        self.check_not_joined(table)?;
        self.check_unreferenced(table)?;
        if self.chunks_of(id).any(|chunk| chunk.rows > 0) {
            return Err(Reject::NotEmpty(table.name.clone()));
        }
        check_dimensions(table, spec, self.cluster_version())?;
        let nodes = self.assigned(table, spec)?;
        let inherits_factor = spec.replication_factor == HypertableSpec::DEFAULT_FACTOR;
        let factor =
            if inherits_factor { self.default_factor_on(&nodes) } else { spec.replication_factor };
        check_factor(&table.name, factor, nodes.len())?;
        let (chunk_schema, chunk_prefix) = self.chunk_names(table, spec)?;

        let mut table = table.clone();
        let time = table.columns.columns.iter_mut().find(|column| column.name == spec.time_column);
        time.expect("the time column was checked").nullable = false;
        table.version += 1;
        table.oldest = table.version;
        table.copies = None;
        table.kind = TableKind::Hypertable(Hypertable {
            distributed: spec.distributed,
            dimensions: self.new_dimensions(spec, &nodes, factor),
            replication_factor: factor,
            inherits_factor,
            min_in_sync: default_min_in_sync(factor),
            data_nodes: nodes.into_iter().collect::<BTreeSet<_>>().into_iter().collect(),
            attached_unasked: Vec::new(),
            blocked: Vec::new(),
            compression: None,
            chunk_schema,
            chunk_prefix,
            next_chunk: 1,
        });
        table.add_derived_time_to_keys(self.cluster_version());
        table.check_keys(self.cluster_version())?;
        let empty: Vec<_> = self.chunks_of(id).map(|chunk| chunk.id).collect();
        self.remove_chunks(&empty, step);
        self.put_table(table.clone(), step);
        if !spec.skips_default_indexes {
            self.add_default_indexes(id, step);
        }
        Ok(Outcome::Table(Box::new(table), true))
    }

    /// Returns the nodes to attach to the hypertable, ordered by name.
    fn assigned(&self, table: &Table, spec: &HypertableSpec) -> Result<Vec<NodeId>, Reject> {
        let mut nodes: Vec<&DataNode> = match &spec.data_nodes {
            None => self.data_nodes.values().collect(),
            Some(names) => {
                let named = |name: &String| {
                    self.data_node_named(name).ok_or_else(|| Reject::UnknownNode(name.clone()))
                };
                names.iter().map(named).collect::<Result<_, _>>()?
            }
        };
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        nodes.dedup_by_key(|node| node.id());
        if nodes.is_empty() {
            return Err(Reject::NoDataNodes(format!(
                "no data nodes can be assigned to hypertable \"{}\"",
                table.name
            )));
        }
        Ok(nodes.iter().map(|node| node.id()).collect())
    }

    /// Returns the schema and the prefix of the chunk names. No other hypertable may use the same pair.
    fn chunk_names(
        &self,
        table: &Table,
        spec: &HypertableSpec,
    ) -> Result<(String, String), Reject> {
        let stem = if spec.distributed { "_dist_hyper" } else { "_hyper" };
        let schema = spec.chunk_schema.as_deref().unwrap_or(DEFAULT_CHUNK_SCHEMA);
        let given = spec.chunk_prefix.clone();
        let prefix = given.unwrap_or_else(|| format!("{stem}_{}", table.id.0));
        check_name(schema)?;
        if prefix.is_empty() || prefix.len() > CHUNK_PREFIX_BYTES_MAX {
            return Err(Reject::InvalidSchema(format!(
                "chunk prefix \"{prefix}\" must have 1 to {CHUNK_PREFIX_BYTES_MAX} bytes"
            )));
        }
        let shared =
            |other: &&Hypertable| other.chunk_schema == schema && other.chunk_prefix == prefix;
        if self.tables().filter_map(Table::hypertable).any(|other| shared(&other)) {
            return Err(Reject::InvalidSchema(format!(
                "chunk prefix \"{prefix}\" is used by another hypertable"
            )));
        }
        Ok((schema.to_owned(), prefix))
    }

    /// Creates the dimensions of a checked spec, with new ids.
    fn new_dimensions(
        &mut self,
        spec: &HypertableSpec,
        nodes: &[NodeId],
        factor: u16,
    ) -> Vec<Dimension> {
        let time = Rule::Time { interval: spec.interval, now_function: None };
        let hash = spec.space.as_ref().map(|(column, partitions)| {
            let partitions = partitions.unwrap_or_else(|| self.default_partitions(nodes));
            let buckets = self.new_buckets(nodes, partitions, factor);
            (column.clone(), Rule::Hash { buckets })
        });
        let rules = std::iter::once((spec.time_column.clone(), time)).chain(hash);
        let mut dimensions = Vec::new();
        for (column, rule) in rules {
            self.counters.dimension = self.counters.dimension.next();
            dimensions.push(Dimension { id: self.counters.dimension, column, rule });
        }
        dimensions
    }
}

/// Returns the number of in-sync replicas that a commit requires by default.
#[must_use]
pub fn default_min_in_sync(factor: u16) -> u16 {
    if factor >= FACTOR_OF_TWO_IN_SYNC { 2 } else { 1 }
}

/// Refuses a replication factor that is out of range.
pub(crate) fn check_factor_range(factor: u16) -> Result<(), Reject> {
    if !(1..=REPLICATION_FACTOR_MAX).contains(&factor) {
        return Err(Reject::InvalidDimension(format!(
            "invalid replication factor {factor}: it must be between 1 and {REPLICATION_FACTOR_MAX}"
        )));
    }
    Ok(())
}

/// Refuses a replication factor that is out of range or exceeds the number of nodes.
pub(crate) fn check_factor(table: &str, factor: u16, nodes: usize) -> Result<(), Reject> {
    check_factor_range(factor)?;
    if usize::from(factor) > nodes {
        let nodes = u16::try_from(nodes).expect("fewer nodes than the factor, which is a u16");
        return Err(Reject::ReplicationFactor { table: table.to_owned(), nodes, factor });
    }
    Ok(())
}

/// Checks the columns, the interval and the number of partitions.
fn check_dimensions(
    table: &Table,
    spec: &HypertableSpec,
    version: ClusterVersion,
) -> Result<(), Reject> {
    let column = |name: &str| {
        table.columns.column(name).ok_or_else(|| Reject::UnknownColumn(name.to_owned()))
    };
    let time = column(&spec.time_column)?;
    let is_too_new =
        time.column_type == ColumnType::Uuid && version < ClusterVersion::TIMESCALE_API;
    if !time.column_type.can_be_time() || is_too_new {
        return Err(Reject::InvalidDimension(format!(
            "column \"{}\" of type {} cannot be a time dimension",
            time.name, time.column_type
        )));
    }
    if spec.interval <= 0 {
        return Err(Reject::InvalidDimension(format!(
            "invalid interval {} of dimension \"{}\": it must be greater than 0",
            spec.interval, time.name
        )));
    }
    let Some((space, partitions)) = &spec.space else { return Ok(()) };
    column(space)?;
    if *space == time.name {
        return Err(Reject::InvalidDimension(format!("column \"{space}\" is already a dimension")));
    }
    if partitions.is_some_and(|number| !(1..=PARTITIONS_MAX).contains(&number)) {
        return Err(Reject::InvalidDimension(format!(
            "invalid number of partitions for dimension \"{space}\": \
             it must be between 1 and {PARTITIONS_MAX}"
        )));
    }
    Ok(())
}
