//! Splits SQL text into statements, at semicolons outside of quotes, comments and `BEGIN ATOMIC … END`.

/// Returns the statements of a text without their semicolons. Omits those that are empty or contain only comments.
pub fn split(sql: &str) -> Vec<&str> {
    let bytes = sql.as_bytes();
    let (mut statements, mut start, mut at, mut filled) = (Vec::new(), 0, 0, false);
    let mut head = CreateHead::Start;
    while let Some(&byte) = bytes.get(at) {
        let next = bytes.get(at + 1).copied();
        let end = match (byte, next) {
            (b';', _) => {
                if filled {
                    statements.extend(sql.get(start..at));
                }
                (start, filled) = (at + 1, false);
                at += 1;
                continue;
            }
            (b'-', Some(b'-')) => line_comment(bytes, at),
            (b'/', Some(b'*')) => block_comment(bytes, at),
            (byte, _) if byte.is_ascii_whitespace() => at + 1,
            _ => {
                let end = token(bytes, at);
                if !filled {
                    head = CreateHead::Start;
                }
                head = head.after(|word| is_keyword(bytes, at..end, word));
                filled = true;
                match matches!(head, CreateHead::Routine(0)) && is_keyword(bytes, at..end, "begin")
                {
                    true => atomic_body(bytes, end),
                    false => end,
                }
            }
        };
        at = end;
    }
    if filled {
        statements.extend(sql.get(start..));
    }
    statements
}

/// Returns the end of the comment or token that starts at `at`, or of the text if it is not closed there.
#[must_use]
pub fn token_end(bytes: &[u8], at: usize) -> usize {
    match bytes.get(at..at + 2) {
        Some(b"--") => line_comment(bytes, at),
        Some(b"/*") => block_comment(bytes, at),
        _ => token(bytes, at),
    }
}

/// Progress through `CREATE [OR REPLACE] FUNCTION`, the only statement that may have semicolons within.
#[derive(Clone, Copy)]
enum CreateHead {
    Start,
    Create,
    /// Past FUNCTION or PROCEDURE, with the number of open parentheses.
    Routine(isize),
    Other,
}

impl CreateHead {
    fn after(self, token_is: impl Fn(&str) -> bool) -> Self {
        match self {
            Self::Start if token_is("create") => Self::Create,
            Self::Create if token_is("or") || token_is("replace") => self,
            Self::Create if token_is("function") || token_is("procedure") => Self::Routine(0),
            Self::Routine(open) => {
                Self::Routine(open + isize::from(token_is("(")) - isize::from(token_is(")")))
            }
            Self::Start | Self::Create | Self::Other => Self::Other,
        }
    }
}

/// Returns the end of `ATOMIC … END` after a BEGIN that ends at `start`, or `start` if no ATOMIC follows.
fn atomic_body(bytes: &[u8], start: usize) -> usize {
    let mut at = start;
    let all = std::iter::from_fn(|| {
        let token = (at < bytes.len()).then(|| at..token_end(bytes, at))?;
        at = token.end;
        Some(token)
    });
    let mut tokens = all.filter(|token| {
        let text = bytes.get(token.clone()).map(<[u8]>::trim_ascii);
        !matches!(text, Some([] | [b'-', b'-', ..] | [b'/', b'*', ..]))
    });
    if !tokens.next().is_some_and(|token| is_keyword(bytes, token, "atomic")) {
        return start;
    }
    // The END of a CASE never begins a statement.
    let mut begins_statement = true;
    for token in tokens {
        if begins_statement && is_keyword(bytes, token.clone(), "end") {
            return token.end;
        }
        begins_statement = is_keyword(bytes, token, ";");
    }
    bytes.len()
}

fn is_keyword(bytes: &[u8], token: std::ops::Range<usize>, word: &str) -> bool {
    bytes.get(token).is_some_and(|text| text.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns the end of the token that starts at `at`: a quoted text, a name or a single byte.
fn token(bytes: &[u8], at: usize) -> usize {
    match bytes.get(at) {
        Some(b'\'') => {
            let escapes = at > 0
                && matches!(bytes.get(at - 1), Some(b'e' | b'E'))
                && !(at > 1 && bytes.get(at - 2).is_some_and(|byte| is_word(*byte)));
            quoted(bytes, at, b'\'', escapes)
        }
        Some(b'"') => quoted(bytes, at, b'"', false),
        Some(b'$') if !(at > 0 && bytes.get(at - 1).is_some_and(|byte| is_word(*byte))) => {
            dollar_quoted(bytes, at)
        }
        // A dollar sign within a name opens no quote, even after another one.
        Some(byte) if is_word(*byte) && !byte.is_ascii_digit() => {
            at + bytes.iter().skip(at).take_while(|byte| is_word(**byte) || **byte == b'$').count()
        }
        _ => at + 1,
    }
}

const fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

/// Returns the end of a quoted text, in which a doubled quote stands for itself.
pub(super) fn quoted(bytes: &[u8], at: usize, quote: u8, escapes: bool) -> usize {
    let mut at = at + 1;
    while let Some(&byte) = bytes.get(at) {
        match byte {
            b'\\' if escapes => at += 2,
            byte if byte == quote && bytes.get(at + 1) == Some(&quote) => at += 2,
            byte if byte == quote => return at + 1,
            _ => at += 1,
        }
    }
    bytes.len()
}

fn dollar_quoted(bytes: &[u8], at: usize) -> usize {
    let rest = bytes.get(at + 1..).unwrap_or_default();
    let Some(length) = rest.iter().position(|byte| *byte == b'$') else { return at + 1 };
    let tag = rest.get(..length).unwrap_or_default();
    if !tag.iter().all(|byte| is_word(*byte)) || tag.first().is_some_and(u8::is_ascii_digit) {
        return at + 1;
    }
    let fence = bytes.get(at..at + length + 2).unwrap_or_default();
    let body = at + fence.len();
    memchr::memmem::find(bytes.get(body..).unwrap_or_default(), fence)
        .map_or(bytes.len(), |end| body + end + fence.len())
}

fn line_comment(bytes: &[u8], at: usize) -> usize {
    let rest = bytes.get(at..).unwrap_or_default();
    memchr::memchr2(b'\n', b'\r', rest).map_or(bytes.len(), |end| at + end + 1)
}

/// Returns the end of a comment between `/*` and `*/`. Such comments can be nested.
pub(super) fn block_comment(bytes: &[u8], at: usize) -> usize {
    let (mut depth, mut at) = (0usize, at);
    while at < bytes.len() {
        match (bytes.get(at), bytes.get(at + 1)) {
            (Some(b'/'), Some(b'*')) => {
                depth += 1;
                at += 2;
            }
            (Some(b'*'), Some(b'/')) => {
                depth = depth.saturating_sub(1);
                at += 2;
                if depth == 0 {
                    return at;
                }
            }
            _ => at += 1,
        }
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semicolons_outside_of_quotes_cut() {
        let sql = "select ';', \"a;b\"; select $x$ ; $x$, $1; -- c ; d\n/* ; /* ; */ ; */ ;select E'\\';' , 'it''s;' ;";
        let statements: Vec<&str> = split(sql).into_iter().map(str::trim).collect();
        assert_eq!(
            statements,
            ["select ';', \"a;b\"", "select $x$ ; $x$, $1", "select E'\\';' , 'it''s;'"]
        );
        let sql = "select E'it''s \\'; x'; -- c\rselect 2";
        let statements: Vec<&str> = split(sql).into_iter().map(str::trim).collect();
        assert_eq!(statements, ["select E'it''s \\'; x'", "-- c\rselect 2"]);
    }

    #[test]
    fn an_atomic_body_belongs_to_its_routine() {
        let routine = "CREATE OR REPLACE FUNCTION f(begin atomic) BEGIN /**/ ATOMIC SELECT CASE WHEN a THEN 1 END; END";
        let view = "CREATE VIEW v AS SELECT begin atomic FROM t";
        assert_eq!(split(&format!("{routine};{view};END")), [routine, view, "END"]);
    }

    #[test]
    fn nothing_is_no_statement() {
        for sql in ["", " ;; ", "-- only a comment", "/* open"] {
            assert_eq!(split(sql), Vec::<&str>::new(), "{sql}");
        }
        assert_eq!(split("select 'open ; "), ["select 'open ; "]);
    }
}
