//! The list of all administrative functions, and their entries in `pg_proc`.

#[cfg(test)]
mod tests;
pub(super) mod without_effect;

use std::sync::{Arc, LazyLock};

use hypertide_meta::CatalogWriter;
use hypertide_proto::client::Channels;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::table_name,
    pg_types::{catalog::catalog, pg_type::Oid},
};
use hypertide_system_catalog::pg_catalog::routines::ListedRoutine;
use sqlparser::ast::ObjectName;

use super::{
    accept_loss, add_data_node, archive, backend_signals,
    caggs::{close_buckets, policy_sets, refresh_policy},
    chunks, compression, data_nodes,
    descriptor::{AdminFunction, FunctionEffect},
    health,
    hypertables::{create_hypertable, dimensions},
    jobs, move_chunk, policies, refresh_cagg, replica_check, set_config, sizes,
};
use crate::{Engine, EngineConfig};

/// Schemas that may qualify the names of these functions.
const SCHEMAS: [&str; 5] =
    ["public", "pg_catalog", "timescaledb_experimental", "_timescaledb_functions", "hypertide"];
/// OID of the first function. The OIDs of schemas end here.
const FIRST_OID: Oid = 2_000_000_000;

/// All functions. A new one goes to the end, since its position gives its OID.
pub(crate) static FUNCTIONS: &[&AdminFunction] = &[
    &create_hypertable::CREATE_HYPERTABLE,
    &create_hypertable::CREATE_DISTRIBUTED_HYPERTABLE,
    &add_data_node::ADD_DATA_NODE,
    &data_nodes::ATTACH_DATA_NODE,
    &data_nodes::DETACH_DATA_NODE,
    &data_nodes::DELETE_DATA_NODE,
    &data_nodes::ALTER_DATA_NODE,
    &data_nodes::BLOCK_NEW_CHUNKS,
    &data_nodes::ALLOW_NEW_CHUNKS,
    &data_nodes::DRAIN_DATA_NODE,
    &data_nodes::SET_REPLICATION_FACTOR,
    &data_nodes::SET_MIN_IN_SYNC,
    &data_nodes::SET_REBALANCING,
    &move_chunk::COPY_CHUNK,
    &move_chunk::MOVE_CHUNK,
    &move_chunk::CLEANUP_COPY_CHUNK_OPERATION,
    &chunks::SHOW_CHUNKS,
    &chunks::DROP_CHUNKS,
    &compression::COMPRESS_CHUNK,
    &compression::DECOMPRESS_CHUNK,
    &compression::RECOMPRESS_CHUNK,
    &sizes::HYPERTABLE_SIZE,
    &sizes::HYPERTABLE_DETAILED_SIZE,
    &sizes::CHUNKS_DETAILED_SIZE,
    &sizes::APPROXIMATE_ROW_COUNT,
    &sizes::CHUNK_COMPRESSION_STATS,
    &sizes::HYPERTABLE_COMPRESSION_STATS,
    &policies::ADD_RETENTION_POLICY,
    &policies::REMOVE_RETENTION_POLICY,
    &policies::ADD_COMPRESSION_POLICY,
    &policies::REMOVE_COMPRESSION_POLICY,
    &jobs::DELETE_JOB,
    &jobs::RUN_JOB,
    &replica_check::HYPERTIDE_CHECK,
    &accept_loss::HYPERTIDE_ACCEPT_LOSS,
    &health::HEALTH,
    &backend_signals::PG_CANCEL_BACKEND,
    &backend_signals::PG_TERMINATE_BACKEND,
    &set_config::SET_CONFIG,
    &policies::ADD_COLUMNSTORE_POLICY,
    &policies::REMOVE_COLUMNSTORE_POLICY,
    &jobs::alter::ALTER_JOB,
    &compression::CONVERT_TO_COLUMNSTORE,
    &compression::CONVERT_TO_ROWSTORE,
    &dimensions::ADD_DIMENSION,
    &dimensions::SET_CHUNK_TIME_INTERVAL,
    &dimensions::SET_PARTITIONING_INTERVAL,
    &dimensions::SET_NUMBER_PARTITIONS,
    &sizes::CHUNK_COLUMNSTORE_STATS,
    &sizes::HYPERTABLE_COLUMNSTORE_STATS,
    &sizes::HYPERTABLE_APPROXIMATE_SIZE,
    &sizes::HYPERTABLE_APPROXIMATE_DETAILED_SIZE,
    &sizes::HYPERTABLE_INDEX_SIZE,
    &without_effect::ATTACH_TABLESPACE,
    &without_effect::DETACH_TABLESPACE,
    &without_effect::DETACH_TABLESPACES,
    &without_effect::SHOW_TABLESPACES,
    &without_effect::REORDER_CHUNK,
    &without_effect::ADD_REORDER_POLICY,
    &without_effect::REMOVE_REORDER_POLICY,
    &without_effect::ENABLE_CHUNK_SKIPPING,
    &without_effect::DISABLE_CHUNK_SKIPPING,
    &without_effect::TIMESCALEDB_PRE_RESTORE,
    &without_effect::TIMESCALEDB_POST_RESTORE,
    &without_effect::GET_TELEMETRY_REPORT,
    &refresh_policy::ADD_CONTINUOUS_AGGREGATE_POLICY,
    &refresh_policy::REMOVE_CONTINUOUS_AGGREGATE_POLICY,
    &policy_sets::ADD_POLICIES,
    &policy_sets::ALTER_POLICIES,
    &policy_sets::REMOVE_POLICIES,
    &policy_sets::REMOVE_ALL_POLICIES,
    &policy_sets::SHOW_POLICIES,
    &refresh_cagg::REFRESH_CONTINUOUS_AGGREGATE,
    &jobs::user_job::ADD_JOB,
    &jobs::integer_time::SET_INTEGER_NOW_FUNC,
    &data_nodes::SET_DEFAULT_REPLICATION_FACTOR,
    &close_buckets::CLOSE_BUCKETS,
    &archive::ARCHIVE_START,
    &archive::ARCHIVE_SYNC,
    &archive::ARCHIVE_STOP,
    &archive::TIER_CHUNK,
    &archive::UNTIER_CHUNK,
    &archive::DISABLE_TIERING,
    &policies::ADD_TIERING_POLICY,
    &policies::REMOVE_TIERING_POLICY,
    &archive::RECORD_BACKUP,
    &jobs::background_workers::STOP_BACKGROUND_WORKERS,
    &jobs::background_workers::START_BACKGROUND_WORKERS,
    &jobs::background_workers::RESTART_BACKGROUND_WORKERS,
];

/// Entries for `pg_proc`. Functions of PostgreSQL, such as `set_config`, have theirs in its catalog.
static ROUTINES: LazyLock<Vec<ListedRoutine>> = LazyLock::new(|| {
    let numbered = FUNCTIONS.iter().zip(FIRST_OID..);
    let own = numbered.filter(|(function, _)| catalog().procedures(function.name).is_empty());
    own.map(|(function, oid)| function.routine(oid)).collect()
});

/// Finds the function that a call names; `None` if it is another one.
pub(super) fn find(name: &ObjectName) -> Option<&'static AdminFunction> {
    let (schema, name) = table_name(name).ok()?;
    // Before TimescaleDB 2.12, these were in the schema of the chunks.
    let schema = schema
        .filter(|own| own != "_timescaledb_internal" || !name.ends_with("_background_workers"));
    let is_own = schema.is_none_or(|schema| SCHEMAS.contains(&schema.as_str()));
    FUNCTIONS.iter().copied().find(|function| is_own && function.name == name)
}

/// Returns true for the name of an administrative function.
pub(crate) fn is_administrative(name: &ObjectName) -> bool {
    find(name).is_some()
}

/// Returns true for the name of an administrative function.
pub(crate) fn has_function(name: &ObjectName) -> bool {
    find(name).is_some()
}

/// Returns true if a call changes something, so that the number of calls matters.
pub(crate) fn has_effects(name: &ObjectName) -> bool {
    find(name).is_some_and(|function| function.effect != FunctionEffect::Reads)
}

// The engine carries the entries to `pg_proc`, whose folder may not import this one.
impl Engine {
    /// Creates an engine over this catalog.
    pub fn new(
        catalog: Arc<dyn CatalogWriter>,
        channels: Channels,
        config: EngineConfig,
    ) -> Result<Arc<Self>, Error> {
        Self::with_routines(catalog, channels, config, &ROUTINES)
    }
}
