//! Names of tables and columns.

use sqlparser::{
    ast::{Ident, ObjectName, ObjectNamePart},
    tokenizer::Token,
};

use super::syntax::parser;
use crate::Error;

/// Returns a name as the catalog stores it: in lower case unless it is quoted.
pub fn fold(ident: &Ident) -> String {
    match ident.quote_style {
        Some(_) => ident.value.clone(),
        None => ident.value.to_ascii_lowercase(),
    }
}

/// Splits the name of a table into its schema, if there is one, and its own name.
pub fn table_name(name: &ObjectName) -> Result<(Option<String>, String), Error> {
    let mut parts = Vec::with_capacity(name.0.len());
    for part in &name.0 {
        match part {
            ObjectNamePart::Identifier(ident) => parts.push(fold(ident)),
            ObjectNamePart::Function(_) => {
                return Err(Error::of("42601", format_args!("invalid name: {name}")));
            }
        }
    }
    match parts.len() {
        1 | 2 => {
            let table = parts.pop().unwrap_or_default();
            Ok((parts.pop(), table))
        }
        // The first part is the database, which only the session can check.
        3 => {
            let table = parts.pop().unwrap_or_default();
            Ok((parts.pop(), table))
        }
        _ => Err(Error::of(
            "42601",
            format_args!("improper qualified name (too many dotted names): {name}"),
        )),
    }
}

/// Splits a text such as `public.conditions` or `"Odd name"` into schema and name, like a cast to `regclass`.
pub fn regclass(text: &str) -> Result<(Option<String>, String), Error> {
    table_name(&parse_name(text)?)
}

/// Parses a text that consists of a name.
pub fn parse_name(text: &str) -> Result<ObjectName, Error> {
    let bad = || Error::of("42602", format_args!("invalid name syntax: \"{text}\""));
    let mut parser = parser(text).map_err(|_| bad())?;
    let name = parser.parse_object_name(false).map_err(|_| bad())?;
    if parser.peek_token().token != Token::EOF {
        return Err(bad());
    }
    Ok(name)
}
