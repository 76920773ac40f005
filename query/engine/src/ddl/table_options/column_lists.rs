//! Parsers for the options whose values list columns.

use hypertide_meta::catalog::{OrderBy, Table};
use hypertide_runtime::Error;
use hypertide_sql::parser;
use sqlparser::{keywords::Keyword, parser::Parser, tokenizer::Token};

use super::given_options::OwnOption;

/// TimescaleDB's kinds of sparse indexes, also with the prefix `compress_`.
const SPARSE_INDEXES: [&str; 5] = ["bloom", "minmax", "min_max", "firstlast", "first_last"];

/// Parses a list of columns such as `a, "B"`.
pub(crate) fn segment_columns(text: &str, table: &Table) -> Result<Vec<String>, Error> {
    let option = OwnOption::SegmentBy;
    let bad = || {
        Error::of("42601", format_args!("unable to parse segmenting option \"{text}\"")).with_hint(
            format_args!("The {option} option must be a set of columns separated by commas."),
        )
    };
    let items = items(text, |parser| parser.parse_identifier().ok()).ok_or_else(bad)?;
    let mut columns = Vec::with_capacity(items.len());
    for column in items.iter().map(parser::fold) {
        check(&column, columns.contains(&column), option, table)?;
        columns.push(column);
    }
    Ok(columns)
}

/// Parses an order such as `a DESC NULLS LAST, b`.
pub(crate) fn order_columns(text: &str, table: &Table) -> Result<Vec<OrderBy>, Error> {
    let option = OwnOption::OrderBy;
    let bad = || {
        Error::of("42601", format_args!("unable to parse ordering option \"{text}\"")).with_hint(
            format_args!("The {option} option must be a set of column names with sort options, separated by commas. It is the same format as an ORDER BY clause."),
        )
    };
    let items = items(text, order_item).ok_or_else(bad)?;
    for (at, by) in items.iter().enumerate() {
        let twice = items.iter().take(at).any(|other| other.column == by.column);
        check(&by.column, twice, option, table)?;
    }
    Ok(items)
}

fn order_item(parser: &mut Parser<'_>) -> Option<OrderBy> {
    let column = parser::fold(&parser.parse_identifier().ok()?);
    let descending = parser.parse_one_of_keywords(&[Keyword::ASC, Keyword::DESC]);
    let descending = descending == Some(Keyword::DESC);
    // As in PostgreSQL, NULL sorts as greater than all other values.
    let nulls_first = match parser.parse_keyword(Keyword::NULLS) {
        false => descending,
        true => parser.parse_one_of_keywords(&[Keyword::FIRST, Keyword::LAST])? == Keyword::FIRST,
    };
    Some(OrderBy { column, descending, nulls_first })
}

/// Parses a list separated by commas; `None` if a part of the text is invalid.
fn items<T>(text: &str, read: fn(&mut Parser<'_>) -> Option<T>) -> Option<Vec<T>> {
    let mut parser = parser::parser(text).ok()?;
    let mut items = Vec::new();
    if parser.peek_token().token == Token::EOF {
        return Some(items);
    }
    loop {
        items.push(read(&mut parser)?);
        if parser.peek_token().token == Token::EOF {
            return Some(items);
        }
        if !parser.consume_token(&Token::Comma) {
            return None;
        }
    }
}

fn check(column: &str, twice: bool, option: OwnOption, table: &Table) -> Result<(), Error> {
    if table.columns.column(column).is_none() {
        return Err(Error::of("42703", format_args!("column \"{column}\" does not exist"))
            .with_hint(format_args!("The {option} option must reference a valid column.")));
    }
    if twice {
        return Err(Error::of("42701", format_args!("duplicate column name \"{column}\""))
            .with_hint(format_args!("The {option} option must reference distinct columns.")));
    }
    Ok(())
}

/// Checks a list such as `bloom(a), minmax(b)`.
pub(crate) fn check_sparse_indexes(text: &str, table: &Table) -> Result<(), Error> {
    let indexes = items(text, sparse_index).ok_or_else(|| {
        Error::of("42601", format_args!("unable to parse sparse index option \"{text}\""))
            .with_hint("Use a list such as 'bloom(a), minmax(b)'.")
    })?;
    indexes
        .iter()
        .flatten()
        .try_for_each(|column| check(column, false, OwnOption::SparseIndex, table))
}

/// Parses one sparse index, and returns its columns.
fn sparse_index(parser: &mut Parser<'_>) -> Option<Vec<String>> {
    let kind = parser::fold(&parser.parse_identifier().ok()?);
    parser.expect_token(&Token::LParen).ok()?;
    let columns = parser.parse_comma_separated(Parser::parse_identifier).ok()?;
    parser.expect_token(&Token::RParen).ok()?;
    let is_known = SPARSE_INDEXES.contains(&kind.strip_prefix("compress_").unwrap_or(&kind));
    is_known.then(|| columns.iter().map(parser::fold).collect())
}
