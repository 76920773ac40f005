//! Tests and rewrites the text of the statement that a trigger function runs.

use std::ops::Range;

use hypertide_meta::catalog::{Catalog, Table};
use hypertide_sql::{
    parser::{fold, plpgsql::placed_tokens},
    pg_types::catalog::{ProcedureKind, catalog},
    quoting::quote_identifier,
};
use sqlparser::tokenizer::{Span, Token};

use super::TriggerSource;
use crate::{
    session::routines::transition_table::BATCH_TABLE, triggers::compiled_trigger::CALLED_WORDS,
};

/// Words that would mean something else in a select list, or that make the statement do more than write.
const OTHER_WORDS: [&str; 15] = [
    "as",
    "cmax",
    "cmin",
    "ctid",
    "default",
    "distinct",
    "found",
    "into",
    "over",
    "pg_typeof",
    "returning",
    "tableoid",
    "with",
    "xmax",
    "xmin",
];
/// Words that end a select list.
const CLAUSE_WORDS: [&str; 13] = [
    "except",
    "fetch",
    "for",
    "from",
    "group",
    "having",
    "intersect",
    "limit",
    "offset",
    "order",
    "union",
    "where",
    "window",
];

/// The tokens of a statement or a condition without blanks and comments.
pub(super) struct StatementTokens {
    tokens: Vec<Token>,
    /// The blanks before each token, and its text.
    texts: Vec<[String; 2]>,
}

/// Positions of the tokens of `INSERT INTO name [AS alias] [(columns)] VALUES (values) rest`, or of `… SELECT values rest`.
struct InsertParts {
    columns: Option<Vec<String>>,
    values: Vec<Range<usize>>,
    /// From VALUES or SELECT to the rest.
    source: Range<usize>,
}

impl InsertParts {
    /// Returns true if a column that may get its default takes it from a sequence.
    fn omits_sequence(&self, target: &Table) -> bool {
        target.columns.columns.iter().enumerate().any(|(at, column)| {
            let is_given = self
                .columns
                .as_ref()
                .map_or(at < self.values.len(), |names| names.contains(&column.name));
            !is_given
                && column
                    .effective_default()
                    .is_some_and(|own| own.to_ascii_lowercase().contains("nextval"))
        })
    }
}

impl StatementTokens {
    pub(super) fn of(text: &str) -> Option<Self> {
        let (mut tokens, mut texts, mut end) = (Vec::new(), Vec::new(), 0);
        for (token, bytes) in placed_tokens(text).ok()? {
            let blanks = text.get(std::mem::replace(&mut end, bytes.end)..bytes.start)?;
            texts.push([blanks, text.get(bytes)?].map(str::to_owned));
            tokens.push(token);
        }
        Some(Self { tokens, texts })
    }

    pub(super) fn to_text(&self) -> String {
        self.texts.iter().flatten().skip(1).map(String::as_str).collect()
    }

    /// Returns the parts of the name after INSERT INTO or UPDATE.
    pub(super) fn target_name(&self) -> Option<Vec<String>> {
        let start = if self.are_words(0, &["insert", "into"]) { 2 } else { 1 };
        (start == 2 || self.are_words(0, &["update"])).then_some(())?;
        let parts = if self.is(start + 1, &Token::Period) { 2 } else { 1 };
        let is_whole =
            !self.is(start + 2 * parts - 1, &Token::Period) && !self.are_words(start, &["only"]);
        (0..parts).map(|part| self.word(start + 2 * part).filter(|_| is_whole)).collect()
    }

    /// Returns the text of a condition; `None` if it may depend on writes, or on how often it is computed.
    pub(super) fn into_condition(self, objects: &Catalog) -> Option<String> {
        self.is_independent(0..self.tokens.len(), false, objects).then(|| self.to_text())
    }

    /// Lets an INSERT write a row for each row of the batch that passes `guard`.
    pub(super) fn rewrite_insert(
        &mut self,
        guard: Option<&str>,
        source: TriggerSource<'_>,
        target: &Table,
        objects: &Catalog,
    ) -> Option<()> {
        let parts = self.insert_parts()?;
        let Range { start, end } = parts.source;
        // Turns change the order in which rows are updated.
        let is_independent = self.is_independent(start + 1..end, true, objects)
            && self.is_independent(end..self.tokens.len(), false, objects);
        let is_all_columns = |item: &Range<usize>| self.is(item.start, &Token::Mul);
        // VALUES draws the numbers of a row in the order of its columns, a select list before the defaults.
        let draws_twice =
            (start..end).any(|at| self.are_words(at, &["nextval"])) && parts.omits_sequence(target);
        (is_independent && !draws_twice && !parts.values.iter().any(is_all_columns))
            .then_some(())?;
        for at in end..self.tokens.len() {
            if self.word(at).is_some_and(|own| source.has_side(&own))
                && !self.is_after(at, &Token::Period)
            {
                let column = self.copy_of(at, &parts, source.table, target)?;
                *self.text_mut(at) = "excluded".to_owned();
                *self.text_mut(at + 2) = quote_identifier(&column).to_string();
            }
        }
        if self.are_words(start, &["values"]) {
            for (at, text) in [(start, "SELECT"), (start + 1, " "), (end - 1, "")] {
                text.clone_into(self.text_mut(at));
            }
        }
        let condition = guard.map(|own| format!(" WHERE {own}")).unwrap_or_default();
        self.text_mut(end - 1).push_str(&format!(" FROM \"{BATCH_TABLE}\"{condition}"));
        Some(())
    }

    /// Joins an UPDATE with the rows of the batch.
    pub(super) fn rewrite_update(&mut self, objects: &Catalog) -> Option<()> {
        let set = self.find_clause(0, &["set"])?;
        let condition = self.find_clause(set, &["from", "where"])?;
        (self.are_words(condition, &["where"])
            && self.is_independent(set..self.tokens.len(), false, objects))
        .then_some(())?;
        self.text_mut(condition).insert_str(0, &format!(" FROM \"{BATCH_TABLE}\" "));
        Some(())
    }

    fn word(&self, at: usize) -> Option<String> {
        let Token::Word(word) = self.tokens.get(at)? else { return None };
        Some(fold(&word.to_ident(Span::empty())))
    }

    fn is(&self, at: usize, token: &Token) -> bool {
        self.tokens.get(at) == Some(token)
    }

    fn is_after(&self, at: usize, token: &Token) -> bool {
        at > 0 && self.is(at - 1, token)
    }

    fn are_words(&self, start: usize, words: &[&str]) -> bool {
        (start..).zip(words).all(|(at, word)| self.word(at).as_deref() == Some(word))
    }

    /// Returns the positions from `start` on that lie in no further parentheses, up to the end of the present ones.
    fn outer_tokens(&self, start: usize) -> impl Iterator<Item = usize> {
        let depths = self.tokens.iter().skip(start).scan(0_usize, |depth, token| {
            match token {
                Token::LParen | Token::LBracket => *depth += 1,
                Token::RParen | Token::RBracket => *depth = depth.checked_sub(1)?,
                _ => {}
            }
            Some(*depth)
        });
        (start..).zip(depths).filter(|(_, depth)| *depth == 0).map(|(at, _)| at)
    }

    /// Returns the position of the first clause that begins with one of these words.
    fn find_clause(&self, start: usize, words: &[&str]) -> Option<usize> {
        self.outer_tokens(start).find(|at| {
            words.iter().any(|word| self.are_words(*at, &[word]))
                && !self.is_after(*at, &Token::Period)
                && !(*at > 0 && self.is_in_comparison(at - 1))
        })
    }

    /// Splits a list at its commas.
    fn items(&self, list: Range<usize>) -> Vec<Range<usize>> {
        let commas = self
            .outer_tokens(list.start)
            .filter(|at| *at < list.end && self.is(*at, &Token::Comma));
        let mut start = list.start;
        commas.chain([list.end]).map(|end| std::mem::replace(&mut start, end + 1)..end).collect()
    }

    /// Returns the tokens between a parenthesis and its partner.
    fn enclosed(&self, open: usize) -> Option<Range<usize>> {
        self.is(open, &Token::LParen).then_some(())?;
        Some(open + 1..self.outer_tokens(open).next()?)
    }

    fn insert_parts(&self) -> Option<InsertParts> {
        let mut at = 1 + 2 * self.target_name()?.len();
        at += if self.are_words(at, &["as"]) { 2 } else { 0 };
        let mut columns = None;
        if let Some(list) = self.enclosed(at) {
            at = list.end + 1;
            let name = |item: Range<usize>| self.word(item.start).filter(|_| item.len() == 1);
            columns = Some(self.items(list).into_iter().map(name).collect::<Option<_>>()?);
        }
        let (values, end) = if self.are_words(at, &["values"]) {
            self.enclosed(at + 1).map(|list| (list.clone(), list.end + 1))?
        } else {
            (self.are_words(at, &["select"]) && self.find_clause(at, &CLAUSE_WORDS).is_none())
                .then_some(())?;
            let end = self.find_clause(at, &["on"]).unwrap_or(self.tokens.len());
            (at + 1..end, end)
        };
        let is_single = end == self.tokens.len() || self.are_words(end, &["on", "conflict"]);
        is_single.then(|| InsertParts { columns, values: self.items(values), source: at..end })
    }

    /// Returns true if each expression computes one value, and reads nothing that the statement writes.
    fn is_independent(
        &self,
        mut tokens: Range<usize>,
        may_be_volatile: bool,
        objects: &Catalog,
    ) -> bool {
        tokens.all(|at| {
            let Some(word) = self.word(at) else { return true };
            let is_call = self.is(at + 1, &Token::LParen);
            let is_special = CALLED_WORDS.contains(&word.as_str())
                || (OTHER_WORDS.contains(&word.as_str())
                    && !self.is_in_cast(at)
                    && !self.is_in_comparison(at))
                || objects.domains().any(|(own, _)| own.header.name == word);
            if !is_call {
                return !is_special || self.is_after(at, &Token::Period);
            }
            !is_special
                && objects.routines_named(&word).next().is_none()
                && catalog().callable_procedures(&word).iter().all(|own| {
                    own.kind == ProcedureKind::Function
                        && !own.returns_set
                        && (may_be_volatile || own.volatility != 'v')
                })
        })
    }

    /// Returns true for a token directly within the parentheses of CAST.
    fn is_in_cast(&self, at: usize) -> bool {
        let encloses = |open: &usize| self.enclosed(*open).is_some_and(|inner| inner.contains(&at));
        (1..at).rev().find(encloses).is_some_and(|open| self.are_words(open - 1, &["cast"]))
    }

    /// Returns true for the DISTINCT of `IS [NOT] DISTINCT FROM`.
    fn is_in_comparison(&self, at: usize) -> bool {
        self.are_words(at, &["distinct", "from"])
    }

    /// Returns the column of the target that gets the unchanged value of a field such as `NEW.a`, which begins at a token.
    fn copy_of(
        &self,
        start: usize,
        parts: &InsertParts,
        source: &Table,
        target: &Table,
    ) -> Option<String> {
        let items = &parts.values;
        let has_star = items.iter().any(|item| self.is(item.end - 1, &Token::Mul));
        let (side, field) = (self.word(start)?, self.word(start + 2)?);
        (self.is(start + 1, &Token::Period) && !has_star).then_some(())?;
        let number = items.iter().position(|item| {
            item.len() == 3
                && self.are_words(item.start, &[&side])
                && self.is(item.start + 1, &Token::Period)
                && self.are_words(item.start + 2, &[&field])
        })?;
        let at = match &parts.columns {
            Some(names) => target.columns.position(names.get(number)?)?,
            None => number,
        };
        let copy = target.columns.columns.get(at)?;
        let original = source.columns.columns.get(source.columns.position(&field)?)?;
        (copy.column_type == original.column_type).then(|| copy.name.clone())
    }

    fn text_mut(&mut self, at: usize) -> &mut String {
        let [_, text] = self.texts.get_mut(at).expect("it is the position of a token");
        text
    }
}
