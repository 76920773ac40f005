//! The types of users in `pg_type` and `pg_enum`, and the functions that read and write names of types.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{Domain, UserType},
};
use hypertide_proto::schema::LABELS_MAX;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::{parse_type_name, type_title},
    pg_types::{
        catalog::{TypeEntry, catalog},
        pg_type::PgType,
        text_input::parse_oid,
    },
};

use super::{
    data::column_collation,
    database::{TypeRow, type_row},
    definitions::{DefinitionSource, default_tree},
    functions::{number, text},
    oid::{self, SessionCatalog},
    roles,
    row_types::RowType,
};
use crate::{
    columns::shown_default,
    typed_row::{signed, typed_row},
    user_types::{
        UserTypes,
        domains::{base_type, direct_base},
    },
};

/// Functions that take the place of their kernels in a database with types or relations of users.
pub const TYPE_NAME_FUNCTIONS: [&str; 4] = ["format_type", "regtypein", "regtypeout", "to_regtype"];
/// OID of `pg_type`.
pub(super) const PG_TYPE: i64 = 1247;
/// OIDs of the functions `domain_in` and `domain_recv`.
const DOMAIN_IN: i64 = 2597;
const DOMAIN_RECEIVE: i64 = 2598;
/// First OID of labels, and the size of their range.
const LABELS: i64 = 2_200_000_000;
const LABELS_COUNT: i64 = 800_000_000;

typed_row! {
    /// Row of `pg_enum`.
    pub(crate) struct LabelRow {
        oid: Oid,
        enumtypid: Oid,
        enumsortorder: Float4,
        enumlabel: Name,
    }
}

pub(crate) fn labels(image: &Image) -> Vec<LabelRow> {
    let rows = image.catalog.user_types().flat_map(|own| {
        (0_u16..).zip(own.labels()).map(move |(position, label)| LabelRow {
            oid: LABELS
                + signed(own.id.0) * signed(LABELS_MAX) % LABELS_COUNT
                + i64::from(position),
            enumtypid: own.oid(false).into(),
            enumsortorder: (position + 1).into(),
            enumlabel: label.text.clone(),
        })
    });
    rows.collect()
}

/// Returns the rows of `pg_type` for a type and its arrays.
pub(super) fn type_rows(image: &Image, own: &UserType) -> [TypeRow; 2] {
    [(false, "", own.oid(true)), (true, "_", 0)].map(|(is_array, prefix, array)| {
        let shared = catalog().type_entry(own.oid(is_array)).expect("enums have an entry");
        let row = type_row(&TypeEntry { oid: own.oid(is_array), array, ..*shared });
        TypeRow {
            typname: format!("{prefix}{}", own.header.name),
            typnamespace: oid::of_schema(&own.header.schema),
            typowner: roles::of_owner(image, &own.header.owner),
            ..match own.domain() {
                Some(domain) => domain_row(image, domain, row),
                None if row.typtype == 'c' => TypeRow { typrelid: oid::of_relation(own.id), ..row },
                None => row,
            }
        }
    })
}

/// Turns the row of an enum, or of its arrays, into that of a domain.
fn domain_row(image: &Image, domain: &Domain, row: TypeRow) -> TypeRow {
    let values = base_type(&image.catalog, direct_base(domain));
    let entry = catalog().type_entry(values.oid).expect("a type in use exists");
    let base = type_row(&TypeEntry { oid: values.oid, ..*entry });
    let typcollation = domain_collation(image, row.oid, base.typcollation);
    if row.typelem != 0 {
        return TypeRow {
            typcollation,
            typalign: if base.typalign == 'd' { 'd' } else { 'i' },
            ..row
        };
    }
    let default = domain.default.as_deref().map(|text| default_tree(&shown_default(text), values));
    TypeRow {
        oid: row.oid,
        typarray: row.typarray,
        typtype: 'd',
        typispreferred: false,
        typelem: 0,
        typsubscript: 0,
        typinput: DOMAIN_IN,
        typreceive: DOMAIN_RECEIVE,
        typmodin: 0,
        typmodout: 0,
        typnotnull: domain.is_not_null,
        typbasetype: domain.base_oid.into(),
        typtypmod: domain.base_modifier.into(),
        typndims: catalog().element_of(direct_base(domain)).is_some().into(),
        typcollation,
        typdefault: default.clone().map(|tree| DefinitionSource::Expression(tree, 0)),
        typdefaultbin: default,
        ..base
    }
}

/// Returns the collation of any type, given that of its base type.
pub(super) fn domain_collation(image: &Image, oid: i64, of_base: i64) -> i64 {
    let mut chain = u32::try_from(oid).into_iter().flat_map(|oid| image.catalog.domain_chain(oid));
    column_collation(chain.find_map(|(_, domain)| domain.collation.as_deref()), of_base)
}

/// `pg_type_is_visible(oid)`.
pub(super) fn is_visible(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<bool> {
    let pg_type = first_type(values)?;
    if let Some(own) = RowType::with_oid(relations, pg_type.oid) {
        return relations.sees(oid::of_relation(own.relation.id()));
    }
    let types = types_of(relations);
    match pg_type.enum_id() {
        None => catalog().type_entry(pg_type.oid).map(|_| true),
        Some(_) => Some(types.is_visible(types.of_oid(pg_type)?)),
    }
}

/// `format_type(oid, modifier)`.
pub(super) fn format_type(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    let pg_type = first_type(values)?;
    let types = types_of(relations);
    if let Some(own) = RowType::with_oid(relations, pg_type.oid) {
        return Some(own.shown_name(relations));
    }
    Some(match (pg_type.enum_id(), types.of_oid(pg_type)) {
        (None, _) => {
            type_title(pg_type.oid, number(values, 1).and_then(|modifier| modifier.try_into().ok()))
        }
        (_, Some(_)) => types.shown_name(pg_type),
        (_, None) => "???".to_owned(),
    })
}

/// `regtypeout(regtype)`.
pub(super) fn type_out(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    let name = format_type(relations, values).filter(|name| name != "???");
    name.or_else(|| number(values, 0).map(|oid| oid.to_string()))
}

/// `regtypein(text)`.
pub(super) fn type_in(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    match text(values, 0).as_deref() {
        Some("-") => Ok(Some(0)),
        Some(digits) if digits.starts_with(|first: char| first.is_ascii_digit()) => {
            Ok(Some(parse_oid(digits)?.into()))
        }
        _ => find_named(relations, values),
    }
}

/// `to_regtype(text)`.
pub(super) fn to_regtype(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    find_named(relations, values)
        .or_else(|error| if error.state.0 == "42704" { Ok(None) } else { Err(error) })
}

fn find_named(relations: &SessionCatalog, values: &[ScalarValue]) -> Result<Option<i64>, Error> {
    let Some(name) = text(values, 0) else { return Ok(None) };
    let written = parse_type_name(&name)?;
    match types_of(relations).named_type(&written) {
        Ok(found) => Ok(Some(found.oid.into())),
        Err(error) => RowType::named(relations, &written).map(|own| Some(own.oid())).ok_or(error),
    }
}

fn first_type(values: &[ScalarValue]) -> Option<PgType> {
    number(values, 0)?.try_into().ok().map(PgType::of)
}

fn types_of(relations: &SessionCatalog) -> UserTypes<'_> {
    UserTypes { image: &relations.image, path: &relations.path }
}
