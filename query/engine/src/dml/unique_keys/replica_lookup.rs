//! Asks one replica of each chunk for the rows that have the keys of new ones, without a query plan.
//!
//! A data node answers from its key filter, and scans only for doubtful keys. If one does not answer, the caller runs a query,
//! which can wait for decisions and change replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::{concat_batches, take_record_batch},
    datatypes::Schema,
};
use futures::future::try_join_all;
use hypertide_distributed::OwnRows;
use hypertide_meta::{
    Image,
    catalog::{Chunk, ChunkState, Health, Hypertable, Rule, Table},
};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{NodeId, Rid},
    schema::Column,
    version::ClusterVersion,
    wire::storage::{self as messages, EncodedRows, FindKeysRequest},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::call::key_kernel,
    pg_types::{pg_type::PgType, stored_form::from_stored},
};
use hypertide_storage::{
    KEY_LOOKUP_TIMEOUT, KeyLookup,
    batch::{bytes_of, decode, encode_quickly},
};
use hypertide_write::split_by_chunk::split;

use crate::session::Frame;

/// Greatest size of the keys of a batch, which must fit into one message.
const KEYS_BYTES_MAX: usize = 16 << 20;

/// The lookups for the keys of a batch.
pub(super) struct ReplicaLookups {
    pub(super) by_disk: BTreeMap<Rid, Vec<messages::KeyLookup>>,
    /// True if each row has a chunk, and no row has a sealed generation.
    pub(super) has_only_open_chunks: bool,
}

impl ReplicaLookups {
    /// Divides the keys among the chunks of `image`, which is at least as new as the snapshot, and notes the read for the
    /// transaction block. Returns `None` if only a query can search for them.
    pub(super) fn plan(
        frame: &Frame,
        table: &Table,
        image: &Image,
        own: Option<OwnRows>,
        rows: &RecordBatch,
    ) -> Result<Option<Self>, Error> {
        let current = image.catalog.table(table.id);
        if !may_ask_replicas(frame, table) || current.is_none_or(|now| !has_same_kind(now, table)) {
            return Ok(None);
        }
        let Some(keys) = key_columns(table, rows)? else { return Ok(None) };
        let suspects = frame.engine.suspects.now();
        let mut lookups = Self { by_disk: BTreeMap::new(), has_only_open_chunks: true };
        for group in split(table, &frame.engine.edges.get(table, &image.catalog), rows)? {
            let chunks: Vec<&Chunk> = image.catalog.chunks_at(table.id, &group.point).collect();
            lookups.has_only_open_chunks &=
                matches!(chunks[..], [only] if only.state == ChunkState::Open);
            for chunk in chunks {
                let Some(rid) =
                    choose_replica(image, chunk, &suspects).filter(|_| group.lies_in(chunk))
                else {
                    return Ok(None);
                };
                let keys = take_record_batch(&keys, &UInt32Array::from(group.rows.clone()))?;
                let own =
                    own.as_ref().map(|own| own.of_chunk(chunk.id)).filter(|own| own.parts > 0);
                let at_snapshot = frame.snapshot.image.catalog.chunk(chunk.id);
                lookups.by_disk.entry(rid).or_default().push(messages::KeyLookup {
                    chunk: chunk.id.0,
                    snapshot: frame.snapshot.csn.0,
                    last_csn: at_snapshot.map_or(0, |chunk| chunk.last_csn.0),
                    txn: own.map(|own| own.txn.into()),
                    own_parts: own.map_or(0, |own| own.parts),
                    keys: Some(encode_quickly(&keys)?.into()),
                });
            }
        }
        if let Some(reads) = &frame.ctx.statement().block_reads {
            reads.note_read(table, frame.snapshot.csn);
        }
        Ok(Some(lookups))
    }

    /// Returns the rows that the replicas find, with the table's columns; `None` if one of them did not answer.
    pub(super) async fn fetch_rows(
        self,
        frame: &Frame,
        table: &Table,
        image: &Image,
    ) -> Result<Option<RecordBatch>, Error> {
        let Some(cluster) = frame.engine.catalog.cluster() else { return Ok(None) };
        let columns: EncodedRows =
            encode_quickly(&RecordBatch::new_empty(table.columns.to_stored()))?.into();
        let calls = self.by_disk.into_iter().map(|(rid, lookups)| {
            let request = FindKeysRequest {
                cluster: cluster.0.to_vec().into(),
                rid: Some(rid.into()),
                lookups,
                columns: Some(columns.clone()),
            };
            call_replica(frame, image, rid.node, request)
        });
        let replies = match try_join_all(calls).await {
            Ok(replies) => replies,
            Err(error) => {
                tracing::debug!(%error, "a lookup of keys failed; a query searches for them");
                return Ok(None);
            }
        };
        let schema = table.columns.to_arrow();
        let mut found = Vec::new();
        for rows in replies.into_iter().flatten() {
            for batch in decode(&rows.payload, rows.decoded_bytes)? {
                let columns = batch.columns().iter().zip(schema.fields());
                let columns = columns.map(|(values, field)| from_stored(values, field.data_type()));
                found.push(RecordBatch::try_new(
                    Arc::clone(&schema),
                    columns.collect::<Result<_, _>>()?,
                )?);
            }
        }
        Ok(Some(concat_batches(&schema, &found)?))
    }
}

/// Returns true if replicas may check the keys of a statement. In REPEATABLE READ and after DDL in a transaction block, only
/// the planner knows which chunks the statement may read.
pub(super) fn may_ask_replicas(frame: &Frame, table: &Table) -> bool {
    table.hypertable().is_some()
        && !table.columns.keys.is_empty()
        && frame.ctx.statement().pushdown
        && frame.snapshot.view.is_none()
        && frame.engine.staged.is_none()
        && frame.snapshot.image.catalog.cluster_version() >= ClusterVersion::SMALL_WRITES
}

/// Returns the time and the other columns that all keys contain and that data nodes can compare, under their stored names.
/// Returns `None` unless these include every partitioning column.
fn key_columns(table: &Table, rows: &RecordBatch) -> Result<Option<RecordBatch>, Error> {
    let is_usable = |column: &Column| {
        let mut keys = table.columns.keys.iter();
        // Replicas find no row for a NULL.
        keys.all(|key| {
            key.columns.iter().any(|name| name == column.stored_name())
                && !(key.nulls_not_distinct && column.nullable)
        }) && column.older.is_none()
            && column.stored_precision.is_none()
            && column.column_type.is_stored_as_is()
            && key_kernel(PgType::of_column(column.column_type)).is_none()
            && KeyLookup::supports_series(&column.column_type.to_arrow())
    };
    let columns = table.columns.columns.iter().zip(rows.columns());
    let mut columns: Vec<_> = columns.filter(|(column, _)| is_usable(column)).collect();
    for dimension in table.hypertable().into_iter().flat_map(|table| &table.dimensions) {
        match columns.iter().position(|(column, _)| column.name == dimension.column) {
            None => return Ok(None),
            Some(at) if matches!(dimension.rule, Rule::Time { .. }) => columns.swap(0, at),
            Some(_) => {}
        }
    }
    let stored =
        columns.into_iter().map(|(column, values)| (column.to_stored_field(), Arc::clone(values)));
    let (fields, arrays): (Vec<_>, Vec<_>) = stored.unzip();
    let keys = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
    let has_time = KeyLookup::supports_time(keys.schema_ref().field(0).data_type());
    Ok((has_time && bytes_of(&keys) <= KEYS_BYTES_MAX).then_some(keys))
}

/// Returns the first healthy in-sync replica, so that only one needs a key filter.
fn choose_replica(image: &Image, chunk: &Chunk, suspects: &BTreeSet<NodeId>) -> Option<Rid> {
    let is_healthy = |rid: &Rid| {
        let node = image.catalog.data_node(rid.node);
        !suspects.contains(&rid.node) && node.is_some_and(|node| node.health == Health::Up)
    };
    chunk.in_sync.iter().copied().find(is_healthy).filter(|_| chunk.state != ChunkState::Damaged)
}

async fn call_replica(
    frame: &Frame,
    image: &Image,
    node: NodeId,
    request: FindKeysRequest,
) -> Result<Option<EncodedRows>, RpcError> {
    let address = &image.catalog.data_node(node).expect("the replica was chosen by this image").rpc;
    let mut client = frame.engine.channels.linked_storage(address)?;
    let deadline = frame.deadline.min(Instant::now() + KEY_LOOKUP_TIMEOUT);
    match tokio::time::timeout_at(deadline.into(), client.find_keys(request)).await {
        Ok(reply) => Ok(reply?.into_inner().rows),
        Err(_) => Err(RpcError::new(Code::DeadlineExceeded, "no response before the deadline")),
    }
}

/// Compares two rows of a table without the counter of chunk names, of which a compiled statement has an old value.
fn has_same_kind(one: &Table, other: &Table) -> bool {
    match one.hypertable().zip(other.hypertable()) {
        Some((one, other)) => *one == Hypertable { next_chunk: one.next_chunk, ..other.clone() },
        None => one.kind == other.kind,
    }
}
