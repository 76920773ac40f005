//! Deletes that concern rows of their own transaction. These rows disappear at the commit.
//!
//! Finding them takes a comparison of each row. So it happens before the decision is applied, outside of the lock on
//! the replicas:
//!
//! ```text
//! locked: own_deletes --> unlocked: apply --> locked: keep_remaining, own_deletes again --none left--> decide
//! ```

use std::{collections::BTreeMap, sync::Arc};

use arrow::array::RecordBatch;
use hypertide_proto::{
    decision::{Decision, Fate},
    ids::{ChunkId, Csn, TxnId},
};

use super::{Replicas, Rows};
use crate::{
    Error, Tombstone,
    tombstone::{DeleteLog, Deletes},
};

/// Number and size of the parts up to which a decision takes about as long as waking a blocking thread.
const QUICK_PARTS_MAX: usize = 64;
const QUICK_BYTES_MAX: usize = 64 << 10;

/// All parts of a transaction in one chunk, where a delete follows rows.
#[derive(Debug)]
pub(crate) struct OwnDeletes {
    chunk: ChunkId,
    /// In order of their numbers.
    parts: Vec<Arc<Rows>>,
    /// The reason why the deletes could not be applied.
    error: Option<Error>,
}

impl OwnDeletes {
    /// Removes the deleted rows.
    pub(crate) fn apply(self) -> Self {
        match without_own(self.parts.clone()) {
            Ok(parts) => Self { parts, ..self },
            Err(error) => Self { error: Some(error), ..self },
        }
    }
}

impl Replicas {
    /// Returns true if the tombstones of a transaction can make its decision slow.
    pub(crate) fn is_slow_to_decide(&self, txn: TxnId) -> bool {
        let Some(pending) = self.pending.get(&txn) else { return false };
        let is_large = pending.parts.len() > QUICK_PARTS_MAX
            || self.pending_bytes(txn) > QUICK_BYTES_MAX
            || pending.parts.values().any(|rows| rows.spilled.is_some());
        is_large && pending.parts.values().any(|rows| rows.tombstone.is_some())
    }

    /// Returns the pending parts of committed transactions whose own deletes are not applied to them yet.
    pub(crate) fn own_deletes(&self, decisions: &[Decision]) -> Vec<OwnDeletes> {
        let committed = |decision: &&Decision| matches!(decision.fate, Fate::Committed { .. });
        let pending = decisions.iter().filter(committed);
        let pending = pending.filter_map(|decision| self.pending.get(&decision.txn));
        let mut found = Vec::new();
        for pending in pending.filter(|pending| pending.parts.values().any(deletes)) {
            let mut chunks: BTreeMap<ChunkId, Vec<Arc<Rows>>> = BTreeMap::new();
            for ((chunk, _), rows) in &pending.parts {
                chunks.entry(*chunk).or_default().push(Arc::clone(rows));
            }
            chunks.retain(|chunk, parts| {
                pending.own_applied.get(chunk) != Some(&parts.len()) && deletes_own(parts)
            });
            let own = chunks.into_iter();
            found.extend(own.map(|(chunk, parts)| OwnDeletes { chunk, parts, error: None }));
        }
        found
    }

    /// Replaces pending parts by what their transaction's own deletes have left of them.
    pub(crate) fn keep_remaining(&mut self, applied: Vec<OwnDeletes>) {
        for OwnDeletes { chunk, parts, error } in applied {
            let txn = parts.first().expect("a delete and rows are among them").key.txn;
            if let Some(error) = error {
                let what = format!(
                    "cannot apply the deletes of transaction {txn} to its own rows: {error}"
                );
                self.mark_damaged(chunk, &what);
            }
            // Parts may have been dropped meanwhile, with the chunk or because a copy of it has them.
            let Some(pending) = self.pending.get_mut(&txn) else { continue };
            pending.own_applied.insert(chunk, parts.len());
            for rows in parts {
                if let Some(part) = pending.parts.get_mut(&(chunk, rows.key.number)) {
                    *part = rows;
                }
            }
        }
    }
}

fn deletes(rows: &Arc<Rows>) -> bool {
    rows.tombstone.as_ref().is_some_and(Tombstone::takes_rows)
}

/// Returns true if a delete follows rows.
fn deletes_own(parts: &[Arc<Rows>]) -> bool {
    parts.iter().skip_while(|rows| !rows.has_rows()).any(deletes)
}

/// Returns the parts of one transaction in order, without the rows that its own later deletes remove.
pub(super) fn without_own(mut parts: Vec<Arc<Rows>>) -> Result<Vec<Arc<Rows>>, Error> {
    let log = Arc::new(DeleteLog::default());
    let later = Deletes::at(Csn(0), [Arc::clone(&log)]);
    let before_rows = parts.iter().take_while(|rows| !rows.has_rows()).count();
    for rows in parts.iter_mut().skip(before_rows).rev() {
        if let Some(tombstone) = &rows.tombstone {
            log.add_pending(tombstone)?;
        } else if let Some(spilled) = &rows.spilled {
            if let Some(left) = spilled.without(&later)? {
                *rows = rows.with_spilled(left);
            }
        } else if !later.is_empty() {
            // Every snapshot has commit 0, as a transaction always sees its own rows.
            let batches = later.leave(rows.batches.clone(), Csn(0))?;
            if batches.iter().map(RecordBatch::num_rows).sum::<usize>() as u64 != rows.count() {
                *rows = rows.with_batches(batches);
            }
        }
    }
    Ok(parts)
}
