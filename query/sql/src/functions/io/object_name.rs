//! Names of types and functions, and the OIDs that stand for them in values of `regtype` and `regproc`.

use std::fmt::Display;

use sqlparser::{dialect::PostgreSqlDialect, parser::Parser, tokenizer::Token};

use crate::{
    Error,
    functions::Function,
    pg_types::{
        catalog::{catalog, format_type},
        pg_type::{Oid, PgType},
        text_input::parse_oid,
        type_names::named_type,
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("regtypein", |args| args.unary(|text: &str| read_oid_or(text, find_type))),
    Function::new("regprocin", |args| args.unary(|text: &str| read_oid_or(text, find_procedure))),
    Function::new("to_regtype", |args| args.unary(|text: &str| existing(find_type(text)))),
    Function::new("to_regproc", |args| args.unary(|text: &str| existing(find_procedure(text)))),
    Function::new("format_type", |args| {
        let (oids, modifiers) = (args.reader::<Option<Oid>>(0)?, args.reader::<Option<i32>>(1)?);
        args.each_row(&mut |row| {
            Ok(oids.value(row).map(|oid| type_title(oid, modifiers.value(row))))
        })
    })
    .takes_null(),
];

/// Reads an OID, `-` for none, or a name that `find` knows.
fn read_oid_or(text: &str, find: fn(&str) -> Result<Oid, Error>) -> Result<Oid, Error> {
    match text {
        "-" => Ok(0),
        _ if text.starts_with(|first: char| first.is_ascii_digit()) => parse_oid(text),
        _ => find(text),
    }
}

/// Returns NULL for an object that does not exist or is not the only one; other errors remain.
fn existing(found: Result<Oid, Error>) -> Result<Option<Oid>, Error> {
    match found {
        Err(error) if matches!(error.state.0, "42704" | "42883" | "42725") => Ok(None),
        found => found.map(Some),
    }
}

/// Finds a type by any of its names, such as `int4` or `character varying(20)`.
pub fn find_type(text: &str) -> Result<Oid, Error> {
    Ok(named_type(&parse_type_name(text)?)?.oid)
}

/// Parses the text of a `regtype`.
pub fn parse_type_name(text: &str) -> Result<sqlparser::ast::DataType, Error> {
    let invalid = format!("invalid type name \"{text}\"");
    let syntax = |message: &dyn Display| {
        let context = Some(invalid.clone());
        Error { context, ..Error::of("42601", message) }
    };
    let mut parser = Parser::new(&PostgreSqlDialect {})
        .try_with_sql(text)
        .map_err(|error| syntax(&Error::syntax(&error, text)))?;
    if parser.peek_token().token == Token::EOF {
        return Err(Error::of("42601", invalid));
    }
    let sql_type =
        parser.parse_data_type().map_err(|error| syntax(&Error::syntax(&error, text)))?;
    match parser.peek_token().token {
        Token::EOF => Ok(sql_type),
        other => Err(syntax(&format_args!("syntax error at or near \"{other}\""))),
    }
}

/// Finds a function by its name, which no other function may have.
fn find_procedure(text: &str) -> Result<Oid, Error> {
    let name = text.trim().to_lowercase();
    match catalog().procedures(name.strip_prefix("pg_catalog.").unwrap_or(&name)) {
        [only] => Ok(only.oid),
        [] => Err(Error::of("42883", format_args!("function \"{text}\" does not exist"))),
        _ => Err(Error::of("42725", format_args!("more than one function named \"{text}\""))),
    }
}

/// Returns the name of a type. Without a modifier it is that of the type alone.
#[must_use]
pub fn type_title(oid: Oid, modifier: Option<i32>) -> String {
    let pg_type = PgType::of(oid);
    let element = catalog().element_of(pg_type);
    match (modifier, element.unwrap_or(pg_type)) {
        _ if oid == 0 => "-".to_owned(),
        // `character` would mean one character where a modifier is given.
        (Some(..0), PgType::BPCHAR) if element.is_some() => "bpchar[]".to_owned(),
        (Some(..0), PgType::BPCHAR) => "bpchar".to_owned(),
        (modifier, _) => format_type(pg_type.with_modifier(modifier.unwrap_or(-1))),
    }
}
