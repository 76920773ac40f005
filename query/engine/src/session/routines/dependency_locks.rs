//! Locks that keep a routine from being dropped or renamed while another transaction stores a text that calls it.
//!
//! The catalog cannot read such texts. Routines take their ids from the counter of tables, so they use the locks of tables: the
//! author of a text counts as a writer.

use hypertide_meta::catalog::{LockKey, LockMode};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_write::locks::LockScope;

use super::lock;
use crate::Session;

impl Session {
    /// Forgets the calls in texts that an earlier statement has not stored. A detached copy runs within the statement of its session.
    pub(crate) fn forget_called_routines(&self) {
        if !self.routines.is_detached {
            lock(&self.routines.shared.stored_calls).clear();
        }
    }

    /// Locks the routines that the new texts of the statement call. Fails if one has lost its name since they were bound.
    pub(in crate::session) async fn lock_called_routines(&self) -> Result<(), Error> {
        let called = std::mem::take(&mut *lock(&self.routines.shared.stored_calls));
        if called.is_empty() {
            return Ok(());
        }
        for id in called.keys() {
            self.locks.lock_for_write(*id).await?;
        }
        let image = self.engine.catalog.barrier(self.commit_deadline()).await?;
        for (id, (schema, name)) in called {
            let now = image.catalog.routine(id).map(|routine| &routine.header);
            if now.is_none_or(|now| now.schema != schema || now.name != name) {
                return Err(Error::of("42883", format_args!("function {name} does not exist"))
                    .with_detail("A concurrent transaction has dropped or renamed it."));
            }
        }
        Ok(())
    }

    /// Waits for the transactions that store calls of a routine, and makes new ones wait for this one.
    pub(crate) async fn exclude_new_callers(&self, id: TableId) -> Result<(), Error> {
        let image = self.engine.locks.image();
        // Others see neither new nor temporary routines.
        if image.catalog.routine(id).is_some_and(|routine| routine.scope.temporary.is_none()) {
            let key = LockKey::Table(id);
            self.locks
                .acquire(key, LockMode::AccessExclusive, LockScope::Transaction, true)
                .await?;
        }
        Ok(())
    }
}
