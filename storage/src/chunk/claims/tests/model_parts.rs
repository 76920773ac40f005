//! The steps that the models take at a real replica, without a journal.

use hypertide_proto::{
    decision::{Decision, Fate},
    ids::TableId,
};

use super::*;
use crate::{
    ChunkSpec, Error, Tombstone,
    chunk::{Admission, Rows},
    store::admit::check_part,
    tables::PartKey,
};

pub(super) fn spec_of(chunk: ChunkId) -> ChunkSpec {
    ChunkSpec {
        chunk,
        table: TableId(1),
        time_column: None,
        order_columns: Vec::new(),
        origin: Vec::new(),
    }
}

pub(super) fn build_part(key: PartKey, epoch: Epoch, tombstone: Tombstone) -> Arc<Rows> {
    Arc::new(Rows {
        key,
        epoch,
        hash: tombstone.encode().expect("it is small").hash,
        batches: Vec::new(),
        spilled: None,
        tombstone: Some(tombstone),
        journal_bytes: 0,
        charge: Arc::default(),
        index: Default::default(),
    })
}

pub(super) fn deliver_part(
    node: &mut Replicas,
    part: Arc<Rows>,
    compared: Csn,
    now: Instant,
) -> Result<(), Error> {
    if check_part(node, &part, compared, now)? == Admission::New {
        node.prepare(spec_of(part.key.chunk), part, now);
        node.advance_claims(now);
    }
    Ok(())
}

pub(super) fn deliver_fate(node: &mut Replicas, txn: TxnId, fate: Fate, now: Instant) {
    node.decide(&Decision { txn, fate }, true, now);
    node.end_claims([txn].into_iter(), now);
}
