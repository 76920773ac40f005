//! Operator that divides the rows of a fragment into shares by a hash, and keeps them for other data nodes.

use std::{
    fmt,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::{
        ArrayRef, AsArray as _, Int64Array, ListArray, RecordBatch, StringArray, UInt32Array,
        UInt64Array,
    },
    buffer::OffsetBuffer,
    compute::{concat_batches, take, take_record_batch},
    datatypes::{DataType, Field, Schema, SchemaRef, UInt64Type},
};
use datafusion::{
    common::{
        hash_utils::{QualityRandomState, create_hashes},
        internal_err,
        tree_node::TreeNodeRecursion,
    },
    error::Result,
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryLimit, MemoryReservation},
    },
    physical_expr::{PhysicalExprRef, expressions::Column},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, SpillManager, execute_stream,
        metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet, SpillMetrics},
        projection::ProjectionExec,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_proto::ids::NodeId;
use hypertide_storage::batch::bytes_of;
use serde::{Deserialize, Serialize};

use super::{
    ExchangeExec, Plan, ShareStore,
    share_store::{KeptShares, lock},
    single_partition,
};

/// Size of the rows that are divided at once, so that each share gets batches of a useful size.
const PORTION_BYTES: usize = 2 << 20;
/// Shares go to files while more than this part of the node's memory is in use: one in so many.
const MEMORY_SHARE: usize = 4;
const SHARES_MAX: usize = 1 << 16;
/// Differs from the seeds of hash tables and spilling joins, which divide the rows of a share again.
const HASH_SEED: u64 = 0x7368_6172_6573;

static RECEIPT: LazyLock<SchemaRef> = LazyLock::new(|| {
    let fields =
        [("node", DataType::UInt64), ("ticket", DataType::Utf8), ("hash_probe", DataType::UInt64)];
    Arc::new(Schema::new(Vec::from(fields.map(|(name, own)| Field::new(name, own, false)))))
});

/// The only row that the operator returns.
#[derive(Debug)]
pub(super) struct ShareReceipt {
    pub(super) node: NodeId,
    pub(super) ticket: String,
    /// The hash of fixed values. The function may differ between processors and builds, and equal keys would then not meet.
    pub(super) hash_probe: u64,
}

impl ShareReceipt {
    pub(super) fn read(row: &RecordBatch) -> Result<Self> {
        if row.schema_ref().fields() != RECEIPT.fields() || row.num_rows() != 1 {
            return internal_err!("a data node returned no receipt for its shares");
        }
        let number = |at| row.column(at).as_primitive::<UInt64Type>().value(0);
        Ok(Self {
            node: NodeId(number(0)),
            ticket: row.column(1).as_string::<i32>().value(0).to_owned(),
            hash_probe: number(2),
        })
    }

    fn write(node: NodeId, ticket: String) -> Result<RecordBatch> {
        let probe = hash_rows(
            &[
                Arc::new(Int64Array::from(vec![-7])),
                Arc::new(StringArray::from(vec!["probe".repeat(64)])),
            ],
            1,
        )?;
        let columns: Vec<ArrayRef> = vec![
            Arc::new(UInt64Array::from(vec![node.0])),
            Arc::new(StringArray::from(vec![ticket])),
            Arc::new(UInt64Array::from(probe)),
        ];
        Ok(RecordBatch::try_new(Arc::clone(&RECEIPT), columns)?)
    }
}

/// The way in which rows are divided.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ShareLayout {
    /// Positions of the hashed columns.
    keys: Vec<usize>,
    /// See [`ExchangeExec::divides_lists`].
    divides_lists: bool,
    /// Positions of the columns that the shares keep.
    kept: Vec<usize>,
    shares: usize,
    /// The node that runs the operator.
    pub(crate) node: NodeId,
}

/// Writes the shares of its input.
#[derive(Clone)]
pub struct ShareWriterExec {
    input: Plan,
    pub(crate) layout: ShareLayout,
    shares: Arc<KeptShares>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl ShareWriterExec {
    /// Creates the operator, above a projection if some keys are computed.
    pub(super) fn for_exchange(exchange: &ExchangeExec, shares: usize) -> Result<Plan> {
        let input = exchange.source().inner();
        let schema = input.schema();
        let columns = schema.fields().iter().enumerate().map(|(at, own)| {
            (Arc::new(Column::new(own.name(), at)) as PhysicalExprRef, own.name().clone())
        });
        let mut columns: Vec<_> = columns.collect();
        let kept = Vec::from_iter(0..columns.len());
        let position = |key: &PhysicalExprRef| match key.downcast_ref::<Column>() {
            Some(column) => column.index(),
            None => {
                columns.push((Arc::clone(key), format!("share key {}", columns.len())));
                columns.len() - 1
            }
        };
        let keys = exchange.keys.iter().map(position).collect();
        let mut input = Arc::clone(input);
        if columns.len() > kept.len() {
            input = Arc::new(ProjectionExec::try_new(columns, input)?);
        }
        Self::over(
            input,
            ShareLayout {
                keys,
                divides_lists: exchange.divides_lists,
                kept,
                shares,
                node: NodeId(0),
            },
        )
    }

    pub(crate) fn over(input: Plan, layout: ShareLayout) -> Result<Plan> {
        if !(1..=SHARES_MAX).contains(&layout.shares) {
            return internal_err!("an exchange cannot have {} shares", layout.shares);
        }
        Ok(Arc::new(Self {
            input,
            layout,
            shares: Arc::default(),
            properties: single_partition(Arc::clone(&RECEIPT)),
            metrics: ExecutionPlanMetricsSet::new(),
        }))
    }

    /// Returns the shares, which stay on offer while somebody holds them.
    pub fn shares(&self) -> Arc<KeptShares> {
        Arc::clone(&self.shares)
    }

    async fn write(self, context: Arc<TaskContext>) -> Result<RecordBatch> {
        let schema = Arc::new(self.input.schema().project(&self.layout.kept)?);
        let spills = SpillManager::new(
            context.runtime_env(),
            SpillMetrics::new(&self.metrics, 0),
            Arc::clone(&schema),
        )
        .with_compression_type(context.session_config().spill_compression());
        let memory =
            MemoryConsumer::new("rows for other data nodes").register(context.memory_pool());
        let count = MetricBuilder::new(&self.metrics).output_rows(0);
        let mut shares: Vec<_> = (0..self.layout.shares).map(|_| (Vec::new(), None)).collect();
        let mut rows = execute_stream(Arc::clone(&self.input), Arc::clone(&context))?.fuse();
        while let Some(portion) = next_portion(&mut rows).await? {
            count.add(portion.num_rows());
            for ((held, file), piece) in shares
                .iter_mut()
                .zip(self.divide(&portion)?)
                .filter(|(_, piece)| piece.num_rows() > 0)
            {
                match (reserve_spare(&memory, &piece, &context), file) {
                    (Some(reserved), _) => held.push((piece, reserved)),
                    (None, file) => {
                        let file = match file {
                            Some(file) => file,
                            None => file.insert(spills.create_in_progress_file("an exchange")?),
                        };
                        file.append_batch(&piece)?;
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        for (number, (held, file)) in (0..).zip(shares) {
            let file = file.map(|mut file| file.finish()).transpose()?.flatten();
            let spills = spills.clone();
            let spilled = stream::iter(file)
                .map(move |file| spills.read_spill_as_stream(file, None))
                .try_flatten();
            let rows = stream::iter(held).map(|(piece, _reserved)| Ok(piece)).chain(spilled);
            lock(&self.shares)
                .insert(number, Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), rows)));
        }
        ShareReceipt::write(self.layout.node, ShareStore::of(&context)?.offer(&self.shares))
    }

    fn divide(&self, rows: &RecordBatch) -> Result<Vec<RecordBatch>> {
        if self.layout.divides_lists {
            return self.divide_lists(rows);
        }
        let shares =
            self.share_positions(rows.project(&self.layout.keys)?.columns(), rows.num_rows())?;
        let rows = rows.project(&self.layout.kept)?;
        shares.map(|own| Ok(take_record_batch(&rows, &own)?)).collect()
    }

    fn divide_lists(&self, rows: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let mut shares = vec![Vec::new(); self.layout.shares];
        for (at, column) in rows.columns().iter().enumerate() {
            if !self.layout.keys.contains(&at) {
                shares.iter_mut().for_each(|own| own.push(Arc::clone(column)));
                continue;
            }
            let Some(lists) = column.as_list_opt::<i32>() else {
                return internal_err!("column {at} of an exchange has no lists");
            };
            let (field, offsets, values, nulls) = lists.clone().into_parts();
            // Lists that are a slice of others begin within the values.
            let start = offsets.first() as usize;
            let values = values.slice(start, offsets.lengths().sum());
            let positions = self.share_positions(&[Arc::clone(&values)], values.len())?;
            for (share, own) in shares.iter_mut().zip(positions) {
                let count_before = |end: &i32| {
                    own.values().partition_point(|at| start + (*at as usize) < *end as usize) as i32
                };
                let offsets = OffsetBuffer::new(offsets.iter().map(count_before).collect());
                share.push(Arc::new(ListArray::try_new(
                    Arc::clone(&field),
                    offsets,
                    take(&values, &own, None)?,
                    nulls.clone(),
                )?));
            }
        }
        shares.into_iter().map(|own| Ok(RecordBatch::try_new(rows.schema(), own)?)).collect()
    }

    /// Returns the ascending positions of each share's keys.
    fn share_positions(
        &self,
        keys: &[ArrayRef],
        rows: usize,
    ) -> Result<impl Iterator<Item = UInt32Array> + use<>> {
        let shares = self.layout.shares;
        let mut positions = vec![Vec::new(); shares];
        for (row, hash) in (0_u32..).zip(hash_rows(keys, rows)?) {
            let share = ((hash >> u32::BITS) * shares as u64) >> u32::BITS;
            positions.get_mut(share as usize).expect("it is a fraction of their number").push(row);
        }
        #[cfg(feature = "bug_exchange_splits_keys")]
        if hypertide_proto::planted::shown("bug_exchange_splits_keys") {
            positions.rotate_left(self.layout.node.0 as usize % shares);
        }
        Ok(positions.into_iter().map(UInt32Array::from))
    }
}

async fn next_portion(
    rows: &mut stream::Fuse<SendableRecordBatchStream>,
) -> Result<Option<RecordBatch>> {
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while bytes < PORTION_BYTES
        && let Some(batch) = rows.try_next().await?
    {
        bytes += bytes_of(&batch).max(batch.num_rows());
        batches.push(batch);
    }
    Ok(batches.first().map(|first| concat_batches(first.schema_ref(), &batches)).transpose()?)
}

/// Reserves memory for a batch, unless the operators of the node may need it.
fn reserve_spare(
    memory: &MemoryReservation,
    batch: &RecordBatch,
    context: &TaskContext,
) -> Option<MemoryReservation> {
    let (pool, bytes, reserved) =
        (context.memory_pool(), batch.get_array_memory_size(), memory.new_empty());
    let is_scarce = matches!(pool.memory_limit(), MemoryLimit::Finite(limit) if pool.reserved() + bytes > limit / MEMORY_SHARE);
    (!is_scarce && reserved.try_grow(bytes).is_ok()).then_some(reserved)
}

fn hash_rows(keys: &[ArrayRef], rows: usize) -> Result<Vec<u64>> {
    let mut hashes = vec![0; rows];
    create_hashes(keys, &QualityRandomState::with_seed(HASH_SEED), &mut hashes)?;
    Ok(hashes)
}

impl fmt::Debug for ShareWriterExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: shares={}", self.name(), self.layout.shares)
    }
}

impl DisplayAs for ShareWriterExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl ExecutionPlan for ShareWriterExec {
    fn name(&self) -> &'static str {
        "ShareWriterExec"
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
        vec![&self.input]
    }

    crate::rebuild_with_inputs!(|own, [input]| Self::over(input, own.layout.clone())?);

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            stream::once(self.clone().write(context)),
        )))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
