//! Reads the text of a row, such as `(1,"a b",)`.

use hypertide_runtime::Error;

/// Returns the texts of exactly `count` fields; `None` is NULL.
pub(super) fn split_row(text: &str, count: usize) -> Result<Vec<Option<String>>, Error> {
    let malformed = |detail: &str| {
        Error::of("22P02", format_args!("malformed record literal: \"{text}\"")).with_detail(detail)
    };
    let unclosed = || malformed("The row has no end.");
    let inner = text
        .trim_ascii()
        .strip_prefix('(')
        .ok_or_else(|| malformed("A row begins with a parenthesis."))?;
    let mut rest = inner.chars().peekable();
    let mut fields = Vec::with_capacity(count);
    let mut field: Option<String> = None;
    let mut is_quoted = false;
    while fields.len() < count {
        match rest.next().ok_or_else(unclosed)? {
            '\\' => field.get_or_insert_default().push(rest.next().ok_or_else(unclosed)?),
            '"' => {
                let doubled = rest.next_if(|next| is_quoted && *next == '"');
                field.get_or_insert_default().extend(doubled);
                is_quoted ^= doubled.is_none();
            }
            end @ (',' | ')') if !is_quoted => {
                fields.push(field.take());
                if (end == ')') != (fields.len() == count) {
                    return Err(malformed(&format!("The row must have {count} fields.")));
                }
            }
            other => field.get_or_insert_default().push(other),
        }
    }
    if rest.next().is_none() { Ok(fields) } else { Err(malformed("Text follows the row.")) }
}
