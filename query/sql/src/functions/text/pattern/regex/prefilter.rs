//! Search for the first place where an expression may match.

use regex_automata::{Input, meta};
use regex_syntax::hir::{Class, Dot, Hir, Look, Repetition};

use super::{
    syntax::{Position, Repeat, Syntax},
    too_complex,
};
use crate::Error;

/// Greatest size of a compiled expression in bytes.
const SIZE_MAX: usize = 10 << 20;

/// Finds the places where an expression may match. It ignores conditions that `regex-automata` does not have.
#[derive(Debug)]
pub(super) struct Prefilter {
    regex: meta::Regex,
    /// True if nothing is ignored.
    exact: bool,
}

impl Prefilter {
    /// Prepares the search.
    pub(super) fn new(syntax: &Syntax) -> Result<Self, Error> {
        let mut exact = true;
        let hir = translate(syntax, &mut exact);
        let config = meta::Config::new().nfa_size_limit(Some(SIZE_MAX));
        let regex = meta::Builder::new().configure(config).build_from_hir(&hir);
        Ok(Self { regex: regex.map_err(|_| too_complex())?, exact })
    }

    /// Returns true if each place that is found begins a match.
    pub(super) const fn is_exact(&self) -> bool {
        self.exact
    }

    /// Returns true if there may be a match anywhere in a text.
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// Returns the first place at `start` or later where a match may begin.
    pub(super) fn find(&self, text: &str, start: usize) -> Option<usize> {
        let input = Input::new(text).range(start..);
        Some(self.regex.search(&input)?.start())
    }
}

/// Translates an expression. Clears `exact` if the result matches more than the expression.
fn translate(syntax: &Syntax, exact: &mut bool) -> Hir {
    match syntax {
        Syntax::Empty => Hir::empty(),
        Syntax::OneOf(set) => Hir::class(Class::Unicode(set.class.clone())),
        Syntax::Position(position) => match position {
            Position::TextStart => Hir::look(Look::Start),
            Position::TextEnd => Hir::look(Look::End),
            Position::LineStart => Hir::look(Look::StartLF),
            Position::LineEnd => Hir::look(Look::EndLF),
            // Words of regex-automata have other characters, and cost much time in texts that are not ASCII.
            Position::WordStart
            | Position::WordEnd
            | Position::WordBoundary
            | Position::NoWordBoundary => ignore(exact),
        },
        Syntax::Lookaround(_) => ignore(exact),
        Syntax::Group(_, syntax) => translate(syntax, exact),
        Syntax::Reference(_, syntax) => {
            *exact = false;
            let copy = translate(syntax, exact);
            if copy.properties().look_set().is_empty() {
                return copy;
            }
            // The anchors of the group need not hold at the place of the reference.
            let sub = Box::new(Hir::dot(Dot::AnyChar));
            Hir::repetition(Repetition { min: 0, max: None, greedy: true, sub })
        }
        Syntax::Repeat(repeat) => {
            let Repeat { syntax, bounds, .. } = repeat.as_ref();
            let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
            let sub = Box::new(translate(syntax, exact));
            let min = count(bounds.min);
            let max = bounds.max.map(count);
            Hir::repetition(Repetition { min, max, greedy: true, sub })
        }
        Syntax::Sequence(items) => Hir::concat(translate_all(items, exact)),
        Syntax::Choice(branches) => Hir::alternation(translate_all(branches, exact)),
    }
}

fn translate_all(all: &[Syntax], exact: &mut bool) -> Vec<Hir> {
    all.iter().map(|syntax| translate(syntax, exact)).collect()
}

/// Stands for a condition that is not checked.
fn ignore(exact: &mut bool) -> Hir {
    *exact = false;
    Hir::empty()
}
