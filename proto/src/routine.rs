//! Definitions of the functions and procedures of users, which the catalog stores and the binder resolves.

use serde::{Deserialize, Serialize};

use crate::ids::TableId;

/// Maximum number of input parameters, as in PostgreSQL.
pub const ARGUMENTS_MAX: usize = 100;
/// COST of a routine that states none.
pub const DEFAULT_COST: f32 = 100.0;
/// ROWS of a set-returning function that states none.
pub const DEFAULT_ROWS: f32 = 1000.0;

/// The content of CREATE FUNCTION or CREATE PROCEDURE, without the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineDefinition {
    /// Function or procedure.
    pub kind: RoutineKind,
    /// Parameters of all modes as written, followed by the columns of `RETURNS TABLE`.
    pub parameters: Vec<RoutineParameter>,
    /// Result type. It is `record` for several outputs, and for a procedure with any; `void` for a procedure without.
    pub result: RoutineType,
    /// True for `SETOF` and `RETURNS TABLE`.
    pub returns_set: bool,
    /// Language of the body.
    pub language: RoutineLanguage,
    /// Source text.
    pub body: String,
    /// True if the body is `RETURN …` or `BEGIN ATOMIC … END`, with these words. It then names all objects with their schemas.
    pub has_standard_body: bool,
    /// The properties that ALTER changes.
    pub attributes: RoutineAttributes,
    /// The parts of an aggregate, which has no body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aggregate: Option<Box<AggregateDefinition>>,
}

/// The options of CREATE AGGREGATE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AggregateDefinition {
    /// SFUNC, which computes the next state from a state and a row.
    pub transition: SupportFunction,
    /// STYPE.
    pub state: RoutineType,
    /// SSPACE, or 0.
    pub state_bytes: i32,
    /// INITCOND.
    pub initial_state: Option<String>,
    /// FINALFUNC.
    pub finalizer: Option<SupportFunction>,
    /// True if FINALFUNC also takes a NULL for each argument.
    pub has_final_extra: bool,
    /// COMBINEFUNC. Only dumps need it, since a group has one state.
    pub combiner: Option<SupportFunction>,
}

/// A function that an aggregate calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum SupportFunction {
    /// The built-in function with this OID.
    BuiltIn(u32),
    /// A user's function.
    Routine(TableId),
}

/// Kind of a routine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoutineKind {
    /// Expressions and triggers call it.
    Function,
    /// CALL runs it.
    Procedure,
    /// It computes a value from the rows of a group.
    Aggregate,
}

/// Language of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoutineLanguage {
    /// A list of statements.
    Sql,
    /// PL/pgSQL.
    PlPgSql,
}

/// A parameter, or a column of `RETURNS TABLE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineParameter {
    /// Name; empty if it has none.
    pub name: String,
    /// Direction of its value.
    pub mode: ParameterMode,
    /// Type; that of the array for VARIADIC.
    pub declared: RoutineType,
    /// Expression for calls without this argument.
    pub default: Option<String>,
}

/// Direction of a parameter's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ParameterMode {
    /// Input.
    In,
    /// Output.
    Out,
    /// Both.
    InOut,
    /// The remaining inputs, as an array.
    Variadic,
    /// A column of `RETURNS TABLE`.
    Table,
}

/// Type of a parameter or a result. As in PostgreSQL, it has no modifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoutineType {
    /// The type with this OID in `pg_type`, which may be a pseudo-type.
    Oid(u32),
    /// A row of this table or view.
    Row(TableId),
}

/// The properties of a routine that ALTER changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutineAttributes {
    /// The promise about its results.
    pub volatility: RoutineVolatility,
    /// True if a NULL argument gives NULL, or no rows, without a call.
    pub is_strict: bool,
    /// True if the body runs with the owner's rights.
    pub is_security_definer: bool,
    /// True for LEAKPROOF.
    pub is_leakproof: bool,
    /// The word after PARALLEL.
    pub parallel: ParallelSafety,
    /// The number after COST.
    pub cost: Option<String>,
    /// The number after ROWS.
    pub rows: Option<String>,
    /// Names and values of the settings with which the body runs.
    pub settings: Vec<(String, String)>,
}

/// The promise of a function about its results, from the strongest to none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoutineVolatility {
    /// They depend only on the arguments.
    Immutable,
    /// They do not change within a statement.
    Stable,
    /// Each call may differ, and may write.
    #[default]
    Volatile,
}

/// The word after PARALLEL. Calls of one statement never run at the same time, so all three hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ParallelSafety {
    /// SAFE.
    Safe,
    /// RESTRICTED.
    Restricted,
    /// UNSAFE.
    #[default]
    Unsafe,
}

impl RoutineDefinition {
    /// Returns the parameters that take values.
    pub fn inputs(&self) -> impl Iterator<Item = &RoutineParameter> + Clone {
        self.parameters.iter().filter(|parameter| parameter.mode.is_input())
    }

    /// Returns the parameters that are columns of the result.
    pub fn outputs(&self) -> impl Iterator<Item = &RoutineParameter> + Clone {
        self.parameters.iter().filter(|parameter| parameter.mode.is_output())
    }

    /// Returns the types that tell the routine from others of its name.
    pub fn input_types(&self) -> impl Iterator<Item = RoutineType> + Clone {
        self.inputs().map(|parameter| parameter.declared)
    }

    /// Returns the types of all parameters, of the result, and of an aggregate's state.
    pub fn used_types(&self) -> impl Iterator<Item = RoutineType> {
        self.parameters
            .iter()
            .map(|parameter| parameter.declared)
            .chain([self.result])
            .chain(self.aggregate.as_ref().map(|own| own.state))
    }

    /// Returns the functions of users that an aggregate consists of.
    pub fn support_routines(&self) -> impl Iterator<Item = TableId> {
        let all = self
            .aggregate
            .iter()
            .flat_map(|own| [Some(own.transition), own.finalizer, own.combiner]);
        all.filter_map(|function| match function? {
            SupportFunction::Routine(id) => Some(id),
            SupportFunction::BuiltIn(_) => None,
        })
    }
}

impl RoutineKind {
    /// Returns `function`, `procedure` or `aggregate`.
    #[must_use]
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Function => "function",
            Self::Procedure => "procedure",
            Self::Aggregate => "aggregate",
        }
    }
}

impl RoutineLanguage {
    /// Returns the name in `pg_language`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sql => "sql",
            Self::PlPgSql => "plpgsql",
        }
    }
}

impl ParameterMode {
    /// Returns true if callers give a value.
    #[must_use]
    pub const fn is_input(self) -> bool {
        matches!(self, Self::In | Self::InOut | Self::Variadic)
    }

    /// Returns true for a column of the result.
    #[must_use]
    pub const fn is_output(self) -> bool {
        matches!(self, Self::Out | Self::InOut | Self::Table)
    }
}

impl RoutineType {
    /// `record`.
    pub const RECORD: Self = Self::Oid(2249);
    /// `void`.
    pub const VOID: Self = Self::Oid(2278);
    /// `trigger`.
    pub const TRIGGER: Self = Self::Oid(2279);
}
