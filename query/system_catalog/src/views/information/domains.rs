//! Domains in `information_schema`.

use crate::{pg_catalog::definitions::DefinitionSource, user_types::domains::base_type};
use hypertide_meta::{
    Image,
    catalog::{Domain, UserType},
};
use hypertide_sql::pg_types::{catalog::format_type, pg_type::PgType};

use super::{columns::describe_type, tables_and_views, types::TypeNames};
use crate::{
    columns::{ColumnDescription, shown_default},
    pg_catalog::PG_CATALOG,
    row_source::SystemTableContext,
    typed_row::typed_row,
    user_types::domains::direct_base,
};

typed_row! {
    /// Row of `information_schema.domains`.
    pub(crate) struct DomainRow {
        domain_schema: Text,
        domain_name: Text,
        data_type: Text,
        character_maximum_length: Option<Int4>,
        character_octet_length: Option<Int4>,
        numeric_precision: Option<Int4>,
        numeric_precision_radix: Option<Int4>,
        numeric_scale: Option<Int4>,
        datetime_precision: Option<Int4>,
        interval_type: Option<Text>,
        udt_schema: Text,
        udt_name: Text,
        dtd_identifier: Text,
        collation_schema: Option<Text>,
        collation_name: Option<Text>,
        domain_default: Option<Definition>,
    }
}

pub(crate) fn domains(image: &Image) -> Vec<DomainRow> {
    let rows = image.catalog.domains().map(|(own, domain)| {
        let below = direct_base(domain);
        let base = describe_type(image, below);
        // Unlike `columns`, PostgreSQL's view has no `ARRAY`.
        let data_type = match below.enum_id() {
            Some(_) => "USER-DEFINED".to_owned(),
            None if base.data_type == "ARRAY" => format_type(PgType::of(below.oid)),
            None => base.data_type,
        };
        DomainRow {
            domain_schema: own.header.schema.clone(),
            domain_name: own.header.name.clone(),
            data_type,
            character_maximum_length: base.character_maximum_length,
            character_octet_length: base.character_octet_length,
            numeric_precision: base.numeric_precision,
            numeric_precision_radix: base.numeric_precision_radix,
            numeric_scale: base.numeric_scale,
            datetime_precision: base.datetime_precision,
            interval_type: base.interval_type,
            udt_schema: base.udt_schema,
            udt_name: base.udt_name,
            dtd_identifier: base.dtd_identifier,
            collation_schema: domain.collation.as_ref().map(|_| PG_CATALOG.to_owned()),
            collation_name: domain.collation.clone(),
            domain_default: domain.default.as_deref().map(|text| {
                DefinitionSource::of_default(&shown_default(text), base_type(&image.catalog, below))
            }),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `information_schema.domain_constraints`.
    pub(crate) struct DomainConstraintRow {
        domain_schema: Text,
        domain_name: Text,
        constraint_schema: Text,
        constraint_name: Text,
        is_deferrable: Text = "NO".into(),
        initially_deferred: Text = "NO".into(),
    }
}

pub(crate) fn domain_constraints(image: &Image) -> Vec<DomainConstraintRow> {
    let rows = image.catalog.domains().flat_map(|(own, domain)| {
        domain.checks.iter().map(|check| DomainConstraintRow {
            domain_schema: own.header.schema.clone(),
            domain_name: own.header.name.clone(),
            constraint_schema: own.header.schema.clone(),
            constraint_name: check.name.clone(),
        })
    });
    rows.collect()
}

typed_row! {
    /// Row of `information_schema.domain_udt_usage`.
    pub(crate) struct DomainBaseRow {
        domain_schema: Text,
        domain_name: Text,
        udt_schema: Text,
        udt_name: Text,
    }
}

pub(crate) fn domain_udt_usage(image: &Image) -> Vec<DomainBaseRow> {
    let rows = image.catalog.domains().map(|(own, domain)| {
        let TypeNames { udt_schema, udt_name, .. } = TypeNames::of(image, direct_base(domain));
        DomainBaseRow {
            domain_schema: own.header.schema.clone(),
            domain_name: own.header.name.clone(),
            udt_schema,
            udt_name,
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `information_schema.column_domain_usage`.
    pub(crate) struct DomainUsageRow {
        domain_schema: Text,
        domain_name: Text,
        table_schema: Text,
        table_name: Text,
        column_name: Text,
    }
}

pub(crate) fn column_domain_usage(context: &SystemTableContext<'_>) -> Vec<DomainUsageRow> {
    let mut rows = Vec::new();
    for relation in tables_and_views(context) {
        for column in ColumnDescription::all(relation) {
            rows.extend(domain_of(context.snapshot.defining(), &column).map(|(own, _)| {
                DomainUsageRow {
                    domain_schema: own.header.schema.clone(),
                    domain_name: own.header.name.clone(),
                    table_schema: relation.schema().into(),
                    table_name: relation.name().into(),
                    column_name: column.name.into(),
                }
            }));
        }
    }
    rows
}

/// Returns the domain of a column; `None` also for an array of one.
pub(super) fn domain_of<'a>(
    image: &'a Image,
    column: &ColumnDescription<'_>,
) -> Option<(&'a UserType, &'a Domain)> {
    let oid = column.domain?.oid;
    image.catalog.domain_chain(oid).next().filter(|(own, _)| own.oid(false) == oid)
}

/// Returns the type by which the standard describes a column: for a domain, the one right below it.
pub(super) fn underlying_type(image: &Image, column: &ColumnDescription<'_>) -> PgType {
    domain_of(image, column)
        .map_or_else(|| column.declared_type(), |(_, domain)| direct_base(domain))
}
