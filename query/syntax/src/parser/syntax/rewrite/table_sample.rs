//! Rewrites TABLESAMPLE. sqlparser takes only a number as its seed, and takes the OFFSET of the query for a part of it.
//!
//! | Clause | Tokens for sqlparser |
//! |---|---|
//! | `TABLESAMPLE SYSTEM (p) REPEATABLE (s)` | `TABLESAMPLE SYSTEM (((p), (s)))` |
//! | `TABLESAMPLE SYSTEM (p) OFFSET 5` | `TABLESAMPLE SYSTEM (p) OFFSET NULL OFFSET 5` |

use sqlparser::{keywords::Keyword, tokenizer::Token};

use super::{Rewrite, word};

impl Rewrite<'_> {
    /// Applies the rules for the tokens after TABLESAMPLE.
    pub(super) fn table_sample(&mut self, at: usize) {
        let open = at + 2;
        if !self.is(open, 0, &Token::LParen) {
            return;
        }
        let mut end = self.closing(open) + 1;
        if self.word(end, 0) == Some(Keyword::REPEATABLE) && self.is(end, 1, &Token::LParen) {
            self.replace(open..open, vec![Token::LParen; 2]);
            self.replace(end..end + 1, vec![Token::Comma]);
            end = self.closing(end + 1) + 1;
            self.replace(end..end, vec![Token::RParen; 2]);
        }
        if self.word(end, 0) == Some(Keyword::OFFSET) && self.word(end, 1) != Some(Keyword::NULL) {
            self.replace(end..end, vec![word("OFFSET"), word("NULL")]);
        }
    }
}
