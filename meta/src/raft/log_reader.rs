//! Reader of committed log entries for the archive.

use std::{io, ops::RangeInclusive, sync::Weak};

use openraft::EntryPayload;

use super::{log_file::LogFile, types::Proposal};

/// Size of the entries that are read at once, in bytes.
const READ_BYTES: usize = 1 << 20;

/// The index of an entry, with its commands unless it is Raft's own.
pub(crate) type LoggedEntry = (u64, Option<Proposal>);

/// A handle that does not keep the file open.
#[derive(Debug)]
pub(crate) struct LogReader(pub(super) Weak<LogFile>);

impl LogReader {
    /// Returns the first consecutive entries of a range that are not purged. Blocking.
    pub(crate) fn read(&self, range: RangeInclusive<u64>) -> io::Result<Vec<LoggedEntry>> {
        let file = self.0.upgrade().ok_or_else(|| io::Error::other("it is closed"))?;
        let entries =
            file.entries(range, READ_BYTES)?.into_iter().map(|entry| match entry.payload {
                EntryPayload::Normal(proposal) => (entry.log_id.index, Some(proposal)),
                EntryPayload::Blank | EntryPayload::Membership(_) => (entry.log_id.index, None),
            });
        Ok(entries.collect())
    }
}
