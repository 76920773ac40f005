//! The acknowledgements of one transaction that a crash of a data node can still undo.
//!
//! ```text
//! coordinator   part, deferred    part, deferred    sync               commit record
//! data node     ok, boot 7        ok, boot 7        fsync; ok, boot 7
//! ```
//!
//! - A journal keeps its order, so a sync covers all parts that its node has acknowledged in the same boot.
//! - It may have overtaken a part that was acknowledged after it was sent.
//! - A reply from another boot voids the acknowledgements of its disk, unless all of them are synced.

use std::collections::BTreeMap;

use crate::ids::Rid;

/// The disks that have acknowledged parts without a sync.
#[derive(Clone, Debug, Default)]
pub struct UnsyncedDisks {
    disks: BTreeMap<Rid, UnsyncedAck>,
    /// Number of all such acknowledgements.
    count: u64,
}

/// The latest acknowledgement of a disk.
#[derive(Clone, Copy, Debug)]
struct UnsyncedAck {
    boot: u64,
    /// Its position among all, from 1.
    number: u64,
}

/// The sync that a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncRequest {
    /// The reply need not wait for the disk.
    Deferred,
    /// The reply proves the parts of the request, and this many earlier acknowledgements.
    Covering(u64),
}

impl UnsyncedDisks {
    /// Returns the sync of a request that is sent now.
    #[must_use]
    pub const fn sync_all(&self) -> SyncRequest {
        SyncRequest::Covering(self.count)
    }

    /// Notes the reply to a request. Returns true if the disk may have lost the parts of earlier ones.
    #[must_use]
    pub fn note_reply(&mut self, rid: Rid, request: SyncRequest, boot: u64) -> bool {
        let Some(earlier) = self.disks.remove(&rid) else {
            self.note_deferred(rid, request, boot);
            return false;
        };
        let has_restarted = earlier.boot != boot;
        if !has_restarted
            && matches!(request, SyncRequest::Covering(count) if count < earlier.number)
        {
            self.disks.insert(rid, earlier);
        }
        self.note_deferred(rid, request, boot);
        has_restarted
    }

    fn note_deferred(&mut self, rid: Rid, request: SyncRequest, boot: u64) {
        // A program without boots syncs each part.
        if request == SyncRequest::Deferred && boot != 0 {
            self.count += 1;
            self.disks.insert(rid, UnsyncedAck { boot, number: self.count });
        }
    }

    /// Returns true if a commit record must not name a disk yet.
    #[must_use]
    pub fn contains(&self, rid: Rid) -> bool {
        self.disks.contains_key(&rid)
    }
}
