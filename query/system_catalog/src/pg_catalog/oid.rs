//! PostgreSQL object identifiers (OIDs), and type names by OID.

use std::{ops::Deref, sync::Arc};

use hypertide_meta::{
    Image,
    catalog::{DomainCheck, FOREIGN_KEYS_MAX, INDEXES_MAX, Relation, Table, TableLink, UserType},
};
use hypertide_proto::{ids::TableId, schema::CheckConstraint};
use hypertide_runtime::access::Rights;
use hypertide_sql::functions::quote_identifier;
use hypertide_write::sequence_reserves::SequenceReserves;
use xxhash_rust::xxh3::xxh3_64;

use super::{PG_CATALOG, routines::ListedRoutine};
use crate::{
    chunk_relations::{ChunkOidIndex, ChunkRelation},
    indexes::{IndexOrigin, RelationIndex, find_index},
    search_path::SearchPath,
    system_tables::{SYSTEM_TABLES, SystemTable},
    user_types::{UserTypes, composite_types},
    view_query::full_name,
};

/// OID of the first superuser.
pub(super) const ROLE: i64 = 10;
/// Number of the only encoding.
pub(super) const UTF8: i64 = 6;
/// OID of the table access method.
pub(super) const HEAP: i64 = 2;
/// Access methods of indexes, each with its OID and that of its handler. Keys are reported as B-tree indexes.
pub(super) const INDEX_METHODS: [(&str, i64, i64); 7] = [
    ("btree", 403, 330),
    ("hash", 405, 331),
    ("gist", 783, 332),
    ("gin", 2742, 333),
    ("spgist", 4000, 334),
    ("brin", 3580, 335),
    ("bloom", 13_100, 0),
];
/// First OID of index definitions.
const INDEXES: i64 = 500_000_000;
/// First OID of keys, and the number of OIDs reserved for each table.
const KEYS: i64 = 1_000_000_000;
const KEYS_OF_TABLE: u64 = 64;
/// First OID of checks, and the number of OIDs reserved for each table.
const CHECKS: i64 = 1_250_000_000;
pub const CHECKS_OF_TABLE: u64 = 256;
/// First OID of foreign keys.
const FOREIGN_KEYS: i64 = 1_375_000_000;
/// OIDs of the system tables that rows of others refer to.
pub(crate) const PG_CLASS: i64 = 1259;
pub(crate) const PG_DATABASE: i64 = 1262;
pub(crate) const PG_EXTENSION: i64 = 3079;
pub(crate) const PG_NAMESPACE: i64 = 2615;
pub(crate) const PG_PROC: i64 = 1255;
pub(crate) const PG_REWRITE: i64 = 2618;
/// First OID of the defaults of columns, and the number of OIDs reserved for each table.
const DEFAULTS: i64 = 100_000_000;
const DEFAULTS_OF_TABLE: i64 = 2048;
/// The id of a transaction that every snapshot sees.
pub const FROZEN_XID: i64 = 2;
/// First OID of relations. As in PostgreSQL, lower ones belong to the system.
const TABLES: i64 = 16_384;
/// First OID of schemas without a fixed one, and the size of the range.
const SCHEMAS: i64 = 1_500_000_000;
/// See [`SCHEMAS`].
const SCHEMAS_COUNT: u64 = 500_000_000;

/// A catalog image with the search path and the rights by which a session names its objects.
pub struct SessionCatalog {
    pub image: Arc<Image>,
    pub path: SearchPath,
    /// Rights of the current user.
    pub rights: Arc<Rights>,
    /// The administrative functions.
    pub routines: &'static [ListedRoutine],
    pub sequences: Arc<SequenceReserves>,
    pub chunk_oids: ChunkOidIndex,
    pub binder: Box<dyn super::definitions::TextBinder>,
}

impl SessionCatalog {
    /// Returns true if the session finds the relation with this OID by its name alone. For an index, that of its table
    /// counts. Returns `None` if there is no such relation.
    pub(super) fn sees(&self, oid: i64) -> Option<bool> {
        if let Some(own) = composite_type(self, oid) {
            return Some(UserTypes { image: &self.image, path: &self.path }.is_visible(own));
        }
        let indexed = || index(self, oid).map(|index| index.relation);
        let (schema, name) = match relation(self, oid).or_else(indexed) {
            Some(relation) => (relation.schema(), relation.name()),
            None => view(oid).map(|view| (view.schema, view.name))?,
        };
        Some(self.path.schema_of(&self.image, name) == Some(schema))
    }
}

impl Deref for SessionCatalog {
    type Target = Image;

    fn deref(&self) -> &Image {
        &self.image
    }
}

/// Returns the OID of a table, a view or a sequence.
pub fn of_relation(id: TableId) -> i64 {
    TABLES.saturating_add_unsigned(id.0)
}

/// Returns the OID of a table.
pub fn of_table(table: &Table) -> i64 {
    of_relation(table.id)
}

/// Returns every check with its OID and its table.
pub(crate) fn checks(image: &Image) -> impl Iterator<Item = (i64, &Table, &CheckConstraint)> {
    image.catalog.tables().flat_map(|table| {
        let first = table.id.0 * CHECKS_OF_TABLE;
        let checks = (0..).zip(&table.columns.checks);
        checks.map(move |(at, check)| {
            (CHECKS.saturating_add_unsigned(first + at % CHECKS_OF_TABLE), table, check)
        })
    })
}

/// Returns every check of a domain with its OID and its domain.
pub(crate) fn domain_checks(image: &Image) -> impl Iterator<Item = (i64, &UserType, &DomainCheck)> {
    image.catalog.domains().flat_map(|(own, domain)| {
        let first = CHECKS.saturating_add_unsigned(own.id.0 * CHECKS_OF_TABLE);
        (first..).zip(&domain.checks).map(move |(oid, check)| (oid, own, check))
    })
}

/// Returns every foreign key with its OID.
pub(super) fn foreign_keys(image: &Image) -> impl Iterator<Item = (i64, TableLink<'_>)> {
    image.catalog.tables().flat_map(|table| {
        let first = FOREIGN_KEYS.saturating_add_unsigned(table.id.0 * FOREIGN_KEYS_MAX as u64);
        (first..).zip(image.catalog.foreign_keys_of(table))
    })
}

/// Returns the OID of a column's default. It is unique within `pg_attrdef`, like that of a row in PostgreSQL.
pub(crate) fn of_default(relation: i64, column: i64) -> i64 {
    DEFAULTS + ((relation - TABLES) * DEFAULTS_OF_TABLE + column) % (i64::from(i32::MAX) - DEFAULTS)
}

/// Returns the system's tables and views with their OIDs.
pub(super) fn system_tables() -> impl Iterator<Item = (i64, &'static SystemTable)> {
    SYSTEM_TABLES.iter().map(|table| (table.oid, table))
}

/// Returns true for the OID of an index, or of a table or view of the system.
pub fn is_computed_relation(image: &Image, oid: i64) -> bool {
    SYSTEM_TABLES.iter().any(|table| table.oid == oid) || index(image, oid).is_some()
}

/// Returns the system's table or view with this OID.
pub(super) fn view(oid: i64) -> Option<&'static SystemTable> {
    system_tables().find(|(known, _)| *known == oid).map(|(_, view)| view)
}

/// Returns the OID of a table's key, given its position.
pub(super) fn of_key(table: &Table, at: usize) -> i64 {
    of_constraint(table.id, at)
}

fn of_constraint(table: TableId, at: usize) -> i64 {
    KEYS.saturating_add_unsigned(table.0 * KEYS_OF_TABLE + at as u64 % KEYS_OF_TABLE)
}

/// Returns the OID of an index. A constraint and its index have the same.
pub(crate) fn of_index(index: &RelationIndex<'_>) -> i64 {
    let id = index.relation.id();
    match index.origin {
        IndexOrigin::Statement(number) => {
            INDEXES.saturating_add_unsigned(id.0 * INDEXES_MAX as u64 + u64::from(number))
        }
        IndexOrigin::Constraint { position, .. } => of_constraint(id, position),
    }
}

/// Returns the index with this OID.
pub fn index(image: &Image, oid: i64) -> Option<RelationIndex<'_>> {
    [(KEYS, KEYS_OF_TABLE), (INDEXES, INDEXES_MAX as u64)].into_iter().find_map(|(first, count)| {
        let id = TableId(u64::try_from(oid.checked_sub(first)?).ok()? / count);
        RelationIndex::all_of(&image.catalog, relation(image, of_relation(id))?)
            .find(|index| of_index(index) == oid)
    })
}

/// Returns the OID of an index's access method.
pub(super) fn of_index_method(method: &str) -> i64 {
    let found = INDEX_METHODS.into_iter().find(|(name, ..)| *name == method);
    found.map(|(_, oid, _)| oid).expect("CREATE INDEX refuses other methods")
}

/// Returns the OID of a schema.
pub(crate) fn of_schema(name: &str) -> i64 {
    match name {
        "pg_catalog" => 11,
        "public" => 2200,
        "information_schema" => 13_000,
        name => SCHEMAS + (xxh3_64(name.as_bytes()) % SCHEMAS_COUNT) as i64,
    }
}

/// Returns the composite type whose row in `pg_class` has this OID.
fn composite_type(image: &Image, oid: i64) -> Option<&UserType> {
    composite_types(&image.catalog).find(|own| of_relation(own.id) == oid)
}

/// Returns the table, view or sequence with this OID.
pub(super) fn relation(image: &Image, oid: i64) -> Option<Relation<'_>> {
    let id = TableId(u64::try_from(oid.checked_sub(TABLES)?).ok()?);
    image.catalog.relation(id).filter(|_| image.catalog.is_visible(id))
}

/// Returns the table, view or sequence with this name in SQL syntax, or with this OID as a text.
pub(super) fn relation_named<'a>(
    relations: &'a SessionCatalog,
    text: &str,
) -> Option<Relation<'a>> {
    relation(relations, of_name(relations, text)?)
}

/// Returns the OID of a relation, given its name in SQL syntax with or without a schema.
pub(super) fn of_name(relations: &SessionCatalog, text: &str) -> Option<i64> {
    if let Ok(oid) = text.parse() {
        return Some(oid);
    }
    if let [database, _, _] = split_parts(text).as_slice()
        && relations.catalog.is_other_database(database)
    {
        return None;
    }
    let (schema, name) = split(text);
    let index = || find_index(relations, &relations.path, schema.as_deref(), &name);
    of_relation_name(relations, schema.as_deref(), &name)
        .or_else(|| Some(of_index(&index()?)))
        .or_else(|| {
            let own = UserTypes { image: &relations.image, path: &relations.path }
                .find(schema.as_deref(), &name)?;
            (!own.attributes().is_empty()).then(|| of_relation(own.id))
        })
}

fn of_relation_name(relations: &SessionCatalog, schema: Option<&str>, name: &str) -> Option<i64> {
    let found = relations.path.schema_of(relations, name).unwrap_or(PG_CATALOG);
    let schema = schema.unwrap_or(found);
    let relation = relations.catalog.relation_named(schema, name);
    let chunk = || relations.chunk_oids.find_oid(&relations.catalog, schema, name);
    relation.map(|relation| of_relation(relation.id())).or_else(chunk).or_else(|| {
        system_tables()
            .find(|(_, view)| view.schema == schema && view.name == name)
            .map(|(oid, _)| oid)
    })
}

/// Splits a name such as `public.conditions` or `"Odd name"` into schema and name.
pub(super) fn split(text: &str) -> (Option<String>, String) {
    let mut parts = split_parts(text);
    let name = parts.pop().unwrap_or_default();
    (parts.pop(), name)
}

fn split_parts(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut quoted = false;
    let mut characters = text.trim().chars().peekable();
    while let Some(character) = characters.next() {
        let doubled = character == '"' && quoted && characters.peek() == Some(&'"');
        match character {
            '"' if doubled => {
                characters.next();
                push(&mut parts, '"');
            }
            '"' => quoted = !quoted,
            '.' if !quoted => {
                parts.push(String::new());
                while characters.next_if(char::is_ascii_whitespace).is_some() {}
            }
            blank if !quoted && blank.is_ascii_whitespace() => {
                let more = std::iter::from_fn(|| characters.next_if(char::is_ascii_whitespace));
                let blanks: Vec<char> = std::iter::once(blank).chain(more).collect();
                for blank in blanks.into_iter().filter(|_| characters.peek() != Some(&'.')) {
                    push(&mut parts, blank);
                }
            }
            other if quoted => push(&mut parts, other),
            other => push(&mut parts, other.to_ascii_lowercase()),
        }
    }
    parts
}

fn push(parts: &mut [String], character: char) {
    if let Some(last) = parts.last_mut() {
        last.push(character);
    }
}

/// Returns the name of a relation in SQL syntax, qualified unless its schema is in the search path.
pub(super) fn name(relations: &SessionCatalog, oid: i64) -> Option<String> {
    if let Some(found) = ChunkRelation::with_oid(&relations.catalog, oid) {
        return Some(format!("{}.{}", quoted(found.schema), quoted(&found.chunk.name)));
    }
    let index = index(relations, oid);
    let (schema, name) = match (&index, relation(relations, oid)) {
        (Some(index), _) => (index.relation.schema(), index.name()),
        (None, Some(relation)) => (relation.schema(), relation.name()),
        (None, None) if let Some(own) = composite_type(relations, oid) => {
            (own.header.schema.as_str(), own.header.name.as_str())
        }
        (None, None) => view(oid).map(|view| (view.schema, view.name))?,
    };
    match relations.sees(oid)? {
        true => Some(quote_identifier(name).into_owned()),
        false => Some(full_name(schema, name)),
    }
}

/// Quotes a name if necessary.
pub(crate) fn quoted(name: &str) -> String {
    quote_identifier(name).into_owned()
}
