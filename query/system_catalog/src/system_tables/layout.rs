//! OIDs and columns of the tables and views in PostgreSQL's `pg_catalog` and `information_schema`.

use std::sync::LazyLock;

use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};

use crate::{
    pg_catalog::data::{number, read_lines},
    typed_row::TypedColumn,
};

pub(super) static LAYOUTS: LazyLock<Vec<TableLayout>> = LazyLock::new(|| {
    read_lines(include_str!("../pg_catalog/data/relations.tsv")).map(TableLayout::parse).collect()
});

/// A table or view as PostgreSQL defines it.
pub(crate) struct TableLayout {
    pub(super) schema: &'static str,
    pub(super) name: &'static str,
    pub(super) oid: i64,
    pub(super) is_view: bool,
    /// True if all databases have the same rows.
    pub(crate) is_shared: bool,
    pub(crate) columns: Vec<TypedColumn>,
    /// Names of the columns that are NOT NULL.
    pub(crate) required: Vec<&'static str>,
}

impl TableLayout {
    pub(crate) fn find(schema: &str, name: &str) -> Option<&'static Self> {
        LAYOUTS.iter().find(|layout| layout.name == name && layout.schema == schema)
    }

    fn parse([schema, name, oid, kind, shared, columns]: [&'static str; 6]) -> Self {
        let columns =
            columns.split(' ').map(|column| column.split_once(':').expect("a column has a type"));
        let required =
            columns.clone().filter(|(_, kind)| kind.ends_with('!')).map(|(name, _)| name).collect();
        let columns = columns.map(|(name, kind)| {
            let entry =
                catalog().type_named(kind.trim_end_matches('!')).expect("the type is built in");
            TypedColumn { name, pg_type: PgType::of(entry.oid), is_definition: false }
        });
        Self {
            schema,
            name,
            oid: number(oid),
            is_view: kind == "v",
            is_shared: shared == "t",
            columns: columns.collect(),
            required,
        }
    }
}
