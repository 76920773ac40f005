//! Objects of the whole database in `pg_catalog`: schemas, types, access methods, and the database with its tablespace.

use hypertide_meta::{
    Image,
    catalog::{DEFAULT_SCHEMA, Relation, SUPERUSER},
};
use hypertide_sql::{DATABASE, pg_types::catalog::catalog};

use super::{oid, roles};
use crate::system_catalog::{system_tables::SYSTEM_TABLES, typed_row::typed_row};

/// OID of the only tablespace.
const TABLESPACE: i64 = 1663;

/// Returns the names of all schemas.
pub(crate) fn schema_names(image: &Image) -> Vec<&str> {
    let mut names: Vec<&str> = SYSTEM_TABLES.iter().map(|table| table.schema).collect();
    names.push(DEFAULT_SCHEMA);
    names.extend(image.catalog.relations().map(Relation::schema));
    names.extend(image.catalog.recorded_schemas().map(|schema| schema.name.as_str()));
    names.sort_unstable();
    names.dedup();
    names
}

/// Returns the owner of a schema. Those of the system belong to the first superuser.
pub(crate) fn schema_owner(image: &Image, name: &str) -> String {
    image.catalog.schema_named(name).map_or_else(|| SUPERUSER.to_owned(), |schema| schema.owner)
}

typed_row! {
    /// Row of `pg_namespace`.
    pub(crate) struct NamespaceRow {
        oid: Oid,
        nspname: Name,
        nspowner: Oid,
        nspacl: Option<TextArray> = None,
    }
}

pub(crate) fn namespaces(image: &Image) -> Vec<NamespaceRow> {
    let names = schema_names(image).into_iter();
    names
        .map(|name| NamespaceRow {
            oid: oid::of_schema(name),
            nspname: name.into(),
            nspowner: roles::of_owner(image, &schema_owner(image, name)),
        })
        .collect()
}

typed_row! {
    /// Row of `pg_type`.
    pub(crate) struct TypeRow {
        oid: Oid,
        typname: Name,
        typnamespace: Oid,
        typowner: Oid = oid::ROLE,
        typlen: Int2,
        typbyval: Bool,
        typtype: Char,
        typcategory: Char,
        typispreferred: Bool,
        typisdefined: Bool = true,
        typdelim: Char = ',',
        typrelid: Oid = 0,
        typelem: Oid,
        typarray: Oid,
        typnotnull: Bool = false,
        typbasetype: Oid = 0,
        typtypmod: Int4 = -1,
        typndims: Int4 = 0,
        typcollation: Oid = 0,
        typdefault: Option<Text> = None,
        typsubscript: Option<RegProc> = None,
        typinput: Option<RegProc> = None,
        typoutput: Option<RegProc> = None,
        typreceive: Option<RegProc> = None,
        typsend: Option<RegProc> = None,
        typmodin: Option<RegProc> = None,
        typmodout: Option<RegProc> = None,
        typanalyze: Option<RegProc> = None,
        typalign: Option<Char> = None,
        typstorage: Option<Char> = None,
        typdefaultbin: Option<NodeTree> = None,
        typacl: Option<TextArray> = None,
    }
}

pub(crate) fn types(_image: &Image) -> Vec<TypeRow> {
    let rows = catalog().types().iter().map(|entry| TypeRow {
        oid: entry.oid.into(),
        typname: entry.name.into(),
        typnamespace: oid::of_schema(entry.schema()),
        typlen: entry.length.into(),
        typbyval: matches!(entry.length, 1 | 2 | 4 | 8),
        typtype: entry.kind,
        typcategory: entry.category,
        typispreferred: entry.preferred,
        typelem: entry.element.into(),
        typarray: entry.array.into(),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_database`.
    pub(crate) struct DatabaseRow {
        oid: Oid,
        datname: Name,
        datdba: Oid = oid::ROLE,
        encoding: Int4 = oid::UTF8,
        datlocprovider: Char = 'c',
        datistemplate: Bool = false,
        datallowconn: Bool = true,
        datconnlimit: Int4 = -1,
        dattablespace: Oid = TABLESPACE,
        datcollate: Text = "C".into(),
        datctype: Text = "C".into(),
        daticulocale: Option<Text> = None,
        datacl: Option<TextArray> = None,
        datfrozenxid: Option<Oid> = None,
        datminmxid: Option<Oid> = None,
        datcollversion: Option<Text> = None,
    }
}

pub(crate) fn databases(_image: &Image) -> Vec<DatabaseRow> {
    vec![DatabaseRow { oid: oid::DATABASE, datname: DATABASE.into() }]
}

typed_row! {
    /// Row of `pg_am`.
    pub(crate) struct AccessMethodRow {
        oid: Oid,
        amname: Name,
        amhandler: RegProc,
        amtype: Char,
    }
}

pub(crate) fn access_methods(_image: &Image) -> Vec<AccessMethodRow> {
    let heap = AccessMethodRow { oid: oid::HEAP, amname: "heap".into(), amhandler: 3, amtype: 't' };
    let indexes = oid::INDEX_METHODS.map(|(name, oid, amhandler)| AccessMethodRow {
        oid,
        amname: name.into(),
        amhandler,
        amtype: 'i',
    });
    [heap].into_iter().chain(indexes).collect()
}

typed_row! {
    /// Row of `pg_tablespace`.
    pub(crate) struct TablespaceRow {
        oid: Oid,
        spcname: Name,
        spcowner: Oid = oid::ROLE,
        spcacl: Option<TextArray> = None,
        spcoptions: Option<TextArray> = None,
    }
}

pub(crate) fn tablespaces(_image: &Image) -> Vec<TablespaceRow> {
    vec![TablespaceRow { oid: TABLESPACE, spcname: "pg_default".into() }]
}
