//! Faster operators for the usual windows. Each stands above the operator whose work it does, which EXPLAIN still describes.

mod moving_sums;
mod running_totals;
mod series_sort;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    error::Result,
};

use self::{moving_sums::MovingSumsExec, series_sort::SeriesSortExec};
use super::{Plan, column_source::window_functions, with_inputs};

/// Applies the rule to a finished plan.
pub(crate) fn speed_up_windows(plan: Plan) -> Result<Plan> {
    plan.transform_up(|node| {
        if window_functions(node.as_ref()).is_none() {
            return Ok(Transformed::no(node));
        }
        let window = match node.children().into_iter().find_map(SeriesSortExec::above) {
            Some(sort) => with_inputs(&node, vec![sort])?,
            None => node,
        };
        Ok(Transformed::yes(MovingSumsExec::above(&window).unwrap_or(window)))
    })
    .data()
}
