//! Spills the rows of large transactions to files, so that the disk limits them instead of the memory.
//!
//! ```text
//! prepare --> <id>.parts, fsync --> journal: a reference --decide--> committed --sliced flush--> chunks/<id>.redb
//! ```
//!
//! A spilled part is pending, committed and dropped like any other. Only its rows are read from the file at each use.
//! Tombstones never spill.
//!
//! - A payload and the name of its file are durable before the journal refers to them.
//! - A file is deleted only after the journal has durably lost all references to it, and no scan reads it.
//! - A part spills only if the disk also has room for the segments that all spilled parts will become.

mod sliced_flush;
mod spill_file;
mod spilled_rows;

use std::sync::Arc;

use hypertide_proto::{ids::TxnId, version::ClusterVersion};

pub(crate) use self::spilled_rows::SpilledRows;
pub(super) use self::{
    sliced_flush::{flush_in_slices, run_background, sort_in_slices},
    spill_file::{SpillFiles, SpillOwner},
};
use super::{Inner, Part, admit::Decoded, directory_format::format_of, lock};
use crate::Error;

/// One transaction keeps at most one of this many bytes of the memory for rows, and all together twice as much.
const TRANSACTION_SHARE: usize = 8;
/// Size of a request from which on it is worth summing the rows of all transactions while memory is left.
const LARGE_REQUEST_BYTES: usize = 64 << 10;
/// Number of files from which on flushes are so far behind that small transactions wait for them instead of spilling.
const BACKLOG_FILES_MAX: usize = 64;

impl Inner {
    /// Returns the size of the rows that one transaction keeps in memory, and that a sliced flush sorts at once.
    fn spill_bytes(&self) -> usize {
        self.config.spill_bytes.min(self.memory.limit() / TRANSACTION_SHARE)
    }

    /// Returns the file for the rows of these parts; `None` if they stay in memory.
    pub(super) fn choose_spill(&self, txn: TxnId, parts: &[Part]) -> Option<SpillOwner> {
        let with_rows = parts.iter().filter(|part| part.rows > 0);
        let bytes: usize = with_rows.map(|part| part.decoded_bytes as usize).sum();
        let used = self.memory.used() + bytes;
        if bytes == 0 || used <= self.spill_bytes() {
            return None;
        }
        let limit = self.memory.limit();
        let files = self.spills.count();
        let replicas = self.replicas();
        let is_crowded = (bytes >= LARGE_REQUEST_BYTES || used > limit)
            && replicas.all_pending_bytes() + bytes > 2 * (limit / TRANSACTION_SHARE);
        let owner = if is_crowded || replicas.pending_bytes(txn) + bytes > self.spill_bytes() {
            SpillOwner::Transaction(txn)
        } else if used > limit / 2
            && (1..BACKLOG_FILES_MAX).contains(&files)
            && replicas.has_spilled_commit(limit)
        {
            // The later commits of its chunks cannot leave the memory before that long flush has ended.
            SpillOwner::SmallTransactions
        } else {
            return None;
        };
        drop(replicas);
        (self.node.identity().format >= format_of(ClusterVersion::LOCKS)).then_some(owner)
    }

    /// Moves the rows of checked parts to a file, durably. Blocking.
    pub(super) fn spill(&self, owner: SpillOwner, parts: &mut [Decoded]) -> Result<(), Error> {
        let is_new = |part: &&mut Decoded| {
            part.header.rows > 0 && !self.replicas().is_pending(part.rows.key)
        };
        let new: Vec<&mut Decoded> = parts.iter_mut().filter(is_new).collect();
        if new.is_empty() {
            return Ok(());
        }
        let payloads: Vec<&[u8]> = new.iter().map(|part| part.payload.as_ref()).collect();
        if owner != SpillOwner::SmallTransactions {
            // Small transactions keep a quarter of the reserve beyond their own limit.
            let reserve = self.config.space_reserve_bytes;
            let bytes: u64 = payloads.iter().map(|payload| payload.len() as u64).sum();
            self.check_free(reserve + reserve / 4 + self.spills.bytes() + 2 * bytes)?;
        }
        let written = self.spills.append(owner, &payloads);
        let written = written.inspect_err(|error| self.note_failure(error))?;
        for (part, payload) in new.into_iter().zip(written) {
            part.payload = payload.reference();
            part.rows = SpilledRows::part(part.rows.key, &part.header, payload);
        }
        Ok(())
    }

    /// Deletes the files whose parts were all flushed or dropped. Blocking.
    pub(super) fn delete_unused_spills(&self) -> Result<(), Error> {
        let unused = self.spills.retire_unused();
        if unused.is_empty() {
            return Ok(());
        }
        // A thread that drops a part holds one of these locks until it has queued the removal for the journal.
        drop(lock(&self.writing));
        drop(self.replicas());
        self.journal_now(Vec::new())?;
        unused.iter().map(Arc::as_ref).try_for_each(|file| self.spills.delete(file))
    }
}
