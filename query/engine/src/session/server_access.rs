//! The parts of a session that servers may read and change.

use std::sync::Arc;

use hypertide_distributed::TableUses;
use hypertide_meta::catalog::Table;
use hypertide_proto::{ids::WriteId, tls::ClientCertificate};
use hypertide_runtime::{Settings, backends::Backend};
use hypertide_write::locks::SessionLocks;

use super::{
    append_snapshot::InputPosition, cursors::SessionCursors, routines::SessionRoutines,
    statement_cache::named::NamedStatements,
};
use crate::{Engine, Session};

impl Session {
    /// Makes the session's statements those of a backend, whose client may have shown a certificate.
    pub fn set_backend(&mut self, backend: Arc<Backend>, certificate: Option<ClientCertificate>) {
        backend.set_database(
            self.engine.scope().database,
            self.engine.catalog.image().catalog.database_name(),
        );
        self.waiter.set_backend(&backend);
        self.backend = Some(backend);
        self.login.certificate = certificate;
        self.tally.connect();
    }

    /// Refuses from now on what would outlast a call of Flight SQL.
    pub const fn end_with_call(&mut self) {
        self.login.ends_with_call = true;
    }

    /// Decides if DDL may wait for open writers. It must not if they may belong to the session's own client.
    pub const fn forbid_fences(&mut self, forbids: bool) {
        self.ddl_fences.are_forbidden = forbids;
    }

    /// Notes that the transaction with these locks cannot end before the running call of this session.
    pub fn set_awaited_by(&self, locks: &SessionLocks) {
        self.waiter.set_awaited_by(locks.session_number());
    }

    /// Notes the position of the next statement in the bytes from the client.
    pub const fn note_input(&mut self, position: InputPosition) {
        self.barriers.input = Some(position);
    }

    /// Shows a statement in `pg_stat_activity`.
    pub fn note_statement(&self, sql: &str) {
        if let Some(backend) = &self.backend {
            let application = self.settings.get("application_name").unwrap_or_default();
            backend.begin(sql, application, self.block.began());
        }
    }

    /// Shows in `pg_stat_activity` that the session waits for its client.
    pub fn note_rest(&self) {
        self.end_unused_locks();
        if let Some(backend) = &self.backend {
            let view = self.block.settled_view();
            backend.rest(self.status(), self.block.began(), view.map(|view| view.snapshot()));
        }
    }

    pub const fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    pub const fn settings_mut(&mut self) -> &mut Settings {
        &mut self.settings
    }

    pub const fn named(&self) -> &NamedStatements {
        &self.named
    }

    pub const fn named_mut(&mut self) -> &mut NamedStatements {
        &mut self.named
    }

    pub const fn cursors(&self) -> &SessionCursors {
        &self.cursors
    }

    pub const fn cursors_mut(&mut self) -> &mut SessionCursors {
        &mut self.cursors
    }

    pub const fn routines_mut(&mut self) -> &mut SessionRoutines {
        &mut self.routines
    }

    pub const fn locks(&self) -> &SessionLocks {
        &self.locks
    }

    /// Returns the log index of the session's last change.
    pub const fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Returns the tables that the open block has read.
    pub fn block_reads(&self) -> Option<Arc<TableUses>> {
        self.block.reads()
    }

    /// Returns true if the open block has deleted or changed rows of a table.
    pub fn has_deleted_from(&self, table: &Table) -> bool {
        self.block.writer().is_some_and(|writer| writer.has_deleted_from(table))
    }

    /// Returns the write id that the open block has taken.
    pub fn taken_write_id(&self) -> Option<WriteId> {
        self.block.identified.as_ref().map(|writes| writes.id)
    }
}
