//! Identifiers. Each kind is a type of its own, so that the compiler refuses one in the place of another.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Declares identifiers around a `u64`. `Display` puts the given letter before the number.
macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident, $letter:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($letter, "{}"), self.0)
            }
        }

        impl $name {
            /// Returns the next number.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }
    )*};
}

ids! {
    /// A table: a hypertable or a reference table. Ids are never reused.
    TableId, "t";
    /// A dimension of a hypertable. Ids are never reused.
    DimensionId, "dim";
    /// A chunk. Ids are never reused.
    ChunkId, "c";
    /// A data node. Ids are never reused.
    NodeId, "n";
    /// An access node, as given by `--id`; also its Raft id.
    AccessId, "a";
    /// A background job that runs on a schedule. Ids are never reused.
    JobId, "j";
    /// The number of an access node's start, counted from its first. A new boot fences the transactions of earlier
    /// ones.
    Boot, "b";
    /// The number of a data node's disk. A new, wiped or suspect disk gets a new number.
    Incarnation, "i";
    /// A chunk's fencing number, incremented whenever a replica is removed or starts to join.
    Epoch, "e";
    /// The number of a chunk among those that cover the same box. A new one starts when its predecessor is sealed
    /// early.
    Generation, "g";
    /// Commit sequence number: the position of a commit record in the Raft log. Zero is before every commit.
    Csn, "";
}

impl Csn {
    const POSITION_BITS: u32 = 16;
    /// Largest position of a command within one Raft entry, so that positions fit into their bits.
    pub const POSITION_MAX: u64 = (1 << Self::POSITION_BITS) - 1;

    /// Returns the number of the `position`-th command of the Raft entry at `index`.
    #[must_use]
    pub const fn at(index: u64, position: u64) -> Self {
        assert!(position <= Self::POSITION_MAX);
        Self(index << Self::POSITION_BITS | position)
    }

    /// Returns the snapshot that sees every commit up to and including the Raft entry at `index`.
    #[must_use]
    pub const fn snapshot(index: u64) -> Self {
        Self::at(index, Self::POSITION_MAX)
    }

    /// Returns the index of the Raft entry that holds the commit record.
    #[must_use]
    pub const fn index(self) -> u64 {
        self.0 >> Self::POSITION_BITS
    }
}

/// A data node's disk. Acknowledgements name it, so that an empty disk cannot acknowledge writes for its predecessor.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct Rid {
    /// The node.
    pub node: NodeId,
    /// The number of the disk on that node.
    pub incarnation: Incarnation,
}

impl fmt::Display for Rid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.node, self.incarnation)
    }
}

/// A transaction id, unique for ever because an access node never uses a boot number twice.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct TxnId {
    /// The access node that coordinates the transaction.
    pub access: AccessId,
    /// The boot of that access node.
    pub boot: Boot,
    /// Counter within the boot.
    pub seq: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}s{}", self.access, self.boot, self.seq)
    }
}

/// Declares identifiers of sixteen random bytes, shown as hexadecimal digits.
macro_rules! uuids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub [u8; 16]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl $name {
            /// Returns the identifier in `bytes`, or `None` if there are not sixteen of them.
            #[must_use]
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self)
            }
        }
    )*};
}

uuids! {
    /// A cluster. `hypertide init` draws the id once.
    ClusterId;
    /// A data node's disk. The id is drawn when the data directory is created.
    DiskId;
    /// The identity of a data node in its certificates. It is drawn with the first one, and renewed certificates keep it.
    CertificateId;
    /// Idempotency key of a write: a write that is sent again under the same id is applied only once.
    WriteId;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csn_orders_by_index_then_position() {
        assert!(Csn::at(1, 7) < Csn::at(2, 0));
        assert!(Csn::at(2, 0) < Csn::at(2, 1));
        assert!(Csn::snapshot(2) >= Csn::at(2, Csn::POSITION_MAX));
        assert!(Csn::snapshot(2) < Csn::at(3, 0));
        assert_eq!(Csn::at(5, 9).index(), 5);
    }

    #[test]
    fn names_are_short() {
        let txn = TxnId { access: AccessId(1), boot: Boot(2), seq: 3 };
        assert_eq!(txn.to_string(), "a1b2s3");
        let rid = Rid { node: NodeId(4), incarnation: Incarnation(1) };
        assert_eq!(rid.to_string(), "n4i1");
        assert_eq!(ClusterId([0xab; 16]).to_string(), "ab".repeat(16));
        assert_eq!(WriteId::from_slice(&[1, 2]), None);
    }
}
