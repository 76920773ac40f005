//! The extensions that CREATE EXTENSION accepts, and their tables in `pg_catalog`. Their functions are part of the server,
//! and work without that statement.

use hypertide_meta::{
    Image,
    catalog::{Catalog, DEFAULT_SCHEMA},
};
use hypertide_runtime::settings::TIMESCALEDB_VERSION;
use hypertide_sql::parser::definition::object::BUILT_IN_EXTENSIONS;

use super::{PG_CATALOG, oid};
use crate::{row_source::SystemTableContext, typed_row::typed_row};

/// OID of the first extension; the others follow.
const FIRST_OID: i64 = 13_200;
/// Added to the OIDs of the extensions that PostgreSQL ships. pg_dump leaves out those below 16384.
const DUMPED_OFFSET: i64 = 499_000_000;
const ONLY_FOR_INDEXES: &str =
    "CREATE INDEX accepts its operator classes; its functions and operators are missing";

#[rustfmt::skip]
static EXTENSIONS: [AvailableExtension; 9] = [
    extension("plpgsql", "1.0", "PL/pgSQL for DO blocks, functions, procedures and triggers"),
    extension("timescaledb", TIMESCALEDB_VERSION, "hypertables, compression, continuous aggregates and policies"),
    extension("timescaledb_toolkit", "1.21.0", "has mergeable statistics such as stats_agg and percentile_agg"),
    extension("btree_gin", "1.3", ONLY_FOR_INDEXES),
    extension("btree_gist", "1.7", ONLY_FOR_INDEXES),
    extension("pg_stat_statements", "1.10", "its view always exists"),
    extension("pg_trgm", "1.6", "has its similarity functions and operators, which use no index"),
    extension("pgcrypto", "1.3", "has hashes, password hashes and random bytes, but no encryption"),
    extension("uuid-ossp", "1.1", "generates UUIDs of the versions 1, 3, 4 and 5"),
];

/// An extension that can be created.
#[derive(Debug)]
pub struct AvailableExtension {
    pub name: &'static str,
    /// Version of the original whose interface it follows.
    pub version: &'static str,
    /// The part of the original that Hypertide has.
    pub comment: &'static str,
}

impl AvailableExtension {
    pub fn find(name: &str) -> Option<&'static Self> {
        EXTENSIONS.iter().find(|extension| extension.name == name)
    }

    pub fn is_built_in(&self) -> bool {
        BUILT_IN_EXTENSIONS.contains(&self.name)
    }

    /// Returns the schema of the extension; `None` if it is not installed.
    pub fn installed_schema<'a>(&self, catalog: &'a Catalog) -> Option<&'a str> {
        let created = catalog.extensions().find(|extension| extension.name == self.name);
        created.map(|extension| extension.schema.as_str()).or(self.fixed_schema())
    }

    /// Returns the version that a session sees as installed. Programs refuse releases of TimescaleDB that they do not know.
    fn shown_version<'a>(&self, context: &SystemTableContext<'a>) -> &'a str {
        context
            .settings
            .get("hypertide.timescaledb_version")
            .filter(|_| self.name == "timescaledb")
            .unwrap_or(self.version)
    }

    fn fixed_schema(&self) -> Option<&'static str> {
        self.is_built_in().then_some(if self.name == "plpgsql" {
            PG_CATALOG
        } else {
            DEFAULT_SCHEMA
        })
    }
}

const fn extension(
    name: &'static str,
    version: &'static str,
    comment: &'static str,
) -> AvailableExtension {
    AvailableExtension { name, version, comment }
}

/// Returns the installed extensions, each with its OID and its schema.
pub(super) fn numbered(image: &Image) -> impl Iterator<Item = (i64, &AvailableExtension, &str)> {
    (FIRST_OID..).zip(&EXTENSIONS).filter_map(|(oid, extension)| {
        let is_dumped = !extension.is_built_in() && extension.name != "timescaledb_toolkit";
        let oid = if is_dumped { oid + DUMPED_OFFSET } else { oid };
        Some((oid, extension, extension.installed_schema(&image.catalog)?))
    })
}

typed_row! {
    /// Row of `pg_extension`.
    pub(crate) struct ExtensionRow {
        oid: Oid,
        extname: Name,
        extowner: Oid = oid::ROLE,
        extnamespace: Oid,
        extrelocatable: Bool,
        extversion: Text,
        extconfig: Option<OidArray> = None,
        extcondition: Option<TextArray> = None,
    }
}

pub(crate) fn installed(context: &SystemTableContext<'_>) -> Vec<ExtensionRow> {
    let image = context.snapshot.defining();
    let rows = numbered(image).map(|(oid, extension, schema)| ExtensionRow {
        oid,
        extname: extension.name.into(),
        extnamespace: oid::of_schema(schema),
        extrelocatable: !extension.is_built_in(),
        extversion: extension.shown_version(context).into(),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_available_extensions`.
    pub(crate) struct AvailableExtensionRow {
        name: Name,
        default_version: Text,
        installed_version: Option<Text>,
        comment: Text,
    }
}

pub(crate) fn available(context: &SystemTableContext<'_>) -> Vec<AvailableExtensionRow> {
    let image = context.snapshot.defining();
    let rows = EXTENSIONS.iter().map(|extension| AvailableExtensionRow {
        name: extension.name.into(),
        default_version: extension.version.into(),
        installed_version: extension
            .installed_schema(&image.catalog)
            .map(|_| extension.shown_version(context).into()),
        comment: extension.comment.into(),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_available_extension_versions`.
    pub(crate) struct ExtensionVersionRow {
        name: Name,
        version: Text,
        installed: Bool,
        superuser: Bool = true,
        trusted: Bool,
        relocatable: Bool,
        schema: Option<Name>,
        requires: Option<NameArray> = None,
        comment: Text,
    }
}

pub(crate) fn versions(image: &Image) -> Vec<ExtensionVersionRow> {
    let rows = EXTENSIONS.iter().map(|extension| ExtensionVersionRow {
        name: extension.name.into(),
        version: extension.version.into(),
        installed: extension.installed_schema(&image.catalog).is_some(),
        trusted: extension.is_built_in(),
        relocatable: !extension.is_built_in(),
        schema: extension.fixed_schema().map(Into::into),
        comment: extension.comment.into(),
    });
    rows.collect()
}
