//! End of a transaction: proposes its commit record until the Raft log has decided the outcome.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::{
    Error as MetaError,
    catalog::{Command, CommitPart, CommitRecord, Fold, Outcome, Reject, Table},
};
use hypertide_proto::{
    decision::Decision,
    ids::{AccessId, ChunkId},
    time::TimeRange,
};
use hypertide_runtime::{Error, metrics};

use super::{Committed, RETRY_DELAY, Share, WriteMark, WriteTag, Writer, repartitioned};
use crate::{
    commit_guard::CommitGuard,
    deliver::{decide, decide_soon},
};

/// Time to learn the outcome of a transaction whose commit got no answer.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait, after a commit with tombstones, until the data nodes know about it.
const TELL_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcome of a transaction, as far as its writer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitProgress {
    /// No earlier proposal can commit it.
    Open,
    /// A commit was proposed, and its answer was lost.
    Unsure,
    /// Like `Unsure`, and no majority of the access nodes responds, so that nobody can tell the outcome.
    Unknowable,
    /// It has committed, or its abort has begun.
    Ended,
}

impl Writer {
    /// Returns true if a proposal whose answer was lost may still commit the transaction.
    pub(super) fn is_unsure(&self) -> bool {
        matches!(self.progress, CommitProgress::Unsure | CommitProgress::Unknowable)
    }

    /// Commits the transaction. After an error it is aborted, unless the error says that the outcome is unknown.
    pub async fn commit(
        mut self,
        write: Option<WriteTag>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        match self.try_commit(write, deadline).await {
            Err(error) if self.is_locked_out => self.give_up_commit(error).await,
            result => result,
        }
    }

    /// Ends a transaction that a fence has refused. An earlier proposal whose answer was lost may still commit it.
    pub async fn give_up_commit(&mut self, error: Error) -> Result<Committed, Error> {
        if self.is_unsure() { Box::pin(self.settle(error)).await } else { Err(error) }
    }

    /// Like [`Writer::commit`], but the transaction can try again if its checks of foreign keys were refused. If it is
    /// locked out, it must try again or [give up](Writer::give_up_commit).
    pub(super) async fn try_commit(
        &mut self,
        write: Option<WriteTag>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        if self.shares.is_empty()
            && write.is_none()
            && self.fold.is_none()
            && self.notifications.is_none()
            && !self.context.has_staged_ddl()
        {
            return Ok(Committed::Empty);
        }
        self.set_in_block(false);
        self.trailing.clear();
        let deadline = self.allow_resending(deadline);
        loop {
            let result = self.propose(write, deadline).await;
            let Err(error) = result else { return result };
            match self.closed.take() {
                _ if self.is_locked_out => return Err(error),
                _ if self.progress == CommitProgress::Unknowable => {
                    return Err(self.unknown(&MetaError::NoMajority));
                }
                _ if self.is_unsure() => return self.settle(error).await,
                Some(chunk) if !self.may_leave(chunk) => return Err(self.closed_error(chunk)),
                Some(chunk) if Instant::now() < deadline => self.leave(chunk, deadline).await?,
                _ => return Err(error),
            }
        }
    }

    /// Commits the transaction as a fold, even without rows. Fails with 55P03 if another fold of these buckets came first.
    ///
    /// The statement can still be cancelled: a refresh consists of many folds, and each is right whether it commits or not.
    pub async fn commit_fold(mut self, fold: Fold, deadline: Instant) -> Result<Committed, Error> {
        self.fold = Some(fold);
        CommitGuard::default().over(self.commit(None, deadline)).await
    }

    /// Waits until every replica has the rows of a complete statement. The rows of a chunk that was closed
    /// go to its successor. So no caller may still be reading them.
    pub async fn flush_statement(&mut self, deadline: Instant) -> Result<(), Error> {
        let deadline = self.allow_resending(deadline);
        loop {
            let Err(error) = self.flush_parts(deadline).await else { return Ok(()) };
            match self.closed.take() {
                Some(chunk) if !self.may_leave(chunk) => return Err(self.closed_error(chunk)),
                Some(chunk) if !self.is_unsure() && Instant::now() < deadline => {
                    self.leave(chunk, deadline).await?;
                }
                _ => return Err(error),
            }
        }
    }

    /// Returns the access node that coordinates the transaction.
    pub fn access_node(&self) -> AccessId {
        self.txn.coordinator().0
    }

    /// Returns true if the parts of a closed chunk can move. Reservations cannot: their statement must read its rows again.
    pub(super) fn may_leave(&self, closed: ChunkId) -> bool {
        let only_appends = self.shares.get(&closed).is_some_and(|share| share.keyed.is_none());
        !self.reserves() || (only_appends && self.has_undo_parts())
    }

    /// Moves the rows of a closed chunk to its successor.
    pub(super) async fn leave(&mut self, closed: ChunkId, deadline: Instant) -> Result<(), Error> {
        self.encode_buffered().await?;
        let share = self.shares.get_mut(&closed).ok_or(Reject::ChunkClosed(closed))?;
        let point = share.chunk.slices.iter().map(|slice| slice.start()).collect();
        let chunk = self.context.ensure_chunks(share.table.id, vec![point], deadline).await?.pop();
        let chunk = chunk.ok_or_else(|| Error::of("XX000", "the catalog returned no chunk"))?;
        let within = |(new, old): (&TimeRange, &TimeRange)| {
            new.start() <= old.start() && old.end() <= new.end()
        };
        if !chunk.slices.iter().zip(&share.chunk.slices).all(within) {
            return Err(repartitioned(&share.table));
        }
        let image = self.context.catalog.image();
        // Rows of an outdated version do not commit.
        let fits = |table: &Table| table.oldest <= share.table.version;
        if image.catalog.chunk(closed).is_none()
            && image.catalog.table(share.table.id).is_some_and(fits)
        {
            self.waiter.warn_once(format!(
                "the new rows of \"{}\" outlast a concurrent TRUNCATE or drop of chunks that did not wait for them",
                share.table.name
            ));
        }
        for place in self.found.values_mut().filter(|place| **place == closed) {
            *place = chunk.id;
        }
        let parts = share.void_since(WriteMark::START, false);
        share.needs_release = false;
        let table = Arc::clone(&share.table);
        let earlier_tables = share.earlier_tables.clone();
        let successor = self.share_for(&table, chunk);
        // The commit must be refused if the oldest rows no longer fit the table.
        if table.version <= successor.table.version {
            successor.table = table;
            successor.earlier_tables = earlier_tables;
        }
        successor.merge(parts);
        self.park_shares(|share| share.chunk.id == closed);
        if !self.has_undo_parts() {
            self.restart();
        }
        Ok(())
    }

    /// Proposes the commit record until the log has answered.
    async fn propose(
        &mut self,
        write: Option<WriteTag>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        loop {
            self.flush_statement(deadline).await?;
            if self.shares.values().any(Share::has_renewed)
                && Box::pin(self.pause_for_replicas(deadline)).await?
            {
                continue;
            }
            #[cfg(feature = "bug_no_dedupe")]
            let write = write.filter(|_| !hypertide_proto::planted::shown("bug_no_dedupe"));
            let record = self.record(write);
            CommitGuard::current().begin_commit()?;
            #[cfg(feature = "bug_reply_before_apply")]
            if hypertide_proto::planted::shown("bug_reply_before_apply") {
                let context = Arc::clone(&self.context);
                let commit = Command::Commit(record);
                tokio::spawn(async move { context.catalog.propose(commit, deadline).await });
                self.progress = CommitProgress::Ended;
                let rows = self.shares.values().map(|share| share.rows).sum();
                return Ok(Committed::Before(rows));
            }
            let proposal = self.context.catalog.propose(Command::Commit(record), deadline).await;
            match proposal {
                // An earlier proposal whose answer was lost may have committed the transaction, so
                // the answer's own index may be too high.
                Ok((_, Ok(Outcome::Committed { csn, decision }))) => {
                    return Ok(self.committed(csn.index(), decision, deadline).await);
                }
                Ok((_, Ok(Outcome::Duplicate { rows, .. }))) => return Ok(Committed::Before(rows)),
                Ok((index, Ok(_))) => {
                    // The session looks whether its locks have expired, too. The abort is final in any case.
                    self.context.catalog.applied(index, deadline).await.ok();
                    return Err(Error::of("40001", "the transaction was aborted"));
                }
                Ok((_, Err(Reject::Uncovered(chunk)))) => self.learn(*chunk),
                Ok((_, Err(Reject::ChunkClosed(chunk)))) => {
                    self.closed = Some(chunk);
                    return Err(Reject::ChunkClosed(chunk).into());
                }
                Ok((_, Err(reject @ Reject::KeysRemoved(_)))) => {
                    // An earlier proposal that is still on its way has the same checks, so it cannot commit either.
                    self.progress = CommitProgress::Open;
                    self.references.is_refused = true;
                    return Err(reject.into());
                }
                Ok((index, Err(reject @ Reject::TableLocked(_)))) => {
                    self.context.catalog.applied(index, deadline).await?;
                    self.is_locked_out = true;
                    return Err(reject.into());
                }
                Ok((_, Err(reject))) => return Err(reject.into()),
                Err(error) => {
                    let is_lost = matches!(error, MetaError::Unknown(_) | MetaError::Undecided);
                    let is_hopeless = matches!(error, MetaError::NoMajority | MetaError::Undecided);
                    self.progress = match (is_lost || self.is_unsure(), is_hopeless) {
                        (false, _) => CommitProgress::Open,
                        (true, false) => CommitProgress::Unsure,
                        (true, true) => CommitProgress::Unknowable,
                    };
                    if is_hopeless || Instant::now() + RETRY_DELAY >= deadline {
                        return Err(error.into());
                    }
                    // Another proposal is harmless: only the first one in the log counts.
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn committed(&mut self, index: u64, decision: Decision, deadline: Instant) -> Committed {
        self.progress = CommitProgress::Ended;
        metrics::rows_written(self.shares.values().map(|share| share.rows).sum());
        let context = Arc::clone(&self.context);
        if self.reserves() {
            // The next statement is likely to reserve the same rows and would have to wait.
            let runtime = self.context.append_queues.runtime();
            let told = runtime.spawn(decide(context, self.disks(), decision));
            tokio::time::timeout(TELL_TIMEOUT, told).await.ok();
        } else {
            decide_soon(context, self.disks(), decision);
        }
        // The commit is final even if the local catalog does not reach it in time.
        self.context.catalog.applied(index, deadline).await.ok();
        Committed::Now(index)
    }

    /// Resolves an unknown outcome after a lost answer: proposes an abort, since the first of commit and abort in the
    /// log wins.
    async fn settle(&mut self, error: Error) -> Result<Committed, Error> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let abort = Command::Abort { txn: self.txn.id() };
        match self.context.catalog.propose(abort, deadline).await {
            Ok((_, Ok(Outcome::Committed { csn, decision }))) => {
                Ok(self.committed(csn.index(), decision, deadline).await)
            }
            Ok((_, Ok(_))) if error.state.0 == "08007" => {
                let message = "the transaction was aborted: it was not committed in time";
                Err(Error::of("57P03", message))
            }
            Ok((_, Ok(_))) => Err(error),
            Ok((_, Err(reject))) => Err(self.unknown(&reject)),
            Err(lost) => Err(self.unknown(&lost)),
        }
    }

    fn unknown(&self, why: &dyn std::fmt::Display) -> Error {
        let message = format_args!("transaction resolution unknown: {why}");
        let detail = format_args!("Transaction {} may have been committed.", self.txn.id());
        Error::of("08007", message).with_detail(detail)
    }

    fn record(&self, write: Option<WriteTag>) -> CommitRecord {
        let part = |share: &Share| CommitPart {
            chunk: share.chunk.id,
            epoch: share.keyed.unwrap_or(share.chunk.epoch),
            acks: self.durable_disks(share),
            hash: hypertide_storage::part_hash(share.live_parts().map(|part| part.hash)),
            rows: share.rows,
            table_version: share.table.version,
            keyed: share.keyed.is_some(),
        };
        CommitRecord {
            erases: self.erases_for_record(),
            fold: self.fold.map(Box::new),
            member_writes: self.member_writes.clone(),
            locks: self.locks.clone(),
            notifications: self.notifications.clone(),
            counts: self.counts.clone(),
            checked_keys: self.references.checked.clone(),
            ..CommitRecord::new(self.txn.id(), write, self.shares.values().map(part).collect())
        }
    }
}
