//! The part of a session that lasts for one statement.

use std::sync::{Arc, Weak};

use chrono::{DateTime, Utc};
use hypertide_distributed::PlanRecorder;
use hypertide_sql::{binder::StatementVariables, parser::Statement, pg_types::pg_type::PgType};

use super::{routines::row_demand::RowDemand, session_functions::advisory_locks::CountedCalls};

/// The statement that a session prepares or runs.
#[derive(Clone, Debug)]
pub(crate) struct CurrentStatement {
    /// SQL text, to which the positions of errors refer.
    pub(super) text: Arc<str>,
    /// Types of its parameters.
    pub(super) parameters: Arc<[PgType]>,
    pub(super) began: DateTime<Utc>,
    /// True if it only reads rows.
    pub(super) is_query: bool,
    /// The variables of the routine that runs it.
    pub(super) variables: Option<Arc<StatementVariables>>,
    pub(crate) demand: RowDemand,
    /// True for a query whose rows the client fetches in parts. The connection then limits the time of each fetch.
    pub(crate) is_fetched_in_parts: bool,
    /// The change that an EXPLAIN ANALYZE runs, and the recorder for its plans.
    pub(crate) explained: Option<(Weak<Statement>, Weak<PlanRecorder>)>,
    pub(super) counted_calls: Arc<CountedCalls>,
}

impl CurrentStatement {
    /// Notes that the reader of the next query takes all its rows at once.
    pub(crate) const fn read_whole(&mut self) {
        self.demand = RowDemand::All;
        self.is_fetched_in_parts = false;
    }
}

impl Default for CurrentStatement {
    fn default() -> Self {
        Self {
            text: Arc::from(""),
            parameters: Arc::from([]),
            began: Utc::now(),
            is_query: false,
            variables: None,
            demand: RowDemand::All,
            is_fetched_in_parts: false,
            explained: None,
            counted_calls: Arc::default(),
        }
    }
}
