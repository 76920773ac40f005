//! The parts of a replica that one scan reads beside the segments.

use std::sync::Arc;

use hypertide_proto::ids::{ChunkId, Csn};

use super::{OwnViews, Presence, Replicas, Rows, Stored, own_view::OwnView};
use crate::{OwnParts, tombstone::DeleteLog};

/// The in-memory rows and deletes that a scan sees.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// Rows with the commit that wrote them; rows of the reader's own pending transaction have the greatest number.
    pub(crate) recent: Vec<(Csn, Arc<Rows>)>,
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

impl Replicas {
    /// Returns the rows that a scan sees: those committed up to `snapshot`, and the pending ones in `own`.
    pub(crate) fn view(&self, chunk: ChunkId, snapshot: Csn, own: Option<OwnParts>) -> View {
        let Some(replica) = self.chunks.get(&chunk) else {
            let lacks_own = own.is_some_and(|own| own.known() > 0);
            return View { lacks_own, ..View::default() };
        };
        let committed = replica.commits.range(..=snapshot);
        let committed =
            committed.flat_map(|(csn, commit)| commit.parts.iter().map(move |rows| (*csn, rows)));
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
        View { recent: all, deletes, stored, presence, held, lacks_own, own_views }
    }
}
