//! The pending parts of a transaction as its own scans see them, kept from one statement to the next.
//!
//! A transaction of many small statements has a part or two for each. A scan adds only the new parts to the view, and
//! reads the rows of the earlier ones in few batches.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::compute::concat_batches;
use hypertide_proto::ids::ChunkId;

use super::{Rows, own_deletes::without_own};
use crate::{Error, batch::bytes_of, tombstone::DeleteLog};

/// Maximum number of rows, and of bytes, in a batch that joins small parts.
const JOINED_ROWS_MAX: usize = 1024;
const JOINED_BYTES_MAX: usize = 256 << 10;

/// The latest view of each chunk that a transaction has written to and read. Clones share the views.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnViews(Arc<Mutex<BTreeMap<ChunkId, OwnView>>>);

/// The effect of the first parts of a transaction on one chunk.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnView {
    /// `None` without parts.
    chunk: Option<ChunkId>,
    /// Number of the part behind them.
    pub(super) next_number: u32,
    /// Their rows, without those that later ones among them delete.
    pub(crate) rows: Vec<Arc<Rows>>,
    /// Their deletes, for committed rows.
    pub(crate) deletes: Arc<DeleteLog>,
}

impl OwnViews {
    /// Takes the view of a chunk if the number of its last part `is_usable`; otherwise returns an empty one.
    pub(super) fn take_if(&self, chunk: ChunkId, is_usable: impl Fn(u32) -> bool) -> OwnView {
        let view = self.lock().remove(&chunk);
        view.filter(|view| is_usable(view.next_number - 1)).unwrap_or_default()
    }

    /// Adds the following parts to a view that was taken, and keeps the result unless a part is missing.
    pub(crate) fn extend(&self, view: OwnView, parts: &[Arc<Rows>]) -> Result<OwnView, Error> {
        let covered = view.next_number as usize
            + parts.iter().map(|rows| rows.covered_numbers()).sum::<usize>();
        let view = view.extended(parts)?;
        if let Some(chunk) = view.chunk.filter(|_| covered == view.next_number as usize) {
            self.lock().insert(chunk, view.clone());
        }
        Ok(view)
    }

    /// Frees the view of a chunk if it has a part with this number or a later one.
    pub(super) fn forget_from(&self, chunk: ChunkId, number: u32) {
        self.lock().retain(|other, view| *other != chunk || view.next_number <= number);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ChunkId, OwnView>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OwnView {
    fn extended(mut self, new: &[Arc<Rows>]) -> Result<Self, Error> {
        let Some(last) = new.last().map(|rows| rows.key) else { return Ok(self) };
        let tombstones = new.iter().filter_map(|rows| rows.tombstone.as_ref());
        for tombstone in tombstones.filter(|tombstone| tombstone.takes_rows()) {
            if Arc::strong_count(&self.deletes) > 1 {
                // The scan of an earlier statement is still open, and must not see this delete.
                self.deletes = Arc::new(self.deletes.copy());
            }
            self.deletes.add_pending(tombstone)?;
        }
        self.rows.extend_from_slice(new);
        let mut rows: Vec<Arc<Rows>> = Vec::new();
        for mut part in without_own(self.rows)?.into_iter().filter(|part| part.count() > 0) {
            if let Some(joined) = rows.last().and_then(|last| join_small(last, &part)) {
                rows.pop();
                part = joined;
            }
            rows.push(part);
        }
        Ok(Self {
            chunk: Some(last.chunk),
            next_number: last.number + 1,
            rows,
            deletes: self.deletes,
        })
    }
}

/// Returns the rows of two parts as one batch; `None` if they are too large for that, or have different columns.
fn join_small(first: &Rows, second: &Rows) -> Option<Arc<Rows>> {
    let ([one], [other]) = (first.batches.as_slice(), second.batches.as_slice()) else {
        return None;
    };
    let fits = one.num_rows() + other.num_rows() <= JOINED_ROWS_MAX
        && bytes_of(one) + bytes_of(other) <= JOINED_BYTES_MAX
        && one.schema_ref() == other.schema_ref();
    // Two dictionaries may have too many entries for one; the parts then stay apart.
    let joined = fits.then(|| concat_batches(one.schema_ref(), [one, other]))?.ok()?;
    Some(first.with_batches(vec![joined]))
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ArrayRef, AsArray, Int64Array, RecordBatch},
        datatypes::Int64Type,
    };
    use hypertide_proto::ids::{AccessId, Boot, Csn, Epoch, TxnId};

    use super::*;
    use crate::{Listed, Tombstone, store::memory::Memory, tables::PartKey};

    /// Appends the two parts of an UPDATE of the row with this id.
    fn update(parts: &mut Vec<Arc<Rows>>, id: i64) {
        let ids: ArrayRef = Arc::new(Int64Array::from(vec![id]));
        let row = RecordBatch::try_from_iter([("id", ids)]).unwrap();
        let listed = Some(Listed::of(&row).unwrap());
        let delete = Tombstone { listed, ..Tombstone::reserving(Csn(1), None) };
        for (batches, tombstone) in [(Vec::new(), Some(delete)), (vec![row], None)] {
            let txn = TxnId { access: AccessId(1), boot: Boot(1), seq: 1 };
            let key = PartKey { txn, chunk: ChunkId(1), number: parts.len() as u32 };
            let charge = Arc::new(Memory::new(1).take(0));
            parts.push(Arc::new(Rows {
                key,
                epoch: Epoch(1),
                hash: 0,
                batches,
                tombstone,
                journal_bytes: 0,
                charge,
                spilled: None,
                index: Default::default(),
            }));
        }
    }

    fn view_of(views: &OwnViews, parts: &[Arc<Rows>]) -> OwnView {
        let earlier = views.take_if(ChunkId(1), |last| (last as usize) < parts.len());
        let later = &parts[earlier.next_number as usize..];
        views.extend(earlier, later).unwrap()
    }

    fn batches(view: &OwnView) -> Vec<Vec<i64>> {
        let batches = view.rows.iter().flat_map(|rows| &rows.batches);
        batches.map(|batch| batch.column(0).as_primitive::<Int64Type>().values().to_vec()).collect()
    }

    #[test]
    fn many_updates_extend_one_log_and_one_batch() {
        let views = OwnViews::default();
        let mut parts = Vec::new();
        let mut logs = Vec::new();
        for round in 0..200 {
            update(&mut parts, round % 50);
            logs.push(Arc::downgrade(&view_of(&views, &parts).deletes));
        }
        assert!(logs.iter().all(|log| log.upgrade().is_some_and(|log| log.cost(..) == 200)));
        assert_eq!(batches(&view_of(&views, &parts)), [Vec::from_iter(0..50)]);
    }

    #[test]
    fn an_earlier_statement_does_not_see_later_parts() {
        let views = OwnViews::default();
        let mut parts = Vec::new();
        update(&mut parts, 1);
        let open = view_of(&views, &parts);
        update(&mut parts, 2);
        update(&mut parts, 1);
        assert_eq!(batches(&view_of(&views, &parts)), [[2, 1]]);
        for earlier in [open, view_of(&views, &parts[..2])] {
            assert_eq!((batches(&earlier), earlier.deletes.cost(..)), (vec![vec![1]], 1));
        }
    }
}
