//! Parser of regular expressions.

mod bracket;
mod character_range;
mod escape;

use std::sync::Arc;

use regex_syntax::hir::ClassUnicode;

use self::{
    character_range::{code_range, range},
    escape::Escape,
};
use super::{
    invalid,
    options::Options,
    syntax::{Bounds, Lookaround, Position, Preference, Repeat, Syntax},
    too_complex,
};
use crate::Error;

/// Greatest number in `{m,n}`.
const REPEAT_MAX: usize = 255;
/// Greatest depth of parentheses, so that recursion cannot exhaust the stack.
const DEPTH_MAX: usize = 100;
/// Greatest number of groups, for the same reason.
const GROUPS_MAX: usize = 1000;

const BAD_QUANTIFIER: &str = "quantifier operand invalid";
const BAD_COUNT: &str = "invalid repetition count(s)";
const BAD_PARENTHESES: &str = "parentheses () not balanced";
const BAD_REFERENCE: &str = "invalid backreference number";

/// A parsed pattern.
pub(super) struct Parsed {
    /// Its expression.
    pub(super) syntax: Syntax,
    /// Number of its capturing groups.
    pub(super) groups: usize,
    /// True if upper and lower case are the same, by an option or in the pattern itself.
    pub(super) ignore_case: bool,
}

/// Parses a pattern.
pub(super) fn parse(pattern: &str, options: Options) -> Result<Parsed, Error> {
    let mut parser =
        Parser { rest: pattern, options, groups: Vec::new(), depth: 0, lookarounds: 0 };
    parser.prefixes()?;
    let syntax = match parser.options.literal {
        true => Syntax::Sequence(parser.rest.chars().map(|one| parser.character(one)).collect()),
        false => parser.choice()?,
    };
    if !parser.options.literal && !parser.rest.is_empty() {
        return Err(invalid(BAD_PARENTHESES));
    }
    let ignore_case = parser.options.ignore_case;
    Ok(Parsed { syntax, groups: parser.groups.len(), ignore_case })
}

/// The part of a pattern that is not yet parsed.
struct Parser<'a> {
    rest: &'a str,
    options: Options,
    /// Expressions of the groups so far; `None` for those that are not yet closed.
    groups: Vec<Option<Arc<Syntax>>>,
    depth: usize,
    /// Number of lookaround conditions around this place.
    lookarounds: usize,
}

impl Parser<'_> {
    /// Consumes a text if the rest begins with it.
    fn eat(&mut self, text: &str) -> bool {
        match self.rest.strip_prefix(text) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    /// Consumes a character.
    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let next = characters.next();
        self.rest = characters.as_str();
        next
    }

    /// Reads `***=`, `***:` and options such as `(?i)`.
    fn prefixes(&mut self) -> Result<(), Error> {
        if self.options.literal {
            return Ok(());
        }
        if self.eat("***=") {
            self.options.literal = true;
            return Ok(());
        }
        if !self.eat("***:") && self.rest.starts_with("***") {
            return Err(invalid(BAD_QUANTIFIER));
        }
        let letters = self.rest.strip_prefix("(?").unwrap_or_default();
        if !letters.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Ok(());
        }
        const BAD_OPTION: &str = "invalid embedded option";
        let (letters, rest) = letters.split_once(')').ok_or_else(|| invalid(BAD_OPTION))?;
        for letter in letters.chars() {
            match letter {
                'q' => self.options.literal = true,
                letter if !self.options.apply(letter)? => return Err(invalid(BAD_OPTION)),
                _ => {}
            }
        }
        self.rest = rest;
        Ok(())
    }

    /// Skips comments, and blanks if they have no meaning.
    fn skip_comments(&mut self) {
        loop {
            if self.options.expanded {
                self.rest = self
                    .rest
                    .trim_start_matches(|one: char| one.is_ascii_whitespace() || one == '\u{b}');
                if self.rest.starts_with('#') {
                    self.rest = self.rest.find('\n').map_or("", |end| self.rest.split_at(end).1);
                    continue;
                }
            }
            let Some(comment) = self.rest.strip_prefix("(?#") else { return };
            self.rest = comment.split_once(')').map_or("", |(_, rest)| rest);
        }
    }

    /// Parses expressions separated by `|`.
    fn choice(&mut self) -> Result<Syntax, Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(too_complex());
        }
        let first = self.sequence()?;
        let mut branches = vec![first];
        while self.eat("|") {
            branches.push(self.sequence()?);
        }
        self.depth -= 1;
        Ok(match branches.len() {
            1 => branches.remove(0),
            _ => Syntax::Choice(branches),
        })
    }

    /// Parses expressions that follow one another.
    fn sequence(&mut self) -> Result<Syntax, Error> {
        let mut items = Vec::new();
        loop {
            self.skip_comments();
            if self.rest.is_empty() || self.rest.starts_with(['|', ')']) {
                return Ok(Syntax::Sequence(items));
            }
            let item = self.atom()?;
            // Conditions on a place cannot be repeated: a quantifier behind them fails as one without operand.
            items.push(match item {
                Syntax::Position(_) | Syntax::Lookaround(_) => item,
                item => self.repeated(item)?,
            });
        }
    }

    /// Parses an expression without the quantifier behind it.
    fn atom(&mut self) -> Result<Syntax, Error> {
        if self.eat("[[:<:]]") {
            return Ok(Syntax::Position(Position::WordStart));
        }
        if self.eat("[[:>:]]") {
            return Ok(Syntax::Position(Position::WordEnd));
        }
        let Some(first) = self.next() else { return Ok(Syntax::Empty) };
        match first {
            '*' | '+' | '?' => Err(invalid(BAD_QUANTIFIER)),
            '{' if self.at_count() => Err(invalid(BAD_QUANTIFIER)),
            '^' if self.options.newline_anchors => Ok(Syntax::Position(Position::LineStart)),
            '^' => Ok(Syntax::Position(Position::TextStart)),
            '$' if self.options.newline_anchors => Ok(Syntax::Position(Position::LineEnd)),
            '$' => Ok(Syntax::Position(Position::TextEnd)),
            '.' => Ok(Syntax::one_of(self.without_newline(range('\0', char::MAX, false)))),
            '[' => self.bracket(),
            '(' => self.parentheses(),
            '\\' => match self.escape()? {
                Escape::Character(code) => {
                    Ok(Syntax::one_of(code_range(code, code, self.options.ignore_case)))
                }
                Escape::Class(class) => Ok(Syntax::one_of(class)),
                Escape::Position(position) => Ok(Syntax::Position(position)),
                Escape::Reference(group) => self.reference(group),
            },
            other => Ok(self.character(other)),
        }
    }

    /// Returns the expression for a character, in both cases if they are the same.
    fn character(&self, character: char) -> Syntax {
        Syntax::one_of(range(character, character, self.options.ignore_case))
    }

    /// Removes the newline from a set that has it only because it excludes nothing or other characters.
    fn without_newline(&self, mut class: ClassUnicode) -> ClassUnicode {
        if self.options.newline_stops {
            class.difference(&range('\n', '\n', false));
        }
        class
    }

    /// Parses the rest of an expression in parentheses.
    fn parentheses(&mut self) -> Result<Syntax, Error> {
        let lookaround =
            [("?=", false, false), ("?!", false, true), ("?<=", true, false), ("?<!", true, true)]
                .into_iter()
                .find(|(prefix, ..)| self.eat(prefix));
        if let Some((_, behind, negated)) = lookaround {
            self.lookarounds += 1;
            let syntax = self.inner()?;
            self.lookarounds -= 1;
            return Ok(Syntax::Lookaround(Box::new(Lookaround { behind, negated, syntax })));
        }
        if self.eat("?:") {
            return self.inner();
        }
        if self.rest.starts_with('?') {
            return Err(invalid(BAD_QUANTIFIER));
        }
        if self.lookarounds > 0 {
            return self.inner();
        }
        let number = self.groups.len();
        if number == GROUPS_MAX {
            return Err(too_complex());
        }
        self.groups.push(None);
        let syntax = Arc::new(self.inner()?);
        if let Some(group) = self.groups.get_mut(number) {
            *group = Some(Arc::clone(&syntax));
        }
        Ok(Syntax::Group(number, syntax))
    }

    /// Parses an expression and the parenthesis behind it.
    fn inner(&mut self) -> Result<Syntax, Error> {
        let syntax = self.choice()?;
        match self.eat(")") {
            true => Ok(syntax),
            false => Err(invalid(BAD_PARENTHESES)),
        }
    }

    /// Returns the expression for `\1`, which counts groups from 1.
    fn reference(&self, group: usize) -> Result<Syntax, Error> {
        let number = group.checked_sub(1).filter(|_| self.lookarounds == 0);
        let syntax = number.and_then(|number| Some((number, self.groups.get(number)?.as_ref()?)));
        let (number, syntax) = syntax.ok_or_else(|| invalid(BAD_REFERENCE))?;
        Ok(Syntax::Reference(number, Arc::clone(syntax)))
    }

    /// Returns true if the text behind `{` is a number, so that the brace begins a quantifier.
    fn at_count(&self) -> bool {
        let rest = match self.options.expanded {
            true => self.rest.trim_start(),
            false => self.rest,
        };
        rest.starts_with(|first: char| first.is_ascii_digit())
    }

    /// Parses the quantifier behind an expression, if there is one.
    fn repeated(&mut self, syntax: Syntax) -> Result<Syntax, Error> {
        self.skip_comments();
        let (min, max) = match self.rest.chars().next() {
            Some('*') => (0, None),
            Some('+') => (1, None),
            Some('?') => (0, Some(1)),
            Some('{') => return self.counted(syntax),
            _ => return Ok(syntax),
        };
        self.next();
        let preference = Some(self.preference());
        Ok(Syntax::Repeat(Box::new(Repeat { syntax, bounds: Bounds { min, max }, preference })))
    }

    /// Reads the `?` that asks for the shortest match.
    fn preference(&mut self) -> Preference {
        match self.eat("?") {
            true => Preference::Shorter,
            false => Preference::Longer,
        }
    }

    /// Parses `{m}`, `{m,}` or `{m,n}` behind an expression.
    fn counted(&mut self, syntax: Syntax) -> Result<Syntax, Error> {
        let start = self.rest;
        self.eat("{");
        if !self.at_count() {
            self.rest = start;
            return Ok(syntax);
        }
        let min = self.count()?;
        let several = self.eat(",");
        self.skip_blanks();
        let max = match several {
            true if self.at_count() => Some(self.count()?),
            true => None,
            false => Some(min),
        };
        if self.rest.is_empty() {
            return Err(invalid("braces {} not balanced"));
        }
        if max.is_some_and(|max| max < min) || !self.eat("}") {
            return Err(invalid(BAD_COUNT));
        }
        let preference = several.then_some(self.preference());
        Ok(match max {
            Some(0) => Syntax::Empty,
            _ => {
                Syntax::Repeat(Box::new(Repeat { syntax, bounds: Bounds { min, max }, preference }))
            }
        })
    }

    /// Reads a number within braces.
    fn count(&mut self) -> Result<usize, Error> {
        self.skip_blanks();
        let digits = self.rest.find(|one: char| !one.is_ascii_digit()).unwrap_or(self.rest.len());
        let (digits, rest) = self.rest.split_at(digits);
        self.rest = rest;
        self.skip_blanks();
        let count = digits.parse().ok().filter(|count| *count <= REPEAT_MAX);
        count.ok_or_else(|| invalid(BAD_COUNT))
    }

    /// Skips blanks within braces if they have no meaning.
    fn skip_blanks(&mut self) {
        if self.options.expanded {
            self.rest = self.rest.trim_start();
        }
    }
}
