//! Moves the payloads that a transaction keeps for sending again from the memory to a temporary file.
//!
//! They are read only if a replica has missed them, or their chunk was closed. Tombstones stay in memory, as on the data nodes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::wire::storage::Part;
use hypertide_runtime::Error;
use hypertide_storage::batch::Encoded;

use crate::{
    spool::{DISK_FULL, SpoolFile, SpoolPiece},
    writer::{LoggedPart, Share, Writer, blocking},
};

/// The payloads of one transaction take at most one of this many bytes of the node's memory.
const MEMORY_SHARE: usize = 8;
/// The same while more than half of that memory is in use, and while the disk is full.
const CROWDED_SHARE: usize = 256;
const FULL_DISK_SHARE: usize = 4;
/// Size of a transaction's tombstones from which on new keys reserve whole chunks, at most and as a share of the memory.
const TOMBSTONE_BYTES_MAX: usize = 64 << 20;
const TOMBSTONE_SHARE: usize = 16;
/// Slowest rate at which a replica may receive the parts that it has missed.
const RESENT_BYTES_PER_SECOND: u64 = 1 << 20;

/// The file of a transaction's payloads.
#[derive(Debug, Default)]
pub(in crate::writer) struct PartSpool {
    file: Option<Arc<SpoolFile>>,
    /// Size of the parts that stayed in memory at the last move.
    tombstone_bytes: usize,
}

impl Writer {
    /// Returns the size of the parts in memory, as far as their share of it allows them.
    fn allowed_bytes(&self) -> usize {
        let limit = self.context.memory_bytes;
        let rows = self.kept_bytes.saturating_sub(self.spool.tombstone_bytes);
        let mut allowed = rows.min(limit / MEMORY_SHARE);
        if allowed > limit / CROWDED_SHARE && self.context.memory_pool.reserved() > limit / 2 {
            allowed = limit / CROWDED_SHARE;
        }
        self.kept_bytes - rows + allowed
    }

    /// Charges the buffer and the parts to the memory pool, without those that are about to move. A pool beyond its limit would
    /// fail the statements of other sessions.
    pub(in crate::writer) fn charge_parts(&mut self) {
        // An undo may have dropped tombstones.
        self.spool.tombstone_bytes = self.spool.tombstone_bytes.min(self.kept_bytes);
        self.memory.resize(self.buffer.bytes() + self.allowed_bytes());
    }

    /// Moves the payloads of all rows to the file, if they exceed their share of the memory.
    pub(in crate::writer) async fn spool_if_due(&mut self) -> Result<(), Error> {
        match self.kept_bytes > self.allowed_bytes() {
            true => Box::pin(self.spool_parts()).await,
            false => Ok(()),
        }
    }

    async fn spool_parts(&mut self) -> Result<(), Error> {
        let pieces = match self.write_payloads().await {
            Err(error)
                if error.state.0 == DISK_FULL
                    && self.kept_bytes <= self.context.memory_bytes / FULL_DISK_SHARE =>
            {
                return Ok(());
            }
            pieces => pieces?,
        };
        let mut freed = 0;
        for (logged, piece) in self.rows_in_memory().zip(pieces) {
            freed += logged.part.payload.len();
            logged.part = Arc::new(Encoded { payload: Bytes::new(), ..*logged.part });
            logged.spooled = Some(piece);
        }
        self.kept_bytes -= freed;
        self.spool.tombstone_bytes = self.kept_bytes;
        self.memory.try_resize(self.buffer.bytes() + self.kept_bytes).or_else(|error| {
            // Only many tombstones are to blame for a full pool.
            if self.has_many_tombstones() { Err(error) } else { Ok(()) }
        })?;
        Ok(())
    }

    async fn write_payloads(&mut self) -> Result<Vec<SpoolPiece>, Error> {
        let file = match &self.spool.file {
            Some(file) => Arc::clone(file),
            None => SpoolFile::create(&self.context.temp_files).await?,
        };
        self.spool.file = Some(Arc::clone(&file));
        let payloads: Vec<Bytes> =
            self.rows_in_memory().map(|logged| logged.part.payload.clone()).collect();
        blocking(move || payloads.iter().map(|payload| file.append(payload)).collect()).await
    }

    fn rows_in_memory(&mut self) -> impl Iterator<Item = &mut LoggedPart> {
        let parked = self.parked.values_mut().map(|parked| &mut parked.share);
        self.shares.values_mut().chain(parked).flat_map(Share::rows_in_memory)
    }

    /// Returns the size of the encoded parts, in memory and in the file.
    pub fn kept_bytes(&self) -> usize {
        self.kept_bytes + self.spool.file.as_ref().map_or(0, |file| file.bytes() as usize)
    }

    /// Returns true if the transaction has no memory left for places that it reserves one by one.
    pub fn has_many_tombstones(&self) -> bool {
        let most = TOMBSTONE_BYTES_MAX.min(self.context.memory_bytes / TOMBSTONE_SHARE);
        self.spool.tombstone_bytes > most
    }

    /// Extends the deadline of a step by the time for sending the file again, within the limit of the statement.
    pub(in crate::writer) fn allow_resending(&self, deadline: Instant) -> Instant {
        let Some(file) = &self.spool.file else { return deadline };
        let extended = deadline + Duration::from_secs(file.bytes() / RESENT_BYTES_PER_SECOND);
        extended.min(self.waiter.deadline()).max(deadline)
    }
}

/// Fills in the payloads of those parts that have a piece.
pub(super) async fn read_payloads(
    parts: Vec<(Part, Option<SpoolPiece>)>,
) -> Result<Vec<Part>, Error> {
    let has_spooled = parts.iter().any(|(_, piece)| piece.is_some());
    let read = move || {
        let fill = |(part, piece): (Part, Option<SpoolPiece>)| match piece {
            Some(piece) => Ok(Part { payload: piece.read()?.into(), ..part }),
            None => Ok(part),
        };
        parts.into_iter().map(fill).collect::<Result<Vec<Part>, Error>>()
    };
    if has_spooled { blocking(read).await } else { read() }
}
