//! The data node's side of a [reservation](hypertide_distributed::lookup::reservation) that has come with a lookup: it chooses the
//! rows and makes their part. Where its coordinator might choose others, it reserves nothing.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    compute::{SortOptions, take_arrays},
    row::{RowConverter, Rows, SortField},
};
use hypertide_distributed::lookup::keyed_rows::{
    ColumnOrder, FirstRows, KeyedTombstone, RowSelection, values_of,
};
use hypertide_proto::{
    ids::{ChunkId, Epoch, TxnId},
    wire::{
        query::{ExecuteRequest, FoundPart},
        storage::{PrepareReply, PrepareRequest},
    },
};
use hypertide_runtime::Error;
use hypertide_sql::{functions::call::comparison_keys, pg_types::pg_type::PgType};
use hypertide_storage::{ClaimOwner, DataNode, TombstoneRole, WantedPlaces};

use super::FragmentRunner;

/// Number of the next claim. Coordinators count theirs upwards.
static NEXT_CLAIM: AtomicU64 = AtomicU64::new(u64::MAX);

/// The parts that a lookup has to prepare.
pub(super) struct DueReservation {
    prepare: PrepareRequest,
    found: FoundPart,
    /// Set if the node has chosen among the free rows.
    claim: Option<LookupClaim>,
}

/// Keeps other lookups from choosing the same free rows, until it is dropped.
struct LookupClaim {
    node: Arc<DataNode>,
    owner: ClaimOwner,
}

impl FragmentRunner {
    /// Returns the reservation for the rows that a lookup has found; `None` if it makes none.
    pub(super) fn reservation_for(
        &self,
        request: &ExecuteRequest,
        mut prepare: PrepareRequest,
        rows: &RecordBatch,
    ) -> Result<Option<DueReservation>, Error> {
        let rows = match &request.condition {
            Some(own) => self.preparer.filter(&own.filter)?.filter_rows(own, rows)?,
            None => rows.clone(),
        };
        let RowSelection { tombstone, first } = RowSelection::decode(&request.selection)?;
        let Some((txn, part)) = prepare.txn.zip(prepare.parts.last_mut()) else { return Ok(None) };
        let Some(spec) = &part.spec else { return Ok(None) };
        let txn = txn.into();
        let chunk = ChunkId(spec.chunk);
        let mut keys = tombstone.keys_of(&rows)?;
        let mut claim = None;
        if let Some(first) = first.filter(|first| rows.num_rows() > first.count) {
            let Some(order) = sort_candidates(&first, &rows, &keys)? else { return Ok(None) };
            keys = take_arrays(&keys, &order, None)?;
            let chosen = match first.skips_held {
                true => claim.insert(LookupClaim::new(&self.node, txn)).claim_free(
                    chunk,
                    Epoch(part.epoch),
                    &tombstone,
                    &keys,
                    &first,
                )?,
                false => (0..).take(first.count).collect(),
            };
            if chosen.len() < first.count {
                return Ok(None);
            }
            keys = take_arrays(&keys, &UInt32Array::from(chosen), None)?;
        }
        let Some(tombstone) = tombstone.with_keys(&keys)? else { return Ok(None) };
        let encoded = tombstone.encode()?;
        part.hash = encoded.hash.to_be_bytes().to_vec().into();
        (part.payload, part.decoded_bytes) = (encoded.payload, encoded.decoded_bytes);
        let places = tombstone.touched.expect("it lists its places");
        let found = FoundPart { hash: part.hash.clone(), places, compared_csn: 0 };
        Ok(Some(DueReservation { prepare, found, claim }))
    }
}

impl DueReservation {
    /// Prepares the parts. After a refusal the writer reserves the rows by itself, and then learns the reason.
    pub(super) async fn make(self, node: &Arc<DataNode>) -> (Option<PrepareReply>, FoundPart) {
        let mut prepared = node.prepare(self.prepare).await.ok();
        if let Some(reply) = &mut prepared
            && self.claim.is_some()
        {
            reply.latest_csn = None;
        }
        // The part that the node has made is the last one.
        let compared_csn = prepared.and_then(|own| own.witnessed).map_or(0, |own| own.compared_csn);
        (prepared, FoundPart { compared_csn, ..self.found })
    }
}

impl LookupClaim {
    fn new(node: &Arc<DataNode>, txn: TxnId) -> Self {
        let statement = NEXT_CLAIM.fetch_sub(1, Ordering::Relaxed);
        Self { node: Arc::clone(node), owner: ClaimOwner { txn, statement } }
    }

    /// Claims the first free rows with these keys, and returns their positions.
    fn claim_free(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        tombstone: &KeyedTombstone,
        keys: &[ArrayRef],
        first: &FirstRows,
    ) -> Result<Vec<u32>, Error> {
        let TombstoneRole::Lock(strength) = tombstone.role else { return Ok(Vec::new()) };
        let wanted = tombstone.places_of(keys)?.into_iter().map(|place| WantedPlaces {
            chunk,
            epoch,
            snapshot: tombstone.snapshot,
            places: Some(vec![place]),
            scope: tombstone.scope,
            strength,
        });
        let wanted: Vec<_> = wanted.collect();
        Ok(self.node.store().claim_free(self.owner, &wanted, first.count, first.skips_changed)?)
    }
}

impl Drop for LookupClaim {
    fn drop(&mut self) {
        self.node.store().release_claims(self.owner);
    }
}

/// Returns the positions of rows in their order, and then by their keys; `None` if the coordinator has to break a tie.
fn sort_candidates(
    first: &FirstRows,
    rows: &RecordBatch,
    keys: &[ArrayRef],
) -> Result<Option<UInt32Array>, Error> {
    let mut columns = Vec::new();
    for &ColumnOrder { ref column, descending, nulls_first } in &first.order {
        let values =
            comparison_keys(&values_of(column, rows)?, PgType::of_column(column.column_type))?;
        columns.push((values, SortOptions { descending, nulls_first }));
    }
    if first.skips_held {
        columns.extend(keys.iter().map(|values| (Arc::clone(values), SortOptions::default())));
    }
    if columns.is_empty() {
        return Ok(None);
    }
    let values = sortable_rows(columns)?;
    let mut sorted: Vec<_> = values.iter().zip(0..).collect();
    sorted.sort_unstable();
    let last_and_next = sorted.get(first.count.saturating_sub(1)..=first.count);
    let is_decided = matches!(last_and_next, Some([(last, _), (next, _)]) if last != next);
    Ok(is_decided.then(|| UInt32Array::from_iter_values(sorted.iter().map(|(_, at)| *at))))
}

fn sortable_rows(columns: Vec<(ArrayRef, SortOptions)>) -> Result<Rows, Error> {
    let with_field = |(values, options): (ArrayRef, _)| {
        (SortField::new_with_options(values.data_type().clone(), options), values)
    };
    let (fields, values): (Vec<_>, Vec<_>) = columns.into_iter().map(with_field).unzip();
    Ok(RowConverter::new(fields)?.convert_columns(&values)?)
}
