//! PostgreSQL's syntax, for sqlparser.
//!
//! ```text
//! text ─lexer─▶ tokens ─rewrite─▶ tokens for sqlparser ─dialect─▶ syntax tree
//! ```
//!
//! `lexer` reads tokens by PostgreSQL's rules. `rewrite` changes the few that sqlparser would read differently. `dialect`
//! has the grammar of expressions; sqlparser has that of statements and clauses.

pub(super) mod backslash_literals;
mod dialect;
mod keywords;
mod lexer;
mod rewrite;
#[cfg(test)]
mod tests;

use sqlparser::{
    parser::{Parser, ParserError},
    tokenizer::Token,
};

pub(super) use self::keywords::is_name;
use self::{
    dialect::Postgres,
    lexer::{error_near, query_around, token_text},
    rewrite::rewrite,
};
pub use self::{lexer::lex, rewrite::asof_join::ASOF_MARK};
use super::limits::{DEPTH_MAX, check_depth};
use crate::Error;

/// Greatest recursion of the parser. It also counts the statement, its query and the innermost operand.
const RECURSION_MAX: usize = DEPTH_MAX + 3;
/// PostgreSQL's syntax that sqlparser does not have: a word that is somewhere before it, if there must be one; its first
/// words; and its name.
const UNSUPPORTED: [(&str, &[&str], &str); 20] = [
    ("alter", &["attach"], "ATTACH PARTITION"),
    ("alter", &["detach"], "DETACH PARTITION"),
    ("alter", &["drop", "expression"], "DROP EXPRESSION"),
    ("alter", &["drop", "identity"], "DROP IDENTITY"),
    ("alter", &["set", "generated"], "SET GENERATED"),
    ("create", &["like"], "CREATE TABLE … LIKE"),
    ("current", &["of"], "WHERE CURRENT OF in this place"),
    ("create", &["of"], "a table of a composite type"),
    ("fetch", &["("], "an expression in FETCH WITH TIES"),
    ("", &["["], "a subscript in this place"),
    ("", &["cycle"], "CYCLE"),
    ("", &["distinct"], "DISTINCT in this place"),
    ("", &["document"], "IS DOCUMENT"),
    ("", &["exclude"], "EXCLUDE in a window frame"),
    ("", &["not", "document"], "IS DOCUMENT"),
    ("", &["overriding"], "OVERRIDING USER VALUE, or OVERRIDING in MERGE,"),
    ("", &["passing"], "XML"),
    ("", &["read", "only"], "FOR READ ONLY"),
    ("", &["search", "breadth"], "SEARCH"),
    ("", &["search", "depth"], "SEARCH"),
];

/// Creates a parser for a text.
pub fn parser(text: &str) -> Result<Parser<'static>, Error> {
    let mut tokens = Vec::new();
    lex(text, &mut tokens)?;
    check_depth(&tokens)?;
    let tokens = rewrite(tokens).map_err(|error| syntax_error(&error, text))?;
    let parser = Parser::new(&Postgres).with_recursion_limit(RECURSION_MAX);
    Ok(parser.with_tokens_with_locations(tokens))
}

/// Converts an error of the parser over `sql`.
pub(super) fn syntax_error(error: &ParserError, sql: &str) -> Error {
    let error = Error::syntax(error, sql);
    let has_place = error.position.is_some() || error.message.ends_with("end of input");
    if error.state.0 != "42601" || !has_place {
        return error;
    }
    let start = error.position.map_or(sql.len(), |position| position - 1);
    if let Some(inner) = error_in_query(sql, start) {
        return inner;
    }
    let (before, rest) = sql.split_at_checked(start).unwrap_or((sql, ""));
    let (before, rest) = (words(before), words(rest));
    let is_here = |(condition, syntax, _): &&(&str, &[&str], &str)| {
        (condition.is_empty() || before.iter().any(|word| word == condition))
            && syntax.iter().zip(&rest).filter(|(word, next)| word == next).count() == syntax.len()
    };
    match UNSUPPORTED.iter().find(is_here) {
        Some((_, _, what)) => Error { position: Some(start + 1), ..Error::unsupported(what) },
        None => error_near("syntax error", sql, start..start + token_text(sql, start).len()),
    }
}

/// Returns the error in the innermost query in parentheses around a position, if there is one. The parser may have taken
/// that query for something else, and found another error there.
fn error_in_query(sql: &str, at: usize) -> Option<Error> {
    let start = query_around(sql, at)?;
    let query = sql.get(start..)?;
    let mut parser = parser(query).ok()?;
    let parsed = parser.parse_query().and_then(|_| parser.expect_token(&Token::RParen));
    let mut error = syntax_error(&parsed.err()?, query);
    error.position = error.position.map(|position| position + start);
    Some(error)
}

/// Returns the tokens of a text in lower case.
fn words(text: &str) -> Vec<String> {
    let mut tokens = Vec::new();
    // The whole text was split into tokens before.
    let (Ok(()) | Err(_)) = lex(text, &mut tokens);
    tokens.iter().map(|token| token.token.to_string().to_ascii_lowercase()).collect()
}
