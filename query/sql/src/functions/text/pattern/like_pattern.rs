//! LIKE and ILIKE.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, BooleanArray},
    buffer::BooleanBuffer,
};
use memchr::{memchr, memmem};

use super::{
    super::{
        super::{Arguments, Function, Value},
        letter_case::{lower, map_ascii},
    },
    compiled::CompiledPatterns,
};
use crate::Error;

pub(in crate::functions::text) const FUNCTIONS: &[Function] = &[
    Function::new("textlike", |args| like_text(args, false)),
    Function::new("textnlike", |args| like_text(args, true)),
    Function::new("namelike", |args| like_text(args, false)),
    Function::new("namenlike", |args| like_text(args, true)),
    Function::new("bytealike", |args| like::<&[u8]>(args, false)),
    Function::new("byteanlike", |args| like::<&[u8]>(args, true)),
    Function::new("texticlike", |args| like_in_any_case(args, false)),
    Function::new("texticnlike", |args| like_in_any_case(args, true)),
    Function::new("nameiclike", |args| like_in_any_case(args, false)),
    Function::new("nameicnlike", |args| like_in_any_case(args, true)),
    Function::new("like_escape", |args| {
        args.binary(|pattern: &str, escape| {
            let escape = escape_character(escape)?;
            Ok(replace_escape::<char, String>(pattern.chars(), escape, '\\'))
        })
    }),
    Function::new("like_escape_bytea", |args| {
        args.binary(|pattern: &[u8], escape: &[u8]| {
            let escape = match escape {
                [] => None,
                [only] => Some(*only),
                _ => return Err(invalid_escape()),
            };
            Ok(replace_escape::<u8, Vec<u8>>(pattern.iter().copied(), escape, b'\\'))
        })
    }),
];

fn like_text(args: &Arguments, negated: bool) -> Result<ArrayRef, Error> {
    let texts = args.array(0)?;
    let outcomes = constant_pattern(args)?.and_then(|pattern| match_all(&texts, pattern, negated));
    outcomes.map_or_else(|| like::<&str>(args, negated), Ok)
}

fn constant_pattern(args: &Arguments) -> Result<Option<&str>, Error> {
    let pattern = args.reader::<Option<&str>>(1)?;
    Ok(args.is_constant(1).then(|| pattern.value(0)).flatten())
}

/// Compares all texts with one pattern; `None` if a comparison could fail.
///
/// The bytes of all texts are searched at once for the longest word of the pattern, which skips the texts that lack it.
#[expect(clippy::indexing_slicing, reason = "the offsets of an array lie within its bytes")]
fn match_all(texts: &ArrayRef, pattern: &str, negated: bool) -> Option<ArrayRef> {
    let texts = texts.as_string_opt::<i32>().filter(|_| !pattern.ends_with('\\'))?;
    let compiled = LikePattern::new(pattern.as_bytes(), true);
    let is_searched = matches!(compiled, LikePattern::Part(_) | LikePattern::General { .. });
    let word = pattern
        .split(['%', '_', '\\'])
        .max_by_key(|word| word.len())
        .filter(|_| is_searched)
        .map(memmem::Finder::new);
    let ends = texts.value_offsets();
    let bytes = &texts.value_data()[..*ends.last()? as usize];
    let mut found = None;
    let passed = BooleanBuffer::collect_bool(texts.len(), |row| {
        let own = ends[row] as usize..ends[row + 1] as usize;
        if let Some(word) = word.as_ref().filter(|_| found < Some(own.start)) {
            found = Some(word.find(&bytes[own.start..]).map_or(usize::MAX, |at| own.start + at));
        }
        (found <= Some(own.end) && compiled.matches(&bytes[own]).is_ok_and(|yes| yes)) != negated
    });
    Some(Arc::new(BooleanArray::new(passed, texts.nulls().cloned())))
}

/// Compares texts or byte strings with patterns.
fn like<'a, T: Value<'a> + Elements + Copy + PartialEq>(
    args: &'a Arguments,
    negated: bool,
) -> Result<ArrayRef, Error> {
    let value = args.reader::<T>(0)?;
    let pattern = args.reader::<T>(1)?;
    let mut patterns = CompiledPatterns::new();
    args.each_row(&mut |row| {
        let compile = |key: &T| Ok(LikePattern::new(key.bytes(), T::CHARACTERS));
        let pattern = patterns.get(pattern.value(row), compile)?;
        Ok(pattern.matches(value.value(row).bytes())? != negated)
    })
}

/// Compares texts with patterns, both in lower case.
fn like_in_any_case(args: &Arguments, negated: bool) -> Result<ArrayRef, Error> {
    if let Some(pattern) = constant_pattern(args)?
        && let Some(texts) = map_ascii(&args.array(0)?, <[u8]>::to_ascii_lowercase)
        && let Some(outcomes) = match_all(&texts, &lower(pattern), negated)
    {
        return Ok(outcomes);
    }
    let text = args.reader::<&str>(0)?;
    let pattern = args.reader::<&str>(1)?;
    let mut patterns = CompiledPatterns::new();
    args.each_row(&mut |row| {
        let compile = |key: &&str| Ok(LikePattern::new(lower(key).as_bytes(), true));
        let pattern = patterns.get(pattern.value(row), compile)?;
        Ok(pattern.matches(lower(text.value(row)).as_bytes())? != negated)
    })
}

/// A text or a byte string.
trait Elements {
    /// True if `_` stands for a character, and not for a byte.
    const CHARACTERS: bool;

    fn bytes(&self) -> &[u8];
}

impl Elements for &str {
    const CHARACTERS: bool = true;

    fn bytes(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Elements for &[u8] {
    const CHARACTERS: bool = false;

    fn bytes(&self) -> &[u8] {
        self
    }
}

/// A compiled pattern. The usual forms have a fast search.
#[derive(Debug)]
enum LikePattern {
    /// `abc`
    Equal(Vec<u8>),
    /// `abc%`
    Prefix(Vec<u8>),
    /// `%abc`
    Suffix(Vec<u8>),
    /// `%abc%`
    Part(Box<memmem::Finder<'static>>),
    /// Any other form.
    General {
        tokens: Vec<Token>,
        /// True if `_` stands for a character.
        characters: bool,
    },
}

/// Part of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    /// A byte.
    Byte(u8),
    /// `_`
    One,
    /// `%`
    Any,
    /// An escape character at the end, which is an error if the comparison comes so far.
    LoneEscape,
}

impl LikePattern {
    fn new(pattern: &[u8], characters: bool) -> Self {
        let tokens = parse_tokens(pattern);
        let from_start = tokens.first() != Some(&Token::Any);
        let to_end = tokens.last() != Some(&Token::Any);
        let literal = tokens.iter().filter(|token| **token != Token::Any);
        let bytes: Option<Vec<u8>> = literal
            .map(|token| match token {
                Token::Byte(byte) => Some(*byte),
                _ => None,
            })
            .collect();
        let wildcards = usize::from(!from_start) + usize::from(!to_end);
        match bytes {
            // The only token may be a wildcard, which is both first and last.
            Some(bytes) if bytes.is_empty() && !tokens.is_empty() => Self::Prefix(bytes),
            Some(bytes) if bytes.len() + wildcards == tokens.len() => match (from_start, to_end) {
                (true, true) => Self::Equal(bytes),
                (true, false) => Self::Prefix(bytes),
                (false, true) => Self::Suffix(bytes),
                (false, false) => Self::Part(Box::new(memmem::Finder::new(&bytes).into_owned())),
            },
            _ => Self::General { tokens, characters },
        }
    }

    /// Returns true if the pattern describes the whole text.
    fn matches(&self, text: &[u8]) -> Result<bool, Error> {
        Ok(match self {
            Self::Equal(bytes) => text == bytes,
            Self::Prefix(bytes) => text.starts_with(bytes),
            Self::Suffix(bytes) => text.ends_with(bytes),
            Self::Part(finder) => finder.find(text).is_some(),
            Self::General { tokens, characters } => {
                return match_tokens(tokens, text, *characters);
            }
        })
    }
}

/// Splits a pattern. Neighbouring wildcards are ordered so that `%` comes last.
fn parse_tokens(pattern: &[u8]) -> Vec<Token> {
    let mut tokens = Vec::with_capacity(pattern.len());
    let mut bytes = pattern.iter();
    while let Some(byte) = bytes.next() {
        let last_any = tokens.last() == Some(&Token::Any);
        match byte {
            b'%' if last_any => {}
            b'%' => tokens.push(Token::Any),
            b'_' if last_any => tokens.insert(tokens.len() - 1, Token::One),
            b'_' => tokens.push(Token::One),
            b'\\' => tokens.push(bytes.next().map_or(Token::LoneEscape, |next| Token::Byte(*next))),
            other => tokens.push(Token::Byte(*other)),
        }
    }
    tokens
}

/// Compares a text with a pattern. After a difference, the text matched by the last `%` grows.
fn match_tokens(tokens: &[Token], text: &[u8], characters: bool) -> Result<bool, Error> {
    let mut pattern = tokens;
    let mut rest = text;
    // Pattern and text behind the last `%`.
    let mut retry: Option<(&[Token], &[u8])> = None;
    loop {
        match (pattern, rest) {
            ([], []) | ([Token::Any], _) => return Ok(true),
            ([Token::LoneEscape, ..], [_, ..]) => {
                let message = "LIKE pattern must not end with escape character";
                return Err(Error::of("22025", message));
            }
            ([Token::Any, next @ ..], _) => {
                pattern = next;
                retry = Some((next, rest));
                continue;
            }
            ([Token::One, next @ ..], [first, ..]) => {
                pattern = next;
                rest = rest.split_at(width(*first, characters).min(rest.len())).1;
                continue;
            }
            ([Token::Byte(byte), next @ ..], [first, behind @ ..]) if byte == first => {
                pattern = next;
                rest = behind;
                continue;
            }
            _ => {}
        }
        // Behind a `%` stands a byte, so that the next place to try is known.
        let Some((next, [_, behind @ ..])) = retry else { return Ok(false) };
        let Some(Token::Byte(byte)) = next.first() else { return Ok(false) };
        let Some(at) = memchr(*byte, behind) else { return Ok(false) };
        pattern = next;
        rest = behind.split_at(at).1;
        retry = Some((pattern, rest));
    }
}

/// Returns the number of bytes of the character that begins with `first`.
const fn width(first: u8, characters: bool) -> usize {
    match first {
        0xc0..=0xdf if characters => 2,
        0xe0..=0xef if characters => 3,
        0xf0.. if characters => 4,
        _ => 1,
    }
}

/// Rewrites a pattern with another escape character so that it has the usual one, the backslash.
fn replace_escape<T: Copy + PartialEq, R: Default + Extend<T>>(
    pattern: impl Iterator<Item = T>,
    escape: Option<T>,
    backslash: T,
) -> R {
    let mut result = R::default();
    let mut escaped = false;
    for element in pattern {
        if Some(element) == escape && !escaped {
            result.extend([backslash]);
            escaped = true;
            continue;
        }
        if element == backslash && !escaped {
            result.extend([backslash]);
        }
        result.extend([element]);
        escaped = false;
    }
    result
}

fn invalid_escape() -> Error {
    Error::of("22025", "invalid escape string")
        .with_hint("Escape string must be empty or one character.")
}

/// Returns the character of an ESCAPE clause; `None` if there shall be none.
pub(super) fn escape_character(escape: &str) -> Result<Option<char>, Error> {
    let mut characters = escape.chars();
    match (characters.next(), characters.next()) {
        (first, None) => Ok(first),
        _ => Err(invalid_escape()),
    }
}

#[cfg(test)]
mod tests {
    use arrow::{array::StringArray, datatypes::DataType};
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn a_constant_pattern_matches_as_one_for_each_row(
            texts in vec(option::of("[abA]{0,4}|[ab%\\\\Ä]{0,3}"), 5), pattern in "%?[abB%_\\\\ä]{0,3}%?", negated: bool,
        ) {
            let texts: ArrayRef = Arc::new(StringArray::from(texts).slice(1, 3));
            let [constant, each] = [1, 3].map(|rows| {
                let patterns = Arc::new(StringArray::new_repeated(&pattern, rows));
                Arguments::new(vec![(Arc::clone(&texts), false), (patterns, rows == 1)], 3, false, DataType::Boolean).unwrap()
            });
            for kernel in [like_text, like_in_any_case] {
                prop_assert_eq!(kernel(&constant, negated), kernel(&each, negated));
            }
        }
    }
}
