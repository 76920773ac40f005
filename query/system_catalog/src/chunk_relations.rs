//! Chunks of hypertables as relations: they have names and OIDs, but no rows in `pg_class`.

use std::{collections::BTreeMap, sync::OnceLock};

use hypertide_meta::catalog::{Catalog, Chunk, Table};
use hypertide_proto::ids::ChunkId;

/// First OID of chunks.
const FIRST_OID: i64 = 3_000_000_000;
/// End of the name of every chunk.
const NAME_SUFFIX: &str = "_chunk";

/// A chunk with its hypertable and its schema.
#[derive(Clone, Copy, Debug)]
pub struct ChunkRelation<'a> {
    pub table: &'a Table,
    pub(crate) schema: &'a str,
    pub chunk: &'a Chunk,
}

impl<'a> ChunkRelation<'a> {
    /// Finds a chunk by its name. Visits all tables, and the chunks of those whose prefix fits.
    pub fn named(catalog: &'a Catalog, schema: &str, name: &str) -> Option<Self> {
        let (prefix, _number) = name.strip_suffix(NAME_SUFFIX)?.rsplit_once('_')?;
        let tables = catalog.tables().filter(|table| {
            table
                .hypertable()
                .is_some_and(|made| made.chunk_schema == schema && made.chunk_prefix == prefix)
        });
        Self::of(
            catalog,
            tables
                .flat_map(|table| catalog.chunks_of(table.id))
                .find(|chunk| chunk.name == name)?,
        )
    }

    /// Finds a chunk by its OID.
    pub fn with_oid(catalog: &'a Catalog, oid: i64) -> Option<Self> {
        Self::of(catalog, catalog.chunk(ChunkId(oid.checked_sub(FIRST_OID)?.try_into().ok()?))?)
    }

    fn of(catalog: &'a Catalog, chunk: &'a Chunk) -> Option<Self> {
        let table = catalog.table(chunk.table).filter(|table| catalog.is_visible(table.id))?;
        Some(Self { table, schema: &table.hypertable()?.chunk_schema, chunk })
    }
}

/// OIDs of all chunks of one catalog by schema and name, for queries that cast the name of each chunk.
#[derive(Debug, Default)]
pub struct ChunkOidIndex(OnceLock<BTreeMap<(String, String), i64>>);

impl ChunkOidIndex {
    /// Returns the OID of a chunk. The first call for a chunk's name builds the index.
    pub(super) fn find_oid(&self, catalog: &Catalog, schema: &str, name: &str) -> Option<i64> {
        name.strip_suffix(NAME_SUFFIX)?;
        let oids = self.0.get_or_init(|| {
            let chunks = catalog.tables().flat_map(|table| catalog.chunks_of(table.id));
            let relations = chunks.filter_map(|chunk| ChunkRelation::of(catalog, chunk));
            relations
                .map(|ChunkRelation { schema, chunk, .. }| {
                    ((schema.to_owned(), chunk.name.clone()), chunk_oid(chunk))
                })
                .collect()
        });
        oids.get(&(schema.to_owned(), name.to_owned())).copied()
    }
}

pub const fn chunk_oid(chunk: &Chunk) -> i64 {
    FIRST_OID.saturating_add_unsigned(chunk.id.0)
}
