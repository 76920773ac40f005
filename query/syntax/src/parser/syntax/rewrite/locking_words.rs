//! Rewrites the forms of FOR UPDATE that sqlparser lacks, as [`crate::parser::locking_clause`] lists them.

use sqlparser::{keywords::Keyword, tokenizer::Token};

use super::{Rewrite, word};
use crate::parser::locking_clause::KEY_MARK;

impl Rewrite<'_> {
    /// Applies the rules for the words after FOR.
    pub(super) fn locking_words(&mut self, at: usize) {
        use Keyword::{KEY, NO, OF, SHARE, UPDATE};
        let (key_words, strength) = match [1, 2, 3].map(|distance| self.word(at, distance)) {
            [Some(NO), Some(KEY), Some(UPDATE)] => (2, "UPDATE"),
            [Some(KEY), Some(SHARE), _] => (1, "SHARE"),
            [Some(UPDATE), Some(OF), _] => (0, "UPDATE"),
            [Some(SHARE), Some(OF), _] => (0, "SHARE"),
            _ => return,
        };
        let of = at + key_words + 2;
        let mut head = vec![word("FOR"), word(strength), word("OF")];
        head.extend((key_words > 0).then(|| Token::make_word(KEY_MARK, Some('"'))));
        if self.word(of, 0) != Some(OF) {
            return self.replace(at..of, head);
        }
        head.extend((key_words > 0).then_some(Token::Period));
        let mut end = of + 2;
        while matches!(self.token(end, 0), Some(Token::Comma | Token::Period)) {
            end += 2;
        }
        let policy = match self.word(end, 0) {
            Some(Keyword::NOWAIT) => vec![word("NOWAIT")],
            Some(Keyword::SKIP) => vec![word("SKIP"), word("LOCKED")],
            _ => Vec::new(),
        };
        for comma in (of + 2..end).step_by(2) {
            if self.is(comma, 0, &Token::Comma) {
                self.replace(comma..comma + 1, [policy.as_slice(), &head].concat());
            }
        }
        self.replace(at..of + 1, head);
    }
}
