//! Keeps the rows of an open transaction readable for itself while their chunks move or are dropped.

use std::{sync::Arc, time::Instant};

use hypertide_distributed::snapshot::BufferedRows;
use hypertide_meta::{Image, catalog::ChunkState};
use hypertide_runtime::Error;
use tokio::task::JoinHandle;

use super::{Share, Writer, closed_concurrently};

/// Times that the parts follow a change of replicas before one read. A replica that still lacks some refuses that read.
const ROUNDS_MAX: usize = 4;

impl Writer {
    /// Returns true if `image` has all chunks of the transaction, and their in-sync replicas have all its rows or are about to get them.
    pub fn is_readable_in(&self, image: &Image) -> bool {
        #[cfg(feature = "bug_read_skips_buffer")]
        if self.is_all_buffered() && hypertide_proto::planted::shown("bug_read_skips_buffer") {
            return true;
        }
        self.buffer.is_empty() && self.has_stored_parts(image)
    }

    /// Returns true if only the buffer keeps the transaction from being [readable](Self::is_readable_in), and a change may leave it.
    pub fn may_change_beside_buffer(&self, image: &Image) -> bool {
        let can_stay = |share: &Share| {
            let chunk = image.catalog.chunk(share.chunk.id);
            share.keyed.is_some() || chunk.is_some_and(|chunk| chunk.state == ChunkState::Open)
        };
        (self.buffer.is_empty() || (self.may_keep_buffer() && self.shares.values().all(can_stay)))
            && self.has_stored_parts(image)
    }

    /// Returns the buffered rows that a lookup may need, if the buffer alone keeps the transaction from being
    /// [readable](Self::is_readable_in).
    pub fn rows_for_lookups(&self, image: &Image) -> Option<BufferedRows> {
        let may_stay = self.is_buffering() && self.context.staged.is_none();
        (may_stay && self.has_stored_parts(image)).then(|| self.buffer.rows_for_lookups())
    }

    /// Returns true if a statement of a block must wait for data nodes before it ends.
    pub fn needs_flush(&self) -> bool {
        let only_trails = || {
            self.gathers.is_empty()
                && self.encoding.is_empty()
                && self.under_way.is_empty()
                && self.releases.iter().all(JoinHandle::is_finished)
                && self.has_stored_parts(&self.context.catalog.image())
        };
        !self.is_buffering() && (self.trailing.is_empty() || !only_trails())
    }

    fn has_stored_parts(&self, image: &Image) -> bool {
        self.shares.values().all(|share| {
            let is_whole =
                |rid: &_| self.trailing.completes(share, *rid) && !self.is_sync_due(share, *rid);
            let chunk = image.catalog.chunk(share.chunk.id);
            chunk.is_some_and(|chunk| chunk.in_sync.iter().all(is_whole))
                || share.readable_count() == 0
        })
    }

    /// Sends all rows to the current replicas within a statement, and returns a catalog by which to read them.
    pub async fn flush_for_reading(&mut self, deadline: Instant) -> Result<Arc<Image>, Error> {
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        for _ in 0..ROUNDS_MAX {
            self.flush(deadline).await?;
            let image = self.context.catalog.image();
            if self.is_readable_in(&image) {
                return Ok(image);
            }
            if let Some(share) = self.dropped_share() {
                return Err(closed_concurrently(share.chunk.id));
            }
        }
        Ok(self.context.catalog.image())
    }

    /// Like [`Writer::flush_for_reading`], but between two statements, where the rows of a dropped chunk can go to a new one.
    pub async fn follow_chunks(&mut self, deadline: Instant) -> Result<Arc<Image>, Error> {
        self.encode_buffered().await?;
        while let Some(chunk) = self.dropped_share().map(|share| share.chunk.id) {
            if !self.may_leave(chunk) || Instant::now() >= deadline {
                return Err(closed_concurrently(chunk));
            }
            self.leave(chunk, deadline).await?;
        }
        self.flush_statement(deadline).await?;
        self.flush_for_reading(deadline).await
    }

    pub(super) fn dropped_share(&self) -> Option<&Share> {
        let image = self.context.catalog.image();
        self.shares.values().find(|share| image.catalog.chunk(share.chunk.id).is_none())
    }
}
