//! Upper and lower case.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, StringArray},
    buffer::OffsetBuffer,
};

use super::{
    super::{Arguments, Function},
    character_class::is_alphanumeric,
};
use crate::Error;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("lower", lower_all),
    Function::new("upper", |args| {
        map_ascii(&args.array(0)?, <[u8]>::to_ascii_uppercase)
            .map_or_else(|| args.unary(|text| Ok(upper(text))), Ok)
    }),
    Function::new("initcap", |args| args.unary(|text| Ok(capitalize(text)))),
];

fn lower_all(args: &Arguments) -> Result<ArrayRef, Error> {
    map_ascii(&args.array(0)?, <[u8]>::to_ascii_lowercase)
        .map_or_else(|| args.unary(|text| Ok(lower(text))), Ok)
}

/// Changes the letters of all texts at once; `None` unless they are ASCII.
pub(super) fn map_ascii(texts: &ArrayRef, change: fn(&[u8]) -> Vec<u8>) -> Option<ArrayRef> {
    let texts = texts.as_string_opt::<i32>()?;
    let ends = texts.value_offsets();
    let (first, last) = (*ends.first()?, *ends.last()?);
    let bytes =
        texts.value_data().get(first as usize..last as usize).filter(|own| own.is_ascii())?;
    let ends = OffsetBuffer::new(ends.iter().map(|end| end - first).collect());
    Some(Arc::new(StringArray::new(ends, change(bytes).into(), texts.nulls().cloned())))
}

/// Returns the lower case of a letter; other characters stay.
pub(super) fn lower_character(character: char) -> char {
    // `İ` has two characters in lower case, of which the C library takes the first.
    character.to_lowercase().next().unwrap_or(character)
}

/// Returns the upper case of a letter; other characters stay, and so do letters with several characters in upper case.
pub(super) fn upper_character(character: char) -> char {
    let mut upper = character.to_uppercase();
    match (upper.next(), upper.next()) {
        (Some(only), None) => only,
        _ => upper_with_iota(character),
    }
}

/// Returns the upper case of a Greek letter with a iota below it, which Unicode has as one character, too.
fn upper_with_iota(character: char) -> char {
    let distance = match character {
        '\u{1f80}'..='\u{1f87}' | '\u{1f90}'..='\u{1f97}' | '\u{1fa0}'..='\u{1fa7}' => 8,
        '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => 9,
        _ => 0,
    };
    char::from_u32(u32::from(character) + distance).unwrap_or(character)
}

/// Returns a text in lower case.
pub(super) fn lower(text: &str) -> Cow<'_, str> {
    if !text.is_ascii() {
        return text.chars().map(lower_character).collect();
    }
    match text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => text.to_ascii_lowercase().into(),
        false => text.into(),
    }
}

fn upper(text: &str) -> Cow<'_, str> {
    if !text.is_ascii() {
        return text.chars().map(upper_character).collect();
    }
    match text.bytes().any(|byte| byte.is_ascii_lowercase()) {
        true => text.to_ascii_uppercase().into(),
        false => text.into(),
    }
}

/// Returns a text with each word in lower case but for its first letter.
fn capitalize(text: &str) -> String {
    let mut within_word = false;
    let change = |character| {
        let changed = match within_word {
            true => lower_character(character),
            false => upper_character(character),
        };
        within_word = is_alphanumeric(character);
        changed
    };
    text.chars().map(change).collect()
}
