//! Columns and rows of the tables in `pg_catalog`.
//!
//! Columns are declared as `name:type`, with PostgreSQL's types; lists of access rights are of texts. The tables have the
//! columns that tools use, not all of PostgreSQL's.

use arrow::array::RecordBatch;
use hypertide_meta::{
    Image,
    catalog::{Relation, Table},
};
use hypertide_proto::schema::Key;
use hypertide_sql::{
    DATABASE,
    pg_types::{catalog::catalog, pg_type::PgType},
};

use super::{
    cells::{CatalogValue, Row, batch, row},
    descriptions,
    empty_tables::EMPTY,
    oid, roles, routines, sequences,
};
use crate::{
    access::SUPERUSER,
    system_catalog::{columns::ColumnDescription, row_expression, view_query},
};

/// Name, columns, and the function that computes the rows.
type Definition = (&'static str, &'static str, fn(&Image) -> Vec<Row>);

/// Tables that have rows.
const FILLED: &[Definition] = &[
    ("pg_namespace", "oid:oid nspname:name nspowner:oid nspacl:_text", namespaces),
    (
        "pg_class",
        "oid:oid relname:name relnamespace:oid reltype:oid reloftype:oid relowner:oid \
         relam:oid relfilenode:oid reltablespace:oid relpages:int4 reltuples:float4 \
         relallvisible:int4 reltoastrelid:oid relhasindex:bool relisshared:bool \
         relpersistence:char relkind:char relnatts:int2 relchecks:int2 relhasrules:bool \
         relhastriggers:bool relhassubclass:bool relrowsecurity:bool relforcerowsecurity:bool \
         relispopulated:bool relreplident:char relispartition:bool relacl:_text \
         reloptions:_text relpartbound:pg_node_tree relrewrite:oid relfrozenxid:oid \
         relminmxid:oid",
        classes,
    ),
    (
        "pg_attribute",
        "attrelid:oid attname:name atttypid:oid attlen:int2 attnum:int2 attndims:int4 \
         atttypmod:int4 attnotnull:bool atthasdef:bool attidentity:char attgenerated:char \
         attisdropped:bool attislocal:bool attinhcount:int4 attcollation:oid attstorage:char \
         attcompression:char attstattarget:int4 attacl:_text attoptions:_text \
         attfdwoptions:_text attcacheoff:int4 attbyval:bool attalign:char atthasmissing:bool \
         attmissingval:_text",
        attributes,
    ),
    ("pg_attrdef", "oid:oid adrelid:oid adnum:int2 adbin:pg_node_tree", defaults),
    (
        "pg_type",
        "oid:oid typname:name typnamespace:oid typowner:oid typlen:int2 typbyval:bool \
         typtype:char typcategory:char typispreferred:bool typisdefined:bool typdelim:char \
         typrelid:oid typelem:oid typarray:oid typnotnull:bool typbasetype:oid typtypmod:int4 \
         typndims:int4 typcollation:oid typdefault:text typsubscript:regproc typinput:regproc \
         typoutput:regproc typreceive:regproc typsend:regproc typmodin:regproc \
         typmodout:regproc typanalyze:regproc typalign:char typstorage:char \
         typdefaultbin:pg_node_tree typacl:_text",
        types,
    ),
    (
        "pg_database",
        "oid:oid datname:name datdba:oid encoding:int4 datlocprovider:char datistemplate:bool \
         datallowconn:bool datconnlimit:int4 dattablespace:oid datcollate:text datctype:text \
         daticulocale:text datacl:_text datfrozenxid:oid datminmxid:oid datcollversion:text",
        databases,
    ),
    ("pg_roles", roles::ROLES, roles::roles),
    (super::ACCOUNTS, roles::AUTHID, roles::authid),
    ("pg_auth_members", roles::MEMBERS, roles::members),
    (
        "pg_constraint",
        "oid:oid conname:name connamespace:oid contype:char condeferrable:bool \
         condeferred:bool convalidated:bool conrelid:oid contypid:oid conindid:oid \
         conparentid:oid confrelid:oid confupdtype:char confdeltype:char confmatchtype:char \
         conislocal:bool conkey:_int2 confkey:_int2 conbin:pg_node_tree coninhcount:int4 \
         connoinherit:bool conpfeqop:_oid conppeqop:_oid conffeqop:_oid confdelsetcols:_int2 \
         conexclop:_oid",
        constraints,
    ),
    (
        "pg_index",
        "indexrelid:oid indrelid:oid indnatts:int2 indnkeyatts:int2 indisunique:bool \
         indisprimary:bool indisexclusion:bool indimmediate:bool indisclustered:bool \
         indisvalid:bool indisready:bool indislive:bool indisreplident:bool indkey:_int2 \
         indcollation:_oid indclass:_oid indoption:_int2 indexprs:pg_node_tree \
         indpred:pg_node_tree indnullsnotdistinct:bool indcheckxmin:bool",
        indexes,
    ),
    (
        "pg_indexes",
        "schemaname:name tablename:name indexname:name tablespace:name indexdef:text",
        index_list,
    ),
    ("pg_proc", routines::PROCEDURES, routines::procedures),
    ("pg_aggregate", routines::AGGREGATES, routines::aggregates),
    ("pg_operator", routines::OPERATORS, routines::operators),
    ("pg_cast", routines::CASTS, routines::casts),
    ("pg_language", routines::LANGUAGES, routines::languages),
    ("pg_user", roles::USERS, roles::users),
    ("pg_am", "oid:oid amname:name amhandler:regproc amtype:char", methods),
    (
        "pg_tablespace",
        "oid:oid spcname:name spcowner:oid spcacl:_text spcoptions:_text",
        tablespaces,
    ),
    (
        "pg_tables",
        "schemaname:name tablename:name tableowner:name tablespace:name hasindexes:bool \
         hasrules:bool hastriggers:bool rowsecurity:bool",
        table_list,
    ),
    ("pg_views", "schemaname:name viewname:name viewowner:name definition:text", view_list),
    ("pg_sequence", sequences::OPTIONS, sequences::options),
    ("pg_depend", sequences::DEPENDENCIES, sequences::dependencies),
    ("pg_rewrite", sequences::RULES, sequences::rules),
    ("pg_description", descriptions::DESCRIPTIONS, descriptions::descriptions),
];

/// Returns the names of all tables.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    let defined = FILLED.iter().map(|(name, ..)| *name).chain(EMPTY.iter().map(|(name, _)| *name));
    defined.chain([super::ACTIVITY, super::SEQUENCES, super::SETTINGS])
}

/// Builds the table with this name.
pub(super) fn build(name: &str, image: &Image) -> Option<RecordBatch> {
    let filled = FILLED.iter().find(|(known, ..)| *known == name);
    if let Some((_, columns, rows)) = filled {
        return batch(columns, &rows(image));
    }
    let (_, columns) = EMPTY.iter().find(|(known, _)| *known == name)?;
    batch(columns, &[])
}

/// Returns the names of all schemas.
pub(super) fn schema_names(image: &Image) -> Vec<&str> {
    let fixed =
        ["pg_catalog", "public"].into_iter().chain(oid::views().map(|(_, view)| view.schema));
    let own = image.catalog.relations().map(Relation::schema);
    let mut names: Vec<&str> = fixed.chain(own).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn namespaces(image: &Image) -> Vec<Row> {
    let names = schema_names(image).into_iter();
    names.map(|name| row![oid::of_schema(name), name, oid::ROLE]).collect()
}

/// A relation, as far as the rows of `pg_class` differ.
struct ClassRow<'a> {
    oid: i64,
    schema: &'a str,
    name: &'a str,
    /// OID of the role that owns it.
    owner: i64,
    columns: usize,
    checks: usize,
    indexed: bool,
    /// Letter of `relkind`.
    kind: &'static str,
    /// OID of the access method; 0 for a view and for a sequence.
    method: i64,
}

fn classes(image: &Image) -> Vec<Row> {
    let relations = image.catalog.relations().map(|relation| {
        let (kind, table) = match relation {
            Relation::Table(table) => ("r", Some(&table.columns)),
            Relation::View(_) => ("v", None),
            Relation::Sequence(_) => ("S", None),
        };
        ClassRow {
            oid: oid::of_relation(relation.id()),
            schema: relation.schema(),
            name: relation.name(),
            owner: roles::of_owner(image, relation.owner()),
            columns: ColumnDescription::all(relation).len(),
            checks: table.map_or(0, |table| table.checks.len()),
            indexed: table.is_some_and(|table| !table.keys.is_empty()),
            kind,
            method: table.map_or(0, |_| oid::HEAP),
        }
    });
    let keys = keys(image).map(|(table, at, key)| ClassRow {
        checks: 0,
        oid: oid::of_key(table, at),
        schema: &table.schema,
        name: &key.name,
        owner: roles::of_owner(image, &table.owner),
        columns: key.columns.len(),
        indexed: false,
        kind: "i",
        method: oid::BTREE,
    });
    let views = oid::views().map(|(oid, view)| ClassRow {
        checks: 0,
        oid,
        schema: view.schema,
        name: view.name,
        owner: oid::ROLE,
        columns: view.columns.len(),
        indexed: false,
        kind: "v",
        method: 0,
    });
    relations.chain(keys).chain(views).map(class).collect()
}

fn class(relation: ClassRow<'_>) -> Row {
    let ClassRow { oid, schema, name, owner, columns, checks, indexed, kind, method } = relation;
    row![
        oid,
        name,
        oid::of_schema(schema),
        0,
        0,
        owner,
        method,
        if method == 0 { 0 } else { oid },
        0,
        0,
        -1,
        0,
        0,
        indexed,
        false,
        "p",
        kind,
        i64::try_from(columns).unwrap_or(i64::MAX),
        i64::try_from(checks).unwrap_or(i64::MAX),
        false,
        false,
        false,
        false,
        false,
        true,
        "d",
        false,
    ]
}

/// Returns every key with its table and its position there.
fn keys(image: &Image) -> impl Iterator<Item = (&Table, usize, &Key)> {
    image.catalog.tables().flat_map(|table| {
        let keys = table.columns.keys.iter().enumerate();
        keys.map(move |(at, key)| (table, at, key))
    })
}

fn width(key: &Key) -> i64 {
    i64::try_from(key.columns.len()).unwrap_or(i64::MAX)
}

/// Returns the numbers of a key's columns in its table, from 1.
fn numbers_of_columns(table: &Table, key: &Key) -> Vec<i64> {
    let positions = table.columns.key_positions(key).into_iter();
    positions.filter_map(|at| i64::try_from(at + 1).ok()).collect()
}

fn constraints(image: &Image) -> Vec<Row> {
    let row = |(table, at, key): (&Table, usize, &Key)| {
        let oid = oid::of_key(table, at);
        let kind = if key.primary { "p" } else { "u" };
        let columns = numbers_of_columns(table, key);
        let (schema, table) = (oid::of_schema(&table.schema), oid::of_table(table));
        let name = key.name.as_str();
        row![
            oid, name, schema, kind, false, false, true, table, 0, oid, 0, 0, " ", " ", " ", true,
            columns,
        ]
    };
    let checks = oid::checks(image).map(|(oid, table, check)| {
        let columns = (1_i64..)
            .zip(&table.columns.columns)
            .filter(|(_, column)| check.condition.reads(column.stored_name()));
        let columns: Vec<i64> = columns.map(|(number, _)| number).collect();
        let condition = row_expression::current_text(&table.columns, &check.condition);
        let (schema, table, name) =
            (oid::of_schema(&table.schema), oid::of_table(table), check.name.as_str());
        row![
            oid,
            name,
            schema,
            "c",
            false,
            false,
            true,
            table,
            0,
            0,
            0,
            0,
            " ",
            " ",
            " ",
            true,
            columns,
            None::<&str>,
            condition.as_str()
        ]
    });
    keys(image).map(row).chain(checks).collect()
}

fn indexes(image: &Image) -> Vec<Row> {
    let row = |(table, at, key): (&Table, usize, &Key)| {
        let (oid, of, width) = (oid::of_key(table, at), oid::of_table(table), width(key));
        let (primary, none) = (key.primary, || None::<&str>);
        row![
            oid,
            of,
            width,
            width,
            true,
            primary,
            false,
            true,
            false,
            true,
            true,
            true,
            false,
            numbers_of_columns(table, key),
            none(),
            none(),
            none(),
            none(),
            none(),
            false,
        ]
    };
    keys(image).map(row).collect()
}

fn index_list(image: &Image) -> Vec<Row> {
    let row = |(table, _, key): (&Table, usize, &Key)| {
        let definition = oid::index_definition(table, key);
        row![
            table.schema.as_str(),
            table.name.as_str(),
            key.name.as_str(),
            None::<&str>,
            definition.as_str(),
        ]
    };
    keys(image).map(row).collect()
}

fn attributes(image: &Image) -> Vec<Row> {
    let mut rows: Vec<Row> = numbered_columns(image)
        .map(|(oid, number, column)| attribute(oid, number, &column))
        .collect();
    for (oid, view) in oid::views() {
        for (number, (name, type_name)) in (1_i64..).zip(&view.columns) {
            let type_oid = oid::of_type_name(type_name).and_then(|oid| u32::try_from(oid).ok());
            let pg_type = PgType::of(type_oid.unwrap_or_default());
            rows.push(attribute(oid, number, &ColumnDescription::plain(name, pg_type)));
        }
    }
    rows
}

/// Returns every column with the OID of its relation and its number there.
fn numbered_columns(image: &Image) -> impl Iterator<Item = (i64, i64, ColumnDescription<'_>)> {
    image.catalog.relations().flat_map(|relation| {
        let oid = oid::of_relation(relation.id());
        (1..)
            .zip(ColumnDescription::all(relation))
            .map(move |(number, column)| (oid, number, column))
    })
}

fn attribute(relation: i64, number: i64, column: &ColumnDescription<'_>) -> Row {
    let PgType { oid, modifier } = column.pg_type;
    let (entry, is_generated) = (catalog().type_entry(oid), column.generation_expression.is_some());
    row![
        relation,
        column.name,
        i64::from(oid),
        entry.map_or(-1, |entry| entry.length.into()),
        number,
        i64::from(entry.is_some_and(|entry| entry.category == 'A')),
        i64::from(modifier),
        !column.nullable,
        column.default.is_some() || is_generated,
        column.identity_always.map_or("", |always| if always { "a" } else { "d" }),
        if is_generated { "s" } else { "" },
        false,
        true,
        0,
        0,
        "p",
        "",
        -1,
    ]
}

fn defaults(image: &Image) -> Vec<Row> {
    let rows = numbered_columns(image).filter_map(|(oid, number, column)| {
        Some(row![oid, oid, number, column.default.or(column.generation_expression)?.as_str()])
    });
    rows.collect()
}

fn types(_image: &Image) -> Vec<Row> {
    let rows = catalog().types().iter().map(|entry| {
        row![
            i64::from(entry.oid),
            entry.name,
            oid::of_schema("pg_catalog"),
            oid::ROLE,
            i64::from(entry.length),
            matches!(entry.length, 1 | 2 | 4 | 8),
            entry.kind,
            entry.category,
            entry.preferred,
            true,
            ",",
            0,
            i64::from(entry.element),
            i64::from(entry.array),
            false,
            0,
            -1,
            0,
            0,
        ]
    });
    rows.collect()
}

fn databases(_image: &Image) -> Vec<Row> {
    vec![row![oid::DATABASE, DATABASE, oid::ROLE, oid::UTF8, "c", false, true, -1, 1663, "C", "C",]]
}

fn methods(_image: &Image) -> Vec<Row> {
    vec![row![oid::HEAP, "heap", 3, "t"], row![oid::BTREE, "btree", 330, "i"]]
}

fn tablespaces(_image: &Image) -> Vec<Row> {
    vec![row![1663, "pg_default", oid::ROLE]]
}

fn table_list(image: &Image) -> Vec<Row> {
    let tables = image.catalog.tables();
    let row = |table: &Table| {
        let (schema, name) = (table.schema.as_str(), table.name.as_str());
        let keyed = !table.columns.keys.is_empty();
        row![schema, name, table.owner.as_str(), None, keyed, false, false, false]
    };
    tables.map(row).collect()
}

fn view_list(image: &Image) -> Vec<Row> {
    let defined = image.catalog.views().map(|view| {
        let (own, text) =
            (Relation::View(view), view_query::current_text(&image.catalog, view) + ";");
        row![own.schema(), own.name(), own.owner(), text.as_str()]
    });
    oid::views().map(|(_, view)| row![view.schema, view.name, SUPERUSER]).chain(defined).collect()
}
