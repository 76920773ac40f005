//! Exchanges: the rows of one fragment become the input of another.
//!
//! ```text
//! by hash    sources: fragment -> ShareWriterExec ==TakeShare==> ReceivedRowsExec -> fragment, one for each share
//!                                       | receipt                      ^ receipts
//!                                       +--------> access node --------+
//!
//! broadcast  sources: fragment --rows--> access node --within the plan--> ReceivedRowsExec -> fragment
//! ```
//!
//! A source has written all its shares, to memory or to disk, before any is read. So no node waits for another, and a slow reader
//! holds up nobody.

pub(crate) mod coordinator;
mod received_rows;
mod share_store;
mod share_writer;

use std::{fmt, sync::Arc};

use arrow::datatypes::SchemaRef;
use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalExprRef},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
        execution_plan::{Boundedness, EmissionType},
    },
};

pub(crate) use self::{
    received_rows::{ReceivedRowsExec, ShareAddress},
    share_store::lock,
    share_writer::ShareLayout,
};
pub use self::{
    share_store::{KeptShares, ShareStore},
    share_writer::ShareWriterExec,
};
use crate::RemoteFragmentExec;

pub(crate) type Plan = Arc<dyn ExecutionPlan>;

/// The place in a fragment where the rows of another one enter. Data nodes get a `ReceivedRowsExec` instead; on the access node it
/// passes on all rows.
#[derive(Clone, Debug)]
pub struct ExchangeExec {
    source: Plan,
    /// The values whose hash divides the rows; none if each node gets all.
    pub keys: Vec<PhysicalExprRef>,
    /// True if the keys are columns of lists. Each share then gets every row, with its own part of their elements.
    pub divides_lists: bool,
    properties: Arc<PlanProperties>,
}

impl ExchangeExec {
    pub fn over(source: &RemoteFragmentExec, keys: Vec<PhysicalExprRef>) -> Plan {
        Arc::new(Self::new(source, keys))
    }

    /// Creates an exchange that divides the elements of these columns.
    pub fn over_lists(source: &RemoteFragmentExec, lists: Vec<PhysicalExprRef>) -> Plan {
        Arc::new(Self { divides_lists: true, ..Self::new(source, lists) })
    }

    fn new(source: &RemoteFragmentExec, keys: Vec<PhysicalExprRef>) -> Self {
        let properties = single_partition(source.schema());
        Self { source: Arc::new(source.clone()), keys, divides_lists: false, properties }
    }

    pub fn source(&self) -> &RemoteFragmentExec {
        self.source.downcast_ref().expect("rules replace a fragment by a fragment")
    }
}

fn single_partition(schema: SchemaRef) -> Arc<PlanProperties> {
    Arc::new(PlanProperties::new(
        EquivalenceProperties::new(schema),
        Partitioning::UnknownPartitioning(1),
        EmissionType::Incremental,
        Boundedness::Bounded,
    ))
}

impl DisplayAs for ExchangeExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys: Vec<_> = self.keys.iter().map(ToString::to_string).collect();
        if keys.is_empty() {
            f.write_str(self.name())
        } else {
            write!(f, "{}: hash=[{}]", self.name(), keys.join(", "))
        }
    }
}

impl ExecutionPlan for ExchangeExec {
    fn name(&self) -> &'static str {
        if self.keys.is_empty() { "BroadcastExec" } else { "ExchangeExec" }
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.source]
    }

    crate::rebuild_with_inputs!(|own, [source]| Arc::new(Self { source, ..Self::clone(&own) }));

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        execute_stream(Arc::clone(&self.source), context)
    }
}
