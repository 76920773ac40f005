//! ASOF join: extends each row of its first side by the nearest row of the second side with equal keys, or by NULLs.
//!
//! It sorts both sides, which may spill, and merges them. DataFusion's operator would keep the whole second side in memory, and
//! read it before the first side can tell its scan which rows are needed.

use std::{fmt, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, new_null_array},
    buffer::NullBuffer,
    compute::{SortOptions, interleave},
    datatypes::SchemaRef,
    row::{RowConverter, Rows, SortField},
};
use datafusion::{
    common::{JoinType, internal_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{
        EquivalenceProperties, LexOrdering, PhysicalExprRef, PhysicalSortExpr, expressions::Column,
    },
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
        empty::EmptyExec,
        execution_plan::{Boundedness, EmissionType},
        joins::utils::build_join_schema,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, RecordOutput as _},
        sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
        stream::{EmptyRecordBatchStream, RecordBatchStreamAdapter},
        union::UnionExec,
    },
};
use futures::{TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::series_index::any_nulls;

type Plan = Arc<dyn ExecutionPlan>;

/// The inequality of an ASOF join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AsofDirection {
    /// True if a row's partner is a later one.
    pub looks_ahead: bool,
    /// True if rows of the same time are no partners.
    pub is_strict: bool,
}

impl AsofDirection {
    /// Returns the operator between the times of the first and the second side.
    pub const fn operator(self) -> &'static str {
        match (self.looks_ahead, self.is_strict) {
            (false, false) => ">=",
            (false, true) => ">",
            (true, false) => "<=",
            (true, true) => "<",
        }
    }
}

/// The condition of an ASOF join.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AsofCondition {
    /// Positions of the keys on both sides.
    pub keys: Vec<[usize; 2]>,
    pub time: [usize; 2],
    pub direction: AsofDirection,
}

/// The operator. Its second partition is empty: operators planned above a single one could not follow it to the data nodes.
#[derive(Debug)]
pub struct AsofJoinExec {
    pub sides: [Plan; 2],
    pub condition: AsofCondition,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl AsofJoinExec {
    pub fn over(sides: [Plan; 2], condition: AsofCondition) -> Result<Plan> {
        let [left, right] = sides.each_ref().map(|side| side.schema());
        let fits = |[a, b]: &[usize; 2]| {
            left.fields()
                .get(*a)
                .zip(right.fields().get(*b))
                .is_some_and(|(a, b)| a.data_type() == b.data_type())
        };
        if !condition.keys.iter().chain([&condition.time]).all(fits) {
            return internal_err!("an ASOF join compares columns of different types");
        }
        let (schema, _) = build_join_schema(&left, &right, &JoinType::Left);
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(Arc::new(schema)),
            Partitioning::UnknownPartitioning(2),
            EmissionType::Final,
            Boundedness::Bounded,
        ));
        Ok(Arc::new(Self { sides, condition, properties, metrics: ExecutionPlanMetricsSet::new() }))
    }

    /// Returns the columns at a position of each side.
    pub fn columns(&self, [a, b]: [usize; 2]) -> (PhysicalExprRef, PhysicalExprRef) {
        (column_of(&self.sides[0], a), column_of(&self.sides[1], b))
    }

    fn start_merge(&self, context: &Arc<TaskContext>) -> Result<AsofMerge> {
        let AsofCondition { keys, time, direction } = &self.condition;
        // A row without a time precedes all partners, so it hides none.
        let options = SortOptions { descending: direction.looks_ahead, nulls_first: true };
        let (of_left, of_right): (Vec<_>, Vec<_>) =
            keys.iter().chain([time]).map(|[a, b]| (*a, *b)).unzip();
        let schema = self.schema();
        let converter = |count| {
            let types = of_left.iter().take(count).map(|at| schema.field(*at).data_type().clone());
            RowConverter::new(types.map(|own| SortField::new_with_options(own, options)).collect())
        };
        let converters = Arc::new([converter(keys.len() + 1)?, converter(keys.len())?]);
        let sorted = |side: &Plan, columns: Vec<usize>| -> Result<SortedSide> {
            let order =
                columns.iter().map(|at| PhysicalSortExpr::new(column_of(side, *at), options));
            let order = LexOrdering::new(order).expect("the time is a column");
            let sort =
                SortExec::new(order.clone(), Arc::clone(side)).with_preserve_partitioning(true);
            let rows = SortPreservingMergeExec::new(order, Arc::new(sort))
                .execute(0, Arc::clone(context))?;
            Ok(SortedSide {
                rows: Some(rows),
                columns,
                converters: Arc::clone(&converters),
                current: None,
                next: 0,
            })
        };
        // The scan of the second side may wait for the end of the first, which a sort of rows in a known order would not read.
        let unordered = UnionExec::try_new(vec![
            Arc::clone(&self.sides[0]),
            Arc::new(EmptyExec::new(self.sides[0].schema())),
        ])?;
        Ok(AsofMerge {
            left: sorted(&unordered, of_left)?,
            right: sorted(&self.sides[1], of_right)?,
            passed: None,
            is_strict: direction.is_strict,
            schema,
            metrics: BaselineMetrics::new(&self.metrics, 0),
        })
    }
}

fn column_of(plan: &Plan, at: usize) -> PhysicalExprRef {
    Arc::new(Column::new(plan.schema().field(at).name(), at))
}

impl DisplayAs for AsofJoinExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AsofJoinExec: ")?;
        for (a, b) in self.condition.keys.iter().map(|key| self.columns(*key)) {
            write!(f, "{a} = {b}, ")?;
        }
        let (a, b) = self.columns(self.condition.time);
        write!(f, "{a} {} {b}", self.condition.direction.operator())
    }
}

impl ExecutionPlan for AsofJoinExec {
    fn name(&self) -> &'static str {
        "AsofJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        self.sides.iter().collect()
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false; 2]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, [left, right]| Self::over(
        [left, right],
        own.condition.clone()
    )?);

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        if partition > 0 {
            return Ok(Box::pin(EmptyRecordBatchStream::new(self.schema())));
        }
        let rows = stream::try_unfold(self.start_merge(&context)?, |mut merge| async move {
            Ok(merge.next_batch().await?.map(|batch| (batch, merge)))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

/// A position in the sorted rows of a side.
struct SortedSide {
    /// `None` after their end.
    rows: Option<SendableRecordBatchStream>,
    /// Positions of the keys and the time.
    columns: Vec<usize>,
    /// For all of these columns, and for the keys.
    converters: Arc<[RowConverter; 2]>,
    current: Option<SortedBatch>,
    next: usize,
}

/// At least one row.
struct SortedBatch {
    rows: RecordBatch,
    order: Rows,
    keys: Option<Rows>,
    nulls: Option<NullBuffer>,
}

impl SortedBatch {
    /// Returns the key of a row; `None` if a NULL keeps it from having a partner.
    fn key(&self, row: usize) -> Option<&[u8]> {
        let is_valid = self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        is_valid.then(|| self.keys.as_ref().map_or(&[][..], |keys| keys.row(row).data()))
    }
}

impl SortedSide {
    /// Moves on to the next batch if the current one is used up, and returns that one.
    async fn refill(&mut self) -> Result<Option<SortedBatch>> {
        let used = self.current.take_if(|batch| self.next == batch.rows.num_rows());
        while self.current.is_none()
            && let Some(stream) = &mut self.rows
        {
            self.next = 0;
            match stream.try_next().await? {
                Some(rows) if rows.num_rows() == 0 => {}
                Some(rows) => self.current = Some(self.encode(rows)?),
                None => self.rows = None,
            }
        }
        Ok(used)
    }

    fn encode(&self, rows: RecordBatch) -> Result<SortedBatch> {
        let mut columns: Vec<ArrayRef> =
            self.columns.iter().map(|at| Arc::clone(rows.column(*at))).collect();
        let [of_all, of_keys] = &*self.converters;
        let order = of_all.convert_columns(&columns)?;
        let nulls = any_nulls(&columns);
        columns.pop();
        let keys = (!columns.is_empty()).then(|| of_keys.convert_columns(&columns)).transpose()?;
        Ok(SortedBatch { rows, order, keys, nulls })
    }
}

struct AsofMerge {
    left: SortedSide,
    right: SortedSide,
    /// The batch of the second side before its current one.
    passed: Option<SortedBatch>,
    is_strict: bool,
    schema: SchemaRef,
    metrics: BaselineMetrics,
}

impl AsofMerge {
    async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            // Sorted rows never make the task wait, and it can be cancelled only when it pauses.
            tokio::task::yield_now().await;
            self.left.refill().await?;
            if self.left.current.is_none() {
                return Ok(None);
            }
            self.passed = self.right.refill().await?.or(self.passed.take());
            let joined = self.merge_batches()?;
            if joined.num_rows() > 0 {
                return Ok(Some(joined.record_output(&self.metrics)));
            }
        }
    }

    /// Joins rows until one of the current batches ends.
    fn merge_batches(&mut self) -> Result<RecordBatch> {
        let _timer = self.metrics.elapsed_compute().timer();
        let left = self.left.current.as_ref().expect("it has rows");
        let sources = [self.right.current.as_ref(), self.passed.as_ref(), None];
        let mut partners = Vec::new();
        for row in self.left.next..left.rows.num_rows() {
            if let Some(right) = sources[0] {
                let own = left.order.row(row);
                let is_beyond = |at: &usize| {
                    if self.is_strict {
                        right.order.row(*at) >= own
                    } else {
                        right.order.row(*at) > own
                    }
                };
                let end = right.rows.num_rows();
                self.right.next = (self.right.next..end).find(is_beyond).unwrap_or(end);
                if self.right.next == end {
                    break;
                }
            }
            let nearest = match self.right.next.checked_sub(1) {
                Some(at) => sources[0].map(|batch| (batch, (0, at))),
                None => sources[1].map(|batch| (batch, (1, batch.rows.num_rows() - 1))),
            };
            let partner = nearest.filter(|(batch, (_, at))| {
                left.key(row).is_some_and(|key| batch.key(*at) == Some(key))
            });
            partners.push(partner.map_or((2, 0), |(_, place)| place));
        }
        let mut columns = left.rows.slice(self.left.next, partners.len()).columns().to_vec();
        self.left.next += partners.len();
        for (at, field) in self.schema.fields().iter().skip(columns.len()).enumerate() {
            let null = new_null_array(field.data_type(), 1);
            let arrays =
                sources.map(|batch| batch.map_or(&null, |batch| batch.rows.column(at)).as_ref());
            columns.push(interleave(&arrays, &partners)?);
        }
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }
}
