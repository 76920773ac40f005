//! Verification of all chunk files after a disk failure.
//!
//! No file is used before it is verified. The start verifies the newest ones, up to [`StoreConfig::audit_bytes`](super::StoreConfig). Each of
//! the others is verified at its first use, or by the scrub's thread. The marker of the failure stays until the last is done.

use hypertide_proto::ids::ChunkId;

use super::Inner;
use crate::Error;

/// Verifies suspect files, the newest first, until none is left or the next would exceed `bytes_max`.
pub(super) fn verify_suspects(inner: &Inner, mut bytes_max: u64) -> Result<(), Error> {
    let suspects: Vec<ChunkId> = inner.files.suspects().iter().rev().copied().collect();
    for chunk in suspects {
        let bytes = inner.node.manifest(chunk).map_or(0, |manifest| manifest.bytes);
        if bytes > bytes_max || inner.stop.stopped() {
            return Ok(());
        }
        bytes_max -= bytes;
        match inner.file(chunk) {
            Ok(_) => {}
            Err(error @ Error::Damaged { .. }) => inner.note_damage(&error),
            Err(error) => return Err(error),
        }
    }
    inner.poison.clear_mark()
}
