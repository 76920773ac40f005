//! Finds the relations of a cluster that a restore would overwrite or take over.
//!
//! The manifest lists only tables, so views and sequences are recognised by the statements that the server generates for
//! them. Such a relation may exist if it is the same one: tables that are restored one by one can share a sequence, and an
//! interrupted restore leaves what depends on no table.

use anyhow::{Context, bail};
use hypertide_sql::{
    functions::quote_literal,
    parser::{Statement, parse},
    quoting::qualified,
};

use super::{manifest::Manifest, schema_file::without_comments, snapshot::in_words};

/// Generated statements without their leading comments, in sorted order.
struct SortedStatements(Vec<String>);

/// Returns an error that lists the relations which stand in the way of a backup with these statements.
pub(super) async fn check_names_free(
    client: &tokio_postgres::Client,
    manifest: &Manifest,
    statements: &[String],
) -> anyhow::Result<()> {
    let ask = async |sql: &str| {
        client.query(sql, &[]).await.map_err(in_words).context("list the relations")
    };
    let rows = ask("SELECT statement FROM hypertide.definitions UNION ALL SELECT statement FROM hypertide.other_definitions").await?;
    let present: Vec<String> = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
    let present = SortedStatements::new(&present);
    let saved = SortedStatements::new(statements);
    let relations = "SELECT nspname::text, relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                     WHERE relkind IN ('r', 'v', 'm', 'S') ORDER BY 1, 2";
    let mut tables = Vec::new();
    let mut others = Vec::new();
    for row in ask(relations).await? {
        let schema: &str = row.try_get(0)?;
        let name: &str = row.try_get(1)?;
        if manifest.tables.iter().any(|table| table.schema == schema && table.name == name) {
            tables.push(format!("{schema}.{name}"));
        } else if saved.conflicts_with(&present, &qualified(schema, name)) {
            others.push(format!("{schema}.{name}"));
        }
    }
    if !tables.is_empty() {
        bail!("these tables already exist, nothing was changed: {}", tables.join(", "));
    }
    if !others.is_empty() {
        bail!(
            "the backup has other views or sequences under these names, nothing was changed: {}",
            others.join(", ")
        );
    }
    Ok(())
}

impl SortedStatements {
    fn new(statements: &[String]) -> Self {
        let mut statements: Vec<_> = statements.iter().map(|text| without_comments(text)).collect();
        statements.sort_unstable();
        Self(statements)
    }

    /// Returns the rest of a statement that begins with this text.
    fn find_rest(&self, start: &str) -> Option<&str> {
        self.0
            .get(self.0.partition_point(|statement| statement.as_str() < start))?
            .strip_prefix(start)
    }

    /// Returns true if these statements define a view or sequence of this quoted name that is not the `present` one.
    fn conflicts_with(&self, present: &Self, name: &str) -> bool {
        let both = |start: String| (self.find_rest(&start), present.find_rest(&start));
        if let (Some(view), present_view) = both(format!("CREATE OR REPLACE VIEW {name} ")) {
            return Some(view) != present_view;
        }
        let Some((saved_value, _)) = self.find_position(name) else { return false };
        // The sequence of an identity column has no such statement, and is never shared.
        let (Some(options), Some(_)) = both(format!("CREATE SEQUENCE IF NOT EXISTS {name} "))
        else {
            return true;
        };
        let has_two_owners =
            matches!(both(format!("ALTER SEQUENCE {name} OWNED BY ")), (Some(_), Some(_)));
        // A sequence that is in use keeps its position, from which it must not reach the restored values.
        let descends = matches!(
            parse(&format!("CREATE SEQUENCE s {options}"), |_| false),
            Ok(Statement::CreateSequence(create)) if create.clauses.increment.is_some_and(i64::is_negative)
        );
        let is_behind = |value| if descends { value > saved_value } else { value < saved_value };
        has_two_owners
            || present
                .find_position(name)
                .is_some_and(|(value, is_called)| is_called && is_behind(value))
    }

    /// Returns the last value of a sequence, and true if that was used.
    fn find_position(&self, name: &str) -> Option<(i64, bool)> {
        let (value, rest) = self
            .find_rest(&format!("SELECT setval({}, ", quote_literal(name)))?
            .split_once(", ")?;
        Some((value.parse().ok()?, rest.starts_with("true")))
    }
}
