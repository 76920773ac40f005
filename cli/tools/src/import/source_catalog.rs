//! Reads the definitions of the source. The queries in `queries/` return them as statements for the target.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use hypertide_sql::functions::quote_literal;
use tokio_postgres::Row;

use super::{
    Args,
    extension_names::ExtensionNames,
    snapshot::{SourceSnapshot, find_relation},
    source_table::{SourceColumn, SourceTable},
    source_view::SourceView,
    steps::{Remark, Stage, Step},
};
use crate::load::in_words;

/// Size from which a table that is no hypertable deserves a word.
const LARGE_TABLE_BYTES: u64 = 1 << 30;

/// Relations that older versions of TimescaleDB lack, each with its substitute.
const NEWER_RELATIONS: [(&str, &str); 2] = [
    ("_timescaledb_catalog.bgw_job", "_timescaledb_config.bgw_job"),
    (
        "timescaledb_information.chunk_columnstore_settings",
        "(SELECT NULL::regclass AS hypertable, NULL::text AS segmentby)",
    ),
];

/// Joins a query about TimescaleDB with the start that those share.
macro_rules! timescale_query {
    ($file:literal) => {
        concat!(include_str!("queries/timescale_scope.sql"), include_str!($file))
    };
}

/// Everything that the import takes from the source, except for the rows.
#[derive(Debug, Default)]
pub(super) struct SourceCatalog {
    pub(super) tables: Vec<SourceTable>,
    /// In the order of their creation. [`Self::tables`] has their copies.
    pub(super) views: Vec<SourceView>,
    /// All steps but those that create the tables, whose types depend on the target.
    pub(super) steps: Vec<Step>,
    pub(super) remarks: Vec<Remark>,
    /// By label, for the steps that can run before the last rows.
    pub(super) removals: BTreeMap<String, StepRemoval>,
}

/// The statement that undoes a step.
#[derive(Debug)]
pub(super) struct StepRemoval {
    pub(super) sql: String,
    /// True if CREATE OR REPLACE can change the object instead.
    pub(super) is_replaceable: bool,
}

impl SourceCatalog {
    pub(super) async fn read(
        source: &SourceSnapshot,
        args: &Args,
        data_nodes: i32,
        target_database: &str,
        earlier_tables: Option<&BTreeSet<String>>,
    ) -> anyhow::Result<Self> {
        let mut aggregates: Vec<u32> = Vec::new();
        if source.has_timescale {
            let query =
                concat!(include_str!("queries/timescale_scope.sql"), "SELECT oid FROM aggregates");
            aggregates = source
                .query(query, &[])
                .await?
                .iter()
                .map(|row| row.try_get(0))
                .collect::<Result<_, _>>()?;
        }
        let mut catalog = Self::default();
        for row in source.query(include_str!("queries/views.sql"), &[&aggregates]).await? {
            catalog.views.push(serde_json::from_str(row.try_get(0)?)?);
        }
        let views: Vec<u32> = catalog.views.iter().map(|view| view.oid).collect();
        for row in source.query(include_str!("queries/tables.sql"), &[&views]).await? {
            catalog.tables.push(serde_json::from_str(row.try_get(0)?)?);
        }
        if source.has_timescale {
            catalog.read_timescale(source, args, data_nodes).await?;
            catalog.read_buckets(source, earlier_tables).await?;
        }
        catalog.add_steps(
            &source.query(include_str!("queries/definitions.sql"), &[&aggregates]).await?,
        )?;
        catalog.add_steps(&source.query(include_str!("queries/row_security.sql"), &[]).await?)?;
        if !args.no_owner {
            let query = concat!(
                include_str!("queries/rights_scope.sql"),
                include_str!("queries/rights.sql")
            );
            catalog.add_steps(&source.query(query, &[&aggregates, &target_database]).await?)?;
        }
        let query = concat!(
            include_str!("queries/rights_scope.sql"),
            include_str!("queries/rights_remarks.sql")
        );
        catalog.add_remarks(&source.query(query, &[&aggregates, &!args.no_owner]).await?)?;
        catalog.add_remarks(&source.query(include_str!("queries/remarks.sql"), &[]).await?)?;
        catalog.read_guards(source, &aggregates).await?;
        catalog.read_removals(source).await?;
        catalog.read_sequences(source).await?;
        catalog.copy_views();
        catalog.unqualify(&ExtensionNames::read(source).await?);
        catalog.apply_options(args)?;
        catalog.steps.sort_by_key(|step| step.stage);
        Ok(catalog)
    }

    fn add_steps(&mut self, rows: &[Row]) -> anyhow::Result<()> {
        for row in rows {
            let stage = serde_json::from_value(row.try_get::<_, &str>(0)?.into())?;
            self.steps.push(Step::new(stage, row.try_get(1)?, row.try_get(2)?, row.try_get(3)?));
        }
        Ok(())
    }

    fn add_remarks(&mut self, rows: &[Row]) -> anyhow::Result<()> {
        for row in rows {
            self.remarks.push(Remark {
                is_left_out: row.try_get(0)?,
                label: row.try_get(1)?,
                reason: row.try_get(2)?,
            });
        }
        Ok(())
    }

    async fn read_guards(
        &mut self,
        source: &SourceSnapshot,
        aggregates: &[u32],
    ) -> anyhow::Result<()> {
        let query = concat!(
            include_str!("queries/rights_scope.sql"),
            include_str!("queries/row_security_guards.sql")
        );
        let mut guards = BTreeMap::<String, Vec<String>>::new();
        for row in source.query(query, &[&aggregates]).await? {
            guards.insert(row.try_get(0)?, row.try_get(1)?);
        }
        for step in &mut self.steps {
            step.guards.extend(guards.remove(&step.label).into_iter().flatten());
        }
        Ok(())
    }

    async fn read_removals(&mut self, source: &SourceSnapshot) -> anyhow::Result<()> {
        for row in source.query(include_str!("queries/removals.sql"), &[]).await? {
            self.removals.insert(
                row.try_get(0)?,
                StepRemoval { sql: row.try_get(1)?, is_replaceable: row.try_get(2)? },
            );
        }
        Ok(())
    }

    async fn read_sequences(&mut self, source: &SourceSnapshot) -> anyhow::Result<()> {
        for row in
            source.query("SELECT name, label FROM relations WHERE relkind = 'S'", &[]).await?
        {
            let name: &str = row.try_get(0)?;
            let label: String = row.try_get(1)?;
            let query = format!(
                "SELECT format('SELECT setval(%L, %s, %L)', $1::text, last_value, is_called) FROM {name}"
            );
            let sql =
                source.client.query_one(&query, &[&name]).await.map_err(in_words)?.try_get(0)?;
            self.steps.push(Step::new(Stage::Keys, format!("value of {label}"), Some(label), sql));
        }
        Ok(())
    }

    async fn read_timescale(
        &mut self,
        source: &SourceSnapshot,
        args: &Args,
        data_nodes: i32,
    ) -> anyhow::Result<()> {
        let mut query = timescale_query!("queries/timescale_definitions.sql").to_owned();
        for (name, substitute) in NEWER_RELATIONS {
            query = query.replace(name, &find_relation(&source.client, name, substitute).await?);
        }
        let replicas = &args.replication_factor;
        self.add_steps(
            &source
                .query(&query, &[replicas, &data_nodes, &!args.no_owner, &args.pause_jobs])
                .await?,
        )?;
        self.add_remarks(
            &source
                .query(timescale_query!("queries/timescale_remarks.sql"), &[replicas, &data_nodes])
                .await?,
        )?;
        for row in source
            .query(
                timescale_query!("queries/timescale_ranges.sql"),
                &[&args.piece_bytes().cast_signed()],
            )
            .await?
        {
            let oid: u32 = row.try_get(0)?;
            let table = self
                .tables
                .iter_mut()
                .find(|table| table.oid == oid)
                .expect("both queries have one scope");
            table.relation.clone_from(&table.name);
            table.is_hypertable = true;
            table.key = row.try_get(1)?;
            table.is_distributed = row.try_get(2)?;
            table.bounds = row.try_get(3)?;
        }
        Ok(())
    }

    /// Sends the rows of each view to its copy.
    fn copy_views(&mut self) {
        for view in &self.views {
            let table = self.tables.iter_mut().find(|table| table.name == view.name);
            let table = table.expect("both queries have one scope");
            table.view = Some(std::mem::replace(&mut table.name, view.copy.clone()));
            let creation = self.steps.iter_mut().find(|step| step.label == view.label);
            view.keep_rows_in(creation.expect("each view has a step"));
        }
    }

    /// Reads the buckets of the continuous aggregates, and adds a table of history for those before the first raw row.
    /// A further run keeps the choice of the first, whatever retention has dropped since; `view_rows` adds a missing table.
    async fn read_buckets(
        &mut self,
        source: &SourceSnapshot,
        earlier_tables: Option<&BTreeSet<String>>,
    ) -> anyhow::Result<()> {
        for row in source.query(timescale_query!("queries/timescale_history.sql"), &[]).await? {
            let found =
                source.client.query_one(row.try_get::<_, &str>(2)?, &[]).await.map_err(in_words)?;
            let condition: &str = found.try_get(0)?;
            let oid: u32 = row.try_get(0)?;
            let view = self.views.iter_mut().find(|view| view.oid == oid);
            let table = self.tables.iter().find(|table| table.oid == oid).cloned();
            let (view, mut table) = view.zip(table).expect("all queries have one scope");
            view.buckets = Some(serde_json::from_str(row.try_get(1)?)?);
            let view = std::mem::replace(&mut table.name, view.history.clone());
            table.relation = format!("(SELECT * FROM {view} WHERE {condition}) AS history");
            let query = format!(
                "SELECT EXISTS (SELECT ROW(history.*)::text FROM {} EXCEPT SELECT ROW(computed.*)::text FROM {} WHERE {condition})",
                table.relation,
                row.try_get::<_, &str>(3)?
            );
            let has_history = match earlier_tables {
                Some(names) => names.contains(&table.name),
                None => source.client.query_one(&query, &[]).await.map_err(in_words)?.try_get(0)?,
            };
            if !has_history {
                continue;
            }
            let reason = format!(
                "the buckets that start before its raw rows are also kept in the table {}",
                table.name
            );
            self.remarks.push(Remark::changed(format!("view {view}"), reason));
            self.tables.push(table);
        }
        Ok(())
    }

    fn unqualify(&mut self, names: &ExtensionNames) {
        let statements = self.steps.iter_mut().flat_map(|Step { sql, fallbacks, .. }| {
            fallbacks.iter_mut().map(|(sql, _)| sql).chain([sql])
        });
        let columns = self.tables.iter_mut().flat_map(|table| &mut table.columns);
        for sql in statements.chain(columns.filter_map(|column| column.generated.as_mut())) {
            *sql = names.unqualify(sql);
        }
    }

    fn apply_options(&mut self, args: &Args) -> anyhow::Result<()> {
        for name in &args.as_text {
            let (table, column) = self.find_column(name)?;
            column.sql_type = "text".to_owned();
            let column = Some(column.name.clone());
            // As text, the column sorts in another way, and can no longer divide the rows.
            for table in self.tables.iter_mut().filter(|one| one.name == table && one.key == column)
            {
                table.bounds.clear();
            }
        }
        let mut converted = Vec::new();
        for name in &args.hypertable {
            let (table, column) = self.find_column(name)?;
            let replicas =
                args.replication_factor.map(|count| format!(", replication_factor => {count}"));
            let unquoted = column.name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
            let column = quote_literal(&unquoted.unwrap_or(&column.name).replace("\"\"", "\""));
            let sql = format!(
                "SELECT create_hypertable({}, {column}, create_default_indexes => false{})",
                quote_literal(&table),
                replicas.unwrap_or_default()
            );
            let label = format!("hypertable {table}");
            anyhow::ensure!(
                self.steps.iter().all(|step| step.label != label),
                "{table} is a hypertable already"
            );
            self.steps.push(Step::new(
                Stage::Hypertables,
                label,
                Some(format!("table {table}")),
                sql,
            ));
            converted.push(table);
        }
        for table in self.tables.iter().filter(|table| {
            table.view.is_none()
                && table.bytes > LARGE_TABLE_BYTES
                && !converted.contains(&table.name)
        }) {
            let reason = "each of its data nodes stores all its rows, unless you pass --hypertable"
                .to_owned();
            self.remarks.push(Remark::changed(format!("table {}", table.name), reason));
        }
        Ok(())
    }

    /// Finds `[SCHEMA.]TABLE.COLUMN`, and returns it with the name of its table.
    fn find_column(&mut self, given: &str) -> anyhow::Result<(String, &mut SourceColumn)> {
        let wanted =
            [given.to_owned(), format!("public.{given}")].map(|name| name.replace('"', ""));
        let found =
            self.tables.iter_mut().find_map(|SourceTable { name, columns, view, .. }| {
                let shown = view.as_deref().unwrap_or(name.as_str());
                let column = columns.iter_mut().find(|column| {
                    wanted.contains(&format!("{shown}.{}", column.name).replace('"', ""))
                })?;
                Some((name.clone(), column))
            });
        found.with_context(|| {
            format!(
                "the source has no column {given}; expected TABLE.COLUMN or SCHEMA.TABLE.COLUMN"
            )
        })
    }

    /// Returns a hash of the definitions that the target gets before the rows, and that the rows depend on.
    pub(super) fn fingerprint(&self) -> String {
        let early = self
            .steps
            .iter()
            .filter(|step| [Stage::Types, Stage::Hypertables].contains(&step.stage));
        let mut texts: Vec<String> = early.map(|step| step.sql.clone()).collect();
        texts.extend(self.tables.iter().map(|table| table.creation().sql));
        format!("{:x}", xxhash_rust::xxh3::xxh3_128(texts.join("\0").as_bytes()))
    }
}
