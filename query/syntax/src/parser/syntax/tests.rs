//! Tests of tokens, of operator precedence and of the syntax trees of statements.

use std::ops::ControlFlow;

use sqlparser::{
    ast::{Expr, Statement, Value},
    tokenizer::Token,
};

use super::lex;
use crate::{
    Error,
    parser::{one_statement, tree_walk::walk_expressions_mut},
    recorded::assert_answers,
};

/// Operators between two operands by PostgreSQL's precedence, the weakest first.
const OPERATORS: [&[&str]; 10] = [
    &["OR"],
    &["AND"],
    &["IS DISTINCT FROM", "IS NOT DISTINCT FROM"],
    &["=", "<", ">", "<=", ">=", "<>"],
    &["LIKE", "ILIKE", "NOT LIKE", "SIMILAR TO", "BETWEEN d AND", "NOT BETWEEN SYMMETRIC d AND"],
    &["||", "->", "->>", "@>", "~", "!~*", "<->", "&&", "|", "OPERATOR(pg_catalog.+)"],
    &["+", "-"],
    &["*", "/", "%"],
    &["^"],
    &["AT TIME ZONE"],
];
/// Levels at which operators cannot be chained.
const COMPARISONS: std::ops::RangeInclusive<usize> = 2..=4;
/// Expressions with parentheses as PostgreSQL groups them.
const GROUPED: [&str; 24] = [
    "(- a) ^ b",
    "(- a) % b",
    "(- a) AT TIME ZONE b",
    "- (a::int[1])",
    "- (a[1])",
    "(+ a) * b",
    "(~ a) || b",
    "@ (a + b)",
    "|/ (a * b)",
    "NOT (a = b)",
    "NOT (a IS NULL)",
    "(NOT (a LIKE b)) AND c",
    "(a IS NULL) = b",
    "(a ISNULL) OR (b NOTNULL)",
    "(a = b) IS NOT TRUE",
    "(a || b) IN (c)",
    "(a + b) = ANY (c)",
    "a || (b COLLATE \"C\")",
    "(a::text) COLLATE \"C\"",
    "a AT TIME ZONE (b::text)",
    "(a ~ b) || c",
    "(a BETWEEN (b + c) AND (d + e)) AND f",
    "a LIKE (b || c) ESCAPE (d || e)",
    "(a < b) IS DISTINCT FROM (c > d)",
];

/// Parses a statement and takes away the parentheses around expressions.
fn tree(sql: &str) -> Result<Statement, Error> {
    let mut tree = one_statement(sql)?;
    let _ = walk_expressions_mut(&mut tree, |expr| {
        while let Expr::Nested(inner) = expr {
            *expr = std::mem::replace(inner.as_mut(), Expr::value(Value::Null));
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(tree)
}

#[test]
fn operators_bind_as_in_postgresql() {
    let all =
        || OPERATORS.iter().enumerate().flat_map(|(at, some)| some.iter().map(move |op| (at, op)));
    let mut wrong = Vec::new();
    for (one, first) in all() {
        for (other, second) in all() {
            let chain = tree(&format!("SELECT a {first} b {second} c"));
            if one == other && COMPARISONS.contains(&one) {
                if chain.is_ok_and(|tree| !tree.to_string().is_empty()) {
                    wrong.push(format!("a {first} b {second} c is accepted"));
                }
                continue;
            }
            let brackets = match one >= other {
                true => format!("(a {first} b) {second} c"),
                false => format!("a {first} (b {second} c)"),
            };
            if chain.is_err() || chain != tree(&format!("SELECT {brackets}")) {
                wrong.push(format!("a {first} b {second} c is not {brackets}"));
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn signs_and_suffixes_bind_as_in_postgresql() {
    for grouped in GROUPED {
        let plain = match grouped.contains("IN (") || grouped.contains("ANY (") {
            true => grouped.replace("(a ", "a ").replace("b) ", "b "),
            false => grouped.replace(['(', ')'], ""),
        };
        assert_eq!(tree(&format!("SELECT {plain}")), tree(&format!("SELECT {grouped}")), "{plain}");
    }
}

#[test]
fn statements_have_the_trees_of_their_meaning() {
    assert_answers(include_str!("tests/statements.tsv"), |question| {
        let statement = one_statement(&question[0])?;
        Ok(Some(statement.to_string()))
    });
}

#[test]
fn literals_have_the_values_of_postgresql() {
    assert_answers(include_str!("tests/literals.tsv"), |question| {
        let mut tokens = Vec::new();
        lex(&question[0], &mut tokens)?;
        Ok(tokens.into_iter().next_back().map(|token| match token.token {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
            other => format!("{other:?}"),
        }))
    });
}

#[test]
fn errors_point_to_the_first_wrong_token() {
    for (sql, near, position) in [
        ("SELECT a,\n  FROM t", "FROM", 13),
        ("SELECT * FROM WHERE a = 1", "WHERE", 15),
        ("SELECT * FROM (SELECT a FROM (SELECT x y z FROM t) q) p", "z", 42),
        ("SELECT 1 'open'", "'open'", 10),
        ("SELECT 1 AS 'name'", "'name'", 13),
        ("INSERT INTO t x VALUES (1)", "x", 15),
        ("EXPLAIN SELECT a b c FROM t", "c", 20),
        ("CREATE TABLE t (a int, user text)", "user", 24),
        ("DROP TABEL t", "TABEL", 6),
        ("SELEC 1", "SELEC", 1),
    ] {
        let error = one_statement(sql).expect_err(sql);
        let message = format!("syntax error at or near \"{near}\"");
        assert_eq!((error.message, error.position), (message, Some(position)), "{sql}");
    }
    let error = one_statement("SELECT 'ü', 1 +").unwrap_err();
    assert_eq!(error.message, "syntax error at end of input");
    assert_eq!(error.position, Some(17));
}

#[test]
fn long_names_are_cut() {
    let sql = format!("SELECT {}, \"{}\"", "a".repeat(70), "ü".repeat(40));
    let expected = format!("SELECT {}, \"{}\"", "a".repeat(63), "ü".repeat(31));
    assert_eq!(one_statement(&sql).map(|ast| ast.to_string()), Ok(expected));
}

#[test]
fn no_error_shows_a_password() {
    for sql in ["ALTER ROLE ann PASSWORD 'secret", "CREATE SERVER s OPTIONS (password 'secret', )"]
    {
        let error = one_statement(sql).expect_err(sql);
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}
