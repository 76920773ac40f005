//! Parser of the bodies of routines: PL/pgSQL, and lists of SQL statements.
//!
//! It resolves labels and the names of variables, and parses all SQL in a body. Unsupported SQL becomes a statement
//! that fails when it runs. Types, tables and functions are looked up when a statement first runs.

mod blocks;
mod body_tokens;
mod control_flow;
mod cursors;
mod embedded_sql;
mod messages;
mod name_scopes;
mod sql_statements;
pub mod tree;

use std::ops::Range;

pub use messages::{condition_states, is_sql_state};
pub use sql_statements::check_nested;
use sqlparser::{ast::Expr, tokenizer::Token};

use self::{
    body_tokens::BodyTokens,
    name_scopes::{NameScope, ScopeKind},
    tree::{Block, Program, ProgramStep, Sql, StepKind, TypeName, VariableConflict},
};
use super::{HasEffects, parse_expression};
use crate::Error;

/// The facts of a routine that decide the meaning of its body.
#[derive(Clone, Debug)]
pub struct RoutineHeader<'a> {
    /// Name, which is the label of the given variables.
    pub name: &'a str,
    /// Variables that the caller provides. They become the first ones of the program, and FOUND the next.
    pub variables: Vec<GivenVariable>,
    /// Form of RETURN and RETURN NEXT.
    pub returns: ReturnForm,
    /// True for a function that returns a set.
    pub returns_set: bool,
    /// Recognises administrative functions.
    pub has_effects: HasEffects,
}

/// A parameter, or a variable such as NEW.
#[derive(Clone, Debug)]
pub struct GivenVariable {
    /// Its names, such as `amount` and `$1`.
    pub names: Vec<String>,
    /// True if it has fields.
    pub is_record: bool,
}

/// The source of a routine's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnForm {
    /// The expression of RETURN.
    Expression,
    /// The output parameters of a function.
    Outputs,
    /// None.
    Void,
    /// The output parameters of a procedure, if it has any.
    Procedure,
}

/// Parses a body in PL/pgSQL.
pub fn parse_plpgsql(body: &str, header: &RoutineHeader<'_>) -> Result<Program, Error> {
    let mut parser = BodyParser::new(body, header)?;
    parser.declare_internal("found", TypeName::Given);
    match parser.parse_body() {
        Ok(body) => Ok(Program { body, ..parser.program }),
        Err(error) => Err(in_compilation(error, header, parser.tokens.last_line())),
    }
}

/// Parses a body in SQL. The numbers of its statements take the place of lines.
pub fn parse_sql_body(body: &str, header: &RoutineHeader<'_>) -> Result<Program, Error> {
    let mut parser = BodyParser::new(body, header)?;
    parser.program.conflict = VariableConflict::UseColumn;
    let mut steps = Vec::new();
    let mut statements = parser.tokens.statements().into_iter().zip(1..).peekable();
    while let Some((tokens, line)) = statements.next() {
        let sql = parser.embed_statement("", tokens, 0..0)?;
        let kind = match statements.peek().is_none() && header.returns != ReturnForm::Void {
            true => StepKind::ReturnRows(sql),
            false => StepKind::Perform(sql),
        };
        steps.push(ProgramStep { line, name: "", kind });
    }
    Ok(Program { body: Block { steps, ..Block::default() }, ..parser.program })
}

/// Parses the text of an EXECUTE, with variables in the place of its parameters.
pub fn parse_dynamic(text: &str, parameters: usize, has_effects: HasEffects) -> Result<Sql, Error> {
    let variables = (1..=parameters)
        .map(|number| GivenVariable { names: vec![format!("${number}")], is_record: true });
    let header = RoutineHeader {
        name: "",
        variables: variables.collect(),
        returns: ReturnForm::Void,
        returns_set: false,
        has_effects,
    };
    let mut parser = BodyParser::new(text, &header)?;
    parser.embed_statement("", 0..parser.tokens.all.len(), 0..0)
}

/// Returns the columns and expressions of a trigger function that only assigns to fields of NEW and then returns NEW.
#[must_use]
pub fn new_assignments(body: &str) -> Option<Vec<(String, Expr)>> {
    let header = RoutineHeader {
        name: "",
        variables: vec![GivenVariable { names: vec!["new".to_owned()], is_record: true }],
        returns: ReturnForm::Expression,
        returns_set: false,
        has_effects: |_| false,
    };
    let block = parse_plpgsql(body, &header).ok()?.body;
    let (last, steps) = block.steps.split_last()?;
    let returns_new = matches!(&last.kind, StepKind::Return(Some(value)) if value.written.eq_ignore_ascii_case("new"));
    (returns_new && block.variables.is_empty() && block.exceptions.is_none()).then_some(())?;
    let assignment = |step: &ProgramStep| {
        let StepKind::Assign(target, None, value) = &step.kind else { return None };
        Some((target.field.clone()?, parse_expression(&value.written).ok()?))
    };
    steps.iter().map(assignment).collect()
}

/// Returns the tokens of a body, each with its bytes.
pub fn placed_tokens(body: &str) -> Result<Vec<(Token, Range<usize>)>, Error> {
    Ok(BodyTokens::of(body)?.all.into_iter().map(|own| (own.token, own.bytes)).collect())
}

/// The state of parsing one body.
struct BodyParser<'a> {
    tokens: BodyTokens<'a>,
    header: &'a RoutineHeader<'a>,
    /// The result so far, without its body.
    program: Program,
    /// The open blocks and loops, the innermost last.
    scopes: Vec<NameScope>,
    /// Number of open lists of statements.
    depth: usize,
}

impl<'a> BodyParser<'a> {
    fn new(body: &'a str, header: &'a RoutineHeader<'a>) -> Result<Self, Error> {
        let tokens = BodyTokens::of(body).map_err(|error| {
            let before = body.bytes().take(error.position.unwrap_or(0));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            in_compilation(error, header, line as u64)
        })?;
        let mut parser =
            Self { tokens, header, program: Program::default(), scopes: Vec::new(), depth: 0 };
        parser.open_scope(Some(header.name.to_owned()), ScopeKind::Block);
        header.variables.iter().for_each(|given| parser.declare_given(given));
        Ok(parser)
    }

    fn parse_body(&mut self) -> Result<Block, Error> {
        while self.tokens.take("#") {
            self.parse_option()?;
        }
        let label = self.parse_label()?;
        let block = self.parse_block(label)?;
        self.tokens.take(";");
        if self.tokens.is_at_end() { Ok(block) } else { Err(self.tokens.unexpected()) }
    }

    fn parse_option(&mut self) -> Result<(), Error> {
        if self.tokens.take("print_strict_params") {
            self.program.prints_strict_parameters =
                Some(self.tokens.choose(&[("on", true), ("off", false)])?);
            return Ok(());
        }
        if self.tokens.take("option") {
            return Err(Error::unsupported("#option"));
        }
        self.tokens.expect("variable_conflict")?;
        self.program.conflict = self.tokens.choose(&[
            ("error", VariableConflict::Refuse),
            ("use_variable", VariableConflict::UseVariable),
            ("use_column", VariableConflict::UseColumn),
        ])?;
        Ok(())
    }
}

fn in_compilation(error: Error, header: &RoutineHeader<'_>, line: u64) -> Error {
    let context = format!("compilation of PL/pgSQL function \"{}\" near line {line}", header.name);
    Error { position: None, context: Some(context), ..error }
}

fn invalid_syntax(message: impl std::fmt::Display) -> Error {
    Error::of("42601", message)
}
