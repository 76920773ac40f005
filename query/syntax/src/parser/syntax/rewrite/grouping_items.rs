//! Rewrites `ROLLUP ((a + 1) * 2)` and its kin, in which sqlparser takes `(a + 1)` for a whole list of keys.

use sqlparser::{keywords::Keyword, tokenizer::Token};

use super::Rewrite;

impl Rewrite<'_> {
    /// Puts parentheses around each item of a list in GROUP BY that only begins with some.
    pub(super) fn grouping_items(&mut self, open: usize) {
        use Keyword::{GROUP, HAVING, ORDER, SELECT};
        let clause = || {
            (0..open)
                .rev()
                .filter_map(|at| self.word(at, 0))
                .find(|own| matches!(own, GROUP | HAVING | ORDER | SELECT))
        };
        if !self.is(open, 0, &Token::LParen) || clause() != Some(GROUP) {
            return;
        }
        let parts: Vec<_> = self.siblings_after(open).collect();
        let items: Vec<_> = parts.split(|at| self.is(*at, 0, &Token::Comma)).collect();
        for item in items {
            if let [first, .., last] = *item
                && self.is(first, 0, &Token::LParen)
            {
                let end =
                    if self.is(last, 0, &Token::LParen) { self.closing(last) } else { last } + 1;
                self.replace(first..first, vec![Token::LParen]);
                self.replace(end..end, vec![Token::RParen]);
            }
        }
    }
}
