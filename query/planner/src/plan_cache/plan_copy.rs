//! Copies of a physical plan that share no state with it, so that each can run by itself.

use std::{collections::HashMap, fmt, iter::zip, ptr, sync::Arc};

use datafusion::{
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    error::Result,
    physical_plan::{
        DisplayAs as _, DisplayFormatType, ExecutionPlan,
        materialized_cte::{MaterializedCteBuffer, MaterializedCteExec, MaterializedCteScanExec},
    },
};
use hypertide_distributed::{ChunkScanExec, ScanRows, copy_plan};

type Plan = Arc<dyn ExecutionPlan>;

/// Copies a plan whose scans have the rows `old`, with the rows at the same positions of `new`.
pub(super) fn replace_rows(plan: &Plan, old: &[ScanRows], new: &[ScanRows]) -> Result<Plan> {
    copy_plan(&with_own_buffers(plan)?, |node| {
        let Some(scan) = node.downcast_ref::<ChunkScanExec>() else { return Ok(None) };
        let found = zip(old, new).find(|(old, _)| ptr::eq(scan.plan(), &*old.plan));
        let (_, rows) = found.expect("DataFusion's rules leave scans as they are");
        Ok(Some(Arc::new(scan.with_rows(rows))))
    })
}

/// Gives each relation that is computed once a new buffer. `reset_state` would only empty the one that all copies share.
fn with_own_buffers(plan: &Plan) -> Result<Plan> {
    let mut buffers = HashMap::new();
    let copy = Arc::clone(plan).transform_down(|node| {
        if let Some(cte) = node.downcast_ref::<MaterializedCteExec>()
            && let [body, rest] = cte.children()[..]
        {
            let id = cte.buffer().id();
            let buffer = Arc::new(MaterializedCteBuffer::new(id, name_of(cte)));
            buffers.insert(id, Arc::clone(&buffer));
            let copy = MaterializedCteExec::new(Arc::clone(body), Arc::clone(rest), buffer);
            return Ok(Transformed::yes(Arc::new(copy) as Plan));
        }
        let Some(scan) = node.downcast_ref::<MaterializedCteScanExec>() else {
            return Ok(Transformed::no(node));
        };
        let buffer = buffers.get(&scan.id()).expect("a scan lies below its relation");
        Ok(Transformed::yes(Arc::new(scan.bind(Arc::clone(buffer))) as Plan))
    });
    copy.data()
}

/// Returns the name of the relation, which DataFusion only displays.
fn name_of(cte: &MaterializedCteExec) -> String {
    let shown = fmt::from_fn(|f| cte.fmt_as(DisplayFormatType::TreeRender, f)).to_string();
    shown.strip_prefix("name=").unwrap_or(&shown).to_owned()
}
