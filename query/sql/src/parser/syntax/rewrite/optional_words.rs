//! Adds optional words of PostgreSQL's grammar that sqlparser demands, and removes those that it does not know.

use sqlparser::{keywords::Keyword, tokenizer::Token};

use super::{Rewrite, begins_operand, is_word, word};

impl Rewrite<'_> {
    /// Applies the rules for a keyword.
    pub(super) fn optional_words(&mut self, at: usize, keyword: Keyword) {
        use Keyword::{
            ADD, ALL, ALTER, BY, CREATE, DISTINCT, DROP, EXPLAIN, GROUP, INDEX, NULLS, PARTITION,
            PROJECTION, UNIQUE,
        };
        let first = self.word(0, 0);
        match (self.word(at, -1), keyword, self.word(at, 1)) {
            // Names of columns that begin actions of other databases.
            (Some(ADD | DROP), INDEX | PARTITION | PROJECTION, _) if first == Some(ALTER) => {
                self.replace(at..at, vec![word("COLUMN")])
            }
            (Some(UNIQUE), NULLS, Some(DISTINCT)) => self.remove(at..at + 2),
            (Some(GROUP), BY, Some(ALL)) if self.word(at, 2).is_some_and(begins_operand) => {
                self.remove(at + 1..at + 2)
            }
            (None, EXPLAIN, _)
                if at == 0 && self.token(at, 1).is_some_and(|next| is_word(next, "analyse")) =>
            {
                self.replace(1..2, vec![word("ANALYZE")]);
            }
            (Some(CREATE | UNIQUE), INDEX, _) if at <= 2 => {
                (at..self.tokens.len()).for_each(|at| self.class_parameter(at))
            }
            _ => {}
        }
    }

    /// Makes the parameter of an operator class a part of its name, as in `gist_trgm_ops (siglen = 32)`.
    fn class_parameter(&mut self, at: usize) {
        use Token::{Eq, LParen, Number, RParen, Word};
        if let [
            Some(Word(class)),
            Some(LParen),
            Some(Word(name)),
            Some(Eq),
            Some(Number(value, _)),
            Some(RParen),
        ] = [0, 1, 2, 3, 4, 5].map(|distance| self.token(at, distance))
            && class.value.ends_with("_ops")
            && class.quote_style.or(name.quote_style).is_none()
        {
            let joined = word(&format!("{class} ({name} = {value})"));
            self.replace(at..at + 6, vec![joined]);
        }
    }
}
