//! `pg_catalog`, as far as PostgreSQL tools and drivers query it, for example psql's `\d`, `\dt` and `\l`.
//!
//! ```text
//! tables      tables of `pg_catalog`, built from the catalog image when a query uses them
//! roles       accounts; `privileges`: functions that tell what they may do
//! routines    functions, operators and casts
//! sequences   sequences, and the dependencies among relations; `descriptions`: comments
//! settings    `pg_settings`
//! functions   `format_type`, `pg_table_is_visible` ...
//! ```
//!
//! The OID of a relation is 16384 plus its id. The OID of a schema is derived from its name, so all access nodes agree
//! on it. Unique keys appear as indexes and constraints. Tables for features that do not exist here, such as policies
//! and inheritance, are defined but always empty.

mod cells;
mod descriptions;
mod empty_tables;
mod functions;
pub(crate) mod object_names;
mod oid;
mod privileges;
mod roles;
mod routines;
mod sequences;
mod settings;
mod tables;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use datafusion::{
    catalog::{MemTable, TableProvider},
    logical_expr::ScalarUDF,
};
use hypertide_meta::{Image, catalog::Relation};

use super::{search_path::SearchPath, views};
use crate::{
    Error, Settings,
    access::{Object, Right, Rights},
    backends::Backends,
};
use oid::Relations;

/// Name of the schema.
pub(crate) const PG_CATALOG: &str = "pg_catalog";
/// Table of accounts that only superusers can read.
const ACCOUNTS: &str = "pg_authid";
/// Table of the backends of this access node.
const ACTIVITY: &str = "pg_stat_activity";
/// Table of the sequences with their last values.
const SEQUENCES: &str = "pg_sequences";
/// Table of the session's settings.
const SETTINGS: &str = "pg_settings";

/// Returns the right that reading a table of `pg_catalog` or a view needs; `None` if it does not exist.
fn right_to_read(schema: &str, name: &str) -> Option<Right> {
    match schema {
        PG_CATALOG if name == ACCOUNTS => Some(Right::Define),
        PG_CATALOG => is_table(name).then_some(Right::Any),
        schema => views::right_to_read(schema, name),
    }
}

/// Returns the relation of the catalog with this OID.
pub(crate) fn relation(image: &Image, oid: u32) -> Option<Relation<'_>> {
    oid::relation(image, oid.into())
}

/// Returns true for a table of `pg_catalog`.
pub(crate) fn is_table(name: &str) -> bool {
    tables::names().any(|known| known == name)
}

/// Builds a table of `pg_catalog` as a role with these rights sees it; `None` if there is no such table.
pub(crate) fn find_table(
    name: &str,
    image: &Image,
    rights: &Rights,
    backends: &Backends,
    settings: &Settings,
) -> Result<Option<Arc<dyn TableProvider>>, Error> {
    if let Some(right) = right_to_read(PG_CATALOG, name) {
        rights.check(right, Object::View(name))?;
    }
    let batch = match name {
        ACTIVITY => return Ok(Some(views::activity(backends, rights)?)),
        SETTINGS => settings::build(settings),
        SEQUENCES => {
            let may_read = rights.allows(Right::Read, Object::View(name));
            cells::batch(sequences::SEQUENCES, &sequences::sequences(image, may_read))
        }
        _ => tables::build(name, image),
    };
    let Some(batch) = batch else { return Ok(None) };
    Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
}

/// Finds a function that reads the catalog.
pub(crate) fn find_function(
    name: &str,
    image: &Arc<Image>,
    path: &SearchPath,
    rights: &Arc<Rights>,
) -> Option<ScalarUDF> {
    functions::find(name, || Relations {
        image: Arc::clone(image),
        path: path.clone(),
        rights: Arc::clone(rights),
    })
}
