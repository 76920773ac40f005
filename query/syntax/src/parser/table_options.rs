//! Parses `ALTER TABLE … SET (…)` and `RESET (…)`, and the same options in CREATE TABLE.

use sqlparser::{
    ast::{CreateTable, CreateTableOptions, Expr, Ident, ObjectName, SqlOption, Value},
    keywords::Keyword,
    parser::Parser,
    tokenizer::Token,
};

use super::{
    definition::alter_table::{AlterTable, TableAction},
    names::fold,
    syntax::syntax_error,
    tokens::{is_word, unexpected},
};
use crate::Error;

/// Name of the option that stands for a TABLESPACE clause.
pub const TABLESPACE_OPTION: &str = "TABLESPACE";

/// See [`split_key_option`].
const KEY_PREFIX: &str = "KEY ";

/// The name of an option with its prefix, and its value if it has one.
pub type NamedOption = (String, Option<String>);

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

/// `SET (…)`, `RESET (…)` or SET TABLESPACE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionChange {
    /// The options.
    pub options: Vec<NamedOption>,
    /// True for RESET.
    pub reset: bool,
}

/// Returns the options of an ALTER TABLE that has no other action.
pub(super) fn of_alter(alter: &AlterTable) -> Option<TableOptions> {
    let [TableAction::Options(change)] = alter.actions.as_slice() else { return None };
    let OptionChange { options, reset } = change.clone();
    Some(TableOptions { table: alter.name.clone(), if_exists: alter.if_exists, options, reset })
}

/// Parses a change of options; `None` if something else comes next.
pub(super) fn read_option_change(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Option<OptionChange>, Error> {
    if read_words(parser, &["set", "tablespace"]) {
        return Ok(Some(OptionChange {
            options: vec![read_tablespace(parser, sql)?],
            reset: false,
        }));
    }
    if parser.peek_nth_token_ref(1).token != Token::LParen {
        return Ok(None);
    }
    let Some(verb) = parser.parse_one_of_keywords(&[Keyword::SET, Keyword::RESET]) else {
        return Ok(None);
    };
    let reset = verb == Keyword::RESET;
    parser.advance_token();
    Ok(Some(OptionChange { options: read_list(parser, sql, reset)?, reset }))
}

/// Parses the clauses on the storage of a key.
pub(super) fn read_key_options(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Vec<NamedOption>, Error> {
    let mut options = read_storage_clause(parser, sql, false)?.unwrap_or_default();
    // USING INDEX before it was removed.
    if read_words(parser, &["tablespace"]) {
        options.push(read_tablespace(parser, sql)?);
    }
    Ok(options)
}

/// Splits the name of an option of CREATE TABLE that belongs to a key: its number in the order of the text, and the parameter.
#[must_use]
pub fn split_key_option(name: &str) -> Option<(usize, &str)> {
    let (number, name) = name.strip_prefix(KEY_PREFIX)?.split_once('.')?;
    Some((number.parse().ok()?, name))
}

/// Parses a list of options after its opening parenthesis, which no other command may follow.
pub(super) fn read_options(
    parser: &mut Parser<'_>,
    sql: &str,
    reset: bool,
) -> Result<Vec<NamedOption>, Error> {
    let options = read_list(parser, sql, reset)?;
    if parser.peek_token().token == Token::Comma {
        return Err(Error::of("0A000", "incompatible sub-commands in single statement")
            .with_hint("Set options in a separate ALTER TABLE statement."));
    }
    Ok(options)
}

fn read_list(parser: &mut Parser<'_>, sql: &str, reset: bool) -> Result<Vec<NamedOption>, Error> {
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
    Ok(options)
}

/// Parses a text, a number or a word; a value with a unit must be a text.
fn read_value(parser: &mut Parser<'_>, sql: &str) -> Result<String, Error> {
    // Some scripts write `INTERVAL '1 day'`.
    let _interval = parser.parse_keyword(Keyword::INTERVAL);
    let is_negative = parser.consume_token(&Token::Minus);
    let token = parser.next_token();
    match token.token {
        Token::Number(text, _) if is_negative => Ok(format!("-{text}")),
        _ if is_negative => {
            parser.prev_token();
            Err(unexpected(parser, sql))
        }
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

/// Takes the clauses on storage out of a CREATE TABLE, since sqlparser knows only some of their forms. Returns a parser
/// for the rest, and the options. Other statements stay as they are.
pub(super) fn take_storage_clauses<'a>(
    mut parser: Parser<'a>,
    sql: &str,
) -> Result<(Parser<'a>, Vec<NamedOption>), Error> {
    let is_at = |at, word| is_word(&parser.peek_nth_token_ref(at).token, word);
    let mut options = Vec::new();
    if !(is_at(0, "create") && (is_at(1, "table") || is_at(2, "table"))) {
        return Ok((parser, options));
    }
    let mut kept = Vec::new();
    let mut depth = 0_i64;
    let mut keys = 0_usize;
    let mut has_columns = false;
    let mut in_query = false;
    while parser.peek_token_ref().token != Token::EOF {
        let follows_columns = has_columns && depth == 0;
        // At depth 1, the clauses are those of a key.
        if !in_query
            && depth <= 1
            && let Some(more) = read_storage_clause(&mut parser, sql, follows_columns)?
        {
            options.extend(more.into_iter().map(|(name, value)| match keys.checked_sub(1) {
                Some(key) if depth == 1 => (format!("{KEY_PREFIX}{key}.{name}"), value),
                _ => (name, value),
            }));
            continue;
        }
        let token = parser.next_token();
        keys += usize::from(is_word(&token.token, "primary") || is_word(&token.token, "unique"));
        depth += i64::from(token.token == Token::LParen) - i64::from(token.token == Token::RParen);
        has_columns |= depth > 0;
        in_query |= depth == 0 && is_word(&token.token, "as");
        kept.push(token);
    }
    Ok((parser.with_tokens_with_locations(kept), options))
}

/// Parses a clause on storage; `None` if something else comes next.
fn read_storage_clause(
    parser: &mut Parser<'_>,
    sql: &str,
    follows_columns: bool,
) -> Result<Option<Vec<NamedOption>>, Error> {
    if parser.peek_nth_token_ref(1).token == Token::LParen && read_words(parser, &["with"]) {
        parser.advance_token();
        return read_list(parser, sql, false).map(Some);
    }
    if read_words(parser, &["using", "index", "tablespace"])
        || (follows_columns && read_words(parser, &["tablespace"]))
    {
        return Ok(Some(vec![read_tablespace(parser, sql)?]));
    }
    let is_default = follows_columns
        && (read_words(parser, &["without", "oids"]) || read_words(parser, &["using", "heap"]));
    Ok(is_default.then(Vec::new))
}

fn read_tablespace(parser: &mut Parser<'_>, sql: &str) -> Result<NamedOption, Error> {
    let name = parser.parse_identifier().map_err(|error| syntax_error(&error, sql))?;
    Ok((TABLESPACE_OPTION.to_owned(), Some(fold(&name))))
}

/// Consumes these words and returns true, if all of them come next.
fn read_words(parser: &mut Parser<'_>, words: &[&str]) -> bool {
    let is_next = |(at, word): (usize, &&str)| is_word(&parser.peek_nth_token_ref(at).token, word);
    let found = words.iter().enumerate().all(is_next);
    if found {
        words.iter().for_each(|_| parser.advance_token());
    }
    found
}

/// Puts the options of [`take_storage_clauses`] into the statement, unless it has some in the syntax of another database.
pub(super) fn store_options(create: &mut CreateTable, options: Vec<NamedOption>) {
    let stored = options.into_iter().map(|(name, value)| match value {
        Some(text) => SqlOption::KeyValue {
            key: Ident::new(name).into(),
            value: Expr::value(Value::SingleQuotedString(text)),
        },
        None => SqlOption::Ident(Ident::new(name).into()),
    });
    if create.table_options == CreateTableOptions::None {
        create.table_options = CreateTableOptions::With(stored.collect());
    }
}

/// Returns the options of a CREATE TABLE.
#[must_use]
pub fn options_of(create: &CreateTable) -> Vec<NamedOption> {
    let named = |option: &SqlOption| match option {
        SqlOption::KeyValue { key, value: Expr::Value(value) } => {
            (key.to_string(), value.value.clone().into_string())
        }
        other => (other.to_string(), None),
    };
    match &create.table_options {
        CreateTableOptions::None => Vec::new(),
        CreateTableOptions::With(options)
        | CreateTableOptions::Options(options)
        | CreateTableOptions::Plain(options)
        | CreateTableOptions::TableProperties(options) => options.iter().map(named).collect(),
    }
}
