//! Texts as SQL identifiers and literals.

use super::{super::Function, concatenation::TextValues, text_array::TextArray};
use crate::{
    Error,
    quoting::{quote_identifier, quote_literal},
};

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
