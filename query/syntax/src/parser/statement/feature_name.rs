//! Names of statements as in PostgreSQL's manual, for refusals.

use sqlparser::{parser::Parser, tokenizer::Token};

use crate::parser::tokens::is_word;

/// Words between CREATE and the kind of an object.
const OPTIONS: &str =
    "CONSTRAINT,DEFAULT,GLOBAL,LOCAL,OR,PROCEDURAL,REPLACE,TEMP,TEMPORARY,TRUSTED,UNIQUE,UNLOGGED";
/// Kinds of objects. An option is a part of the kind if only that form is unsupported.
const OBJECTS: &str = "\
    ACCESS METHOD,AGGREGATE,CAST,COLLATION,CONVERSION,DATABASE,DEFAULT PRIVILEGES,DOMAIN,EVENT TRIGGER,EXTENSION,\
    FOREIGN DATA WRAPPER,FOREIGN TABLE,FUNCTION,INDEX,LANGUAGE,LARGE OBJECT,MATERIALIZED VIEW,OPERATOR CLASS,\
    OPERATOR FAMILY,OPERATOR,OWNED,POLICY,PROCEDURE,PUBLICATION,RECURSIVE VIEW,ROLE,ROUTINE,RULE,SCHEMA,SEQUENCE,SERVER,\
    STATISTICS,SUBSCRIPTION,SYSTEM,TABLE,TABLESPACE,TEMP SEQUENCE,TEMP VIEW,TEMPORARY SEQUENCE,TEMPORARY VIEW,\
    TEXT SEARCH,TRANSFORM,TRIGGER,TYPE,USER,VIEW";
/// Other statements whose names have several words.
const LONG_NAMES: &str = "\
    COMMIT PREPARED,IMPORT FOREIGN SCHEMA,PREPARE TRANSACTION,REFRESH MATERIALIZED VIEW,ROLLBACK PREPARED,\
    SECURITY LABEL,START TRANSACTION";

/// Returns the name of the statement that begins at the next token, such as `CREATE TABLE`; empty if that is no word.
pub(super) fn statement_name(parser: &Parser<'_>) -> String {
    let Token::Word(first) = &parser.peek_token_ref().token else { return String::new() };
    let verb = first.value.to_ascii_uppercase();
    let start = parser.index();
    if !matches!(verb.as_str(), "ALTER" | "CREATE" | "DROP") {
        return find_phrase(parser, start, LONG_NAMES).map_or(verb, str::to_owned);
    }
    let mut places = (start + 1..)
        .take_while(|at| *at == start + 1 || find_phrase(parser, at - 1, OPTIONS).is_some());
    match places.find_map(|at| find_phrase(parser, at, OBJECTS)) {
        Some(kind) => format!("{verb} {kind}"),
        None => verb,
    }
}

/// Returns the clause of declarative partitioning in the CREATE TABLE that begins at the next token. sqlparser knows only some forms.
pub(super) fn partitioning_clause(parser: &Parser<'_>) -> Option<&'static str> {
    let mut depth = 0_i32;
    for at in parser.index().. {
        match parser.token_at(at).token {
            Token::EOF => break,
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        if depth == 0
            && let Some(clause) = find_phrase(parser, at, "PARTITION BY,PARTITION OF")
        {
            return Some(clause);
        }
    }
    None
}

/// Returns the first of the phrases, which commas separate, that begins at the token with this number.
fn find_phrase(parser: &Parser<'_>, start: usize, phrases: &'static str) -> Option<&'static str> {
    phrases.split(',').find(|phrase| {
        (start..).zip(phrase.split(' ')).all(|(at, word)| is_word(&parser.token_at(at).token, word))
    })
}
