//! The read barrier that routines and the actions of foreign keys share with the statement of their client.
//!
//! They then read the newest local catalog. That has all that was acknowledged before the client sent its statement, and all that the
//! session can have [heard of](hypertide_meta::LogHints) since. Only a clock could tell the difference, so the sharing ends soon.

use std::{sync::Arc, time::Instant};

use hypertide_meta::{CatalogWriter, Image, SettledDoubts};
use hypertide_runtime::Error;

use crate::Session;

/// The latest barrier within the running statement of the client.
#[derive(Clone, Copy, Debug)]
pub(super) struct SharedBarrier {
    began: Instant,
    settled: SettledDoubts,
}

impl Session {
    /// Returns the catalog for a statement that begins now and must see all earlier commits.
    pub(super) async fn newest_image(&mut self) -> Result<Arc<Image>, Error> {
        let catalog = Arc::clone(&self.engine.catalog);
        self.pass_barrier(catalog.as_ref(), self.routines.scope.is_some()).await
    }

    /// Takes a read barrier. A step that `may_share` one must not depend on anything that the client has sent since its statement began.
    pub(crate) async fn pass_barrier(
        &mut self,
        catalog: &dyn CatalogWriter,
        may_share: bool,
    ) -> Result<Arc<Image>, Error> {
        let deadline = self.commit_deadline();
        if may_share && self.has_shared_barrier() {
            // Unlike `image`, this reports a conflict with the DDL of the block.
            return Ok(catalog.applied(self.last_index, deadline).await?);
        }
        let barrier = SharedBarrier { began: Instant::now(), settled: catalog.hints().doubts() };
        let image = catalog.barrier(deadline).await?;
        self.shared_barrier = Some(barrier);
        Ok(image)
    }

    /// Notes that a further message of the client runs. The client may have heard of any commit before it sent that.
    pub(crate) const fn end_shared_barrier(&mut self) {
        self.shared_barrier = None;
    }

    /// Returns true if the next step of the client's statement needs no barrier of its own.
    pub(crate) fn has_shared_barrier(&self) -> bool {
        let catalog = &self.engine.catalog;
        self.shared_barrier.is_some_and(|SharedBarrier { began, settled }| {
            began.elapsed() < self.engine.config.barrier_sharing_time
                && catalog.hints().are_within(&catalog.image(), settled)
        })
    }
}
