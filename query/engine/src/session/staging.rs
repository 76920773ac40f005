//! Table changes of a session's transaction block. The block gets an engine with a catalog of its own
//! ([`StagedCatalog`]), which the session keeps until the block ends.

use std::{sync::Arc, time::Instant};

use hypertide_distributed::TableUses;
use hypertide_meta::{Image, catalog::Command};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_write::staged_catalog::StagedCatalog;

use crate::{Engine, Session};

impl Engine {
    /// Returns true if a transaction block has table changes to commit.
    pub(crate) fn has_staged_ddl(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| staged.has_changes())
    }

    /// Returns the engine of a transaction block with DDL, which sees the table changes of the block.
    pub(crate) fn staging(&self, reads: Arc<TableUses>) -> Arc<Self> {
        let staged = Arc::new(StagedCatalog::new(Arc::clone(&self.catalog), reads));
        let catalog = Arc::<StagedCatalog>::clone(&staged);
        Arc::new(Self { catalog, staged: Some(staged), ..self.clone() })
    }

    /// Returns the engine without the table changes of a transaction block.
    pub(crate) fn without_staged(&self) -> Option<Arc<Self>> {
        let catalog = self.staged.as_ref()?.replicated();
        Some(Arc::new(Self { catalog, staged: None, ..self.clone() }))
    }
}

impl Session {
    /// Returns true if the command takes effect with the COMMIT of the open transaction block.
    pub(crate) fn stages(&self, command: &Command) -> bool {
        command.can_be_staged() && self.block.status() == TransactionStatus::Open
    }

    /// Prepares the transaction block for a DDL command: from here on, the session sees the catalog of the block.
    pub(crate) async fn begin_staging(&mut self, command: &Command) -> Result<(), Error> {
        if self.engine.staged.is_none() {
            // A later statement of the block may add a temporary schema to the scope.
            self.own_catalog();
            self.engine = self
                .engine
                .staging(self.block.reads().expect("only an open block stages commands"));
            self.login.taken_values.follow_engine(&self.engine);
        }
        if let Some(writer) = self.block.writer_mut() {
            writer.set_context(self.engine.write_context());
            writer.encode_buffered().await?;
            writer.check_ddl(command)?;
        }
        let losses = self.engine.staged.as_ref().map(|staged| staged.find_unseen_losses(command));
        for table in losses.into_iter().flatten() {
            let message = format!(
                "this statement also discards values that others have written to table \"{table}\" since the transaction read it"
            );
            self.notice("WARNING", "01000", message);
        }
        Ok(())
    }

    /// Adapts the rows that the block has written to its DDL command: those of dropped chunks are discarded.
    pub(crate) async fn follow_ddl(
        &mut self,
        command: &Command,
        image: &Image,
        deadline: Instant,
    ) -> Result<(), Error> {
        if let Some(writer) = self.block.writer_mut() {
            writer.follow_ddl(command, image);
            writer.flush_statement(deadline).await?;
        }
        Ok(())
    }

    /// Ends the staging of table changes with the transaction block.
    pub(crate) fn end_staging(&mut self) {
        if let Some(engine) = self.engine.without_staged() {
            self.engine = engine;
            self.login.taken_values.follow_engine(&self.engine);
        }
    }
}
