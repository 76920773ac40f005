//! DECLARE, FETCH, MOVE and CLOSE.

use std::sync::Arc;

use sqlparser::{ast, parser::Parser, tokenizer::Token};

use super::{
    Statement,
    row_change::{first_change, query_or_change},
};
use crate::{
    Error,
    parser::{
        call_places::CallPlaces,
        definition::select_into,
        fold,
        locking_clause::first_lock,
        syntax::{is_name, syntax_error},
        tokens::{expect, is_word, unexpected, word},
    },
};

const INVALID_CURSOR_DEFINITION: &str = "42P11";

/// A statement about a cursor.
#[derive(Clone, Debug)]
pub enum CursorStatement {
    /// DECLARE, with a [`Statement::Query`], or a [`Statement::Change`] that only locks rows.
    Declare(String, CursorOptions, Arc<Statement>),
    /// FETCH.
    Fetch(String, FetchDirection),
    /// MOVE.
    Move(String, FetchDirection),
    /// CLOSE of one cursor.
    Close(String),
    /// CLOSE ALL.
    CloseAll,
}

/// The options of DECLARE.
#[derive(Clone, Copy, Debug, Default)]
pub struct CursorOptions {
    /// True for BINARY.
    pub is_binary: bool,
    /// True for SCROLL, false for NO SCROLL.
    pub scrolls: Option<bool>,
    /// True for WITH HOLD.
    pub is_holdable: bool,
}

/// The rows that FETCH or MOVE visits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchDirection {
    /// So many following rows, or preceding ones if negative. Zero is the current row.
    Count(i64),
    /// The row with this number, counted from the end if negative.
    Absolute(i64),
    /// The row at this distance from the current one.
    Relative(i64),
}

impl FetchDirection {
    /// The count that stands for ALL.
    pub const ALL: i64 = i64::MAX;
}

/// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
pub(super) fn parse(
    parser: &mut Parser<'_>,
    sql: &str,
    places: CallPlaces,
) -> Result<Option<CursorStatement>, Error> {
    let next = &parser.peek_token_ref().token;
    let verbs = ["declare", "close", "fetch", "move"];
    let Some(verb) = verbs.into_iter().find(|verb| is_word(next, verb)) else {
        return Ok(None);
    };
    parser.advance_token();
    Ok(Some(match verb {
        "declare" => parse_declare(parser, sql, places)?,
        "close" if word(parser, "all") => CursorStatement::CloseAll,
        "close" => CursorStatement::Close(parse_name(parser, sql)?),
        _ => {
            let direction = parse_direction(parser, sql)?;
            if !word(parser, "from") {
                word(parser, "in");
            }
            let statement =
                if verb == "fetch" { CursorStatement::Fetch } else { CursorStatement::Move };
            statement(parse_name(parser, sql)?, direction)
        }
    }))
}

fn parse_declare(
    parser: &mut Parser<'_>,
    sql: &str,
    places: CallPlaces,
) -> Result<CursorStatement, Error> {
    let name = parse_name(parser, sql)?;
    let options = parse_options(parser, sql)?;
    expect(parser, "for", sql)?;
    let mut query = parser.parse_query().map_err(|error| syntax_error(&error, sql))?;
    if select_into(&mut query)?.is_some() {
        return Err(Error::of("42601", "SELECT ... INTO is not allowed here"));
    }
    let tree = Box::new(ast::Statement::Query(query));
    if first_change(&tree).is_some() {
        return Err(Error::of(
            "0A000",
            "DECLARE CURSOR must not contain data-modifying statements in WITH",
        ));
    }
    if first_lock(&tree).is_some() && (options.is_holdable || options.scrolls == Some(true)) {
        let kind = if options.is_holdable { "CURSOR WITH HOLD" } else { "SCROLL CURSOR" };
        return Err(Error::unsupported(format_args!("DECLARE {kind} with a locking clause")));
    }
    places.check_statement(&tree)?;
    Ok(CursorStatement::Declare(name, options, Arc::new(query_or_change(tree))))
}

fn parse_options(parser: &mut Parser<'_>, sql: &str) -> Result<CursorOptions, Error> {
    let mut options = CursorOptions::default();
    while !word(parser, "cursor") {
        if word(parser, "binary") {
            options.is_binary = true;
        } else if !word(parser, "insensitive") && !word(parser, "asensitive") {
            let scrolls = !word(parser, "no");
            expect(parser, "scroll", sql)?;
            if options.scrolls.replace(scrolls) == Some(!scrolls) {
                return Err(Error::of(
                    INVALID_CURSOR_DEFINITION,
                    "cannot specify both SCROLL and NO SCROLL",
                ));
            }
        }
    }
    options.is_holdable = word(parser, "with");
    if options.is_holdable || word(parser, "without") {
        expect(parser, "hold", sql)?;
    }
    Ok(options)
}

fn parse_direction(parser: &mut Parser<'_>, sql: &str) -> Result<FetchDirection, Error> {
    use FetchDirection::{Absolute, Count, Relative};
    // The last word is the cursor, even if its name is `first`.
    if matches!(parser.peek_nth_token_ref(1).token, Token::EOF | Token::SemiColon) {
        return Ok(Count(1));
    }
    let fixed =
        [("next", Count(1)), ("prior", Count(-1)), ("first", Absolute(1)), ("last", Absolute(-1))];
    if let Some((_, direction)) = fixed.into_iter().find(|(name, _)| word(parser, name)) {
        return Ok(direction);
    }
    if word(parser, "absolute") {
        return parse_count(parser, sql).map(Absolute);
    }
    if word(parser, "relative") {
        return parse_count(parser, sql).map(Relative);
    }
    let sign = if !word(parser, "forward") && word(parser, "backward") { -1 } else { 1 };
    let count = if word(parser, "all") {
        FetchDirection::ALL
    } else if matches!(parser.peek_token_ref().token, Token::Word(_)) {
        1
    } else {
        parse_count(parser, sql)?
    };
    Ok(Count(sign * count))
}

fn parse_count(parser: &mut Parser<'_>, sql: &str) -> Result<i64, Error> {
    let is_negative = !parser.consume_token(&Token::Plus) && parser.consume_token(&Token::Minus);
    if let Token::Number(digits, _) = &parser.peek_token_ref().token
        && let Ok(count) = digits.parse::<i64>()
    {
        parser.advance_token();
        return Ok(if is_negative { -count } else { count });
    }
    Err(unexpected(parser, sql))
}

fn parse_name(parser: &mut Parser<'_>, sql: &str) -> Result<String, Error> {
    let next = parser.peek_token();
    match &next.token {
        Token::Word(name) if is_name(&name.to_ident(next.span)) => {
            parser.advance_token();
            Ok(fold(&name.to_ident(next.span)))
        }
        _ => Err(unexpected(parser, sql)),
    }
}
