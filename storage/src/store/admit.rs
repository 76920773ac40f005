//! Admission of incoming parts: checks and decodes their payloads, compares them with known parts, and queues them for
//! the journal.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::ids::TxnId;

use super::{DELETES_COST_MAX, Inner, Part, memory::Charge};
use crate::{
    Error, Tombstone, batch,
    chunk::{Admission, Contention, Replicas, Rows},
    journal::Change,
    tables::{PartHeader, PartKey},
};

/// Longest time that a writer waits for free memory.
const MEMORY_PATIENCE: Duration = Duration::from_secs(5);

/// A part whose payload has been checked and decoded.
pub(super) struct Decoded {
    rows: Rows,
    header: PartHeader,
    payload: Bytes,
}

/// Checks and decodes the parts of one request.
pub(super) fn decode_parts(
    txn: TxnId,
    parts: Vec<Part>,
    mut charge: Charge,
) -> Result<Vec<Decoded>, Error> {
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
        index: Default::default(),
    })
}

impl Inner {
    /// Waits for the memory that the rows of these parts take.
    ///
    /// A part that is sent again may exceed the limit: its rows are pending already, and [`Self::admit`] frees the copy.
    pub(super) async fn charge_parts(&self, txn: TxnId, parts: &[Part]) -> Result<Charge, Error> {
        let bytes = parts.iter().map(|part| part.decoded_bytes as usize).sum();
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
            // Pending rows cannot be flushed, so the transaction would wait for itself and hold up all other writers.
            let held = replicas.pending_bytes(txn);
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

    /// Adds decoded parts and queues them for the journal. The receiver resolves when they are durable.
    pub(super) fn admit(
        &self,
        parts: Vec<Decoded>,
    ) -> Result<tokio::sync::oneshot::Receiver<()>, Error> {
        let mut replicas = self.replicas();
        let mut fresh = Vec::new();
        for part in parts {
            let key = part.rows.key;
            if let Some(what) = replicas.damage(key.chunk) {
                return Err(Error::Damaged { chunk: key.chunk, what: what.to_owned() });
            }
            match replicas.admit(key, part.rows.hash) {
                Admission::New => {
                    if let Some(tombstone) = &part.rows.tombstone {
                        check_delete(&replicas, key, tombstone)?;
                    }
                    fresh.push(part);
                }
                Admission::Known => {
                    if let Some(tombstone) = &part.rows.tombstone
                        && replicas.is_renewal(&part.rows)
                    {
                        check_reservation(&replicas, key, tombstone)?;
                    }
                }
                Admission::Conflict => {
                    let PartKey { txn, chunk, number } = key;
                    return Err(Error::Conflict { txn, chunk, number });
                }
            }
        }
        let now = Instant::now();
        let mut changes = Vec::with_capacity(fresh.len());
        for Decoded { rows, header, payload } in fresh {
            let key = rows.key;
            replicas.prepare(header.spec.clone(), Arc::new(rows), now);
            changes.push(Change::PutPart(key, Box::new(header), payload));
        }
        // Submitted even without changes: an earlier copy of a part may still be in the queue ahead of this entry.
        Ok(self.journal.submit(changes))
    }
}

/// Refuses a tombstone that conflicts with another transaction, or that exceeds the limit of unpurged deletes.
fn check_delete(replicas: &Replicas, key: PartKey, tombstone: &Tombstone) -> Result<(), Error> {
    let chunk = key.chunk;
    check_reservation(replicas, key, tombstone)?;
    if !tombstone.takes_rows() {
        return Ok(());
    }
    if replicas.deletes_cost(chunk) >= DELETES_COST_MAX {
        let what = format!("chunk {chunk} has too many deletes whose rows are not purged yet");
        return Err(Error::Overloaded(what));
    }
    Ok(())
}

/// Refuses a tombstone that conflicts with another transaction.
fn check_reservation(
    replicas: &Replicas,
    key: PartKey,
    tombstone: &Tombstone,
) -> Result<(), Error> {
    let chunk = key.chunk;
    match replicas.contention(key, tombstone) {
        Some(Contention::Committed(what)) => Err(Error::Contended { chunk, what }),
        Some(Contention::Pending(what)) => Err(Error::Reserved { chunk, what }),
        None => Ok(()),
    }
}
