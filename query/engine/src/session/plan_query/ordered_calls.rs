//! The session's part in the [order of calls](hypertide_planner::catalog_function::call_order).

use std::sync::Arc;

use arrow::array::ArrayRef;
use datafusion::common::ScalarValue;
use hypertide_planner::{
    catalog_function::{
        call_order::{find_batched_calls, mark_calls},
        lock_calls::is_single_row,
        slot::link_slots,
        state_use::{CallCensus, StateUse},
        subplan::SubplanRunner,
    },
    query_plan::QueryPlan,
    table_slot::link_tables,
};
use hypertide_runtime::{Error, Settings};
use hypertide_sql::{
    binder::tree::{BoundQuery, Relation},
    lower::Environment,
};

use super::{lowering_environment, only_row};
use crate::session::{
    CurrentStatement, Frame, routines::row_demand::RowDemand, sequences::wait_for,
};

impl Frame {
    /// Marks the calls that must run row by row, and warns of those that cannot. `outer` is the work between two rows of the result.
    pub(crate) fn mark_calls(
        &self,
        relation: &mut Relation,
        values: &[ScalarValue],
        outer: &StateUse,
    ) -> CallCensus {
        link_slots(relation, &self.functions);
        mark_calls(relation, outer, &self.subplan_runner(values));
        let census = CallCensus::of(relation);
        match find_batched_calls(relation, outer) {
            Some(place) => self.warn_of_batched_calls(place),
            None if census.has_marks => self.note_ordered_calls(),
            None => {}
        }
        census
    }

    /// Returns the state that the reader of a query may use between two of its rows; `None` if no call of the query could tell.
    pub(super) fn use_between_rows(&self, query: &BoundQuery) -> Option<StateUse> {
        let CurrentStatement { is_query, is_fetched_in_parts, demand, .. } = self.statement;
        let is_read_in_parts = (is_query || is_fetched_in_parts)
            && demand != RowDemand::All
            && (demand == RowDemand::AtLeast(0) || !is_single_row(&query.relation));
        if !is_read_in_parts {
            return None;
        }
        let used = StateUse::of_any_sequence();
        let is_observed = StateUse::of_query(&query.relation).conflicts_with(&used);
        // Advisory locks can be taken only while their statement runs, so the query runs to its end.
        if self.facts.advisory.is_bound() && (is_observed || is_fetched_in_parts) {
            self.warn_of_unread_calls();
            return None;
        }
        is_observed.then_some(used)
    }

    pub(crate) fn warn_of_unread_calls(&self) {
        self.warn_of_batched_calls("a query whose rows are read in parts");
    }

    pub(crate) fn warn_of_batched_calls(&self, place: &str) {
        self.warn(format!(
            "{place} makes its calls in another order than in PostgreSQL, so volatile functions may give other results"
        ));
    }

    pub(super) fn subplan_runner(&self, values: &[ScalarValue]) -> SubplanRunner {
        let frame = self.clone();
        let run =
            move |query: BoundQuery, values: Vec<ScalarValue>| frame.run_subplan(query, &values);
        SubplanRunner { run: Arc::new(run), parameters: values.into() }
    }

    fn run_subplan(
        &self,
        mut query: BoundQuery,
        values: &[ScalarValue],
    ) -> Result<ArrayRef, Error> {
        link_tables(&mut query.relation, &self.tables);
        let style = self.facts.read_settings(Settings::text_style);
        let environment = Environment { style, ..lowering_environment(self, values) };
        let plan = Arc::new(QueryPlan::of_subplan(query, environment)?);
        let interruption = self.detached_session().interruption();
        let rows = wait_for(async {
            tokio::select! {
                biased;
                error = interruption => Err(error),
                () = self.link.routines.shared.closed.cancelled() => {
                    Err(Error::of("57014", "canceling a subquery whose session has ended"))
                }
                rows = plan.collect(&self.ctx) => rows,
            }
        })?;
        Ok(Arc::clone(only_row(&rows)?.column(0)))
    }
}
