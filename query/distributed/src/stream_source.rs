//! Leaf operator that hands running streams to an operator of DataFusion.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
};

use datafusion::{
    common::{internal_datafusion_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, empty::EmptyExec,
    },
};

use crate::exchange::{Plan, lock};

/// Operator whose partitions return the streams that were put into it, each once.
pub struct StreamSourceExec {
    properties: Arc<PlanProperties>,
    streams: Mutex<BTreeMap<usize, SendableRecordBatchStream>>,
}

impl StreamSourceExec {
    /// Creates an operator with the properties of a plan, and no streams yet.
    pub fn like(plan: &dyn ExecutionPlan) -> Arc<Self> {
        Arc::new(Self { properties: Arc::clone(plan.properties()), streams: Mutex::default() })
    }

    /// Creates an operator with one partition in no order.
    pub fn of(rows: SendableRecordBatchStream) -> Plan {
        let source = Self::like(&EmptyExec::new(rows.schema()));
        source.put(0, rows);
        source
    }

    pub fn put(&self, partition: usize, rows: SendableRecordBatchStream) {
        lock(&self.streams).insert(partition, rows);
    }
}

impl fmt::Debug for StreamSourceExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for StreamSourceExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for StreamSourceExec {
    fn name(&self) -> &'static str {
        "StreamSourceExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, []| own);

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = lock(&self.streams).remove(&partition);
        rows.ok_or_else(|| {
            internal_datafusion_err!("an operator reads partition {partition} twice")
        })
    }
}
