//! Wraps every scan into a fragment that contains only the scan.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TransformedResult, TreeNode},
    error::Result,
};
use hypertide_distributed::{ChunkScanExec, RemoteFragmentExec};

use super::Plan;

/// Wraps the scans of a plan. A scan without chunks is left as it is, since it returns no rows.
pub(super) fn scan_remotely(plan: &Plan) -> Result<Plan> {
    Arc::clone(plan)
        .transform_up(|node| {
            let scan = node.downcast_ref::<ChunkScanExec>();
            Ok(match scan.filter(|scan| !scan.plan().fragments.is_empty()) {
                Some(scan) => Transformed::yes(Arc::new(RemoteFragmentExec::scan(scan)) as _),
                None => Transformed::no(node),
            })
        })
        .data()
}
