//! Rewrites ASOF JOIN, which sqlparser knows only in Snowflake's form.
//!
//! | Join | Tokens for sqlparser |
//! |---|---|
//! | `ASOF LEFT JOIN t ON c` | `LEFT JOIN t ON "ASOF JOIN" AND c` |
//! | `ASOF JOIN t USING (a, b)` | `JOIN t USING ("ASOF JOIN", a, b)` |
//!
//! The word is not reserved. In `FROM t asof JOIN u` it is an alias, as in PostgreSQL, unless ON or the select list has `t.column`,
//! which that alias would make invalid.

use sqlparser::{
    keywords::Keyword,
    tokenizer::{Token, Word},
};

use super::{Rewrite, is_reserved, word};
use crate::parser::syntax::keywords::is_name_of_function;

/// The quoted name that marks the condition of an ASOF JOIN.
pub const ASOF_MARK: &str = "ASOF JOIN";

impl Rewrite<'_> {
    /// Applies the rule for the word ASOF.
    pub(super) fn asof_join(&mut self, at: usize) {
        let Some(join) = self.join_after(at).filter(|_| self.ends_operand(at)) else { return };
        let Some(condition) = self.condition_of_join(join) else { return };
        let is_on = self.word(condition, 0) == Some(Keyword::ON);
        if self.is_place_of_alias(at) && !self.needs_table_name(at - 1, condition) {
            return;
        }
        let (first, separator) =
            if is_on { (condition + 1, word("AND")) } else { (condition + 2, Token::Comma) };
        self.remove(at..at + 1);
        self.replace(first..first, vec![Token::make_word(ASOF_MARK, Some('"')), separator]);
    }

    /// Returns the position of JOIN, if only its kind stands between a token and it.
    fn join_after(&self, at: usize) -> Option<usize> {
        use Keyword::{FULL, INNER, JOIN, LEFT, OUTER, RIGHT};
        let is_kind =
            |at: &usize| matches!(self.word(*at, 0), Some(FULL | INNER | LEFT | OUTER | RIGHT));
        (at + 1..at + 4).find(|at| !is_kind(at)).filter(|at| self.word(*at, 0) == Some(JOIN))
    }

    /// Returns true if a table or a condition may end before a token.
    fn ends_operand(&self, at: usize) -> bool {
        use Keyword::{END, ESCAPE, FALSE, ILIKE, JOIN, LIKE, NULL, TRUE, ZONE};
        match self.token(at, -1) {
            Some(Token::Word(_)) if self.is(at, -2, &Token::Period) => true,
            Some(Token::Word(before)) => match before.keyword {
                END | FALSE | NULL | TRUE => true,
                ESCAPE | ILIKE | JOIN | LIKE => false,
                ZONE => self.word(at, -3) != Some(Keyword::AT),
                other => !is_reserved(other),
            },
            Some(
                Token::RParen
                | Token::RBracket
                | Token::Number(..)
                | Token::Placeholder(_)
                | Token::SingleQuotedString(_),
            ) => true,
            _ => false,
        }
    }

    /// Returns the positions after a token that lie in the same parentheses.
    pub(super) fn siblings_after(&self, at: usize) -> impl Iterator<Item = usize> {
        let next = |at: &usize| {
            Some(if self.is(*at, 0, &Token::LParen) { self.closing(*at) } else { *at } + 1)
        };
        std::iter::successors(Some(at + 1), next).take_while(|at| {
            !matches!(self.token(*at, 0), None | Some(Token::RParen | Token::SemiColon))
        })
    }

    /// Returns the position of ON or USING.
    fn condition_of_join(&self, join: usize) -> Option<usize> {
        let is_clause = |at: &usize| {
            matches!(self.word(*at, 0), Some(Keyword::JOIN | Keyword::ON | Keyword::USING))
        };
        self.siblings_after(join)
            .find(is_clause)
            .filter(|at| self.word(*at, 0) != Some(Keyword::JOIN))
    }

    /// Returns true if a token follows a table, a function or a subquery that has no alias so far.
    fn is_place_of_alias(&self, at: usize) -> bool {
        use Keyword::{FROM, JOIN, LATERAL, ONLY, ORDINALITY, USING};
        let begins_item = |at| {
            matches!(self.token(at, -1), Some(Token::Comma | Token::LParen))
                || matches!(self.word(at, -1), Some(FROM | JOIN | LATERAL | ONLY))
        };
        let mut start = at - 1;
        if self.is(start, 0, &Token::RParen) {
            start = self.opening(start);
            if begins_item(start) {
                return true;
            }
            start = start.saturating_sub(1);
        }
        while start >= 2 && self.is(start, -1, &Token::Period) {
            start -= 2;
        }
        begins_item(start)
            || self.word(start, -1) == Some(USING)
            || self.word(start, 0) == Some(ORDINALITY)
    }

    /// Returns true if the name at a position qualifies a column near its join, and no other table or schema can be meant by it.
    fn needs_table_name(&self, table: usize, condition: usize) -> bool {
        use Keyword::{AS, COLLATE, FROM, INTO, JOIN, SELECT};
        let Some(own) = self.name_at(table) else { return false };
        let is_within = |at: &usize| !self.is(*at, 0, &Token::SemiColon);
        let before = (0..table).rev().take_while(is_within);
        let after = (table + 1..self.tokens.len()).take_while(is_within);
        let is_named = |at, name: &str| self.name_at(at).is_some_and(|found| found == name);
        let qualifies = |at| self.is(at, 1, &Token::Period);
        let has_rival = before.clone().chain(after.clone()).any(|at| {
            if qualifies(at) {
                is_named(at, "asof")
            } else {
                is_named(at, &own) && !self.has_alias(at)
            }
        });
        let is_expression = |at: &usize| !matches!(self.word(*at, 0), Some(FROM | INTO | JOIN));
        let list =
            before.clone().find(|at| self.word(*at, 0) == Some(SELECT)).unwrap_or(table)..table;
        let on = after
            .skip_while(|at| *at < condition)
            .take_while(|at| is_expression(at) && !self.is(*at, 0, &Token::Comma));
        !has_rival
            && list.take_while(is_expression).chain(on).any(|at| {
                let is_schema = self.is(at, -1, &Token::DoubleColon)
                    || matches!(self.word(at, -1), Some(AS | COLLATE))
                    || matches!(
                        self.token(at, 3),
                        Some(Token::LParen | Token::Period | Token::SingleQuotedString(_))
                    );
                is_named(at, &own) && qualifies(at) && !is_schema
            })
    }

    fn name_at(&self, at: usize) -> Option<String> {
        let Token::Word(Word { value, quote_style, .. }) = self.token(at, 0)? else { return None };
        Some(if quote_style.is_some() { value.clone() } else { value.to_ascii_lowercase() })
    }

    /// Returns true if AS or a plain name follows a table.
    fn has_alias(&self, table: usize) -> bool {
        let is_item = matches!(self.word(table, -1), Some(Keyword::FROM | Keyword::JOIN));
        let is_name =
            |word| !(is_reserved(word) || is_name_of_function(word) || word == Keyword::ASOF);
        is_item && self.word(table, 1).is_some_and(|word| word == Keyword::AS || is_name(word))
    }
}
