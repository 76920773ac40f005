//! Asks data nodes for the sizes of their replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use hypertide_meta::catalog::Chunk;
use hypertide_proto::{
    ids::{ChunkId, Rid},
    wire::storage::{ChunkReport, ChunksRequest},
};

use crate::session::Frame;

/// Maximum wait for a reply of a data node.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for a replica to apply the commits of the snapshot, which it learns of after the client does.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
const APPLY_PAUSE: Duration = Duration::from_millis(10);
/// Maximum number of chunks in one request, which bounds the size of the reply.
const CHUNKS_PER_REQUEST: usize = 4096;

/// Reports about replicas.
#[derive(Debug, Default)]
pub(crate) struct ReplicaReports {
    pub(crate) reports: BTreeMap<(ChunkId, Rid), ChunkReport>,
    /// Number of data nodes that were asked.
    pub(crate) asked: usize,
    /// The disks of those that did not respond.
    pub(crate) silent: BTreeSet<Rid>,
}

impl ReplicaReports {
    /// Requests a report about every replica of these chunks.
    pub(crate) async fn fetch(frame: &Frame, chunks: &[&Chunk]) -> Self {
        let mut by_disk: BTreeMap<Rid, Vec<&Chunk>> = BTreeMap::new();
        for chunk in chunks {
            for rid in chunk.members() {
                by_disk.entry(rid).or_default().push(chunk);
            }
        }
        let requests: Vec<_> =
            by_disk.iter().map(|(rid, chunks)| ask_disk(frame, *rid, chunks.clone())).collect();
        let answers = futures::future::join_all(requests).await;
        let mut found = Self { asked: by_disk.len(), ..Self::default() };
        for (rid, answer) in by_disk.into_keys().zip(answers) {
            match answer {
                Some(reports) => found
                    .reports
                    .extend(reports.into_iter().map(|(id, report)| ((id, rid), report))),
                None => found.silent.extend([rid]),
            }
        }
        found
    }

    /// Sums a size over all replicas of these chunks; `None` if a report is missing.
    pub(super) fn sum_replicas(
        &self,
        chunks: &[&Chunk],
        bytes: impl Fn(&ChunkReport) -> u64,
    ) -> Option<u64> {
        let replicas = chunks.iter().flat_map(|chunk| chunk.members().map(|rid| (chunk.id, rid)));
        // A data node learns of a chunk with its first rows.
        replicas
            .map(|key| {
                (!self.silent.contains(&key.1)).then(|| self.reports.get(&key).map_or(0, &bytes))
            })
            .sum()
    }
}

/// Returns the size of a replica: its file with the free space in it, and its committed rows in the journal.
pub(crate) const fn stored_bytes(report: &ChunkReport) -> u64 {
    report.file_bytes + report.recent_bytes
}

/// Returns the reports of one data node; `None` if it does not respond.
async fn ask_disk(
    frame: &Frame,
    rid: Rid,
    mut chunks: Vec<&Chunk>,
) -> Option<BTreeMap<ChunkId, ChunkReport>> {
    let node = frame.snapshot.image.catalog.data_node(rid.node).filter(|node| node.rid == rid)?;
    let mut client = frame.engine.channels.linked_storage(&node.rpc).ok()?;
    let cluster = frame.engine.catalog.cluster()?;
    let deadline = frame.deadline.min(Instant::now() + APPLY_TIMEOUT);
    let mut reports = BTreeMap::new();
    loop {
        for some in chunks.chunks(CHUNKS_PER_REQUEST) {
            let request = ChunksRequest {
                cluster: cluster.0.to_vec().into(),
                chunks: some.iter().map(|chunk| chunk.id.0).collect(),
            };
            let reply =
                tokio::time::timeout(ASK_TIMEOUT, client.chunks(request)).await.ok()?.ok()?;
            reports.extend(
                reply.into_inner().chunks.into_iter().map(|report| (ChunkId(report.chunk), report)),
            );
        }
        chunks.retain(|chunk| {
            let applied = reports.get(&chunk.id).map_or(0, |report| report.applied_csn);
            applied < chunk.last_csn.0 && chunk.in_sync.contains(&rid)
        });
        if chunks.is_empty() || Instant::now() >= deadline {
            return Some(reports);
        }
        tokio::time::sleep(APPLY_PAUSE).await;
    }
}
