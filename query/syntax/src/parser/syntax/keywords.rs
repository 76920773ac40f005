//! Words that are no names, or not everywhere. PostgreSQL's manual lists them in appendix C.

use std::{collections::HashSet, sync::LazyLock};

use sqlparser::{ast::Ident, keywords::Keyword, tokenizer::Token};

/// Words that are names only in quotes.
const RESERVED: &str = "\
    ALL ANALYZE AND ANY ARRAY AS ASC ASYMMETRIC BOTH CASE CAST CHECK COLLATE COLUMN CONSTRAINT CREATE CURRENT_CATALOG \
    CURRENT_DATE CURRENT_ROLE CURRENT_TIME CURRENT_TIMESTAMP CURRENT_USER DEFAULT DEFERRABLE DESC DISTINCT DO ELSE END \
    EXCEPT FALSE FETCH FOR FOREIGN FROM GRANT GROUP HAVING IN INITIALLY INTERSECT INTO LATERAL LEADING LIMIT LOCALTIME \
    LOCALTIMESTAMP NOT NULL OFFSET ON ONLY OR ORDER PLACING PRIMARY REFERENCES RETURNING SELECT SESSION_USER SOME \
    SYMMETRIC TABLE THEN TO TRAILING TRUE UNION UNIQUE USER USING VARIADIC WHEN WHERE WINDOW WITH";
/// Words that are names of functions and types, but not of tables and columns.
const NAMES_OF_FUNCTIONS: &str = "\
    AUTHORIZATION BINARY COLLATION CONCURRENTLY CROSS CURRENT_SCHEMA FREEZE FULL ILIKE INNER IS JOIN LEFT LIKE NATURAL \
    NOTNULL OUTER OVERLAPS RIGHT SIMILAR TABLESAMPLE VERBOSE";
/// Words that are aliases of a column only after AS.
const ALIASES_AFTER_AS: &str = "\
    ARRAY AS CHAR CHARACTER CREATE DAY EXCEPT FETCH FILTER FOR FROM GRANT GROUP HAVING HOUR INTERSECT INTO LIMIT MINUTE \
    MONTH NOTNULL OFFSET ON ORDER OVER OVERLAPS PRECISION RETURNING SECOND TO UNION VARYING WHERE WINDOW WITH WITHIN \
    WITHOUT YEAR";
/// Reserved words that begin an operand.
const OPERANDS: &str = "\
    ARRAY ASYMMETRIC CASE CAST CURRENT_CATALOG CURRENT_DATE CURRENT_ROLE CURRENT_TIME CURRENT_TIMESTAMP CURRENT_USER \
    DEFAULT FALSE LOCALTIME LOCALTIMESTAMP NOT NULL SESSION_USER SYMMETRIC TRUE USER VARIADIC";

/// Returns true if a word is a name only in quotes.
pub(super) fn is_reserved(word: Keyword) -> bool {
    static WORDS: LazyLock<HashSet<Keyword>> = LazyLock::new(|| keywords(RESERVED));
    WORDS.contains(&word)
}

/// Returns true if a word is a name of functions and types, but not of tables and columns.
pub(super) fn is_name_of_function(word: Keyword) -> bool {
    static WORDS: LazyLock<HashSet<Keyword>> = LazyLock::new(|| keywords(NAMES_OF_FUNCTIONS));
    WORDS.contains(&word)
}

/// Returns true if a table or a column can have this name.
pub(in crate::parser) fn is_name(name: &Ident) -> bool {
    match Token::make_word(&name.value, name.quote_style) {
        Token::Word(word) => !(is_reserved(word.keyword) || is_name_of_function(word.keyword)),
        _ => true,
    }
}

/// Returns true if a word is an alias of a column without AS.
pub(super) fn is_alias(word: Keyword) -> bool {
    static WORDS: LazyLock<HashSet<Keyword>> = LazyLock::new(|| keywords(ALIASES_AFTER_AS));
    !WORDS.contains(&word)
}

/// Returns true if an operand can begin with a word.
pub(super) fn begins_operand(word: Keyword) -> bool {
    static WORDS: LazyLock<HashSet<Keyword>> = LazyLock::new(|| keywords(OPERANDS));
    WORDS.contains(&word) || !is_reserved(word)
}

fn keywords(words: &str) -> HashSet<Keyword> {
    let keyword = |word| match Token::make_word(word, None) {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    words.split_whitespace().map(keyword).collect()
}
