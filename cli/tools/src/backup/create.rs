//! `hypertide backup create`: writes a backup.

use std::{fmt::Write as _, path::PathBuf, sync::Arc, time::Instant};

use anyhow::Context;
use hypertide_client::format::count;
use hypertide_sql::{
    parser::{
        Statement,
        definition::object::{ObjectStatement, policy::PolicyAction},
        parse, table_name,
    },
    quoting::{qualified, quote_identifier},
};
use indicatif::HumanBytes;

use super::{
    Place,
    databases::list_databases,
    draft::Draft,
    manifest::{MANIFEST_FILE, Manifest, SavedDatabase, Schema, Stored, Table as Listed, hex},
    read::{Files, read},
    roles::{can_save_roles, read_roles},
    snapshot::{Snapshot, Table},
};

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Directory of the backup; it must not exist, or be empty.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Back up only this table, as NAME or SCHEMA.NAME; repeat the option for more [default: all tables, views
    /// and sequences].
    #[arg(long, value_name = "TABLE")]
    table: Vec<String>,
    #[command(flatten)]
    cluster: Place,
}

/// Creates the backup.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let start = Instant::now();
    let draft = Draft::begin(&args.to)?;
    let snapshot = Arc::new(Snapshot::open(&args.cluster).await?);
    let mut manifest = save_tables(&args, &snapshot, &draft).await?;
    let mut tables = manifest.tables.clone();
    let is_whole = args.table.is_empty() && args.cluster.target.login()?.database.is_none();
    if is_whole {
        for (number, (mut database, needs_dir)) in
            (1..).zip(list_databases(&snapshot.holder).await?)
        {
            if needs_dir {
                let saved = save_database(&args, &snapshot, &draft, &mut database, number).await;
                tables.extend(saved.with_context(|| format!("database {}", database.name))?);
            }
            manifest.add_database(database);
        }
    }
    let files = tables.iter().flat_map(|table| &table.files);
    let bytes: u64 = files.map(|file| file.file.bytes).sum();
    if args.table.is_empty() && !can_save_roles(&snapshot.holder).await? {
        note!(
            "left out, since that needs a superuser and a server of this release: passwords, and roles without objects or grants"
        );
    }
    draft.publish(&manifest)?;
    if is_whole && let Err(error) = snapshot.record_backup().await {
        note!("the backup is complete, but the metrics of the cluster do not show it: {error:#}");
    }
    say!(
        "{}, {}, {} at snapshot {} in {:.1} s: {}",
        count(tables.len() as u64, "table"),
        count(tables.iter().map(|table| table.rows).sum(), "row"),
        HumanBytes(bytes),
        snapshot.index,
        start.elapsed().as_secs_f64(),
        args.to.display()
    );
    Ok(())
}

/// Writes the backup of another database into the draft, and returns its tables.
async fn save_database(
    args: &Args,
    snapshot: &Snapshot,
    outer: &Draft,
    database: &mut SavedDatabase,
    number: usize,
) -> anyhow::Result<Vec<Listed>> {
    let snapshot =
        Arc::new(snapshot.in_database(&args.cluster.in_database(&database.name)?).await?);
    let dir = format!("databases/{number:04}");
    let draft = Draft::begin(&outer.dir().join(&dir))?;
    let manifest = save_tables(args, &snapshot, &draft).await?;
    draft.publish(&manifest)?;
    database.manifest = Some(Stored::of(format!("{dir}/{MANIFEST_FILE}"), &manifest.to_bytes()?));
    Ok(manifest.tables)
}

/// Writes the definitions and rows of the snapshot's database.
async fn save_tables(
    args: &Args,
    snapshot: &Arc<Snapshot>,
    draft: &Draft,
) -> anyhow::Result<Manifest> {
    let tables = snapshot.tables(&args.table).await?;
    let mut others = snapshot.other_definitions().await?;
    if !args.table.is_empty() {
        let security = row_security_of(&tables, &others);
        others = [foreign_keys_among(&tables, others), security].concat();
    }
    let (text, statements_before_rows) = schema_text(snapshot, &tables, &others);
    let file = draft.write_schema(&text)?;
    let schema = Schema { file, statements_before_rows };
    let mut manifest = Manifest::new(snapshot.cluster.clone(), snapshot.index, schema);
    if args.table.is_empty()
        && can_save_roles(&snapshot.holder).await?
        && let Some(text) = read_roles(&snapshot.holder).await?
    {
        manifest.set_roles(draft.write_roles(&text)?);
    }
    let files: Vec<Files> = (1..=tables.len())
        .map(|number| Ok((draft.dir().to_owned(), draft.table_dir(number)?)))
        .collect::<anyhow::Result<_>>()?;
    let bar = super::bar("read", 0);
    if !bar.is_hidden() {
        bar.set_length(snapshot.estimate_rows(&tables).await?);
    }
    let read_rows = read(snapshot, &tables, &files, (args.cluster.clients, &bar)).await?;
    bar.finish_and_clear();
    for (table, rows) in tables.iter().zip(read_rows) {
        manifest.tables.push(Listed {
            schema: table.schema.clone(),
            name: table.name.clone(),
            columns: rows.columns,
            rows: rows.written.content.rows,
            hash: hex(rows.written.content.hash),
            files: rows.written.files,
        });
    }
    Ok(manifest)
}

/// Returns those of the server's statements that add a foreign key between two of the tables, and reports keys to other tables.
fn foreign_keys_among(tables: &[Table], mut statements: Vec<String>) -> Vec<String> {
    let names: Vec<String> =
        tables.iter().map(|table| qualified(&table.schema, &table.name)).collect();
    statements.retain(|text| {
        names.iter().any(|name| text.starts_with(&format!("ALTER TABLE {name} ADD CONSTRAINT ")))
    });
    let (kept, lost): (Vec<String>, Vec<String>) = statements
        .into_iter()
        .partition(|text| names.iter().any(|name| text.contains(&format!(") REFERENCES {name}("))));
    for statement in lost {
        say!("left out, since the backup lacks the referenced table: {statement}");
    }
    kept
}

/// Returns those of the server's statements that give the tables their policies. Permissive ones follow the others, so that a restore
/// which fails for a missing role or function shows no further rows.
fn row_security_of(tables: &[Table], statements: &[String]) -> Vec<String> {
    let rank = |text: &str| {
        if tables.iter().any(|own| {
            text == format!(
                "ALTER TABLE {}.{} FORCE ROW LEVEL SECURITY",
                quote_identifier(&own.schema),
                quote_identifier(&own.name)
            )
        }) {
            return Some(2);
        }
        let Ok(Statement::Object(object)) = parse(text, |_| false) else { return None };
        let ObjectStatement::Policy(policy) = *object else { return None };
        let (schema, name) = table_name(&policy.table).ok()?;
        let is_chosen =
            tables.iter().any(|own| Some(&own.schema) == schema.as_ref() && own.name == name);
        is_chosen.then_some(u8::from(!matches!(policy.action, PolicyAction::Create(_, false, _))))
    };
    let mut kept = Vec::from_iter(statements.iter().filter_map(|text| Some((rank(text)?, text))));
    kept.sort_by_key(|own| own.0);
    kept.into_iter().map(|own| own.1.clone()).collect()
}

/// Returns the text of `schema.sql`, and the number of its statements that run before the rows are loaded.
fn schema_text(snapshot: &Snapshot, tables: &[Table], others: &[String]) -> (String, usize) {
    let mut text = format!(
        "-- Hypertide backup: cluster {} at snapshot {}.\n",
        snapshot.cluster, snapshot.index
    );
    let mut before = 0;
    for table in tables {
        let _ = writeln!(text, "\n-- Table {}", in_line(&table.shown()));
        for statement in &table.before_rows {
            let _ = writeln!(text, "{statement};");
            before += 1;
        }
    }
    // Continuous aggregates must exist before a retention policy drops their rows.
    if !others.is_empty() {
        text.push_str("\n-- To run after the rows are loaded: foreign keys, views, and sequences that belong to no table.\n");
        text.extend(others.iter().map(|statement| format!("{statement};\n")));
    }
    text.push_str("\n-- To run after the rows are loaded: compression and policies.\n");
    for statement in tables.iter().flat_map(|table| &table.after_rows) {
        let _ = writeln!(text, "{statement};");
    }
    (text, before)
}

/// Removes line breaks from a name, so that it cannot end its comment.
fn in_line(name: &str) -> String {
    name.replace(char::is_control, " ")
}
