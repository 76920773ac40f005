//! Objects of the whole database in `pg_catalog`: schemas, types, access methods, and the database with its tablespace.

use hypertide_meta::{
    Image,
    catalog::{DEFAULT_SCHEMA, Relation, SUPERUSER, TEMP_SCHEMA},
};
use hypertide_sql::pg_types::{
    catalog::{TypeEntry, catalog},
    pg_type::PgType,
};

use super::{data::TypeDetails, oid, roles};
use crate::{system_tables::SYSTEM_TABLES, typed_row::typed_row};

/// OID of the only tablespace.
const TABLESPACE: i64 = 1663;

/// Returns the names of all schemas.
pub(crate) fn schema_names(image: &Image) -> Vec<&str> {
    let mut names: Vec<&str> = SYSTEM_TABLES.iter().map(|table| table.schema).collect();
    names.push(DEFAULT_SCHEMA);
    names.extend(image.catalog.relations().map(Relation::schema));
    names.extend(image.catalog.recorded_schemas().map(|schema| schema.name.as_str()));
    names.extend(image.catalog.scope().temporary.and(Some(TEMP_SCHEMA)));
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
        nspacl: Option<AclArray>,
    }
}

pub(crate) fn namespaces(image: &Image) -> Vec<NamespaceRow> {
    let names = schema_names(image).into_iter();
    names
        .map(|name| NamespaceRow {
            oid: oid::of_schema(name),
            nspname: name.into(),
            nspacl: roles::access_lists::of_schema(image, name),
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
        typowner: Oid,
        typlen: Int2,
        typbyval: Bool,
        typtype: Char,
        typcategory: Char,
        typispreferred: Bool,
        typisdefined: Bool = true,
        typdelim: Char,
        typrelid: Oid,
        typelem: Oid,
        typarray: Oid,
        typnotnull: Bool,
        typbasetype: Oid,
        typtypmod: Int4,
        typndims: Int4,
        typcollation: Oid,
        typdefault: Option<Definition>,
        typsubscript: RegProc,
        typinput: RegProc,
        typoutput: RegProc,
        typreceive: RegProc,
        typsend: RegProc,
        typmodin: RegProc,
        typmodout: RegProc,
        typanalyze: RegProc,
        typalign: Char,
        typstorage: Char,
        typdefaultbin: Option<NodeTree>,
        typacl: Option<AclArray> = None,
    }
}

pub(crate) fn types(image: &Image) -> Vec<TypeRow> {
    let own = image.catalog.user_types().flat_map(|own| super::user_types::type_rows(image, own));
    catalog()
        .types()
        .iter()
        .map(type_row)
        .chain(own)
        .chain(super::row_types::RowType::all_rows(image))
        .collect()
}

pub(super) fn type_row(entry: &TypeEntry) -> TypeRow {
    let details = TypeDetails::of(PgType::of(entry.oid));
    let [typsubscript, typinput, typoutput, typreceive, typsend, typmodin, typmodout, typanalyze] =
        details.functions;
    TypeRow {
        oid: entry.oid.into(),
        typname: entry.name.into(),
        typnamespace: oid::of_schema(entry.schema()),
        typowner: oid::ROLE,
        typlen: entry.length.into(),
        typbyval: matches!(entry.length, 1 | 2 | 4 | 8) && entry.name != "macaddr8",
        typtype: entry.kind,
        typcategory: entry.category,
        typispreferred: entry.preferred,
        typelem: details.element,
        typrelid: 0,
        typarray: entry.array.into(),
        typdelim: details.delimiter,
        typcollation: details.collation,
        typalign: details.alignment,
        typstorage: details.storage,
        typnotnull: false,
        typbasetype: 0,
        typtypmod: -1,
        typndims: 0,
        typdefault: None,
        typdefaultbin: None,
        typsubscript,
        typinput,
        typoutput,
        typreceive,
        typsend,
        typmodin,
        typmodout,
        typanalyze,
    }
}

typed_row! {
    /// Row of `pg_database`.
    pub(crate) struct DatabaseRow {
        oid: Oid,
        datname: Name,
        datdba: Oid,
        encoding: Int4 = oid::UTF8,
        datlocprovider: Char = 'c',
        datistemplate: Bool,
        datallowconn: Bool,
        datconnlimit: Int4,
        dattablespace: Oid = TABLESPACE,
        datcollate: Text = "C".into(),
        datctype: Text = "C".into(),
        daticulocale: Option<Text> = None,
        datacl: Option<AclArray>,
        datfrozenxid: Xid = oid::FROZEN_XID,
        datminmxid: Xid = 1,
        datcollversion: Option<Text> = None,
    }
}

pub(crate) fn databases(image: &Image) -> Vec<DatabaseRow> {
    let rows = image.catalog.databases().map(|database| DatabaseRow {
        oid: database.id.oid().into(),
        datname: database.name.clone(),
        datdba: roles::of_owner(image, &database.owner),
        datacl: roles::access_lists::of_database(image, database.id),
        datistemplate: database.is_template,
        datallowconn: database.allows_connections,
        datconnlimit: database.connection_limit.map_or(-1, i64::from),
    });
    rows.collect()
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
        spcacl: Option<AclArray> = None,
        spcoptions: Option<TextArray> = None,
    }
}

pub(crate) fn tablespaces(_image: &Image) -> Vec<TablespaceRow> {
    vec![TablespaceRow { oid: TABLESPACE, spcname: "pg_default".into() }]
}
