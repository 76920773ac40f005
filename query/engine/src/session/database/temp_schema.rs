//! The temporary schema of a session. It exists from the first temporary relation to the end of the session.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::{
    CatalogWriter,
    catalog::{Command, DatabaseChange, LockOwner, Outcome, TableChange, TempSchemaId},
};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::Error;
use sqlparser::ast::OnCommit;
use tokio::runtime::Handle;

use crate::Session;

/// Time limit for dropping a schema. After it, the schema stays until the locks of its access node end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A temporary schema that may exist in the catalog. Dropping the value drops it in the background.
#[derive(Debug)]
pub(crate) struct TempSchema {
    id: TempSchemaId,
    catalog: Arc<dyn CatalogWriter>,
    runtime: Handle,
    /// The tables with ON COMMIT DROP or DELETE ROWS. Some may have been dropped or rolled back.
    pub(crate) commit_actions: BTreeMap<TableId, OnCommit>,
    /// The action of the table that the running statement creates.
    pub(crate) next_action: Option<OnCommit>,
}

impl Session {
    /// Creates the temporary schema unless it exists. This is not part of the transaction.
    pub(crate) async fn open_temp_schema(&mut self) -> Result<&mut TempSchema, Error> {
        if self.login.ends_with_call {
            return Err(Error::unsupported("a temporary relation in a call without a session")
                .with_hint("It would end with the call. Begin a transaction, or use the action OpenSession."));
        }
        let scoped = self.own_catalog();
        let deadline = self.commit_deadline();
        let (access, boot) = scoped.begin().coordinator();
        // The value exists before the command, whose outcome may stay unknown.
        let schema = self.temp_schema.get_or_insert_with(|| TempSchema {
            id: TempSchemaId(LockOwner { access, boot, session: self.waiter.session_number() }),
            catalog: Arc::clone(&scoped.images.replicated),
            runtime: self.engine.sessions.handle().clone(),
            commit_actions: BTreeMap::new(),
            next_action: None,
        });
        if scoped.temporary.get().is_none() {
            let change = DatabaseChange::OpenTempSchema(schema.id, scoped.database);
            let (index, answer) =
                scoped.propose(Command::ChangeDatabase(Box::new(change)), deadline).await?;
            answer?;
            scoped.applied(index, deadline).await?;
            scoped.temporary.get_or_init(|| schema.id);
            if let Some(staged) = &self.engine.staged {
                // The last image of the block has the old scope.
                staged.restore(staged.ddl());
            }
        }
        Ok(schema)
    }
}

impl TempSchema {
    /// Refuses a foreign key from a table that keeps its rows to one that loses them at each commit.
    pub(crate) fn check_command(&self, command: &Command) -> Result<(), Error> {
        let Command::AlterTable { table, changes } = command else { return Ok(()) };
        let is_emptied = |id| self.commit_actions.get(&id) == Some(&OnCommit::DeleteRows);
        let loses_parents = changes.iter().any(
            |change| matches!(change, TableChange::AddForeignKey(key) if is_emptied(key.parent)),
        );
        match loses_parents && !self.commit_actions.contains_key(table) {
            true => Err(Error::of("0A000", "unsupported ON COMMIT and foreign key combination")),
            false => Ok(()),
        }
    }

    /// Records the action of a table that the running statement has created.
    pub(crate) fn note_outcome(&mut self, outcome: &Outcome) {
        if let (Some(action), Outcome::Table(table, true)) = (self.next_action, outcome)
            && table.version == 1
        {
            self.commit_actions.insert(table.id, action);
        }
    }
}

impl Drop for TempSchema {
    fn drop(&mut self) {
        if self.catalog.image().catalog.cluster_version() >= ClusterVersion::DATABASES {
            self.runtime.spawn(close_schema(Arc::clone(&self.catalog), self.id));
        }
    }
}

async fn close_schema(catalog: Arc<dyn CatalogWriter>, id: TempSchemaId) {
    let command = Command::ChangeDatabase(Box::new(DatabaseChange::CloseTempSchemas(vec![id])));
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    // The catalog never refuses this command.
    while let Err(error) = catalog.propose(command.clone(), deadline).await {
        if Instant::now() + RETRY_PAUSE >= deadline {
            tracing::warn!("could not drop the temporary tables of session {}: {error}", id.0);
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
