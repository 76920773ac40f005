//! Bounds the memory that a statement takes while it is parsed, from its text alone.
//!
//! Tokens and syntax trees may take hundreds of times the memory of their text: `1,` is two tokens and a node, and
//! `(SELECT 1)` a whole query. The parser cannot be stopped halfway, so the session reserves this memory before it begins.

use sqlparser::{
    ast::{
        Expr, FunctionArg, Join, ObjectNamePart, Query, Select, SelectItem, SetExpr, TableWithJoins,
    },
    tokenizer::TokenWithSpan,
};

use super::split::{block_comment, quoted};

/// Memory of a token. A growing list may have room for twice its elements, and is copied to insert others.
const TOKEN_BYTES: usize = 4 * size_of::<TokenWithSpan>();
/// Memory of a text apart from its length.
const TEXT_BYTES: usize = 32;
/// Elements for which every list has room.
const LIST_LENGTH_MIN: usize = 4;
/// Memory of a function's name and the list of its arguments. Other clauses with short lists take no more.
const CALL_BYTES: usize =
    LIST_LENGTH_MIN * (size_of::<FunctionArg>() + size_of::<ObjectNamePart>());
/// Memory of a query and the list of its columns.
const QUERY_BYTES: usize = size_of::<Query>()
    + size_of::<SetExpr>()
    + size_of::<Select>()
    + LIST_LENGTH_MIN * size_of::<SelectItem>();
/// Words that begin a clause with a list of its own, with the memory of the clause and of an element of the list.
const CLAUSES: [(&str, usize, usize); 9] = [
    ("select", QUERY_BYTES, size_of::<SelectItem>()),
    ("from", LIST_LENGTH_MIN * size_of::<TableWithJoins>(), size_of::<TableWithJoins>()),
    ("join", LIST_LENGTH_MIN * size_of::<Join>(), size_of::<TableWithJoins>()),
    ("values", QUERY_BYTES, size_of::<Expr>()),
    ("table", QUERY_BYTES, size_of::<Expr>()),
    ("with", CALL_BYTES, size_of::<Expr>()),
    ("case", CALL_BYTES, size_of::<Expr>()),
    ("over", CALL_BYTES, size_of::<Expr>()),
    ("window", CALL_BYTES, size_of::<Expr>()),
];
/// Characters of operators. A comment that directly follows one may be part of an operator.
const OPERATORS: &[u8] = b"+-*/<>=~!@#%^&|`?";

/// Greatest memory of a parsed statement, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParsedSize {
    /// Its tokens, which are dropped after parsing.
    pub tokens: usize,
    /// Its syntax tree.
    pub tree: usize,
}

/// Kind of a token, as far as its memory depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// White space or a comment.
    Blank,
    /// A number or a quoted text.
    Literal,
    Word,
    Operator,
    /// An opening bracket.
    Open,
    Comma,
    Other,
}

impl ParsedSize {
    /// Computes the size of a text.
    pub fn of(sql: &str) -> Self {
        let mut size = Self::default();
        let mut at = 0;
        let mut before = Kind::Blank;
        let mut element = size_of::<Expr>();
        while let Some((kind, end)) = token(sql, at, before) {
            let text = sql.get(at..end).unwrap_or_default();
            if kind != Kind::Blank {
                size.tokens += TOKEN_BYTES + TEXT_BYTES + text.len();
            }
            size.tree += match kind {
                Kind::Blank | Kind::Other => 0,
                Kind::Operator => size_of::<Expr>(),
                Kind::Open if before == Kind::Word => CALL_BYTES,
                Kind::Open => LIST_LENGTH_MIN * size_of::<Expr>(),
                // Completes the element before it, and adds the room that a growing list has for another one.
                Kind::Comma => (2 * element).saturating_sub(size_of::<Expr>()),
                Kind::Literal | Kind::Word => size_of::<Expr>() + TEXT_BYTES + text.len(),
            };
            let mut clauses = CLAUSES.iter().filter(|_| kind == Kind::Word);
            if let Some((_, bytes, of_list)) =
                clauses.find(|(word, ..)| text.eq_ignore_ascii_case(word))
            {
                size.tree += bytes;
                // Lists with smaller elements may follow, but a list may also go on after a subquery.
                element = element.max(*of_list);
            }
            at = end;
            // `f (1)` is a call like `f(1)`.
            if kind != Kind::Blank || before != Kind::Word {
                before = kind;
            }
        }
        // In the rest, each byte may be a token.
        let rest = sql.len() - at;
        size.tokens += rest * (TOKEN_BYTES + TEXT_BYTES);
        size.tree += rest * (element + TEXT_BYTES);
        size
    }
}

/// Returns the kind and the end of the token that starts at `at`, as the parser's tokenizer reads it. Some of its tokens are
/// several here, but never the other way round. Returns `None` at the end, and if the token is unclear.
fn token(sql: &str, at: usize, before: Kind) -> Option<(Kind, usize)> {
    let bytes = sql.as_bytes();
    let first = *bytes.get(at)?;
    let next = bytes.get(at + 1).copied();
    let text = |open: usize, quote, escapes| (Kind::Literal, quoted(bytes, open, quote, escapes));
    Some(match (first.to_ascii_lowercase(), next) {
        (b'-', Some(b'-')) | (b'/', Some(b'*')) if before == Kind::Operator => return None,
        (b'-', Some(b'-')) => {
            (Kind::Blank, end_of(bytes, at, |byte| !matches!(byte, b'\n' | b'\r')))
        }
        (b'/', Some(b'*')) => (Kind::Blank, block_comment(bytes, at)),
        (quote @ (b'\'' | b'"'), _) => text(at, quote, false),
        // The next quote ends these, even if it is doubled.
        (b'b' | b'x', Some(b'\'')) => {
            (Kind::Literal, (end_of(bytes, at + 2, |byte| byte != b'\'') + 1).min(bytes.len()))
        }
        (b'e', Some(b'\'')) => text(at + 1, b'\'', true),
        (b'u', Some(b'&')) if bytes.get(at + 2) == Some(&b'\'') => text(at + 2, b'\'', false),
        (b'.', Some(b'.')) => (Kind::Other, at + 2),
        (b'0'..=b'9' | b'.', _) => (Kind::Literal, number_end(bytes, at)),
        (b'$', _) => return parameter(sql, at),
        (b'a'..=b'z' | b'_' | 0x80..=0xff, _) => (Kind::Word, end_of(bytes, at, is_name_part)),
        (b'(' | b'[' | b'{', _) => (Kind::Open, at + 1),
        (b',', _) => (Kind::Comma, at + 1),
        (byte, _) if OPERATORS.contains(&byte) => (Kind::Operator, at + 1),
        (byte, _) if byte.is_ascii_whitespace() => (Kind::Blank, at + 1),
        _ => (Kind::Other, at + 1),
    })
}

/// Returns the end of the bytes from `at` on that pass a test.
fn end_of(bytes: &[u8], at: usize, test: impl Fn(u8) -> bool) -> usize {
    let rest = bytes.get(at..).unwrap_or_default();
    at + rest.iter().take_while(|byte| test(**byte)).count()
}

const fn is_name_part(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$' || byte >= 0x80
}

/// Returns the end of a number such as `1_000`, `.5e-7`, `10L` or `0xff`, or of a single period.
fn number_end(bytes: &[u8], at: usize) -> usize {
    let byte = |at: usize| bytes.get(at).copied().unwrap_or_default();
    let digits = |at: usize| match byte(at).is_ascii_digit() {
        true => end_of(bytes, at, |byte| byte.is_ascii_digit() || byte == b'_'),
        false => at,
    };
    let whole = digits(at);
    if whole == at + 1 && byte(at) == b'0' && byte(whole) == b'x' {
        return end_of(bytes, whole + 1, |byte| byte.is_ascii_hexdigit() || byte == b'_');
    }
    let mut end = whole;
    if byte(end) == b'.' && byte(end + 1) != b'.' {
        end = digits(end + 1);
        if whole == at && end == at + 1 {
            return end;
        }
    }
    if matches!(byte(end), b'e' | b'E') {
        let begin = end + 1 + usize::from(matches!(byte(end + 1), b'+' | b'-'));
        let exponent = digits(begin);
        if exponent > begin {
            end = exponent;
        }
    }
    end + usize::from(byte(end) == b'L')
}

/// Returns a parameter such as `$1`, or a single dollar sign. Texts between dollar signs are left to the caller.
fn parameter(sql: &str, at: usize) -> Option<(Kind, usize)> {
    let rest = sql.get(at + 1..)?;
    let name = rest.find(|c: char| !(c.is_alphanumeric() || c == '_')).unwrap_or(rest.len());
    if rest.as_bytes().get(name) == Some(&b'$') {
        return None;
    }
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    Some((if digits == 0 { Kind::Other } else { Kind::Literal }, at + 1 + digits))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;
    use crate::parser::syntax::lex;

    /// Pieces of tokens, and of those that hide others.
    const PIECES: [&str; 42] = [
        "'", "'", "''", "\"", "\\", "\\'", "e", "E'", "x'", "n", "u&", "b", "$", "$$", "$a$", "$1",
        "-", "--", "/", "/*", "*/", "*", "\n", "\r", "1", "0", "0x", ".", "_", "L", "e-7", ",",
        "(", ")", " ", "a", "é", "€", "+", "<", "@", "SELECT",
    ];

    /// Returns the number of tokens, up to an error.
    fn tokens(sql: &str) -> usize {
        let mut tokens = Vec::new();
        // Tokens before an error take memory, too.
        let (Ok(()) | Err(_)) = lex(sql, &mut tokens);
        tokens.len()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]
        #[test]
        fn no_text_has_more_tokens(pieces in vec(select(&PIECES[..]), 0..24)) {
            let sql = pieces.concat();
            let least = tokens(&sql) * (TOKEN_BYTES + TEXT_BYTES);
            prop_assert!(ParsedSize::of(&sql).tokens >= least, "{sql:?}");
        }
    }

    #[test]
    fn two_periods_are_no_part_of_a_number() {
        for sql in ["7..1", "7...1.1", "..1.1"] {
            assert!(ParsedSize::of(sql).tokens >= tokens(sql) * TOKEN_BYTES, "{sql}");
        }
    }

    #[test]
    fn usual_statements_are_read_token_by_token() {
        let insert = "INSERT INTO t (time, v) VALUES ('2024-01-01 00:00:00+00', 1.5e-7), \
                      (E'it''s \\' 1,2,3', -$1) /* 1,2,3 */ -- 1,2,3";
        let counted = ParsedSize::of(insert).tokens / (TOKEN_BYTES + TEXT_BYTES);
        assert_eq!(counted, tokens(insert));
        // A long text takes little more than itself.
        let text = format!("SELECT '{}'", "1,".repeat(500_000));
        let ParsedSize { tokens, tree } = ParsedSize::of(&text);
        assert!(tokens + tree < 2_100_000, "{tokens} {tree}");
    }

    #[test]
    fn short_texts_may_have_large_trees() {
        let size = |part: &str| {
            let ParsedSize { tokens, tree } = ParsedSize::of(&part.repeat(1_000));
            (tokens + tree) / (1_000 * part.len())
        };
        assert!(size("1,") > 300);
        assert!(size("(SELECT 1),") > 500);
        assert!(size("FROM a, b, ") > 300);
    }
}
