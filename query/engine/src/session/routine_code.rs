//! A routine as the interpreter needs it: its body, and its signature with the types of one call.

use hypertide_sql::pg_types::pg_type::PgType;

/// A function, procedure or DO block that is ready to run.
///
/// Values of enums cross its border as labels, like the parameters and results of a client's statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RoutineCode {
    /// Name without a schema, which qualifies parameters in the body.
    pub(crate) name: String,
    /// Name with argument types for the context of errors, such as `f(integer,text)`.
    pub(crate) signature: String,
    pub(crate) language: CodeLanguage,
    /// PL/pgSQL text, or SQL statements with semicolons between them.
    pub(crate) body: String,
    /// All parameters in the order of the declaration, with the columns of RETURNS TABLE as outputs.
    pub(crate) parameters: Vec<CodeParameter>,
    pub(crate) result: CodeResult,
    pub(crate) returns_set: bool,
    pub(crate) is_procedure: bool,
    /// False if the routine is STABLE or IMMUTABLE: it then reads its caller's snapshot and cannot write.
    pub(crate) is_volatile: bool,
    pub(crate) is_strict: bool,
    /// Name of the owner of a SECURITY DEFINER routine.
    pub(crate) definer: Option<String>,
    /// Names and values of its SET clauses.
    pub(crate) settings: Vec<(String, String)>,
    /// True if one call stands for several, so that each row of its INSERT counts as a statement of its own.
    pub(crate) is_batch: bool,
}

/// Language of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum CodeLanguage {
    #[default]
    Plpgsql,
    Sql,
}

/// A parameter of a routine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CodeParameter {
    /// Empty if it has none.
    pub(crate) name: String,
    /// For a row type, `record`.
    pub(crate) pg_type: PgType,
    /// The columns of a row type.
    pub(crate) fields: Vec<(String, PgType)>,
    pub(crate) is_input: bool,
    pub(crate) is_output: bool,
}

/// Result of a routine, or one element of its set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum CodeResult {
    #[default]
    Void,
    /// One value, also that of a function's only output parameter.
    Value(PgType),
    /// Columns: those of several output parameters, of all outputs of a procedure, of a row type, or of a column definition list.
    Row(Vec<(String, PgType)>),
    Trigger,
}
