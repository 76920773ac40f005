//! The type `aclitem`. A value is its text, with the names of its roles.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, AsArray as _, BooleanArray, ListArray, StringArray, StructArray, UInt32Array,
    },
    buffer::OffsetBuffer,
    datatypes::DataType,
};
use hypertide_proto::acl::AclItem;

use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::text_input::{invalid_syntax, parse_oid},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("aclitemin", |args| args.unary(|text: &str| Ok(read_item(text)?.to_string()))),
    Function::new("aclitem_eq", |args| args.binary(|one: &str, other: &str| Ok(one == other))),
    Function::new("aclexplode", explode),
];

fn read_item(text: &str) -> Result<AclItem, Error> {
    text.parse().map_err(|_| invalid_syntax("aclitem", text))
}

/// Returns a row for each privilege of each item. The session has put the OIDs of the roles in place of their names.
fn explode(args: &Arguments) -> Result<ArrayRef, Error> {
    let mut rows = Vec::new();
    let mut lengths = Vec::with_capacity(args.rows());
    for list in args.array(0)?.as_list::<i32>().iter() {
        let before = rows.len();
        for text in list.iter().flat_map(|items| items.as_string::<i32>()).flatten() {
            let AclItem { grantee, grantor, privileges, options } = read_item(text)?;
            let grantor = parse_oid(&grantor)?;
            let grantee = parse_oid(&grantee)?;
            rows.extend(
                privileges
                    .iter()
                    .map(|one| (grantor, grantee, one.to_string(), options.intersects(one))),
            );
        }
        lengths.push(rows.len() - before);
    }
    let (grantors, grantees, names, options): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
        rows.into_iter().collect();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(UInt32Array::from(grantors)),
        Arc::new(UInt32Array::from(grantees)),
        Arc::new(StringArray::from(names)),
        Arc::new(BooleanArray::from(options)),
    ];
    if let DataType::List(field) = args.result_type()
        && let DataType::Struct(fields) = field.data_type()
    {
        let values = Arc::new(StructArray::try_new(fields.clone(), columns, None)?);
        return Ok(Arc::new(ListArray::try_new(
            Arc::clone(field),
            OffsetBuffer::from_lengths(lengths),
            values,
            None,
        )?));
    }
    Err(Error::of("XX000", "aclexplode does not return a list of records"))
}
