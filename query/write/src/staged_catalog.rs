//! Catalog of one transaction block with DDL: the replicated catalog with the table changes of the block.
//!
//! The first DDL statement of a block gives the session an engine with this catalog. Planning,
//! reading and writing then see the tables and chunks as the transaction sees them, and other sessions see none of it.
//! COMMIT proposes the changes together with the rows ([`hypertide_meta::catalog::StagedCommit`]); until then nothing
//! has to be undone.
//!
//! Others write to its tables until the block has their fences. If it may have copied the values that it then discards,
//! or that it moves out of the way by renaming them, its commit expects that nobody has written to the table meanwhile.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use async_trait::async_trait;
use hypertide_distributed::TableUses;
use hypertide_meta::{
    Answer, CatalogWriter, Error as MetaError, Image, LogHints, OpenTxn,
    catalog::{
        Catalog, Command, CommitRecord, LastIds, LockMode, Outcome, Reject, StagedChange,
        StagedCommit, Table, ValueEffect,
    },
};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, ClusterId, Csn, TableId},
    version::ClusterVersion,
    wire::meta::StatusReply,
};

use super::{abort::release_transaction, sequence_reserves::outlast_leases};

/// Table changes of a block; a savepoint keeps a copy.
#[derive(Clone, Debug, Default)]
pub struct StagedDdl {
    changes: Vec<StagedChange>,
    /// Chunks that the block dropped.
    dropped: BTreeSet<ChunkId>,
}

/// An image of the replicated catalog, and the same with the changes of the block.
#[derive(Clone, Debug)]
struct StagedImage {
    replicated: Arc<Image>,
    staged: Arc<Image>,
}

#[derive(Debug, Default)]
struct State {
    ddl: StagedDdl,
    /// The newest image to which the changes were applied; `None` if they were reduced to those of a savepoint since.
    seen: Option<StagedImage>,
    /// True if the owner has drawn its number, which the log must then decide.
    has_owner_id: bool,
    /// Tables of the block's DDL, also of that which was rolled back. The block itself may have given their names to others.
    defined: BTreeSet<TableId>,
}

impl State {
    /// Refuses DDL on a table that another transaction has put in the place of one that the block has read. In PostgreSQL that
    /// transaction would wait, so the block takes the two tables for one.
    fn check_not_replaced(
        &mut self,
        command: &Command,
        replicated: &Catalog,
        reads: &TableUses,
    ) -> Result<(), Reject> {
        if matches!(command, Command::EnsureChunks { .. }) {
            return Ok(());
        }
        for table in command.used_tables().iter().filter_map(|id| replicated.table(*id)) {
            if !self.defined.contains(&table.id) && reads.has_read_namesake(table) {
                return Err(Reject::ChangedConcurrently(table.name.clone()));
            }
            self.defined.insert(table.id);
        }
        Ok(())
    }

    /// Applies the changes of the block to an image of the replicated catalog.
    fn see(&mut self, newest: Arc<Image>) -> Result<StagedImage, Reject> {
        let Self { ddl: StagedDdl { changes, .. }, seen, .. } = self;
        if changes.is_empty() {
            return Ok(StagedImage { staged: Arc::clone(&newest), replicated: newest });
        }
        if let Some(seen) = seen.as_ref().filter(|seen| seen.staged.applied >= newest.applied) {
            return Ok(seen.clone());
        }
        let mut image = Image::clone(&newest);
        let earlier = seen.as_ref().map(|seen| (&seen.replicated.catalog, &seen.staged.catalog));
        image.catalog.restage(changes, earlier)?;
        Ok(seen.insert(StagedImage { replicated: newest, staged: Arc::new(image) }).clone())
    }
}

/// Catalog of one transaction block with DDL.
pub struct StagedCatalog {
    replicated: Arc<dyn CatalogWriter>,
    /// The transaction that reserves ids. The writer of the block has another one.
    owner: OpenTxn,
    reads: Arc<TableUses>,
    alterations: TableUses,
    state: Mutex<State>,
}

impl fmt::Debug for StagedCatalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedCatalog").field("owner", &self.owner).finish_non_exhaustive()
    }
}

/// Reason why a command has no outcome.
enum Failure {
    Refused(Reject),
    Failed(MetaError),
}

impl From<Reject> for Failure {
    fn from(reject: Reject) -> Self {
        Self::Refused(reject)
    }
}

impl From<MetaError> for Failure {
    fn from(error: MetaError) -> Self {
        Self::Failed(error)
    }
}

impl StagedCatalog {
    /// Creates the catalog of a block without changes.
    pub fn new(replicated: Arc<dyn CatalogWriter>, reads: Arc<TableUses>) -> Self {
        let owner = replicated.begin();
        Self {
            replicated,
            owner,
            reads,
            alterations: TableUses::default(),
            state: Mutex::default(),
        }
    }

    /// Returns the catalog without the changes of the block.
    pub fn replicated(&self) -> Arc<dyn CatalogWriter> {
        Arc::clone(&self.replicated)
    }

    /// Returns true if there are changes to commit.
    pub fn has_changes(&self) -> bool {
        !self.lock().ddl.changes.is_empty()
    }

    /// Returns true if the block has created, altered, truncated or dropped the table with this name.
    pub fn changes_table(&self, schema: &str, name: &str) -> bool {
        let mut state = self.lock();
        // After a conflict with another transaction, the last usable image still shows the changes.
        let seen = state.see(self.replicated.image()).ok().or_else(|| state.seen.clone());
        seen.is_some_and(|StagedImage { replicated, staged }| {
            let table = staged.catalog.table_named(schema, name);
            let is_emptied =
                |id| state.ddl.changes.iter().any(|change| change.replaces_chunks_of(id));
            table != replicated.catalog.table_named(schema, name)
                || table.is_some_and(|table| is_emptied(table.id))
        })
    }

    /// Refuses to delete from a table that the block has altered and read, if `visible` shows later commits to it. In
    /// PostgreSQL their writers would wait, so the block expects to delete only rows that it may have copied.
    pub fn check_delete(&self, table: &Table, visible: &Catalog) -> Result<(), Reject> {
        match self.alterations.first_use(table.id).and(self.first_copy(table.id)) {
            Some(read) if visible.chunks_of(table.id).any(|chunk| chunk.last_csn > read) => {
                Err(Reject::ChangedConcurrently(table.name.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the first snapshot at which the block may have copied a table that it changes. Behind a fence, a mere query does not
    /// count: PostgreSQL would not have stopped later writers either.
    fn first_copy(&self, table: TableId) -> Option<Csn> {
        let catalog = &self.replicated.image().catalog;
        match catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS && catalog.is_fenced(table)
        {
            true => self.reads.first_copy(table),
            false => self.reads.first_use(table),
        }
    }

    /// Returns the names of the tables from which a command discards values that the block's last query of them did not see.
    pub fn find_unseen_losses(&self, command: &Command) -> Vec<String> {
        let catalog = &self.image().catalog;
        let has_unseen = |id: &&TableId| {
            let read = self.reads.last_read(**id).filter(|_| self.first_copy(**id).is_none());
            read.is_some_and(|read| catalog.chunks_of(**id).any(|chunk| chunk.last_csn > read))
        };
        let tables = command.discarding_tables().iter().filter(has_unseen);
        tables.filter_map(|id| Some(catalog.table(*id)?.name.clone())).collect()
    }

    /// Returns the changes, for a savepoint.
    pub fn ddl(&self) -> StagedDdl {
        self.lock().ddl.clone()
    }

    /// Goes back to the changes of a savepoint.
    pub fn restore(&self, ddl: StagedDdl) {
        let mut state = self.lock();
        (state.ddl, state.seen) = (ddl, None);
    }

    /// Removes the chunks that the block dropped from an older image, so that it does not miss them there.
    pub fn without_dropped(&self, view: Arc<Image>, staged: &Image) -> Arc<Image> {
        let state = self.lock();
        if state.ddl.dropped.iter().all(|chunk| view.catalog.chunk(*chunk).is_none()) {
            return view;
        }
        let mut image = Image::clone(&view);
        image.catalog.forget_chunks(&state.ddl.dropped, &staged.catalog);
        Arc::new(image)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a command on the catalog of the block only. New objects get reserved ids.
    async fn stage(&self, command: &Command, deadline: Instant) -> Result<(u64, Outcome), Failure> {
        // A sequence moves for each row, and the commit verifies the position from which it moved.
        let mut newest = match matches!(command, Command::MoveSequence { .. }) {
            true => self.replicated.image(),
            false => self.replicated.barrier(deadline).await?,
        };
        let counts = self.see(Arc::clone(&newest))?.staged.catalog.count_ids(command)?;
        let mut ids = LastIds::default();
        if !counts.is_empty() {
            self.lock().has_owner_id = true;
            let reserve = Command::ReserveIds { owner: self.owner.id(), counts };
            let (index, answer) = self.replicated.propose(reserve, deadline).await?;
            let Outcome::Reserved(last) = answer? else {
                let what = "the catalog returned no ids".to_owned();
                return Err(MetaError::Storage(what).into());
            };
            ids = last;
            newest = self.replicated.applied(index, deadline).await?;
        }
        // One hold of the lock: the partitions of a query take values of a sequence at the same time.
        let mut state = self.lock();
        let seen = state.see(newest)?;
        state.check_not_replaced(command, &seen.replicated.catalog, &self.reads)?;
        let mut image = Image::clone(&seen.staged);
        let (outcome, changes) = image.catalog.stage(command, ids, counts)?;
        let first_use = |table| {
            self.first_copy(table).into_iter().chain(self.alterations.first_use(table)).min()
        };
        for mut change in changes {
            change.expect_unwritten(ValueEffect::Discards, first_use);
            // A client that replaces a table may write back the rows that it has read.
            if command.altered_tables().is_empty() {
                change.expect_unwritten(ValueEffect::Discards, |table| {
                    self.reads.first_export(table)
                });
            }
            // Older programs would test all chunks of the table.
            if image.catalog.cluster_version() >= ClusterVersion::CONCURRENT_CLIENTS {
                change.expect_unwritten(ValueEffect::DiscardsChunks, |table| {
                    self.reads.first_use(table)
                });
            }
            change.append_to(&mut state.ddl.changes);
        }
        let admits_writers = command.lock_mode() == Some(LockMode::ShareUpdateExclusive);
        for table in command.altered_tables().iter().filter(|_| !admits_writers) {
            self.alterations.note_use(*table, image.snapshot());
        }
        if let Outcome::Dropped(chunks) = &outcome {
            state.ddl.dropped.extend(chunks);
        }
        let index = image.applied;
        state.seen = Some(StagedImage { staged: Arc::new(image), ..seen });
        Ok((index, outcome))
    }

    fn see(&self, newest: Arc<Image>) -> Result<StagedImage, Reject> {
        self.lock().see(newest)
    }

    /// Returns the open chunks of these points, and creates the missing ones.
    ///
    /// They are created in the replicated catalog where possible, as without DDL, so that concurrent transactions use
    /// the same ones. A table that the block created, truncated or repartitioned needs chunks of its own, and so does a place whose
    /// chunk the block dropped.
    async fn ensure_chunks(
        &self,
        (table, points): (TableId, Vec<Vec<i64>>),
        deadline: Instant,
    ) -> Result<(u64, Outcome), Failure> {
        let newest = self.replicated.image();
        let seen = self.see(Arc::clone(&newest))?.staged;
        let own = newest.catalog.table(table).is_none()
            || self
                .lock()
                .ddl
                .changes
                .iter()
                .any(|change| change.replaces_chunks_of(table) || change.repartitions(table));
        let nowhere = |point: &&Vec<i64>| {
            [&seen, &newest].iter().all(|image| image.catalog.chunk_at(table, point).is_none())
        };
        let common: Vec<_> =
            points.iter().filter(|point| !own && nowhere(point)).cloned().collect();
        if !common.is_empty() {
            let command = Command::EnsureChunks { table, points: common };
            let (_, answer) = self.replicated.propose(command, deadline).await?;
            answer?;
        }
        self.stage(&Command::EnsureChunks { table, points }, deadline).await
    }

    /// Returns true if the block has created or altered a sequence. Its values are then part of the block's changes.
    pub fn defines_sequence(&self, sequence: TableId) -> bool {
        self.replicated.image().catalog.sequence(sequence).is_none()
            || self.lock().ddl.changes.iter().any(|change| change.alters_sequence(sequence))
    }

    /// Commits the rows of the transaction together with its table changes.
    async fn commit(
        &self,
        record: CommitRecord,
        deadline: Instant,
    ) -> Result<(u64, Answer), MetaError> {
        let mut changes = self.lock().ddl.changes.clone();
        // Renamed values can still be copied, so reads after the change count, too.
        for change in &mut changes {
            change.expect_unwritten(ValueEffect::Renames, |table| self.first_copy(table));
        }
        if changes.is_empty() {
            return self.replicated.propose(Command::Commit(record), deadline).await;
        }
        self.lock().has_owner_id = true;
        let sequences: Vec<_> = changes.iter().filter_map(StagedChange::altered_sequence).collect();
        let commit = StagedCommit { owner: self.owner.id(), changes, record };
        let command = Command::CommitStaged(Box::new(commit));
        let answered = self.replicated.propose(command, deadline).await;
        if let Ok((_, Ok(Outcome::Committed { .. }))) = &answered {
            // The replicated catalog has the changes now.
            *self.lock() = State { has_owner_id: true, ..State::default() };
            outlast_leases(&self.replicated.image().catalog, &sequences).await;
        }
        answered
    }
}

#[async_trait]
impl CatalogWriter for StagedCatalog {
    fn cluster(&self) -> Option<ClusterId> {
        self.replicated.cluster()
    }

    /// Returns the last usable image if a concurrent transaction has changed what the block relies on. The next barrier
    /// reports this.
    fn image(&self) -> Arc<Image> {
        let newest = self.replicated.image();
        if let Ok(seen) = self.see(Arc::clone(&newest)) {
            return seen.staged;
        }
        self.lock().seen.as_ref().map_or(newest, |seen| Arc::clone(&seen.staged))
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        let seen = self.see(self.replicated.barrier(deadline).await?).map_err(conflict)?;
        Ok(seen.staged)
    }

    fn hints(&self) -> &LogHints {
        self.replicated.hints()
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        let seen = self.see(self.replicated.applied(index, deadline).await?).map_err(conflict)?;
        Ok(seen.staged)
    }

    async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(u64, Answer), MetaError> {
        let answered = match command {
            Command::Commit(record) => return self.commit(record, deadline).await,
            Command::EnsureChunks { table, points } => {
                self.ensure_chunks((table, points), deadline).await
            }
            Command::MoveSequence { sequence, .. } if self.defines_sequence(sequence) => {
                self.stage(&command, deadline).await
            }
            command if command.can_be_staged() => self.stage(&command, deadline).await,
            command => return self.replicated.propose(command, deadline).await,
        };
        match answered {
            Ok((index, outcome)) => Ok((index, Ok(outcome))),
            Err(Failure::Refused(reject)) => Ok((self.replicated.image().applied, Err(reject))),
            Err(Failure::Failed(error)) => Err(error),
        }
    }

    fn begin(&self) -> OpenTxn {
        self.replicated.begin()
    }

    fn rpc(&self) -> String {
        self.replicated.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.replicated.status().await
    }
}

/// Ends the owner in the log. That releases the ids of a block that was not committed, so that data nodes delete its chunks.
impl Drop for StagedCatalog {
    fn drop(&mut self) {
        if self.lock().has_owner_id {
            release_transaction(Arc::clone(&self.replicated), self.owner.id());
        }
    }
}

fn conflict(reject: Reject) -> MetaError {
    RpcError::new(Code::Contended, reject).into()
}
