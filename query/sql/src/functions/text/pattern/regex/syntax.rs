//! Syntax tree of a regular expression.

use std::sync::Arc;

use regex_syntax::hir::ClassUnicode;

use crate::functions::text::character_class::contains;

/// An expression.
#[derive(Debug)]
pub(super) enum Syntax {
    /// Matches the empty text.
    Empty,
    /// Matches one character of a set.
    OneOf(Arc<CharacterSet>),
    /// Matches the empty text at some places.
    Position(Position),
    /// Matches the empty text before or behind a match of another expression.
    Lookaround(Box<Lookaround>),
    /// Group with its number, from 0.
    Group(usize, Arc<Syntax>),
    /// Matches the text of a group again. Holds the group's expression.
    Reference(usize, Arc<Syntax>),
    /// Matches an expression several times.
    Repeat(Box<Repeat>),
    /// One expression after the other.
    Sequence(Vec<Syntax>),
    /// One of several expressions.
    Choice(Vec<Syntax>),
}

impl Syntax {
    /// Returns the expression for one character of a set.
    pub(super) fn one_of(class: ClassUnicode) -> Self {
        Self::OneOf(Arc::new(CharacterSet::new(class)))
    }

    /// Returns true if there are groups, or references to them.
    pub(super) fn has_groups(&self) -> bool {
        match self {
            Self::Group(..) | Self::Reference(..) => true,
            Self::Repeat(repeat) => repeat.syntax.has_groups(),
            Self::Sequence(all) | Self::Choice(all) => all.iter().any(Self::has_groups),
            Self::Empty | Self::OneOf(_) | Self::Position(_) | Self::Lookaround(_) => false,
        }
    }

    /// Appends the characters that must follow the start of the text, which turns `None` into a prefix. Returns true if the
    /// expression matches nothing else.
    pub(super) fn extend_prefix(&self, prefix: &mut Option<String>) -> bool {
        match (self, prefix.as_mut()) {
            (Self::Sequence(all), _) => all.iter().all(|own| own.extend_prefix(prefix)),
            (Self::Group(_, inner), _) => inner.extend_prefix(prefix),
            (Self::Position(Position::TextStart), None) => {
                *prefix = Some(String::new());
                true
            }
            (Self::OneOf(set), Some(text)) => match set.class.ranges() {
                [only] if only.start() == only.end() => {
                    text.push(only.start());
                    true
                }
                _ => false,
            },
            _ => false,
        }
    }
}

/// Set of characters with a fast test for ASCII.
#[derive(Debug)]
pub(super) struct CharacterSet {
    ascii: u128,
    /// The characters.
    pub(super) class: ClassUnicode,
}

impl CharacterSet {
    /// Prepares the test.
    pub(super) fn new(class: ClassUnicode) -> Self {
        let ascii = (0..128_u8).filter(|one| contains(&class, char::from(*one)));
        Self { ascii: ascii.fold(0, |set, one| set | 1 << one), class }
    }

    /// Returns true if the set has a character.
    pub(super) fn contains(&self, character: char) -> bool {
        match character.is_ascii() {
            true => self.ascii >> u32::from(character) & 1 == 1,
            false => contains(&self.class, character),
        }
    }
}

/// A place in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// Start of the text.
    TextStart,
    /// End of the text.
    TextEnd,
    /// Start of a line.
    LineStart,
    /// End of a line.
    LineEnd,
    /// Start of a word: `\m`.
    WordStart,
    /// End of a word: `\M`.
    WordEnd,
    /// Start or end of a word: `\y`.
    WordBoundary,
    /// Neither start nor end of a word: `\Y`.
    NoWordBoundary,
}

/// Condition on the text before or behind a place.
#[derive(Debug)]
pub(super) struct Lookaround {
    /// True if the text before the place counts.
    pub(super) behind: bool,
    /// True if the expression must not match.
    pub(super) negated: bool,
    /// The expression.
    pub(super) syntax: Syntax,
}

/// Repetition of an expression.
#[derive(Debug)]
pub(super) struct Repeat {
    /// The expression.
    pub(super) syntax: Syntax,
    /// Number of matches.
    pub(super) bounds: Bounds,
    /// Preferred number; `{3}` has none.
    pub(super) preference: Option<Preference>,
}

/// Number of matches of a repeated expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    /// Least number.
    pub(super) min: usize,
    /// Greatest number, if there is one.
    pub(super) max: Option<usize>,
}

/// Choice between matches of several lengths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preference {
    /// Longest match.
    Longer,
    /// Shortest match.
    Shorter,
}
