//! Group commit of keyed writes: a statement that is a transaction of its own *postpones* its only write, and hands it to a
//! [group](super::append_group) as its commit.
//!
//! - Each member keeps its own tombstones with their own snapshot, so data nodes compare them as they would without the group.
//! - Data nodes do not compare the tombstones of one transaction with each other. So a member whose places overlap those of an
//!   earlier one stays out, and goes on after the group has ended.
//! - The group asks all replicas once and waits for nobody. After a refusal it aborts, and each member writes by itself.
//! - An INSERT may leave the search for its keys to the group, too. That searches once, beside its round, at the latest snapshot of
//!   these members: a reservation covers only the commits after its own.
//! - The record names the checks of foreign keys of all members, as it does for appends.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Debug,
    sync::Arc,
    time::Instant,
};

use arrow::{array::RecordBatch, compute::concat_batches};
use futures::future::{BoxFuture, join};
use hypertide_meta::catalog::{CheckedKeys, Chunk, Table};
use hypertide_proto::ids::{ChunkId, Csn, TableId};
use hypertide_runtime::Error;
use hypertide_storage::{Tombstone, batch::bytes_of};

use super::{CommitProgress, INLINE_BYTES_MAX, Place, Writer, append_group::GroupOutcome};
use crate::{deliver::contended, refusal_backoff::WriteAssumption, row_places::has_keyless_rows};

/// Greatest number of places of a member. All pairs of members are compared.
const MEMBER_PLACES_MAX: usize = 64;

/// The search for the keys of new rows, at the snapshot of their places.
pub trait KeySearch: Debug + Send + Sync {
    /// Returns the commit up to which it sees rows.
    fn snapshot(&self) -> Csn;

    /// Returns true if certainly no committed row has a key of these rows, which may be those of other statements.
    fn are_absent(self: Arc<Self>, rows: RecordBatch) -> BoxFuture<'static, bool>;

    /// Fails as the statement does if a key of its rows is taken.
    fn refuse_taken<'a>(&'a self, writer: &'a mut Writer) -> BoxFuture<'a, Result<(), Error>>;
}

/// The arguments of a [`Writer::replace`] in one chunk, which has not begun.
#[derive(Debug)]
pub(super) struct PostponedWrite {
    pub(super) table: Arc<Table>,
    chunk: ChunkId,
    /// Never empty.
    tombstones: Vec<(Chunk, Tombstone)>,
    rows: Vec<RecordBatch>,
    /// The chunk for the rows, which must be the one in which their keys are reserved.
    found: HashMap<Place, ChunkId>,
    /// `None` if the statement has searched for the keys.
    search: Option<Arc<dyn KeySearch>>,
}

impl Writer {
    /// Returns true if the statement may postpone the write of these new rows.
    pub fn may_postpone_rows(&self, table: &Table, rows: &RecordBatch) -> bool {
        self.statement.may_postpone
            && has_groups(table)
            && (1..=MEMBER_PLACES_MAX).contains(&rows.num_rows())
    }

    /// Counts an INSERT, and returns true if it may leave the search for its keys to [`Writer::replace_last`].
    pub fn may_postpone_search(&self, table: &Table, rows: &RecordBatch) -> bool {
        self.may_postpone_rows(table, rows)
            && self.context.backoff.admit_write(table.id, WriteAssumption::NewKeys)
    }

    /// Returns true if the statement has a write that has not begun.
    pub const fn has_postponed(&self) -> bool {
        self.statement.postponed.is_some()
    }

    /// Like [`Writer::replace`], for the last write of a statement. If that [may postpone](super::StatementState::may_postpone) it, the
    /// statement must call [`Writer::commit_postponed`] or [`Writer::write_postponed`].
    pub async fn replace_last(
        &mut self,
        table: &Arc<Table>,
        tombstones: Vec<(Chunk, Tombstone)>,
        rows: &[RecordBatch],
        search: Option<Arc<dyn KeySearch>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        assert!(self.statement.postponed.is_none(), "a write has followed the last one");
        if let Some(chunk) = tombstones.first().map(|(chunk, _)| chunk.id)
            && std::mem::take(&mut self.statement.may_postpone)
            && self.may_join_group(table, &tombstones, rows)
        {
            let rows: Vec<_> = rows.iter().filter(|rows| rows.num_rows() > 0).cloned().collect();
            for rows in &rows {
                self.group_rows(table, rows, deadline).await?;
            }
            let mut chunks =
                tombstones.iter().map(|(chunk, _)| &chunk.id).chain(self.shares.keys());
            if chunks.all(|other| *other == chunk) {
                let (table, found) = (Arc::clone(table), self.found.clone());
                self.statement.postponed = Some(Arc::new(PostponedWrite {
                    table,
                    chunk,
                    tombstones,
                    rows,
                    found,
                    search,
                }));
                return Ok(());
            }
        }
        if let Some(search) = search {
            search.refuse_taken(self).await?;
        }
        self.replace(table, tombstones, rows, deadline).await
    }

    fn may_join_group(
        &self,
        table: &Table,
        tombstones: &[(Chunk, Tombstone)],
        rows: &[RecordBatch],
    ) -> bool {
        let places = tombstones.iter().map(|(_, one)| one.touched.as_ref().map(Vec::len));
        has_groups(table)
            // The actions of foreign keys follow the write.
            && self.statement.keys.removed.is_empty()
            && places.sum::<Option<usize>>().is_some_and(|count| count <= MEMBER_PLACES_MAX)
            && rows.iter().map(bytes_of).sum::<usize>() <= INLINE_BYTES_MAX
            && self.has_scopes()
            && self.lost_attempts().is_none()
            && self.may_assume(table, WriteAssumption::NoCompetitor, rows)
    }

    /// Returns the error of a statement whose step after a postponed write has failed. The write is done after all, and its error comes
    /// first: a key may be taken, or the step may have seen a row that a competitor changes.
    pub async fn fail_postponed(&mut self, later: Error, deadline: Instant) -> Error {
        // A cancelled statement must not begin to wait.
        if later.state.0.starts_with("57") {
            return later;
        }
        Box::pin(self.write_postponed(deadline)).await.err().unwrap_or(later)
    }

    /// Commits a postponed write in a group, and sets [`committed_at`](super::StatementState::committed_at). The record names these
    /// `checks` of its foreign keys. Returns false if the write is still to be done.
    pub async fn commit_postponed(
        &mut self,
        checks: BTreeMap<TableId, CheckedKeys>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let write = self.statement.postponed.as_ref().expect("the caller has asked for it");
        match Box::pin(self.join_group(write, checks, deadline)).await {
            GroupOutcome::Committed(index) => {
                self.progress = CommitProgress::Ended;
                self.statement.postponed = None;
                self.statement.keys.added.clear();
                self.statement.committed_at = Some(index);
                Ok(true)
            }
            GroupOutcome::Unknown(error) => Err(error),
            GroupOutcome::Alone => Ok(false),
        }
    }

    /// Does a postponed write as [`Writer::replace`] does.
    pub async fn write_postponed(&mut self, deadline: Instant) -> Result<(), Error> {
        let Some(write) = self.statement.postponed.take() else { return Ok(()) };
        if let Some(search) = &write.search {
            search.refuse_taken(self).await?;
        }
        Box::pin(self.replace(&write.table, write.tombstones.clone(), &write.rows, deadline)).await
    }

    /// Stores the postponed writes of a group on all replicas, in one round. Fails if one of them refuses.
    pub(super) async fn store_postponed(
        &mut self,
        writes: &[Arc<PostponedWrite>],
        deadline: Instant,
    ) -> Result<(), Error> {
        let Some(PostponedWrite { table, .. }) = writes.first().map(Arc::as_ref) else {
            return Ok(());
        };
        let mut tombstones = Vec::new();
        for write in writes {
            tombstones.extend_from_slice(&write.tombstones);
            self.found.extend(write.found.clone());
        }
        tombstones.sort_by_key(|(_, one)| one.snapshot);
        let rows =
            concat_batches(&table.columns.to_arrow(), writes.iter().flat_map(|write| &write.rows))?;
        self.waits = false;
        let (rows, are_absent) = ([rows], search_keys(table, writes));
        let stored = self.try_one_round(table, &tombstones, &rows, BTreeMap::new(), deadline);
        let (is_stored, are_absent) = join(stored, are_absent).await;
        if !are_absent? {
            self.context.backoff.note_refusal(table.id, WriteAssumption::NewKeys);
            if is_stored? {
                self.start_over().await;
            }
            return Err(contended("A key of a group may be taken."));
        }
        if is_stored? {
            return Ok(());
        }
        // Of several members, most have no competitor.
        if writes.len() == 1 {
            self.context.backoff.note_refusal(table.id, WriteAssumption::NoCompetitor);
        }
        Err(contended("A replica has refused the rows of a group."))
    }
}

fn has_groups(table: &Table) -> bool {
    table.hypertable().is_none() && !has_keyless_rows(table)
}

/// Returns true if no committed row has a key for which a member has not searched.
async fn search_keys(table: &Table, writes: &[Arc<PostponedWrite>]) -> Result<bool, Error> {
    let searches = writes.iter().filter_map(|write| write.search.as_ref());
    let Some(latest) = searches.max_by_key(|search| search.snapshot()) else { return Ok(true) };
    let rows = writes.iter().filter(|write| write.search.is_some()).flat_map(|write| &write.rows);
    let rows = concat_batches(&table.columns.to_arrow(), rows)?;
    Ok(Arc::clone(latest).are_absent(rows).await)
}

impl PostponedWrite {
    /// Returns true if both writes can be parts of one transaction.
    pub(super) fn fits_beside(&self, other: &Self) -> bool {
        #[cfg(feature = "bug_group_ignores_overlap")]
        if hypertide_proto::planted::shown("bug_group_ignores_overlap") {
            return self.chunk == other.chunk;
        }
        let overlaps = |(_, own): &(Chunk, Tombstone)| {
            other.tombstones.iter().any(|(_, one)| own.overlaps(one))
        };
        self.chunk == other.chunk && !self.tombstones.iter().any(overlaps)
    }
}
