//! Counts the rows of one replica of a chunk, for checks that compare replicas.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{error::Result, execution::TaskContext, physical_plan::ExecutionPlan};
use futures::TryStreamExt;
use hypertide_meta::{Image, catalog::Chunk};
use hypertide_proto::ids::NodeId;

use crate::{
    ChunkScanExec, RemoteFragmentExec, ScanPlan, ScanRows, ScanSpec,
    route::{Fragment, ScanChunk},
};

/// Counts the rows of a chunk that the statement's snapshot sees, reading only the replica on this node.
pub async fn count_rows(
    task: &Arc<TaskContext>,
    image: &Image,
    chunk: &Chunk,
    node: NodeId,
) -> Result<u64> {
    let Some(table) = image.catalog.table(chunk.table) else { return Ok(0) };
    let chunks = vec![ScanChunk { replicas: vec![node], ..ScanChunk::new(table, chunk) }];
    let name = image.catalog.data_node(node).map(|known| (node, known.name.clone()));
    let plan = ScanPlan {
        fragments: vec![Fragment { node, chunks }],
        names: name.into_iter().collect::<BTreeMap<_, _>>(),
        ..ScanPlan::default()
    };
    let all = ScanRows { plan: Arc::new(plan), ..ScanRows::default() };
    let scan = ChunkScanExec::planned(ScanSpec::of(table, Some(&[])), &all);
    let mut rows = RemoteFragmentExec::scan(&scan).execute(0, Arc::clone(task))?;
    let mut sum = 0;
    while let Some(batch) = rows.try_next().await? {
        sum += batch.num_rows() as u64;
    }
    Ok(sum)
}
