//! `journal.tail`: the latest small groups of the journal, which `journal.redb` does not have yet.
//!
//! The file counts only while `journal.redb` states its generation: from the first small group until the journal is closed. A
//! record of the [tail file](hypertide_proto::tail_file) holds the changes of one group, each in this form:
//!
//! ```text
//! kind u8 | key | header or decision | payload       each of the three after its length (u32, little-endian)
//! ```

use std::{collections::BTreeMap, io, path::Path};

use bytes::Bytes;
use hypertide_proto::tail_file::{
    FILE_BYTES, RECORD_BYTES_MAX, TailCursor, blank_pages, read_records,
};
use redb::StorageBackend;

use super::{Change, Recovered};
use crate::{
    store::disk::Disk,
    tables::{self, PartKey},
};

pub(super) const TAIL_NAME: &str = "journal.tail";

const PUT_PART: u8 = 0;
const REMOVE_PART: u8 = 1;
const PUT_DECISION: u8 = 2;
const REMOVE_DECISION: u8 = 3;

/// The open file.
#[derive(Debug)]
pub(super) struct JournalTail {
    file: Box<dyn StorageBackend>,
    pub(super) cursor: TailCursor,
    /// The changes of the current generation.
    pub(super) changes: Vec<Change>,
}

impl JournalTail {
    /// Creates an empty file durably, or empties the existing one.
    pub(super) fn create(disk: &dyn Disk, dir: &Path) -> io::Result<Self> {
        let file = disk.open(&dir.join(TAIL_NAME))?;
        disk.sync_dir(dir)?;
        file.set_len(FILE_BYTES as u64)?;
        blank_pages().try_for_each(|(offset, page)| file.write(offset, &page))?;
        file.sync_data()?;
        Ok(Self { file, cursor: TailCursor::exhausted(0), changes: Vec::new() })
    }

    /// Reads the changes of a generation. The inner error describes a file that has lost some.
    pub(super) fn recover(
        disk: &dyn Disk,
        dir: &Path,
        generation: u64,
    ) -> io::Result<Result<Self, String>> {
        let file = disk.open(&dir.join(TAIL_NAME))?;
        // A process that was killed may have left its last record in the page cache.
        file.sync_data()?;
        let mut bytes = vec![0; file.len()?.min(FILE_BYTES as u64) as usize];
        file.read(0, &mut bytes)?;
        let cursor = TailCursor::exhausted(generation);
        Ok(decode_changes(&bytes, generation).map(|changes| Self { file, cursor, changes }))
    }

    /// Writes a record durably. Returns false, and writes nothing, if it does not fit.
    pub(super) fn append(&mut self, record: &[u8]) -> io::Result<bool> {
        let Some((offset, pages)) = self.cursor.place_record(record) else { return Ok(false) };
        self.file.write(offset, &pages)?;
        self.file.sync_data()?;
        Ok(true)
    }

    /// Applies the changes to the content of `journal.redb`.
    pub(super) fn replay(&self, recovered: &mut Recovered) {
        let mut parts: BTreeMap<_, _> =
            recovered.parts.drain(..).map(|part| (part.0, part)).collect();
        let mut decisions: BTreeMap<_, _> = recovered.decisions.drain(..).collect();
        for change in &self.changes {
            if let Change::PutPart(key, ..) | Change::RemovePart(key) = change {
                recovered.damaged.retain(|(damaged, _)| damaged != key);
            }
            match change {
                Change::PutPart(key, header, payload) => {
                    parts.insert(*key, (*key, (**header).clone(), payload.clone()));
                }
                Change::RemovePart(key) => drop(parts.remove(key)),
                Change::PutDecision(txn, row) => drop(decisions.insert(*txn, row.clone())),
                Change::RemoveDecision(txn) => drop(decisions.remove(txn)),
            }
        }
        recovered.parts.extend(parts.into_values());
        recovered.decisions.extend(decisions);
    }
}

/// Returns the record of a group; `None` if the group is too large for one.
pub(super) fn encode_record(changes: &[Change]) -> Option<Vec<u8>> {
    let mut record = Vec::new();
    let mut push = |kind: u8, pieces: [&[u8]; 3]| {
        record.push(kind);
        for piece in pieces {
            if record.len() + size_of::<u32>() + piece.len() > RECORD_BYTES_MAX {
                return None;
            }
            record.extend((piece.len() as u32).to_le_bytes());
            record.extend_from_slice(piece);
        }
        Some(())
    };
    changes.iter().try_for_each(|change| match change {
        Change::PutPart(key, header, payload) => {
            push(PUT_PART, [&key.to_bytes(), &tables::pack(header), payload])
        }
        Change::RemovePart(key) => push(REMOVE_PART, [&key.to_bytes(), &[], &[]]),
        Change::PutDecision(txn, row) => {
            push(PUT_DECISION, [&tables::txn_bytes(*txn), &tables::pack(row), &[]])
        }
        Change::RemoveDecision(txn) => push(REMOVE_DECISION, [&tables::txn_bytes(*txn), &[], &[]]),
    })?;
    Some(record)
}

fn decode_changes(file: &[u8], generation: u64) -> Result<Vec<Change>, String> {
    let mut changes = Vec::new();
    for record in read_records(file, generation).map_err(|damage| damage.to_string())? {
        let mut rest = record.as_slice();
        while !rest.is_empty() {
            changes.push(take_change(&mut rest).ok_or("a record is malformed")?);
        }
    }
    Ok(changes)
}

fn take_change(bytes: &mut &[u8]) -> Option<Change> {
    let kind = *bytes.split_off_first()?;
    let key = take_piece(bytes)?;
    let row = take_piece(bytes)?;
    let payload = Bytes::copy_from_slice(take_piece(bytes)?);
    Some(match kind {
        PUT_PART => {
            Change::PutPart(PartKey::from_bytes(key)?, rmp_serde::from_slice(row).ok()?, payload)
        }
        REMOVE_PART => Change::RemovePart(PartKey::from_bytes(key)?),
        PUT_DECISION => {
            Change::PutDecision(tables::txn_from_bytes(key)?, rmp_serde::from_slice(row).ok()?)
        }
        REMOVE_DECISION => Change::RemoveDecision(tables::txn_from_bytes(key)?),
        _ => return None,
    })
}

fn take_piece<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    bytes.split_off(..u32::from_le_bytes(*length) as usize)
}
