//! The operator that fills gaps. It runs on the access node, over groups that are sorted by series and bucket.
//!
//! It holds a few batches, however long a gap is. Its rows have the order of its input, so an ORDER BY of series and bucket
//! needs no second sort.

mod column_filler;
mod gap_filler;
mod interpolation;

use std::{fmt, sync::Arc};

use arrow::compute::SortOptions;
use async_trait::async_trait;
use datafusion::{
    catalog::Session,
    common::{internal_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::{
        LogicalPlan, UserDefinedLogicalNode, physical_planning_context::PhysicalPlanningContext,
    },
    physical_expr::{
        Distribution, EquivalenceProperties, LexOrdering, OrderingRequirements, PhysicalExpr,
        PhysicalSortExpr, expressions::Column,
    },
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, InputDistributionRequirements, Partitioning,
        PlanProperties,
        execution_plan::{Boundedness, EmissionType},
        stream::RecordBatchStreamAdapter,
    },
    physical_planner::{ExtensionPlanner, PhysicalPlanner},
};
use futures::stream;
use hypertide_sql::lower::{GapColumn, GapFillLayout, GapFillNode};

use self::gap_filler::GapFiller;

const ASCENDING: SortOptions = SortOptions { descending: false, nulls_first: false };

/// Turns a [`GapFillNode`] into its operator.
pub(super) struct GapFillPlanner;

#[async_trait]
impl ExtensionPlanner for GapFillPlanner {
    async fn plan_extension(
        &self,
        _planner: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _logical_inputs: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        _session: &dyn Session,
        _context: &PhysicalPlanningContext,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let node = node.as_any().downcast_ref::<GapFillNode>();
        node.map(|node| GapFillExec::over(inputs, &node.layout)).transpose()
    }
}

#[derive(Debug)]
pub struct GapFillExec {
    input: Arc<dyn ExecutionPlan>,
    pub layout: Arc<GapFillLayout>,
    /// Order of the input and of the result.
    order: LexOrdering,
    properties: Arc<PlanProperties>,
}

impl GapFillExec {
    fn over(
        inputs: &[Arc<dyn ExecutionPlan>],
        layout: &Arc<GapFillLayout>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = inputs else { return internal_err!("GapFillExec has one input") };
        let schema = Arc::new(layout.output_schema(&input.schema()));
        let keys = positions_of(layout, &GapColumn::SeriesKey)
            .chain(positions_of(layout, &GapColumn::Bucket));
        let keys = keys.map(|at| {
            PhysicalSortExpr::new(Arc::new(Column::new(schema.field(at).name(), at)), ASCENDING)
        });
        let order = LexOrdering::new(keys).expect("the bucket is a key");
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new_with_orderings(schema, [order.clone()]),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        Ok(Arc::new(Self {
            input: Arc::clone(input),
            layout: Arc::clone(layout),
            order,
            properties,
        }))
    }
}

impl DisplayAs for GapFillExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GapFillExec: order=[{}]", self.order)
    }
}

impl ExecutionPlan for GapFillExec {
    fn name(&self) -> &'static str {
        "GapFillExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn input_distribution_requirements(&self) -> InputDistributionRequirements {
        InputDistributionRequirements::new(vec![Distribution::SinglePartition])
    }

    fn required_input_ordering(&self) -> Vec<Option<OrderingRequirements>> {
        vec![Some(self.order.clone().into())]
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Self::over(&children, &self.layout)
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        if self.input.properties().partitioning.partition_count() != 1 {
            return internal_err!("GapFillExec needs all groups in one stream");
        }
        let filler =
            GapFiller::new(self.input.execute(partition, context)?, Arc::clone(&self.layout))?;
        let batches = stream::try_unfold(filler, |mut filler| async move {
            // A long gap never waits for input, and a task can be cancelled only when it pauses.
            tokio::task::yield_now().await;
            Ok(filler.next_batch().await?.map(|batch| (batch, filler)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

fn positions_of(layout: &GapFillLayout, role: &GapColumn) -> impl Iterator<Item = usize> {
    layout.columns.iter().enumerate().filter(move |(_, own)| *own == role).map(|(at, _)| at)
}
