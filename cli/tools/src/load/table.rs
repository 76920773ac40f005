//! The table that a load writes to.

use anyhow::{Context, bail};
use hypertide_sql::functions::{quote_identifier, quote_literal};
use tokio_postgres::Client;

use super::values::ValueKind;

/// A table, which may not exist yet.
#[derive(Clone, Debug)]
pub(crate) struct LoadTable {
    /// Its name as SQL.
    pub(crate) name: String,
    /// The columns that COPY can fill.
    pub(super) columns: Vec<LoadColumn>,
}

#[derive(Clone, Debug)]
pub(super) struct LoadColumn {
    pub(super) name: String,
    pub(super) kind: ValueKind,
    /// The name of its type; for a domain, of the base type.
    pub(super) sql_type: String,
    pub(super) has_default: bool,
}

impl LoadTable {
    /// Finds the table for `--table`: as `schema.name`, else as one name with dots, else in lower case.
    pub(crate) async fn find(client: &Client, given: &str) -> anyhow::Result<Option<Self>> {
        let whole = quote_identifier(given).into_owned();
        for name in [sql_name(given), whole, sql_name(&given.to_lowercase())] {
            if let Some(oid) = table_oid(client, &name).await? {
                let columns =
                    read_columns(client, oid).await.context("read the table's columns")?;
                if columns.is_empty() {
                    bail!("{name} has no columns to load");
                }
                return Ok(Some(Self { name, columns }));
            }
        }
        Ok(None)
    }

    /// Finds the only column with a name: exactly, else ignoring case, else as `--create` would spell it.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let spellings: [fn(&str) -> String; 3] = [str::to_owned, str::to_lowercase, plain_name];
        if let Some(exact) = self.columns.iter().position(|column| column.name == name) {
            return Some(exact);
        }
        spellings.iter().find_map(|spell| {
            let wanted = spell(name.trim());
            let columns = self.columns.iter().enumerate();
            let mut found = columns.filter(|(_, column)| {
                column.name == wanted || column.name.eq_ignore_ascii_case(&wanted)
            });
            found.next().filter(|_| found.next().is_none()).map(|(position, _)| position)
        })
    }

    pub(crate) fn column_names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }

    /// Lists the first columns for a message.
    pub(super) fn column_list(&self) -> String {
        let names: Vec<&str> = self.column_names().take(12).collect();
        names.join(", ") + if names.len() < self.columns.len() { ", …" } else { "" }
    }
}

/// Returns `--table` as SQL. Its parts keep their case, and a part in quotes can have dots.
pub(super) fn sql_name(given: &str) -> String {
    let mut is_quoted = false;
    let parts = given.split(|c| {
        is_quoted ^= c == '"';
        c == '.' && !is_quoted
    });
    let quote = |part: &str| match part.strip_prefix('"').and_then(|part| part.strip_suffix('"')) {
        Some(inner) => quote_identifier(&inner.replace("\"\"", "\"")).into_owned(),
        None => quote_identifier(part).into_owned(),
    };
    parts.map(quote).collect::<Vec<_>>().join(".")
}

/// Returns a heading such as `Temperature (°C)` as a name that needs no quotes: `temperature_c`.
pub(super) fn plain_name(heading: &str) -> String {
    let words =
        heading.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("_").to_lowercase();
    name.truncate(name.floor_char_boundary(63));
    name
}

pub(super) async fn table_oid(client: &Client, name: &str) -> anyhow::Result<Option<u32>> {
    match client.query_one(&format!("SELECT to_regclass({})::oid", quote_literal(name)), &[]).await
    {
        Ok(row) => Ok(row.try_get(0)?),
        // The text has too many dots, or is no name for another reason.
        Err(error)
            if error
                .code()
                .is_some_and(|code| ["42601", "42602", "0A000"].contains(&code.code())) =>
        {
            Ok(None)
        }
        Err(error) => Err(error).with_context(|| format!("look for the table {name}")),
    }
}

async fn read_columns(client: &Client, table: u32) -> anyhow::Result<Vec<LoadColumn>> {
    /// OIDs from here on belong to enums and domains.
    const FIRST_USER_OID: u32 = 16_384;
    let query = "SELECT attname::text, atttypid, format_type(atttypid, -1), atthasdef OR attidentity <> '' \
                 FROM pg_catalog.pg_attribute \
                 WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum";
    let mut columns = Vec::new();
    for row in client.query(query, &[&table]).await? {
        let mut column = LoadColumn {
            name: row.try_get(0)?,
            kind: ValueKind::of_type(row.try_get(2)?),
            sql_type: row.try_get(2)?,
            has_default: row.try_get(3)?,
        };
        let mut oid: u32 = row.try_get(1)?;
        while oid >= FIRST_USER_OID {
            let query = "SELECT typbasetype, format_type(typbasetype, -1), typdefault IS NOT NULL, \
                         ARRAY(SELECT enumlabel::text FROM pg_catalog.pg_enum WHERE enumtypid = $1) \
                         FROM pg_catalog.pg_type WHERE oid = $1";
            let row = client.query_one(query, &[&oid]).await?;
            let labels: Vec<String> = row.try_get(3)?;
            column.has_default |= row.try_get::<_, bool>(2)?;
            oid = row.try_get(0)?;
            if oid != 0 {
                column.kind = ValueKind::of_type(row.try_get(1)?);
                column.sql_type = row.try_get(1)?;
            } else if !labels.is_empty() {
                column.kind = ValueKind::Enum(labels);
            }
        }
        columns.push(column);
    }
    Ok(columns)
}
