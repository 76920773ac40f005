//! The kinds of catalog rows. One line of the table at the end declares a kind; the catalog's map, the key, the stored
//! form, raft snapshots and the copy for data nodes all derive from it.

use std::{collections::BTreeMap, io, sync::Arc};

use hypertide_proto::ids::{
    AccessId, Boot, CertificateId, ChunkId, JobId, NodeId, TableId, TxnId, WriteId,
};
use imbl::OrdMap;

use super::{
    AccessNode, Chunk, Counters, Coverage, DataNode, Decided, Digest, Job, KeyRemovals, LockKey,
    LockQueue, Order, Role, RoleId, SentNotifications, Sequence, SequencePosition, Table, Tail,
    Token, View, Write,
    accounts::{grants::ObjectGrants, login_settings::LoginSettings},
    archive::{Archive, DroppedChunk, Line, Tiering},
    index::Index,
    kept::DataNodeCopy::{Omitted, Reduced, Whole},
    objects::{
        CatalogScope, Database, DatabaseId, InstalledExtension, RecordedSchema, RelationIndexes,
        Routine, TempSchemaId, UserType,
    },
    row::{KeyPart, encode},
};
use crate::encoding::decode;

/// Tag of the single row of [`Counters`].
const COUNTERS_TAG: u8 = 1;

/// Declares the catalog from lines of the form `tag => Kind(parts of the key), map: Value, copy for data nodes;`.
///
/// Tags are stored, so they never change, and a new kind takes the next one.
macro_rules! catalog_rows {
    ($(
        $(#[$doc:meta])*
        $tag:literal => $kind:ident($($part:ident: $part_type:ty),+), $map:ident: $value:ty, $copy:expr;
    )*) => {
        /// The catalog. Cloning is cheap, because the maps share their structure.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Catalog {
            pub(crate) counters: Counters,
            $($(#[$doc])* pub(crate) $map: OrdMap<map_key!($($part_type),+), $value>,)*
            pub(crate) index: Index,
            pub(crate) scope: CatalogScope,
        }

        /// Key of a row. The order of the variants and of their fields is the order of the key bytes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RowKey {
            /// Log time and the ids assigned last.
            Counters,
            $($(#[$doc])* $kind($($part_type),+),)*
        }

        const _: () = assert!(ascend(&[COUNTERS_TAG, $($tag),*]), "the tags of rows must ascend");

        impl RowKey {
            /// Encodes the key.
            #[must_use]
            pub fn to_bytes(&self) -> Vec<u8> {
                match self {
                    Self::Counters => vec![COUNTERS_TAG],
                    $(Self::$kind($($part),+) => {
                        let mut bytes = vec![$tag];
                        $($part.write_to(&mut bytes);)+
                        bytes
                    })*
                }
            }

            /// Decodes a key; returns `None` if the bytes are not valid.
            #[must_use]
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                let (tag, mut rest) = bytes.split_first()?;
                let key = match *tag {
                    COUNTERS_TAG => Self::Counters,
                    $($tag => Self::$kind($(<$part_type>::read_from(&mut rest)?),+),)*
                    _ => return None,
                };
                rest.is_empty().then_some(key)
            }
        }

        impl Catalog {
            /// Returns the current value of a row; `None` if there is no such row.
            #[must_use]
            pub fn row(&self, key: &RowKey) -> Option<Vec<u8>> {
                match *key {
                    RowKey::Counters => Some(encode(&self.counters)),
                    $(RowKey::$kind($($part),+) => self.$map.get(&map_key!($($part),+)).map(encode),)*
                }
            }

            /// Returns the keys of all rows, in order.
            pub fn row_keys(&self) -> impl Iterator<Item = RowKey> {
                // Boxed, because a chain of so many iterators is a huge type that compiles slowly.
                let kinds: Vec<Box<dyn Iterator<Item = RowKey> + Send>> = vec![
                    $(Box::new(self.$map.keys().map(|&map_key!($($part),+)| RowKey::$kind($($part),+))),)*
                ];
                std::iter::once(RowKey::Counters).chain(kinds.into_iter().flatten())
            }

            /// Decodes one row into its map, without updating the index.
            pub(super) fn put_row(&mut self, key: RowKey, value: &[u8]) -> io::Result<()> {
                match key {
                    RowKey::Counters => self.counters = decode(value)?,
                    $(RowKey::$kind($($part),+) => {
                        self.$map.insert(map_key!($($part),+), decode(value)?);
                    })*
                }
                Ok(())
            }

            /// Returns the rows that data nodes store, without an index.
            pub(super) fn copy_for_data_nodes(&self) -> Self {
                let counters = self.counters.of_definitions();
                Self { counters, $($map: $copy.copy_rows(&self.$map),)* index: Index::default(), scope: self.scope }
            }

            /// Returns a catalog without chunks and transactions that [shares the definitions](Self::shares_definitions)
            /// of this one.
            #[must_use]
            pub fn only_definitions(&self) -> Self {
                let counters = self.counters.of_definitions();
                Self { counters, $($map: $copy.share_rows(&self.$map),)* index: Index::default(), scope: self.scope }
            }

            /// Returns true if the definitions of two catalogs are certainly equal. Compares pointers, in constant time.
            #[must_use]
            pub fn shares_definitions(&self, other: &Self) -> bool {
                $($copy.are_shared(&self.$map, &other.$map) &&)*
                self.counters.of_definitions() == other.counters.of_definitions()
            }

            /// Returns true if the definitions of two catalogs are equal. Visits only the rows that they do not share.
            #[must_use]
            pub fn has_definitions_of(&self, other: &Self) -> bool {
                $($copy.are_alike(&self.$map, &other.$map) &&)*
                self.counters.of_definitions() == other.counters.of_definitions()
            }
        }
    };
}

/// Joins the parts of a key as a type, a value or a pattern: a tuple, or the only part itself.
macro_rules! map_key {
    ($part:tt) => { $part };
    ($($part:tt),+) => { ($($part),+) };
}

const fn ascend(tags: &[u8]) -> bool {
    match tags.split_first() {
        Some((first, rest @ [second, ..])) => *first < *second && ascend(rest),
        _ => true,
    }
}

catalog_rows! {
    /// Hypertables and reference tables.
    2 => Table(id: TableId), tables: Table, Reduced(Table::of_definitions);
    /// Chunks with their replicas.
    3 => Chunk(id: ChunkId), chunks: Chunk, Omitted;
    /// Progress of the replicas of each chunk.
    4 => Tail(id: ChunkId), tails: Tail, Omitted;
    /// Data nodes.
    5 => Data(id: NodeId), data_nodes: DataNode, Reduced(DataNode::of_definitions);
    /// Access nodes, removed ones included.
    6 => Access(id: AccessId), access_nodes: AccessNode, Whole;
    /// Decided transactions whose decision was forgotten, as runs of sequence numbers: first to last.
    7 => Ended(access: AccessId, boot: Boot, first: u64), ended: u64, Omitted;
    /// Decisions of transactions.
    8 => Decided(txn: TxnId), decided: Decided, Omitted;
    /// Used write ids.
    9 => Write(id: WriteId), writes: Write, Omitted;
    /// Ordered copies and moves, by their chunk and target.
    10 => Order(chunk: ChunkId, target: NodeId), orders: Order, Omitted;
    /// Policies.
    11 => Job(id: JobId), jobs: Job, Reduced(Job::of_definitions);
    /// Roles.
    12 => Role(id: RoleId), roles: Role, Reduced(Role::of_definitions);
    /// Tokens of new nodes, by the hash of their secret.
    13 => Token(hash: Digest), tokens: Token, Omitted;
    /// Revoked keys and certificates of data nodes, each with the log time of its revocation in milliseconds.
    14 => Revoked(id: CertificateId), revoked: u64, Whole;
    /// Views.
    15 => View(id: TableId), views: View, Whole;
    /// Sequences.
    16 => Sequence(id: TableId), sequences: Sequence, Whole;
    /// Positions of the sequences. They are kept apart, since they change with every INSERT.
    17 => Position(id: TableId), positions: SequencePosition, Omitted;
    /// Comments on a relation and its columns, by the names that the columns have in chunk stores.
    18 => Comments(id: TableId), comments: BTreeMap<String, String>, Whole;
    /// Times of issue before which the certificates of a role or of operators are revoked, by the hash of the holder.
    19 => Cutoff(holder: Digest), cutoffs: u64, Whole;
    /// Coverage of continuous aggregates. It is kept apart from their views, since it changes with every refresh.
    20 => Coverage(id: TableId), coverage: Coverage, Omitted;
    /// Index definitions of a relation.
    21 => Indexes(id: TableId), indexes: RelationIndexes, Whole;
    /// Schemas, by the hash of their name.
    22 => Schema(name: Digest), schemas: RecordedSchema, Whole;
    /// Extensions, by the hash of their name.
    23 => Extension(name: Digest), extensions: InstalledExtension, Whole;
    /// Holders and waiters of each locked table or advisory key.
    24 => Lock(key: LockKey), locks: LockQueue, Omitted;
    /// Last removals of the keys that foreign keys reference.
    25 => KeyRemovals(id: TableId), key_removals: KeyRemovals, Omitted;
    /// Databases that statements have created or altered.
    26 => Database(id: DatabaseId), databases: Database, Whole;
    /// Temporary schemas, each with its database.
    27 => TempSchema(id: TempSchemaId), temp_schemas: DatabaseId, Omitted;
    /// Scopes of the relations that are temporary, or outside the default database.
    28 => Scope(id: TableId), scopes: CatalogScope, Whole;
    /// Types that users have defined.
    30 => Type(id: TableId), types: UserType, Whole;
    /// Access control lists, by the hash of their object.
    31 => Grants(object: Digest), grants: ObjectGrants, Whole;
    /// Settings of roles, by the hash of their target.
    32 => LoginSettings(target: Digest), login_settings: LoginSettings, Whole;
    /// Functions and procedures that users have defined.
    33 => Routine(id: TableId), routines: Routine, Whole;
    /// The archive; at most one.
    34 => Archive(id: u64), archives: Archive, Omitted;
    /// The copies of each chunk in the archive.
    35 => Line(chunk: ChunkId, id: u64), lines: Line, Omitted;
    /// Dropped chunks whose last commits the archive lacks.
    36 => Dropped(chunk: ChunkId), dropped_chunks: DroppedChunk, Omitted;
    /// Chunks that are cold, or on their way there or back.
    37 => Tiering(chunk: ChunkId), tierings: Tiering, Omitted;
    /// The newest notifications.
    38 => Notifications(position: u64), notifications: Arc<SentNotifications>, Omitted;
}
