//! Passes on the syntax of unique keys for which sqlparser's tree has no place.

use std::ops::Range;

use sqlparser::{keywords::Keyword, tokenizer::Token};

use super::{Rewrite, word};
use crate::quoting::{quoted, standard_literal};

impl Rewrite<'_> {
    /// Turns a target of ON CONFLICT with expressions or WHERE into a name that holds their texts.
    pub(super) fn conflict_target(&mut self, at: usize) {
        if self.word(at, -1) != Some(Keyword::ON) || !self.is(at, 1, &Token::LParen) {
            return;
        }
        let close = self.closing(at + 1);
        let is_action = |at: &usize| self.word(*at, 0) == Some(Keyword::DO);
        let Some(action) = (close..self.tokens.len()).find(is_action) else { return };
        let has_expressions = (at + 2..close)
            .any(|at| !matches!(self.token(at, 0), Some(Token::Word(_) | Token::Comma)));
        let predicate = match self.word(close, 1) {
            Some(Keyword::WHERE) => self.text_of(close + 2..action),
            Some(Keyword::DO) if has_expressions => "true".to_owned(),
            _ => return,
        };
        let part = |text: &str| Token::make_word(text, Some('"'));
        let name = [
            part(""),
            Token::Period,
            part(&self.text_of(at + 2..close)),
            Token::Period,
            part(&predicate),
        ];
        self.replace(
            at + 1..action,
            [word("ON"), word("CONSTRAINT")].into_iter().chain(name).collect(),
        );
    }

    /// Returns true for the token after `UNIQUE [NULLS NOT DISTINCT]`.
    pub(super) fn follows_unique(&self, at: usize) -> bool {
        use Keyword::{DISTINCT, NOT, NULLS, UNIQUE};
        let before = [-3, -2, -1].map(|distance| self.word(at, distance));
        matches!(before, [.., Some(UNIQUE)] | [Some(NULLS), Some(NOT), Some(DISTINCT)])
    }

    /// Returns a text that the lexer splits into these tokens.
    fn text_of(&self, range: Range<usize>) -> String {
        let texts = range.filter_map(|at| self.token(at, 0)).map(|token| match token {
            Token::SingleQuotedString(text)
            | Token::EscapedStringLiteral(text)
            | Token::UnicodeStringLiteral(text) => standard_literal(text),
            Token::Word(name) if name.quote_style.is_some() => quoted(&name.value),
            other => other.to_string(),
        });
        texts.collect::<Vec<_>>().join(" ")
    }
}
