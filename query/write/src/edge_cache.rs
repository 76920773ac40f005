//! Cache of the irregular chunk edges of each table. Finding them reads all chunks, which a transaction cannot afford.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use hypertide_meta::catalog::{Catalog, Dimension, Table};
use hypertide_proto::ids::{ChunkId, TableId};

use super::split_by_chunk::Edges;

/// Number of tables from which those that were dropped are evicted.
const TABLES_BEFORE_EVICTION: usize = 1024;

/// Edges by table.
#[derive(Clone, Debug, Default)]
pub struct EdgeCache(Arc<Mutex<BTreeMap<TableId, CachedEdges>>>);

#[derive(Debug)]
struct CachedEdges {
    dimensions: Vec<Dimension>,
    /// Number of chunks and their greatest id. Ids are never used again, so these change with the set of chunks.
    chunks: (usize, Option<ChunkId>),
    edges: Arc<Edges>,
}

impl EdgeCache {
    /// Returns the edges of a table's chunks in this catalog.
    pub fn get(&self, table: &Table, catalog: &Catalog) -> Arc<Edges> {
        let Some(hypertable) = table.hypertable() else { return Arc::default() };
        let chunks = (catalog.chunk_count(table.id), catalog.last_chunk_id(table.id));
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match tables.get(&table.id) {
            Some(cached)
                if cached.chunks == chunks && cached.dimensions == hypertable.dimensions =>
            {
                return Arc::clone(&cached.edges);
            }
            None if tables.len() >= TABLES_BEFORE_EVICTION => {
                tables.retain(|id, _| catalog.table(*id).is_some())
            }
            _ => {}
        }
        let edges = Arc::new(Edges::of(table, catalog.chunks_of(table.id)));
        let dimensions = hypertable.dimensions.clone();
        tables.insert(table.id, CachedEdges { dimensions, chunks, edges: Arc::clone(&edges) });
        edges
    }
}
