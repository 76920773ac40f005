//! Parses the parameters and the result of a routine.

use hypertide_proto::routine::{ParameterMode, RoutineKind};
use sqlparser::{
    ast::{DataType, ObjectName},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use crate::{
    Error,
    parser::{
        definition::DefinitionReader,
        fold,
        limits::check_columns,
        parser,
        tokens::{is_word, unexpected},
    },
};

const MODES: [(&str, ParameterMode); 5] = [
    ("in out", ParameterMode::InOut),
    ("inout", ParameterMode::InOut),
    ("in", ParameterMode::In),
    ("out", ParameterMode::Out),
    ("variadic", ParameterMode::Variadic),
];

/// An existing routine in a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutineName {
    /// The kind that it must have; `None` after the word ROUTINE.
    pub kind: Option<RoutineKind>,
    /// Its name.
    pub name: ObjectName,
    /// Its parameters; `None` if the name alone must identify it.
    pub parameters: Option<Vec<WrittenParameter>>,
}

/// A parameter as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenParameter {
    /// Name; empty if it has none.
    pub name: String,
    /// Mode.
    pub mode: Option<ParameterMode>,
    /// Type.
    pub written: WrittenType,
    /// Text of the default.
    pub default: Option<String>,
}

/// A type in a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WrittenType {
    /// A type, or a relation for its rows.
    Named(DataType),
    /// `relation.column%TYPE`.
    OfColumn(ObjectName, String),
}

/// The clause RETURNS.
#[derive(Clone, Debug)]
pub enum WrittenResult {
    /// One value.
    Value(WrittenType),
    /// SETOF.
    Set(WrittenType),
    /// TABLE.
    Table(Vec<WrittenParameter>),
}

impl RoutineName {
    /// Parses a value of `regproc` or `regprocedure`.
    pub fn of_text(text: &str) -> Result<Self, Error> {
        let mut parser = parser(text)?;
        let name = Self::parse(&mut parser, text, None)?;
        match parser.peek_token_ref().token {
            Token::EOF => Ok(name),
            _ => Err(unexpected(&parser, text)),
        }
    }

    pub(in crate::parser) fn parse(
        parser: &mut Parser<'_>,
        sql: &str,
        kind: Option<RoutineKind>,
    ) -> Result<Self, Error> {
        DefinitionReader { parser, sql }.routine_name(kind)
    }
}

impl DefinitionReader<'_, '_> {
    pub(super) fn routine_name(&mut self, kind: Option<RoutineKind>) -> Result<RoutineName, Error> {
        let name = self.name()?;
        if kind == Some(RoutineKind::Aggregate) {
            return Ok(RoutineName { kind, name, parameters: Some(self.aggregate_parameters()?) });
        }
        let has_list = self.parser.peek_token_ref().token == Token::LParen;
        let parameters = has_list.then(|| self.parameter_list(false)).transpose()?;
        Ok(RoutineName { kind, name, parameters })
    }

    pub(super) fn parameter_list(
        &mut self,
        with_defaults: bool,
    ) -> Result<Vec<WrittenParameter>, Error> {
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        let mut parameters = Vec::new();
        while !self.parser.consume_token(&Token::RParen) {
            if !parameters.is_empty() {
                self.by_sqlparser(|parser| parser.expect_token(&Token::Comma))?;
            }
            parameters.push(self.routine_parameter(with_defaults)?);
            check_columns(parameters.len())?;
        }
        Ok(parameters)
    }

    pub(super) fn result_clause(&mut self) -> Result<Option<WrittenResult>, Error> {
        if is_word(&self.parser.peek_nth_token_ref(1).token, "null") || !self.words(&["returns"]) {
            return Ok(None);
        }
        Ok(Some(if self.words(&["table"]) {
            let mut columns = self.parameter_list(false)?;
            let is_column = |own: &WrittenParameter| own.mode.is_none() && !own.name.is_empty();
            if columns.is_empty() || !columns.iter().all(is_column) {
                return Err(Error::of(
                    "42601",
                    "RETURNS TABLE requires names and types of columns",
                ));
            }
            columns.iter_mut().for_each(|column| column.mode = Some(ParameterMode::Table));
            WrittenResult::Table(columns)
        } else if self.words(&["setof"]) {
            WrittenResult::Set(self.by_sqlparser(parse_type)?)
        } else {
            WrittenResult::Value(self.by_sqlparser(parse_type)?)
        }))
    }

    fn routine_parameter(&mut self, with_default: bool) -> Result<WrittenParameter, Error> {
        let mut mode = self.parameter_mode();
        let (name, written) =
            match self.by_sqlparser(|parser| parser.maybe_parse(parse_lone_type))? {
                Some(written) => (String::new(), written),
                None => {
                    let name = fold(&self.by_sqlparser(Parser::parse_identifier)?);
                    mode = mode.or_else(|| self.parameter_mode());
                    if name == "setof" || self.words(&["setof"]) {
                        return Err(Error::of("42P13", "functions cannot accept set arguments"));
                    }
                    (name, self.by_sqlparser(parse_type)?)
                }
            };
        let mut default = None;
        if with_default && (self.words(&["default"]) || self.parser.consume_token(&Token::Eq)) {
            let start = self.next_byte();
            self.by_sqlparser(Parser::parse_expr)?;
            default = self.sql.get(self.bytes_from(start)?).map(str::to_owned);
        }
        Ok(WrittenParameter { name, mode, written, default })
    }

    fn parameter_mode(&mut self) -> Option<ParameterMode> {
        MODES.into_iter().find(|(words, _)| self.phrase(words)).map(|(_, mode)| mode)
    }
}

/// Parses the type of a parameter without a name.
fn parse_lone_type(parser: &mut Parser<'_>) -> Result<WrittenType, ParserError> {
    let written = parse_type(parser)?;
    let next = parser.peek_token();
    match matches!(next.token, Token::Comma | Token::RParen | Token::Eq)
        || is_word(&next.token, "default")
    {
        true => Ok(written),
        false => parser.expected("the end of a parameter", next),
    }
}

pub(super) fn parse_type(parser: &mut Parser<'_>) -> Result<WrittenType, ParserError> {
    if parser.peek_nth_token_ref(1).token == Token::Period
        && let Some(column) = parser.maybe_parse(parse_column_type)?
    {
        return Ok(column);
    }
    parser.parse_data_type().map(WrittenType::Named)
}

fn parse_column_type(parser: &mut Parser<'_>) -> Result<WrittenType, ParserError> {
    let mut relation = Vec::new();
    let mut last = parser.parse_identifier()?;
    while parser.consume_token(&Token::Period) {
        relation.push(std::mem::replace(&mut last, parser.parse_identifier()?));
    }
    parser.expect_token(&Token::Mod)?;
    parser.expect_keyword_is(Keyword::TYPE)?;
    Ok(WrittenType::OfColumn(relation.into(), fold(&last)))
}
