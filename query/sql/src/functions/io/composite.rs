//! Builds [composite values](crate::pg_types::composite), takes them apart, and checks those that clients send.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, StringArray, StructArray},
    buffer::NullBuffer,
    compute::cast,
    datatypes::DataType,
};

use super::{
    ValueBuilder,
    enum_labels::{conversion, to_keys, to_labels},
};
use crate::{
    Error,
    functions::{Arguments, Function, call::comparison_keys},
    pg_types::{
        binary::{read_column, read_whole, take_bytes, take_slice},
        catalog::{Procedure, catalog, enums::AttributeDefinition, format_type},
        composite::{AttributeValue, CompositeInput, decode_attributes, split_row},
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
    },
};

/// `(attribute, …)`: a composite value.
pub(crate) static COMPOSITE_VALUE: Procedure = conversion(9121, "composite_value", 'i');
/// `(value, position, OID of the result)`: an attribute.
pub(crate) static COMPOSITE_FIELD: Procedure = conversion(9122, "composite_field", 'i');

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("composite_in", |args| {
        let style = args.text_style(1)?;
        args.unary(|text: &str| Ok(CompositeInput::Literal(text, style).encode()))
    })
    .zoned(),
    Function::new("composite_value", build_values).takes_null().typed(),
    Function::new("composite_field", |args| {
        let pg_type = PgType::of(args.reader::<u32>(2)?.value(0));
        let at = args.reader::<u32>(1)?.value(0) as usize;
        super::relabeled(&read_attribute(&args.array(0)?, at, pg_type)?, args.result_type())
    }),
    Function::new("composite_key", |args| {
        comparison_keys(&to_records(&args.array(0)?)?, PgType::RECORD)
    }),
];

/// The name, the type and the values of an attribute.
pub type AttributeColumn<'a> = (&'a str, PgType, ArrayRef);

/// Joins attributes to composite values.
pub fn join_attributes(
    columns: &[AttributeColumn<'_>],
    present: &NullBuffer,
) -> Result<ArrayRef, Error> {
    let writers: Vec<_> =
        columns.iter().map(|(.., values)| TextColumn::new(values, TextStyle::default())).collect();
    let rows = Arguments::new(Vec::new(), present.len(), true, DataType::Utf8)?;
    rows.each_row(&mut |row| {
        let texts: Vec<_> = writers.iter().map(|writer| text_at(writer, row)).collect();
        let attributes = columns.iter().zip(&texts).map(|((name, pg_type, _), text)| {
            AttributeValue { name, pg_type: *pg_type, text: text.as_deref() }
        });
        Ok(present.is_valid(row).then(|| CompositeInput::Value(attributes.collect()).encode()))
    })
}

/// Returns the attribute at a position of each value.
pub fn read_attribute(values: &ArrayRef, at: usize, pg_type: PgType) -> Result<ArrayRef, Error> {
    column_at(&decode_rows(cast(values, &DataType::Utf8)?.as_string())?, at, pg_type)
}

/// Converts composite values of one type to records. These have no fields if all values are NULL.
pub fn to_records(values: &ArrayRef) -> Result<ArrayRef, Error> {
    let texts = cast(values, &DataType::Utf8)?;
    let rows = decode_rows(texts.as_string())?;
    let mut fields = Vec::new();
    let mut columns = Vec::new();
    for (at, own) in rows.iter().flatten().take(1).flatten().enumerate() {
        let name = if own.name.is_empty() { format!("f{}", at + 1) } else { own.name.to_owned() };
        fields.push(own.pg_type.field(&name, catalog().arrow_type(own.pg_type)));
        columns.push(column_at(&rows, at, own.pg_type)?);
    }
    Ok(Arc::new(StructArray::try_new_with_length(
        fields.into(),
        columns,
        texts.nulls().cloned(),
        rows.len(),
    )?))
}

/// Converts values from the form of plans to that of results.
pub(super) fn label_composites(
    attributes: &[AttributeDefinition],
    values: &StringArray,
) -> Result<ArrayRef, Error> {
    let rows = decode_rows(values)?;
    let mut columns = Vec::with_capacity(attributes.len());
    for (at, AttributeDefinition { name, pg_type, definition }) in attributes.iter().enumerate() {
        let values = match definition {
            Some(own) => to_labels(own, &column_at(&rows, at, *pg_type)?)?,
            None => column_at(&rows, at, PgType::TEXT)?,
        };
        columns.push((name.as_str(), *pg_type, values));
    }
    join_attributes(&columns, &rows.iter().map(Option::is_some).collect())
}

/// Checks any [`CompositeInput`], and converts it to the form of plans.
pub(super) fn read_composites(
    attributes: &[AttributeDefinition],
    inputs: &StringArray,
) -> Result<ArrayRef, Error> {
    let mut builders: Vec<_> = attributes.iter().map(|own| builder_for(own.pg_type)).collect();
    for input in inputs {
        let Some(input) = input else {
            builders.iter_mut().for_each(ValueBuilder::append_null);
            continue;
        };
        let (texts, style) = split_input(input, attributes)?;
        for (builder, text) in builders.iter_mut().zip(texts) {
            builder.set_style(style);
            append_value(builder, text.as_deref())?;
        }
    }
    let mut columns = Vec::with_capacity(attributes.len());
    for (attribute, mut builder) in attributes.iter().zip(builders) {
        let values = match &attribute.definition {
            Some(own) => to_keys(own, &builder.finish())?,
            None => builder.finish(),
        };
        columns.push(("", attribute.pg_type, values));
    }
    join_attributes(&columns, &inputs.iter().map(|input| input.is_some()).collect())
}

/// Returns a text for each attribute, and the style of these.
fn split_input(
    input: &str,
    attributes: &[AttributeDefinition],
) -> Result<(Vec<Option<String>>, TextStyle), Error> {
    let texts = match CompositeInput::decode(input) {
        Some(CompositeInput::Literal(text, style)) => {
            return Ok((split_row(text, attributes.len())?, style));
        }
        Some(CompositeInput::Binary(bytes)) => {
            read_whole(&bytes, |data| take_attributes(data, attributes))?
        }
        Some(CompositeInput::Value(given)) if given.len() == attributes.len() => {
            given.iter().map(|own| own.text.map(str::to_owned)).collect()
        }
        Some(CompositeInput::Value(_)) | None => split_row(input, attributes.len())?,
    };
    Ok((texts, TextStyle::default()))
}

/// Takes the binary form: the number of attributes, and the type, the length and the bytes of each.
fn take_attributes(
    data: &mut &[u8],
    attributes: &[AttributeDefinition],
) -> Result<Vec<Option<String>>, Error> {
    let count = u32::from_be_bytes(take_bytes(data)?) as usize;
    if count != attributes.len() {
        return Err(Error::of(
            "42804",
            format!("wrong number of columns: {count}, expected {}", attributes.len()),
        ));
    }
    let texts = attributes.iter().map(|AttributeDefinition { name, pg_type, definition }| {
        // The types of users have other OIDs in the database that has written a file.
        let given = u32::from_be_bytes(take_bytes(data)?);
        if given != pg_type.oid && definition.is_none() {
            let [given, wanted] = [PgType::of(given), *pg_type].map(format_type);
            let message = format!("binary data has type {given} instead of {wanted} in \"{name}\"");
            return Err(Error::of("42804", message));
        }
        let bytes = match u32::from_be_bytes(take_bytes(data)?) {
            u32::MAX => return Ok(None),
            length => take_slice(data, length as usize)?,
        };
        let excess = |_| Error::of("22P03", format!("improper binary format in \"{name}\""));
        let value = read_column(*pg_type, &mut std::iter::once(Ok(Some(bytes))), &excess)?;
        Ok(text_at(&TextColumn::new(&value, TextStyle::default()), 0))
    });
    texts.collect()
}

fn build_values(args: &Arguments) -> Result<ArrayRef, Error> {
    let columns = args
        .pg_types()?
        .into_iter()
        .enumerate()
        .map(|(at, pg_type)| Ok(("", pg_type, args.array(at)?)));
    join_attributes(
        &columns.collect::<Result<Vec<_>, Error>>()?,
        &NullBuffer::new_valid(args.rows()),
    )
}

fn decode_rows(values: &StringArray) -> Result<Vec<Option<Vec<AttributeValue<'_>>>>, Error> {
    values
        .iter()
        .map(|value| value.map(|text| decode_attributes(text).ok_or_else(damaged)).transpose())
        .collect()
}

fn column_at(
    rows: &[Option<Vec<AttributeValue<'_>>>],
    at: usize,
    pg_type: PgType,
) -> Result<ArrayRef, Error> {
    let mut builder = builder_for(PgType::of(pg_type.oid));
    for row in rows {
        let attribute = row.as_ref().map(|own| own.get(at).ok_or_else(damaged)).transpose()?;
        append_value(&mut builder, attribute.and_then(|own| own.text))?;
    }
    Ok(builder.finish())
}

fn builder_for(pg_type: PgType) -> ValueBuilder {
    ValueBuilder::of_type(pg_type, catalog().arrow_type(pg_type), TextStyle::default())
}

fn append_value(builder: &mut ValueBuilder, text: Option<&str>) -> Result<(), Error> {
    match text {
        Some(text) => builder.append_text(text)?,
        None => builder.append_null(),
    }
    Ok(())
}

fn text_at(column: &TextColumn, row: usize) -> Option<String> {
    let mut text = Vec::new();
    column
        .write(row, &mut text)
        .then(|| String::from_utf8(text).expect("values are written as UTF-8"))
}

fn damaged() -> Error {
    Error::of("XX001", "a composite value is damaged")
}
