//! Requests that look up unique keys: `FindKeys`, and the `Prepare` of an ordered append.

use std::time::{Duration, Instant};

use arrow::{array::RecordBatch, compute::concat_batches};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn},
    wire::{
        required,
        storage::{self as messages, EncodedRows},
    },
};

use super::Service;
use crate::{ChunkStore, Error, KeyLookup, OwnParts, batch};

/// Longest wait for decisions that the reader's snapshot has, and the pause between two checks. They are usually on their way.
const DECISION_PATIENCE: Duration = Duration::from_millis(100);
const DECISION_PAUSE: Duration = Duration::from_micros(500);

impl Service {
    /// Refuses an ordered append if one of its keys has a row.
    pub(super) async fn require_absent(
        &self,
        lookups: Vec<messages::KeyLookup>,
    ) -> Result<(), RpcError> {
        if lookups.is_empty() {
            return Ok(());
        }
        #[cfg(feature = "bug_ordered_unchecked")]
        if hypertide_proto::planted::shown("bug_ordered_unchecked") {
            return Ok(());
        }
        let found = self.blocking(|node| {
            node.store().find_keys(&receive_lookups(node.store(), lookups)?, None)
        });
        match found.await?.batches.is_empty() {
            true => Ok(()),
            false => Err(RpcError::new(Code::Contended, "a key of the ordered append has a row")),
        }
    }

    /// Returns the rows that have one of the keys, if there are any.
    pub(super) async fn find_rows(
        &self,
        lookups: Vec<messages::KeyLookup>,
        columns: EncodedRows,
    ) -> Result<Option<EncodedRows>, RpcError> {
        self.blocking(move |node| {
            let columns = decode_batch(&columns)?.schema();
            let lookups = receive_lookups(node.store(), lookups)?;
            let found = node.store().find_keys(&lookups, Some(&columns))?;
            if found.batches.is_empty() {
                return Ok(None);
            }
            let rows = concat_batches(&columns, &found.batches)
                .map_err(|error| Error::Invalid(format!("cannot join the found rows: {error}")))?;
            Ok(Some(batch::encode(&rows)?.into()))
        })
        .await
    }
}

impl From<batch::Encoded> for EncodedRows {
    fn from(rows: batch::Encoded) -> Self {
        Self { payload: rows.payload, decoded_bytes: rows.decoded_bytes }
    }
}

/// Decodes lookups, and waits briefly for the commits that they need. Blocking.
fn receive_lookups(
    store: &ChunkStore,
    lookups: Vec<messages::KeyLookup>,
) -> Result<Vec<KeyLookup>, Error> {
    let lookups = lookups.into_iter().map(decode_lookup).collect::<Result<Vec<_>, _>>()?;
    let deadline = Instant::now() + DECISION_PATIENCE;
    while !lookups.iter().all(|lookup| store.can_answer(lookup)) && Instant::now() < deadline {
        std::thread::sleep(DECISION_PAUSE);
    }
    Ok(lookups)
}

fn decode_lookup(lookup: messages::KeyLookup) -> Result<KeyLookup, Error> {
    let messages::KeyLookup { chunk, snapshot, last_csn, txn, own_parts, keys } = lookup;
    Ok(KeyLookup {
        chunk: ChunkId(chunk),
        last: Csn(last_csn),
        snapshot: Csn(snapshot),
        own: txn.map(|txn| OwnParts { txn: txn.into(), parts: own_parts }),
        keys: decode_batch(&required(keys, "keys")?)?,
    })
}

fn decode_batch(rows: &EncodedRows) -> Result<RecordBatch, Error> {
    match <[RecordBatch; 1]>::try_from(batch::decode(&rows.payload, rows.decoded_bytes)?) {
        Ok([batch]) => Ok(batch),
        Err(all) => {
            Err(Error::Invalid(format!("a lookup has {} batches instead of one", all.len())))
        }
    }
}
