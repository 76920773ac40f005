//! Planner: turns a bound query into a logical plan of DataFusion without subquery expressions, outer references and implicit
//! casts.
//!
//! A correlated subquery is planned **once for all values of the outer columns that it reads**, its `Domain`, and joined to
//! the outer rows:
//!
//! ```text
//! SELECT d.name, (SELECT max(v) FROM m WHERE m.dev = d.id) FROM devices d
//!
//! Projection  r1.name, c3
//!   Left Join  r1.id = r2.dev
//!     TableScan r1                                 devices
//!     Projection  r2.dev, c3 := max(r2.v)
//!       Aggregate  group by r2.dev, max(r2.v)      the domain is {m.dev}: no join with the outer rows is needed
//!         TableScan r2                             m
//! ```
//!
//! A scanned table is called `r1` in the plan and a computed column `c2`, so no two columns have the same name. The outputs
//! are `o0`, `o1` and so on; the client's names stay in [`BoundQuery::output`].

mod checked_value;
mod comparison;
mod connectives;
mod constant;
mod domain;
mod expand;
mod first_rows;
mod gap_fill;
mod grouping;
mod grouping_sets;
mod limit;
mod materialized;
mod nearest_row;
mod nesting;
mod open_expression;
mod optimizer;
mod per_row;
mod quantified;
mod range_frame;
mod record_type;
mod recursive;
mod relation;
mod rows;
mod scalar;
mod set_operation;
mod single_evaluation;
mod subquery;
mod template;
#[cfg(test)]
mod tests;

mod window;

pub use checked_value::CheckedValue;
pub use constant::{constant_value, scalar_value};
use datafusion::{
    common::ScalarValue,
    logical_expr::{Expr, LogicalPlan},
    prelude::lit,
};
pub use gap_fill::{GapColumn, GapFillLayout, GapFillNode};
pub use open_expression::{ExpressionInput, OpenExpression};
pub use optimizer::{only_projects, optimize};
pub use per_row::{RowExpressions, lower_per_row};
pub use recursive::recursion_columns;
pub use template::{QueryTemplate, ScanConditions};

use self::{domain::Domain, materialized::Materialized, recursive::WorkTable, rows::project};
use crate::{
    Error,
    binder::tree::{BoundQuery, ColumnId, Scalar, ScalarKind, SessionValue},
    functions::call::KernelCalls,
    pg_types::text_output::TextStyle,
};

/// Values that a plan takes from the session.
#[derive(Clone, Debug)]
pub struct Environment {
    /// Values of the parameters, in the Arrow form of their types.
    pub parameters: Vec<ScalarValue>,
    /// Start of the transaction, in microseconds since 1970.
    pub transaction_start: i64,
    /// Start of the statement, in microseconds since 1970.
    pub statement_start: i64,
    /// Time zone, and the other settings for texts.
    pub style: TextStyle,
}

/// Treatment of errors in rows of subqueries that no outer row asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// Computes subqueries also for keys that no outer row has. This is faster, but an expression may fail for such a key.
    Eager,
    /// Computes subqueries only for keys of outer rows.
    Strict,
}

/// A plan for a bound query.
#[derive(Clone, Debug)]
pub struct LoweredQuery {
    /// The plan. Its columns are called `o0`, `o1` and so on.
    pub plan: LogicalPlan,
    /// True if the plan is eager and a strict one would differ. If it fails with an error of class 22, the statement must run
    /// again with the strict plan, whose error counts.
    pub strict_differs: bool,
    /// True if a subquery that should run on demand may run although no row needs it.
    pub ignores_demand: bool,
}

/// Plans a bound query.
pub fn lower_query(
    query: &BoundQuery,
    environment: &Environment,
    strictness: Strictness,
) -> Result<LoweredQuery, Error> {
    // Functions such as `pg_get_expr` bind a text for each row, and may warn of it.
    let mut shows_definition = |value: &Scalar| matches!(&value.kind, ScalarKind::External(function, _) if function.name().starts_with("pg_get_"));
    let strictness =
        if query.relation.any(&mut shows_definition) { Strictness::Strict } else { strictness };
    lower_with(Lowering::new(environment, strictness), query)
}

fn lower_with(mut lowering: Lowering<'_>, query: &BoundQuery) -> Result<LoweredQuery, Error> {
    let rows = lowering.relation(&query.relation, &Domain::none())?;
    let output = |(at, column): (usize, &crate::binder::tree::OutputColumn)| {
        Ok(rows.column(column.id)?.alias(format!("o{at}")))
    };
    let outputs = query.output.iter().enumerate().map(output).collect::<Result<_, Error>>()?;
    let plan = project(rows.plan, outputs)?;
    let plan = lowering.materialized.wrap_statement(plan)?;
    Ok(LoweredQuery {
        plan,
        strict_differs: lowering.strict_differs,
        ignores_demand: lowering.ignores_demand,
    })
}

/// State of the planner while it plans one statement.
#[derive(Debug)]
struct Lowering<'a> {
    environment: &'a Environment,
    /// Arguments that only the session knows.
    calls: KernelCalls,
    statement_start: Expr,
    /// Column that holds the start of the transaction, for the functions over its table.
    clock_column: Option<ColumnId>,
    strictness: Strictness,
    /// True if a strict plan would differ from this one.
    strict_differs: bool,
    /// See [`LoweredQuery::ignores_demand`].
    ignores_demand: bool,
    /// Number of names given so far.
    names: u32,
    /// Relations that are computed once.
    materialized: Materialized,
    /// Recursions whose step is planned now.
    work_tables: Vec<WorkTable>,
}

impl<'a> Lowering<'a> {
    fn new(environment: &'a Environment, strictness: Strictness) -> Self {
        let style = lit(environment.style.to_string());
        let now = timestamp(environment.transaction_start);
        Self {
            environment,
            calls: KernelCalls { style, now },
            statement_start: timestamp(environment.statement_start),
            clock_column: None,
            strictness,
            strict_differs: false,
            ignores_demand: false,
            names: 0,
            materialized: Materialized::default(),
            work_tables: Vec::new(),
        }
    }

    /// Returns a new name for a computed column.
    fn column_name(&mut self) -> String {
        self.names += 1;
        format!("c{}", self.names)
    }

    /// Returns a new id for a column that the statement does not have. The binder counts its ids up from zero.
    fn column_id(&mut self) -> ColumnId {
        self.names += 1;
        ColumnId(u32::MAX - self.names)
    }

    /// Returns a new name for a scanned table.
    fn table_name(&mut self) -> String {
        self.names += 1;
        format!("r{}", self.names)
    }

    fn session_value(&self, value: SessionValue) -> Expr {
        match value {
            SessionValue::TransactionStart => self.calls.now.clone(),
            SessionValue::StatementStart => self.statement_start.clone(),
        }
    }
}

/// Returns true for a name such as plans give to their computed columns.
#[must_use]
pub fn is_computed_name(name: &str) -> bool {
    name.strip_prefix('c').is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Returns a constant of type timestamptz.
fn timestamp(micros: i64) -> Expr {
    lit(ScalarValue::TimestampMicrosecond(Some(micros), Some(hypertide_proto::schema::UTC.into())))
}
