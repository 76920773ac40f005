//! A snapshot of a cluster that several connections can read.
//!
//! It is exported by a transaction on one connection, which stays open until this value is dropped.

use std::time::Duration;

use anyhow::{Context, bail};
use hypertide_client::{flight::Client, login::SqlAddress};
use hypertide_sql::{functions::quote_literal, quoting::qualified};

use super::Place;

/// Time limit for recording a backup in the catalog.
const RECORD_TIMEOUT: Duration = Duration::from_secs(15);

/// An exported snapshot.
pub(super) struct Snapshot {
    /// Connection whose transaction holds the snapshot.
    pub(super) holder: tokio_postgres::Client,
    pg: SqlAddress,
    flight: SqlAddress,
    name: String,
    /// Index of the last Raft log entry that the snapshot includes.
    pub(super) index: u64,
    /// Id of the cluster, in hexadecimal.
    pub(super) cluster: String,
}

/// A table as of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) schema: String,
    pub(super) name: String,
    /// Id of the table, which is never reused.
    pub(super) id: i64,
    /// Statements that create the table, to run before and after its rows are loaded.
    pub(super) before_rows: Vec<String>,
    pub(super) after_rows: Vec<String>,
    /// SQL conditions that split the table into parts: each row satisfies exactly one.
    pub(super) parts: Vec<String>,
    /// For a materialized view, the item of FROM with the rows to save.
    pub(super) rows_from: Option<String>,
}

impl Table {
    /// Returns the name with its schema, for messages.
    pub(super) fn shown(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// Returns the quoted name with its schema, for statements.
    pub(super) fn quoted(&self) -> String {
        qualified(&self.schema, &self.name)
    }

    /// Returns true if a user may mean this table with `name`.
    fn is_called(&self, name: &str) -> bool {
        let public = self.schema == "public" && self.name == name;
        public || self.shown() == name || self.quoted() == name
    }
}

impl Snapshot {
    /// Opens a snapshot of all committed rows.
    pub(super) async fn open(place: &Place) -> anyhow::Result<Self> {
        let access = place.access().await?;
        let holder = begin_reading(&access.pg).await?;
        let sql = "SELECT pg_export_snapshot(), hypertide_snapshot(), hypertide_cluster()";
        let row = holder.query_one(sql, &[]).await;
        let row = row.map_err(in_words).context("export a snapshot")?;
        let name = row.try_get(0).context("the server returned no name for the snapshot")?;
        let index: i64 = row.try_get(1).context("the server returned no index for the snapshot")?;
        let index =
            u64::try_from(index).context("the server returned no index for the snapshot")?;
        let cluster = row.try_get(2).context("the server returned no cluster id")?;
        Ok(Self { holder, pg: access.pg, flight: access.flight, name, index, cluster })
    }

    /// Opens the same snapshot in the database of `place`. It lasts no longer than this one.
    pub(super) async fn in_database(&self, place: &Place) -> anyhow::Result<Self> {
        let pg = SqlAddress { login: place.target.login()?, ..self.pg.clone() };
        let flight = SqlAddress { login: place.target.login()?, ..self.flight.clone() };
        let holder = begin_reading(&pg).await?;
        let import = format!("SET TRANSACTION SNAPSHOT {}", quote_literal(&self.name));
        holder.batch_execute(&import).await.map_err(in_words).context("import the snapshot")?;
        Ok(Self {
            holder,
            pg,
            flight,
            name: self.name.clone(),
            index: self.index,
            cluster: self.cluster.clone(),
        })
    }

    /// Opens a connection that reads at this snapshot.
    pub(super) async fn client(&self) -> anyhow::Result<Client> {
        let mut client = Client::connect(&self.flight).await?;
        client.set_snapshot(&self.name);
        Ok(client)
    }

    /// Ends the snapshot, and tells the cluster that its backup is complete.
    pub(super) async fn record_backup(&self) -> anyhow::Result<()> {
        let record = async {
            self.holder.batch_execute("COMMIT; SET default_transaction_read_only = off").await?;
            self.holder.batch_execute("SELECT hypertide.hypertide_record_backup()").await
        };
        tokio::time::timeout(RECORD_TIMEOUT, record).await?.map_err(in_words)
    }

    /// Returns an error if the connection that holds the snapshot is closed.
    pub(super) fn check_held(&self) -> anyhow::Result<()> {
        match self.holder.is_closed() {
            false => Ok(()),
            true => bail!(
                "lost the connection to the access node that held the snapshot; run the command again"
            ),
        }
    }

    /// Returns the tables with these names at the snapshot, or all tables if there are no names.
    pub(super) async fn tables(&self, names: &[String]) -> anyhow::Result<Vec<Table>> {
        let mut tables = definitions(&self.holder).await?;
        if !names.is_empty() {
            for name in names {
                if !tables.iter().any(|table| table.is_called(name)) {
                    bail!("table \"{name}\" does not exist");
                }
            }
            tables.retain(|table| names.iter().any(|name| table.is_called(name)));
        }
        let sql = "SELECT * FROM hypertide.parts ORDER BY table_schema, table_name, position";
        for row in self.holder.query(sql, &[]).await.map_err(in_words)? {
            let (schema, name): (String, String) = (row.try_get(0)?, row.try_get(1)?);
            let of = tables.iter_mut().find(|table| table.schema == schema && table.name == name);
            if let Some(table) = of {
                table.parts.push(row.try_get("condition")?);
                // Servers without materialized views lack the column.
                if row.columns().iter().any(|column| column.name() == "rows_from") {
                    table.rows_from = row.try_get("rows_from")?;
                }
            }
        }
        if let Some(view) =
            tables.iter().find(|table| !names.is_empty() && table.rows_from.is_some())
        {
            bail!(
                "{} is a materialized view, which only a backup without --table can hold",
                view.shown()
            );
        }
        Ok(tables)
    }

    /// Estimates the number of rows in tables from the catalog.
    pub(super) async fn estimate_rows(&self, tables: &[Table]) -> anyhow::Result<u64> {
        // Not at the snapshot: the error for a table that was just dropped would end its transaction.
        let client = self.pg.connect_untimed("hypertide backup").await?;
        let mut rows = 0;
        for table in tables {
            let sql = format!("SELECT approximate_row_count({})", quote_literal(&table.quoted()));
            match client.query_one(&sql, &[]).await {
                Ok(row) => rows += row.try_get::<_, Option<i64>>(0)?.map_or(0, i64::unsigned_abs),
                Err(error) => tracing::info!("no estimate for table {}: {error}", table.shown()),
            }
        }
        Ok(rows)
    }

    /// Returns the statements that create the views, and the sequences that belong to no table.
    pub(super) async fn other_definitions(&self) -> anyhow::Result<Vec<String>> {
        let sql = "SELECT statement FROM hypertide.other_definitions ORDER BY position";
        let rows = self.holder.query(sql, &[]).await.map_err(in_words).context("list the views")?;
        Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
    }
}

/// Opens a connection with a transaction that can hold a snapshot.
async fn begin_reading(at: &SqlAddress) -> anyhow::Result<tokio_postgres::Client> {
    // This connection is idle while the others read.
    let holder = at.connect_untimed("hypertide backup").await?;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
    holder.batch_execute(begin).await.context("begin a transaction")?;
    Ok(holder)
}

/// Returns the definitions of all tables, as seen by this connection.
async fn definitions(client: &tokio_postgres::Client) -> anyhow::Result<Vec<Table>> {
    let sql = "SELECT table_schema, table_name, table_id, statement, after_data \
               FROM hypertide.definitions ORDER BY table_schema, table_name, position";
    let mut tables: Vec<Table> = Vec::new();
    for row in client.query(sql, &[]).await.map_err(in_words).context("list the tables")? {
        let (schema, name, id): (String, String, i64) =
            (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        if tables.last().is_none_or(|last| last.id != id) {
            let (before_rows, after_rows, parts) = (Vec::new(), Vec::new(), Vec::new());
            tables.push(Table {
                schema,
                name,
                id,
                before_rows,
                after_rows,
                parts,
                rows_from: None,
            });
        }
        let Some(table) = tables.last_mut() else { continue };
        let (statement, after): (String, bool) = (row.try_get(3)?, row.try_get(4)?);
        if after { &mut table.after_rows } else { &mut table.before_rows }.push(statement);
    }
    Ok(tables)
}

/// Converts an error to the message and SQLSTATE of the server, if it sent them.
pub(crate) fn in_words(error: tokio_postgres::Error) -> anyhow::Error {
    match error.as_db_error() {
        Some(said) => anyhow::anyhow!("{} (SQLSTATE {})", said.message(), said.code().code()),
        None if error.is_closed() => {
            anyhow::anyhow!("lost the connection to the access node; run the command again")
        }
        None => error.into(),
    }
}
