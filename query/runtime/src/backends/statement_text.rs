//! The text of a statement without its values, for the log and `pg_stat_statements`. Any quoted literal may be a password.

use hypertide_sql::parser::token_end;

/// Length after which the rest of a text is not read.
const SCANNED_BYTES_MAX: usize = 16 << 10;
/// The mark for a value. No statement has this character.
const VALUE: &str = "\0";

/// The values that a text loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueMasking {
    /// Quoted literals become `'?'`.
    Quoted,
    /// Literals and parameters become [`VALUE`]. Lists of them after IN, ARRAY and VALUES lose their lengths.
    Values,
}

/// Returns a text without comments and values, and with single blanks. It need not be valid SQL.
pub(super) fn mask_values(sql: &str, masking: ValueMasking) -> String {
    let sql = sql.split_at(sql.floor_char_boundary(SCANNED_BYTES_MAX)).0;
    let bytes = sql.as_bytes();
    let mut out = String::with_capacity(sql.len().min(256));
    // Before `copied`, the text is in `out`.
    let (mut at, mut copied) = (0, 0);
    while let Some(rest @ [_, ..]) = bytes.get(at..) {
        let mut end = token_end(bytes, at);
        let replacement = match rest {
            [b' ', next, ..] if at > copied && !next.is_ascii_whitespace() => None,
            [b' ' | b'\n' | b'\t' | b'\r', ..] | [b'-', b'-', ..] | [b'/', b'*', ..] => Some(" "),
            [b'\'' | b'$', ..] if end > at + 1 => {
                Some(if masking == ValueMasking::Quoted { "'?'" } else { VALUE })
            }
            [b'$' | b'-' | b'.', b'0'..=b'9', ..] | [b'0'..=b'9', ..]
                if masking == ValueMasking::Values && !is_subtraction(bytes, at) =>
            {
                end += rest
                    .iter()
                    .skip(1)
                    .take_while(|own| own.is_ascii_alphanumeric() || **own == b'.')
                    .count();
                Some(VALUE)
            }
            _ => None,
        };
        if let Some(replacement) = replacement {
            out.push_str(sql.get(copied..at).expect("tokens begin there"));
            copied = end;
            match replacement {
                " " if out.is_empty() || out.ends_with(' ') => {}
                VALUE if shorten_list(&mut out) => {}
                new => out.push_str(new),
            }
        }
        at = end;
    }
    out.push_str(sql.split_at(copied).1);
    out.truncate(out.trim_end_matches([' ', ';']).len());
    if masking == ValueMasking::Values {
        keep_first_row(&mut out);
    }
    out
}

fn is_subtraction(bytes: &[u8], at: usize) -> bool {
    let (before, rest) = bytes.split_at(at);
    rest.starts_with(b"-")
        && before.last().is_some_and(|last| last.is_ascii_alphanumeric() || *last == b')')
}

/// Removes the comma after the first value of a list; false if the text does not end so.
fn shorten_list(out: &mut String) -> bool {
    let Some(start) = out.trim_end().strip_suffix(',').and_then(|own| own.strip_suffix(VALUE))
    else {
        return false;
    };
    let word = start
        .trim_end()
        .strip_suffix(['(', '['])
        .and_then(|own| own.trim_end().rsplit([' ', '(', '=']).next());
    let is_list = word
        .is_some_and(|word| word.eq_ignore_ascii_case("in") || word.eq_ignore_ascii_case("array"));
    if is_list {
        out.truncate(start.len() + 1);
    }
    is_list
}

/// Removes the further rows of the VALUES of an INSERT.
fn keep_first_row(text: &mut String) {
    if !text.get(.."insert".len()).is_some_and(|verb| verb.eq_ignore_ascii_case("insert")) {
        return;
    }
    let Some(start) = text.find("VALUES").or_else(|| text.find("values")) else { return };
    let (mut depth, mut first_end, mut last_end) = (0_usize, None, 0);
    for (at, byte) in text.bytes().enumerate().skip(start + "values".len()) {
        match (byte, depth) {
            (b'(', _) => depth += 1,
            (b')', 1) => {
                depth = 0;
                last_end = at + 1;
                first_end.get_or_insert(last_end);
            }
            (b')', 2..) => depth -= 1,
            (b' ' | b',', _) | (_, 1..) => {}
            (_, 0) => {
                return first_end.into_iter().for_each(|end| text.replace_range(end..last_end, ""));
            }
        }
    }
    text.truncate(first_end.unwrap_or(text.len()));
}

/// Turns the values of a masked text into parameters.
pub(super) fn number_values(text: &str) -> String {
    text.split(VALUE)
        .enumerate()
        .map(|(at, part)| if at == 0 { part.to_owned() } else { format!("${at}{part}") })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_statement_have_one_shape() {
        for (sql, shape) in [
            (
                " SELECT  a1-2, -3.5e2 /* x */\n FROM \"t 1\" WHERE b = $1; ",
                "SELECT a1-$1, $2 FROM \"t 1\" WHERE b = $3",
            ),
            (
                "select f(1, 2), j ? 'k' where a in (1, 'b',3) or b = ARRAY[4,5]",
                "select f($1, $2), j ? $3 where a in ($4) or b = ARRAY[$5]",
            ),
            (
                "INSERT INTO t VALUES (now(), 'ä'), (NULL, 2) RETURNING a",
                "INSERT INTO t VALUES (now(), $1) RETURNING a",
            ),
            (
                &format!("insert into t values {}", "(1, 'ä'),".repeat(9000)),
                "insert into t values ($1, $2)",
            ),
        ] {
            assert_eq!(number_values(&mask_values(sql, ValueMasking::Values)), shape);
        }
    }

    #[test]
    fn no_quoted_text_remains_wherever_a_statement_ends() {
        let sql = "f('zz''zz', E'\\'zz', $a$ zz ä $a$, 7) -- zz\n/* zz */";
        assert_eq!(mask_values(sql, ValueMasking::Quoted), "f('?', E'?', '?', 7)");
        for (end, _) in sql.char_indices() {
            for masking in [ValueMasking::Quoted, ValueMasking::Values] {
                assert!(!mask_values(&sql[..end], masking).contains('z'), "{end}");
            }
        }
    }
}
