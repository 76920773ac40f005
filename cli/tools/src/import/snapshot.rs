//! One snapshot of the source, shared by several connections.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use hypertide_sql::functions::quote_literal;
use tokio_postgres::{Client, Row, types::ToSql};

use super::{Args, source::SourceDatabase};
use crate::load::in_words;

const SCOPE: &str = include_str!("queries/scope.sql");

/// An open transaction at the source, with the choice of objects.
pub(super) struct SourceSnapshot {
    pub(super) client: Client,
    pub(super) database: String,
    /// Such as `PostgreSQL 15.5 with TimescaleDB 2.13.1`.
    pub(super) product: String,
    pub(super) taken_at: String,
    pub(super) has_timescale: bool,
    pub(super) counters: WriteCounters,
    schemas: Vec<String>,
    excluded: Vec<u32>,
    id: String,
    /// TRUNCATE, rewrites and the compression of a chunk would hide rows from the snapshot. This statement holds them off.
    lock: String,
}

pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// The statistics of written rows, by the OID of the table.
pub(super) type WriteCounters = BTreeMap<u32, String>;

impl SourceSnapshot {
    pub(super) async fn take(client: Client, args: &Args) -> anyhow::Result<Self> {
        let query = "SELECT current_setting('server_version_num')::int, current_database()::text, \
                     concat('PostgreSQL ', split_part(current_setting('server_version'), ' ', 1), \
                         (SELECT ' with TimescaleDB ' || extversion FROM pg_extension WHERE extname = 'timescaledb')), \
                     to_regclass('timescaledb_information.hypertables') IS NOT NULL, version() ILIKE '%hypertide%'";
        let row = client.query_one(query, &[]).await.map_err(in_words)?;
        let product: String = row.try_get(2)?;
        if row.try_get(4)? {
            bail!("the source is Hypertide; use `hypertide backup` or pg_dump");
        }
        if row.try_get::<_, i32>(0)? < 120_000 || product.contains("TimescaleDB 1.") {
            bail!(
                "the source is {product}; PostgreSQL 12 and TimescaleDB 2.0 are the oldest that can be imported"
            );
        }
        let mut snapshot = Self {
            client,
            database: row.try_get(1)?,
            product,
            taken_at: String::new(),
            has_timescale: row.try_get(3)?,
            counters: WriteCounters::new(),
            schemas: args.schema.clone(),
            excluded: Vec::new(),
            id: String::new(),
            lock: String::new(),
        };
        snapshot.choose_objects(args).await?;
        snapshot.counters = read_counters(&snapshot.client).await?;
        snapshot.begin().await?;
        Ok(snapshot)
    }

    async fn choose_objects(&mut self, args: &Args) -> anyhow::Result<()> {
        if let Some(row) = self
            .query("SELECT unnest($1) EXCEPT SELECT nspname::text FROM schemas", &[])
            .await?
            .first()
        {
            bail!("the source has no schema {}", row.try_get::<_, &str>(0)?);
        }
        let mut excluded = Vec::new();
        for name in &args.exclude_table {
            let found = self
                .query("SELECT oid FROM relations WHERE name IN ($3, 'public.' || $3)", &[name])
                .await?;
            excluded.push(
                found
                    .first()
                    .with_context(|| format!("the source has no table {name}"))?
                    .try_get(0)?,
            );
        }
        self.excluded = excluded;
        self.exclude_chunks().await
    }

    /// Chunks, and the tables with their compressed rows, can lie in the schemas of users.
    async fn exclude_chunks(&mut self) -> anyhow::Result<()> {
        if self.has_timescale {
            let settings = find_relation(
                &self.client,
                "_timescaledb_catalog.compression_settings",
                "(SELECT)",
            )
            .await?;
            let query = format!(
                "SELECT oid FROM relations JOIN timescaledb_information.chunks ON (nspname, relname) = (chunk_schema, chunk_name) \
                 UNION SELECT oid FROM relations JOIN {settings} AS settings ON name = to_jsonb(settings) ->> 'compress_relid'"
            );
            for row in self.query(&query, &[]).await? {
                self.excluded.push(row.try_get(0)?);
            }
        }
        Ok(())
    }

    /// Locks first and takes the snapshot then, so that nothing can happen in between.
    async fn begin(&mut self) -> anyhow::Result<()> {
        let aggregates = match self.has_timescale {
            true => {
                "OR (nspname, relname) IN (SELECT view_schema, view_name FROM timescaledb_information.continuous_aggregates)"
            }
            false => "",
        };
        // Only a query can lock a materialized view. It takes the snapshot, so these come last.
        let query = format!(
            "SELECT format(CASE relkind WHEN 'm' THEN 'TABLE %s LIMIT 0;' ELSE 'LOCK TABLE %s IN ACCESS SHARE MODE;' END, name) \
             FROM relations WHERE kind = 'table' OR relkind = 'm' AND relispopulated {aggregates} ORDER BY relkind = 'm', oid"
        );
        self.lock = self
            .query(&query, &[])
            .await?
            .iter()
            .map(|row| row.try_get::<_, &str>(0))
            .collect::<Result<_, _>>()?;
        self.client
            .batch_execute(&format!("{BEGIN}; {}", self.lock))
            .await
            .map_err(in_words)
            .context("lock the tables for reading")?;
        let query = "SELECT pg_export_snapshot(), date_trunc('second', clock_timestamp())::text";
        let row = self.client.query_one(query, &[]).await.map_err(in_words)?;
        self.id = row.try_get(0)?;
        self.taken_at = row.try_get(1)?;
        self.exclude_chunks().await
    }

    /// Opens another connection at the snapshot. It locks at once: later it could queue behind a statement that waits for us.
    pub(super) async fn join(&self, source: &SourceDatabase) -> anyhow::Result<Client> {
        let client = source.connect().await?;
        let statements =
            format!("{BEGIN}; SET TRANSACTION SNAPSHOT {}; {}", quote_literal(&self.id), self.lock);
        client
            .batch_execute(&statements)
            .await
            .map_err(in_words)
            .context("share the snapshot of the source")?;
        Ok(client)
    }

    /// Runs a query that continues `queries/scope.sql`; its own parameters start at `$3`.
    pub(super) async fn query(
        &self,
        rest: &str,
        own: &[&(dyn ToSql + Sync)],
    ) -> anyhow::Result<Vec<Row>> {
        let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![&self.schemas, &self.excluded];
        parameters.extend(own);
        self.client.query(&format!("{SCOPE}{rest}"), &parameters).await.map_err(in_words)
    }
}

/// Returns the name of a relation that only some versions have, or else the substitute.
pub(super) async fn find_relation(
    client: &Client,
    name: &str,
    substitute: &str,
) -> anyhow::Result<String> {
    let query = "SELECT coalesce(to_regclass($1::text)::text, $2::text)";
    Ok(client.query_one(query, &[&name, &substitute]).await.map_err(in_words)?.try_get(0)?)
}

/// Reads the counters, if the server keeps any. This must precede the snapshot: a write that they include and the snapshot
/// lacks would never be noticed.
pub(super) async fn read_counters(client: &Client) -> anyhow::Result<WriteCounters> {
    let query = "SELECT relid, concat_ws(' ', n_tup_ins, n_tup_upd, n_tup_del, \
                     (SELECT stats_reset FROM pg_stat_database WHERE datname = current_database())) \
                 FROM pg_stat_user_tables WHERE current_setting('track_counts')::bool AND NOT pg_is_in_recovery()";
    let rows = client.query(query, &[]).await.map_err(in_words)?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
