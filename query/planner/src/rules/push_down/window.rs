//! Window push-down: a window that is partitioned by the hash column runs on the data nodes, with the sort below it.

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_plan::{WindowExpr, sorts::sort::SortExec},
};
use hypertide_distributed::{Spread, route::buckets_apart};

use super::{
    below_exchange,
    filter_and_project::{can_travel, with_input},
    gathered,
};
use crate::rules::{
    Plan,
    column_source::{is_hash_column, window_functions},
};

/// Moves a window operator into the fragment below it.
pub(super) fn push(node: &Plan) -> Result<Option<Plan>> {
    let (Some(functions), [input]) = (window_functions(node.as_ref()), &node.children()[..]) else {
        return Ok(None);
    };
    let sort = input.downcast_ref::<SortExec>().filter(|sort| sort.fetch().is_none());
    let Some(fragment) = below_exchange(sort.map_or(input, SortExec::input)) else {
        return Ok(None);
    };
    let stays_on_node = |function: &Arc<dyn WindowExpr>| {
        // DataFusion's wire format drops FILTER without an error, and only the name tells that there is one.
        !function.name().contains(" FILTER ")
            && function.partition_by().iter().any(|key| is_hash_column(key, fragment.inner()))
    };
    if !functions.iter().all(stays_on_node)
        || !buckets_apart(fragment.fragments())
        || !can_travel(node)?
    {
        return Ok(None);
    }
    let mut rows = gathered(fragment.inner());
    if let Some(sort) = sort {
        rows = Arc::new(SortExec::new(sort.expr().clone(), rows));
    }
    Ok(Some(Arc::new(fragment.with_inner(with_input(node, rows)?, Spread::Buckets))))
}
