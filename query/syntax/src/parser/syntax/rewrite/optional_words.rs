//! Adds optional words of PostgreSQL's grammar that sqlparser demands, and removes those that it does not know.

use sqlparser::{keywords::Keyword, tokenizer::Token};

use super::{Rewrite, begins_operand, is_word, word};

impl Rewrite<'_> {
    /// Applies the rules for a keyword.
    pub(super) fn optional_words(&mut self, at: usize, keyword: Keyword) {
        use Keyword::{
            ADD, ALL, ALTER, BY, CREATE, DROP, EXPLAIN, GROUP, INDEX, PARTITION, PROJECTION, UNIQUE,
        };
        let first = self.word(0, 0);
        match (self.word(at, -1), keyword, self.word(at, 1)) {
            // Names of columns that begin actions of other databases.
            (Some(ADD | DROP), INDEX | PARTITION | PROJECTION, _) if first == Some(ALTER) => {
                self.replace(at..at, vec![word("COLUMN")])
            }
            (Some(Keyword::DELETE), Keyword::SET, Some(Keyword::NULL | Keyword::DEFAULT))
                if self.is(at, 2, &Token::LParen) =>
            {
                self.columns_of_action(at + 2)
            }
            (None, Keyword::LIKE, Some(_))
                if first == Some(CREATE)
                    && matches!(self.token(at, -1), Some(Token::LParen | Token::Comma)) =>
            {
                self.like_clause(at)
            }
            // sqlparser would read an access method.
            (Some(Keyword::USING), INDEX, Some(Keyword::TABLESPACE))
                if first == Some(ALTER) && self.is(at, -2, &Token::RParen) =>
            {
                self.remove(at - 1..at + 1)
            }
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

    /// Turns the LIKE clause of CREATE TABLE into a column without a name.
    fn like_clause(&mut self, at: usize) {
        let mut start = at + 2;
        while self.is(start, 0, &Token::Period) {
            start += 2;
        }
        let words = (start..).take_while(|at| self.word(*at, 0).is_some());
        let options: Vec<String> =
            words.filter_map(|at| self.token(at, 0)).map(Token::to_string).collect();
        let end = start + options.len();
        if matches!(self.token(end, 0), Some(Token::Comma | Token::RParen)) {
            self.replace(
                at..at + 1,
                vec![Token::make_word("", Some('"')), word("INT"), word("COLLATE")],
            );
            self.replace(
                start..end,
                vec![word("COMMENT"), Token::SingleQuotedString(options.join(" "))],
            );
        }
    }

    /// Moves the columns of ON DELETE SET NULL or SET DEFAULT before the name of the referenced table.
    fn columns_of_action(&mut self, open: usize) {
        let references = (0..open).rfind(|at| self.word(*at, 0) == Some(Keyword::REFERENCES));
        let Some(references) = references else { return };
        let mut name = Vec::new();
        for at in (open + 1..).step_by(2) {
            let Some(column @ Token::Word(_)) = self.token(at, 0) else { return };
            name.extend([column.clone(), Token::Period]);
            if self.is(at, 1, &Token::RParen) {
                name.extend([Token::make_word("", Some('"')), Token::Period]);
                self.replace(references + 1..references + 1, name);
                return self.remove(open..at + 2);
            }
            if !self.is(at, 1, &Token::Comma) {
                return;
            }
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
