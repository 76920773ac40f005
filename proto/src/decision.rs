//! The final outcome of a transaction, as the Raft log decided it and data nodes receive it.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::ids::{ChunkId, Csn, TxnId};

/// The position of a commit in the commit sequence of one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChunkLink {
    /// The chunk.
    pub chunk: ChunkId,
    /// The chunk's previous commit, zero if there was none. A replica that has not applied it knows that it missed a
    /// commit.
    pub prev: Csn,
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Fate {
    /// The transaction was aborted: none of its changes are or will be visible.
    Aborted,
    /// The transaction committed at `csn`.
    Committed {
        /// Commit sequence number.
        csn: Csn,
        /// The chunks that it changed, ordered by id.
        links: Vec<ChunkLink>,
    },
}

/// A transaction and its outcome. Final: a transaction is decided only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Decision {
    /// The transaction.
    pub txn: TxnId,
    /// Its outcome.
    pub fate: Fate,
}

/// Extends the running hash over a chunk's commits by a commit at `csn` whose batches have this `hash`.
///
/// The catalog and every replica compute it, so equal chains mean the same batches in the same order. It is xxh3-128
/// over the three numbers in little-endian byte order. The chain of a chunk without commits is zero.
#[must_use]
pub fn chain_after(chain: u128, csn: Csn, hash: u128) -> u128 {
    let mut bytes = [0; 40];
    let (head, tail) = bytes.split_at_mut(16);
    head.copy_from_slice(&chain.to_le_bytes());
    let (middle, tail) = tail.split_at_mut(8);
    middle.copy_from_slice(&csn.0.to_le_bytes());
    tail.copy_from_slice(&hash.to_le_bytes());
    xxh3_128(&bytes)
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.fate {
            Fate::Aborted => write!(f, "{} aborted", self.txn),
            Fate::Committed { csn, links } => {
                write!(f, "{} committed csn={csn}", self.txn)?;
                links.iter().try_for_each(|link| write!(f, " {}<-{}", link.chunk, link.prev))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chain_is_pinned_and_tells_order() {
        // Replicas store chains on disk. If this fails, restore the hash function.
        let first = chain_after(0, Csn(1), 7);
        assert_eq!(format!("{first:032x}"), "47027d66401132ea120933b83e5d3a4b");
        let (ab, ba) = (
            chain_after(chain_after(0, Csn(1), 7), Csn(2), 8),
            chain_after(chain_after(0, Csn(1), 8), Csn(2), 7),
        );
        assert_ne!(ab, ba);
    }
}
