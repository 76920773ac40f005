//! Syntax tree of a routine's body, in which variables and labels are numbers.

use std::sync::Arc;

use sqlparser::{ast::DataType, tokenizer::Location};

use crate::parser::{FetchDirection, Statement};

/// Position of a variable in [`Program::variables`].
pub type VariableId = usize;
/// Number of blocks and loops around a block or loop, by which EXIT and CONTINUE name it.
pub type ScopeDepth = usize;
/// An expression or statement of SQL.
pub type Sql = Arc<EmbeddedSql>;
/// Statements that run in order.
pub type Steps = Vec<ProgramStep>;

/// A parsed body.
#[derive(Debug, Default)]
pub struct Program {
    /// The variables of all blocks.
    pub variables: Vec<Variable>,
    /// The outermost block.
    pub body: Block,
    /// All SQL in the body.
    pub embedded: Vec<Sql>,
    /// `#variable_conflict`.
    pub conflict: VariableConflict,
    /// `#print_strict_params`.
    pub prints_strict_parameters: Option<bool>,
    /// Greatest number of statements within each other.
    pub depth: usize,
    /// The expressions after EXECUTE, in any of its forms.
    pub executed: Vec<Sql>,
    /// The target, subscript and value of each assignment.
    pub assignments: Vec<(VariablePath, Option<Sql>, Sql)>,
    /// True if it has `WHERE CURRENT OF`.
    pub changes_cursor_rows: bool,
    /// True if it has a statement on a cursor.
    pub uses_cursors: bool,
}

/// Meaning of a name that both a variable and a column have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VariableConflict {
    /// It is an error.
    #[default]
    Refuse,
    /// The variable.
    UseVariable,
    /// The column.
    UseColumn,
}

/// A variable.
#[derive(Clone, Debug, Default)]
pub struct Variable {
    /// Name.
    pub name: String,
    /// Line of the declaration.
    pub line: u64,
    /// Type.
    pub declared: TypeName,
    /// True for CONSTANT.
    pub is_constant: bool,
    /// True for NOT NULL.
    pub refuses_null: bool,
    /// Initial value.
    pub default: Option<Sql>,
    /// The query of a bound cursor.
    pub cursor: Option<BoundCursor>,
    pub(super) may_have_fields: bool,
}

/// The type of a variable, as written.
#[derive(Clone, Debug, Default)]
pub enum TypeName {
    /// The caller or the statement that sets the variable determines it.
    #[default]
    Given,
    /// `record`.
    Record,
    /// `refcursor`, or a bound cursor.
    Cursor,
    /// A type, or a table for the type of its rows.
    Named(DataType),
    /// `variable%TYPE`, also of a field.
    OfVariable(VariablePath),
    /// `table.column%TYPE`, with the parts of the table's name.
    OfColumn(Vec<String>, String),
    /// `table%ROWTYPE`.
    OfRow(Vec<String>),
}

/// A variable, or one of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VariablePath {
    /// The variable.
    pub variable: VariableId,
    /// The field.
    pub field: Option<String>,
}

/// SQL in a body. An expression is a query with one column.
#[derive(Debug)]
pub struct EmbeddedSql {
    /// Position in [`Program::embedded`].
    pub id: usize,
    /// Line in which it ends.
    pub line: u64,
    /// Text for messages.
    pub written: String,
    /// True for an expression.
    pub is_expression: bool,
    /// Text of `statement`.
    pub text: Arc<str>,
    /// The parsed statement.
    pub statement: Arc<Statement>,
    /// The variables that it may read, each once.
    pub inputs: Vec<VariablePath>,
    /// The names that may stand for these, in the order of the text. The binder decides which do.
    pub uses: Vec<VariableUse>,
    /// True if the expression is nothing but its first input.
    pub is_only_input: bool,
    /// For an INSERT with variables only in VALUES: its text with `$1`, `$2` and so on for the inputs.
    pub with_parameters: Option<String>,
}

/// A name in SQL that a variable has.
#[derive(Clone, Debug)]
pub struct VariableUse {
    /// Place in [`EmbeddedSql::text`].
    pub start: Location,
    /// The parts of the name.
    pub names: Vec<String>,
    /// Position in [`EmbeddedSql::inputs`].
    pub input: usize,
}

/// `DECLARE … BEGIN … EXCEPTION … END`.
#[derive(Debug, Default)]
pub struct Block {
    /// Its identity for EXIT.
    pub depth: ScopeDepth,
    /// Declared variables.
    pub variables: Vec<VariableId>,
    /// Statements.
    pub steps: Steps,
    /// The part after EXCEPTION.
    pub exceptions: Option<ExceptionSection>,
}

/// The handlers of a block.
#[derive(Debug)]
pub struct ExceptionSection {
    /// SQLSTATE.
    pub state: VariableId,
    /// SQLERRM.
    pub message: VariableId,
    /// The SQLSTATEs of each handler, with `None` for OTHERS, and its statements.
    pub handlers: Vec<(Vec<Option<String>>, Steps)>,
}

/// A statement of a body.
#[derive(Debug)]
pub struct ProgramStep {
    /// Line, from 1.
    pub line: u64,
    /// Name in the context of errors.
    pub name: &'static str,
    /// Content.
    pub kind: StepKind,
}

/// The kinds of statements.
#[derive(Debug)]
pub enum StepKind {
    /// A nested block.
    Block(Box<Block>),
    /// `target[subscript] := value`.
    Assign(VariablePath, Option<Sql>, Sql),
    /// IF or CASE.
    Choose(Box<Branches>),
    /// A loop.
    Loop(ScopeDepth, Box<LoopKind>, Steps),
    /// EXIT with its condition.
    Exit(ScopeDepth, Option<Sql>),
    /// CONTINUE with its condition.
    Continue(ScopeDepth, Option<Sql>),
    /// RETURN.
    Return(Option<Sql>),
    /// RETURN NEXT.
    ReturnNext(Option<Sql>),
    /// RETURN QUERY.
    ReturnQuery(QuerySource),
    /// The last statement of a body in SQL.
    ReturnRows(Sql),
    /// RAISE with a message or condition.
    Raise(Box<Raise>),
    /// RAISE alone.
    RaiseAgain,
    /// ASSERT with its message.
    Assert(Sql, Option<Sql>),
    /// A statement whose rows are discarded.
    Perform(Sql),
    /// A statement of SQL, or EXECUTE.
    Run(QuerySource, Option<IntoClause>),
    /// CALL or DO, with the name of each argument that has one, and its variable if it is one.
    Call(Sql, Vec<(Option<String>, Option<VariablePath>)>),
    /// GET DIAGNOSTICS.
    Diagnostics(Vec<(VariablePath, DiagnosticsItem)>),
    /// OPEN.
    Open(CursorOpening),
    /// FETCH, or MOVE if there are no targets. The expression multiplies the number in the direction.
    Fetch(VariableId, FetchDirection, Option<Sql>, Vec<VariablePath>),
    /// CLOSE.
    Close(VariableId),
    /// COMMIT or ROLLBACK.
    EndTransaction {
        /// True for COMMIT.
        commits: bool,
        /// True for AND CHAIN.
        chains: bool,
    },
}

/// The branches of IF or CASE.
#[derive(Debug)]
pub struct Branches {
    /// The expression after CASE, and the variable in which the conditions find its value.
    pub subject: Option<(VariableId, Sql)>,
    /// Conditions with their statements.
    pub branches: Vec<(Sql, Steps)>,
    /// `None` if it is an error that no condition holds.
    pub otherwise: Option<Steps>,
}

/// The head of a loop.
#[derive(Debug)]
pub enum LoopKind {
    /// LOOP, or WHILE with its condition.
    While(Option<Sql>),
    /// FOR over integers.
    Integers(IntegerRange),
    /// FOR over a query.
    Rows(Vec<VariablePath>, QuerySource),
    /// FOR over a bound cursor.
    Cursor(VariablePath, CursorOpening),
    /// FOREACH with the number after SLICE.
    Elements(Vec<VariablePath>, u32, Sql),
}

/// `counter IN REVERSE first .. last BY step`.
#[derive(Debug)]
pub struct IntegerRange {
    /// The variable of the loop.
    pub counter: VariableId,
    /// True for REVERSE.
    pub is_reversed: bool,
    /// First value.
    pub first: Sql,
    /// Last value.
    pub last: Sql,
    /// BY.
    pub step: Option<Sql>,
}

/// A statement of SQL, or the way to compute one.
#[derive(Debug)]
pub enum QuerySource {
    /// The statement is part of the body.
    Written(Sql),
    /// `EXECUTE text USING values`.
    Dynamic(Sql, Vec<Sql>),
}

/// `INTO STRICT targets`.
#[derive(Debug)]
pub struct IntoClause {
    /// True for STRICT.
    pub is_strict: bool,
    /// A record, or a variable for each column.
    pub targets: Vec<VariablePath>,
}

/// The declaration of a cursor with a query.
#[derive(Clone, Debug)]
pub struct BoundCursor {
    pub(super) parameters: Vec<VariableId>,
    pub(super) query: Sql,
    pub(super) scrolls: Option<bool>,
}

/// The facts by which a cursor opens.
#[derive(Debug)]
pub struct CursorOpening {
    /// Variable with its name.
    pub cursor: VariableId,
    /// Parameters of a bound cursor with their values.
    pub arguments: Vec<(VariableId, Sql)>,
    /// The query.
    pub source: QuerySource,
    /// True for SCROLL, false for NO SCROLL.
    pub scrolls: Option<bool>,
}

/// RAISE.
#[derive(Debug)]
pub struct Raise {
    /// Severity of a notice; `None` for an error.
    pub severity: Option<&'static str>,
    /// Name of a condition, or an SQLSTATE.
    pub condition: Option<String>,
    /// The texts around the placeholders of the format; empty without a format.
    pub pieces: Vec<String>,
    /// A value for each placeholder.
    pub arguments: Vec<Sql>,
    /// The options of USING, with their names.
    pub options: Vec<(&'static str, ErrorField, Sql)>,
}

/// A part of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorField {
    /// SQLSTATE.
    State,
    /// Primary message.
    Message,
    /// Detail.
    Detail,
    /// Hint.
    Hint,
    /// The calls that led to it.
    Context,
    /// Name of a schema.
    Schema,
    /// Name of a table.
    Table,
    /// Name of a column.
    Column,
    /// Name of a constraint.
    Constraint,
    /// Name of a type.
    DataType,
}

/// A value of GET DIAGNOSTICS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiagnosticsItem {
    /// `ROW_COUNT`.
    RowCount,
    /// `PG_CONTEXT`.
    CallStack,
    /// A part of the error that a handler has caught.
    Stacked(ErrorField),
}
