//! Undone parts: the rollback of a statement or to a savepoint, within a pending transaction.
//!
//! ```text
//! number   0      1      2        3             4
//! part     rows   rows   delete   undo from 1   rows
//!                 \-- void --/
//! ```
//!
//! - An undo is a part like any other: it is journaled, it counts in the hash of the commit, and every replica must have it.
//! - Numbers are never used again, and ranges nest. So the result does not depend on the order of arrival, nor on whether
//!   a void part arrives at all.
//! - No void part is pending. The undo that covers a number is therefore the next pending part after it.

use super::{Replicas, Rows};
use crate::{TombstoneRole, tables::PartKey};

impl Rows {
    /// Returns the number of the first part that this one undoes; `None` if it is no undo.
    pub(crate) fn undone_from(&self) -> Option<u32> {
        match self.tombstone.as_ref()?.role {
            TombstoneRole::Undo { from } => Some(from),
            TombstoneRole::Change | TombstoneRole::NoKeyChange | TombstoneRole::Lock(_) => None,
        }
    }

    /// Counts the numbers that the part stands for: its own, and those that it undoes.
    pub(crate) fn covered_numbers(&self) -> usize {
        1 + self.undone_from().map_or(0, |from| (self.key.number - from) as usize)
    }
}

impl Replicas {
    /// Returns true if a pending undo covers this part.
    pub(crate) fn is_void(&self, key: PartKey) -> bool {
        let PartKey { txn, chunk, number } = key;
        let Some(pending) = self.pending.get(&txn) else { return false };
        let next = pending.parts.range((chunk, number)..=(chunk, u32::MAX)).next();
        next.and_then(|(_, rows)| Some(rows.undone_from()?..rows.key.number))
            .is_some_and(|void| void.contains(&number))
    }

    /// Drops the pending parts that a new part undoes, and returns their keys.
    pub(super) fn drop_undone(&mut self, undo: &Rows) -> Vec<PartKey> {
        let PartKey { txn, chunk, number } = undo.key;
        let Some(from) = undo.undone_from() else { return Vec::new() };
        let Some(pending) = self.pending.get_mut(&txn) else { return Vec::new() };
        pending.own_views.forget_from(chunk, from);
        pending.remove_parts((chunk, from)..(chunk, number))
    }
}
