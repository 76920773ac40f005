//! The leader's work for the archive, and the reading of an archive without a cluster.
//!
//! Two tasks run side by side, so that a round never waits for a large copy that it does not need. `rounds` copies new commits and the
//! log, and deletes what has expired. `chunk_work` replaces long lines, makes chunks cold or brings them back, and fetches lost ones.
//! Each pass of either visits all chunks once, on a blocking thread. The rules are those of `catalog/archive.rs`.

mod calls;
mod chunk_work;
mod log_objects;
mod reader;
mod rounds;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_proto::error::{Code, RpcError};

pub use self::reader::{ArchiveReader, ArchivedDrop};
pub(crate) use self::{calls::link_cold_replica, chunk_work::keep_tending, rounds::keep_archiving};
use crate::{
    CatalogWriter, Image, MetaNode,
    catalog::{Archive, ArchiveChange, ArchiveReport, Command, Moment},
};

/// Pause between two looks for work that is due.
const TICK: Duration = Duration::from_millis(250);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The leader at work on an archive.
#[derive(Clone)]
struct Archiver {
    node: Arc<MetaNode>,
    /// The archive when the work began.
    archive: Archive,
}

impl Archiver {
    /// Returns `None` unless the node leads a cluster with an archive.
    fn of(node: &Arc<MetaNode>) -> Option<Self> {
        node.place().filter(|place| place.leads)?;
        Some(Self { node: Arc::clone(node), archive: node.image().catalog.archive()?.clone() })
    }

    /// Returns the present state of the archive in a catalog.
    fn archive_in<'a>(&self, image: &'a Image) -> Result<&'a Archive, RpcError> {
        image
            .catalog
            .archive()
            .filter(|own| own.id == self.archive.id)
            .ok_or_else(|| RpcError::new(Code::Stale, "the archive was stopped"))
    }

    async fn report(&self, report: ArchiveReport) -> Result<Arc<Image>, RpcError> {
        self.propose(ArchiveChange::Report(self.archive.id, report)).await
    }

    /// Returns an image that has the change.
    async fn propose(&self, change: ArchiveChange) -> Result<Arc<Image>, RpcError> {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let (index, answer) =
            self.node.propose(Command::ChangeArchive(Box::new(change)), deadline).await?;
        answer.map_err(|reject| RpcError::new(Code::Stale, reject))?;
        Ok(self.node.applied(index, deadline).await?)
    }

    /// Records the outcome of a task that had this error before, and logs a first failure.
    async fn report_end(
        &self,
        outcome: Result<(), RpcError>,
        before: Option<&str>,
        report: fn(Option<String>) -> ArchiveReport,
    ) {
        let error = outcome.err().map(|error| error.message);
        match (before, &error) {
            _ if Self::of(&self.node).is_none() => return,
            (None, None) => return,
            (None, Some(error)) => tracing::warn!("archive: {error}"),
            (Some(error), None) => {
                tracing::info!("the archive has recovered from this error: {error}")
            }
            (Some(_), Some(_)) => {}
        }
        if let Err(error) = self.report(report(error)).await {
            tracing::debug!("cannot record the state of the archive: {error}");
        }
    }
}

impl Image {
    /// Returns the time for which commits cannot be restored yet; `None` without an archive.
    #[must_use]
    pub fn archive_lag(&self) -> Option<Duration> {
        self.catalog.own_archive().map(|own| {
            Duration::from_millis(own.lag_ms(crate::memory::now_ms().max(self.catalog.time_ms())))
        })
    }

    /// Returns the index and the log time.
    #[must_use]
    pub fn moment(&self) -> Moment {
        Moment { index: self.applied, time_ms: self.catalog.time_ms() }
    }
}

async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, hypertide_archive::Error> + Send + 'static,
) -> Result<T, RpcError> {
    Ok(tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| RpcError::new(Code::Internal, error))??)
}
