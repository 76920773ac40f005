//! Conversions between arrays and text with delimiters.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, ListBuilder, StringBuilder},
    datatypes::{DataType, Field},
};

use super::element::{element_type, list_of, positions};
use crate::{
    Error,
    functions::growth::Growth,
    functions::{Arguments, Function},
    pg_types::text_output::TextColumn,
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("array_to_text", |args| joined(args, false)).zoned().typed().takes_null(),
    Function::new("array_to_text_null", |args| joined(args, true)).zoned().typed().takes_null(),
    Function::new("text_to_array", |args| split(args, false)).takes_null(),
    Function::new("text_to_array_null", |args| split(args, true)).takes_null(),
    // Functions that return rows return them as an array.
    Function::new("text_to_table", |args| split(args, false)).takes_null(),
    Function::new("text_to_table_null", |args| split(args, true)).takes_null(),
];

/// Joins the elements of an array. NULLs are left out, unless the third argument replaces them.
fn joined(args: &Arguments, replaces_null: bool) -> Result<ArrayRef, Error> {
    let arrays = args.array(0)?;
    let lists = list_of(&arrays)?;
    let delimiters = args.reader::<Option<&str>>(1)?;
    let replacements = replaces_null.then(|| args.reader::<Option<&str>>(2)).transpose()?;
    let style = args.text_style(2 + usize::from(replaces_null))?;
    let elements = TextColumn::of_type(lists.values(), element_type(args, 0)?, style);
    let growth = Growth::default();
    args.each_row(&mut |row| {
        let Some(delimiter) = delimiters.value(row).filter(|_| lists.is_valid(row)) else {
            return Ok(None);
        };
        let replacement = replacements.as_ref().and_then(|texts| texts.value(row));
        let (mut out, mut first) = (Vec::new(), true);
        for at in positions(lists, row) {
            growth.add(delimiter.len() + replacement.map_or(0, str::len))?;
            let before = out.len();
            if !first {
                out.extend_from_slice(delimiter.as_bytes());
            }
            match elements.write(at, &mut out) {
                true => first = false,
                false if replacement.is_none() => out.truncate(before),
                false => {
                    out.extend_from_slice(replacement.unwrap_or_default().as_bytes());
                    first = false;
                }
            }
        }
        String::from_utf8(out).map(Some).map_err(|error| Error::of("22021", error))
    })
}

/// Splits a text at a delimiter, or into characters if that is NULL. Parts that equal the third argument become NULL.
fn split(args: &Arguments, finds_null: bool) -> Result<ArrayRef, Error> {
    let (texts, delimiters) = (args.reader::<Option<&str>>(0)?, args.reader::<Option<&str>>(1)?);
    let nulls = finds_null.then(|| args.reader::<Option<&str>>(2)).transpose()?;
    let field = Field::new_list_field(DataType::Utf8, true);
    let mut result = ListBuilder::new(StringBuilder::new()).with_field(Arc::new(field));
    for row in 0..args.rows() {
        let Some(text) = texts.value(row) else {
            result.append(false);
            continue;
        };
        let null = nulls.as_ref().and_then(|nulls| nulls.value(row));
        let mut push = |part: &str| {
            result.values().append_option(Some(part).filter(|part| null != Some(*part)));
        };
        match delimiters.value(row) {
            _ if text.is_empty() => {}
            None => text.split_inclusive(|_| true).for_each(&mut push),
            Some("") => push(text),
            Some(delimiter) => text.split(delimiter).for_each(&mut push),
        }
        result.append(true);
    }
    Ok(Arc::new(result.finish()))
}
