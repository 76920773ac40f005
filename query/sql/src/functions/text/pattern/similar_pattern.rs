//! Patterns of SIMILAR TO, translated into regular expressions.

use super::{super::super::Function, like_pattern::escape_character};
use crate::Error;

pub(in crate::functions::text) const FUNCTIONS: &[Function] = &[
    Function::new("similar_to_escape_1", |args| {
        args.unary(|pattern: &str| to_regex(pattern, Some('\\')))
    }),
    Function::new("similar_to_escape_2", |args| {
        args.binary(|pattern: &str, escape| to_regex(pattern, escape_character(escape)?))
    }),
    Function::new("similar_escape", |args| {
        args.binary(|pattern: Option<&str>, escape: Option<&str>| {
            let Some(pattern) = pattern else { return Ok(None) };
            let escape = escape.map_or(Ok(Some('\\')), escape_character)?;
            to_regex(pattern, escape).map(Some)
        })
    })
    .takes_null(),
];

/// Place within a set in brackets. A `]` at its start belongs to the set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bracket {
    /// Behind `[`.
    Start,
    /// Behind `[^`.
    Negated,
    /// Behind an element. Holds the number of open brackets.
    Within(usize),
}

/// Translates a pattern into a regular expression for the whole text. Escaped quotes divide it into three parts, of
/// which `substring` returns the second; the first takes as little text as possible.
pub(super) fn to_regex(pattern: &str, escape: Option<char>) -> Result<String, Error> {
    let mut regex = "^(?:".to_owned();
    let mut bracket = None;
    let mut quotes = 0;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        if Some(character) == escape {
            match characters.next() {
                Some('"') if bracket.is_none() => {
                    regex.push_str(match quotes {
                        0 => "){1,1}?(",
                        1 => "){1,1}(?:",
                        _ => return Err(too_many_quotes()),
                    });
                    quotes += 1;
                }
                Some(escaped) => {
                    regex.extend(['\\', escaped]);
                    bracket = bracket.map(|bracket| match bracket {
                        Bracket::Within(depth) => Bracket::Within(depth),
                        _ => Bracket::Within(1),
                    });
                }
                None => {}
            }
            continue;
        }
        if let Some(place) = bracket {
            if character == '\\' {
                regex.push('\\');
            }
            regex.push(character);
            bracket = within_bracket(place, character);
            continue;
        }
        match character {
            '[' => {
                regex.push('[');
                bracket = Some(Bracket::Start);
            }
            '%' => regex.push_str(".*"),
            '_' => regex.push('.'),
            '(' => regex.push_str("(?:"),
            '\\' | '.' | '^' | '$' => regex.extend(['\\', character]),
            other => regex.push(other),
        }
    }
    regex.push_str(")$");
    Ok(regex)
}

/// Returns the place behind a character in brackets; `None` behind the bracket that closes the set.
const fn within_bracket(place: Bracket, character: char) -> Option<Bracket> {
    let depth = if let Bracket::Within(depth) = place { depth } else { 1 };
    Some(match (place, character) {
        (Bracket::Start, '^') => Bracket::Negated,
        (Bracket::Within(1), ']') => return None,
        (Bracket::Within(depth), ']') => Bracket::Within(depth - 1),
        (_, '[') => Bracket::Within(depth + 1),
        _ => Bracket::Within(depth),
    })
}

fn too_many_quotes() -> Error {
    let message =
        "SQL regular expression may not contain more than two escape-double-quote separators";
    Error::of("2200C", message)
}
