//! All redb tables of a data node: name, key, value, writers and readers.
//!
//! | file | table | key | value | written by | read by |
//! |---|---|---|---|---|---|
//! | `node.redb` | `identity` | `"identity"` | [`Identity`] | opening, registration | opening |
//! | `node.redb` | `identity` | `"horizon"` | [`Csn`]: below it, absent chunks may have been deleted | deletion | opening |
//! | `node.redb` | `identity` | `"definitions"` | log index u64, [`Definitions`] | heartbeats | catalog rebuild |
//! | `node.redb` | `manifest` | chunk | [`Manifest`] | creation, flush, merge, rewrite, drop of a chunk file | opening |
//! | `node.redb` | `removed` | chunk | [`Csn`] of its removal from the catalog | removal, return, deletion | opening |
//! | `journal.redb` | `parts` | transaction, chunk, number | [`PartHeader`], payload | prepare, flush, abort | opening |
//! | `journal.redb` | `decisions` | transaction | [`DecisionRow`] | decide, flush | opening |
//! | `chunks/<id>.redb` | `header` | `"header"` | [`FileHeader`] | creation, flush, merge, rewrite | opening of the file |
//! | `chunks/<id>.redb` | `segments` | segment | segment header with its zone maps | flush, merge | opening of the file |
//! | `chunks/<id>.redb` | `extents` | segment, extent | column blocks | flush, merge | scan |
//! | `chunks/<id>.redb` | `commits` | first commit of the row | [`HistoryRow`] | flush | replica transfer |
//! | `chunks/<id>.redb` | `deletes` | first commit of the row | [`DeleteRun`] | flush, purge | opening of the file |
//! | `chunks/<id>.redb` | `cold` | segment | the place of its extents in the archive | tiering | scan |
//!
//! Keys are big-endian numbers side by side, so that they sort in numeric order. Every value is framed: the xxh3-128
//! hash of key and body (16 bytes, big-endian), then the body. redb verifies no checksums on read; the frame detects
//! corrupt bytes as well as a page that belongs to another key. Small bodies are MessagePack.

use std::{collections::BTreeSet, fmt};

use bytes::Bytes;
use hypertide_proto::{
    decision::chain_after,
    ids::{AccessId, Boot, CertificateId, ChunkId, ClusterId, Csn, DiskId, Epoch, Rid, TxnId},
    version::UPGRADE_ADVICE,
};
use redb::{StorageError, Table, TableDefinition};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    ChunkSpec, CompressionSpec,
    tombstone::{Delete, DeleteRun},
};

/// Definition of a table: keys are bytes, values are framed bytes.
pub(crate) type Definition = TableDefinition<'static, &'static [u8], &'static [u8]>;

/// Format of chunk files. A newer one may be written only once [`Identity::format`] has reached it.
pub(crate) const FORMAT: u32 = 6;
/// The oldest version that can still be read. In version 4, the header of a chunk's file holds all deletes. Before
/// version 6, segments have no Bloom filters.
const FORMAT_OLDEST: u32 = 4;

pub(crate) const IDENTITY: Definition = TableDefinition::new("identity");
pub(crate) const IDENTITY_KEY: &[u8] = b"identity";
pub(crate) const TAIL_KEY: &[u8] = b"tail";
pub(crate) const HORIZON_KEY: &[u8] = b"horizon";
pub(crate) const DEFINITIONS_KEY: &[u8] = b"definitions";
pub(crate) const MANIFEST: Definition = TableDefinition::new("manifest");
pub(crate) const REMOVED: Definition = TableDefinition::new("removed");
pub(crate) const PARTS: Definition = TableDefinition::new("parts");
pub(crate) const DECISIONS: Definition = TableDefinition::new("decisions");
pub(crate) const HEADER: Definition = TableDefinition::new("header");
pub(crate) const HEADER_KEY: &[u8] = b"header";
pub(crate) const SEGMENTS: Definition = TableDefinition::new("segments");
pub(crate) const COLD: Definition = TableDefinition::new("cold");
pub(crate) const EXTENTS: Definition = TableDefinition::new("extents");
pub(crate) const COMMITS: Definition = TableDefinition::new("commits");
pub(crate) const DELETES: Definition = TableDefinition::new("deletes");

/// Returns the definition of a table with this name.
pub(crate) const fn definition(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}

const HASH_BYTES: usize = size_of::<u128>();
const TXN_BYTES: usize = 3 * size_of::<u64>();
const PART_BYTES: usize = TXN_BYTES + size_of::<u64>() + size_of::<u32>();

/// Identity of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Format of the directory, which rises with the cluster version. The first field, so that any version can read it.
    pub(crate) format: u32,
    /// Random id, drawn when the directory was created.
    pub(crate) disk: DiskId,
    /// The cluster, and the node's id and name in it; `None` before registration.
    pub(crate) member: Option<Member>,
    /// The last known addresses of access nodes.
    pub(crate) access: Vec<String>,
    /// Nodes that were removed from the cluster.
    #[serde(default, skip_serializing_if = "Revoked::is_empty")]
    pub(crate) revoked: Revoked,
}

/// Nodes whose certificates are refused, because they were removed from the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revoked {
    pub(crate) access: BTreeSet<AccessId>,
    /// Certificates of data nodes.
    pub(crate) data: BTreeSet<CertificateId>,
}

impl Revoked {
    fn is_empty(&self) -> bool {
        self.access.is_empty() && self.data.is_empty()
    }
}

/// Membership of a data directory in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) cluster: ClusterId,
    pub(crate) rid: Rid,
    pub(crate) name: String,
}

/// Copy of the catalog's tables, nodes and jobs, in an encoding that only access nodes read. If all access nodes are
/// lost, the catalog is rebuilt from this copy and from the chunks of the data nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definitions {
    /// Index of the Raft log that the copy reflects.
    pub(crate) index: u64,
    /// The definitions in the catalog's own encoding.
    pub(crate) body: Bytes,
}

/// Expected state of a chunk's file, stored outside of it. A file that is older than this was rolled back or emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// Random id, drawn when the file was created.
    pub(crate) file: [u8; 16],
    /// Incremented by every write to the file.
    pub(crate) generation: u64,
    /// Position up to which the chunk's commits are in the file.
    pub(crate) flushed: Point,
    /// Number of segments.
    pub(crate) segments: u64,
    /// Size of all encoded segments, in bytes.
    pub(crate) bytes: u64,
    /// True if the file may be newer than this entry, by commits that the journal does not have. Always false in the
    /// file itself.
    pub(crate) ahead: bool,
    /// Rows counted in `flushed` that are no longer in the segments because they were deleted.
    pub(crate) removed: u64,
    /// The last commit whose deleted rows have been purged. Older snapshots cannot be read any more.
    pub(crate) horizon: Csn,
    /// The last commit in the file that contains a delete.
    pub(crate) deleted: Csn,
    /// Cost of the deletes whose rows are still in the segments; see [`DeleteLog::cost`](crate::tombstone::DeleteLog).
    pub(crate) deletes: u64,
    /// Statistics of the compressed part; `None` if the chunk is not compressed.
    pub(crate) compressed: Option<Compressed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cold: Option<ColdPart>,
}

impl Manifest {
    pub(crate) fn is_cold(&self, segment: u64) -> bool {
        self.cold.is_some_and(|cold| segment < cold.below)
    }
}

/// The segments of a file whose extents are in the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ColdPart {
    /// The line that has them.
    pub(crate) line: u64,
    /// They have the numbers below this one.
    pub(crate) below: u64,
    /// Their share of [`Manifest::bytes`].
    pub(crate) bytes: u64,
}

/// Result of a chunk's compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compressed {
    /// All rows of this commit and of all earlier ones are in compressed segments.
    pub(crate) csn: Csn,
    /// Number of rows in compressed segments.
    pub(crate) rows: u64,
    /// Encoded size of these rows before compression, in bytes.
    pub(crate) before: u64,
    /// Encoded size of these rows now, in bytes.
    pub(crate) after: u64,
}

/// Compression settings of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compression {
    /// The requested columns and order.
    pub(crate) spec: CompressionSpec,
    /// Segments with smaller numbers are compressed; later ones are not.
    pub(crate) below: u64,
}

/// State of a chunk's file beside its commits and segments, which a copy of the chunk inherits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Heritage {
    /// As in [`Manifest`].
    pub(crate) removed: u64,
    pub(crate) horizon: Csn,
    pub(crate) deleted: Csn,
    pub(crate) compressed: Option<Compressed>,
    /// The deletes whose rows are still in the segments.
    pub(crate) deletes: DeleteRun,
    /// Compression settings, and the number of leading segments that they apply to.
    pub(crate) compression: Option<(CompressionSpec, u64)>,
    /// Without them, the copy refuses every tombstone whose snapshot is older than `deleted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reservations: Option<RecentReservations>,
}

/// The places that the last commits of a chunk reserved. They are sent with a copy, and never stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecentReservations {
    /// The last commit whose places are not listed.
    pub(crate) after: Csn,
    /// Each commit with its sorted places; `None` for all in its scope.
    pub(crate) commits: Vec<(Csn, Option<Vec<u64>>)>,
    /// The scopes of the commits that are not unbounded. Empty below cluster version 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) scopes: Vec<(Csn, crate::PlaceScope)>,
}

/// A position in the sequence of a chunk's commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    /// The last commit at this position.
    pub(crate) csn: Csn,
    /// Running hash over all commits up to here.
    pub(crate) chain: u128,
    /// Number of rows in all commits up to here.
    pub(crate) rows: u64,
}

/// Header of a chunk's file. It is sufficient to rebuild the catalog's entry for the chunk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FileHeader {
    pub(crate) format: u32,
    pub(crate) spec: ChunkSpec,
    pub(crate) manifest: Manifest,
    /// Number of the next segment.
    pub(crate) segment_next: u64,
    /// Segments replaced by a merge, with their number of extents. Running scans may still read them.
    pub(crate) garbage: Vec<(u64, u32)>,
    /// Compression settings; `None` if the chunk is not compressed.
    pub(crate) compression: Option<Compression>,
    /// Deletes from format version 4. Later ones are in the table `deletes`.
    pub(crate) deletes: Vec<Delete>,
}

/// Header of a part in the journal. The payload follows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartHeader {
    pub(crate) spec: ChunkSpec,
    pub(crate) epoch: Epoch,
    pub(crate) rows: u32,
    pub(crate) hash: u128,
    pub(crate) decoded_bytes: u32,
}

/// A committed transaction in the journal. Aborted transactions leave no row: their parts are removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DecisionRow {
    pub(crate) csn: Csn,
    /// Each chunk with its previous commit.
    pub(crate) links: Vec<(ChunkId, Csn)>,
}

/// History entry of a commit whose rows are in segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommitRow {
    pub(crate) csn: Csn,
    pub(crate) txn: TxnId,
    /// [`crate::part_hash`] of its parts in the chunk.
    pub(crate) hash: u128,
    /// Number of rows in the chunk.
    pub(crate) rows: u64,
}

/// Consecutive commits of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryRow {
    /// Position before the first commit of this row.
    pub(crate) start: Point,
    pub(crate) commits: Vec<CommitRow>,
}

/// Unique name of a part; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartKey {
    pub(crate) txn: TxnId,
    pub(crate) chunk: ChunkId,
    pub(crate) number: u32,
}

impl Definitions {
    /// Returns the start of the row's body, which the definitions follow.
    pub(crate) fn head(&self) -> [u8; 8] {
        self.index.to_be_bytes()
    }

    pub(crate) fn from_body(body: &[u8]) -> Option<Self> {
        let (head, body) = body.split_first_chunk::<8>()?;
        Some(Self { index: u64::from_be_bytes(*head), body: Bytes::copy_from_slice(body) })
    }
}

impl Point {
    /// Returns the position after one more commit.
    pub(crate) fn after(self, commit: &CommitRow) -> Self {
        Self {
            csn: commit.csn,
            chain: chain_after(self.chain, commit.csn, commit.hash),
            rows: self.rows.saturating_add(commit.rows),
        }
    }
}

impl fmt::Display for PartKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "part {} of {} for chunk {}", self.number, self.txn, self.chunk)
    }
}

impl PartKey {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let mut bytes = txn_bytes(self.txn);
        bytes.extend_from_slice(&self.chunk.0.to_be_bytes());
        bytes.extend_from_slice(&self.number.to_be_bytes());
        hypertide_proto::self_check_eq!(bytes.len(), PART_BYTES);
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (txn, rest) = bytes.split_at_checked(TXN_BYTES)?;
        let (chunk, number) = rest.split_at_checked(size_of::<u64>())?;
        Some(Self {
            txn: txn_from_bytes(txn)?,
            chunk: ChunkId(u64::from_be_bytes(chunk.try_into().ok()?)),
            number: u32::from_be_bytes(number.try_into().ok()?),
        })
    }
}

pub(crate) fn txn_bytes(txn: TxnId) -> Vec<u8> {
    [txn.access.0, txn.boot.0, txn.seq].iter().flat_map(|part| part.to_be_bytes()).collect()
}

pub(crate) fn txn_from_bytes(bytes: &[u8]) -> Option<TxnId> {
    let (numbers, rest) = bytes.as_chunks::<8>();
    let [access, boot, seq] = <[[u8; 8]; 3]>::try_from(numbers).ok()?.map(u64::from_be_bytes);
    rest.is_empty().then_some(TxnId { access: AccessId(access), boot: Boot(boot), seq })
}

pub(crate) fn extent_key(segment: u64, extent: u32) -> [u8; 12] {
    let mut key = [0; 12];
    let (head, tail) = key.split_at_mut(size_of::<u64>());
    head.copy_from_slice(&segment.to_be_bytes());
    tail.copy_from_slice(&extent.to_be_bytes());
    key
}

/// Writes the concatenated pieces as the framed value of `key`.
pub(crate) fn put(
    table: &mut Table<'_, &'static [u8], &'static [u8]>,
    key: &[u8],
    pieces: &[&[u8]],
) -> Result<(), StorageError> {
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    let mut space = table.insert_reserve(key, HASH_BYTES + length)?;
    let (head, mut rest) = space.as_mut().split_at_mut(HASH_BYTES);
    let mut hash = Xxh3::new();
    hash.update(key);
    for piece in pieces {
        hash.update(piece);
        let (here, after) = rest.split_at_mut(piece.len());
        here.copy_from_slice(piece);
        rest = after;
    }
    head.copy_from_slice(&hash.digest128().to_be_bytes());
    Ok(())
}

/// Returns the body of a framed value; `None` if its checksum does not match.
pub(crate) fn unframe<'a>(key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let (head, body) = value.split_at_checked(HASH_BYTES)?;
    let mut hash = Xxh3::new();
    hash.update(key);
    hash.update(body);
    (head == hash.digest128().to_be_bytes()).then_some(body)
}

/// Returns the body of a framed value without verifying it.
pub(crate) fn body_of(value: &[u8]) -> &[u8] {
    value.get(HASH_BYTES..).unwrap_or_default()
}

/// Encodes a row as MessagePack.
pub(crate) fn pack<T: Serialize>(row: &T) -> Vec<u8> {
    rmp_serde::to_vec(row).expect("rows are plain values, which always serialise into memory")
}

/// Decodes the framed row of `key`; `None` if it is corrupt.
pub(crate) fn unpack<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Option<T> {
    rmp_serde::from_slice(unframe(key, value)?).ok()
}

/// Returns an error message unless a format lies between the oldest readable one and `newest`.
pub(crate) fn check_format(format: u32, newest: u32) -> Result<(), String> {
    if (FORMAT_OLDEST..=newest).contains(&format) {
        return Ok(());
    }
    Err(format!(
        "unsupported format version {format}: this program reads versions {FORMAT_OLDEST} to {newest}; {UPGRADE_ADVICE}"
    ))
}

/// Reads the first field of a packed row, which holds the format version in rows that have one.
pub(crate) fn format_of(body: &[u8]) -> Option<u32> {
    // In MessagePack, an array of up to fifteen fields starts with one byte, followed by the first field.
    let (_, mut fields) = body.split_first()?;
    u32::deserialize(&mut rmp_serde::Deserializer::new(&mut fields)).ok()
}

/// Splits the body of a part (header length, header, payload) into header and payload.
pub(crate) fn split_part(body: &[u8]) -> Option<(PartHeader, &[u8])> {
    let (length, rest) = body.split_at_checked(size_of::<u32>())?;
    let length = u32::from_be_bytes(length.try_into().ok()?);
    let (header, payload) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    Some((rmp_serde::from_slice(header).ok()?, payload))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_survive_and_sort(access: u64, boot: u64, seq: u64, chunk: u64, number: u32, other: u64) {
            let txn = TxnId { access: AccessId(access), boot: Boot(boot), seq };
            let key = PartKey { txn, chunk: ChunkId(chunk), number };
            prop_assert_eq!(PartKey::from_bytes(&key.to_bytes()), Some(key));
            let next = PartKey { chunk: ChunkId(other), ..key };
            prop_assert_eq!(key.cmp(&next), key.to_bytes().cmp(&next.to_bytes()));
        }
    }

    #[test]
    fn a_frame_notices_another_key_and_any_flipped_bit() {
        let mut hash = Xxh3::new();
        hash.update(b"key");
        hash.update(b"body");
        let value = [hash.digest128().to_be_bytes().as_slice(), b"body"].concat();
        assert_eq!(unframe(b"key", &value), Some(b"body".as_slice()));
        assert_eq!(unframe(b"kez", &value), None);
        for bit in 0..value.len() * 8 {
            let mut bad = value.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unframe(b"key", &bad), None, "bit {bit}");
        }
        assert_eq!(unframe(b"key", &value[..10]), None);
    }

    #[test]
    fn an_identity_from_before_there_were_certificates_is_readable() {
        let old = (FORMAT, DiskId([1; 16]), None::<Member>, vec!["host:1"]);
        let identity: Identity = rmp_serde::from_slice(&pack(&old)).expect("it is one");
        assert_eq!(identity.access, ["host:1"]);
        assert_eq!(pack(&identity), pack(&old), "a program of that time can read it");
        let revoked = Revoked { access: [AccessId(2)].into(), ..Revoked::default() };
        let identity = Identity { revoked, ..identity };
        let again: Identity = rmp_serde::from_slice(&pack(&identity)).expect("it is one");
        assert_eq!(again, identity);
    }

    #[test]
    fn the_format_is_readable_without_the_rest() {
        let mut body = pack(&(FORMAT + 1, "another shape"));
        assert_eq!(format_of(&body), Some(FORMAT + 1));
        body.truncate(2);
        assert_eq!(format_of(&body), Some(FORMAT + 1));
        assert_eq!(format_of(&[]), None);
    }

    #[test]
    fn short_keys_and_parts_are_refused() {
        assert_eq!(PartKey::from_bytes(&[0; 35]), None);
        assert_eq!(PartKey::from_bytes(&[0; 37]), None);
        assert_eq!(txn_from_bytes(&[0; 25]), None);
        assert_eq!(split_part(&[0, 0, 1, 0, 7]), None);
    }
}
