//! Texts with other characters, or with the same ones in another order.

use std::borrow::Cow;

use memchr::memmem;

use super::super::Function;
use crate::{Error, functions::growth::Growth};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("replace_text", |args| {
        let growth = Growth::default();
        args.ternary(|text, from, to| replace(&growth, text, from, to))
    }),
    Function::new("translate", |args| args.ternary(translate)),
    Function::new("text_reverse", |args| {
        args.unary(|text: &str| Ok(text.chars().rev().collect::<String>()))
    }),
];

/// Replaces all occurrences of a text.
fn replace<'a>(
    growth: &Growth,
    text: &'a str,
    from: &str,
    to: &str,
) -> Result<Cow<'a, str>, Error> {
    if from.is_empty() || memmem::find(text.as_bytes(), from.as_bytes()).is_none() {
        return Ok(text.into());
    }
    if to.len() > from.len() {
        growth.add(text.matches(from).count().saturating_mul(to.len() - from.len()))?;
    }
    Ok(text.replace(from, to).into())
}

/// Replaces each character of `from` by that at the same position in `to`, or removes it if there is none.
fn translate(text: &str, from: &str, to: &str) -> Result<String, Error> {
    let translate = |character| match from.chars().position(|one| one == character) {
        Some(at) => to.chars().nth(at),
        None => Some(character),
    };
    Ok(text.chars().filter_map(translate).collect())
}
