//! A statement between its preparation and its executions.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::execution::memory_pool::MemoryReservation;
use hypertide_runtime::{Error, statistics::PlanCounts};
use hypertide_sql::{parser::Statement, pg_types::pg_type::PgType};

use super::{Session, compiled, plan_query::prepared_literals::PreparedLiterals};

/// A parsed and planned statement.
#[derive(Clone, Debug)]
pub struct Prepared {
    /// SQL text.
    pub sql: Arc<str>,
    /// Types of the parameters `$1`, `$2` and so on. Their values have the Arrow type of [`PgType::arrow_type`].
    pub parameters: Vec<PgType>,
    /// Columns of the result; `None` if the statement returns no rows.
    pub columns: Option<SchemaRef>,
    /// Parsed statement, or the template of `listed`.
    pub statement: Arc<Statement>,
    /// The values and the template of an INSERT that may run without a plan.
    pub listed: Option<Arc<compiled::ListedInsert>>,
    /// The parameters that were declared with a domain, by their positions.
    pub parameter_domains: Vec<(usize, PgType)>,
    /// Counts the executions of a statement that has a name.
    pub plans: Option<Arc<PlanCounts>>,
    /// The conditions under which the literals of a statement with a name were first read.
    pub literals: Option<Arc<PreparedLiterals>>,
    /// True if `statement` has parts that `sql` does not determine, so that no cache may keep it by its text.
    pub is_rewritten: bool,
    /// True once [`Session::warn_of_new_modifier`] has warned.
    pub has_warned_of_modifier: Arc<AtomicBool>,
    /// Accounts for the memory of the parsed statement.
    pub _memory: Arc<MemoryReservation>,
}

impl Prepared {
    /// Returns true for a query, also within COPY or a cursor.
    pub(super) fn is_query(&self) -> bool {
        matches!(*self.statement, Statement::Query(_) | Statement::CopyTo(_) | Statement::Cursor(_))
    }

    /// Message by which drivers recognise that they must prepare a statement again.
    pub const RESULT_CHANGED: &str = "cached plan must not change result type";

    /// Returns true if `statement` is only a template, so that a plan needs the syntax tree of the whole text.
    pub(crate) fn has_template(&self) -> bool {
        self.listed.as_ref().is_some_and(|listed| Arc::ptr_eq(listed.template(), &self.statement))
    }

    /// Refuses a result whose names or types differ from the announced ones, because the client would misread it.
    pub fn check_result(&self, result: &SchemaRef) -> Result<(), Error> {
        let column = |field: &FieldRef| (field.name().clone(), PgType::of_arrow_field(field).oid);
        let announced = self.columns.iter().flat_map(|columns| columns.fields());
        match announced.map(column).eq(result.fields().iter().map(column)) {
            true => Ok(()),
            false => Err(Error::of("0A000", Self::RESULT_CHANGED)),
        }
    }
}

impl Session {
    /// Warns once if a column of a result has another length or precision than its statement has announced.
    pub fn warn_of_new_modifier(&self, prepared: &Prepared, result: &SchemaRef) {
        let announced = prepared.columns.iter().flat_map(|columns| columns.fields());
        let modifier = |field: &FieldRef| PgType::of_arrow_field(field).modifier;
        if let Some((_, new)) = announced
            .zip(result.fields())
            .find(|(old, new)| old != new && modifier(old) != modifier(new))
            && !prepared.has_warned_of_modifier.swap(true, Ordering::Relaxed)
        {
            self.waiter.warn_once(format!(
                "column \"{}\" has another length or precision than when its statement was prepared",
                new.name()
            ));
        }
    }
}
