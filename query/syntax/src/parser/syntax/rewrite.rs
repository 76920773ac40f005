//! Changes tokens that sqlparser would read differently from PostgreSQL, and refuses some that it should not accept.
//!
//! | Statement | Tokens for sqlparser |
//! |---|---|
//! | `TABLE t` | `SELECT * FROM t` |
//! | `SELECT WHERE c` | `SELECT FROM (SELECT 1) AS "one row" WHERE c` |
//! | `FROM ONLY t` | `FROM t`, since no table has children |
//! | `FROM ROWS FROM (f(), g())` | `FROM "ROWS FROM" (f(), g())` |
//! | `FROM f() AS (a int)` | `FROM f() AS f (a int)` |
//! | `SELECT t.*::text, t.* AS a` | `SELECT (t.*)::text, (t.*) AS a` |
//! | `SELECT (r).*` | [`OPERAND_END`] before the last two |
//! | `INSERT INTO t OVERRIDING SYSTEM VALUE` | `INSERT OVERWRITE INTO t` |
//! | `AS IDENTITY (START 5)` | `AS IDENTITY COMMENT 'START 5'`, since sqlparser demands the options in one order |
//! | `REFERENCES t ON DELETE SET NULL (a, b)` | `REFERENCES a.b."".t ON DELETE SET NULL`; no other name is empty |
//! | `CREATE TABLE n (LIKE t INCLUDING ALL)` | `CREATE TABLE n ("" INT COLLATE t COMMENT 'INCLUDING ALL')` |
//! | `ON CONFLICT (f(a)) WHERE b` | `ON CONFLICT ON CONSTRAINT ""."f(a)"."b"` |
//! | `INSERT INTO t (VALUES …)` | without the parentheses |
//! | `FETCH FIRST (a + b) ROWS ONLY` | `LIMIT (a + b)` |
//! | `FETCH FIRST (a + b) ROWS WITH TIES` | `LIMIT (a + b) FETCH FIRST '' ROWS WITH TIES` |
//! | `WHERE CURRENT OF c` | `WHERE "" = c` |
//! | `VACUUM (FULL, ANALYZE) t` | `VACUUM ANALYZE t`; the other options have no effect |

pub(super) mod asof_join;
mod grouping_items;
mod locking_words;
mod optional_words;
mod table_sample;
mod unique_keys;

use std::ops::Range;

use sqlparser::{
    keywords::Keyword,
    parser::ParserError,
    tokenizer::{Token, TokenWithSpan, Word},
};

use super::{
    keywords::{begins_operand, is_reserved},
    lexer::QUERIES,
};
use crate::parser::tokens::is_word;

/// Token that ends an operand, so that `.*` after it is not a part of a name.
pub(super) const OPERAND_END: Token = Token::Char('\0');
/// Name of the function that stands for ROWS FROM.
const ROWS_FROM: &str = "ROWS FROM";
/// Words before TABLE if it is a query.
const BEFORE_TABLE_QUERY: [Keyword; 10] = [
    Keyword::NoKeyword,
    Keyword::ALL,
    Keyword::ANALYZE,
    Keyword::AS,
    Keyword::DISTINCT,
    Keyword::EXCEPT,
    Keyword::EXPLAIN,
    Keyword::FOR,
    Keyword::INTERSECT,
    Keyword::UNION,
];
/// Words after the table of an INSERT.
const AFTER_INSERTED_TABLE: [Keyword; 6] = [
    Keyword::AS,
    Keyword::DEFAULT,
    Keyword::SELECT,
    Keyword::TABLE,
    Keyword::VALUES,
    Keyword::WITH,
];
/// Options of VACUUM and ANALYZE.
const MAINTENANCE_OPTIONS: [Keyword; 4] =
    [Keyword::ANALYZE, Keyword::FREEZE, Keyword::FULL, Keyword::VERBOSE];
/// Words that go on with an expression.
const INFIX: [Keyword; 11] = [
    Keyword::AND,
    Keyword::AT,
    Keyword::BETWEEN,
    Keyword::COLLATE,
    Keyword::ILIKE,
    Keyword::IN,
    Keyword::IS,
    Keyword::LIKE,
    Keyword::NOT,
    Keyword::OR,
    Keyword::SIMILAR,
];

/// Changes the tokens of a text.
pub(super) fn rewrite(tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>, ParserError> {
    let mut rewrite = Rewrite { tokens: &tokens, changes: Vec::new() };
    for (at, token) in tokens.iter().enumerate() {
        match &token.token {
            Token::Word(word) if word.keyword != Keyword::NoKeyword => {
                rewrite.keyword(at, word.keyword)?;
            }
            Token::Mul if rewrite.is(at, -1, &Token::Period) => rewrite.all_fields(at),
            Token::SingleQuotedString(text) => rewrite.text(at, text)?,
            _ => {}
        }
    }
    let mut changes = rewrite.changes;
    if changes.is_empty() {
        return Ok(tokens);
    }
    changes.sort_by_key(|(range, _)| (range.start, range.end));
    let mut changed = Vec::with_capacity(tokens.len() + changes.len());
    let mut changes = changes.into_iter().peekable();
    let mut removed = 0;
    for (at, old) in tokens.into_iter().enumerate() {
        while let Some((range, new)) = changes.next_if(|(range, _)| range.start <= at) {
            removed = range.end.max(removed);
            changed.extend(new.into_iter().map(|token| TokenWithSpan { token, span: old.span }));
        }
        if at >= removed {
            changed.push(old);
        }
    }
    changed.extend(changes.flat_map(|(_, new)| new).map(TokenWithSpan::wrap));
    Ok(changed)
}

struct Rewrite<'a> {
    tokens: &'a [TokenWithSpan],
    /// Ranges of tokens with what stands for them.
    changes: Vec<(Range<usize>, Vec<Token>)>,
}

impl Rewrite<'_> {
    /// Applies the rules for a keyword.
    fn keyword(&mut self, at: usize, keyword: Keyword) -> Result<(), ParserError> {
        let next = self.word(at, 1);
        if self.is_label(at, keyword) {
            return Ok(());
        }
        if self.is(at, -1, &Token::Comma) && self.word(0, 0).is_some_and(is_query_or_change) {
            self.check_table(at)?;
        }
        match keyword {
            _ if is_reserved(keyword) && self.is(at, -1, &Token::DoubleColon) => {
                return self.unexpected(at);
            }
            _ if self.is_name(at, keyword) => self.replace(at..at + 1, self.name(at)),
            Keyword::FROM | Keyword::JOIN | Keyword::INTO => return self.check_table(at + 1),
            Keyword::INSERT
                if matches!(self.token(at, -1), None | Some(Token::LParen | Token::RParen)) =>
            {
                return self.insert(at);
            }
            Keyword::FOR => self.locking_words(at),
            Keyword::CURRENT if self.is_current_of(at) => {
                self.replace(at..at + 2, vec![Token::make_word("", Some('"')), Token::Eq]);
            }
            Keyword::ASOF => self.asof_join(at),
            Keyword::CUBE | Keyword::ROLLUP | Keyword::SETS => self.grouping_items(at + 1),
            Keyword::ONLY => self.only(at),
            Keyword::CONFLICT => self.conflict_target(at),
            Keyword::ENFORCED if self.follows_unique(at) => return self.unexpected(at),
            Keyword::TABLESAMPLE => self.table_sample(at),
            Keyword::SELECT => self.empty_select_list(at),
            Keyword::TABLE if self.begins_query(at) && self.begins_name(at + 1) => {
                self.replace(at..at + 1, vec![word("SELECT"), Token::Mul, word("FROM")]);
            }
            Keyword::ROWS if next == Some(Keyword::FROM) && self.begins_function_list(at) => {
                self.replace(at..at + 2, vec![Token::make_word(ROWS_FROM, Some('"'))]);
            }
            Keyword::AS if self.is(at, -1, &Token::RParen) && self.is(at, 1, &Token::LParen) => {
                self.column_definitions(at);
            }
            Keyword::AS if next == Some(Keyword::IDENTITY) && self.is(at, 2, &Token::LParen) => {
                self.identity_options(at + 2);
            }
            // The value of an option.
            Keyword::ON if matches!(self.token(at, 1), Some(Token::Comma | Token::RParen)) => {
                self.replace(at..at + 1, self.name(at));
            }
            Keyword::VALUE
                if self.token(at, -2).is_some_and(|token| is_word(token, "overriding")) =>
            {
                return self.overriding(at - 2);
            }
            Keyword::FETCH if matches!(next, Some(Keyword::FIRST | Keyword::NEXT)) => {
                self.fetch(at)
            }
            Keyword::VACUUM | Keyword::ANALYZE if at == 0 => self.options(),
            _ => self.optional_words(at, keyword),
        }
        Ok(())
    }

    /// Returns true for `CURRENT OF name` as the whole condition of an UPDATE or DELETE that is the whole statement.
    fn is_current_of(&self, at: usize) -> bool {
        matches!(self.word(0, 0), Some(Keyword::UPDATE | Keyword::DELETE))
            && [self.word(at, -1), self.word(at, 1)] == [Some(Keyword::WHERE), Some(Keyword::OF)]
            && self.begins_name(at + 2)
            && self
                .token(at, 3)
                .is_none_or(|next| *next == Token::SemiColon || is_word(next, "returning"))
    }

    /// Returns true for a word after AS or a period, which can be every word.
    fn is_label(&self, at: usize, keyword: Keyword) -> bool {
        // `CREATE VIEW v AS TABLE t`
        let is_query = || keyword == Keyword::TABLE && self.begins_name(at + 1);
        match self.token(at, -1) {
            Some(Token::Period) => true,
            Some(Token::Word(word)) => word.keyword == Keyword::AS && !is_query(),
            _ => false,
        }
    }

    /// Returns true if the name of a table can begin with a word.
    fn begins_name(&self, at: usize) -> bool {
        self.word(at, 0).is_some_and(|word| word == Keyword::ONLY || !is_reserved(word))
    }

    /// Returns true for a name that sqlparser takes for syntax of other databases.
    fn is_name(&self, at: usize, keyword: Keyword) -> bool {
        match keyword {
            Keyword::TOP => true,
            Keyword::CUBE | Keyword::ROLLUP | Keyword::UNNEST => !self.is(at, 1, &Token::LParen),
            Keyword::DIRECTORY | Keyword::LOCAL => self.word(at, -1) == Some(Keyword::INTO),
            _ => false,
        }
    }

    /// Returns a word as a name.
    fn name(&self, at: usize) -> Vec<Token> {
        let word = match self.token(at, 0) {
            Some(Token::Word(word)) => word.clone(),
            _ => return Vec::new(),
        };
        vec![Token::Word(Word { keyword: Keyword::NoKeyword, ..word })]
    }

    /// Refuses a word that begins a clause where the name of a table must be.
    fn check_table(&self, at: usize) -> Result<(), ParserError> {
        match self.word(at, 0) {
            None | Some(Keyword::LATERAL | Keyword::ONLY | Keyword::TABLE) => Ok(()),
            Some(word) if begins_operand(word) => Ok(()),
            Some(_) => self.unexpected(at),
        }
    }

    /// Refuses INSERT without INTO, and an alias without AS. Removes parentheses that sqlparser takes for a list of columns.
    fn insert(&mut self, at: usize) -> Result<(), ParserError> {
        if self.word(at, 1) != Some(Keyword::INTO) {
            return self.unexpected(at + 1);
        }
        let mut after = at + 3;
        while self.is(after, 0, &Token::Period) {
            after += 2;
        }
        let open = if self.word(after, 0) == Some(Keyword::AS) { after + 2 } else { after };
        let is_values =
            self.word(open, 1) == Some(Keyword::VALUES) && self.is(open, 2, &Token::LParen);
        if self.is(open, 0, &Token::LParen)
            && (is_values || self.word(open, 1) == Some(Keyword::WITH))
        {
            let close = self.closing(open);
            if matches!(self.word(close, 1), None | Some(Keyword::ON | Keyword::RETURNING)) {
                self.remove(open..open + 1);
                self.remove(close..close + 1);
            }
        }
        let is_overriding = self.token(after, 0).is_some_and(|token| is_word(token, "overriding"));
        match self.word(after, 0) {
            Some(word) if !AFTER_INSERTED_TABLE.contains(&word) && !is_overriding => {
                self.unexpected(after)
            }
            _ => Ok(()),
        }
    }

    /// Moves OVERRIDING SYSTEM VALUE to a place where sqlparser has a flag. Refuses the other forms of the clause.
    fn overriding(&mut self, at: usize) -> Result<(), ParserError> {
        let insert = (0..at).rfind(|before| self.word(*before, 0) == Some(Keyword::INSERT));
        let insert = insert.filter(|insert| self.word(*insert, 1) == Some(Keyword::INTO));
        let Some(insert) = insert.filter(|_| self.word(at, 1) == Some(Keyword::SYSTEM)) else {
            return self.unexpected(at);
        };
        self.replace(insert + 1..insert + 1, vec![word("OVERWRITE")]);
        self.remove(at..at + 3);
        Ok(())
    }

    /// Turns the options of an identity column, in the parentheses that begin at `open`, into a text.
    fn identity_options(&mut self, open: usize) {
        let close = self.closing(open);
        if !matches!(self.word(open, -3), Some(Keyword::ALWAYS | Keyword::DEFAULT)) || close == open
        {
            return;
        }
        let options = (open + 1..close).filter_map(|at| self.token(at, 0)).map(Token::to_string);
        let options = Token::SingleQuotedString(options.collect::<Vec<_>>().join(" "));
        self.replace(open..close + 1, vec![word("COMMENT"), options]);
    }

    /// Returns the error for a token that cannot be there.
    fn unexpected(&self, at: usize) -> Result<(), ParserError> {
        let Some(TokenWithSpan { token, span }) = self.tokens.get(at) else { return Ok(()) };
        Err(ParserError::ParserError(format!(
            "Expected: other syntax, found: {token}{}",
            span.start
        )))
    }

    /// Adds FROM after an empty select list, which sqlparser accepts only there.
    fn empty_select_list(&mut self, at: usize) {
        use Keyword::{GROUP, HAVING, LIMIT, OFFSET, ORDER, WHERE};
        if matches!(self.token(at, 1), None | Some(Token::RParen | Token::SemiColon))
            || matches!(self.word(at, 1), Some(WHERE | GROUP | HAVING | ORDER | LIMIT | OFFSET))
        {
            let one = Token::Number("1".to_owned(), false);
            let mut from = vec![word("FROM"), Token::LParen, word("SELECT"), one, Token::RParen];
            from.extend([word("AS"), Token::make_word("one row", Some('"'))]);
            self.replace(at + 1..at + 1, from);
        }
    }

    /// Removes ONLY before a table, with the parentheses around its name.
    fn only(&mut self, at: usize) {
        let is_end = [Keyword::READ, Keyword::ROW, Keyword::ROWS].map(Some);
        let is_before_table = self.begins_name(at + 1) || self.is(at, 1, &Token::LParen);
        if is_end.contains(&self.word(at, -1)) || !is_before_table {
            return;
        }
        self.remove(at..at + 1);
        if self.is(at, 1, &Token::LParen) {
            let close = self.closing(at + 1);
            self.remove(at + 1..at + 2);
            self.remove(close..close + 1);
        }
    }

    /// Returns true if TABLE begins a query.
    fn begins_query(&self, at: usize) -> bool {
        match self.token(at, -1) {
            None | Some(Token::LParen | Token::RParen) => true,
            Some(Token::Word(word)) => BEFORE_TABLE_QUERY.contains(&word.keyword),
            Some(_) => false,
        }
    }

    /// Returns true if ROWS FROM is followed by functions. `SELECT a, rows FROM (SELECT …)` has these words, too.
    fn begins_function_list(&self, at: usize) -> bool {
        let is_in_from = match self.token(at, -1) {
            Some(Token::Comma | Token::LParen) => true,
            _ => {
                matches!(self.word(at, -1), Some(Keyword::FROM | Keyword::JOIN | Keyword::LATERAL))
            }
        };
        let mut name = at + 3;
        while self.is(name, 1, &Token::Period) {
            name += 2;
        }
        let is_function = self.word(name, 0).is_some_and(|word| !is_reserved(word));
        is_in_from
            && self.is(at, 2, &Token::LParen)
            && is_function
            && self.is(name, 1, &Token::LParen)
    }

    /// Gives a function in FROM its own name as alias if only its columns are defined.
    fn column_definitions(&mut self, at: usize) {
        let is_query = self.word(at, 2).is_none_or(is_query_or_change);
        let function = self.token(self.opening(at - 1), -1);
        if let (false, Some(Token::Word(_)), Some(function)) =
            (is_query, self.token(at, 3), function)
        {
            self.replace(at + 1..at + 1, vec![function.clone()]);
        }
    }

    /// Turns FETCH with an expression into LIMIT.
    fn fetch(&mut self, at: usize) {
        if !self.is(at, 2, &Token::LParen) {
            return;
        }
        let close = self.closing(at + 2);
        if !matches!(self.word(close, 1), Some(Keyword::ROW | Keyword::ROWS)) {
            return;
        }
        match self.word(close, 2) {
            Some(Keyword::ONLY) => self.remove(close + 1..close + 3),
            Some(Keyword::WITH) => {
                let count = Token::SingleQuotedString(String::new());
                self.replace(close + 1..close + 1, vec![word("FETCH"), word("FIRST"), count]);
            }
            _ => return,
        }
        self.replace(at..at + 2, vec![word("LIMIT")]);
    }

    /// Removes the options of VACUUM and ANALYZE that have no effect.
    fn options(&mut self) {
        let mut end = 1;
        if self.is(0, 1, &Token::LParen) {
            end = self.closing(1) + 1;
        }
        while self.word(end, 0).is_some_and(|word| MAINTENANCE_OPTIONS.contains(&word)) {
            end += 1;
        }
        let is_off = |at| {
            self.token(at, 1).is_some_and(|value| is_word(value, "false") || is_word(value, "off"))
        };
        let analyzes = (1..end).any(|at| self.word(at, 0) == Some(Keyword::ANALYZE) && !is_off(at));
        self.replace(1..end, analyzes.then(|| word("ANALYZE")).into_iter().collect());
    }

    /// Marks the star of `(r).*` and `t.*::text`.
    fn all_fields(&mut self, at: usize) {
        if matches!(self.token(at, -2), Some(Token::RParen | Token::RBracket)) {
            return self.replace(at - 1..at - 1, vec![OPERAND_END]);
        }
        let goes_on = match self.token(at, 1) {
            None | Some(Token::Comma | Token::RParen | Token::SemiColon) => false,
            Some(Token::Word(word)) => word.keyword == Keyword::AS || INFIX.contains(&word.keyword),
            Some(_) => true,
        };
        if goes_on {
            let mut start = at - 2;
            while start >= 2 && self.is(start, -1, &Token::Period) {
                start -= 2;
            }
            self.replace(start..start, vec![Token::LParen]);
            self.replace(at + 1..at + 1, vec![Token::RParen]);
        }
    }

    /// Lets the parser read `'1 day'::interval PRECEDING` as an expression, not as a bare interval. Refuses a text as an
    /// alias.
    fn text(&mut self, at: usize, text: &str) -> Result<(), ParserError> {
        if self.word(at, -1) == Some(Keyword::AS) && self.word(0, 0).is_some_and(is_query_or_change)
        {
            return self.unexpected(at);
        }
        let bounds = [Keyword::PRECEDING, Keyword::FOLLOWING].map(Some);
        if self.is(at, 1, &Token::DoubleColon) && bounds.contains(&self.word(at, 3)) {
            self.replace(at..at + 1, vec![Token::EscapedStringLiteral(text.to_owned())]);
        }
        Ok(())
    }

    fn token(&self, at: usize, distance: isize) -> Option<&Token> {
        let token = self.tokens.get(at.checked_add_signed(distance)?)?;
        Some(&token.token)
    }

    fn is(&self, at: usize, distance: isize, wanted: &Token) -> bool {
        self.token(at, distance) == Some(wanted)
    }

    fn word(&self, at: usize, distance: isize) -> Option<Keyword> {
        match self.token(at, distance) {
            Some(Token::Word(word)) => Some(word.keyword),
            _ => None,
        }
    }

    fn replace(&mut self, range: Range<usize>, tokens: Vec<Token>) {
        self.changes.push((range, tokens));
    }

    fn remove(&mut self, range: Range<usize>) {
        self.replace(range, Vec::new());
    }

    /// Returns the position of the parenthesis that closes the one at `open`.
    fn closing(&self, open: usize) -> usize {
        let after = self.tokens.iter().enumerate().skip(open);
        matching(after).unwrap_or(open)
    }

    /// Returns the position of the parenthesis that opens the one at `close`.
    fn opening(&self, close: usize) -> usize {
        let before = self.tokens.iter().enumerate().take(close + 1).rev();
        matching(before).unwrap_or(close)
    }
}

/// Returns true for the first words of queries and of changes of rows.
fn is_query_or_change(word: Keyword) -> bool {
    let others = [Keyword::DELETE, Keyword::INSERT, Keyword::UPDATE, Keyword::TABLE];
    QUERIES.contains(&word) || others.contains(&word)
}

/// Returns the position of the parenthesis that belongs to the first one.
fn matching<'a>(tokens: impl Iterator<Item = (usize, &'a TokenWithSpan)>) -> Option<usize> {
    let mut depth = 0_i32;
    for (at, token) in tokens {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(at);
        }
    }
    None
}

fn word(text: &str) -> Token {
    Token::make_word(text, None)
}
