//! The copy of the catalog's definitions that data nodes store. It is rebuilt only when the definitions change.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::wire::{self, meta::HeartbeatRequest};
use xxhash_rust::xxh3::xxh3_64;

use crate::{catalog::Catalog, node::Image};

/// Size of the piece that one reply to a heartbeat carries, in bytes. It bounds the traffic of the leader to each data node,
/// and arrives within the time limit of a heartbeat even while all nodes need a new copy.
const PIECE_BYTES: usize = 256 << 10;
/// Time that the transfer of one piece is given: that of two heartbeats.
const PIECE_TIME: Duration = Duration::from_secs(1);

/// Serialised definitions at a log index.
#[derive(Clone, Debug)]
pub(crate) struct Definitions {
    index: u64,
    body: Bytes,
    hash: u64,
}

impl Definitions {
    fn of(image: &Image) -> Self {
        let body = Bytes::from(image.catalog.definitions());
        Self { index: image.applied, hash: xxh3_64(&body), body }
    }

    /// Returns the time in which a data node receives them; zero if one reply carries them.
    fn transfer_time(&self) -> Duration {
        match self.body.len().div_ceil(PIECE_BYTES) {
            ..=1 => Duration::ZERO,
            pieces => PIECE_TIME.saturating_mul(u32::try_from(pieces).unwrap_or(u32::MAX)),
        }
    }

    /// Returns the piece that a data node needs next; `None` if it stores these definitions.
    pub(crate) fn next_piece(&self, held: HeldDefinitions) -> Option<wire::meta::Definitions> {
        let Self { index, body, hash } = self;
        let received = usize::try_from(held.incoming_bytes).ok();
        let start = received.filter(|bytes| held.incoming_hash == *hash && *bytes < body.len());
        let start = start.unwrap_or(0);
        let end = body.len().min(start + PIECE_BYTES);
        (held.saved_hash != *hash).then(|| wire::meta::Definitions {
            index: *index,
            body: body.slice(start..end),
            hash: *hash,
            offset: start as u64,
            has_more: end < body.len(),
        })
    }
}

/// The definitions that a data node has, according to its heartbeat.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeldDefinitions {
    saved_hash: u64,
    incoming_hash: u64,
    incoming_bytes: u64,
}

impl HeldDefinitions {
    pub(crate) const fn of(heartbeat: &HeartbeatRequest) -> Self {
        let HeartbeatRequest { definitions_hash, incoming_hash, incoming_bytes, .. } = *heartbeat;
        Self { saved_hash: definitions_hash, incoming_hash, incoming_bytes }
    }
}

/// Cache of the definitions that data nodes receive.
#[derive(Debug, Default)]
pub(crate) struct DefinitionsCache(Mutex<Option<CachedDefinitions>>);

#[derive(Debug)]
struct CachedDefinitions {
    definitions: Definitions,
    /// A catalog that has them.
    catalog: Catalog,
    /// Time before which they are not replaced.
    kept_until: Instant,
}

impl DefinitionsCache {
    /// Returns the definitions of an image, or older ones whose transfer may still be running at `now`. If each change began
    /// a new transfer, none would end while tables are created often.
    pub(crate) fn of(&self, image: &Image, now: Instant) -> Definitions {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match cache.as_mut() {
            Some(cached) if cached.catalog.has_definitions_of(&image.catalog) => {
                (cached.definitions.index, cached.catalog) = (image.applied, image.catalog.clone());
                cached.definitions.clone()
            }
            Some(cached) if now < cached.kept_until => cached.definitions.clone(),
            _ => {
                let definitions = Definitions::of(image);
                *cache = Some(CachedDefinitions {
                    definitions: definitions.clone(),
                    catalog: image.catalog.clone(),
                    kept_until: now + definitions.transfer_time(),
                });
                definitions
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_in_several_pieces_are_not_replaced_during_their_transfer() {
        let (start, mut changed) = (Instant::now(), Catalog::default());
        changed.counters.table.0 += 1;
        let image = Image { applied: 9, catalog: changed };
        let index_after = |bytes: usize, elapsed| {
            let definitions = Definitions { index: 1, body: vec![0; bytes].into(), hash: 7 };
            let kept_until = start + definitions.transfer_time();
            let cached = CachedDefinitions { definitions, catalog: Catalog::default(), kept_until };
            DefinitionsCache(Mutex::new(Some(cached))).of(&image, start + elapsed).index
        };
        assert_eq!(index_after(PIECE_BYTES, Duration::ZERO), 9);
        assert_eq!(index_after(3 * PIECE_BYTES, 2 * PIECE_TIME), 1);
        assert_eq!(index_after(3 * PIECE_BYTES, 3 * PIECE_TIME), 9);
    }

    #[test]
    fn large_definitions_go_on_where_the_data_node_is() {
        let definitions = Definitions { index: 1, body: vec![0; PIECE_BYTES + 5].into(), hash: 7 };
        let next = |saved_hash, incoming_hash, incoming_bytes: usize| {
            let incoming_bytes = incoming_bytes as u64;
            let piece = definitions.next_piece(HeldDefinitions {
                saved_hash,
                incoming_hash,
                incoming_bytes,
            });
            piece.map(|piece| (piece.offset as usize, piece.body.len(), piece.has_more))
        };
        let first = Some((0, PIECE_BYTES, true));
        assert_eq!(next(0, 0, 0), first);
        assert_eq!(next(0, 7, PIECE_BYTES), Some((PIECE_BYTES, 5, false)));
        assert_eq!(next(0, 6, PIECE_BYTES), first, "it has the start of older ones");
        assert_eq!(next(0, 7, usize::MAX), first);
        assert_eq!(next(7, 0, 0), None);
    }
}
