//! Writes the groups of the journal: small ones to `journal.tail`, the others to `journal.redb`.
//!
//! Every transaction of `journal.redb` takes in the changes of the tail and raises its generation. If redb falls back to an
//! earlier transaction because the last one is corrupt, later records of the tail reveal it.

use std::{path::PathBuf, sync::Arc};

use redb::WriteTransaction;

use super::{
    Change,
    journal_tail::{JournalTail, encode_record},
};
use crate::{
    store::{
        disk::{Disk, is_scarcity},
        held::Held,
    },
    tables,
};

/// The files of a journal.
pub(super) struct JournalFiles {
    pub(super) database: Held,
    pub(super) tail: Option<JournalTail>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
}

impl JournalFiles {
    /// Writes a group durably. `allows_tail` is false while an older program may have to read the directory.
    pub(super) fn write(
        &mut self,
        changes: Vec<Change>,
        allows_tail: bool,
    ) -> Result<(), redb::Error> {
        #[cfg(feature = "bug_skip_journal_fsync")]
        if hypertide_proto::planted::shown("bug_skip_journal_fsync") {
            let mut txn = self.begin_with(&changes)?;
            txn.set_durability(redb::Durability::None)?;
            return Ok(txn.commit()?);
        }
        if allows_tail && let Some(record) = encode_record(&changes) {
            match &mut self.tail {
                Some(tail) => {
                    if tail.append(&record)? {
                        tail.changes.extend(changes);
                        return Ok(());
                    }
                }
                None => match JournalTail::create(self.disk.as_ref(), &self.dir) {
                    // The next small group tries again.
                    Err(error) if is_scarcity(&error) => {}
                    created => self.tail = Some(created?),
                },
            }
        }
        let mut txn = self.begin_with(&changes)?;
        if let Some(tail) = &mut self.tail {
            // A fall back to a transaction without a generation would ignore the tail. Two phases make it an error.
            txn.set_two_phase_commit(tail.cursor.generation() == 0);
            tail.cursor = tail.cursor.next_generation();
            tail.changes.clear();
            let generation = tables::pack(&tail.cursor.generation());
            tables::put(&mut txn.open_table(tables::IDENTITY)?, tables::TAIL_KEY, &[&generation])?;
        }
        Ok(txn.commit()?)
    }

    /// Makes `journal.redb` complete without the tail.
    pub(super) fn detach_tail(&mut self) -> Result<(), redb::Error> {
        if self.tail.is_some() {
            let mut txn = self.begin_with(&[])?;
            txn.set_two_phase_commit(true);
            txn.open_table(tables::IDENTITY)?.remove(tables::TAIL_KEY)?;
            txn.commit()?;
            self.tail = None;
        }
        Ok(())
    }

    /// Begins a transaction with the changes of the tail, followed by these.
    fn begin_with(&self, changes: &[Change]) -> Result<WriteTransaction, redb::Error> {
        let txn = self.database.begin_write()?;
        put_changes(&txn, self.tail.iter().flat_map(|tail| &tail.changes).chain(changes))?;
        Ok(txn)
    }
}

fn put_changes<'a>(
    txn: &WriteTransaction,
    changes: impl Iterator<Item = &'a Change>,
) -> Result<(), redb::Error> {
    let mut parts = txn.open_table(tables::PARTS)?;
    let mut decisions = txn.open_table(tables::DECISIONS)?;
    for change in changes {
        match change {
            Change::PutPart(key, header, payload) => {
                let header = tables::pack(header);
                let length = u32::try_from(header.len()).map_err(std::io::Error::other)?;
                let pieces = [&length.to_be_bytes(), header.as_slice(), payload];
                tables::put(&mut parts, &key.to_bytes(), &pieces)?;
            }
            Change::RemovePart(key) => drop(parts.remove(key.to_bytes().as_slice())?),
            Change::PutDecision(txn, row) => {
                tables::put(&mut decisions, &tables::txn_bytes(*txn), &[&tables::pack(row)])?;
            }
            Change::RemoveDecision(txn) => {
                drop(decisions.remove(tables::txn_bytes(*txn).as_slice())?);
            }
        }
    }
    Ok(())
}
