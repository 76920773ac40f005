//! CREATE TYPE … AS (…).

use hypertide_meta::catalog::{
    Catalog, ObjectChange, Reject, RelationHeader, TypeAttribute, TypeChange, TypeKind,
};
use hypertide_proto::schema::COLUMNS_MAX;
use hypertide_runtime::Error;
use sqlparser::ast::DataType as SqlType;

use crate::{
    Session,
    ddl::objects::{propose, skip_existing},
    session::Frame,
};

/// Maximum number of composite types within each other. Each level doubles the quotes in the text of a value.
const NESTING_MAX: usize = 6;

pub(super) async fn create(
    session: &mut Session,
    frame: &Frame,
    header: RelationHeader,
    written: &[(String, SqlType)],
    if_not_exists: bool,
) -> Result<(), Error> {
    let types = frame.user_types();
    let mut attributes: Vec<TypeAttribute> = Vec::new();
    for (name, sql_type) in written.iter().take(COLUMNS_MAX + 1) {
        if attributes.iter().any(|own| own.name == *name) {
            return Err(Error::of("42701", format!("column \"{name}\" specified more than once")));
        }
        let column = types.declare_column(name, sql_type)?;
        let domain = column.domain.map(|own| own.oid);
        attributes.push(TypeAttribute {
            name: column.name,
            column_type: column.column_type,
            domain,
        });
    }
    check_size(&types.image.catalog, &attributes)?;
    if let Some(old) = types.find(Some(&header.schema), &header.name) {
        return skip_existing(
            session,
            Reject::TypeExists(header.name).into(),
            if_not_exists && old.attributes() == attributes,
        );
    }
    propose(
        session,
        ObjectChange::Type(TypeChange::Create { header, kind: TypeKind::Composite(attributes) }),
    )
    .await
}

/// Bounds the definition that plans carry, which includes those of nested types.
fn check_size(catalog: &Catalog, attributes: &[TypeAttribute]) -> Result<(), Error> {
    let mut pending = vec![(attributes, 1)];
    let mut count = 0;
    while let Some((attributes, depth)) = pending.pop() {
        count += attributes.len();
        if count > COLUMNS_MAX || (depth > NESTING_MAX && !attributes.is_empty()) {
            let limits = format!("{COLUMNS_MAX} attributes in {NESTING_MAX} levels");
            return Err(Error::of("54011", format!("a composite type can have at most {limits}")));
        }
        let nested =
            attributes.iter().filter_map(|own| catalog.user_type(own.column_type.enum_oid()?.id));
        pending.extend(nested.map(|own| (own.attributes(), depth + 1)));
    }
    Ok(())
}
