//! Enum types: their entries, and the conversion between their labels and their sort keys.
//!
//! Expressions and chunks hold the keys. Parameters, data from clients and the columns of results hold the labels.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, ListArray, StringBuilder},
    compute::cast,
    datatypes::DataType,
};
use hypertide_proto::{ids::TableId, schema::EnumLabel};

use super::TypeEntry;
use crate::{Error, pg_types::pg_type::PgType};

/// Entry of every enum type. Its OIDs and names are those of `anyenum`, and its input function leaves a label as it is.
pub(super) const ENUM: TypeEntry = TypeEntry {
    oid: 3500,
    name: "anyenum",
    title: "anyenum",
    category: 'E',
    preferred: false,
    element: 0,
    array: 2277,
    range_of: 0,
    kind: 'e',
    length: 4,
    input: "textin",
};
/// Entry of every array of enums.
pub(super) const ENUM_ARRAY: TypeEntry = TypeEntry {
    oid: ENUM.array,
    name: "anyarray",
    title: "anyenum[]",
    category: 'A',
    element: ENUM.oid,
    array: 0,
    kind: 'b',
    length: -1,
    input: "array_in",
    ..ENUM
};

/// Entry of every composite type. Their arrays share that of the arrays of enums.
pub(super) const COMPOSITE: TypeEntry = TypeEntry {
    oid: PgType::RECORD.oid,
    name: "record",
    title: "record",
    category: 'C',
    kind: 'c',
    length: -1,
    input: "composite_in",
    ..ENUM
};

/// An enum or a composite type as of one statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnumDefinition {
    /// Id.
    pub id: TableId,
    /// Name in messages.
    pub name: String,
    /// Labels in their order.
    pub labels: Vec<EnumLabel>,
    /// The attributes of a composite type; none for an enum.
    pub attributes: Vec<AttributeDefinition>,
}

/// An attribute of a composite type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeDefinition {
    /// Name.
    pub name: String,
    /// Type.
    pub pg_type: PgType,
    /// The definition of that type or of its elements, if it is a user's.
    pub definition: Option<EnumDefinition>,
}

impl EnumDefinition {
    /// Converts labels, or arrays of them, to sort keys.
    pub fn find_keys(&self, values: &ArrayRef) -> Result<ArrayRef, Error> {
        let keys = self.labels.iter().map(|label| (label.text.as_str(), label.key.as_str()));
        translate(values, &keys.collect(), &|text| self.invalid_label(text))
    }

    /// Returns the error for a text that is no label.
    #[must_use]
    pub fn invalid_label(&self, text: &str) -> Error {
        let name = &self.name;
        Error::of("22P02", format_args!("invalid input value for enum {name}: \"{text}\""))
    }

    /// Converts sort keys, or arrays of them, to labels.
    pub fn find_labels(&self, values: &ArrayRef) -> Result<ArrayRef, Error> {
        let texts = self.labels.iter().map(|label| (label.key.as_str(), label.text.as_str()));
        translate(values, &texts.collect(), &|_| {
            let name = &self.name;
            Error::of(
                "40001",
                format_args!(
                    "a row has a value that enum {name} did not have when the statement began"
                ),
            )
        })
    }

    /// Encodes types as a constant of a plan: texts with a zero byte after each, which no text has.
    pub fn encode_all(types: &[Self]) -> Vec<u8> {
        let mut text = String::new();
        types.iter().for_each(|own| own.encode(&mut text));
        text.into_bytes()
    }

    fn encode(&self, text: &mut String) {
        let Self { id, name, labels, attributes } = self;
        *text += &format!("{}\0{name}\0{}\0{}\0", id.0, labels.len(), attributes.len());
        text.extend(labels.iter().flat_map(|label| [label.text.as_str(), "\0", &label.key, "\0"]));
        for AttributeDefinition { name, pg_type, definition } in attributes {
            *text += &format!("{name}\0{}\0{}\0", pg_type.oid, pg_type.modifier);
            definition.iter().for_each(|own| own.encode(text));
        }
    }

    /// Decodes the result of [`Self::encode_all`].
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let mut fields =
            str::from_utf8(bytes).ok()?.split_terminator('\0').map(str::to_owned).peekable();
        std::iter::from_fn(|| fields.peek().is_some().then(|| Self::decode(&mut fields))).collect()
    }

    fn decode(fields: &mut dyn Iterator<Item = String>) -> Option<Self> {
        let id = TableId(fields.next()?.parse().ok()?);
        let name = fields.next()?;
        let labels = 0..fields.next()?.parse::<usize>().ok()?;
        let attributes = 0..fields.next()?.parse::<usize>().ok()?;
        let labels = labels
            .map(|_| Some(EnumLabel { text: fields.next()?, key: fields.next()? }))
            .collect::<Option<_>>()?;
        let attributes = attributes.map(|_| {
            let name = fields.next()?;
            let pg_type = PgType {
                oid: fields.next()?.parse().ok()?,
                modifier: fields.next()?.parse().ok()?,
            };
            let definition = match pg_type.enum_id() {
                Some(_) => Some(Self::decode(fields)?),
                None => None,
            };
            Some(AttributeDefinition { name, pg_type, definition })
        });
        Some(Self { id, name, labels, attributes: attributes.collect::<Option<_>>()? })
    }
}

/// Converts the elements of arrays, without those that no row has.
pub fn map_elements(
    lists: &ListArray,
    convert: impl FnOnce(&ArrayRef) -> Result<ArrayRef, Error>,
) -> Result<ArrayRef, Error> {
    let rows = arrow::array::UInt32Array::from_iter_values(0..lists.len() as u32);
    let dense = arrow::compute::take(lists, &rows, None)?;
    let (field, offsets, elements, nulls) = dense.as_list::<i32>().clone().into_parts();
    Ok(Arc::new(ListArray::try_new(field, offsets, convert(&elements)?, nulls)?))
}

fn translate(
    values: &ArrayRef,
    pairs: &HashMap<&str, &str>,
    missing: &dyn Fn(&str) -> Error,
) -> Result<ArrayRef, Error> {
    if let Some(lists) = values.as_list_opt() {
        return map_elements(lists, |elements| translate(elements, pairs, missing));
    }
    let mut results = StringBuilder::with_capacity(values.len(), 0);
    for text in cast(values, &DataType::Utf8)?.as_string::<i32>() {
        results.append_option(
            text.map(|text| pairs.get(text).ok_or_else(|| missing(text))).transpose()?,
        );
    }
    Ok(Arc::new(results.finish()))
}
