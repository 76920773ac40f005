//! Window push-down: a window runs on the data nodes, with the sort below it, if each of its partitions lies on one of them.

use std::sync::Arc;

use datafusion::{
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{WindowExpr, sorts::sort::SortExec},
};
use hypertide_distributed::{RemoteFragmentExec, Spread, route::buckets_apart};

use super::{
    below_exchange,
    filter_and_project::{can_travel, with_input},
    gathered,
};
use crate::rules::{
    Plan,
    column_source::{is_hash_column, window_functions},
};

/// A window operator above a fragment.
pub(super) struct WindowParts<'a> {
    functions: &'a [Arc<dyn WindowExpr>],
    pub(super) input: &'a Plan,
    sort: Option<&'a SortExec>,
    pub(super) fragment: &'a RemoteFragmentExec,
}

impl<'a> WindowParts<'a> {
    pub(super) fn of(node: &'a Plan) -> Option<Self> {
        let (functions, input) = (window_functions(node.as_ref())?, node.children().pop()?);
        let sort = input.downcast_ref::<SortExec>().filter(|sort| sort.fetch().is_none());
        let fragment = below_exchange(sort.map_or(input, SortExec::input))?;
        // DataFusion's wire format drops FILTER without an error, and only the name tells that there is one.
        functions.iter().all(|own| !own.name().contains(" FILTER ")).then_some(Self {
            functions,
            input,
            sort,
            fragment,
        })
    }

    /// Returns the values by which all functions are partitioned.
    pub(super) fn common_keys(&self) -> Vec<PhysicalExprRef> {
        let first = self.functions.iter().take(1).flat_map(|own| own.partition_by());
        first
            .filter(|key| self.functions.iter().all(|own| own.partition_by().contains(key)))
            .cloned()
            .collect()
    }
}

/// Moves a window operator into the fragment below it.
pub(super) fn push(node: &Plan) -> Result<Option<Plan>> {
    let Some(WindowParts { functions, sort, fragment, .. }) = WindowParts::of(node) else {
        return Ok(None);
    };
    let stays_on_node = |function: &Arc<dyn WindowExpr>| {
        function.partition_by().iter().any(|key| is_hash_column(key, fragment.inner()))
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
