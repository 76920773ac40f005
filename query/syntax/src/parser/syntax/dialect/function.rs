//! Functions with a syntax of their own.

use sqlparser::{
    ast::{
        Expr, ExtractSyntax, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments,
        Ident, ObjectName, TrimWhereField,
    },
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Span, Token, Word},
};

use super::{PATTERN, prefix::call};

/// Parses a call after its first word. Returns `None` if it has the usual syntax, or if it is a name.
pub(super) fn parse(
    parser: &mut Parser<'_>,
    word: &Word,
    span: Span,
) -> Result<Option<Expr>, ParserError> {
    let name = || word.to_ident(span);
    let is_call = parser.peek_token_ref().token == Token::LParen;
    let expr = match word.keyword {
        Keyword::CURRENT_SCHEMA if !is_call => Expr::Identifier(name()),
        Keyword::COLLATION if parser.parse_keyword(Keyword::FOR) => {
            let name = Ident::with_span(span, "pg_collation_for");
            parser.parse_function(ObjectName::from(vec![name]))?
        }
        Keyword::GROUPING if parser.parse_keyword(Keyword::SETS) => parse_grouping_sets(parser)?,
        Keyword::EXISTS if is_call => parser.parse_exists_expr(false)?,
        Keyword::EXTRACT if is_call => parse_extract(parser)?,
        Keyword::OVERLAY if is_call => parse_overlay(parser, name())?,
        Keyword::POSITION if is_call => parse_position(parser)?,
        Keyword::SUBSTRING if is_call => parse_substring(parser, name())?,
        Keyword::TRIM if is_call => parse_trim(parser)?,
        _ => return Ok(None),
    };
    Ok(Some(expr))
}

/// Parses `(field FROM time)`.
fn parse_extract(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let field = parser.parse_date_time_field()?;
    parser.expect_keyword_is(Keyword::FROM)?;
    let expr = Box::new(parser.parse_expr()?);
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Extract { field, expr, syntax: ExtractSyntax::From })
}

/// Parses the rest of a call like `f(a, b)` after its first argument.
fn parse_plain_call(
    parser: &mut Parser<'_>,
    name: Ident,
    first: Option<Expr>,
) -> Result<Expr, ParserError> {
    let mut arguments = Vec::from_iter(first);
    while parser.consume_token(&Token::Comma) {
        arguments.push(parser.parse_expr()?);
    }
    parser.expect_token(&Token::RParen)?;
    let argument = |expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr));
    let args = arguments.into_iter().map(argument).collect();
    let list = FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() };
    Ok(call(name, FunctionArguments::List(list)))
}

/// Parses `(text PLACING text FROM start [FOR length])`.
fn parse_overlay(parser: &mut Parser<'_>, name: Ident) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let expr = parser.parse_expr()?;
    if !parser.parse_keyword(Keyword::PLACING) {
        return parse_plain_call(parser, name, Some(expr));
    }
    let overlay_what = Box::new(parser.parse_expr()?);
    parser.expect_keyword_is(Keyword::FROM)?;
    let overlay_from = Box::new(parser.parse_expr()?);
    let overlay_for = parse_after(parser, Keyword::FOR)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Overlay { expr: Box::new(expr), overlay_what, overlay_from, overlay_for })
}

/// Parses an expression after a keyword, if this is the next word.
fn parse_after(
    parser: &mut Parser<'_>,
    keyword: Keyword,
) -> Result<Option<Box<Expr>>, ParserError> {
    let is_given = parser.parse_keyword(keyword);
    is_given.then(|| parser.parse_expr().map(Box::new)).transpose()
}

/// Parses `(text IN text)`.
fn parse_position(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let expr = Box::new(parser.parse_subexpr(PATTERN)?);
    parser.expect_keyword_is(Keyword::IN)?;
    let text = Box::new(parser.parse_expr()?);
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Position { expr, r#in: text })
}

/// Parses `(text FROM start [FOR length])`, also with its clauses the other way round, `(text SIMILAR pattern ESCAPE
/// character)` and `(text, start, length)`.
fn parse_substring(parser: &mut Parser<'_>, name: Ident) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    if parser.peek_token_ref().token == Token::RParen {
        return parse_plain_call(parser, name, None);
    }
    let expr = parser.parse_subexpr(PATTERN)?;
    if matches!(parser.peek_token_ref().token, Token::Comma | Token::RParen) {
        return parse_plain_call(parser, name, Some(expr));
    }
    let (substring_from, substring_for) = match parser.parse_keyword(Keyword::SIMILAR) {
        true => {
            let pattern = Box::new(parser.parse_subexpr(PATTERN)?);
            (Some(pattern), parse_after(parser, Keyword::ESCAPE)?)
        }
        false => {
            let length = parse_after(parser, Keyword::FOR)?;
            let start = parse_after(parser, Keyword::FROM)?;
            (start, if length.is_some() { length } else { parse_after(parser, Keyword::FOR)? })
        }
    };
    parser.expect_token(&Token::RParen)?;
    let expr = Box::new(expr);
    Ok(Expr::Substring { expr, substring_from, substring_for, special: false, shorthand: false })
}

/// Parses `([BOTH | LEADING | TRAILING] [characters] [FROM] text)` and `(… text, characters)`.
fn parse_trim(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let sides = [Keyword::BOTH, Keyword::LEADING, Keyword::TRAILING];
    let trim_where = parser.parse_one_of_keywords(&sides).map(|side| match side {
        Keyword::LEADING => TrimWhereField::Leading,
        Keyword::TRAILING => TrimWhereField::Trailing,
        _ => TrimWhereField::Both,
    });
    let mut trim_what = None;
    if !parser.parse_keyword(Keyword::FROM) {
        let first = parser.parse_expr()?;
        match parser.parse_keyword(Keyword::FROM) {
            true => trim_what = Some(Box::new(first)),
            false => return finish_trim(parser, trim_where, trim_what, first),
        }
    }
    let text = parser.parse_expr()?;
    finish_trim(parser, trim_where, trim_what, text)
}

fn finish_trim(
    parser: &mut Parser<'_>,
    trim_where: Option<TrimWhereField>,
    trim_what: Option<Box<Expr>>,
    text: Expr,
) -> Result<Expr, ParserError> {
    let has_more = parser.consume_token(&Token::Comma);
    let trim_characters =
        has_more.then(|| parser.parse_comma_separated(Parser::parse_expr)).transpose()?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim { expr: Box::new(text), trim_where, trim_what, trim_characters })
}

/// Parses GROUPING SETS inside of another one.
fn parse_grouping_sets(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let sets = parser.parse_comma_separated(|parser| {
        if parser.consume_tokens(&[Token::LParen, Token::RParen]) {
            return Ok(Vec::new());
        }
        Ok(match parser.parse_expr()? {
            Expr::Tuple(keys) => keys,
            Expr::Nested(key) => vec![*key],
            key => vec![key],
        })
    })?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::GroupingSets(sets))
}
