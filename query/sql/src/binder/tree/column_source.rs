//! The table and column that a column of a result shows. Clients need them to edit a result and to tell its nullability.
//!
//! The sources of a result travel in the metadata of its Arrow schema: `16385.1,,16385.3` if the second column is computed. So do
//! its domains, by position and OID: `2.16390`.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Write as _,
};

use arrow::datatypes::{Field, Schema};

use super::BoundQuery;
use crate::pg_types::pg_type::PgType;

/// Metadata key of the sources.
const SOURCES_KEY: &str = "hypertide.sources";
/// Metadata key of the domains.
const DOMAINS_KEY: &str = "hypertide.domains";

/// A column of a table or view, as `pg_attribute` identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnSource {
    /// OID of the relation.
    pub relation: u32,
    /// Number of the column, from 1.
    pub number: i16,
}

impl BoundQuery {
    /// Returns the schema of the result, with the sources and domains of its columns.
    #[must_use]
    pub fn result_schema(&self, fields: Vec<Field>) -> Schema {
        let mut metadata = HashMap::new();
        if self.sources.iter().any(Option::is_some) {
            let mut text = String::new();
            for source in &self.sources {
                if let Some(ColumnSource { relation, number }) = source {
                    write!(text, "{relation}.{number}").expect("it is memory");
                }
                text.push(',');
            }
            text.pop();
            metadata.insert(SOURCES_KEY.to_owned(), text);
        }
        let lost = self.lost_domains.iter().map(|at| (at, &PgType::UNKNOWN));
        let domains = self.domains.iter().chain(lost);
        let entries: Vec<String> = domains.map(|(at, own)| format!("{at}.{}", own.oid)).collect();
        if !entries.is_empty() {
            metadata.insert(DOMAINS_KEY.to_owned(), entries.join(","));
        }
        Schema::new_with_metadata(fields, metadata)
    }
}

/// Returns the domains of the columns of a result that have one, by position. `unknown` stands for a lost one.
#[must_use]
pub fn result_domains(schema: &Schema) -> BTreeMap<usize, PgType> {
    let entries = schema.metadata().get(DOMAINS_KEY).into_iter().flat_map(|text| text.split(','));
    let read = |entry: &str| {
        let (at, oid) = entry.split_once('.')?;
        Some((at.parse().ok()?, PgType::of(oid.parse().ok()?)))
    };
    entries.filter_map(read).collect()
}

impl ColumnSource {
    /// Returns the source of each column of a result; `None` for a computed column.
    pub fn of_result(schema: &Schema) -> impl Iterator<Item = Option<Self>> {
        let mut entries = schema.metadata().get(SOURCES_KEY).map_or("", String::as_str).split(',');
        schema.fields().iter().map(move |_| {
            let (relation, number) = entries.next()?.split_once('.')?;
            Some(Self { relation: relation.parse().ok()?, number: number.parse().ok()? })
        })
    }
}
