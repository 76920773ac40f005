//! The keys that an access node has found in the parents of foreign keys.
//!
//! An entry says that a key was committed and had no remover at a snapshot. That holds until the catalog marks its class, so
//! inserts and other updates of the parent invalidate nothing.

use std::{
    collections::BTreeSet,
    sync::{PoisonError, RwLock},
};

use hypertide_meta::{
    Image,
    catalog::{Catalog, ForeignKeyId, LockKey, Table, TableLink},
};
use hypertide_proto::ids::Csn;
use hypertide_runtime::Error;
use hypertide_write::references::{DigestMap, DigestSet, KeyValues};

/// Number of entries at which the cache is emptied. They take 8 MiB.
const ENTRIES_MAX: usize = 229_000;

/// The known keys of all parents.
#[derive(Debug, Default)]
pub struct ParentKeyCache(RwLock<CachedKeys>);

#[derive(Debug, Default)]
struct CachedKeys {
    keys: DigestMap<KeySighting>,
    /// Foreign keys whose parent was read whole, each with its [`Table::oldest`].
    preloaded: BTreeSet<(ForeignKeyId, u32)>,
}

#[derive(Clone, Copy, Debug)]
struct KeySighting {
    snapshot: Csn,
    /// [`Table::oldest`] of the parent. A new foreign key raises it; before that, keys may have been removed without marks.
    oldest: u32,
}

impl ParentKeyCache {
    /// Returns the keys that are not known to exist in this catalog.
    pub(super) fn without_known<'a>(
        &self,
        catalog: &Catalog,
        keys: &KeyValues<'a>,
    ) -> Result<KeyValues<'a>, Error> {
        let parent = catalog.table(keys.key.parent).expect("the catalog has the foreign key");
        let removals = catalog.key_removals(parent.id);
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner);
        keys.filter_by(|digest| {
            let seen = cached.keys.get(&digest);
            seen.is_none_or(|seen| {
                seen.oldest != parent.oldest || removals.endangers(digest.short(), seen.snapshot)
            })
        })
    }

    /// Returns true for the first caller, who should read all keys of the parent.
    pub(super) fn begin_preload(&self, link: TableLink<'_>) -> bool {
        let mut cached = self.0.write().unwrap_or_else(PoisonError::into_inner);
        cached.make_room();
        cached.preloaded.insert((link.id(), link.parent.oldest))
    }

    /// Adds committed keys that a query has found at the snapshot of `image`.
    pub(super) fn insert(&self, image: &Image, parent: &Table, found: &DigestSet) {
        let is_safe = |hash| {
            image.catalog.lock_queue(LockKey::ParentKey(parent.id, hash)).key_removers() == 0
        };
        if !is_safe(None) {
            return;
        }
        let sighting = KeySighting { snapshot: image.snapshot(), oldest: parent.oldest };
        let mut cached = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for digest in found.iter().filter(|digest| is_safe(Some(digest.short()))) {
            cached.make_room();
            cached.keys.insert(*digest, sighting);
        }
    }
}

impl CachedKeys {
    fn make_room(&mut self) {
        if self.keys.len() + self.preloaded.len() >= ENTRIES_MAX {
            self.keys.clear();
        }
        // Kept longer, or many small parents would evict each other without end.
        if self.preloaded.len() >= ENTRIES_MAX / 16 {
            self.preloaded.clear();
        }
    }
}
