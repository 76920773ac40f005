//! Texts made longer or shorter at their ends.

use super::{
    super::Function,
    substring::{Sequence as _, to_count},
};
use crate::{Error, functions::growth::Growth};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("lpad", |args| {
        let growth = Growth::default();
        args.ternary(|text, length, fill| pad(&growth, text, length, fill, true))
    }),
    Function::new("rpad", |args| {
        let growth = Growth::default();
        args.ternary(|text, length, fill| pad(&growth, text, length, fill, false))
    }),
    Function::new("lpad_text_int4", |args| {
        let growth = Growth::default();
        args.binary(|text, length| pad(&growth, text, length, " ", true))
    }),
    Function::new("rpad_text_int4", |args| {
        let growth = Growth::default();
        args.binary(|text, length| pad(&growth, text, length, " ", false))
    }),
    Function::new("repeat", |args| {
        let growth = Growth::default();
        args.binary(|text, count| repeat(&growth, text, count))
    }),
    Function::new("btrim", |args| {
        args.binary(|text: &str, set: &str| Ok(text.trim_matches(|one| set.contains(one))))
    }),
    Function::new("ltrim", |args| {
        args.binary(|text: &str, set: &str| Ok(text.trim_start_matches(|one| set.contains(one))))
    }),
    Function::new("rtrim", |args| {
        args.binary(|text: &str, set: &str| Ok(text.trim_end_matches(|one| set.contains(one))))
    }),
    Function::new("btrim1", |args| args.unary(|text: &str| Ok(text.trim_matches(' ')))),
    Function::new("ltrim1", |args| args.unary(|text: &str| Ok(text.trim_start_matches(' ')))),
    Function::new("rtrim1", |args| args.unary(|text: &str| Ok(text.trim_end_matches(' ')))),
];

/// Cuts a text to a number of characters, or fills it up on one side.
fn pad(
    growth: &Growth,
    text: &str,
    length: i32,
    fill: &str,
    on_the_left: bool,
) -> Result<String, Error> {
    let length = to_count(length.into());
    let (kept, rest) = text.divide(length);
    let missing = match rest.is_empty() && !fill.is_empty() {
        true => length - kept.length(),
        false => 0,
    };
    // As in PostgreSQL, each character counts with its greatest size.
    growth.add(missing.saturating_mul(char::MAX.len_utf8()))?;
    let added = fill.chars().cycle().take(missing);
    Ok(match on_the_left {
        true => added.chain(kept.chars()).collect(),
        false => kept.chars().chain(added).collect(),
    })
}

/// Returns a text several times.
fn repeat(growth: &Growth, text: &str, count: i32) -> Result<String, Error> {
    let count = to_count(count.into());
    growth.add(text.len().saturating_mul(count))?;
    Ok(text.repeat(count))
}
