//! Functions of enums. Those that need labels take the encoded [`EnumDefinition`]s as a further argument.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, ListBuilder, StringBuilder, StructArray, new_empty_array},
    compute::cast,
    datatypes::DataType,
};
use hypertide_proto::schema::EnumLabel;

use super::composite::{label_composites, read_composites};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::{
        catalog::{
            Procedure, ProcedureKind,
            enums::{EnumDefinition, map_elements},
        },
        pg_type::{Oid, PgType},
        record::field_values,
    },
};

/// Converts labels to sort keys, also within arrays and records.
pub(crate) static ENUM_IN: Procedure = conversion(3506, "enum_in", 's');
/// Converts sort keys to labels, also within arrays and records.
pub(crate) static ENUM_OUT: Procedure = conversion(3507, "enum_out", 's');

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("enum_in", read_labels),
    Function::new("enum_out", write_labels).typed(),
    Function::new("enum_first", |args| end_value(args, <[EnumLabel]>::first)).takes_null(),
    Function::new("enum_last", |args| end_value(args, <[EnumLabel]>::last)).takes_null(),
    Function::new("enum_range_all", |args| ranges(args, |_| [None, None])).takes_null(),
    Function::new("enum_range_bounds", |args| {
        let (first, last) = (args.reader::<Option<&str>>(0)?, args.reader::<Option<&str>>(1)?);
        ranges(args, |row| [first.value(row), last.value(row)])
    })
    .takes_null(),
    Function::new("enum_eq", |args| args.binary(|a: &str, b: &str| Ok(a == b))),
    Function::new("enum_ne", |args| args.binary(|a: &str, b: &str| Ok(a != b))),
    Function::new("enum_lt", |args| args.binary(|a: &str, b: &str| Ok(a < b))),
    Function::new("enum_le", |args| args.binary(|a: &str, b: &str| Ok(a <= b))),
    Function::new("enum_gt", |args| args.binary(|a: &str, b: &str| Ok(a > b))),
    Function::new("enum_ge", |args| args.binary(|a: &str, b: &str| Ok(a >= b))),
    Function::new("enum_cmp", |args| args.binary(|a: &str, b: &str| Ok(a.cmp(b) as i32))),
    Function::new("enum_larger", |args| args.binary(|a: &str, b: &str| Ok(a.max(b)))),
    Function::new("enum_smaller", |args| args.binary(|a: &str, b: &str| Ok(a.min(b)))),
];

/// Returns true for a function that takes definitions, so that ALTER TYPE can change its results.
#[must_use]
pub fn reads_labels(procedure: &Procedure) -> bool {
    matches!(procedure.name, "enum_in" | "enum_out" | "enum_first" | "enum_last" | "enum_range")
}

/// Converts values of a user's type, or arrays of them, from the form of clients to that of plans.
pub fn to_keys(own: &EnumDefinition, values: &ArrayRef) -> Result<ArrayRef, Error> {
    match values.as_list_opt() {
        _ if own.attributes.is_empty() => own.find_keys(values),
        Some(lists) => map_elements(lists, |elements| to_keys(own, elements)),
        None => read_composites(&own.attributes, cast(values, &DataType::Utf8)?.as_string()),
    }
}

/// Converts values of a user's type, or arrays of them, from the form of plans to that of results.
pub fn to_labels(own: &EnumDefinition, values: &ArrayRef) -> Result<ArrayRef, Error> {
    match values.as_list_opt() {
        _ if own.attributes.is_empty() => own.find_labels(values),
        Some(lists) => map_elements(lists, |elements| to_labels(own, elements)),
        None => label_composites(&own.attributes, cast(values, &DataType::Utf8)?.as_string()),
    }
}

fn read_labels(args: &Arguments) -> Result<ArrayRef, Error> {
    with_type(args, |first| {
        let values = args.array(0)?;
        match values.as_list_opt::<i32>().map_or(&values, |lists| lists.values()).as_struct_opt() {
            Some(_) => convert_enums(&values, PgType::RECORD, &definitions(args, 1)?, to_keys),
            None => to_keys(first, &values),
        }
    })
}

fn write_labels(args: &Arguments) -> Result<ArrayRef, Error> {
    if args.rows() == 0 {
        return Ok(new_empty_array(args.result_type()));
    }
    let pg_type = args.pg_types()?.first().copied().ok_or_else(no_definition)?;
    convert_enums(&args.array(0)?, pg_type, &definitions(args, 1)?, to_labels)
}

fn convert_enums(
    values: &ArrayRef,
    pg_type: PgType,
    types: &[EnumDefinition],
    convert: fn(&EnumDefinition, &ArrayRef) -> Result<ArrayRef, Error>,
) -> Result<ArrayRef, Error> {
    if let Some(id) = pg_type.enum_id() {
        return convert(types.iter().find(|own| own.id == id).ok_or_else(no_definition)?, values);
    }
    if let Some(lists) = values.as_list_opt::<i32>().filter(|lists| lists.value_type().is_nested())
    {
        return map_elements(lists, |records| {
            convert_enums(records, PgType::RECORD, types, convert)
        });
    }
    let Some(records) = values.as_struct_opt().filter(|records| records.num_columns() > 0) else {
        return Ok(Arc::clone(values));
    };
    let columns = records.columns().iter().zip(records.fields());
    let columns = columns.map(|(column, field)| {
        convert_enums(&field_values(records, column)?, PgType::of_field(field), types, convert)
    });
    let columns = columns.collect::<Result<_, _>>()?;
    Ok(Arc::new(StructArray::try_new(records.fields().clone(), columns, records.nulls().cloned())?))
}

fn end_value(
    args: &Arguments,
    choose: fn(&[EnumLabel]) -> Option<&EnumLabel>,
) -> Result<ArrayRef, Error> {
    with_type(args, |own| {
        let empty = || Error::of("55000", format_args!("enum {} contains no values", own.name));
        let label = choose(&own.labels).ok_or_else(empty)?;
        args.each_row(&mut |_| Ok(label.key.as_str()))
    })
}

fn ranges<'a>(
    args: &Arguments,
    bounds: impl Fn(usize) -> [Option<&'a str>; 2],
) -> Result<ArrayRef, Error> {
    with_type(args, |own| {
        let mut lists = ListBuilder::new(StringBuilder::new());
        for [first, last] in (0..args.rows()).map(bounds) {
            let keys = own.labels.iter().map(|label| Some(label.key.as_str()));
            lists
                .append_value(keys.filter(|key| first <= *key && (last.is_none() || *key <= last)));
        }
        Ok(Arc::new(lists.finish()))
    })
}

/// Computes a function of the type that the last argument defines.
fn with_type(
    args: &Arguments,
    compute: impl FnOnce(&EnumDefinition) -> Result<ArrayRef, Error>,
) -> Result<ArrayRef, Error> {
    match args.rows() {
        0 => Ok(new_empty_array(args.result_type())),
        _ => compute(definitions(args, args.count() - 1)?.first().ok_or_else(no_definition)?),
    }
}

fn definitions(args: &Arguments, at: usize) -> Result<Vec<EnumDefinition>, Error> {
    EnumDefinition::decode_all(args.reader::<&[u8]>(at)?.value(0)).ok_or_else(no_definition)
}

fn no_definition() -> Error {
    Error::of("XX000", "a plan lacks the labels of an enum")
}

/// Returns the entry of a function that only the binder calls. The immutable ones see NULL.
pub(crate) const fn conversion(oid: Oid, name: &'static str, volatility: char) -> Procedure {
    Procedure {
        oid,
        name,
        kernel: name,
        kind: ProcedureKind::Function,
        arguments: Vec::new(),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result: 0,
        returns_set: false,
        columns: Vec::new(),
        strict: volatility != 'i',
        volatility,
        direct_arguments: None,
    }
}
