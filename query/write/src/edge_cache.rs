//! Cache of the irregular chunk edges of each table. Finding them reads all chunks, which a transaction cannot afford.
//!
//! A lookup visits the chunks that were created since the last one. The edges of dropped chunks only divide rows more finely, so
//! they stay until a table has lost more chunks than it has left.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use hypertide_meta::catalog::{Catalog, ChunkIdSet, Dimension, Table};
use hypertide_proto::ids::TableId;

use super::split_by_chunk::Edges;

/// Number of tables from which those that were dropped are evicted.
const TABLES_BEFORE_EVICTION: usize = 1024;

/// Edges by table.
#[derive(Clone, Debug, Default)]
pub struct EdgeCache(Arc<Mutex<BTreeMap<TableId, CachedEdges>>>);

#[derive(Debug, Default)]
struct CachedEdges {
    dimensions: Vec<Dimension>,
    chunks: ChunkIdSet,
    dropped_chunks: usize,
    edges: Arc<Edges>,
}

impl EdgeCache {
    /// Returns the edges of a table's chunks in this catalog.
    pub fn get(&self, table: &Table, catalog: &Catalog) -> Arc<Edges> {
        let Some(hypertable) = table.hypertable() else { return Arc::default() };
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if tables.len() >= TABLES_BEFORE_EVICTION && !tables.contains_key(&table.id) {
            tables.retain(|id, _| catalog.table(*id).is_some());
        }
        let cached = tables.entry(table.id).or_default();
        if cached.dimensions != hypertable.dimensions
            || cached.dropped_chunks > catalog.chunk_count(table.id)
        {
            *cached =
                CachedEdges { dimensions: hypertable.dimensions.clone(), ..CachedEdges::default() };
        }
        let chunks = catalog.chunk_ids(table.id);
        for id in chunks.differences(&cached.chunks) {
            match catalog.chunk(id) {
                Some(chunk) => Arc::make_mut(&mut cached.edges).add(&hypertable.dimensions, chunk),
                None => cached.dropped_chunks += 1,
            }
        }
        cached.chunks = chunks;
        Arc::clone(&cached.edges)
    }
}
