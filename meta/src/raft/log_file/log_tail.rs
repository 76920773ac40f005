//! `raft.tail`: the latest entries of the log, which `raft.redb` does not have yet.
//!
//! A record of the [tail file](hypertide_proto::tail_file) is one append, with little-endian numbers:
//!
//! ```text
//! first index u64 | length u32, commit position or nothing | for each entry: length u32, framed entry
//! ```

use std::{collections::BTreeMap, io};

use hypertide_proto::tail_file::{FILE_BYTES, TailCursor, blank_pages, read_records};
use redb::StorageBackend;

use crate::raft::files::damaged;

/// The open file.
pub(super) struct LogTail {
    file: Box<dyn StorageBackend>,
    pub(super) cursor: TailCursor,
}

/// The part of the log that `raft.redb` lacks.
#[derive(Clone, Default)]
pub(super) struct RecentLog {
    /// Framed entries by index. They follow those of `raft.redb` without a gap.
    pub(super) entries: BTreeMap<u64, Vec<u8>>,
    /// The serialised commit position. It reaches the disk with the next write.
    pub(super) committed: Option<Vec<u8>>,
}

impl LogTail {
    /// Makes a file an empty tail, durably.
    pub(super) fn create(file: Box<dyn StorageBackend>) -> io::Result<Self> {
        file.set_len(FILE_BYTES as u64)?;
        blank_pages().try_for_each(|(offset, page)| file.write(offset, &page))?;
        file.sync_data()?;
        Ok(Self { file, cursor: TailCursor::exhausted(0) })
    }

    /// Reads the records of a generation.
    pub(super) fn recover(
        file: Box<dyn StorageBackend>,
        generation: u64,
    ) -> io::Result<(Self, RecentLog)> {
        // A process that was killed may have left its last record in the page cache.
        file.sync_data()?;
        let mut bytes = vec![0; file.len()?.min(FILE_BYTES as u64) as usize];
        file.read(0, &mut bytes)?;
        let records = read_records(&bytes, generation)
            .map_err(|damage| damaged(format_args!("raft.tail ({damage})")))?;
        let mut recent = RecentLog::default();
        for record in records {
            recent.replay(&record).ok_or_else(|| damaged("a record of raft.tail"))?;
        }
        Ok((Self { file, cursor: TailCursor::exhausted(generation) }, recent))
    }

    /// Writes entries durably. Returns false, and writes nothing, if they do not fit.
    pub(super) fn append(
        &mut self,
        first: u64,
        values: &[Vec<u8>],
        committed: Option<&[u8]>,
    ) -> io::Result<bool> {
        let mut record = first.to_le_bytes().to_vec();
        for piece in [committed.unwrap_or(&[])].into_iter().chain(values.iter().map(Vec::as_slice))
        {
            record.extend(u32::try_from(piece.len()).map_err(io::Error::other)?.to_le_bytes());
            record.extend_from_slice(piece);
        }
        let Some((offset, pages)) = self.cursor.place_record(&record) else { return Ok(false) };
        self.file.write(offset, &pages)?;
        self.file.sync_data()?;
        Ok(true)
    }
}

impl RecentLog {
    /// Adds the content of a record; `None` if it is malformed.
    fn replay(&mut self, record: &[u8]) -> Option<()> {
        let (first, mut rest) = record.split_first_chunk()?;
        let committed = take_piece(&mut rest)?;
        self.committed = (!committed.is_empty()).then_some(committed);
        let mut indexes = u64::from_le_bytes(*first)..;
        while !rest.is_empty() {
            self.entries.insert(indexes.next()?, take_piece(&mut rest)?);
        }
        Some(())
    }
}

fn take_piece(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (piece, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some(piece.to_vec())
}
