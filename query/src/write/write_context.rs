//! Handles that a transaction needs to write rows.

use std::{sync::Arc, time::Duration};

use datafusion::execution::memory_pool::MemoryPool;
use hypertide_meta::CatalogWriter;
use hypertide_proto::client::Channels;

use super::{edge_cache::EdgeCache, staged_catalog::StagedCatalog};

/// Handles that a transaction needs to write rows. They come from the engine of its session.
#[derive(Debug)]
pub(crate) struct WriteContext {
    /// Access to the catalog, as the transaction sees it.
    pub(crate) catalog: Arc<dyn CatalogWriter>,
    /// Client channels to the data nodes.
    pub(crate) channels: Channels,
    /// Memory pool that the kept rows count for.
    pub(crate) memory_pool: Arc<dyn MemoryPool>,
    /// Longest time that a step of the write may take.
    pub(crate) commit_deadline: Duration,
    /// Irregular chunk edges of the tables.
    pub(crate) edges: EdgeCache,
    /// The same object as `catalog`, in a transaction block with DDL.
    pub(crate) staged: Option<Arc<StagedCatalog>>,
}

impl WriteContext {
    /// Returns true if the transaction has table changes to commit.
    pub(crate) fn has_staged_ddl(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| staged.has_changes())
    }
}
