//! Text of PostgreSQL's types `json` and `jsonb`.
//!
//! A `json` value keeps its text. A `jsonb` value has the canonical one: members sorted by the length of their keys and
//! then by bytes, only the last of equal keys, numbers as numerics, and PostgreSQL's spacing. Values inside of valid text
//! are read by skipping over the rest, without building a tree.

pub mod canonical;
mod escape;
mod lexer;
mod order;
mod parser;
mod slice;
#[cfg(test)]
mod tests;

use canonical::CanonicalWriter;
pub use escape::write_string;
pub use order::{compare_keys, sort_key};
use parser::{JsonCheck, parse};
pub use slice::{JsonElements, JsonKind, JsonMembers, JsonSlice, decode_string};

use crate::Error;

/// Greatest depth of nested arrays and objects.
const DEPTH_MAX: usize = 1000;

/// Checks the text of a `json` value.
pub fn check(text: &str) -> Result<(), Error> {
    parse(text, &mut JsonCheck::<false>)
}

/// Returns the text of a value in the canonical form of `jsonb`.
pub fn canonical(text: &str) -> Result<String, Error> {
    let mut writer = CanonicalWriter::with_capacity(text.len());
    parse(text, &mut writer)?;
    Ok(writer.finish())
}
