//! Rewrites ASOF JOIN, which sqlparser knows only in Snowflake's form.
//!
//! | Join | Tokens for sqlparser |
//! |---|---|
//! | `ASOF LEFT JOIN t ON c` | `LEFT JOIN t ON "ASOF JOIN" AND c` |
//! | `ASOF JOIN t USING (a, b)` | `JOIN t USING ("ASOF JOIN", a, b)` |
//!
//! The word is not reserved. In `FROM t asof JOIN u` it is an alias if the statement has `asof.`, or if the condition could
//! not be that of an ASOF JOIN.

use sqlparser::{
    keywords::Keyword,
    tokenizer::{Token, Word},
};

use super::{Rewrite, is_reserved, word};

/// The quoted name that marks the condition of an ASOF JOIN.
pub const ASOF_MARK: &str = "ASOF JOIN";

impl Rewrite<'_> {
    /// Applies the rule for the word ASOF.
    pub(super) fn asof_join(&mut self, at: usize) {
        let Some(join) = self.join_after(at).filter(|_| self.ends_operand(at)) else { return };
        let Some(condition) = self.condition_of_join(join) else { return };
        let is_on = self.word(condition, 0) == Some(Keyword::ON);
        if self.is_place_of_alias(at)
            && (self.uses_alias_asof() || is_on && !self.has_inequality(condition))
        {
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
    fn siblings_after(&self, at: usize) -> impl Iterator<Item = usize> {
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

    /// Returns true if the condition after ON has `<` or one of its kin.
    fn has_inequality(&self, on: usize) -> bool {
        use Keyword::{EXCEPT, GROUP, HAVING, INTERSECT, JOIN, ORDER, RETURNING, UNION, WHERE};
        let mut brackets = 0;
        let goes_on = |at: &usize| {
            brackets += i32::from(self.is(*at, 0, &Token::LBracket))
                - i32::from(self.is(*at, 0, &Token::RBracket));
            (brackets > 0 || !self.is(*at, 0, &Token::Comma))
                && !matches!(
                    self.word(*at, 0),
                    Some(
                        EXCEPT
                            | GROUP
                            | HAVING
                            | INTERSECT
                            | JOIN
                            | ORDER
                            | RETURNING
                            | UNION
                            | WHERE
                    )
                )
        };
        let last = self.siblings_after(on).take_while(goes_on).last().unwrap_or(on);
        (on..=self.closing(last)).any(|at| {
            matches!(self.token(at, 0), Some(Token::Lt | Token::LtEq | Token::Gt | Token::GtEq))
                || self.word(at, 0) == Some(Keyword::BETWEEN)
        })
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

    /// Returns true if the statement qualifies a column by the word.
    fn uses_alias_asof(&self) -> bool {
        (0..self.tokens.len()).any(|at| {
            let is_asof = |own: &Word| own.value.eq_ignore_ascii_case("asof");
            matches!(self.token(at, 0), Some(Token::Word(own)) if is_asof(own))
                && self.is(at, 1, &Token::Period)
        })
    }
}
