//! DELETE by condition: if there are too many rows to identify one by one, the data nodes evaluate the condition.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::physical_plan::ExecutionPlan;
use hypertide_distributed::{ChunkScanExec, RemoteFragmentExec, ScanSpec};
use hypertide_meta::catalog::Chunk;
use hypertide_proto::{ids::ChunkId, predicate::Predicate};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;

use super::matched_rows::Reading;
use crate::session::Frame;

/// A condition with the column names of the chunk files, and the chunks that may contain matching rows.
#[derive(Debug)]
pub(crate) struct Exact {
    predicate: Predicate,
    chunks: Vec<ChunkId>,
}

impl Exact {
    /// Creates one tombstone for each chunk.
    pub(super) fn tombstones(self, frame: &Frame) -> Vec<(Chunk, Tombstone)> {
        let image = &frame.snapshot.image;
        let chunks = self.chunks.iter().filter_map(|id| image.catalog.chunk(*id));
        let tombstone = |_: &Chunk| Tombstone::passing(frame.snapshot.csn, self.predicate.clone());
        chunks.map(|chunk| (chunk.clone(), tombstone(chunk))).collect()
    }
}

/// Returns the condition of a statement in the form that data nodes evaluate, or `None` if they cannot evaluate all of
/// it.
///
/// The condition is taken from the scan in the plan of a query for the same rows. No other node of that plan may
/// filter.
pub(super) async fn find(reading: &Reading<'_>) -> Result<Option<Exact>, Error> {
    let (frame, table) = (reading.change.frame, &reading.change.table);
    if reading.matching.has_row_ids || reading.matching.counts_identical {
        return Ok(None);
    }
    if !reading.matching.is_selective {
        let chunks = frame.snapshot.image.catalog.chunks_of(table.id);
        let chunks = chunks.map(|chunk| chunk.id).collect();
        return Ok(Some(Exact { predicate: Predicate::default(), chunks }));
    }
    let all = &table.columns.columns;
    let first = reading.columns.get(..1).unwrap_or_default();
    let plan = reading.change.plan(reading.matching.columns_only(first)).await?;
    let plan = plan.physical(&frame.ctx).await?;
    let mut found = Found { scans: Vec::new(), chunks: BTreeMap::new(), other: false };
    found.look(&plan);
    let [spec] = found.scans.as_slice() else { return Ok(None) };
    let tested = |column: &str| spec.tested.iter().any(|tested| tested.name == column);
    let older = |column: &str| {
        let column = all.iter().find(|known| known.name == column);
        column.is_none_or(|column| column.older.is_some())
    };
    let exact = spec.predicate.terms.iter().all(|term| !older(&term.column))
        && spec.predicate.terms.iter().any(|term| tested(&term.column));
    if found.other || !exact {
        return Ok(None);
    }
    let predicate = spec.in_store().predicate;
    Ok(Some(Exact { predicate, chunks: found.chunks.into_keys().collect() }))
}

/// The scans and chunks found in a physical plan.
struct Found {
    scans: Vec<ScanSpec>,
    chunks: BTreeMap<ChunkId, ()>,
    /// True if a node other than the scan may filter rows.
    other: bool,
}

impl Found {
    fn look(&mut self, plan: &Arc<dyn ExecutionPlan>) {
        if let Some(fragment) = plan.downcast_ref::<RemoteFragmentExec>() {
            let chunks = fragment.fragments().iter().flat_map(|fragment| &fragment.chunks);
            self.chunks.extend(chunks.map(|chunk| (chunk.id, ())));
            self.look(fragment.inner());
        } else if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
            self.scans.push(scan.spec().clone());
        } else {
            let harmless =
                ["ProjectionExec", "CoalescePartitionsExec", "RepartitionExec", "CooperativeExec"];
            self.other |= !harmless.contains(&plan.name());
        }
        for child in plan.children() {
            self.look(child);
        }
    }
}
