//! Parses `ALTER TABLE … SET (…)` and `RESET (…)`.

use sqlparser::{
    ast::ObjectName,
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{names::fold, syntax::syntax_error, tokens::unexpected};
use crate::Error;

/// A parsed `ALTER TABLE … SET (…)` or `RESET (…)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOptions {
    /// Name of the table.
    pub table: ObjectName,
    /// True if a missing table is no error.
    pub if_exists: bool,
    /// Options with their values; `None` for RESET and for an option without a value.
    pub options: Vec<(String, Option<String>)>,
    /// True for RESET.
    pub reset: bool,
}

/// Parses the statement. Returns `None` and consumes nothing if it is another form of ALTER TABLE.
pub(super) fn parse_alter(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Option<TableOptions>, Error> {
    let other = || ParserError::ParserError("another form of ALTER".to_owned());
    let head = parser.maybe_parse(|parser| read(parser).ok_or_else(other));
    let head = head.map_err(|error| syntax_error(&error, sql))?;
    let Some(Head { table, if_exists, reset }) = head else { return Ok(None) };
    let options = read_options(parser, sql, reset)?;
    Ok(Some(TableOptions { table, if_exists, options, reset }))
}

struct Head {
    table: ObjectName,
    if_exists: bool,
    reset: bool,
}

/// Parses `ALTER TABLE name SET (`, up to the parenthesis.
fn read(parser: &mut Parser<'_>) -> Option<Head> {
    if !parser.parse_keywords(&[Keyword::ALTER, Keyword::TABLE]) {
        return None;
    }
    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let _only = parser.parse_keyword(Keyword::ONLY);
    let table = parser.parse_object_name(false).ok()?;
    let verb = parser.parse_one_of_keywords(&[Keyword::SET, Keyword::RESET])?;
    let reset = verb == Keyword::RESET;
    parser.consume_token(&Token::LParen).then_some(Head { table, if_exists, reset })
}

fn read_options(
    parser: &mut Parser<'_>,
    sql: &str,
    reset: bool,
) -> Result<Vec<(String, Option<String>)>, Error> {
    let mut options = Vec::new();
    loop {
        let mut name = Vec::new();
        loop {
            let ident = parser.parse_identifier().map_err(|error| syntax_error(&error, sql))?;
            name.push(fold(&ident));
            if !parser.consume_token(&Token::Period) {
                break;
            }
        }
        let given = !reset && parser.consume_token(&Token::Eq);
        let value = if given { Some(read_value(parser, sql)?) } else { None };
        options.push((name.join("."), value));
        if parser.consume_token(&Token::RParen) {
            break;
        }
        if !parser.consume_token(&Token::Comma) {
            return Err(unexpected(parser, sql));
        }
    }
    if parser.peek_token().token == Token::Comma {
        return Err(Error::of("0A000", "incompatible sub-commands in single statement")
            .with_hint("Set options in a separate ALTER TABLE statement."));
    }
    Ok(options)
}

/// Parses a text, a number or a word; a value with a sign or a unit must be a text.
fn read_value(parser: &mut Parser<'_>, sql: &str) -> Result<String, Error> {
    // Some scripts write `INTERVAL '1 day'`.
    let _interval = parser.parse_keyword(Keyword::INTERVAL);
    let token = parser.next_token();
    match token.token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Ok(text),
        Token::DollarQuotedString(text) => Ok(text.value),
        Token::Number(text, _) => Ok(text),
        Token::Word(word) => Ok(word.value),
        _ => {
            parser.prev_token();
            Err(unexpected(parser, sql))
        }
    }
}
