//! Texts as SQL identifiers and literals.

use std::borrow::Cow;

use super::{super::Function, concatenation::TextValues, text_array::TextArray};
use crate::Error;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("quote_ident", |args| args.unary(|text| Ok(quote_identifier(text)))),
    Function::new("quote_literal", |args| args.unary(|text| Ok(quote_literal(text)))),
    Function::new("quote_nullable", |args| {
        args.unary(|text: Option<&str>| Ok(text.map_or_else(|| "NULL".to_owned(), quote_literal)))
    })
    .takes_null(),
    Function::new("quote_literal_anyelement", |args| {
        let values = TextValues::new(args)?;
        args.each_row(&mut |row| Ok(values.cast(row, 0)?.map(|text| quote_literal(&text))))
    })
    .typed()
    .zoned(),
    Function::new("quote_nullable_anyelement", |args| {
        let values = TextValues::new(args)?;
        args.each_row(&mut |row| {
            let text = values.cast(row, 0)?;
            Ok(text.map_or_else(|| "NULL".to_owned(), |text| quote_literal(&text)))
        })
    })
    .takes_null()
    .typed()
    .zoned(),
    Function::new("parse_ident", |args| args.binary(parse_identifier)),
];

/// Words that cannot be identifiers everywhere, in alphabetical order.
#[rustfmt::skip]
const KEYWORDS: &[&str] = &[
    "all", "analyse", "analyze", "and", "any", "array", "as", "asc", "asymmetric", "authorization", "between",
    "bigint", "binary", "bit", "boolean", "both", "case", "cast", "char", "character", "check", "coalesce", "collate",
    "collation", "column", "concurrently", "constraint", "create", "cross", "current_catalog", "current_date",
    "current_role", "current_schema", "current_time", "current_timestamp", "current_user", "dec", "decimal", "default",
    "deferrable", "desc", "distinct", "do", "else", "end", "except", "exists", "extract", "false", "fetch", "float",
    "for", "foreign", "freeze", "from", "full", "grant", "greatest", "group", "grouping", "having", "ilike", "in",
    "initially", "inner", "inout", "int", "integer", "intersect", "interval", "into", "is", "isnull", "join", "lateral",
    "leading", "least", "left", "like", "limit", "localtime", "localtimestamp", "national", "natural", "nchar", "none",
    "normalize", "not", "notnull", "null", "nullif", "numeric", "offset", "on", "only", "or", "order", "out", "outer",
    "overlaps", "overlay", "placing", "position", "precision", "primary", "real", "references", "returning", "right",
    "row", "select", "session_user", "setof", "similar", "smallint", "some", "substring", "symmetric", "table",
    "tablesample", "then", "time", "timestamp", "to", "trailing", "treat", "trim", "true", "union", "unique", "user",
    "using", "values", "varchar", "variadic", "verbose", "when", "where", "window", "with", "xmlattributes",
    "xmlconcat", "xmlelement", "xmlexists", "xmlforest", "xmlnamespaces", "xmlparse", "xmlpi", "xmlroot",
    "xmlserialize", "xmltable",
];

/// Returns a text as identifier, in quotes if it needs them.
#[must_use]
pub fn quote_identifier(text: &str) -> Cow<'_, str> {
    let starts_well = text.starts_with(|one: char| one.is_ascii_lowercase() || one == '_');
    let plain = |one: u8| one.is_ascii_lowercase() || one.is_ascii_digit() || one == b'_';
    if starts_well && text.bytes().all(plain) && KEYWORDS.binary_search(&text).is_err() {
        return text.into();
    }
    format!("\"{}\"", text.replace('"', "\"\"")).into()
}

/// Returns a text as literal.
#[must_use]
pub fn quote_literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    match quoted.contains('\\') {
        true => format!("E'{}'", quoted.replace('\\', "\\\\")),
        false => format!("'{quoted}'"),
    }
}

/// Divides a qualified identifier into its parts. Unless `strict` is set, anything may follow it.
fn parse_identifier(text: &str, strict: bool) -> Result<TextArray<'static>, Error> {
    let invalid = || {
        let message = format_args!("string is not a valid identifier: \"{text}\"");
        Error::of("22023", message)
    };
    let mut parts = Vec::new();
    let mut rest = skip_blanks(text);
    loop {
        let (part, behind) = match rest.strip_prefix('"') {
            Some(quoted) => {
                let (part, behind) = unquote(quoted)
                    .ok_or_else(|| invalid().with_detail("String has unclosed double quotes."))?;
                if part.is_empty() {
                    return Err(invalid().with_detail("Quoted identifier must not be empty."));
                }
                (part, behind)
            }
            None => {
                let end = rest.find(|one| !continues_identifier(one)).unwrap_or(rest.len());
                let (part, behind) = rest.split_at(end);
                if !part.starts_with(starts_identifier) {
                    return Err(match (rest.starts_with('.'), parts.is_empty()) {
                        (true, _) => invalid().with_detail("No valid identifier before \".\"."),
                        (false, false) => invalid().with_detail("No valid identifier after \".\"."),
                        (false, true) => invalid(),
                    });
                }
                (part.to_ascii_lowercase(), behind)
            }
        };
        parts.push(Some(part.into()));
        let behind = skip_blanks(behind);
        match behind.strip_prefix('.') {
            Some(next) => rest = skip_blanks(next),
            None if strict && !behind.is_empty() => return Err(invalid()),
            None => return Ok(TextArray(parts)),
        }
    }
}

/// Reads a quoted identifier behind its first quote. Returns it with the rest of the text.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    let mut rest = text;
    loop {
        let (part, behind) = rest.split_once('"')?;
        name.push_str(part);
        match behind.strip_prefix('"') {
            Some(next) => {
                name.push('"');
                rest = next;
            }
            None => return Some((name, behind)),
        }
    }
}

fn skip_blanks(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\n', '\r', '\u{c}'])
}

const fn starts_identifier(character: char) -> bool {
    character.is_ascii_alphabetic() || character == '_' || !character.is_ascii()
}

const fn continues_identifier(character: char) -> bool {
    starts_identifier(character) || character.is_ascii_digit() || character == '$'
}
