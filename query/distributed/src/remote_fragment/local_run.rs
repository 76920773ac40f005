//! Runs a fragment on the access node, over plain scans.
//!
//! This is the last resort for a data node with another plan version or other time zone data, for a failed exchange, and for a
//! broadcast that is larger than its estimate.

use std::sync::Arc;

use datafusion::{
    common::internal_datafusion_err,
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{ExecutionPlan, execute_stream, stream::RecordBatchStreamAdapter},
};
use futures::{TryStreamExt as _, stream};
use hypertide_proto::error::{Code, RpcError};

use super::{RemoteFragmentExec, Spread};
use crate::{ChunkScanExec, FrozenScan, ScanSpec, StatementContext, copy_plan, route::Fragment};

type Plan = Arc<dyn ExecutionPlan>;

/// The rules that make a fragment ready to run on the access node; an extension of the session configuration.
pub struct LocalRules(pub fn(&Plan) -> Result<Plan>);

impl RemoteFragmentExec {
    /// Returns the rows that the node of `fragment` would return.
    pub(crate) fn run_locally(
        &self,
        fragment: &Fragment,
        context: &Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        if self.open_answers.is_some() {
            return Err(DataFusionError::External(Box::new(RpcError::new(
                Code::Unavailable,
                "a data node cannot take part in an exchange",
            ))));
        }
        let read = self.with_references(fragment);
        let plan = copy_plan(&self.inner, |node| {
            let scan = node.downcast_ref::<ChunkScanExec>();
            Ok(scan.map(|scan| Arc::new(self.scan_plainly(scan, &read)) as Plan))
        })?;
        let rules = context.session_config().get_extension::<LocalRules>();
        let plan =
            rules.ok_or_else(|| internal_datafusion_err!("the session has no rules"))?.0(&plan)?;
        let (statement, context) =
            (StatementContext::of(context.session_config())?, Arc::clone(context));
        // The reader may run on the thread of a session.
        let rows = async move {
            let _on_query_threads = statement.queries.handle().enter();
            execute_stream(plan, context).map(crate::in_own_task)
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::once(rows).try_flatten())))
    }

    fn scan_plainly(&self, scan: &ChunkScanExec, read: &Fragment) -> Self {
        let spec = FrozenScan::of(scan.spec_for_node(&read.chunks)).into_spec();
        let mut own: std::collections::BTreeSet<_> =
            spec.chunks.iter().map(|chunk| chunk.id).collect();
        let chunks = read.chunks.iter().filter(|chunk| own.remove(&chunk.id)).cloned().collect();
        let scan = Arc::new(scan.with_leaf(ScanSpec { table: scan.spec().table, ..spec }));
        Self { is_frozen: true, ..self.on_nodes(vec![Fragment { node: read.node, chunks }]) }
            .with_inner(scan, Spread::Any)
    }
}
