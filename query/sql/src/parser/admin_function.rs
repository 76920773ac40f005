//! Functions that change or list the catalog, by their names. They run before the query that calls them.

use sqlparser::ast::ObjectName;

use super::names::table_name;

/// Schemas that may qualify the names of these functions.
const SCHEMAS: [&str; 5] =
    ["public", "pg_catalog", "timescaledb_experimental", "_timescaledb_functions", "hypertide"];

/// A function that changes or lists the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is named after its function")]
pub enum AdminFunction {
    CreateHypertable,
    CreateDistributedHypertable,
    AddDataNode,
    AttachDataNode,
    DetachDataNode,
    DeleteDataNode,
    AlterDataNode,
    BlockNewChunks,
    AllowNewChunks,
    DrainDataNode,
    SetReplicationFactor,
    SetMinInSync,
    CopyChunk,
    MoveChunk,
    CleanupCopyChunkOperation,
    ShowChunks,
    DropChunks,
    CompressChunk,
    DecompressChunk,
    RecompressChunk,
    HypertableSize,
    HypertableDetailedSize,
    ChunksDetailedSize,
    ApproximateRowCount,
    ChunkCompressionStats,
    HypertableCompressionStats,
    AddRetentionPolicy,
    RemoveRetentionPolicy,
    AddCompressionPolicy,
    RemoveCompressionPolicy,
    DeleteJob,
    RunJob,
    SetConfig,
    SetRebalancing,
    HypertideCheck,
    AcceptLoss,
    Health,
    CancelBackend,
    TerminateBackend,
}

/// Names of the functions in SQL.
const NAMES: [(&str, AdminFunction); 39] = {
    use AdminFunction::{
        AcceptLoss, AddCompressionPolicy, AddDataNode, AddRetentionPolicy, AllowNewChunks,
        AlterDataNode, ApproximateRowCount, AttachDataNode, BlockNewChunks, CancelBackend,
        ChunkCompressionStats, ChunksDetailedSize, CleanupCopyChunkOperation, CompressChunk,
        CopyChunk, CreateDistributedHypertable, CreateHypertable, DecompressChunk, DeleteDataNode,
        DeleteJob, DetachDataNode, DrainDataNode, DropChunks, Health, HypertableCompressionStats,
        HypertableDetailedSize, HypertableSize, HypertideCheck, MoveChunk, RecompressChunk,
        RemoveCompressionPolicy, RemoveRetentionPolicy, RunJob, SetConfig, SetMinInSync,
        SetRebalancing, SetReplicationFactor, ShowChunks, TerminateBackend,
    };
    [
        ("create_hypertable", CreateHypertable),
        ("create_distributed_hypertable", CreateDistributedHypertable),
        ("add_data_node", AddDataNode),
        ("attach_data_node", AttachDataNode),
        ("detach_data_node", DetachDataNode),
        ("delete_data_node", DeleteDataNode),
        ("alter_data_node", AlterDataNode),
        ("block_new_chunks", BlockNewChunks),
        ("allow_new_chunks", AllowNewChunks),
        ("set_replication_factor", SetReplicationFactor),
        ("drain_data_node", DrainDataNode),
        ("set_min_in_sync", SetMinInSync),
        ("copy_chunk", CopyChunk),
        ("move_chunk", MoveChunk),
        ("cleanup_copy_chunk_operation", CleanupCopyChunkOperation),
        ("show_chunks", ShowChunks),
        ("drop_chunks", DropChunks),
        ("compress_chunk", CompressChunk),
        ("decompress_chunk", DecompressChunk),
        ("recompress_chunk", RecompressChunk),
        ("set_rebalancing", SetRebalancing),
        ("hypertide_check", HypertideCheck),
        ("hypertide_accept_loss", AcceptLoss),
        ("health", Health),
        ("hypertable_size", HypertableSize),
        ("hypertable_detailed_size", HypertableDetailedSize),
        ("chunks_detailed_size", ChunksDetailedSize),
        ("approximate_row_count", ApproximateRowCount),
        ("chunk_compression_stats", ChunkCompressionStats),
        ("hypertable_compression_stats", HypertableCompressionStats),
        ("add_retention_policy", AddRetentionPolicy),
        ("remove_retention_policy", RemoveRetentionPolicy),
        ("add_compression_policy", AddCompressionPolicy),
        ("remove_compression_policy", RemoveCompressionPolicy),
        ("delete_job", DeleteJob),
        ("run_job", RunJob),
        ("set_config", SetConfig),
        ("pg_cancel_backend", CancelBackend),
        ("pg_terminate_backend", TerminateBackend),
    ]
};

impl AdminFunction {
    /// Returns the names of all these functions.
    pub fn names() -> impl Iterator<Item = &'static str> {
        NAMES.iter().map(|(name, _)| *name)
    }

    /// Finds the function that a call names; `None` if it is another one.
    pub fn of(name: &ObjectName) -> Option<Self> {
        let (schema, name) = table_name(name).ok()?;
        let own = schema.is_none_or(|schema| SCHEMAS.contains(&schema.as_str()));
        NAMES.iter().find(|(known, _)| own && *known == name).map(|(_, function)| *function)
    }

    /// Returns all functions.
    pub fn all() -> impl Iterator<Item = Self> {
        NAMES.iter().map(|(_, function)| *function)
    }

    /// Name in SQL.
    pub fn text(self) -> &'static str {
        let found = NAMES.iter().find(|(_, function)| *function == self);
        found.expect("every function is in the table").0
    }

    /// Returns true if a call changes something, so that the number of calls matters.
    pub fn has_effects(self) -> bool {
        !matches!(
            self,
            Self::ShowChunks
                | Self::HypertableSize
                | Self::HypertableDetailedSize
                | Self::ChunksDetailedSize
                | Self::ApproximateRowCount
                | Self::ChunkCompressionStats
                | Self::HypertableCompressionStats
                | Self::HypertideCheck
                | Self::Health
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_function_is_found_under_its_name() {
        for (text, function) in NAMES {
            let name = ObjectName::from(vec![text.into()]);
            assert_eq!(AdminFunction::of(&name), Some(function));
            assert_eq!(function.text(), text);
        }
        let other = ObjectName::from(vec!["other".into(), "show_chunks".into()]);
        assert_eq!(AdminFunction::of(&other), None);
    }
}
