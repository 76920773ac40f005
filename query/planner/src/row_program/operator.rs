//! The steps that DataFusion computes: aggregates, DISTINCT, windows, set operations, and functions that return rows.
//!
//! Each is planned once, over tables that stand for its inputs. Parameters, the clock and subqueries reach it as columns of these.

use std::sync::{Arc, OnceLock};

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::concat_batches,
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::{
    catalog::Session as _,
    common::tree_node::TreeNode as _,
    error::DataFusionError,
    execution::{SendableRecordBatchStream, TaskContext},
    logical_expr::LogicalPlan,
    physical_plan::{
        ExecutionPlan, execute_stream,
        streaming::{PartitionStream, StreamingTableExec},
    },
};
use futures::{TryStreamExt as _, future::try_join_all};
use hypertide_distributed::copy_plan;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        RowsTable,
        tree::{BoundQuery, ColumnId, OutputColumn, Relation, Scalar, ScalarKind, SessionValue},
    },
    lower::QueryTemplate,
    pg_types::pg_type::PgType,
};
use hypertide_storage::batch::bytes_of;

use super::{
    compiler::{OpenPipeline, ProgramCompiler},
    condition_moves::keep_extreme_row,
    steps::{JoinSource, Pipeline, ProgramRows, ProgramRun, check_pairs},
};
use crate::{
    context::QueryContext, query_task::on_query_threads, reusable_query::single_batch,
    table_lookup::needs_plan,
};

/// Greatest size of the rows of an operator, in bytes.
const RESULT_BYTES_MAX: usize = 4 << 20;

type Plan = Arc<dyn ExecutionPlan>;

/// An operator with the pipelines of its inputs.
#[derive(Debug)]
pub(super) struct OperatorStep {
    inputs: Vec<Pipeline>,
    plan: Arc<OperatorPlan>,
}

#[derive(Debug)]
struct OperatorPlan {
    logical: LogicalPlan,
    /// The sources without rows that it scans, one for each input.
    sources: Vec<Arc<dyn PartitionStream>>,
    /// Created by the first execution. It never runs: each execution gets a copy.
    physical: OnceLock<Plan>,
}

/// The rows of an input.
#[derive(Debug)]
struct InputRows(RecordBatch);

impl OperatorStep {
    pub(super) async fn run(&self, run: ProgramRun<'_>) -> Result<ProgramRows, Error> {
        let inputs = try_join_all(self.inputs.iter().map(|input| input.run(run))).await?;
        let (plan, ctx) = (Arc::clone(&self.plan), run.context()?.clone());
        let work = async move { plan.execute(inputs, &ctx).await.map_err(DataFusionError::from) };
        Ok(on_query_threads(run.context()?, Box::pin(work)).await?.into())
    }
}

impl OperatorPlan {
    async fn execute(
        &self,
        inputs: Vec<ProgramRows>,
        ctx: &QueryContext,
    ) -> Result<RecordBatch, Error> {
        let plan = match self.physical.get() {
            Some(plan) => plan,
            None => {
                let ctx = ctx.with_rows_in_order(true);
                let plan = ctx.create_physical_plan(&ctx.optimize(&self.logical)?).await?;
                self.physical.get_or_init(|| plan)
            }
        };
        let mut stream = execute_stream(self.copy_for(plan, &inputs)?, Arc::clone(ctx.task()))?;
        let (mut batches, mut count, mut bytes) = (Vec::new(), 0, 0);
        while let Some(rows) = stream.try_next().await? {
            count += rows.num_rows();
            bytes += bytes_of(&rows);
            check_pairs(count)?;
            if bytes > RESULT_BYTES_MAX {
                return Err(needs_plan("the rows are too large"));
            }
            batches.push(rows);
        }
        let schema = batches.first().map_or_else(|| stream.schema(), RecordBatch::schema);
        Ok(concat_batches(&schema, &batches)?)
    }

    /// Copies the physical plan, with these rows for its scans.
    fn copy_for(&self, plan: &Plan, inputs: &[ProgramRows]) -> Result<Plan, Error> {
        let copy = copy_plan(plan, |node| {
            let Some(scan) = node.downcast_ref::<StreamingTableExec>() else { return Ok(None) };
            let is_scanned = |own| scan.partitions().iter().any(|source| Arc::ptr_eq(source, own));
            let found = self.sources.iter().zip(inputs).find(|(own, _)| is_scanned(own));
            let (_, rows) = found.expect("the plan scans only its inputs");
            let schema = Arc::clone(scan.partition_schema());
            let rows: Arc<dyn PartitionStream> = Arc::new(InputRows::new(&schema, rows)?);
            let columns = scan.projection().as_deref();
            let scan =
                StreamingTableExec::try_new(schema, vec![rows], columns, [], false, scan.limit())?;
            Ok(Some(Arc::new(scan)))
        });
        Ok(copy?)
    }
}

impl InputRows {
    fn new(
        schema: &SchemaRef,
        ProgramRows { count, columns }: &ProgramRows,
    ) -> Result<Self, Error> {
        let own = Arc::new(schema_of(columns.iter().map(|values| values.data_type())));
        let options = RecordBatchOptions::new().with_row_count(Some(*count));
        let rows = RecordBatch::try_new_with_options(own, columns.clone(), &options)?;
        Ok(Self(RowsTable::convert_rows(schema, &rows)?))
    }
}

impl PartitionStream for InputRows {
    fn schema(&self) -> &SchemaRef {
        self.0.schema_ref()
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        single_batch(self.0.clone())
    }
}

impl ProgramCompiler<'_> {
    /// Compiles a relation as an operator over the pipelines of its inputs.
    pub(super) fn compile_operator(&mut self, relation: &Relation) -> Option<OpenPipeline> {
        let (mut relation, mut inputs) = (relation.clone(), Vec::new());
        keep_extreme_row(&mut relation);
        relation.each_input_mut(&mut |input| {
            inputs.push(self.compile(&std::mem::replace(input, Relation::OneRow), None));
        });
        let mut inputs: Vec<OpenPipeline> = inputs.into_iter().collect::<Option<_>>()?;
        let mut ids = Vec::new();
        if !matches!(relation, Relation::Aggregate(_) | Relation::SetOperation(_)) {
            ids.extend(inputs.iter().flat_map(|input| &input.columns).map(|(id, _)| *id));
        }
        if let ([input], true) = (inputs.as_mut_slice(), takes_any_values(&relation)) {
            let mut moved = Some(());
            relation.each_scalar_mut(&mut |scalar| {
                moved = moved.and_then(|()| self.attach_subqueries(input, scalar));
                moved = moved.and_then(|()| self.move_values_to(input, scalar));
            });
            moved?;
        }
        (!relation.any(&mut |part| {
            matches!(part.kind, ScalarKind::Subquery(_) | ScalarKind::External(..))
        }))
        .then_some(())?;
        relation.each_definition(&mut |id| ids.push(id));
        let plan = self.plan_operator(relation.clone(), &inputs, &ids, None).or_else(|| {
            // Some functions read the clock by themselves, as for `'now'` in a document.
            let [input] = inputs.as_mut_slice() else { return None };
            let clock = self.new_column_id();
            let kind = ScalarKind::Session(SessionValue::TransactionStart);
            self.add_column(input, clock, &Scalar { kind, pg_type: PgType::TIMESTAMPTZ })?;
            self.plan_operator(relation, &inputs, &ids, Some(clock))
        })?;
        let types = plan.logical.schema().fields().iter().map(|field| field.data_type().clone());
        let columns = ids.into_iter().zip(types).collect();
        let inputs = inputs.into_iter().map(|input| Some(input.close(None)?.0));
        let step = OperatorStep { inputs: inputs.collect::<Option<_>>()?, plan };
        self.has_operators = true;
        Some(OpenPipeline::of(JoinSource::Operator(step), columns))
    }

    /// Plans the columns `ids` of a relation over tables that stand for its inputs. One of these may have the `clock` as a column.
    fn plan_operator(
        &self,
        mut relation: Relation,
        inputs: &[OpenPipeline],
        ids: &[ColumnId],
        clock: Option<ColumnId>,
    ) -> Option<Arc<OperatorPlan>> {
        let (mut sources, mut pending) = (Vec::new(), inputs.iter());
        relation.each_input_mut(&mut |place| {
            let columns = &pending.next().expect("each input has its pipeline").columns;
            let mut scan = query_of(Relation::OneRow, columns.iter().map(|(id, _)| *id));
            let table =
                RowsTable::in_place_of(&mut scan, &schema_of(columns.iter().map(|own| &own.1)));
            let source: Arc<dyn PartitionStream> =
                Arc::new(InputRows(RecordBatch::new_empty(table.columns())));
            table.set_source(Arc::clone(&source));
            sources.push(source);
            *place = scan.relation;
        });
        let query = query_of(relation, ids.iter().copied());
        let logical = QueryTemplate::of(&query, self.style, clock)?.shape;
        (!logical.exists(|node| Ok(has_shared_state(node))).ok()?).then_some(())?;
        Some(Arc::new(OperatorPlan { logical, sources, physical: OnceLock::new() }))
    }

    /// Replaces the parameters and the clock in an expression by new columns of a pipeline.
    fn move_values_to(&mut self, pipeline: &mut OpenPipeline, scalar: &mut Scalar) -> Option<()> {
        if matches!(scalar.kind, ScalarKind::Parameter(_) | ScalarKind::Session(_)) {
            let id = self.new_column_id();
            self.add_column(pipeline, id, scalar)?;
            scalar.kind = ScalarKind::Column(id);
        }
        let mut moved = Some(());
        scalar.each_operand_mut(&mut |operand| {
            moved = moved.and_then(|()| self.move_values_to(pipeline, operand));
        });
        moved
    }
}

/// Returns true if columns may stand anywhere in the expressions of a relation. Frames of windows need constants, as do the
/// direct arguments of ordered aggregates.
fn takes_any_values(relation: &Relation) -> bool {
    match relation {
        Relation::Aggregate(own) => own.aggregates.iter().all(|(_, call)| call.order.is_empty()),
        other => matches!(other, Relation::Expand(_) | Relation::FirstOfEach { .. }),
    }
}

/// Returns true unless a copy of the node's physical plan is known to share nothing with other copies.
const fn has_shared_state(node: &LogicalPlan) -> bool {
    use LogicalPlan::{
        Aggregate, Distinct, Filter, Limit, Projection, Sort, TableScan, Union, Unnest, Window,
    };
    !matches!(
        node,
        Aggregate(_)
            | Distinct(_)
            | Filter(_)
            | Limit(_)
            | Projection(_)
            | Sort(_)
            | TableScan(_)
            | Union(_)
            | Unnest(_)
            | Window(_)
    )
}

/// Returns a query for columns whose names and types do not matter.
fn query_of(relation: Relation, ids: impl Iterator<Item = ColumnId>) -> BoundQuery {
    let column = |id| OutputColumn { id, name: String::new(), pg_type: PgType::UNKNOWN };
    BoundQuery::new(relation, ids.map(column).collect())
}

fn schema_of<'a>(types: impl Iterator<Item = &'a DataType>) -> Schema {
    Schema::new(types.map(|own| Field::new("", own.clone(), true)).collect::<Vec<_>>())
}
