//! Parses the options of a sequence, which PostgreSQL accepts in any order.

use sqlparser::{
    ast::{DataType, ObjectName},
    parser::Parser,
    tokenizer::Token,
};

use super::DefinitionReader;
use crate::{
    Error,
    parser::{parser, tokens::unexpected},
};

/// The clauses of CREATE SEQUENCE, ALTER SEQUENCE or an identity column. `None` stands for a clause that is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SequenceClauses {
    /// AS.
    pub data_type: Option<DataType>,
    /// INCREMENT BY.
    pub increment: Option<i64>,
    /// MINVALUE; `Some(None)` for NO MINVALUE.
    pub min: Option<Option<i64>>,
    /// MAXVALUE; `Some(None)` for NO MAXVALUE.
    pub max: Option<Option<i64>>,
    /// START WITH.
    pub start: Option<i64>,
    /// RESTART WITH; `Some(None)` for RESTART alone.
    pub restart: Option<Option<i64>>,
    /// CACHE.
    pub cache: Option<i64>,
    /// CYCLE or NO CYCLE.
    pub cycle: Option<bool>,
    /// OWNED BY, with the name of a column; `Some(None)` for OWNED BY NONE.
    pub owned_by: Option<Option<ObjectName>>,
    /// SEQUENCE NAME, which only an identity column can have.
    pub name: Option<ObjectName>,
}

impl SequenceClauses {
    /// Parses the text between the parentheses after `AS IDENTITY`.
    pub fn of_identity(text: &str) -> Result<Self, Error> {
        let mut parser = parser(text)?;
        let parsed = DefinitionReader { parser: &mut parser, sql: text }.sequence_clauses();
        let parsed = parsed.and_then(|clauses| match parser.peek_token_ref().token {
            Token::EOF => Ok(clauses),
            _ => Err(unexpected(&parser, text)),
        });
        // The position is not one in the statement.
        parsed.map_err(|error| Error { position: None, ..error })
    }
}

impl DefinitionReader<'_, '_> {
    pub(super) fn sequence_clauses(&mut self) -> Result<SequenceClauses, Error> {
        let mut clauses = SequenceClauses::default();
        while self.sequence_clause(&mut clauses)? {}
        Ok(clauses)
    }

    /// Parses one more clause. Returns false if something else comes next.
    pub(super) fn sequence_clause(&mut self, clauses: &mut SequenceClauses) -> Result<bool, Error> {
        if self.words(&["as"]) {
            set_once(&mut clauses.data_type, self.by_sqlparser(Parser::parse_data_type)?)
        } else if self.words(&["increment", "by"]) || self.words(&["increment"]) {
            set_once(&mut clauses.increment, self.integer()?)
        } else if let Some(min) = self.bound("minvalue")? {
            set_once(&mut clauses.min, min)
        } else if let Some(max) = self.bound("maxvalue")? {
            set_once(&mut clauses.max, max)
        } else if self.words(&["start", "with"]) || self.words(&["start"]) {
            set_once(&mut clauses.start, self.integer()?)
        } else if self.words(&["restart"]) {
            let is_number = matches!(
                self.parser.peek_token_ref().token,
                Token::Number(..) | Token::Minus | Token::Plus
            );
            let value = (is_number || self.words(&["with"])).then(|| self.integer());
            set_once(&mut clauses.restart, value.transpose()?)
        } else if self.words(&["cache"]) {
            set_once(&mut clauses.cache, self.integer()?)
        } else if self.words(&["cycle"]) {
            set_once(&mut clauses.cycle, true)
        } else if self.words(&["no", "cycle"]) {
            set_once(&mut clauses.cycle, false)
        } else if self.words(&["sequence", "name"]) {
            set_once(&mut clauses.name, self.name()?)
        } else if clauses.name.is_some() && self.words(&["logged"]) {
            // Every sequence is. pg_dump says so for the identity of an unlogged table.
            Ok(())
        } else if self.words(&["owned", "by"]) {
            let column = (!self.words(&["none"])).then(|| self.name());
            set_once(&mut clauses.owned_by, column.transpose()?)
        } else {
            return Ok(false);
        }?;
        Ok(true)
    }

    /// Parses `MINVALUE n` or `NO MINVALUE`, or the same of MAXVALUE.
    fn bound(&mut self, name: &str) -> Result<Option<Option<i64>>, Error> {
        if self.words(&["no", name]) {
            return Ok(Some(None));
        }
        self.words(&[name]).then(|| self.integer().map(Some)).transpose()
    }

    pub(super) fn integer(&mut self) -> Result<i64, Error> {
        let is_negative =
            !self.parser.consume_token(&Token::Plus) && self.parser.consume_token(&Token::Minus);
        let Token::Number(digits, _) = self.parser.peek_token().token else {
            return Err(unexpected(self.parser, self.sql));
        };
        self.parser.advance_token();
        let text = if is_negative { format!("-{digits}") } else { digits.clone() };
        text.parse().map_err(|_| match digits.bytes().all(|byte| byte.is_ascii_digit()) {
            true => {
                Error::of("22003", format_args!("value \"{text}\" is out of range for type bigint"))
            }
            false => {
                Error::of("22P02", format_args!("invalid input syntax for type bigint: \"{text}\""))
            }
        })
    }
}

fn set_once<T>(clause: &mut Option<T>, value: T) -> Result<(), Error> {
    match clause.replace(value) {
        None => Ok(()),
        Some(_) => Err(Error::of("42601", "conflicting or redundant options")),
    }
}
