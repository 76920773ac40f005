//! Restores the order of the probe side after a join on disk. A plan may rely on it, and sort below the join.
//!
//! The rows get numbers for this, since a projection may have dropped the columns by which they were sorted.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, UInt64Array},
    datatypes::{DataType, Field, SchemaBuilder, SchemaRef},
};
use datafusion::{
    common::JoinType,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{PhysicalSortExpr, expressions::Column},
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties as _,
        empty::EmptyExec,
        joins::{HashJoinExec, PartitionMode},
        sorts::sort::SortExec,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::StreamExt as _;
use hypertide_distributed::{RemoteFragmentExec, StreamSourceExec};

use super::Plan;

const NUMBER_COLUMN: &str = "probe row";

/// Returns true if a join returns each row while it reads the probe row from which that stems.
pub(super) fn follows_probe_rows(join: &HashJoinExec) -> bool {
    join.maintains_input_order() == [false, true]
}

/// Returns true if the rows of a plan are sorted, perhaps by columns that they no longer have.
pub(super) fn has_order(plan: &Plan) -> bool {
    let mut inputs = plan.children().into_iter().zip(plan.maintains_input_order());
    plan.output_ordering().is_some()
        || plan.downcast_ref::<RemoteFragmentExec>().is_some_and(|remote| has_order(remote.inner()))
        || inputs.any(|(input, is_kept)| is_kept && has_order(input))
}

/// Appends a column with the number of each row.
pub(super) fn number_rows(rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
    let mut fields = SchemaBuilder::from(rows.schema().as_ref());
    fields.push(Field::new(NUMBER_COLUMN, DataType::UInt64, false));
    let schema = Arc::new(fields.finish());
    let numbered = Arc::clone(&schema);
    let mut end = 0;
    let rows = rows.map(move |batch| {
        let (_, mut columns, count) = batch?.into_parts();
        let start = end;
        end += count as u64;
        columns.push(Arc::new(UInt64Array::from_iter_values(start..end)));
        Ok(RecordBatch::try_new(Arc::clone(&numbered), columns)?)
    });
    Box::pin(RecordBatchStreamAdapter::new(schema, rows))
}

/// Returns the join over a probe side with this numbered schema. Its last column is the number.
pub(super) fn with_row_numbers(join: &HashJoinExec, probe: SchemaRef) -> Result<HashJoinExec> {
    let width = join.join_schema().fields().len();
    // Only a mark follows the columns of the probe side.
    let number = width - usize::from(*join.join_type() == JoinType::RightMark);
    let columns =
        join.projection.as_ref().map_or_else(|| (0..width).collect(), |kept| kept.to_vec());
    let columns = columns.into_iter().map(|at| at + usize::from(at >= number)).chain([number]);
    join.builder()
        .with_partition_mode(PartitionMode::CollectLeft)
        .with_new_children(vec![Arc::clone(join.left()), Arc::new(EmptyExec::new(probe))])?
        .with_projection(Some(columns.collect()))
        .build()
}

/// Sorts rows by the number that follows the columns of `schema`, and drops it.
pub(super) fn sort_by_number(
    rows: SendableRecordBatchStream,
    schema: SchemaRef,
    context: &Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let kept: Vec<usize> = (0..schema.fields().len()).collect();
    let number = PhysicalSortExpr::new_default(Arc::new(Column::new(NUMBER_COLUMN, kept.len())));
    let sort = SortExec::new([number].into(), StreamSourceExec::of(rows));
    let rows = sort.execute(0, Arc::clone(context))?.map(move |batch| Ok(batch?.project(&kept)?));
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
}
