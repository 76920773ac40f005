//! Handles that a transaction needs to write rows.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use datafusion::execution::memory_pool::MemoryPool;
use hypertide_meta::{
    CatalogWriter, Error as MetaError,
    catalog::{Chunk, Command, Health, Outcome, Reject},
};
use hypertide_proto::{client::Channels, ids::TableId};
use hypertide_runtime::{Error, statistics::temp_files::TempFiles};

use super::{
    deliver::DecisionOutbox,
    edge_cache::EdgeCache,
    kept_rows::{SMALL_LIST_BYTES, SpillLimit},
    refusal_backoff::RefusalBackoff,
    staged_catalog::StagedCatalog,
    writer::AppendQueues,
};

/// Longest wait for the verdict on suspect data nodes, and the pause between two attempts.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);
const VERDICT_PAUSE: Duration = Duration::from_millis(100);

/// Handles that a transaction needs to write rows. They come from the engine of its session.
#[derive(Debug)]
pub struct WriteContext {
    /// Access to the catalog, as the transaction sees it.
    pub catalog: Arc<dyn CatalogWriter>,
    /// Client channels to the data nodes.
    pub channels: Channels,
    /// Memory pool that the kept rows count for.
    pub memory_pool: Arc<dyn MemoryPool>,
    /// Size of that pool.
    pub memory_bytes: usize,
    /// Directory for the kept rows that exceed their share of it.
    pub temp_files: Arc<TempFiles>,
    /// Longest time that a step of the write may take.
    pub commit_deadline: Duration,
    /// Small appends that wait to commit in groups.
    pub append_queues: AppendQueues,
    /// Decisions that wait for the next prepare.
    pub outbox: Arc<DecisionOutbox>,
    /// Irregular chunk edges of the tables.
    pub edges: EdgeCache,
    /// Tables whose optimistic writes were refused lately.
    pub backoff: RefusalBackoff,
    /// The same object as `catalog`, in a transaction block with DDL.
    pub staged: Option<Arc<StagedCatalog>>,
}

impl WriteContext {
    /// Returns the limit for a list of keys.
    pub fn small_limit(&self) -> SpillLimit<'_> {
        SpillLimit { bytes_max: SMALL_LIST_BYTES, pool: &self.memory_pool, files: &self.temp_files }
    }

    /// Returns the open chunks of these points, and creates the missing ones. If no data node takes them while one is only
    /// suspect, waits until that one is up or down.
    pub(super) async fn ensure_chunks(
        &self,
        table: TableId,
        points: Vec<Vec<i64>>,
        deadline: Instant,
    ) -> Result<Vec<Chunk>, Error> {
        let command = Command::EnsureChunks { table, points };
        let patience = deadline.min(Instant::now() + VERDICT_TIMEOUT);
        let has_suspect =
            || self.catalog.image().catalog.data_nodes().any(|node| node.health == Health::Suspect);
        let mut is_last = false;
        loop {
            let proposed = self.catalog.propose(command.clone(), deadline).await;
            // Whatever became of the chunks, the outcome of the statement is known.
            let failed = |error| match error {
                MetaError::Unknown(_) | MetaError::Undecided => Error::of(
                    "57P03",
                    "could not create a chunk: the access nodes did not respond in time",
                ),
                other => other.into(),
            };
            match proposed.map_err(failed)? {
                (index, Ok(Outcome::Chunks(chunks))) => {
                    // The transaction reads its rows by the local catalog, and takes a chunk that it lacks for dropped.
                    self.catalog.applied(index, deadline).await?;
                    return Ok(chunks);
                }
                (_, Ok(_)) => return Err(Error::of("XX000", "the catalog returned no chunks")),
                (index, Err(Reject::NoDataNodes(_))) if !is_last => {
                    self.catalog.applied(index, deadline).await?;
                    // Without a suspect, one more attempt covers a verdict that came just after the refusal.
                    is_last = !has_suspect() || Instant::now() + 2 * VERDICT_PAUSE >= patience;
                    tokio::time::sleep(VERDICT_PAUSE).await;
                }
                (_, Err(reject @ Reject::NoDataNodes(_))) if self.are_all_nodes_away() => {
                    return Err(Error::of("57P03", reject));
                }
                (_, Err(Reject::InvalidDimension(_))) => {
                    return Err(super::deliver::contended(
                        "A concurrent command added a dimension to the table.",
                    ));
                }
                (_, Err(reject)) => return Err(reject.into()),
            }
        }
    }

    /// Returns true if there are data nodes, but none is up. A retry may then succeed.
    fn are_all_nodes_away(&self) -> bool {
        let catalog = &self.catalog.image().catalog;
        catalog.data_nodes().next().is_some()
            && catalog.data_nodes().all(|node| node.health != Health::Up)
    }

    /// Returns true if the transaction has table changes to commit.
    pub fn has_staged_ddl(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| staged.has_changes())
    }
}
