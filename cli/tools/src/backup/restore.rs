//! `hypertide backup restore`: creates the tables of a backup, loads their rows and compares them with the backup.

mod jobs;
mod temp_schema;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use anyhow::{Context, bail};
use hypertide_client::{
    flight::{Client, sqlstate},
    format::count,
};
use hypertide_sql::quoting::qualified;
use indicatif::HumanCount;

use super::{
    Place,
    content::Content,
    databases::{DatabaseBackup, alters_other_database, create_database, database_exists},
    manifest::{Manifest, SCHEMA_FILE, Table},
    present_form::expected_content,
    read::read,
    restored_table::RestoredTable,
    roles::restore_roles,
    row_loader::load_rows,
    schema_file::{check_syntax, read_statements, without_comments},
    snapshot::{Snapshot, Table as Source},
    taken_names::check_names_free,
    verify::{difference, verify_databases},
};

const FOREIGN_KEY_VIOLATION: &str = "23503";

/// Options of the verb.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Directory of the backup.
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Create the tables with this file: an edited copy of the backup's schema.sql, for example with fewer replicas.
    /// The number of statements, the names and the columns must not change.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Restore all policies and jobs as paused [default: only retention policies that would drop restored rows].
    #[arg(long)]
    pause_jobs: bool,
    #[command(flatten)]
    cluster: Place,
}

/// Restores the backup.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let (mut outer, mut others) = verify_databases(&args.from).await?;
    let mut databases = outer.manifest.databases.as_slice();
    if args.cluster.target.login()?.database.is_some() {
        for DatabaseBackup { dir, .. } in others.drain(..) {
            say!("left out, since --database restores only one database: {}", dir.display());
        }
        databases = &[];
    }
    // An edited schema file is refused before any connection.
    let (before, after) = schema(&args, &outer.manifest)?;
    temp_schema::rename_temp_schema(&mut outer.manifest.tables, &[before, after].concat())?;
    check_syntax(args.schema.as_ref().unwrap_or(&args.from.join(SCHEMA_FILE))).await?;
    let client = args.cluster.access().await?.pg.connect("hypertide backup").await?;
    client.batch_execute("SET idle_session_timeout = 0").await.context("set a timeout")?;
    let mut planned = Vec::new();
    for backup in std::iter::once(&outer).chain(&others) {
        let args = args.of_database(backup)?;
        let missing = match &backup.name {
            Some(name) if !database_exists(&client, name).await? => Some(name),
            Some(_) | None => None,
        };
        if missing.is_none() {
            let client = args.cluster.access().await?.pg.connect("hypertide backup").await?;
            let saved = read_statements(&args.from.join(SCHEMA_FILE))?;
            backup.name_in(check_names_free(&client, &backup.manifest, &saved).await)?;
        }
        planned.push((backup, args, missing));
    }
    restore_roles(&client, &outer).await?;
    let mut role_settings = Vec::new();
    for (backup, args, missing) in planned {
        if let Some(name) = &backup.name {
            say!("database {name}, from {}:", backup.dir.display());
        }
        if let Some(name) = missing {
            create_database(&client, name).await?;
        }
        role_settings.extend(backup.name_in(restore_tables(&args, &backup.manifest).await)?);
    }
    for statement in role_settings {
        client.batch_execute(&statement).await.context(statement)?;
    }
    for database in databases {
        database.restore_options(&client).await?;
    }
    Ok(())
}

impl Args {
    /// Returns the options that restore one database of the backup.
    fn of_database(&self, backup: &DatabaseBackup) -> anyhow::Result<Self> {
        let Some(name) = &backup.name else { return Ok(self.clone()) };
        Ok(Self {
            from: backup.dir.clone(),
            schema: None,
            pause_jobs: self.pause_jobs,
            cluster: self.cluster.in_database(name)?,
        })
    }
}

/// Restores one database. Returns the statements with the settings of roles, which must not reach the sessions of the restore.
async fn restore_tables(args: &Args, manifest: &Manifest) -> anyhow::Result<Vec<String>> {
    let start = Instant::now();
    let (before, mut after) = schema(args, manifest)?;
    let login = args.cluster.target.login()?;
    let own = login.database.as_deref().unwrap_or(hypertide_sql::DATABASE);
    for statement in after.extract_if(.., |statement| alters_other_database(statement, own)) {
        say!("left out, since the restore fills database {own}: {statement}");
    }
    let is_setting = |text: &mut String| without_comments(text).starts_with("ALTER ROLE ");
    let role_settings = after.extract_if(.., is_setting).collect();
    let tables = manifest.tables.iter().cloned().map(RestoredTable::new).map(Arc::new);
    let tables: Vec<Arc<RestoredTable>> = tables.collect();
    let mut done = Vec::new();
    if let Err(error) = fill(args, &tables, (&before, &after), &mut done).await {
        let cleanup = cleanup_statements(&tables, &done);
        return Err(
            error.context(format!("the restore failed; before you run it again: {cleanup}"))
        );
    }
    for table in &tables {
        report_rejected(table);
    }
    let rows = manifest.tables.iter().map(|table| table.rows).sum();
    say!(
        "{}, {} of snapshot {} restored and compared in {:.1} s",
        count(manifest.tables.len() as u64, "table"),
        count(rows, "row"),
        manifest.snapshot,
        start.elapsed().as_secs_f64()
    );
    Ok(role_settings)
}

/// Returns the statements that drop the restored tables, some of which the statements `done` have made materialized views.
fn cleanup_statements(tables: &[Arc<RestoredTable>], done: &[String]) -> String {
    let made = tables
        .iter()
        .flat_map(|table| names(table).map(move |name| qualified(&table.listed.schema, name)));
    let (views, tables): (Vec<_>, Vec<_>) = made.partition(|name| {
        let start = format!("CREATE MATERIALIZED VIEW {name} ");
        done.iter().any(|statement| statement.contains(&start))
    });
    let kinds = [("MATERIALIZED VIEW", views), ("TABLE", tables)]
        .into_iter()
        .filter(|(_, names)| !names.is_empty());
    let drops =
        kinds.map(|(kind, names)| format!("DROP {kind} IF EXISTS {} CASCADE", names.join(", ")));
    drops.collect::<Vec<_>>().join("; ")
}

/// Returns the name of a restored table and, if there is one, that of the table with its rejected rows.
fn names(table: &RestoredTable) -> impl Iterator<Item = &String> {
    std::iter::once(&table.listed.name).chain(table.rejected().map(|rejected| &rejected.name))
}

fn report_rejected(table: &RestoredTable) {
    let Some(rejected) = table.rejected() else { return };
    let Table { schema, name, .. } = &table.listed;
    say!(
        "table {} refused {} rows, which are in table {} now; the reason for the first one: {}",
        qualified(schema, name),
        HumanCount(table.rejected_rows()),
        qualified(schema, &rejected.name),
        rejected.reason
    );
}

/// Returns the statements to run before the rows are loaded, and those to run afterwards.
fn schema(args: &Args, manifest: &Manifest) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let saved = args.from.join(SCHEMA_FILE);
    let expected = read_statements(&saved)?.len();
    let mut before = read_statements(args.schema.as_ref().unwrap_or(&saved))?;
    if before.len() != expected {
        bail!(
            "the schema file has {} statements, expected {expected} as in the backup",
            before.len()
        );
    }
    let after = before.split_off(manifest.schema.statements_before_rows.min(expected));
    Ok((before, after))
}

/// Creates the tables, loads and compares their rows, and runs the remaining statements. Adds those that succeed to `done`.
async fn fill(
    args: &Args,
    tables: &[Arc<RestoredTable>],
    (before, after): (&[String], &[String]),
    done: &mut Vec<String>,
) -> anyhow::Result<()> {
    let mut client =
        Client::connect(&args.cluster.access().await?.flight).await?.without_row_security();
    execute(&mut client, before, done).await?;
    let bar = super::bar("loaded", tables.iter().map(|table| table.listed.rows).sum());
    load_rows((args.from.clone(), args.cluster.clone()), tables, &bar).await?;
    bar.finish_and_clear();
    compare(args, tables).await?;
    let (jobs, others): (Vec<String>, Vec<String>) =
        after.iter().cloned().partition(|statement| jobs::defines_job(statement));
    execute(&mut client, &others, done).await?;
    let session = args.cluster.access().await?.pg.connect_untimed("hypertide backup").await?;
    jobs::restore_jobs(&session, &jobs, args.pause_jobs).await
}

async fn execute(
    client: &mut Client,
    statements: &[String],
    done: &mut Vec<String>,
) -> anyhow::Result<()> {
    for statement in statements {
        if let Err(error) = client.run(statement).await {
            let state = sqlstate(&error);
            // The function of a check may depend on the time, or read a view that does not exist yet.
            let is_check = without_comments(statement).starts_with("ALTER TABLE ")
                && statement.contains("\" CHECK (")
                && statement.ends_with(')');
            if !state.is_some_and(|state| state == FOREIGN_KEY_VIOLATION || is_check) {
                return Err(error.context(statement.clone()));
            }
            // Referenced rows may have been rejected, or lost with a disk before the backup.
            client
                .run(&format!("{statement} NOT VALID"))
                .await
                .with_context(|| statement.clone())?;
            let kind = if is_check { "check" } else { "foreign key" };
            say!("a {kind} is NOT VALID now: {error:#}");
        }
        done.push(statement.clone());
    }
    Ok(())
}

/// Reads all tables back at one snapshot and compares them with the manifest. Rejected rows count as rows of the table
/// that refused them.
async fn compare(args: &Args, tables: &[Arc<RestoredTable>]) -> anyhow::Result<()> {
    let snapshot = Arc::new(Snapshot::open(&args.cluster).await?);
    let all = snapshot.tables(&[]).await?;
    let mut sources: Vec<Source> = Vec::new();
    for table in tables {
        let schema = &table.listed.schema;
        for name in names(table) {
            let found = all.iter().find(|one| one.schema == *schema && one.name == *name);
            let found = found.with_context(|| format!("table {schema}.{name} no longer exists"))?;
            sources.push(found.clone());
        }
    }
    let bar = super::bar("compared", tables.iter().map(|table| table.listed.rows).sum());
    let found = read(&snapshot, &sources, &[], (args.cluster.clients, &bar)).await?;
    bar.finish_and_clear();
    let (mut found, mut differ) = (found.into_iter(), Vec::new());
    for table in tables {
        let (listed, mut content) = (&table.listed, Content::default());
        for rows in found.by_ref().take(names(table).count()) {
            content.merge(rows.written.content);
            if listed.columns != rows.columns {
                let shown = listed.shown();
                differ.push(format!("table {shown}: its columns differ from the manifest"));
            }
        }
        if !matches_backup(&args.from, listed, content).await? {
            differ.push(difference(listed, content));
        }
    }
    match differ.is_empty() {
        true => Ok(()),
        false => bail!("the restored tables differ from the backup: {}", differ.join("; ")),
    }
}

/// Returns true if the restored rows are those of the backup. Reads the files again only if the hash in the manifest
/// differs, as it does for values whose form has changed.
async fn matches_backup(dir: &Path, table: &Table, restored: Content) -> anyhow::Result<bool> {
    if table.agrees(restored) {
        return Ok(true);
    }
    let dir = dir.to_owned();
    let table = table.clone();
    let reading = tokio::task::spawn_blocking(move || expected_content(&dir, &table));
    Ok(reading.await.context("the reader ended unexpectedly")?? == restored)
}
