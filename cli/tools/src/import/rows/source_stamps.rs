//! Proof that a piece has not changed at the source, without reading its values.
//!
//! PostgreSQL never changes a row in place. A file, a position in it (`ctid`) and the writing transaction (`xmin`) thus name one
//! content, and two snapshots that see the same such versions see the same rows. The server hashes them in a scan that decodes
//! and sends nothing; a compressed chunk has one version for up to 1,000 rows.
//!
//! Only [`super::visibility_map`] saves that scan with a proof. Sizes miss updates, and file times follow checkpoints.
//! The statistics lag, and miss sessions without `track_counts`, so they count only with `--trust-statistics`.

use std::{collections::BTreeMap, rc::Rc};

use anyhow::Context;
use futures::future::try_join_all;
use serde::Deserialize;
use tokio::sync::OnceCell;
use tokio_postgres::Client;
use xxhash_rust::xxh3::xxh3_64;

use super::visibility_map::read_map_state;
use crate::{
    import::{
        progress_tables::{Piece, SourceStamp},
        snapshot::{BEGIN, WriteCounters, find_relation, read_counters},
        source_table::{ALL_ROWS, KeyRange, KeySpan, SourceTable},
    },
    load::in_words,
};

const OPTIONAL_RELATIONS: [&str; 3] = [
    "timescaledb_information.chunks",
    "_timescaledb_catalog.chunk",
    "_timescaledb_catalog.compression_settings",
];

/// The stores of all tables, by the table's name at the source.
pub(super) struct SourceStamps(BTreeMap<String, Vec<RowStore>>);

/// A table with its partitions, a chunk, or the compressed part of a chunk.
#[derive(Deserialize)]
struct RowStore {
    table: String,
    chunk: Option<String>,
    range: KeyRange,
    /// Item of FROM.
    relation: String,
    /// Text that changes when equal versions no longer mean equal rows.
    identity: String,
    /// The OID of each heap, with the number and size of its file.
    files: Vec<(u32, String)>,
    is_foreign: bool,
    has_versions: bool,
    /// Query for the visibility map, if the source shows it.
    map_query: Option<String>,
    #[serde(skip)]
    span: KeySpan,
    #[serde(skip)]
    counters: Option<String>,
    #[serde(skip)]
    data_node: Option<Rc<Client>>,
    /// The versions of a chunk, which several pieces share.
    #[serde(skip)]
    versions: OnceCell<String>,
    #[serde(skip)]
    map_state: OnceCell<Option<String>>,
}

impl SourceStamps {
    /// Lists the stores that `source` sees, and those of each data node at a new snapshot.
    pub(super) async fn read(
        source: &Client,
        counters: &WriteCounters,
        data_nodes: &[Rc<Client>],
        tables: &[&SourceTable],
    ) -> anyhow::Result<Self> {
        let distributed: Vec<_> =
            tables.iter().copied().filter(|table| table.is_distributed).collect();
        let mut replicas = BTreeMap::<_, Vec<RowStore>>::new();
        for node in data_nodes {
            node.batch_execute("ROLLBACK").await.map_err(in_words)?;
            let counters = read_counters(node).await?;
            node.batch_execute(BEGIN).await.map_err(in_words)?;
            for mut store in
                list_stores(node, &counters, &distributed).await.context("at a data node")?
            {
                store.data_node = Some(Rc::clone(node));
                replicas.entry((store.table.clone(), store.chunk.clone())).or_default().push(store);
            }
        }
        let mut stores = BTreeMap::<_, Vec<RowStore>>::new();
        for store in list_stores(source, counters, tables).await? {
            let remote = replicas.remove(&(store.table.clone(), store.chunk.clone()));
            let remote = remote.filter(|_| store.is_foreign);
            stores
                .entry(store.table.clone())
                .or_default()
                .extend(remote.unwrap_or_else(|| vec![store]));
        }
        Ok(Self(stores))
    }

    /// Returns the stores that can have rows of a piece; `None` if one of them shows no versions.
    fn find_stores(&self, table: &SourceTable, piece: &Piece) -> Option<Vec<&RowStore>> {
        let span = piece.range.to_span();
        let stores =
            self.0.get(table.source_name())?.iter().filter(|store| store.span.overlaps(span));
        stores.map(|store| store.has_versions.then_some(store)).collect()
    }

    pub(super) fn hash_counters(&self, table: &SourceTable, piece: &Piece) -> Option<i64> {
        let stores = self.find_stores(table, piece)?.into_iter();
        let texts =
            stores.map(|store| Some(format!("{} {}", store.identity, store.counters.as_ref()?)));
        texts.collect::<Option<_>>().map(hash_texts)
    }

    /// Scans the row versions of a piece, or of all chunks that it touches, unless their visibility maps are as before.
    pub(super) async fn take(
        &self,
        source: &Client,
        table: &SourceTable,
        piece: &Piece,
    ) -> anyhow::Result<SourceStamp> {
        let Some(stores) = self.find_stores(table, piece) else {
            return Ok(SourceStamp::default());
        };
        let counters = self.hash_counters(table, piece);
        let maps = try_join_all(stores.iter().map(|store| store.read_map(source))).await?;
        let maps = maps.into_iter().collect::<Option<_>>().map(hash_texts);
        if maps.is_some() && maps == piece.stamp.maps {
            return Ok(SourceStamp { counters, ..piece.stamp });
        }
        let scans = stores.into_iter().map(|store| async move {
            match table.is_hypertable {
                true => store
                    .versions
                    .get_or_try_init(|| store.scan_versions(source, ALL_ROWS))
                    .await
                    .cloned(),
                false => store.scan_versions(source, &piece.condition).await,
            }
        });
        let versions = Some(hash_texts(try_join_all(scans).await?));
        Ok(SourceStamp { versions, maps, counters })
    }
}

impl RowStore {
    async fn read_map(&self, source: &Client) -> anyhow::Result<Option<String>> {
        let Some(query) = &self.map_query else { return Ok(None) };
        let client = self.data_node.as_deref().unwrap_or(source);
        let state = self.map_state.get_or_try_init(|| read_map_state(client, query)).await;
        let state = state
            .map_err(in_words)
            .with_context(|| format!("read a visibility map of {}", self.table))?;
        Ok(state.as_ref().map(|state| format!("{} {state}", self.identity)))
    }

    async fn scan_versions(&self, source: &Client, condition: &str) -> anyhow::Result<String> {
        let query = format!(
            "SELECT ARRAY(SELECT (heap, relfilenode, relnatts, versions, hash) FROM pg_class JOIN (\
                 SELECT tableoid, count(*), sum(hashtidextended(ctid, xmin::text::int8)) FROM {} WHERE {condition} GROUP BY 1\
             ) AS found (heap, versions, hash) ON oid = heap ORDER BY heap)::text",
            self.relation
        );
        let row = self.data_node.as_deref().unwrap_or(source).query_one(&query, &[]).await;
        let row = row
            .map_err(in_words)
            .with_context(|| format!("read the row versions of {}", self.table))?;
        Ok(format!("{} {}", self.identity, row.try_get::<_, &str>(0)?))
    }
}

async fn list_stores(
    client: &Client,
    counters: &WriteCounters,
    tables: &[&SourceTable],
) -> anyhow::Result<Vec<RowStore>> {
    let mut query = include_str!("../queries/stores.sql").to_owned();
    for name in OPTIONAL_RELATIONS {
        query = query.replace(name, &find_relation(client, name, "(SELECT)").await?);
    }
    let names: Vec<&str> = tables.iter().map(|table| table.source_name()).collect();
    let hypertables: Vec<&str> = tables
        .iter()
        .filter(|table| table.is_hypertable)
        .map(|table| table.source_name())
        .collect();
    let mut stores = Vec::new();
    for row in client.query(&query, &[&names, &hypertables]).await.map_err(in_words)? {
        let mut store: RowStore = serde_json::from_str(row.try_get(0)?)?;
        store.span = store.range.to_span();
        store.counters = store
            .files
            .iter()
            .map(|(oid, file)| Some(format!("{file} {};", counters.get(oid)?)))
            .collect();
        stores.push(store);
    }
    Ok(stores)
}

fn hash_texts(mut texts: Vec<String>) -> i64 {
    texts.sort();
    xxh3_64(texts.join("\0").as_bytes()).cast_signed()
}
