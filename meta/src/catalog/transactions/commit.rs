//! Commit and abort of transactions: the core of the commit protocol.
//!
//! The log orders commits and changes of replica sets. Applying a commit checks that its acknowledgements cover all
//! replicas that the chunk has at this position of the log, whatever the coordinator believed. For appends that is
//! enough; the epoch may have changed since.
//!
//! Keyed parts (UPDATE, DELETE, and writes to tables with keys) also need an unchanged epoch. Otherwise two
//! transactions could reserve the same key at two replicas that were never members together, and each would be covered
//! when its turn comes. Acknowledgements of one epoch come from one replica set, in which each replica saw both
//! reservations.
//!
//! A sealed chunk accepts no new rows, but still accepts deletes: keyed parts without rows, under the same rule. While it is
//! sealing, keyed parts may also have rows.

use std::collections::BTreeSet;

use hypertide_proto::{
    decision::{ChunkLink, Decision, Fate, chain_after},
    ids::{ChunkId, TxnId, WriteId},
};

use crate::catalog::{
    Catalog, Chunk, CommitPart, CommitRecord, Decided, MemberWrite, Outcome, Reject, RowKey, Write,
    apply::Step,
};

impl Catalog {
    /// Commits a transaction, or returns how it was decided before.
    pub(crate) fn commit(
        &mut self,
        record: &CommitRecord,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let txn = record.txn;
        let before = self.decided.get(&txn).map(|decided| &decided.fate);
        if let Some(fate @ Fate::Committed { .. }) = before {
            return Ok(answer(txn, fate));
        }
        let (aborted, open) = (before.is_some(), before.is_none() && self.may_commit(txn));
        // The boot was never assigned. No other answer is given here, because a later boot of that number could still
        // commit the transaction.
        if !self.live(txn) && !self.fenced(txn) {
            return Err(Reject::Fenced(txn));
        }
        // This check precedes the check for an abort: a duplicate aborts its transaction, and must get the same answer
        // again if it is proposed again.
        if let Some(first) = self.seen_write(record)? {
            let outcome = Outcome::Duplicate { csn: first.csn, rows: first.first_count() };
            if open {
                self.decide(txn, Fate::Aborted, step);
            }
            return Ok(outcome);
        }
        if aborted {
            return Ok(Outcome::Aborted);
        }
        if !open {
            return Err(Reject::Fenced(txn));
        }
        // The rows of a member cannot be taken out of the parts, so each member has to commit by itself.
        if self.repeats_member_write(record) {
            self.decide(txn, Fate::Aborted, step);
            return Ok(Outcome::Aborted);
        }
        check_order(&record.parts)?;
        self.check_locks_of(record)?;
        let job = record.locks.as_ref().and_then(|claim| claim.job);
        job.into_iter().try_for_each(|(id, ticket)| self.check_job_claim(id, ticket))?;
        record.fold.iter().try_for_each(|fold| self.check_fold(fold))?;
        record.parts.iter().try_for_each(|part| self.check_part(part))?;
        self.check_parent_keys(record, step)?;

        let links = record.parts.iter().map(|part| self.append(part, step)).collect();
        self.record_erases(record, step);
        record.notifications.iter().for_each(|sent| self.queue_notifications(sent, step));
        job.into_iter().for_each(|(id, _)| self.note_job_commit(id, step));
        record.locks.iter().for_each(|claim| self.release_locks(&claim.ending, step));
        record.fold.iter().for_each(|fold| self.apply_fold(fold, step));
        let fate = Fate::Committed { csn: step.csn, links };
        self.decide(txn, fate.clone(), step);
        if let Some((id, hash)) = record.write {
            let rows = record.parts.iter().fold(0u64, |sum, part| sum.saturating_add(part.rows));
            self.put_write(MemberWrite { id, hash, rows, counts: record.counts.clone() }, step);
        }
        record.member_writes.iter().for_each(|write| self.put_write(write.clone(), step));
        Ok(answer(txn, &fate))
    }

    /// Aborts a transaction, or returns its commit if it has committed.
    ///
    /// Recording the abort makes it final while the boot is current. A fenced transaction needs no record, because boot
    /// numbers only grow.
    pub(crate) fn abort(&mut self, txn: TxnId, step: &mut Step) -> Result<Outcome, Reject> {
        if let Some(decided) = self.decided.get(&txn) {
            return Ok(answer(txn, &decided.fate));
        }
        if self.fenced(txn) {
            return Ok(Outcome::Aborted);
        }
        // A forgotten transaction may have committed, so "aborted" could be wrong.
        if !self.may_commit(txn) {
            return Err(Reject::Fenced(txn));
        }
        self.release_ids(txn);
        self.decide(txn, Fate::Aborted, step);
        Ok(Outcome::Aborted)
    }

    /// Returns true if an undecided transaction can still commit: its boot is current, and it was not decided and
    /// forgotten.
    fn may_commit(&self, txn: TxnId) -> bool {
        self.live(txn) && !self.has_ended(txn)
    }

    /// Returns the commit that used the write id before, or an error if that one had different rows.
    fn seen_write(&self, record: &CommitRecord) -> Result<Option<&Write>, Reject> {
        let Some((id, hash)) = record.write else { return Ok(None) };
        match self.write(id) {
            Some(earlier) if earlier.hash != hash => Err(Reject::WriteIdReused(id)),
            earlier => Ok(earlier),
        }
    }

    /// Returns true if the write id of a member is known, or occurs twice in the record.
    fn repeats_member_write(&self, record: &CommitRecord) -> bool {
        let mut seen: BTreeSet<WriteId> = record.write.iter().map(|(id, _)| *id).collect();
        let mut ids = record.member_writes.iter().map(|write| write.id);
        ids.any(|id| self.write(id).is_some() || !seen.insert(id))
    }

    fn check_part(&self, part: &CommitPart) -> Result<(), Reject> {
        let chunk = self.chunks.get(&part.chunk).ok_or(Reject::ChunkClosed(part.chunk))?;
        if !chunk.state.accepts_part(part.keyed, part.rows) {
            return Err(Reject::ChunkClosed(chunk.id));
        }
        let table = self.existing(chunk.table)?;
        if !(table.oldest..=table.version).contains(&part.table_version) {
            return Err(Reject::StaleSchema(table.id));
        }
        let wanted = table.hypertable().map_or(1, |made| made.min_in_sync);
        if chunk.in_sync.len() < usize::from(wanted) {
            let in_sync = u16::try_from(chunk.in_sync.len()).unwrap_or(u16::MAX);
            return Err(Reject::TooFewInSync { chunk: chunk.id, in_sync, wanted });
        }
        // Rids are compared including the incarnation: a replaced disk cannot acknowledge for the listed one.
        let stale = part.keyed && part.epoch != chunk.epoch;
        #[cfg(feature = "bug_epoch_rule_off")]
        let stale = stale && !hypertide_proto::planted::shown("bug_epoch_rule_off");
        #[cfg(feature = "bug_accept_stale_acks")]
        if hypertide_proto::planted::shown("bug_accept_stale_acks") {
            return Ok(());
        }
        if stale || chunk.write_set().any(|rid| !part.acks.contains(&rid)) {
            return Err(Reject::Uncovered(Box::new(chunk.clone())));
        }
        Ok(())
    }

    /// Appends a checked part to the commits of its chunk.
    fn append(&mut self, part: &CommitPart, step: &mut Step) -> ChunkLink {
        let chunk: &mut Chunk = self.chunks.get_mut(&part.chunk).expect("the part was checked");
        let prev = chunk.last_csn;
        assert!(prev < step.csn, "commit {} after {prev} in chunk {}", step.csn, chunk.id);
        let written = self.index.written.entry(chunk.table).or_default();
        written.subtract(chunk);
        chunk.last_csn = step.csn;
        chunk.chain = chain_after(chunk.chain, step.csn, part.hash);
        chunk.rows = chunk.rows.saturating_add(part.rows);
        written.add(chunk);
        step.changes.touch(RowKey::Chunk(chunk.id));
        ChunkLink { chunk: chunk.id, prev }
    }

    fn decide(&mut self, txn: TxnId, fate: Fate, step: &mut Step) {
        let decided = Decided { fate, at_ms: step.at_ms };
        // The commit is newer than the floor of each of its chunks, so all of them retain it.
        self.index.add_decided(txn, &decided, |_, _| true);
        self.decided.insert(txn, decided);
        step.changes.touch(RowKey::Decided(txn));
    }

    fn put_write(&mut self, MemberWrite { id, hash, rows, counts }: MemberWrite, step: &mut Step) {
        self.index.writes.insert((step.at_ms, id));
        self.writes.insert(id, Write { csn: step.csn, rows, hash, at_ms: step.at_ms, counts });
        step.changes.touch(RowKey::Write(id));
    }
}

fn answer(txn: TxnId, fate: &Fate) -> Outcome {
    match fate {
        Fate::Aborted => Outcome::Aborted,
        Fate::Committed { csn, .. } => {
            Outcome::Committed { csn: *csn, decision: Decision { txn, fate: fate.clone() } }
        }
    }
}

/// Checks that the parts are ordered by chunk id, and that no chunk occurs twice.
fn check_order(parts: &[CommitPart]) -> Result<(), Reject> {
    let ids: Vec<ChunkId> = parts.iter().map(|part| part.chunk).collect();
    if ids.is_sorted_by(|one, other| one < other) {
        return Ok(());
    }
    Err(Reject::InvalidDimension("parts of a commit are not in order of chunk ids".to_owned()))
}
