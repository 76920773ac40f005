//! The transaction block of a session: its uncommitted writes and its savepoints.
//!
//! - BEGIN opens an explicit block, which lasts until COMMIT or ROLLBACK. Statements sent in one message, or in one
//!   series up to Sync, share an implicit block, which the server ends after them.
//! - All writes of a block go to one [`Writer`], and one record commits them, with the table changes of the block
//!   ([`hypertide_write::staged_catalog`]).
//! - In a REPEATABLE READ block all statements read one snapshot. They still use the newest catalog, so that the
//!   block finds the chunks of its own rows. Scans check that no chunk of the snapshot has been removed since.
//! - A savepoint is a mark of the writer. ROLLBACK TO undoes the parts after it, and those before it keep their reservations.
//! - Compressing or decompressing a chunk takes effect at once. The block records it, so that ROLLBACK can revert it.
//!   After DDL in the block it waits for COMMIT, because data nodes may not know the chunk or its settings before.
//! - An error undoes the writes since the last savepoint; without one it aborts the transaction. The block then accepts only
//!   its end or ROLLBACK TO a savepoint.

mod lent_writer;

use std::sync::{Arc, Weak};

use chrono::{DateTime, Utc};
use hypertide_distributed::{SnapshotLease, SnapshotLeases, TableUses};
use hypertide_meta::Image;
use hypertide_proto::ids::{ChunkId, TableId};
use hypertide_runtime::{Error, Settings, TransactionStatus};
use hypertide_write::{
    staged_catalog::StagedDdl,
    writer::{WriteMark, Writer},
};
use lent_writer::ReturnedWriter;
pub(crate) use lent_writer::{LentWriter, WriterSlot};

use super::{
    foreign_keys::ConstraintModes,
    notifications::PendingSignals,
    write_id::{IdentifiedWrites, WriteHistory},
};
use crate::Engine;

/// The transaction block of a session; by default none is open.
#[derive(Debug, Default)]
pub struct TransactionBlock {
    state: State,
    /// Time when the block began, which `now()` returns in all of its statements.
    began: Option<DateTime<Utc>>,
    /// Writer of the block's rows. `None` until the first write and while a statement has it.
    writer: Option<Writer>,
    /// The place to which a failed statement returns the writer, as long as anybody can undo that statement.
    slot: Weak<WriterSlot>,
    /// Writing statements of the block, if it has a write id.
    pub identified: Option<IdentifiedWrites>,
    /// Row counts of the writes under a write id, including the undone ones.
    history: WriteHistory,
    /// Hash of its TRUNCATE and DROP statements under a write id. It identifies the block if that writes no rows.
    pub(crate) removal: Option<u128>,
    /// Catalog image that all statements read, fixed by the first; only in REPEATABLE READ.
    view: Option<(Arc<Image>, SnapshotLease)>,
    /// True if the block executed a command on nodes or jobs, which takes effect at once and stays after ROLLBACK.
    ddl: bool,
    /// Chunks that the block compressed or decompressed, in order.
    rewritten: Vec<Rewritten>,
    /// Continuous aggregates whose first refresh waits for the commit.
    pub(crate) new_caggs: Vec<TableId>,
    /// The effect of SET CONSTRAINTS.
    pub(super) constraint_modes: ConstraintModes,
    pub(crate) signals: PendingSignals,
    savepoints: Vec<Savepoint>,
    /// Tables that the block has read; `None` while no block is open.
    reads: Option<Arc<TableUses>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    /// Accepts statements.
    Open(Kind),
    /// Accepts only its end or ROLLBACK TO a savepoint.
    Failed(Kind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Explicit,
    Implicit,
}

/// A chunk that a block compressed or decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rewritten {
    /// Chunk id.
    pub(crate) chunk: ChunkId,
    /// True if the chunk was compressed before.
    pub(crate) compressed: bool,
    /// Request that waits for COMMIT: true to compress the chunk, false to decompress it.
    pub(crate) after_commit: Option<bool>,
}

/// A savepoint.
#[derive(Debug)]
struct Savepoint {
    name: String,
    /// `None` if the block had no writer yet.
    rows: Option<(WriteMark, Arc<WriterSlot>)>,
    state: Arc<SavedState>,
}

/// The state beside rows to which a savepoint, or a statement that runs again, returns.
#[derive(Debug)]
pub(crate) struct SavedState {
    identified: Option<IdentifiedWrites>,
    settings: Settings,
    constraint_modes: ConstraintModes,
    /// Table changes at the savepoint.
    staged: StagedDdl,
    ddl: bool,
    /// Length of [`TransactionBlock::rewritten`] at the savepoint.
    rewritten: usize,
    /// Mark of [`TransactionBlock::signals`].
    signals: usize,
}

/// Changes outside the block that the caller must revert after ROLLBACK TO SAVEPOINT.
#[derive(Debug)]
pub(crate) struct Back {
    /// The writer, if all its rows came after the savepoint.
    pub(crate) discarded: Option<Writer>,
    /// Settings at the savepoint.
    pub(crate) settings: Settings,
    /// True if the block executed a command since the savepoint that cannot be reverted.
    pub(crate) ddl: bool,
    /// Chunks compressed or decompressed since the savepoint, the last first.
    pub(crate) rewritten: Vec<Rewritten>,
}

/// Final state of a block, for COMMIT or ROLLBACK.
#[derive(Debug)]
pub(crate) struct Ended {
    /// Writer with the block's rows; `None` if there are none.
    pub(crate) writer: Option<Writer>,
    /// Writing statements of the block, if it has a write id.
    pub(crate) identified: Option<IdentifiedWrites>,
    /// True if the block had failed.
    pub(crate) failed: bool,
    /// True if the block executed a command that cannot be reverted.
    pub(crate) ddl: bool,
    /// Chunks that the block compressed or decompressed, the last first.
    pub(crate) rewritten: Vec<Rewritten>,
}

impl TransactionBlock {
    pub(crate) fn status(&self) -> TransactionStatus {
        match self.state {
            State::Idle => TransactionStatus::Idle,
            State::Open(_) => TransactionStatus::Open,
            State::Failed(_) => TransactionStatus::Failed,
        }
    }

    /// Returns true if BEGIN opened the block.
    pub(crate) fn is_explicit(&self) -> bool {
        matches!(self.state, State::Open(Kind::Explicit) | State::Failed(Kind::Explicit))
    }

    /// Returns true if statements sent together opened the block.
    pub(crate) fn is_implicit(&self) -> bool {
        matches!(self.state, State::Open(Kind::Implicit) | State::Failed(Kind::Implicit))
    }

    /// Opens an explicit block. An implicit block becomes explicit and keeps its writes.
    pub(crate) fn begin(&mut self) {
        self.began.get_or_insert_with(Utc::now);
        self.reads.get_or_insert_default();
        self.state = State::Open(Kind::Explicit);
    }

    /// Opens an implicit block unless a block is open.
    pub(crate) fn begin_implicit(&mut self) {
        if self.state == State::Idle {
            self.began = Some(Utc::now());
            self.reads = Some(Arc::default());
            self.state = State::Open(Kind::Implicit);
        }
    }

    /// Returns the time when the block began; `None` if no block is open.
    pub(crate) fn began(&self) -> Option<DateTime<Utc>> {
        self.began
    }

    /// Creates a block for repeating a read of this one: without its writes, but with the same `now()`.
    pub(crate) fn reader(&self) -> Self {
        Self { began: self.began, reads: self.reads(), ..Self::default() }
    }

    /// Creates the block of a detached session, with this `now()` in microseconds since the Unix epoch.
    pub(super) fn detached(began: i64, reads: Option<Arc<TableUses>>) -> Self {
        Self { began: DateTime::from_timestamp_micros(began), reads, ..Self::default() }
    }

    /// Sets `now()` of an open block, in microseconds since the Unix epoch.
    pub(crate) fn set_began(&mut self, began: i64) {
        self.began = DateTime::from_timestamp_micros(began);
    }

    /// Returns the tables that the block has read; `None` if no block is open.
    pub fn reads(&self) -> Option<Arc<TableUses>> {
        self.reads.clone()
    }

    /// Keeps the writes under a write id, the last of which has reported `rows`.
    pub(super) fn keep_identified(&mut self, writes: IdentifiedWrites, rows: u64) {
        writes.record_in(&mut self.history, rows);
        self.identified = Some(writes);
    }

    /// Ends the block.
    pub(crate) fn end(&mut self) -> Ended {
        let Self { state, writer, mut identified, history, removal, ddl, mut rewritten, .. } =
            std::mem::take(self);
        if let Some(writes) = &mut identified {
            writes.add_undone_counts(history);
        }
        let removal = removal.filter(|_| writer.is_none());
        let identified = identified.or(removal.map(IdentifiedWrites::of_removal));
        rewritten.reverse();
        Ended { writer, identified, failed: matches!(state, State::Failed(_)), ddl, rewritten }
    }

    /// Marks the block as failed after an error, and releases the rows that no savepoint keeps.
    pub(crate) fn fail(&mut self) {
        if let State::Open(kind) = self.state {
            self.state = State::Failed(kind);
            self.undo_to_last_savepoint();
        }
    }

    /// Records that a statement of the block executes a command that cannot be reverted.
    pub(crate) fn note_ddl(&mut self) {
        self.ddl |= self.state != State::Idle;
    }

    /// Records chunks that a statement of the block compressed or decompressed.
    pub(crate) fn note_rewritten(&mut self, chunks: impl IntoIterator<Item = Rewritten>) {
        if self.state != State::Idle {
            self.rewritten.extend(chunks);
        }
    }

    /// Returns the last request of the block to compress (true) or decompress a chunk that waits for COMMIT.
    pub(crate) fn pending_compression(&self, chunk: ChunkId) -> Option<bool> {
        let mut requests = self.rewritten.iter().rev();
        requests.find(|request| request.chunk == chunk).and_then(|request| request.after_commit)
    }

    /// Returns the catalog image that all statements of the block read, which is `newest` at the first call. The
    /// block gets its own copy of the image, which lives as long as a transaction reads it
    /// ([`crate::session::exported_snapshots`]).
    pub(crate) fn view(&mut self, newest: &Image, leases: &SnapshotLeases) -> Arc<Image> {
        let fix = || (Arc::new(newest.clone()), leases.acquire(newest.snapshot()));
        Arc::clone(&self.view.get_or_insert_with(fix).0)
    }

    /// Makes the block read the snapshot of another transaction.
    pub(crate) fn set_view(&mut self, view: Arc<Image>, leases: &SnapshotLeases) {
        let lease = leases.acquire_imported(view.snapshot());
        self.view = Some((view, lease));
    }

    /// Returns the catalog image that all statements of the block read, if it is fixed already.
    pub(crate) fn settled_view(&self) -> Option<&Arc<Image>> {
        self.view.as_ref().map(|(view, _)| view)
    }

    /// Returns true if the block executed a command that cannot be reverted.
    pub(crate) fn has_ddl(&self) -> bool {
        self.ddl
    }

    /// Returns true if the block keeps rows, reservations or a snapshot.
    pub(crate) fn holds_data(&self) -> bool {
        self.writer.is_some()
            || self.view.is_some()
            || self.savepoints.iter().any(|savepoint| savepoint.rows.is_some())
    }

    pub fn writer(&self) -> Option<&Writer> {
        self.writer.as_ref()
    }

    pub(crate) fn writer_mut(&mut self) -> Option<&mut Writer> {
        self.writer.as_mut()
    }

    /// Hands the transaction's writer, or a new one, to a statement.
    pub(crate) fn lend_writer(&mut self, engine: &Engine) -> LentWriter {
        let undone = || self.slot.upgrade()?.take_if(|returned| returned.is_undone);
        let writer = self.writer.take().or_else(undone);
        let writer = writer.unwrap_or_else(|| Writer::new(&engine.write_context()));
        LentWriter::new(writer, Weak::clone(&self.slot))
    }

    /// Makes the writer outlast a failed statement, as long as the result is kept.
    pub(crate) fn writer_slot(&mut self) -> Arc<WriterSlot> {
        let slot = self.slot.upgrade().unwrap_or_default();
        self.slot = Arc::downgrade(&slot);
        slot
    }

    /// Returns the writer after a statement has failed, with what that statement wrote.
    pub(crate) fn recover_writer(&mut self) -> Option<LentWriter> {
        let writer = self.writer.take().or_else(|| self.slot.upgrade()?.take_if(|_| true))?;
        Some(LentWriter::new(writer, Weak::clone(&self.slot)))
    }

    /// Keeps the writer for the next attempt of a statement. Outside a block it ends with that statement's slot.
    pub(crate) fn keep_undone_writer(&mut self, writer: Writer, slot: &WriterSlot) {
        match self.state {
            State::Idle => slot.put(ReturnedWriter { writer, is_undone: true }),
            State::Open(_) | State::Failed(_) => self.keep_writer(writer),
        }
    }

    /// Undoes the writes since the last savepoint. If that leaves none, returns the writer, whose transaction is to be aborted.
    fn undo_to_last_savepoint(&mut self) -> Option<Writer> {
        let mut writer = self.recover_writer()?.into_inner();
        let Some(mark) = self.saved_mark() else { return Some(writer) };
        writer.undo(mark);
        writer.references.forget_since(mark);
        writer.abandon_statement();
        self.keep_writer(writer);
        None
    }

    /// Returns the end of the writes that savepoints keep; `None` if an error aborts the transaction.
    pub(crate) fn saved_mark(&self) -> Option<WriteMark> {
        self.savepoints.last()?.rows.as_ref().map(|(mark, _)| *mark)
    }

    pub(crate) fn keep_writer(&mut self, writer: Writer) {
        self.writer = Some(writer);
    }

    /// SAVEPOINT. A name may be used again; it then refers to the latest savepoint.
    pub(crate) fn save(
        &mut self,
        name: String,
        mark: Option<WriteMark>,
        settings: &Settings,
        engine: &Engine,
    ) {
        let rows = mark.map(|mark| (mark, self.writer_slot()));
        let state = Arc::new(self.save_state(settings, engine));
        self.savepoints.push(Savepoint { name, rows, state });
    }

    /// Returns the state for [`Self::restore_state`].
    pub(crate) fn save_state(&self, settings: &Settings, engine: &Engine) -> SavedState {
        SavedState {
            identified: self.identified.clone(),
            settings: settings.clone(),
            constraint_modes: self.constraint_modes.clone(),
            staged: engine.staged.as_ref().map(|staged| staged.ddl()).unwrap_or_default(),
            ddl: self.ddl,
            rewritten: self.rewritten.len(),
            signals: self.signals.mark(),
        }
    }

    /// Returns to an earlier state of the block, whose later rows are undone.
    pub(crate) fn restore_state(&mut self, saved: &SavedState, engine: &Engine) -> Back {
        if let Some(staged) = &engine.staged {
            staged.restore(saved.staged.clone());
        }
        self.constraint_modes.clone_from(&saved.constraint_modes);
        self.identified.clone_from(&saved.identified);
        self.signals.undo_since(saved.signals);
        Back {
            settings: saved.settings.clone(),
            ddl: self.ddl && !saved.ddl,
            rewritten: self.rewritten.drain(saved.rewritten..).rev().collect(),
            discarded: None,
        }
    }

    pub(crate) fn savepoint_count(&self) -> usize {
        self.savepoints.len()
    }

    pub(super) fn keep_savepoints(&mut self, count: usize) {
        self.savepoints.truncate(count);
    }

    /// RELEASE SAVEPOINT: forgets the savepoint and all later ones.
    pub(crate) fn release(&mut self, name: &str) -> Result<(), Error> {
        let at = self.find(name)?;
        self.savepoints.truncate(at);
        Ok(())
    }

    /// ROLLBACK TO SAVEPOINT: discards the writes since the savepoint and reopens the block.
    pub(crate) fn go_back(&mut self, name: &str, engine: &Arc<Engine>) -> Result<Back, Error> {
        let at = self.find(name)?;
        self.savepoints.truncate(at + 1);
        let discarded = self.undo_to_last_savepoint();
        let savepoint = self.savepoints.last().ok_or_else(|| no_savepoint(name))?;
        if savepoint.rows.is_some() && self.writer.is_none() {
            return Err(Error::of("55000", "cannot roll back to a savepoint during a COPY"));
        }
        let saved = Arc::clone(&savepoint.state);
        if let State::Failed(kind) = self.state {
            self.state = State::Open(kind);
        }
        Ok(Back { discarded, ..self.restore_state(&saved, engine) })
    }

    fn find(&self, name: &str) -> Result<usize, Error> {
        let at = self.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        at.ok_or_else(|| no_savepoint(name))
    }
}

fn no_savepoint(name: &str) -> Error {
    Error::of("3B001", format_args!("savepoint \"{name}\" does not exist"))
}

/// Returns the error for a statement in a block that has failed.
pub fn failed_block() -> Error {
    let message = "current transaction is aborted, commands ignored until end of transaction block";
    Error::of("25P02", message)
}
