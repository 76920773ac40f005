//! Texts, byte strings and patterns.
//!
//! Positions and lengths of texts count characters. Upper and lower case, and the classes of characters, are those of
//! the C library for UTF-8: a letter has one counterpart, so that `upper('ß')` is `ß`.

mod byte_string;
mod character_class;
mod code_point;
mod concatenation;
mod encoding;
mod format;
mod letter_case;
mod padding;
mod pattern;
pub(super) mod quoting;
mod replacement;
mod substring;
mod text_array;
mod trigrams;
mod type_cast;

#[cfg(test)]
mod tests;

pub use self::pattern::regex_prefix;
use super::Function;
#[cfg(test)]
pub(super) use tests::check_calls;

/// Tables of the family, one a file.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    byte_string::FUNCTIONS,
    code_point::FUNCTIONS,
    concatenation::FUNCTIONS,
    encoding::FUNCTIONS,
    format::FUNCTIONS,
    letter_case::FUNCTIONS,
    padding::FUNCTIONS,
    pattern::LIKE_FUNCTIONS,
    pattern::REGEX_FUNCTIONS,
    pattern::SIMILAR_FUNCTIONS,
    quoting::FUNCTIONS,
    replacement::FUNCTIONS,
    substring::FUNCTIONS,
    trigrams::FUNCTIONS,
    type_cast::FUNCTIONS,
];
