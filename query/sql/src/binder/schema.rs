//! Tables and functions that the binder finds, provided by the session.

use std::{fmt, sync::Arc};

use datafusion::logical_expr::{ScalarUDF, TableSource};
use sqlparser::ast::{Expr, Query};

use super::tree::{Relation, SortKey};
use crate::{Error, pg_types::pg_type::PgType};

/// Names that a session can use.
pub trait Schema {
    /// Finds a table, a sequence or a relation of the system; without `schema`, in the search path. `None` if there is none.
    fn table(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, Error>;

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
    ) -> Result<(), Error> {
        Ok(())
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

    /// Returns a table with a name similar to an unknown one, for a hint.
    fn similar_table(&self, _name: &str) -> Option<String> {
        None
    }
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
}

impl fmt::Debug for TableDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}
