//! Parses the statements about functions and procedures, and DO.

mod aggregate;
mod body_text;
mod signature;

use hypertide_proto::routine::{ParallelSafety, RoutineKind, RoutineVolatility};
use sqlparser::{ast::ObjectName, parser::Parser, tokenizer::Token};

pub use self::{
    aggregate::AggregateOptions,
    body_text::{
        CalledName, body_statements, called_names, join_statements, marked_statements,
        may_read_column, prefix_spans, type_spans,
    },
    signature::{RoutineName, WrittenParameter, WrittenResult, WrittenType},
};
use super::{DefinitionReader, user_type::quoted_text};
use crate::{
    Error,
    parser::{
        Statement,
        role::{RoleName, SettingAction},
        split,
        tokens::{is_word, unexpected},
    },
};

/// The words for routines in a statement, with the kind that each demands.
pub(in crate::parser) const KIND_WORDS: [(&str, Option<RoutineKind>); 3] = [
    ("function", Some(RoutineKind::Function)),
    ("procedure", Some(RoutineKind::Procedure)),
    ("routine", None),
];
/// The attributes that have no value.
const FLAGS: [(&str, AttributeClause); 15] = [
    ("immutable", AttributeClause::Volatility(RoutineVolatility::Immutable)),
    ("stable", AttributeClause::Volatility(RoutineVolatility::Stable)),
    ("volatile", AttributeClause::Volatility(RoutineVolatility::Volatile)),
    ("strict", AttributeClause::Strict(true)),
    ("returns null on null input", AttributeClause::Strict(true)),
    ("called on null input", AttributeClause::Strict(false)),
    ("security definer", AttributeClause::SecurityDefiner(true)),
    ("security invoker", AttributeClause::SecurityDefiner(false)),
    ("external security definer", AttributeClause::SecurityDefiner(true)),
    ("external security invoker", AttributeClause::SecurityDefiner(false)),
    ("leakproof", AttributeClause::Leakproof(true)),
    ("not leakproof", AttributeClause::Leakproof(false)),
    ("parallel safe", AttributeClause::Parallel(ParallelSafety::Safe)),
    ("parallel restricted", AttributeClause::Parallel(ParallelSafety::Restricted)),
    ("parallel unsafe", AttributeClause::Parallel(ParallelSafety::Unsafe)),
];

/// A statement that defines routines.
#[derive(Clone, Debug)]
pub enum RoutineStatement {
    /// CREATE FUNCTION or CREATE PROCEDURE.
    Create(Box<CreateRoutine>),
    /// ALTER or COMMENT ON.
    Alter(RoutineName, RoutineAction),
    /// DROP.
    Drop {
        /// The routines; at least one.
        names: Vec<RoutineName>,
        /// True if a missing routine is no error.
        if_exists: bool,
        /// True to drop dependent objects, too.
        cascade: bool,
    },
}

/// CREATE FUNCTION or CREATE PROCEDURE.
#[derive(Clone, Debug)]
pub struct CreateRoutine {
    /// Function or procedure.
    pub kind: RoutineKind,
    /// The routine.
    pub name: ObjectName,
    /// True for OR REPLACE.
    pub or_replace: bool,
    /// True for the form in backups, which accepts an equal routine and takes all texts as they are.
    pub if_not_exists: bool,
    /// The parameters in parentheses.
    pub parameters: Vec<WrittenParameter>,
    /// RETURNS.
    pub result: Option<WrittenResult>,
    /// LANGUAGE.
    pub language: Option<String>,
    /// The texts after AS.
    pub quoted_body: Vec<String>,
    /// `RETURN …` or `BEGIN ATOMIC … END`.
    pub standard_body: Option<String>,
    /// The other clauses.
    pub attributes: Vec<AttributeClause>,
    /// The options of CREATE AGGREGATE.
    pub aggregate: Option<AggregateOptions>,
}

/// A change of an existing routine.
#[derive(Clone, Debug)]
pub enum RoutineAction {
    /// Clauses as in CREATE.
    SetAttributes(Vec<AttributeClause>),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    SetOwner(RoleName),
    /// COMMENT ON.
    SetComment(Option<String>),
}

/// A clause that both CREATE and ALTER have.
#[derive(Clone, Debug)]
pub enum AttributeClause {
    /// IMMUTABLE, STABLE or VOLATILE.
    Volatility(RoutineVolatility),
    /// STRICT or its opposite.
    Strict(bool),
    /// SECURITY DEFINER or its opposite.
    SecurityDefiner(bool),
    /// LEAKPROOF or its opposite.
    Leakproof(bool),
    /// PARALLEL.
    Parallel(ParallelSafety),
    /// COST, which is positive.
    Cost(f32),
    /// ROWS, which is positive.
    Rows(f32),
    /// SET or RESET.
    Setting(SettingAction),
}

/// DO.
#[derive(Clone, Debug)]
pub struct DoBlock {
    /// LANGUAGE.
    pub language: Option<String>,
    /// The code.
    pub body: String,
}

impl RoutineStatement {
    pub(in crate::parser) fn tag(&self) -> &'static str {
        use RoutineKind::{Aggregate, Function, Procedure};
        match self {
            Self::Create(create) if create.kind == Function => "CREATE FUNCTION",
            Self::Create(create) if create.kind == Aggregate => "CREATE AGGREGATE",
            Self::Create(_) => "CREATE PROCEDURE",
            Self::Alter(_, RoutineAction::SetComment(_)) => "COMMENT",
            Self::Alter(name, _) => match name.kind {
                Some(Function) => "ALTER FUNCTION",
                Some(Procedure) => "ALTER PROCEDURE",
                Some(Aggregate) => "ALTER AGGREGATE",
                None => "ALTER ROUTINE",
            },
            Self::Drop { names, .. } => match names.first().and_then(|name| name.kind) {
                Some(Function) => "DROP FUNCTION",
                Some(Procedure) => "DROP PROCEDURE",
                Some(Aggregate) => "DROP AGGREGATE",
                None => "DROP ROUTINE",
            },
        }
    }
}

/// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
pub(in crate::parser) fn parse(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Option<Statement>, Error> {
    let mut reader = DefinitionReader { parser, sql };
    if reader.words(&["do"]) {
        return reader.do_block().map(|block| Some(Statement::Do(block)));
    }
    for (word, kind) in KIND_WORDS.into_iter().chain([("aggregate", Some(RoutineKind::Aggregate))])
    {
        let or_replace = kind.is_some() && reader.words(&["create", "or", "replace", word]);
        let statement = if let Some(kind) = kind
            && (or_replace || reader.words(&["create", word]))
        {
            RoutineStatement::Create(Box::new(reader.create_routine(kind, or_replace)?))
        } else if reader.words(&["alter", word]) {
            RoutineStatement::Alter(reader.routine_name(kind)?, reader.routine_action()?)
        } else if reader.words(&["comment", "on", word]) {
            let name = reader.routine_name(kind)?;
            RoutineStatement::Alter(name, RoutineAction::SetComment(reader.comment_text()?))
        } else if reader.words(&["drop", word]) {
            let if_exists = reader.words(&["if", "exists"]);
            let names = reader.comma_list(|reader| reader.routine_name(kind))?;
            RoutineStatement::Drop { names, if_exists, cascade: reader.is_cascade() }
        } else {
            continue;
        };
        return Ok(Some(Statement::Routine(Box::new(statement))));
    }
    Ok(None)
}

impl DefinitionReader<'_, '_> {
    fn do_block(&mut self) -> Result<DoBlock, Error> {
        let mut language = None;
        let mut body = None;
        loop {
            let repeated = match self.words(&["language"]) {
                true => language.replace(self.language_name()?),
                false => body.replace(self.code_text()?),
            };
            refuse_repetition(repeated.is_some())?;
            if matches!(self.parser.peek_token_ref().token, Token::EOF | Token::SemiColon) {
                let body = body.ok_or_else(|| Error::of("42601", "no inline code specified"))?;
                return Ok(DoBlock { language, body });
            }
        }
    }

    fn create_routine(
        &mut self,
        kind: RoutineKind,
        or_replace: bool,
    ) -> Result<CreateRoutine, Error> {
        if kind == RoutineKind::Aggregate {
            return self.create_aggregate(or_replace);
        }
        let mut create = CreateRoutine {
            kind,
            or_replace,
            if_not_exists: !or_replace && self.words(&["if", "not", "exists"]),
            name: self.name()?,
            parameters: self.parameter_list(true)?,
            result: if kind == RoutineKind::Function { self.result_clause()? } else { None },
            language: None,
            quoted_body: Vec::new(),
            standard_body: None,
            attributes: Vec::new(),
            aggregate: None,
        };
        loop {
            if self.words(&["language"]) {
                refuse_repetition(create.language.replace(self.language_name()?).is_some())?;
            } else if self.words(&["as"]) {
                refuse_repetition(!create.quoted_body.is_empty())?;
                create.quoted_body = self.comma_list(Self::code_text)?;
            } else if kind == RoutineKind::Procedure && self.words(&["window"]) {
                return Err(Error::of("42P13", "invalid attribute in procedure definition"));
            } else if !self.add_attribute(&mut create.attributes)? {
                create.standard_body = self.standard_body()?;
                return Ok(create);
            }
        }
    }

    /// Takes `RETURN …` or `BEGIN ATOMIC … END` as it is written.
    fn standard_body(&mut self) -> Result<Option<String>, Error> {
        let start = self.next_byte();
        if self.words(&["return"]) {
            self.by_sqlparser(Parser::parse_expr)?;
        } else if self.words(&["begin", "atomic"]) {
            while !self.words(&["end"]) {
                while !self.parser.consume_token(&Token::SemiColon) {
                    if self.parser.next_token().token == Token::EOF {
                        return Err(unexpected(self.parser, self.sql));
                    }
                }
            }
        } else {
            return Ok(None);
        }
        // The splitter of scripts must see the same end.
        let bytes = self.bytes_from(start)?;
        match split(self.sql.split_at(bytes.end).0).len() {
            1 => Ok(self.sql.get(bytes).map(str::to_owned)),
            _ => Err(unexpected(self.parser, self.sql)),
        }
    }

    fn routine_action(&mut self) -> Result<RoutineAction, Error> {
        Ok(if self.words(&["rename", "to"]) {
            RoutineAction::Rename(self.simple_name()?)
        } else if self.words(&["set", "schema"]) {
            RoutineAction::SetSchema(self.simple_name()?)
        } else if self.words(&["owner", "to"]) {
            RoutineAction::SetOwner(self.role_name()?)
        } else {
            let mut clauses = Vec::new();
            while self.add_attribute(&mut clauses)? {}
            if clauses.is_empty() {
                return Err(unexpected(self.parser, self.sql));
            }
            self.words(&["restrict"]);
            RoutineAction::SetAttributes(clauses)
        })
    }

    /// Parses one clause; returns false if none follows.
    fn add_attribute(&mut self, clauses: &mut Vec<AttributeClause>) -> Result<bool, Error> {
        let refused = ["WINDOW", "SUPPORT", "TRANSFORM", "DEPENDS ON", "NO DEPENDS ON"];
        if let Some(words) = refused.into_iter().find(|words| self.phrase(words)) {
            return Err(Error::unsupported(format_args!("{words} for a routine")));
        }
        let next = &self.parser.peek_token_ref().token;
        if is_word(next, "set") || is_word(next, "reset") {
            clauses.push(AttributeClause::Setting(SettingAction::parse(self.parser, self.sql)?));
            return Ok(true);
        }
        let clause =
            if let Some((_, flag)) = FLAGS.into_iter().find(|(words, _)| self.phrase(words)) {
                flag
            } else if self.words(&["cost"]) {
                AttributeClause::Cost(self.positive_estimate("COST")?)
            } else if self.words(&["rows"]) {
                AttributeClause::Rows(self.positive_estimate("ROWS")?)
            } else {
                return Ok(false);
            };
        let kind = std::mem::discriminant(&clause);
        refuse_repetition(clauses.iter().any(|known| std::mem::discriminant(known) == kind))?;
        clauses.push(clause);
        Ok(true)
    }

    fn positive_estimate(&mut self, clause: &str) -> Result<f32, Error> {
        let is_negative = self.parser.consume_token(&Token::Minus);
        let Token::Number(digits, _) = self.parser.peek_token().token else {
            return Err(unexpected(self.parser, self.sql));
        };
        self.parser.advance_token();
        let value = digits.parse().ok().filter(|value: &f32| value.is_normal() && !is_negative);
        value.ok_or_else(|| Error::of("22023", format_args!("{clause} must be positive")))
    }

    fn language_name(&mut self) -> Result<String, Error> {
        match self.parser.peek_token_ref().token {
            Token::Word(_) => self.simple_name(),
            _ => self.code_text(),
        }
    }

    fn code_text(&mut self) -> Result<String, Error> {
        let text = quoted_text(self.parser.peek_token().token);
        let text = text.ok_or_else(|| unexpected(self.parser, self.sql))?;
        self.parser.advance_token();
        Ok(text)
    }
}

fn refuse_repetition(is_repeated: bool) -> Result<(), Error> {
    if is_repeated { Err(Error::of("42601", "conflicting or redundant options")) } else { Ok(()) }
}
