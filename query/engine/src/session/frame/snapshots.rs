//! The choice of a statement's snapshot.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use hypertide_distributed::Snapshot;
use hypertide_meta::Image;
use hypertide_runtime::{Error, TransactionStatus, settings::REPEATABLE_READ};
use hypertide_write::writer::Writer;

use crate::Session;

impl Session {
    /// Returns the snapshot for a statement that begins now, as fresh as `hypertide.read_consistency` demands.
    pub(crate) async fn snapshot(&mut self) -> Result<Snapshot, Error> {
        if let Some(fixed) = self.routine_snapshot().and_then(OnceLock::get) {
            return Ok(fixed.clone());
        }
        let image = self.image_for_reading().await?;
        let snapshot = self.snapshot_with_own_rows(image).await?;
        Ok(match self.routine_snapshot() {
            Some(fixed) => fixed.get_or_init(|| snapshot).clone(),
            None => snapshot,
        })
    }

    /// Like [`Self::snapshot`], for a row program in READ COMMITTED: it may leave rows in the buffer, and then has these.
    pub(crate) async fn snapshot_for_lookups(&mut self) -> Result<Snapshot, Error> {
        if self.routine_snapshot().is_some() {
            return self.snapshot().await;
        }
        let image = self.image_for_reading().await?;
        match self.block.writer().and_then(|writer| writer.rows_for_lookups(&image)) {
            None => self.snapshot_with_own_rows(image).await,
            buffered => Ok(Snapshot { buffered, ..self.snapshot_of(image) }),
        }
    }

    async fn image_for_reading(&mut self) -> Result<Arc<Image>, Error> {
        let deadline = self.commit_deadline();
        let catalog = &self.engine.catalog;
        Ok(match self.settings.get("hypertide.read_consistency") {
            Some("local") => catalog.image(),
            Some("session") => catalog.applied(self.last_index, deadline).await?,
            _ => self.newest_image().await?,
        })
    }

    /// Returns the newest snapshot, which statements that change rows need at every setting of
    /// `hypertide.read_consistency`.
    pub(crate) async fn fresh_snapshot(&mut self) -> Result<Snapshot, Error> {
        // The query of a cursor may lock rows.
        self.current.is_query = false;
        let image = self.newest_image().await?;
        self.snapshot_with_own_rows(image).await
    }

    /// Like [`Self::fresh_snapshot`], but may leave buffered rows unsent. The statement must read nothing at this
    /// snapshot before it has sent them.
    pub(crate) async fn snapshot_for_keys(&mut self) -> Result<Snapshot, Error> {
        self.current.is_query = false;
        let image = self.newest_image().await?;
        match self.block.writer().is_none_or(|writer| writer.may_change_beside_buffer(&image)) {
            true => Ok(self.snapshot_of(image)),
            false => self.snapshot_with_own_rows(image).await,
        }
    }

    /// Returns the snapshot of `image`, or a later one after the rows of the open transaction have followed their chunks.
    pub(crate) async fn snapshot_with_own_rows(
        &mut self,
        mut image: Arc<Image>,
    ) -> Result<Snapshot, Error> {
        if let Some(writer) = self.block.writer_mut() {
            writer.has_read |= self.current.is_query;
            if !writer.is_readable_in(&image) {
                let deadline = Instant::now() + self.engine.config.commit_deadline;
                image = Box::pin(writer.follow_chunks(deadline)).await?;
            }
        }
        Ok(self.snapshot_of(image))
    }

    /// Returns the snapshot that a statement has if the local catalog is current.
    pub(crate) fn local_snapshot(&mut self) -> Snapshot {
        let fixed = self.routine_snapshot().and_then(OnceLock::get).cloned();
        fixed.unwrap_or_else(|| self.snapshot_of(self.engine.catalog.image()))
    }

    /// Returns a snapshot for planning from the local catalog, without a network call. A REPEATABLE READ transaction
    /// that has fixed its snapshot keeps it.
    pub(crate) fn near_snapshot(&mut self) -> Snapshot {
        let image = self.engine.catalog.image();
        match self.block.settled_view() {
            Some(_) => self.snapshot_of(image),
            None => Snapshot::newest_of(image),
        }
    }

    /// Creates the snapshot of a statement: the newest, or in a REPEATABLE READ transaction that of the first
    /// statement.
    pub(crate) fn snapshot_of(&mut self, image: Arc<Image>) -> Snapshot {
        let own = self.block.writer().and_then(Writer::written);
        let staged = self.engine.staged.as_ref();
        let view = self.repeats_reads().then(|| self.block.view(&image, &self.engine.leases));
        let view = view.map(|view| match staged {
            Some(staged) => staged.without_dropped(view, &image),
            None => view,
        });
        let csn = view.as_ref().unwrap_or(&image).snapshot();
        let changed = staged.is_some() || self.block.has_ddl();
        let read_only = self.settings.on("transaction_read_only") && !changed;
        let is_before_writes =
            view.is_some() && self.current.is_query && !changed && !self.locks.holds_tables();
        // In PostgreSQL, such DDL would have waited for the block.
        let is_overtaken = |view: &Image| {
            self.block
                .reads()
                .is_some_and(|reads| reads.has_read_redefined(&view.catalog, &image.catalog))
        };
        let dropped_too = view
            .as_deref()
            .is_some_and(|view| read_only || (is_before_writes && is_overtaken(view)));
        Snapshot { image, csn, own, buffered: None, view, dropped_too, is_before_writes }
    }

    /// Returns true if all statements of the transaction read one snapshot (REPEATABLE READ).
    pub(crate) fn repeats_reads(&self) -> bool {
        let is_set_by_routine =
            self.routines.scope.is_some() && self.settings.is_set("transaction_isolation");
        let isolation = match self.block.is_explicit() || is_set_by_routine {
            true => "transaction_isolation",
            false => "default_transaction_isolation",
        };
        self.block.status() != TransactionStatus::Idle
            && self.settings.get(isolation) == Some(REPEATABLE_READ)
    }
}
