//! Runs an AFTER ROW trigger once for many rows, if its function is a single INSERT, as those for logs and last values are.
//!
//! `VALUES (NEW.a, …)` becomes `SELECT rows.a, … FROM rows`. This is right as long as nothing in the statement can see the rows
//! that earlier calls would have written, apart from ON CONFLICT, which [takes turns](crate::dml::unique_keys::Keyed::turns).

use std::{ops::Range, sync::Arc};

use hypertide_meta::{
    Image,
    catalog::{Catalog, Table},
};
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{fold, plpgsql::placed_tokens},
    pg_types::catalog::{ProcedureKind, catalog},
    quoting::quote_identifier,
};
use hypertide_system_catalog::{
    routine_ddl::reachable_objects, search_path::SearchPath, user_types::types_of_table,
};
use sqlparser::tokenizer::{Span, Token};

use super::compiled_trigger::CALLED_WORDS;
use crate::session::{resolve_table::find_named, routine_code::RoutineCode};

/// Name under which the statement reads the changed rows.
pub(super) const ROWS: &str = "trigger rows";
/// Words that would mean something else in a select list, or that make the statement do more than write.
const OTHER_WORDS: [&str; 9] =
    ["as", "default", "distinct", "found", "into", "over", "pg_typeof", "returning", "with"];

/// The function of a trigger, rewritten for many rows.
#[derive(Debug)]
pub(super) struct BatchedInsert {
    pub(super) code: Arc<RoutineCode>,
    /// True if it reads OLD instead of NEW.
    pub(super) reads_old: bool,
    /// The statement as it was written, and as it runs.
    texts: [String; 2],
}

/// The tokens of a body without blanks and comments.
struct TriggerBody {
    tokens: Vec<Token>,
    /// The blanks before each token, and its text.
    texts: Vec<[String; 2]>,
}

/// Positions of the tokens of `INSERT INTO name [AS alias] [(columns)] VALUES (values) rest`.
struct InsertParts {
    name: Vec<String>,
    columns: Option<Vec<String>>,
    values: Range<usize>,
    rest: Range<usize>,
}

impl BatchedInsert {
    /// Returns `None` unless one call for all rows has the effect of a call for each.
    pub(super) fn new(
        code: &RoutineCode,
        (source, event): (&Table, TriggerEvent),
        image: &Image,
        path: &SearchPath,
    ) -> Option<Self> {
        // Both could change the search path.
        (code.definer.is_none() && code.settings.is_empty()).then_some(())?;
        let mut body = TriggerBody::of(&code.body)?;
        let parts = body.insert_parts()?;
        let (name, schema) = parts.name.split_last()?;
        let target = find_named(image, schema.last().map(String::as_str), name, path).ok()?;
        let is_plain = target.triggers.is_empty()
            && !target.is_referenced()
            && !calls_routines(&image.catalog, &target);
        (is_plain && body.is_independent(&parts, source, &image.catalog)).then_some(())?;
        let statement = 1..parts.rest.end;
        let reads = |side| statement.clone().any(|at| body.is_variable(at, side));
        let reads_old = match (event, reads("new"), reads("old")) {
            (TriggerEvent::Insert | TriggerEvent::Update, _, false) => false,
            (TriggerEvent::Update | TriggerEvent::Delete, false, _) => true,
            _ => return None,
        };
        let written = body.text_of(statement.clone());
        body.rewrite(&parts, if reads_old { "old" } else { "new" }, source, &target)?;
        let texts = [written, body.text_of(statement)];
        let code = RoutineCode {
            body: body.texts.as_flattened().concat(),
            is_batch: true,
            ..code.clone()
        };
        Some(Self { code: Arc::new(code), reads_old, texts })
    }

    /// Lets the context of an error show the statement as it was written.
    pub(super) fn as_written(&self, mut error: Error) -> Error {
        let [written, rewritten] = &self.texts;
        error.context = error.context.take().map(|context| context.replace(rewritten, written));
        error
    }
}

/// Returns true if a default, a rule or a domain of a table calls a user's routine, which could read the table.
fn calls_routines(objects: &Catalog, table: &Table) -> bool {
    let callers = types_of_table(objects, table).map(|own| own.id).chain([table.id]);
    callers.flat_map(|id| reachable_objects(objects, id)).any(|id| objects.routine(id).is_some())
}

impl TriggerBody {
    fn of(text: &str) -> Option<Self> {
        let (mut tokens, mut texts, mut end) = (Vec::new(), Vec::new(), 0);
        for (token, bytes) in placed_tokens(text).ok()? {
            let blanks = text.get(std::mem::replace(&mut end, bytes.end)..bytes.start)?;
            texts.push([blanks, text.get(bytes)?].map(str::to_owned));
            tokens.push(token);
        }
        Some(Self { tokens, texts })
    }

    fn word(&self, at: usize) -> Option<String> {
        let Token::Word(word) = self.tokens.get(at)? else { return None };
        Some(fold(&word.to_ident(Span::empty())))
    }

    fn is(&self, at: usize, token: &Token) -> bool {
        self.tokens.get(at) == Some(token)
    }

    fn are_words(&self, start: usize, words: &[&str]) -> bool {
        (start..).zip(words).all(|(at, word)| self.word(at).as_deref() == Some(word))
    }

    /// Returns true for this word, unless it is the name of a field.
    fn is_variable(&self, at: usize, name: &str) -> bool {
        self.are_words(at, &[name]) && !self.is(at - 1, &Token::Period)
    }

    fn text_of(&self, tokens: Range<usize>) -> String {
        let pieces = self.texts.get(tokens).unwrap_or_default().iter().flatten();
        pieces.skip(1).map(String::as_str).collect()
    }

    /// Returns the items between a parenthesis and its partner.
    fn items(&self, open: usize) -> Option<Vec<Range<usize>>> {
        self.is(open, &Token::LParen).then_some(())?;
        let (mut items, mut start, mut depth) = (Vec::new(), open + 1, 0_usize);
        for (at, token) in self.tokens.iter().enumerate().skip(start) {
            match token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket if depth > 0 => depth -= 1,
                Token::Comma | Token::RParen if depth == 0 => {
                    items.push(std::mem::replace(&mut start, at + 1)..at);
                    if *token == Token::RParen {
                        return Some(items);
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Recognizes `BEGIN INSERT …; RETURN NULL; END`, also with NEW or OLD as the result.
    fn insert_parts(&self) -> Option<InsertParts> {
        self.are_words(0, &["begin", "insert", "into"]).then_some(())?;
        let end = self.tokens.iter().position(|token| *token == Token::SemiColon)?;
        let is_last =
            ["null", "new", "old"].iter().any(|own| self.are_words(end + 1, &["return", own]))
                && self.is(end + 3, &Token::SemiColon)
                && self.are_words(end + 4, &["end"])
                && self.tokens.len() == end + 5 + usize::from(self.is(end + 5, &Token::SemiColon));
        let (mut name, mut at) = (vec![self.word(3)?], 4);
        if self.is(at, &Token::Period) {
            name.push(self.word(at + 1)?);
            at += 2;
        }
        at += if self.are_words(at, &["as"]) { 2 } else { 0 };
        let mut columns = None;
        if let Some(items) = self.items(at) {
            at = items.last()?.end + 1;
            let name = |item: Range<usize>| self.word(item.start).filter(|_| item.len() == 1);
            columns = Some(items.into_iter().map(name).collect::<Option<_>>()?);
        }
        let values = at + 2..self.items(at + 1)?.last()?.end;
        let rest = values.end + 1..end;
        let is_single = rest.is_empty() || self.are_words(rest.start, &["on", "conflict"]);
        (is_last && is_single && self.are_words(at, &["values"])).then_some(InsertParts {
            name,
            columns,
            values,
            rest,
        })
    }

    /// Returns true if each expression computes one value, and reads nothing that the statement writes.
    fn is_independent(&self, parts: &InsertParts, source: &Table, objects: &Catalog) -> bool {
        parts.values.clone().chain(parts.rest.clone()).all(|at| {
            let Some(word) = self.word(at) else { return true };
            let is_value = parts.values.contains(&at);
            if self.is(at + 1, &Token::LParen) || !self.is(at - 1, &Token::Period) {
                let is_special = CALLED_WORDS.contains(&word.as_str())
                    || (OTHER_WORDS.contains(&word.as_str()) && !self.is_in_cast(at))
                    || objects.domains().any(|(own, _)| own.header.name == word);
                if is_special {
                    return false;
                }
            }
            if !self.is(at + 1, &Token::LParen) {
                // A bare name would find a column of the rows.
                let is_bare =
                    ![Token::Period, Token::DoubleColon].iter().any(|own| self.is(at - 1, own));
                return !(is_value && is_bare && source.columns.position(&word).is_some());
            }
            // Turns change the order in which rows are updated.
            objects.routines_named(&word).next().is_none()
                && catalog().callable_procedures(&word).iter().all(|own| {
                    own.kind == ProcedureKind::Function
                        && !own.returns_set
                        && (is_value || own.volatility != 'v')
                })
        })
    }

    /// Returns true for a token directly within the parentheses of CAST.
    fn is_in_cast(&self, at: usize) -> bool {
        let encloses =
            |open: &usize| self.items(*open).and_then(|items| Some(items.last()?.end)) > Some(at);
        (1..at).rev().find(encloses).is_some_and(|open| self.are_words(open - 1, &["cast"]))
    }

    /// Replaces the variable `side`: among the values by the rows, and in ON CONFLICT by the columns that got its fields.
    fn rewrite(
        &mut self,
        parts: &InsertParts,
        side: &str,
        source: &Table,
        target: &Table,
    ) -> Option<()> {
        let rows = quote_identifier(ROWS);
        let InsertParts { values, rest, .. } = parts;
        let items = self.items(values.start - 1)?;
        for at in rest.clone() {
            if self.is_variable(at, side) {
                let column = self.copy_of(at, parts, &items, source, target)?;
                self.replace(at, "excluded");
                self.replace(at + 2, &quote_identifier(&column));
            }
        }
        for at in values.clone() {
            if self.is_variable(at, side) {
                // The error for a missing field would name the rows.
                if let Some(field) = self.word(at + 2).filter(|_| self.is(at + 1, &Token::Period)) {
                    source.columns.position(&field)?;
                }
                self.replace(at, &rows);
            }
        }
        self.replace(values.start - 2, "SELECT");
        self.replace(values.start - 1, " ");
        self.replace(values.end, &format!(" FROM {rows}"));
        Some(())
    }

    /// Returns the column of the target that gets the unchanged value of a field such as `NEW.a`, which begins at a token.
    fn copy_of(
        &self,
        start: usize,
        parts: &InsertParts,
        items: &[Range<usize>],
        source: &Table,
        target: &Table,
    ) -> Option<String> {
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

    fn replace(&mut self, at: usize, new: &str) {
        let [_, text] = self.texts.get_mut(at).expect("it is the position of a token");
        new.clone_into(text);
    }
}
