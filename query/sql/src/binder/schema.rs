//! Tables and functions that the binder finds, provided by the session.

use std::{fmt, sync::Arc};

use datafusion::logical_expr::{ScalarUDF, TableSource};
use hypertide_proto::row_security::PolicyCommand;
use sqlparser::ast::{Expr, Function, Query};

use super::{
    routine::{QueryBody, RoutineInstance, RowFields, UserRoutine},
    tree::{OutputColumn, Relation, SortKey},
};
use crate::{
    Error,
    functions::io::domain_check::ConstraintNames,
    pg_types::{catalog::enums::EnumDefinition, pg_type::PgType},
};

/// Function of the session that replaces the names in an `aclitem[]` by OIDs. The blanks keep other functions from having its name.
pub const ACL_ROLE_OIDS: &str = "acl role oids";

/// Function of the session that returns its channels as an array.
pub const LISTENING_CHANNELS: &str = "listening channels";

/// Names that a session can use.
pub trait Schema {
    /// Returns the name of the database, with which the name of a table may begin.
    fn database_name(&self) -> &str {
        crate::DATABASE
    }

    /// Finds a table, a sequence or a relation of the system; without `schema`, in the search path. `None` if there is none.
    ///
    /// The rows of a function such as `pg_get_keywords()` are a table of `pg_catalog` whose name ends with the parentheses.
    fn table(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, Error>;

    /// Refuses to read the relation of this name. `view` is the schema and the name of the view whose query names it.
    fn check_read(
        &self,
        _schema: Option<&str>,
        _name: &str,
        _view: Option<&(String, String)>,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the rows of a table that the policies of all these commands allow; `None` if the role obeys none. `view` is as for
    /// [`Self::check_read`].
    fn visible_rows(
        &self,
        _table: &TableDefinition,
        _commands: &[PolicyCommand],
        _view: Option<&(String, String)>,
    ) -> Result<Option<VisibleRows>, Error> {
        Ok(None)
    }

    /// Returns true if all who see the results could read all rows of a table without a view. Fails if only some of them could.
    fn shows_all_rows(&self, _schema: &str, _table: &str) -> Result<bool, Error> {
        Ok(true)
    }

    /// Finds a view that a user has defined. The binder asks for it before it asks for a table.
    fn view(&self, _schema: Option<&str>, _name: &str) -> Option<Arc<ViewDefinition>> {
        None
    }

    /// Replaces parts of a view's bound query, whose rows have this order, by others with the same columns.
    fn rewrite_view(
        &self,
        _schema: &str,
        _name: &str,
        _relation: &mut Relation,
        _order: &[SortKey],
        _output: &[OutputColumn],
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the OID of a table or view that was found; `None` for computed rows.
    fn relation_oid(&self, _schema: &str, _name: &str) -> Option<u32> {
        None
    }

    /// Finds the table whose rows a statement changes.
    fn target(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, Error> {
        self.table(schema, name)
    }

    /// Returns the positions of the columns by which the rows of a table are locked, if the session may lock them.
    fn lock_columns(&self, table: &TableDefinition) -> Result<Vec<usize>, Error> {
        Ok(table.primary_key.clone())
    }

    /// Finds a type that a user has defined; without `schema`, in the search path.
    fn user_type(&self, _schema: Option<&str>, _name: &str) -> Option<PgType> {
        None
    }

    /// Returns the type and the value of a call such as `level('info')`, if a user's type has that name and no function has.
    fn cast_of_call<'c>(&self, _call: &'c Function) -> Option<(PgType, &'c Expr)> {
        None
    }

    /// Returns true if a table or a view has this name, and so a row type in PostgreSQL.
    fn has_row_type(&self, _schema: Option<&str>, _name: &str) -> bool {
        false
    }

    /// Returns the columns of a user's table or view with this name. They need no right.
    fn row_fields(&self, _schema: Option<&str>, _name: &str) -> Option<RowFields> {
        None
    }

    /// Returns the type of the values of a declared type, which differs for a domain and for arrays of one.
    fn base_type(&self, declared: PgType) -> PgType {
        declared
    }

    /// Returns the constraints of a domain, also for arrays of it; `None` for other types.
    fn domain_rules(&self, _declared: PgType) -> Result<Option<DomainRules>, Error> {
        Ok(None)
    }

    /// Returns conditions that fail if an attribute of a composite type violates its domain; `None` if none has one.
    fn attribute_rules(&self, _composite: PgType) -> Result<Option<DomainRules>, Error> {
        Ok(None)
    }

    /// Returns the domain of each column of a relation; the list may be empty if none has one.
    fn column_domains(&self, _schema: &str, _name: &str) -> Vec<Option<PgType>> {
        Vec::new()
    }

    /// Returns the definition of an enum, also for arrays of it.
    fn enum_definition(&self, _pg_type: PgType) -> Option<EnumDefinition> {
        None
    }

    /// Returns the enums that a record may hold: those of the statement's tables, and those that the binder has asked for.
    fn enums_in_use(&self) -> Vec<EnumDefinition> {
        Vec::new()
    }

    /// Returns the unique keys of a table.
    fn unique_keys(&self, _table: &TableDefinition) -> Result<Vec<KeyDefinition>, Error> {
        Ok(Vec::new())
    }

    /// Returns the default value of a table's column; `None` if it is NULL.
    fn default_value(
        &self,
        _table: &TableDefinition,
        _column: usize,
    ) -> Result<Option<Expr>, Error> {
        Ok(None)
    }

    /// Finds a function that depends on the session or the cluster, such as `current_setting` or
    /// `has_table_privilege`. `None` if there is none for these arguments.
    ///
    /// The binder also asks for the functions that read and write names of objects: `regclassin`, `regclassout` and the same
    /// of `regnamespace`, `regprocedure` and `regrole`.
    fn function(&self, _name: &str, _arguments: &[PgType]) -> Option<SessionFunction> {
        None
    }

    /// Finds the routines that users have defined; without `schema`, in the order of the search path.
    fn routines(&self, _schema: Option<&str>, _name: &str) -> Vec<UserRoutine> {
        Vec::new()
    }

    /// Returns true if the statement comes from the catalog or the server, so that names without a schema mean built-in functions.
    fn is_for_stored_text(&self) -> bool {
        false
    }

    /// Returns true for a call that changes state, so that the order of its rows can be observed. Its arguments are not tested.
    fn has_side_effects(&self, _call: &super::tree::Scalar) -> bool {
        false
    }

    /// Sends a warning with the result of the statement.
    fn warn(&self, _message: String) {}

    /// Returns true if the query defines a view or a routine, and does not run now.
    fn is_for_definition(&self) -> bool {
        false
    }

    /// Returns true if a user has created a type.
    fn has_user_types(&self) -> bool {
        false
    }

    /// Returns true if the search path has a schema before `pg_catalog`.
    fn precedes_catalog(&self, _schema: &str) -> bool {
        false
    }

    /// Returns true if the values of some domain have this type, or are arrays of it.
    fn has_domain_over(&self, _base: u32) -> bool {
        false
    }

    /// Returns true if a table with these columns has a domain that may refuse values.
    fn has_domain_rules(&self, _fields: &[(String, PgType)]) -> bool {
        false
    }

    /// Returns true if a table has triggers for each row.
    fn has_row_triggers(&self, _table: &TableDefinition) -> bool {
        false
    }

    /// Returns true if a view is a continuous aggregate.
    fn is_cagg(&self, _schema: &str, _name: &str) -> bool {
        false
    }

    /// Notes that a text which is about to be stored depends on a routine.
    fn note_stored_call(&self, _routine: &UserRoutine) {}

    /// Refuses to call a routine. A stored text needs no right to its schema.
    fn check_execute(&self, _routine: &UserRoutine, _is_stored: bool) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the body of a function if it is one query that may take the place of a call.
    fn query_body(&self, _routine: &UserRoutine) -> Option<Arc<QueryBody>> {
        None
    }

    /// Returns the function that runs the body of a routine. It returns a set as a list.
    fn routine_function(&self, instance: &RoutineInstance) -> Result<Arc<ScalarUDF>, Error> {
        Err(Error::unsupported(format_args!("calling {} without a session", instance.routine.name)))
    }

    /// Returns the value of a system column such as `tableoid`, if all rows of the table have the same one.
    fn system_column(&self, _schema: &str, _table: &str, _column: &str) -> Option<(u32, PgType)> {
        None
    }

    /// Notes that the statement may write the abbreviation of the session's time zone.
    fn note_zone_abbreviation(&self) {}

    /// Returns the variables of the routine that runs the statement.
    fn variables(&self) -> Option<&super::StatementVariables> {
        None
    }

    /// Returns a table with a name similar to an unknown one, for a hint.
    fn similar_table(&self, _name: &str) -> Option<String> {
        None
    }
}

/// The constraints of a domain and of the domains below it.
#[derive(Clone, Debug)]
pub struct DomainRules {
    /// The type below them, which may be an array of another domain.
    pub base: PgType,
    /// Conditions on `VALUE`, in the order in which they are reported.
    pub conditions: Vec<Expr>,
    /// Their names.
    pub names: ConstraintNames,
}

/// A unique key, over the current names of its table's columns.
#[derive(Clone, Debug)]
pub struct KeyDefinition {
    /// Name.
    pub name: String,
    /// Columns and expressions.
    pub elements: Vec<Expr>,
    /// Condition of a partial index.
    pub predicate: Option<Expr>,
}

/// A function of the session.
#[derive(Clone, Debug)]
pub struct SessionFunction {
    /// The function.
    pub udf: Arc<ScalarUDF>,
    /// Types that its arguments are converted to.
    pub arguments: Vec<PgType>,
    /// Result type.
    pub result: PgType,
}

/// Definition of a table.
#[derive(Clone)]
pub struct TableDefinition {
    /// Schema.
    pub schema: String,
    /// Name.
    pub name: String,
    /// Columns.
    pub columns: Vec<ColumnDefinition>,
    /// Positions of the columns of the primary key; empty if there is none.
    pub primary_key: Vec<usize>,
    /// Rows, for the planner.
    pub source: Arc<dyn TableSource>,
}

/// Column of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDefinition {
    /// Name.
    pub name: String,
    /// Type.
    pub pg_type: PgType,
    /// False if the column has no NULL.
    pub nullable: bool,
    /// Source of its values, if statements cannot set them.
    pub generation: Option<ColumnGeneration>,
}

/// Source of the values of a column that statements can only set to DEFAULT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnGeneration {
    /// `GENERATED ALWAYS AS IDENTITY`. INSERT can override it.
    Identity,
    /// `GENERATED ALWAYS AS (…) STORED`. Its DEFAULT is NULL; the caller computes the values from the complete rows.
    Expression,
}

/// Definition of a view.
#[derive(Clone, Debug)]
pub struct ViewDefinition {
    /// Schema.
    pub schema: String,
    /// Names of the columns.
    pub columns: Vec<String>,
    /// The query. It names all relations with their schemas, so that no common table expression can hide one.
    pub query: Query,
    /// Number of expressions in the query.
    pub expressions: usize,
    /// True for `security_barrier`.
    pub is_barrier: bool,
}

/// The rows that policies allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VisibleRows {
    /// The name by which the condition knows the table, even for one of its chunks.
    pub table: String,
    /// The condition.
    pub condition: Expr,
    /// Number of its expressions.
    pub expressions: usize,
}

impl fmt::Debug for TableDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}
