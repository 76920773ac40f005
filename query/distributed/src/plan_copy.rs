//! Copies of a physical plan that can run at the same time.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    error::Result,
    physical_plan::{ExecutionPlan, sorts::sort::SortExec},
};

type Plan = Arc<dyn ExecutionPlan>;

/// Copies a plan for one run. An operator for which `replace` returns `None` gets state of its own.
///
/// The copies of a relation that is computed once still share its buffer, so the caller must replace that first. They would also share
/// DataFusion's scalar subqueries and dynamic filters, which our plans lack, and all that [`bind`](crate::bind()) and the filters by join keys add.
pub fn copy_plan(plan: &Plan, replace: impl Fn(&Plan) -> Result<Option<Plan>>) -> Result<Plan> {
    let copy = Arc::clone(plan).transform_up(|node| {
        replace(&node)?.map_or_else(|| with_own_state(node), Ok).map(Transformed::yes)
    });
    Ok(copy?.data)
}

#[expect(clippy::disallowed_methods, reason = "this is its replacement")]
fn with_own_state(node: Plan) -> Result<Plan> {
    match node.downcast_ref::<SortExec>() {
        // `reset_state` only clears the threshold that all copies share. A sort that gains its limit creates one.
        Some(sort) if sort.fetch().is_some() => {
            Arc::new(sort.with_fetch(None).with_fetch(sort.fetch())).reset_state()
        }
        _ => node.reset_state(),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int32Array, RecordBatch};
    use datafusion::{
        datasource::memory::MemorySourceConfig,
        physical_expr::{PhysicalSortExpr, expressions::Column},
        physical_plan::collect,
    };

    use super::*;

    fn numbers(values: &[i32]) -> RecordBatch {
        let values: ArrayRef = Arc::new(Int32Array::from(values.to_vec()));
        RecordBatch::try_from_iter([("n", values)]).unwrap()
    }

    fn source(values: &[i32]) -> Result<Plan> {
        let rows = numbers(values);
        Ok(MemorySourceConfig::try_new_exec(&[vec![rows.clone()]], rows.schema(), None)?)
    }

    #[tokio::test]
    async fn the_first_rows_of_one_copy_exclude_none_of_another() {
        let order = PhysicalSortExpr::new_default(Arc::new(Column::new("n", 0)));
        let sort = SortExec::new([order].into(), source(&[]).unwrap()).with_fetch(Some(2));
        let plan: Plan = Arc::new(sort);
        let copies = [1, 10].map(|least| {
            let rows = || source(&[least + 2, least, least + 1]);
            (copy_plan(&plan, |node| node.children().is_empty().then(rows).transpose()), least)
        });
        for (copy, least) in copies {
            let first = collect(copy.unwrap(), Arc::default()).await.unwrap();
            assert_eq!(first, [numbers(&[least, least + 1])]);
        }
    }
}
