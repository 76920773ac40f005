//! The parts of a replica that one scan reads beside the segments.

use std::sync::Arc;

use hypertide_proto::ids::{ChunkId, Csn};

use super::{OwnViews, Presence, Replicas, Rows, Stored, own_view::OwnView};
use crate::{
    Error, OwnParts,
    scan::Recent,
    tombstone::{DeleteLog, Deletes},
};

/// The in-memory rows and deletes that a scan sees.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// Rows with the commit that wrote them; rows of the reader's own pending transaction have the greatest number.
    pub(crate) recent: Vec<(Csn, Arc<Rows>)>,
    /// The commits in memory that delete rows, each with these parts.
    pub(crate) deleting: Vec<(Csn, Arc<[Arc<Rows>]>)>,
    /// Deletes of commits in memory, as far as earlier scans saw them.
    pub(crate) deletes: Arc<DeleteLog>,
    pub(crate) stored: Stored,
    pub(crate) presence: Presence,
    /// The last commit up to which the replica has every commit of the chunk.
    pub(crate) held: Csn,
    /// True if some of the requested pending rows are not here.
    pub(crate) lacks_own: bool,
    /// The views of the reader's transaction, and the one of its parts before those in `recent`.
    pub(crate) own_views: Option<(OwnViews, OwnView)>,
}

impl View {
    /// Returns the rows in memory that a scan sees, and all deletes that it sees: committed ones, and those of its own
    /// transaction. `stored` are the deletes of the chunk's file.
    pub(crate) fn into_visible(
        self,
        stored: Option<Arc<DeleteLog>>,
        snapshot: Csn,
    ) -> Result<Recent, Error> {
        let Self { mut recent, deleting, deletes, own_views, .. } = self;
        let own = recent.split_off(recent.partition_point(|(csn, _)| *csn < Csn(u64::MAX)));
        let own: Vec<Arc<Rows>> = own.into_iter().map(|(_, rows)| rows).collect();
        deletes.add_missing(
            deleting
                .iter()
                .map(|(csn, parts)| (*csn, parts.iter().flat_map(|rows| &rows.tombstone))),
        );
        let mut deletes = Deletes::at(snapshot, stored.into_iter().chain([deletes]));
        if let Some((views, earlier)) = own_views {
            let own = views.extend(earlier, &own)?;
            deletes = deletes.with_own(own.deletes);
            recent.extend(own.rows.into_iter().map(|rows| (Csn(u64::MAX), rows)));
        }
        Ok((recent, deletes))
    }
}

impl Replicas {
    /// Returns the rows that a scan sees: those committed up to `snapshot`, and the pending ones in `own`.
    pub(crate) fn view(&self, chunk: ChunkId, snapshot: Csn, own: Option<OwnParts>) -> View {
        let Some(replica) = self.chunks.get(&chunk) else {
            let lacks_own = own.is_some_and(|own| own.known() > 0);
            return View { lacks_own, ..View::default() };
        };
        let commits = replica.commits.range(..=snapshot);
        let deleting = commits.clone().filter(|(_, commit)| !commit.deleting_parts.is_empty());
        let deleting =
            deleting.map(|(csn, commit)| (*csn, Arc::clone(&commit.deleting_parts))).collect();
        let committed =
            commits.flat_map(|(csn, commit)| commit.row_parts.iter().map(move |rows| (*csn, rows)));
        let known = own.map_or(0, |own| own.known());
        let own = own.and_then(|own| Some((own.parts, self.pending.get(&own.txn)?)));
        let mut earlier = OwnView::default();
        let own_views = own.map(|(_, pending)| pending.own_views.clone());
        let mut later = Vec::new();
        if let Some((parts, pending)) = own {
            // An undo of any part of a view also covers its last one.
            let is_pending = |last| last < parts && pending.parts.contains_key(&(chunk, last));
            earlier = pending.own_views.take_if(chunk, is_pending);
            let new = pending.parts.range((chunk, earlier.next_number)..(chunk, parts));
            later.extend(new.map(|(_, rows)| (Csn(u64::MAX), rows)));
        }
        let covered = later.iter().map(|(_, rows)| rows.covered_numbers()).sum::<usize>();
        let lacks_own = earlier.next_number as usize + covered < known;
        let own_views = own_views.map(|views| (views, earlier));
        let all = committed.chain(later);
        let all: Vec<(Csn, Arc<Rows>)> = all.map(|(csn, rows)| (csn, Arc::clone(rows))).collect();
        let deletes = Arc::clone(&replica.deletes);
        let (stored, presence, held) = (replica.stored, replica.presence(), replica.held());
        View { recent: all, deleting, deletes, stored, presence, held, lacks_own, own_views }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use hypertide_proto::{
        decision::{ChunkLink, Decision, Fate},
        ids::{Epoch, TableId, TxnId},
    };

    use super::*;
    use crate::{ChunkSpec, Listed, Tombstone, tables::PartKey};

    const CHUNK: ChunkId = ChunkId(1);

    /// Returns a replica with one commit, which has a part for each of so many deletes, new keys and rows.
    fn after_block(deletes: usize, new_keys: usize, rows: usize) -> Replicas {
        let (mut replicas, txn, now) = (Replicas::default(), TxnId::default(), Instant::now());
        let row = |id: usize| {
            let ids: ArrayRef = Arc::new(Int64Array::from(vec![id as i64]));
            RecordBatch::try_from_iter([("id", ids)]).unwrap()
        };
        let reserving = |id: usize| Tombstone::reserving(Csn(0), Some(vec![id as u64]));
        let delete =
            |id| Tombstone { listed: Some(Listed::of(&row(id)).unwrap()), ..reserving(id) };
        let tombstones = (0..deletes).map(delete).chain((deletes..).take(new_keys).map(reserving));
        let parts = tombstones.map(|own| (Vec::new(), Some(own)));
        for ((batches, tombstone), number) in
            parts.chain((0..rows).map(|id| (vec![row(id)], None))).zip(0..)
        {
            let spec = ChunkSpec {
                chunk: CHUNK,
                table: TableId(1),
                time_column: None,
                order_columns: Vec::new(),
                origin: Vec::new(),
            };
            let part = Rows {
                key: PartKey { txn, chunk: CHUNK, number },
                epoch: Epoch(0),
                hash: 0,
                batches,
                tombstone,
                journal_bytes: 0,
                charge: Arc::default(),
                spilled: None,
                index: Default::default(),
            };
            replicas.prepare(spec, Arc::new(part), now);
        }
        let links = vec![ChunkLink { chunk: CHUNK, prev: Csn(0) }];
        replicas.decide(&Decision { txn, fate: Fate::Committed { csn: Csn(1), links } }, true, now);
        replicas
    }

    #[test]
    fn a_scan_visits_only_the_parts_with_rows_and_gets_each_delete_once() {
        let replicas = after_block(300, 300, 2);
        for _ in 0..2 {
            let view = replicas.view(CHUNK, Csn(1), None);
            let log = Arc::clone(&view.deletes);
            assert_eq!(view.into_visible(None, Csn(1)).unwrap().0.len(), 2);
            assert_eq!(log.cost(..), 300);
        }
    }

    #[test]
    fn a_commit_with_very_many_parts_of_rows_is_flushed_at_once() {
        let due = |replicas: Replicas| replicas.due(usize::MAX, Duration::MAX, Instant::now());
        assert_eq!(due(after_block(0, 2000, 1024)), []);
        assert_eq!(due(after_block(0, 0, 1025)), [CHUNK]);
    }
}
