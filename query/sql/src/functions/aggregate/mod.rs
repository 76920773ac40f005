//! Aggregate and window functions.
//!
//! A call becomes one or more functions of DataFusion, and an expression over their results:
//!
//! ```text
//! avg(n), n int4            pg.average(sum(CAST(n AS Int64)), count(n))
//! string_agg(t, ',')        pg.joined_text(pg.collect(t) FILTER (WHERE t IS NOT NULL), ',')
//! ```
//!
//! So the same partial results serve several calls, data nodes compute them, and zone maps answer `count`, `sum`, `min` and
//! `max` of plain columns. Functions that DataFusion does not have, or computes in another way, are in `own_function`.

mod collect;
mod first_last;
mod float_moments;
mod float_sum;
mod fold;
mod group_states;
mod histogram;
mod numeric_extreme;
mod numeric_sum;
mod ordered_set;
mod over_frames;
mod own_function;
mod plan;
pub(super) mod promql_steps;
pub(super) mod range_frame;
mod range_function;
mod results;
mod row_offset;
mod stored_states;
mod sum;
mod summaries;
mod window;

use std::sync::Arc;

use datafusion::{
    common::DFSchema,
    functions_aggregate::{array_agg, count, first_last::last_value_udaf, min_max},
    functions_window::all_default_window_functions,
    logical_expr::{AggregateUDF, Expr, WindowUDF},
};
pub(crate) use first_last::first_value::first_value_by;
pub use first_last::first_value::first_value_udaf;
pub use float_sum::sum_floats;
use over_frames::over_frames;
use own_function::{OwnFunction, all_definitions};
pub use plan::plan_aggregate;
pub use range_frame::RangePoints;
use range_function::over_ranges;
pub use sum::CheckedSum;
pub use window::{WindowRequest, plan_window};

use super::{Function, call::TypedExpr};
use crate::pg_types::{catalog::Procedure, pg_type::PgType};

/// Tables of the family: functions that compute results from the results of other aggregate functions.
pub(super) const FUNCTIONS: &[&[Function]] = results::FUNCTIONS;

/// Call of an aggregate or window function whose parts are expressions of DataFusion.
#[derive(Clone, Debug)]
pub struct AggregateRequest<'a> {
    /// The function.
    pub procedure: &'a Procedure,
    /// Arguments; for ordered-set aggregates the direct ones.
    pub arguments: Vec<TypedExpr>,
    /// True for DISTINCT.
    pub distinct: bool,
    /// ORDER BY within the call, or WITHIN GROUP.
    pub order: Vec<OrderKey>,
    /// FILTER.
    pub filter: Option<Expr>,
    /// Result type.
    pub result: PgType,
    /// Columns of the input.
    pub schema: &'a DFSchema,
}

/// Sort key within a call.
#[derive(Clone, Debug, PartialEq)]
pub struct OrderKey {
    /// Value.
    pub value: TypedExpr,
    /// True for DESC.
    pub descending: bool,
    /// True for NULLS FIRST.
    pub nulls_first: bool,
}

/// Returns all aggregate functions that plans use. Data nodes find them by name.
#[must_use]
pub fn aggregate_functions() -> Vec<Arc<AggregateUDF>> {
    let sums = [CheckedSum::default(), CheckedSum::widening()];
    let sums = sums.into_iter().map(|sum| Arc::new(AggregateUDF::from(sum)));
    let monotonic = [count::count_udaf(), min_max::min_udaf(), min_max::max_udaf()];
    let in_windows = monotonic.clone().map(over_frames);
    let positional = [array_agg::array_agg_udaf(), first_value_udaf(), last_value_udaf()];
    let builtin = [monotonic, in_windows, positional].into_iter().flatten();
    all_definitions().map(OwnFunction::udaf).chain(sums).chain(builtin).collect()
}

/// Returns all window functions that plans use. Data nodes find them by name.
#[must_use]
pub fn window_functions() -> Vec<Arc<WindowUDF>> {
    let own = || row_offset::functions().map(|function| Arc::new(WindowUDF::from(function)));
    let inner = aggregate_functions().into_iter().map(Into::into).chain(own().map(Into::into));
    all_default_window_functions().into_iter().chain(own()).chain(inner.map(over_ranges)).collect()
}

/// Returns true if the function with this name in plans keeps only a few values for each group.
#[must_use]
pub fn has_small_states(name: &str) -> bool {
    let has_list = matches!(
        name,
        "array_agg" | "pg.collect" | "pg.collect_distinct" | "pg.count_buckets" | "pg.sum_buckets"
    );
    !has_list && summaries::SUMMARY_DEFINITIONS.iter().all(|own| own.name != name)
}
