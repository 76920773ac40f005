//! `pg_catalog`, as far as PostgreSQL tools and drivers query it, for example psql's `\d`, `\dt` and `\l`.
//!
//! ```text
//! tables      relations, columns and constraints; `indexes`
//! database    schemas, types and access methods; `extensions`
//! roles       accounts and their privileges
//! routines    functions, operators and casts
//! sequences   sequences and rules; `descriptions`: comments
//! dump        dependencies, and the rows that only pg_dump sees
//! settings    `pg_settings`
//! data        facts about built-in objects, generated from PostgreSQL
//! functions   `format_type`, `pg_table_is_visible` ...
//! ```
//!
//! The OID of a relation is 16384 plus its id. The OID of a schema is derived from its name, so all access nodes agree
//! on it. Unique keys appear as indexes and constraints. Tables for features that do not exist here, such as policies
//! and inheritance, are defined but always empty.

pub(crate) mod attributes;
pub(super) mod data;
pub(super) mod database;
pub mod definitions;
pub(super) mod descriptions;
pub mod dump;
pub mod extensions;
mod functions;
pub(super) mod indexes;
mod object_names;
pub mod oid;
pub(super) mod roles;
pub mod routines;
pub(crate) mod row_types;
pub(super) mod sequences;
pub(super) mod settings;
pub(super) mod tables;
pub(super) mod triggers;
pub mod user_routines;
pub mod user_types;

pub use functions::find as find_function;
use hypertide_meta::{Image, catalog::Relation};

/// Name of the schema.
pub const PG_CATALOG: &str = "pg_catalog";

/// Returns the relation of the catalog with this OID.
pub fn relation(image: &Image, oid: u32) -> Option<Relation<'_>> {
    oid::relation(image, oid.into())
}
