//! PostgreSQL object identifiers (OIDs), and type names by OID.

use std::{ops::Deref, sync::Arc};

use hypertide_meta::{
    Image,
    catalog::{FOREIGN_KEYS_MAX, INDEXES_MAX, Relation, Table, TableLink},
};
use hypertide_proto::{ids::TableId, schema::CheckConstraint};
use hypertide_sql::pg_types::{
    catalog::{self, TypeEntry, catalog},
    pg_type::PgType,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{PG_CATALOG, routines::ListedRoutine};
use crate::{
    access::Rights,
    system_catalog::{
        chunk_relations::{ChunkOidIndex, ChunkRelation},
        indexes::{IndexOrigin, RelationIndex, find_index},
        search_path::SearchPath,
        system_tables::{SYSTEM_TABLES, SystemTable},
    },
    write::sequence_reserves::SequenceReserves,
};

/// OID of the first superuser.
pub(super) const ROLE: i64 = 10;
/// OID of the only database.
pub(crate) const DATABASE: i64 = 5;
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
const CHECKS_OF_TABLE: u64 = 256;
/// First OID of foreign keys.
const FOREIGN_KEYS: i64 = 1_375_000_000;
/// OIDs of the system tables that rows of others refer to.
pub(crate) const PG_CLASS: i64 = 1259;
pub(crate) const PG_EXTENSION: i64 = 3079;
pub(crate) const PG_NAMESPACE: i64 = 2615;
pub(crate) const PG_PROC: i64 = 1255;
pub(crate) const PG_REWRITE: i64 = 2618;
/// OID of `pg_largeobject`. Tools use the name as a `regclass`, but there is no such table.
const PG_LARGEOBJECT: i64 = 2613;
/// First OID of relations. As in PostgreSQL, lower ones belong to the system.
const TABLES: i64 = 16_384;
/// First OID of schemas without a fixed one, and the size of the range.
const SCHEMAS: i64 = 1_500_000_000;
/// See [`SCHEMAS`].
const SCHEMAS_COUNT: u64 = 500_000_000;

/// The relations of a catalog image, as a session names them.
#[derive(Debug)]
pub(super) struct Relations {
    pub(super) image: Arc<Image>,
    pub(super) path: SearchPath,
    /// Rights of the current user.
    pub(super) rights: Arc<Rights>,
    /// The administrative functions.
    pub(super) routines: &'static [ListedRoutine],
    pub(super) sequences: Arc<SequenceReserves>,
    pub(super) chunk_oids: ChunkOidIndex,
}

impl Relations {
    /// Returns true if the session finds the relation with this OID by its name alone. For an index, that of its table
    /// counts. Returns `None` if there is no such relation.
    pub(super) fn sees(&self, oid: i64) -> Option<bool> {
        let indexed = || index(self, oid).map(|index| index.relation);
        let (schema, name) = match relation(self, oid).or_else(indexed) {
            Some(relation) => (relation.schema(), relation.name()),
            None => view(oid).map(|view| (view.schema, view.name))?,
        };
        Some(self.path.schema_of(&self.image, name) == Some(schema))
    }
}

impl Deref for Relations {
    type Target = Image;

    fn deref(&self) -> &Image {
        &self.image
    }
}

/// Returns the OID of a table, a view or a sequence.
pub(crate) fn of_relation(id: TableId) -> i64 {
    TABLES.saturating_add_unsigned(id.0)
}

/// Returns the OID of a table.
pub(crate) fn of_table(table: &Table) -> i64 {
    of_relation(table.id)
}

/// Returns every check with its OID and its table.
pub(super) fn checks(image: &Image) -> impl Iterator<Item = (i64, &Table, &CheckConstraint)> {
    image.catalog.tables().flat_map(|table| {
        let first = table.id.0 * CHECKS_OF_TABLE;
        let checks = (0..).zip(&table.columns.checks);
        checks.map(move |(at, check)| {
            (CHECKS.saturating_add_unsigned(first + at % CHECKS_OF_TABLE), table, check)
        })
    })
}

/// Returns every foreign key with its OID.
pub(super) fn foreign_keys(image: &Image) -> impl Iterator<Item = (i64, TableLink<'_>)> {
    image.catalog.tables().flat_map(|table| {
        let first = FOREIGN_KEYS.saturating_add_unsigned(table.id.0 * FOREIGN_KEYS_MAX as u64);
        (first..).zip(image.catalog.foreign_keys_of(table))
    })
}

/// Returns the system's views with their OIDs.
pub(super) fn views() -> impl Iterator<Item = (i64, &'static SystemTable)> {
    let views = SYSTEM_TABLES.iter().filter(|table| table.schema != PG_CATALOG);
    views.map(|view| (view.oid.expect("every table outside pg_catalog has an OID"), view))
}

/// Returns true for the OID of an index, or of a table or view of the system.
pub(crate) fn is_computed_relation(image: &Image, oid: i64) -> bool {
    SYSTEM_TABLES.iter().any(|table| table.oid == Some(oid)) || index(image, oid).is_some()
}

/// Returns the names in `pg_catalog` that are values of `regclass`, with their OIDs.
fn catalog_classes() -> impl Iterator<Item = (&'static str, i64)> {
    let tables = SYSTEM_TABLES.iter().filter(|table| table.schema == PG_CATALOG);
    let numbered = tables.filter_map(|table| Some((table.name, table.oid?)));
    numbered.chain([("pg_largeobject", PG_LARGEOBJECT)])
}

/// Returns the system's view with this OID.
fn view(oid: i64) -> Option<&'static SystemTable> {
    views().find(|(known, _)| *known == oid).map(|(_, view)| view)
}

/// Returns the OID of a table's key, given its position.
pub(super) fn of_key(table: &Table, at: usize) -> i64 {
    of_constraint(table.id, at)
}

fn of_constraint(table: TableId, at: usize) -> i64 {
    KEYS.saturating_add_unsigned(table.0 * KEYS_OF_TABLE + at as u64 % KEYS_OF_TABLE)
}

/// Returns the OID of an index. A constraint and its index have the same.
pub(super) fn of_index(index: &RelationIndex<'_>) -> i64 {
    let id = index.relation.id();
    match index.origin {
        IndexOrigin::Statement(number) => {
            INDEXES.saturating_add_unsigned(id.0 * INDEXES_MAX as u64 + u64::from(number))
        }
        IndexOrigin::Constraint { position, .. } => of_constraint(id, position),
    }
}

/// Returns the index with this OID.
pub(crate) fn index(image: &Image, oid: i64) -> Option<RelationIndex<'_>> {
    [(KEYS, KEYS_OF_TABLE), (INDEXES, INDEXES_MAX as u64)].into_iter().find_map(|(first, count)| {
        let id = TableId(u64::try_from(oid.checked_sub(first)?).ok()? / count);
        RelationIndex::all_of(&image.catalog, image.catalog.relation(id)?)
            .find(|index| of_index(index) == oid)
    })
}

/// Returns the OID of an index's access method.
pub(super) fn of_index_method(method: &str) -> i64 {
    let found = INDEX_METHODS.into_iter().find(|(name, ..)| *name == method);
    found.map(|(_, oid, _)| oid).expect("CREATE INDEX refuses other methods")
}

/// Returns the OID of a schema.
pub(super) fn of_schema(name: &str) -> i64 {
    match name {
        "pg_catalog" => 11,
        "public" => 2200,
        "information_schema" => 13_000,
        name => SCHEMAS + (xxh3_64(name.as_bytes()) % SCHEMAS_COUNT) as i64,
    }
}

/// Returns the table, view or sequence with this OID.
pub(super) fn relation(image: &Image, oid: i64) -> Option<Relation<'_>> {
    image.catalog.relation(TableId(u64::try_from(oid.checked_sub(TABLES)?).ok()?))
}

/// Returns the table, view or sequence with this name in SQL syntax, or with this OID as a text.
pub(super) fn relation_named<'a>(relations: &'a Relations, text: &str) -> Option<Relation<'a>> {
    relation(relations, of_name(relations, text)?)
}

/// Returns the OID of a relation, given its name in SQL syntax with or without a schema.
pub(super) fn of_name(relations: &Relations, text: &str) -> Option<i64> {
    if let Ok(oid) = text.parse() {
        return Some(oid);
    }
    let (schema, name) = split(text);
    let index = || find_index(relations, &relations.path, schema.as_deref(), &name);
    of_relation_name(relations, schema.as_deref(), &name).or_else(|| Some(of_index(&index()?)))
}

fn of_relation_name(relations: &Relations, schema: Option<&str>, name: &str) -> Option<i64> {
    let found = relations.path.schema_of(relations, name).unwrap_or(PG_CATALOG);
    let schema = schema.unwrap_or(found);
    if schema == PG_CATALOG {
        return catalog_classes().find(|(known, _)| *known == name).map(|(_, oid)| oid);
    }
    let relation = relations.catalog.relation_named(schema, name);
    let chunk = || relations.chunk_oids.find_oid(&relations.catalog, schema, name);
    relation.map(|relation| of_relation(relation.id())).or_else(chunk).or_else(|| {
        views().find(|(_, view)| view.schema == schema && view.name == name).map(|(oid, _)| oid)
    })
}

/// Splits a name such as `public.conditions` or `"Odd name"` into schema and name.
pub(super) fn split(text: &str) -> (Option<String>, String) {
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
            '.' if !quoted => parts.push(String::new()),
            other if quoted => push(&mut parts, other),
            other => push(&mut parts, other.to_ascii_lowercase()),
        }
    }
    let name = parts.pop().unwrap_or_default();
    (parts.pop(), name)
}

fn push(parts: &mut [String], character: char) {
    if let Some(last) = parts.last_mut() {
        last.push(character);
    }
}

/// Returns the name of a relation in SQL syntax, qualified unless its schema is in the search path.
pub(super) fn name(relations: &Relations, oid: i64) -> Option<String> {
    if let Some(found) = ChunkRelation::with_oid(&relations.catalog, oid) {
        return Some(format!("{}.{}", quoted(found.schema), quoted(&found.chunk.name)));
    }
    if let Some((name, _)) = catalog_classes().find(|(_, known)| *known == oid) {
        return Some(name.to_owned());
    }
    let index = index(relations, oid);
    let (schema, name) = match (&index, relation(relations, oid)) {
        (Some(index), _) => (index.relation.schema(), index.name()),
        (None, Some(relation)) => (relation.schema(), relation.name()),
        (None, None) => view(oid).map(|view| (view.schema, view.name))?,
    };
    match relations.sees(oid)? {
        true => Some(quoted(name)),
        false => Some(format!("{}.{}", quoted(schema), quoted(name))),
    }
}

/// Quotes a name if necessary.
pub(crate) fn quoted(name: &str) -> String {
    let first = name.bytes().next().is_some_and(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if first && name.bytes().all(plain) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Returns the OID of a type, given its internal or SQL name.
pub(super) fn of_type_name(name: &str) -> Option<i64> {
    let name = name.to_ascii_lowercase();
    let name = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    let own = |known: &&TypeEntry| known.name == name || known.title == name;
    catalog().types().iter().find(own).map(|known| known.oid.into())
}

/// Returns a type in SQL syntax.
pub(super) fn format_type(oid: i64, modifier: Option<i64>) -> String {
    let modifier = modifier.and_then(|modifier| i32::try_from(modifier).ok()).unwrap_or(-1);
    u32::try_from(oid).map_or_else(
        |_| "???".to_owned(),
        |oid| catalog::format_type(PgType::of(oid).with_modifier(modifier)),
    )
}
