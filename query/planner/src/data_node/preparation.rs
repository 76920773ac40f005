//! Decodes the plans that a data node receives, and adapts them to its chunks and cores. Keeps the results for
//! [templates](hypertide_distributed::template).

use std::sync::Arc;

use bytes::Bytes;
use datafusion::{
    common::tree_node::TreeNode as _,
    error::{DataFusionError, Result},
    execution::TaskContext,
    physical_plan::{ExecutionPlan, aggregates::AggregateExec},
};
use datafusion_proto::bytes::physical_plan_from_bytes_with_extension_codec;
use hypertide_distributed::{
    ChunkScanExec, FROZEN_VERSION, FragmentCodec, FrozenScan, ScanSpec, check_operators,
    partition_scans, rpc_error,
    template::{TemplateRows, instantiate},
};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::ChunkId,
    wire::query::ExecuteRequest,
};
use hypertide_runtime::{generation_cache::GenerationCache, worker_pool::cores};
use hypertide_storage::ChunkStore;

use super::lookup::DecodedLookup;
use crate::{
    row_condition::DecodedFilter,
    rules::{
        JoinSpilling, aggregate_in_one_step, allow_spilling, decode_joined_lookups,
        filter_by_join_keys, filter_texts_in_scans, group_by_ids, group_by_runs,
        inline_numeric_keys, keep_stored_numerics, look_up_expressions, merge_stored_partials,
        prepare_expressions, read_used_members, search_ranges, speed_up_windows, yield_in_joins,
    },
};

/// Different texts of a column, in the chunks that a fragment reads, up to which groups are found by ids of the texts:
/// they stay in memory while the fragment runs.
const GROUP_TEXTS_MAX: u64 = 1 << 17;
/// Greatest size of an encoded template that is kept, in bytes.
const TEMPLATE_BYTES_MAX: usize = 128 << 10;

type Plan = Arc<dyn ExecutionPlan>;

/// Turns requests into plans that are ready to be bound.
pub(super) struct FragmentPreparer {
    context: Arc<TaskContext>,
    templates: GenerationCache<Bytes, Arc<DecodedTemplate>>,
    lookups: GenerationCache<Bytes, Arc<DecodedLookup>>,
    filters: GenerationCache<Bytes, Arc<DecodedFilter>>,
}

struct DecodedTemplate {
    plan: Plan,
    spec: ScanSpec,
    /// True if preparing the plan depends on the texts in the chunks.
    groups_texts: bool,
    /// Prepared plans by the number of partitions of their scan.
    prepared: GenerationCache<usize, Plan>,
}

impl FragmentPreparer {
    pub(super) fn new(context: Arc<TaskContext>) -> Self {
        Self {
            context,
            templates: GenerationCache::default(),
            lookups: GenerationCache::default(),
            filters: GenerationCache::default(),
        }
    }

    /// Returns the plan of a request. This may read the headers of chunk files.
    pub(super) fn prepare(
        &self,
        request: &ExecuteRequest,
        store: &ChunkStore,
    ) -> Result<Plan, RpcError> {
        let plan = if request.plan_version == FROZEN_VERSION {
            return FrozenScan::decode(&request.plan).map_err(invalid);
        } else if request.scan_rows.is_empty() {
            read_used_members(&self.decode(&request.plan)?)
                .and_then(|plan| adapt_to_chunks(&plan, store))
        } else {
            let template = self.template(&request.plan)?;
            let rows = TemplateRows::decode(&request.scan_rows).map_err(invalid)?;
            template.prepare(&rows.applied_to(&template.spec), store)
        };
        plan.map_err(|error| rpc_error(&error))
    }

    /// Returns the lookup with this encoded shape.
    pub(super) fn lookup(&self, bytes: &Bytes) -> Result<Arc<DecodedLookup>, RpcError> {
        decode_once(&self.lookups, bytes, || {
            DecodedLookup::new(&self.decode(bytes)?).map_err(invalid)
        })
    }

    /// Returns the filter of a condition. Its operators never run.
    pub(super) fn filter(&self, bytes: &Bytes) -> Result<Arc<DecodedFilter>, RpcError> {
        decode_once(&self.filters, bytes, || {
            DecodedFilter::new(&self.decode_unchecked(bytes)?).map_err(invalid)
        })
    }

    fn decode_unchecked(&self, bytes: &[u8]) -> Result<Plan, RpcError> {
        physical_plan_from_bytes_with_extension_codec(bytes, &self.context, &FragmentCodec)
            .map_err(invalid)
    }

    fn decode(&self, bytes: &[u8]) -> Result<Plan, RpcError> {
        let plan = self.decode_unchecked(bytes)?;
        check_operators(plan.as_ref())?;
        look_up_expressions(plan)
            .and_then(|plan| decode_joined_lookups(plan, &self.context))
            .and_then(filter_texts_in_scans)
            .and_then(keep_stored_numerics)
            .map_err(invalid)
    }

    fn template(&self, bytes: &Bytes) -> Result<Arc<DecodedTemplate>, RpcError> {
        decode_once(&self.templates, bytes, || {
            let plan = read_used_members(&self.decode(bytes)?).map_err(invalid)?;
            let scan = only_scan(&plan).ok_or_else(|| {
                RpcError::new(Code::Invalid, "a template must have exactly one scan")
            })?;
            Ok(DecodedTemplate {
                spec: scan.spec().clone(),
                groups_texts: groups_texts(&plan),
                prepared: GenerationCache::default(),
                plan,
            })
        })
    }
}

fn decode_once<T>(
    cache: &GenerationCache<Bytes, Arc<T>>,
    bytes: &Bytes,
    decode: impl FnOnce() -> Result<T, RpcError>,
) -> Result<Arc<T>, RpcError> {
    if let Some(known) = cache.get(bytes) {
        return Ok(known);
    }
    let decoded = Arc::new(decode()?);
    if bytes.len() <= TEMPLATE_BYTES_MAX {
        // A copy, since the request shares its buffer with other messages.
        cache.insert(Bytes::copy_from_slice(bytes), Arc::clone(&decoded));
    }
    Ok(decoded)
}

impl DecodedTemplate {
    fn prepare(&self, spec: &ScanSpec, store: &ChunkStore) -> Result<Plan> {
        if self.groups_texts {
            return adapt_to_chunks(&instantiate(&self.plan, spec)?, store);
        }
        let partitions = spec.useful_partitions(cores());
        let prepared = match self.prepared.get(&partitions) {
            Some(prepared) => prepared,
            None => {
                let prepared = adapt_to_partitions(Arc::clone(&self.plan), |_| partitions)?;
                self.prepared.insert(partitions, Arc::clone(&prepared));
                prepared
            }
        };
        instantiate(&prepared, spec)
    }
}

/// Applies all rules of a data node.
fn adapt_to_chunks(plan: &Plan, store: &ChunkStore) -> Result<Plan> {
    let plan = merge_stored_partials(filter_by_join_keys(plan)?)?;
    let plan = group_by_ids(plan, &|spec, at| few_texts(store, spec, at))?;
    adapt_to_partitions(plan, |spec| spec.useful_partitions(cores()))
}

/// Applies the rules that depend only on the number of partitions.
fn adapt_to_partitions(plan: Plan, partitions: impl Fn(&ScanSpec) -> usize) -> Result<Plan> {
    let plan = inline_numeric_keys(aggregate_in_one_step(partition_scans(plan, partitions)?)?)?;
    let plan = prepare_expressions(&search_ranges(&yield_in_joins(&plan)?)?)?;
    allow_spilling(&speed_up_windows(group_by_runs(plan)?)?, JoinSpilling::WhenFull)
}

fn only_scan(plan: &Plan) -> Option<&ChunkScanExec> {
    match plan.children()[..] {
        [input] => only_scan(input),
        _ => plan.downcast_ref(),
    }
}

fn groups_texts(plan: &Plan) -> bool {
    let found = plan.exists(|node| {
        let has_texts = || node.schema().fields().iter().any(|field| field.data_type().is_string());
        Ok(node.is::<AggregateExec>() && has_texts())
    });
    found.expect("the test never fails")
}

/// Returns true if a scan's column has few distinct texts. Errors are left for the scan itself to find.
fn few_texts(store: &ChunkStore, spec: &ScanSpec, at: usize) -> bool {
    let chunks: Vec<ChunkId> = spec.chunks.iter().map(|chunk| chunk.id).collect();
    let Some(column) = spec.columns.get(at) else { return false };
    let name = spec.stored.get(&column.name).unwrap_or(&column.name);
    store.distinct(&chunks, name).is_ok_and(|texts| texts <= GROUP_TEXTS_MAX)
}

fn invalid(error: DataFusionError) -> RpcError {
    match rpc_error(&error) {
        // Another replica may have the time zone data of the access node.
        refusal if refusal.code == Code::Version => refusal,
        _ => RpcError::new(Code::Invalid, format_args!("plan: {error}")),
    }
}
