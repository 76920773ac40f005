//! Assembles the catalog's definitions from the pieces that the leader sends, one with each heartbeat.

use hypertide_proto::wire::meta as wire;

use crate::tables::Definitions;

/// The start of the definitions, as far as it has arrived.
#[derive(Debug, Default)]
pub(super) struct IncomingDefinitions {
    /// Hash of the whole definitions.
    hash: u64,
    body: Vec<u8>,
}

impl IncomingDefinitions {
    /// Returns the hash of the definitions, and the number of their bytes that have arrived.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.hash, self.body.len() as u64)
    }

    /// Adds a piece, unless it does not continue the others. Returns the definitions once they are complete.
    pub(super) fn add(&mut self, piece: &wire::Definitions) -> Option<Definitions> {
        if piece.offset == 0 {
            *self = Self { hash: piece.hash, body: Vec::new() };
        }
        if (piece.hash, piece.offset) != self.progress() {
            return None;
        }
        self.body.extend_from_slice(&piece.body);
        let whole = || Definitions { index: piece.index, body: std::mem::take(self).body.into() };
        (!piece.has_more).then(whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(hash: u64, offset: u64, body: &'static str, has_more: bool) -> wire::Definitions {
        wire::Definitions { index: 5, body: body.into(), hash, offset, has_more }
    }

    #[test]
    fn pieces_of_other_definitions_and_repeated_ones_are_not_mixed_in() {
        let mut incoming = IncomingDefinitions::default();
        assert!(incoming.add(&piece(1, 0, "old ", true)).is_none());
        assert!(incoming.add(&piece(2, 0, "new ", true)).is_none());
        assert!(incoming.add(&piece(1, 4, "nodes", false)).is_none());
        assert!(incoming.add(&piece(2, 4, "tab", true)).is_none());
        assert!(incoming.add(&piece(2, 4, "tab", true)).is_none());
        assert_eq!(incoming.progress(), (2, 7));
        let whole = incoming.add(&piece(2, 7, "les", false)).expect("it is complete");
        assert_eq!((whole.index, whole.body), (5, "new tables".into()));
        assert_eq!(incoming.progress(), (0, 0));
    }
}
