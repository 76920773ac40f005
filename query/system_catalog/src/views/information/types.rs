//! Types, collations and character sets in `information_schema`.

use hypertide_meta::Image;
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};

use super::tables_and_views;
use crate::{
    columns::ColumnDescription,
    pg_catalog::{PG_CATALOG, data::collation_names},
    row_source::SystemTableContext,
    typed_row::typed_row,
};

/// The names by which `information_schema` describes a type.
pub(super) struct TypeNames {
    pub(super) data_type: String,
    pub(super) udt_schema: String,
    pub(super) udt_name: String,
}

impl TypeNames {
    pub(super) fn of(image: &Image, pg_type: PgType) -> Self {
        let is_array = catalog().element_of(pg_type).is_some();
        let entry = catalog().type_entry(pg_type.oid);
        let (udt_schema, udt_name) =
            match pg_type.enum_id().and_then(|id| image.catalog.user_type(id)) {
                Some(own) => (
                    own.header.schema.clone(),
                    format!("{}{}", if is_array { "_" } else { "" }, own.header.name),
                ),
                None => entry
                    .map(|entry| (entry.schema().to_owned(), entry.name.to_owned()))
                    .expect("a type in use exists"),
            };
        let data_type = match entry {
            _ if is_array => "ARRAY",
            Some(entry) if udt_schema == PG_CATALOG => entry.title,
            _ => "USER-DEFINED",
        };
        Self { data_type: data_type.into(), udt_schema, udt_name }
    }
}

typed_row! {
    /// Row of `information_schema.element_types`, for a column of arrays.
    pub(crate) struct ElementTypeRow {
        object_schema: Text,
        object_name: Text,
        object_type: Text = "TABLE".into(),
        collection_type_identifier: Text,
        data_type: Text,
        udt_schema: Text,
        udt_name: Text,
        dtd_identifier: Text,
    }
}

pub(crate) fn element_types(context: &SystemTableContext<'_>) -> Vec<ElementTypeRow> {
    let mut rows = Vec::new();
    for relation in tables_and_views(context) {
        for (number, column) in (1_u32..).zip(ColumnDescription::all(relation)) {
            let Some(element) = catalog().element_of(column.declared_type()) else { continue };
            let TypeNames { data_type, udt_schema, udt_name } =
                TypeNames::of(context.snapshot.defining(), element);
            rows.push(ElementTypeRow {
                object_schema: relation.schema().into(),
                object_name: relation.name().into(),
                collection_type_identifier: number.to_string(),
                data_type,
                udt_schema,
                udt_name,
                dtd_identifier: format!("a{number}"),
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `information_schema.collations`.
    pub(crate) struct CollationRow {
        collation_schema: Text = PG_CATALOG.into(),
        collation_name: Text,
        pad_attribute: Text = "NO PAD".into(),
    }
}

pub(crate) fn collations(_: &Image) -> Vec<CollationRow> {
    collation_names().map(|name| CollationRow { collation_name: name.into() }).collect()
}

typed_row! {
    /// Row of `information_schema.collation_character_set_applicability`.
    pub(crate) struct CollationSetRow {
        collation_schema: Text = PG_CATALOG.into(),
        collation_name: Text,
        character_set_name: Text = "UTF8".into(),
    }
}

pub(crate) fn collation_sets(_: &Image) -> Vec<CollationSetRow> {
    collation_names().map(|name| CollationSetRow { collation_name: name.into() }).collect()
}

typed_row! {
    /// Row of `information_schema.character_sets`.
    pub(crate) struct CharacterSetRow {
        character_set_name: Text,
        character_repertoire: Text = "UCS".into(),
        form_of_use: Text = "UTF8".into(),
        default_collate_schema: Text = PG_CATALOG.into(),
        default_collate_name: Text = "C".into(),
    }
}

pub(crate) fn character_sets(_: &Image) -> Vec<CharacterSetRow> {
    vec![CharacterSetRow { character_set_name: "UTF8".into() }]
}

typed_row! {
    /// Row of `information_schema.information_schema_catalog_name`.
    pub(crate) struct CatalogNameRow {
        catalog_name: Text,
    }
}

pub(crate) fn catalog_name(image: &Image) -> Vec<CatalogNameRow> {
    vec![CatalogNameRow { catalog_name: image.catalog.database_name().into() }]
}
