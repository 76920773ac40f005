//! Splits SQL text into statements, at semicolons outside of quotes and comments.

/// Returns the statements of a text without their semicolons. Omits those that are empty or contain only comments.
pub fn split(sql: &str) -> Vec<&str> {
    let bytes = sql.as_bytes();
    let (mut statements, mut start, mut at, mut filled) = (Vec::new(), 0, 0, false);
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
                filled = true;
                token(bytes, at)
            }
        };
        at = end;
    }
    if filled {
        statements.extend(sql.get(start..));
    }
    statements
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
    fn nothing_is_no_statement() {
        for sql in ["", " ;; ", "-- only a comment", "/* open"] {
            assert_eq!(split(sql), Vec::<&str>::new(), "{sql}");
        }
        assert_eq!(split("select 'open ; "), ["select 'open ; "]);
    }
}
