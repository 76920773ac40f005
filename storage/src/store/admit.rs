//! Admission of incoming parts: checks and decodes their payloads, compares them with known parts, and queues them for
//! the journal.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::ids::{ChunkId, Csn, TxnId};

use super::{DELETES_COST_MAX, Inner, Part, memory::Charge};
use crate::{
    Error, Tombstone, TombstoneRole, batch,
    chunk::{Admission, Replicas, Rows},
    journal::Change,
    tables::{PartHeader, PartKey},
};

/// Longest time that a writer waits for free memory.
const MEMORY_PATIENCE: Duration = Duration::from_secs(5);
/// Payloads up to this size are decoded on the calling thread, larger ones on a blocking thread.
const DECODE_INLINE_BYTES: u32 = 64 << 10;
/// No undo is larger.
const UNDO_BYTES_MAX: u32 = 64;

/// For some parts, by chunk and number, the commit up to which a witness has found no conflict.
pub(crate) type WitnessedParts = BTreeMap<(ChunkId, u32), Csn>;

/// A part whose payload has been checked and decoded.
pub(super) struct Decoded {
    pub(super) rows: Rows,
    pub(super) header: PartHeader,
    /// The payload, or a reference to it if the part has spilled.
    pub(super) payload: Bytes,
}

/// Returns true if all parts are undos. They free memory and disk space, and so must not fail for lack of either.
pub(super) fn only_undoes(parts: &[Part]) -> bool {
    parts.iter().all(|part| {
        part.decoded_bytes <= UNDO_BYTES_MAX
            && matches!(
                Tombstone::decode(&part.payload),
                Some(Ok(Tombstone { role: TombstoneRole::Undo { .. }, .. }))
            )
    })
}

/// Checks and decodes the parts of one request.
fn decode_parts(txn: TxnId, parts: Vec<Part>, mut charge: Charge) -> Result<Vec<Decoded>, Error> {
    let decode = |part: Part| {
        let Part { spec, epoch, number, rows, hash, payload, decoded_bytes } = part;
        let key = PartKey { txn, chunk: spec.chunk, number };
        if xxhash_rust::xxh3::xxh3_128(&payload) != hash {
            return Err(Error::Invalid(format!("{key}: the payload does not match its hash")));
        }
        let header = PartHeader { spec, epoch, rows, hash, decoded_bytes };
        let rows = decode_part(key, &header, &payload, charge.split(decoded_bytes as usize))?;
        Ok(Decoded { rows, header, payload })
    };
    let decoded: Result<Vec<Decoded>, Error> = parts.into_iter().map(decode).collect();
    let decoded = decoded?;
    let mut keys: Vec<PartKey> = decoded.iter().map(|part| part.rows.key).collect();
    keys.sort_unstable();
    match keys.array_windows().find(|[one, other]| one == other) {
        Some([key, _]) => Err(Error::Invalid(format!("{key} appears twice in one request"))),
        None => Ok(decoded),
    }
}

/// Decodes the payload of a part and checks it against the part's header.
pub(super) fn decode_part(
    key: PartKey,
    header: &PartHeader,
    payload: &[u8],
    charge: Charge,
) -> Result<Rows, Error> {
    let tombstone = Tombstone::decode(payload).transpose()?;
    if matches!(tombstone, Some(Tombstone { role: TombstoneRole::Undo { from }, .. }) if from > key.number)
    {
        return Err(Error::Invalid(format!("{key} undoes parts that follow it")));
    }
    let batches = match tombstone {
        Some(_) => Vec::new(),
        None => batch::decode(payload, header.decoded_bytes)?,
    };
    let rows: usize = batches.iter().map(|batch| batch.num_rows()).sum();
    if rows != header.rows as usize {
        let said = header.rows;
        return Err(Error::Invalid(format!("{key} holds {rows} rows instead of {said}")));
    }
    let (epoch, hash, journal_bytes) = (header.epoch, header.hash, payload.len() as u64);
    let charge = Arc::new(charge);
    Ok(Rows {
        key,
        epoch,
        hash,
        batches,
        tombstone,
        journal_bytes,
        charge,
        spilled: None,
        index: Default::default(),
    })
}

impl Inner {
    /// Checks the parts of a request, and gives their rows a place in memory or in a file.
    pub(super) async fn receive_parts(
        self: &Arc<Self>,
        txn: TxnId,
        parts: Vec<Part>,
    ) -> Result<Vec<Decoded>, Error> {
        let spill = self.choose_spill(txn, &parts);
        let charge = self.charge_parts(txn, &parts, spill.is_some()).await?;
        if spill.is_none() && parts.iter().all(|part| part.decoded_bytes <= DECODE_INLINE_BYTES) {
            return decode_parts(txn, parts, charge);
        }
        let inner = Arc::clone(self);
        let work = tokio::task::spawn_blocking(move || {
            let mut decoded = decode_parts(txn, parts, charge)?;
            if let Some(owner) = spill {
                inner.spill(owner, &mut decoded)?;
            }
            Ok(decoded)
        });
        work.await.map_err(|error| Error::Invalid(format!("cannot decode rows: {error}")))?
    }

    /// Waits for the memory that the rows of these parts take.
    ///
    /// A part that is sent again may exceed the limit: its rows are pending already, and [`Self::admit`] frees the copy.
    /// So may rows that are about to spill, once a quarter of the memory is free.
    async fn charge_parts(
        &self,
        txn: TxnId,
        parts: &[Part],
        spills: bool,
    ) -> Result<Charge, Error> {
        let bytes = parts.iter().map(|part| part.decoded_bytes as usize).sum();
        if only_undoes(parts) {
            return Ok(self.memory.take(bytes));
        }
        let limit = self.memory.limit();
        let mut new_bytes = bytes;
        if self.memory.used().saturating_add(bytes) > limit {
            let replicas = self.replicas();
            let key = |part: &Part| PartKey { txn, chunk: part.spec.chunk, number: part.number };
            let new = parts.iter().filter(|part| !replicas.is_pending(key(part)));
            new_bytes = new.map(|part| part.decoded_bytes as usize).sum();
            if new_bytes == 0 && bytes > 0 {
                return Ok(self.memory.take(bytes));
            }
            if spills {
                new_bytes = new_bytes.min(limit / 4);
            }
            // Pending rows cannot be flushed, so the transaction would wait for itself and hold up all other writers.
            let held = replicas.pending_bytes(txn);
            // Two large transactions would wait for each other.
            let held = if held > limit / 4 { replicas.all_pending_bytes() } else { held };
            if held > 0 && held.saturating_add(new_bytes) > limit {
                return Err(Error::TransactionTooLarge { limit });
            }
        }
        let mut charge = self.memory.wait(new_bytes, MEMORY_PATIENCE).await.ok_or_else(|| {
            Error::Overloaded(format!(
                "out of memory for rows: cannot reserve {new_bytes} bytes, the limit is {limit}"
            ))
        })?;
        charge.grow(bytes - new_bytes);
        Ok(charge)
    }

    /// Adds decoded parts and queues them for the journal. The receiver resolves when they and all earlier ones are durable; there
    /// is none if the caller `defers_sync`.
    pub(super) fn admit(
        &self,
        mut parts: Vec<Decoded>,
        witnessed: &WitnessedParts,
        defers_sync: bool,
    ) -> Result<Option<tokio::sync::oneshot::Receiver<()>>, Error> {
        let mut replicas = self.replicas();
        let now = Instant::now();
        // Undos come first: the parts that they make void must not be compared with other transactions.
        let undos: Vec<Decoded> =
            parts.extract_if(.., |part| part.rows.undone_from().is_some()).collect();
        if !undos.is_empty() {
            self.journal.submit_lazily(add_parts(&mut replicas, undos, witnessed, now)?);
            replicas.advance_claims(now);
        }
        let changes = add_parts(&mut replicas, parts, witnessed, now)?;
        if defers_sync {
            #[cfg(feature = "bug_sync_skips_deferred")]
            if hypertide_proto::planted::shown("bug_sync_skips_deferred") {
                return Ok(None);
            }
            self.journal.submit_lazily(changes);
            return Ok(None);
        }
        // Submitted even without changes: earlier parts may still be in the queue ahead of this entry.
        Ok(Some(self.journal.submit(changes)))
    }
}

/// Adds all new parts, or none if one is refused. Returns the changes of the journal.
fn add_parts(
    replicas: &mut Replicas,
    parts: Vec<Decoded>,
    witnessed: &WitnessedParts,
    now: Instant,
) -> Result<Vec<Change>, Error> {
    let mut fresh = Vec::new();
    for part in parts {
        let PartKey { chunk, number, .. } = part.rows.key;
        let compared = witnessed.get(&(chunk, number)).copied().unwrap_or(Csn(0));
        if check_part(replicas, &part.rows, compared, now)? == Admission::New {
            fresh.push(part);
        }
    }
    // An undo may cover an earlier one of the same request.
    fresh.sort_unstable_by_key(|part| part.rows.key);
    let mut changes = Vec::with_capacity(fresh.len());
    for Decoded { rows, header, payload } in fresh {
        let key = rows.key;
        let undone = replicas.prepare(header.spec.clone(), Arc::new(rows), now);
        changes.push(Change::PutPart(key, Box::new(header), payload));
        changes.extend(undone.into_iter().map(Change::RemovePart));
    }
    Ok(changes)
}

/// Refuses a part that conflicts with another one, or that exceeds the limit of unpurged deletes. A void part counts as known.
pub(crate) fn check_part(
    replicas: &mut Replicas,
    rows: &Rows,
    compared: Csn,
    now: Instant,
) -> Result<Admission, Error> {
    let PartKey { txn, chunk, number } = rows.key;
    if let Some(what) = replicas.damage(chunk) {
        return Err(Error::Damaged { chunk, what: what.to_owned() });
    }
    let admission = replicas.admit(rows.key, rows.hash);
    match admission {
        Admission::New if replicas.is_void(rows.key) => return Ok(Admission::Known),
        Admission::New => {
            replicas.check_reservation(rows, compared, now)?;
            if rows.tombstone.as_ref().is_some_and(Tombstone::takes_rows)
                && replicas.deletes_cost(chunk) >= DELETES_COST_MAX
            {
                let what =
                    format!("chunk {chunk} has too many deletes whose rows are not purged yet");
                return Err(Error::Overloaded(what));
            }
        }
        Admission::Known => replicas.renew_reservation(rows, compared, now)?,
        Admission::Conflict => return Err(Error::Conflict { txn, chunk, number }),
    }
    Ok(admission)
}
