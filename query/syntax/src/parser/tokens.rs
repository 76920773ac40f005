//! Tokens of a statement, as the parsers of this folder read them.

use sqlparser::{
    parser::Parser,
    tokenizer::{Location, Token},
};

use super::syntax::syntax_error;
use crate::Error;

/// Returns the syntax error for the next token.
pub(super) fn unexpected(parser: &Parser<'_>, sql: &str) -> Error {
    match parser.expected::<()>("end of statement", parser.peek_token()) {
        Err(error) => syntax_error(&error, sql),
        Ok(()) => Error::of("42601", "syntax error"),
    }
}

/// Consumes the next token if it is this word; returns true if it was.
pub(super) fn word(parser: &mut Parser<'_>, wanted: &str) -> bool {
    let found = is_word(&parser.peek_token().token, wanted);
    if found {
        parser.next_token();
    }
    found
}

/// Returns true if the token is this word without quotes.
pub(super) fn is_word(token: &Token, wanted: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

/// Consumes the next token, which must be this word.
pub(super) fn expect(parser: &mut Parser<'_>, wanted: &str, sql: &str) -> Result<(), Error> {
    if word(parser, wanted) { Ok(()) } else { Err(unexpected(parser, sql)) }
}

/// Returns the byte position, counted from 1, of a line and column in `text`.
pub fn byte_position(text: &str, location: Location) -> Option<usize> {
    let line = usize::try_from(location.line).ok()?.checked_sub(1)?;
    let column = usize::try_from(location.column).ok()?.checked_sub(1)?;
    let before: usize = text.split_inclusive('\n').take(line).map(str::len).sum();
    let rest = text.get(before..)?;
    let within = rest.char_indices().nth(column).map_or(rest.len(), |(at, _)| at);
    Some(before + within + 1)
}
