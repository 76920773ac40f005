//! The tokens of a body, with their places in its text.

use std::ops::Range;

use sqlparser::tokenizer::{Location, Token};

use super::invalid_syntax;
use crate::{
    Error,
    parser::{fold, syntax::lex},
};

/// A token with its place.
pub(super) struct PlacedToken {
    pub(super) token: Token,
    pub(super) start: Location,
    pub(super) bytes: Range<usize>,
}

/// A reader of tokens. Keywords and punctuation are compared by their text, so no quoted name or literal equals one.
pub(super) struct BodyTokens<'a> {
    pub(super) text: &'a str,
    pub(super) all: Vec<PlacedToken>,
    /// Position of the next token.
    pub(super) at: usize,
}

impl<'a> BodyTokens<'a> {
    pub(super) fn of(text: &'a str) -> Result<Self, Error> {
        let mut tokens = Vec::new();
        lex(text, &mut tokens)?;
        let mut rest = text.chars();
        let mut reached = Location::new(1, 1);
        let mut offset_of = |wanted: Location| {
            while reached < wanted {
                reached = match rest.next().expect("tokens lie in their text") {
                    '\n' => Location::new(reached.line + 1, 1),
                    _ => Location::new(reached.line, reached.column + 1),
                };
            }
            text.len() - rest.as_str().len()
        };
        let placed = tokens.into_iter().map(|token| PlacedToken {
            bytes: offset_of(token.span.start)..offset_of(token.span.end),
            start: token.span.start,
            token: token.token,
        });
        Ok(Self { text, all: placed.collect(), at: 0 })
    }

    /// Returns the bytes from the first to the last of these tokens.
    pub(super) fn bytes_of(&self, tokens: Range<usize>) -> Range<usize> {
        let ends = self.all.get(tokens).and_then(|tokens| tokens.first().zip(tokens.last()));
        ends.map_or(0..0, |(first, last)| first.bytes.start..last.bytes.end)
    }

    /// Returns the text of these tokens; it is empty after the last one.
    pub(super) fn text_of(&self, tokens: Range<usize>) -> &'a str {
        self.text.get(self.bytes_of(tokens)).expect("tokens end between characters")
    }

    pub(super) fn is_at(&self, at: usize, wanted: &str) -> bool {
        self.text_of(at..at + 1).eq_ignore_ascii_case(wanted)
    }

    pub(super) fn is_next(&self, wanted: &[&str]) -> bool {
        wanted.iter().any(|wanted| self.is_at(self.at, wanted))
    }

    pub(super) fn follows_period(&self, at: usize) -> bool {
        at > 0 && self.is_at(at - 1, ".")
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.at >= self.all.len()
    }

    /// Returns the line of the next token.
    pub(super) fn line(&self) -> u64 {
        self.all.get(self.at).map_or_else(|| self.last_line(), |token| token.start.line)
    }

    /// Returns the line of the token that was consumed last.
    pub(super) fn last_line(&self) -> u64 {
        self.all
            .get(self.at.saturating_sub(1))
            .or(self.all.last())
            .map_or(1, |token| token.start.line)
    }

    /// Consumes the next token if it has this text.
    pub(super) fn take(&mut self, wanted: &str) -> bool {
        let is_found = self.is_at(self.at, wanted);
        self.at += usize::from(is_found);
        is_found
    }

    pub(super) fn expect(&mut self, wanted: &str) -> Result<(), Error> {
        if self.take(wanted) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Consumes the next token if it is one of these words, and returns its entry.
    pub(super) fn take_entry<T: Copy>(
        &mut self,
        words: &[(&'static str, T)],
    ) -> Option<(&'static str, T)> {
        words.iter().copied().find(|(word, _)| self.take(word))
    }

    /// Consumes one of these words, and returns its meaning.
    pub(super) fn choose<T: Copy>(&mut self, words: &[(&'static str, T)]) -> Result<T, Error> {
        self.take_entry(words).map(|(_, meaning)| meaning).ok_or_else(|| self.unexpected())
    }

    pub(super) fn take_assignment(&mut self) -> bool {
        self.take(":=") || self.take("=")
    }

    /// Consumes the next token if it is a quoted literal, and returns its value.
    pub(super) fn take_string(&mut self) -> Option<String> {
        let text = match &self.all.get(self.at)?.token {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text.clone(),
            Token::DollarQuotedString(text) => text.value.clone(),
            _ => return None,
        };
        self.at += 1;
        Some(text)
    }

    /// Returns the name at a position. `$1` is a name, too.
    pub(super) fn name_at(&self, at: usize) -> Option<String> {
        let placed = self.all.get(at)?;
        match &placed.token {
            Token::Word(word) => Some(fold(&word.to_ident(placed.start.span_to(placed.start)))),
            Token::Placeholder(name) => Some(name.clone()),
            _ => None,
        }
    }

    /// Returns the parts of the name with periods that begins at a position.
    pub(super) fn names_at(&self, at: usize) -> Vec<String> {
        let places = (at..).step_by(2).take_while(|next| *next == at || self.follows_period(*next));
        places.map_while(|next| self.name_at(next)).collect()
    }

    pub(super) fn parse_name(&mut self) -> Result<String, Error> {
        let name = self.name_at(self.at).ok_or_else(|| self.unexpected())?;
        self.at += 1;
        Ok(name)
    }

    pub(super) fn parse_names(&mut self) -> Result<Vec<String>, Error> {
        let mut names = vec![self.parse_name()?];
        while self.take(".") {
            names.push(self.parse_name()?);
        }
        Ok(names)
    }

    /// Consumes at least one token, up to one of `ends` outside of brackets.
    pub(super) fn take_until(&mut self, ends: &[&str]) -> Result<Range<usize>, Error> {
        let start = self.at;
        let mut depth = 0_usize;
        while depth > 0 || !self.is_next(ends) || self.follows_period(self.at) {
            if self.is_next(&["(", "["]) {
                depth += 1;
            } else if self.is_next(&[")", "]"]) {
                depth = depth.checked_sub(1).ok_or_else(|| self.fault("mismatched parentheses"))?;
            } else if self.is_at_end() || self.is_next(&[";"]) {
                return Err(match ends.first().filter(|_| depth == 0) {
                    Some(end) => self.fault(&format!("missing \"{}\"", end.to_uppercase())),
                    None => self.fault("mismatched parentheses"),
                });
            }
            self.at += 1;
        }
        if self.at == start { Err(self.fault("missing expression")) } else { Ok(start..self.at) }
    }

    /// Returns the tokens between semicolons.
    pub(super) fn statements(&self) -> Vec<Range<usize>> {
        let ends = (0..self.all.len()).filter(|at| self.is_at(*at, ";")).chain([self.all.len()]);
        let parts = ends.scan(0, |start, end| Some(std::mem::replace(start, end + 1)..end));
        parts.filter(|part| !part.is_empty()).collect()
    }

    pub(super) fn unexpected(&mut self) -> Error {
        self.fault("syntax error")
    }

    /// Returns an error about the next token, and consumes it so that the error has its line.
    pub(super) fn fault(&mut self, message: &str) -> Error {
        self.at += 1;
        match self.text_of(self.at - 1..self.at) {
            "" => invalid_syntax(format_args!("{message} at end of input")),
            near => invalid_syntax(format_args!("{message} at or near \"{near}\"")),
        }
    }
}
