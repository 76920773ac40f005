//! The chunk store of Hypertide (columnar, compressed, crash-safe) and the data node that serves it.
//!
//! Rows arrive as parts of transactions ([`batch`]), are written to the journal (`journal`) and wait in memory
//! (`chunk`) for the commit or abort that the Raft log decides. Scans (`scan`) see committed rows at once. A flush
//! writes them to segments ([`segment`]) in one redb file per chunk (`store`), and `compact` merges small segments.
//! `node` registers the store with a cluster, sends its heartbeats, serves its requests (`rpc`) and copies replicas
//! from other data nodes (`store/transfer`). [`Remains`] reads a data directory without a running node, to rebuild a
//! lost catalog.
//!
//! - A request is acknowledged only after its data is on disk, and that data survives a crash at any moment.
//! - Every byte that is read back is verified before use. Corruption affects only the chunk that it is found in.
//! - A row is visible at a snapshot if and only if its commit number is at most the snapshot, in memory or in a
//!   segment.
//!
//! This crate knows nothing of SQL, of the catalog, or of the other replicas of a chunk.

pub mod batch;
mod chunk;
mod codec;
mod compact;
mod error;
mod exact;
#[cfg(test)]
mod fuzz;
mod journal;
mod node;
mod parallel;
mod remains;
mod rpc;
#[cfg(test)]
mod samples;
mod scan;
pub mod segment;
mod store;
mod summary;
mod tables;
mod tombstone;

pub use chunk::{
    claims::{ClaimAnswer, ClaimOwner, WantedPlaces},
    part_hash,
};
pub use error::Error;
pub use exact::passing;
pub use hypertide_proto::schema::OLDER_ROWS_KEY;
pub use node::{DataNode, Membership, NodeConfig, TransferStats};
pub use remains::{RemainingReplica, Remains};
pub use scan::{
    Answer, Asked, ColumnAnswer, IndexLookup, Latest, LatestBy, OwnParts, RowTest, RowsSince,
    SampleShares, Scan, ScanRequest, ScanShortcuts, ScanStats, Seen, TextFilter, Top,
    with_wanted_members,
};
pub use store::transfer::LineTip;
pub use store::{
    ChunkReport, ChunkSpec, ChunkState, ChunkStore, Part, StoreConfig,
    cache::{CacheStats, LruCache},
    check::{CheckReport, Fault},
    contain::quiet_contained_panics,
    disk::{Disk, FileDisk},
    indexes::{IndexKey, TupleOrder},
    key_lookup::{FoundRows, KEY_LOOKUP_TIMEOUT, KeyLookup},
    order::{CompressionSpec, OrderBy},
    retries::FailedTask,
    scrub::IntegrityStats,
};
pub use summary::{ChunkSummary, ColumnSummary};
pub use tombstone::{Listed, PlaceScope, TOMBSTONE_BYTES_MAX, Tombstone, TombstoneRole};
