//! PostgreSQL's advanced regular expressions.
//!
//! They differ from those of the `regex` crate in syntax (`\m`, `[[:<:]]`, embedded options) and in the match that they
//! choose: the longest or the shortest one at the first possible place, by the preference of the whole expression, and
//! not the first that backtracking finds. So `'xabc' ~ 'a|abc'` matches `abc`, and `a+b*?` prefers long matches in both
//! parts.
//!
//! ```text
//! pattern ─parser─▶ syntax ─┬─ prefilter: first place of a match, by regex-automata
//!                           └─ program ─▶ matcher: end of the match and its groups
//! ```
//!
//! The prefilter may find places without a match, since it ignores lookaround, word boundaries and back references. It
//! never misses one.

mod matcher;
mod options;
mod parser;
mod prefilter;
mod program;
mod syntax;
#[cfg(test)]
mod tests;

use std::{fmt, ops::Range};

pub(super) use self::options::Options;
use self::{
    matcher::{Matcher, Workspace},
    prefilter::Prefilter,
    program::Program,
};
use crate::Error;

/// A compiled regular expression.
#[derive(Debug)]
pub(super) struct Regex {
    prefilter: Prefilter,
    program: Program,
    workspace: Workspace,
    /// Number of capturing groups.
    groups: usize,
}

/// A match: the places of the whole and of each group, which may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Match {
    /// Whole match.
    pub(super) span: Range<usize>,
    /// Groups, from the first.
    pub(super) groups: Vec<Option<Range<usize>>>,
}

impl Match {
    /// Returns the place of a group; 0 is the whole match.
    pub(super) fn group(&self, number: usize) -> Option<&Range<usize>> {
        match number.checked_sub(1) {
            None => Some(&self.span),
            Some(at) => self.groups.get(at)?.as_ref(),
        }
    }
}

impl Regex {
    /// Compiles a pattern.
    pub(super) fn new(pattern: &str, options: Options) -> Result<Self, Error> {
        Self::compile(&parser::parse(pattern, options)?)
    }

    fn compile(parsed: &parser::Parsed) -> Result<Self, Error> {
        Ok(Self {
            prefilter: Prefilter::new(&parsed.syntax)?,
            program: Program::new(&parsed.syntax, parsed.ignore_case)?,
            workspace: Workspace::default(),
            groups: parsed.groups,
        })
    }

    /// Returns the number of capturing groups.
    pub(super) const fn groups(&self) -> usize {
        self.groups
    }

    /// Returns true if the expression matches anywhere in a text.
    pub(super) fn is_match(&mut self, text: &str) -> bool {
        match self.prefilter.is_exact() {
            true => self.prefilter.is_match(text),
            false => self.find_at(text, 0).is_some(),
        }
    }

    /// Finds the first match that begins at `start` or later. Anchors see the text before `start`.
    pub(super) fn find_at(&mut self, text: &str, start: usize) -> Option<Match> {
        let mut from = start;
        loop {
            let begin = self.prefilter.find(text, from)?;
            let matcher = Matcher::new(&self.program, &mut self.workspace, text, self.groups);
            if let Some(found) = matcher.match_at(begin) {
                return Some(found);
            }
            from = next_character(text, begin)?;
        }
    }

    /// Iterates over all matches that do not overlap. After an empty one, the search goes on one character later.
    pub(super) const fn matches<'a>(&'a mut self, text: &'a str, start: usize) -> Matches<'a> {
        Matches { regex: self, text, next: Some(start) }
    }
}

/// Returns the beginning of all texts that match a pattern. It is empty for an invalid or too complex one, whose error the match reports.
#[must_use]
pub fn regex_prefix(pattern: &str) -> String {
    let Ok(parsed) = parser::parse(pattern, Options::default()) else { return String::new() };
    let mut prefix = None;
    parsed.syntax.extend_prefix(&mut prefix);
    prefix.filter(|_| Regex::compile(&parsed).is_ok()).unwrap_or_default()
}

/// Iterator over the matches in a text.
pub(super) struct Matches<'a> {
    regex: &'a mut Regex,
    text: &'a str,
    /// Place where the next search begins, unless the text is at its end.
    next: Option<usize>,
}

impl fmt::Debug for Matches<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Matches").field("next", &self.next).finish_non_exhaustive()
    }
}

impl Iterator for Matches<'_> {
    type Item = Match;

    fn next(&mut self) -> Option<Match> {
        let found = self.regex.find_at(self.text, self.next?)?;
        self.next = match found.span.is_empty() {
            true => next_character(self.text, found.span.end),
            false => Some(found.span.end),
        };
        Some(found)
    }
}

/// Returns the place behind the character at `at`; `None` at the end of the text.
fn next_character(text: &str, at: usize) -> Option<usize> {
    let character = text.get(at..)?.chars().next()?;
    Some(at + character.len_utf8())
}

/// Returns the error for a pattern that is not valid.
fn invalid(reason: &str) -> Error {
    Error::of("2201B", format_args!("invalid regular expression: {reason}"))
}

/// Returns the error for a pattern that takes too much memory or time to compile.
fn too_complex() -> Error {
    invalid("regular expression is too complex")
}
