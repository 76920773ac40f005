//! The table and column that a column of a result shows. Clients need them to edit a result and to tell its nullability.
//!
//! The sources of a result travel in the metadata of its Arrow schema: `16385.1,,16385.3` if the second column is computed.

use std::{collections::HashMap, fmt::Write as _};

use arrow::datatypes::Schema;

/// Metadata key of the sources.
const SOURCES_KEY: &str = "hypertide.sources";

/// A column of a table or view, as `pg_attribute` identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnSource {
    /// OID of the relation.
    pub relation: u32,
    /// Number of the column, from 1.
    pub number: i16,
}

impl ColumnSource {
    /// Attaches the source of each column to the schema of a result.
    #[must_use]
    pub fn attach(schema: Schema, sources: &[Option<Self>]) -> Schema {
        if sources.iter().all(Option::is_none) {
            return schema;
        }
        let mut text = String::new();
        for source in sources {
            if let Some(Self { relation, number }) = source {
                write!(text, "{relation}.{number}").expect("it is memory");
            }
            text.push(',');
        }
        text.pop();
        schema.with_metadata(HashMap::from([(SOURCES_KEY.to_owned(), text)]))
    }

    /// Returns the source of each column of a result; `None` for a computed column.
    pub fn of_result(schema: &Schema) -> impl Iterator<Item = Option<Self>> {
        let mut entries = schema.metadata().get(SOURCES_KEY).map_or("", String::as_str).split(',');
        schema.fields().iter().map(move |_| {
            let (relation, number) = entries.next()?.split_once('.')?;
            Some(Self { relation: relation.parse().ok()?, number: number.parse().ok()? })
        })
    }
}
