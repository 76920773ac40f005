//! One execution of a join over one build side: in memory if possible, otherwise on disk.

use std::sync::{Arc, Mutex};

use datafusion::{
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::AcrossPartitions,
    physical_plan::{
        EmptyRecordBatchStream, ExecutionPlan, Partitioning,
        joins::{HashJoinExec, PartitionMode},
        limit::LimitStream,
        metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, SpillMetrics},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Shared},
    stream,
};
use hypertide_distributed::{StreamSourceExec, YieldExec};

use super::{
    JoinSpilling, Plan, SpillingJoinExec,
    grace_join::{GraceJoin, is_out_of_memory},
    join_input::{BuildInput, ProbeInput},
    lock,
    partition::{JoinPartitioner, SpilledPartition},
    partition_count,
    probe_order::{follows_probe_rows, has_order, number_rows, sort_by_number, with_row_numbers},
    series_lookup::SeriesLookup,
};
use crate::retry_stream::retry_before_rows;

/// Writes the build side to disk when the first partition asks for it.
type SpilledBuild = Shared<BoxFuture<'static, Result<Vec<SpilledPartition>, Arc<DataFusionError>>>>;

/// A build side with the partitions that probe it: all of them, or in a partitioned join one.
pub(super) struct JoinRun {
    planned: Arc<HashJoinExec>,
    /// The planned join over `build` and `probes`.
    in_memory: HashJoinExec,
    build: Arc<BuildInput>,
    probes: Arc<StreamSourceExec>,
    partitioner: JoinPartitioner,
    spilled_build: SpilledBuild,
    /// The files of the partitions that have left their rows to the last one.
    spilled_probes: Mutex<Vec<Vec<SpilledPartition>>>,
    metrics: ExecutionPlanMetricsSet,
}

impl JoinRun {
    /// Starts a partition of the build side.
    pub(super) fn start(
        operator: &SpillingJoinExec,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<Arc<Self>> {
        let planned = Arc::clone(&operator.join);
        let rows = planned.left().execute(partition, Arc::clone(&context))?;
        let build = BuildInput::new(rows, context.memory_pool());
        let builds = StreamSourceExec::like(planned.left().as_ref());
        builds.put(partition, build.lend());
        let probes = StreamSourceExec::like(planned.right().as_ref());
        let mut probe = Arc::clone(&probes) as Plan;
        if planned.filter().is_some() {
            probe = Arc::new(YieldExec::below(probe));
        }
        let inputs: Vec<Plan> = vec![builds, probe];
        let partitioner = JoinPartitioner {
            join: Arc::clone(&planned),
            context,
            metrics: SpillMetrics::new(&operator.metrics, partition),
            level: 1,
        };
        Ok(Arc::new(Self {
            in_memory: planned.builder().with_new_children(inputs)?.reset_state().build()?,
            spilled_build: spill_build(Arc::clone(&build), partitioner.clone()),
            spilled_probes: Mutex::default(),
            metrics: operator.metrics.clone(),
            planned,
            build,
            probes,
            partitioner,
        }))
    }

    /// Returns the result for a partition of the probe side.
    pub(super) fn probe(
        self: Arc<Self>,
        partition: usize,
        spilling: JoinSpilling,
    ) -> Result<SendableRecordBatchStream> {
        let context = &self.partitioner.context;
        let rows = uncut_probe(&self.planned).execute(partition, Arc::clone(context))?;
        if spilling == JoinSpilling::Always {
            let schema = self.planned.schema();
            let joined = stream::once(self.join_on_disk(partition, rows)).try_flatten();
            return Ok(Box::pin(RecordBatchStreamAdapter::new(schema, joined)));
        }
        let (probe, lent) = ProbeInput::lend(rows, Arc::clone(&self.build));
        let hash_join = |rows| {
            self.probes.put(partition, rows);
            self.in_memory.execute(partition, Arc::clone(context))
        };
        let joined = match SeriesLookup::new(&self.planned, &self.build, &self.metrics, partition) {
            Some(lookup) => lookup.run_beside(lent, hash_join)?,
            None => hash_join(lent)?,
        };
        for metric in self.in_memory.metrics().iter().flat_map(MetricsSet::iter) {
            if metric.partition() == Some(partition) {
                self.metrics.register(Arc::clone(metric));
            }
        }
        Ok(retry_before_rows(joined, move |error| {
            Box::pin(async move {
                match probe.take_back() {
                    Some(rows) if is_out_of_memory(&error) && !self.build.has_failed() => {
                        self.join_on_disk(partition, rows).await
                    }
                    _ => Err(error),
                }
            })
        }))
    }

    async fn join_on_disk(
        self: Arc<Self>,
        partition: usize,
        mut rows: SendableRecordBatchStream,
    ) -> Result<SendableRecordBatchStream> {
        // The build side comes first, since the scan of the probe side may wait for its keys.
        let build = self.spilled_build.clone().await.map_err(DataFusionError::Shared)?;
        let mut partitioner = self.partitioner.clone();
        let is_ordered = follows_probe_rows(&self.planned) && has_order(self.planned.right());
        if is_ordered {
            rows = number_rows(rows);
            partitioner.join = Arc::new(with_row_numbers(&self.planned, rows.schema())?);
        }
        let mut probe = partitioner.write_probe(rows).await?;
        let mut concurrent = partition_count(&self.planned);
        if !is_ordered && !self.keeps_partitions() {
            let Some(all) = self.gather_probes(probe) else {
                return Ok(Box::pin(EmptyRecordBatchStream::new(self.planned.schema())));
            };
            probe = all;
            concurrent = 1;
        }
        let mut joined = GraceJoin::run(partitioner, build, probe, concurrent);
        if is_ordered {
            joined = sort_by_number(joined, self.planned.schema(), &self.partitioner.context)?;
        }
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        Ok(Box::pin(LimitStream::new(joined, 0, self.planned.fetch(), metrics)))
    }

    /// Returns true if each partition joins its own rows: it has its own build side, or operators above know its values.
    fn keeps_partitions(&self) -> bool {
        use Partitioning::{RoundRobinBatch, UnknownPartitioning};
        let properties = self.planned.properties();
        let constants = properties.eq_properties.constants();
        let is_known =
            !matches!(properties.partitioning, RoundRobinBatch(_) | UnknownPartitioning(_))
                || constants
                    .iter()
                    .any(|constant| constant.across_partitions == AcrossPartitions::Heterogeneous);
        *self.planned.partition_mode() == PartitionMode::Partitioned
            || is_known && follows_probe_rows(&self.planned)
    }

    /// Returns the files of all partitions to the last of them. Only with all can it tell which build rows have no partner.
    fn gather_probes(&self, mut own: Vec<SpilledPartition>) -> Option<Vec<SpilledPartition>> {
        let mut others = lock(&self.spilled_probes);
        if others.len() + 1 < partition_count(&self.planned) {
            others.push(own);
            return None;
        }
        for other in others.drain(..) {
            own.iter_mut().zip(other).for_each(|(own, other)| own.append(other));
        }
        Some(own)
    }
}

fn spill_build(build: Arc<BuildInput>, partitioner: JoinPartitioner) -> SpilledBuild {
    let writing = async move { partitioner.write_build(build.take_back()).await.map_err(Arc::new) };
    writing.boxed().shared()
}

/// Returns the probe side below the operator that cuts its batches for a join's filter. Small pieces are slow to spill.
fn uncut_probe(join: &HashJoinExec) -> &Plan {
    match join.right().children()[..] {
        [whole] if join.filter().is_some() && join.right().is::<YieldExec>() => whole,
        _ => join.right(),
    }
}
