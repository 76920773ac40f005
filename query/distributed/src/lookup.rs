//! Lookups: one small request for the few rows of an ordinary table that pass some tests, and one reply.
//!
//! ```text
//! shape   table, columns, keys: id, lower(email)     encoded once; the data node keeps it decoded
//! rows    key 1 in ('a@example.com'), first 10       sent with each request
//! ```
//!
//! A lookup reads a snapshot as a scan does. After any error its caller can run a plan instead, which waits, changes replicas
//! and reports errors.

pub mod keyed_rows;
mod reply_cache;
pub mod reservation;

use std::{collections::HashMap, pin::pin, sync::Arc, time::Instant};

use arrow::{
    array::RecordBatch,
    compute::SortOptions,
    datatypes::SchemaRef,
    error::ArrowError,
    ipc::writer::{DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions},
};
use arrow_flight::{FlightData, utils::flight_data_to_arrow_batch};
use bytes::Bytes;
use datafusion::{
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{ExecutionPlan, projection::ProjectionExec},
};
use datafusion_proto::bytes::physical_plan_to_bytes_with_extension_codec;
use hypertide_proto::{
    call_stream::LOOK_UP,
    error::{Code, RpcError},
    ids::TableId,
    predicate::Test,
    wire::query::{ExecuteReply, FragmentMetrics},
};
use serde::{Deserialize, Serialize};

pub use self::reply_cache::LookupCache;
use self::{
    reply_cache::{CachedShape, ReplyPlace},
    reservation::{CarriedReply, CarriedReservation},
};
use crate::{
    ChunkScanExec, FragmentCodec, ScanSpec, ScannedChunk, StatementContext,
    failover::hedge::{Slow, silent, slow},
    request::{await_own_parts, count_reads, out_of_time, request},
    route::{Fragment, ScanChunk, route},
    template::EncodedFragment,
};

/// Greatest number of rows that a lookup returns.
pub const LOOKUP_ROWS_MAX: usize = 1024;
/// Greatest size of these rows, in bytes.
pub const LOOKUP_BYTES_MAX: usize = 1 << 20;

/// The part of a lookup that is the same in each execution.
#[derive(Debug)]
pub struct LookupShape {
    /// A projection of the keys over the scan, or the scan alone.
    plan: Bytes,
    table: TableId,
    /// Columns of the rows.
    pub schema: SchemaRef,
    cached: CachedShape,
}

/// The rows that one execution asks for.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct WantedRows {
    /// Tests that each row passes, with the positions of their keys.
    pub tests: Vec<(usize, Test)>,
    /// The branches of an OR, if there is one. Each row also passes all tests of some branch.
    pub branches: Vec<Vec<(usize, Test)>>,
    /// Number of rows that suffice. If there is an order, they are its first ones and their ties.
    pub first: Option<usize>,
    /// The leading keys of the order. Without any, that of the scan counts.
    pub order: Vec<KeyOrder>,
}

/// An order by the key at a position.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct KeyOrder {
    pub key: usize,
    pub descending: bool,
    pub nulls_first: bool,
}

/// The part of a request that a [`LookupShape`] lacks.
#[derive(Debug, Serialize, Deserialize)]
pub struct LookupRows {
    pub wanted: WantedRows,
    pub chunks: Vec<ScannedChunk>,
}

impl KeyOrder {
    pub const fn options(self) -> SortOptions {
        SortOptions { descending: self.descending, nulls_first: self.nulls_first }
    }
}

impl LookupShape {
    /// Creates the lookup by these expressions over the columns of a scan. The scan must test the keys that are columns.
    pub fn new(spec: ScanSpec, keys: Vec<PhysicalExprRef>) -> Result<Self> {
        let table = spec.table;
        let mut plan: Arc<dyn ExecutionPlan> = Arc::new(ChunkScanExec::received(spec, 1));
        let schema = plan.schema();
        if !keys.is_empty() {
            let keys = keys.into_iter().enumerate().map(|(at, key)| (key, at.to_string()));
            plan = Arc::new(ProjectionExec::try_new(keys, plan)?);
        }
        let plan = physical_plan_to_bytes_with_extension_codec(plan, &FragmentCodec)?;
        Ok(Self { plan, table, schema, cached: CachedShape::default() })
    }

    /// Returns the wanted rows of a fragment's chunks; `None` if they are too many.
    pub async fn fetch(
        &self,
        statement: &StatementContext,
        fragment: &Fragment,
        wanted: WantedRows,
        reservation: Option<Box<CarriedReservation>>,
    ) -> Result<Option<RecordBatch>, RpcError> {
        let place = match statement.lookups.as_ref().filter(|_| reservation.is_none()) {
            Some(cache) => cache.place_of(&self.cached, &wanted, fragment, &statement.snapshot)?,
            None => None,
        };
        let reply = match place.as_ref().and_then(ReplyPlace::find) {
            Some(cached) => cached,
            None => {
                let reply =
                    Box::pin(self.ask_for(statement, fragment, wanted, reservation)).await?;
                place.into_iter().for_each(|place| place.keep(&reply));
                reply
            }
        };
        let ExecuteReply { header, body, metrics, .. } = reply;
        if header.is_empty() {
            return Ok(None);
        }
        let rows = decode_rows(header, body, &self.schema).map_err(internal)?;
        let database = statement.snapshot.image.catalog.database_id();
        statement.statistics.count_in_table(database, self.table, |table| table.scans += 1);
        let metrics = metrics.unwrap_or_else(|| FragmentMetrics {
            rows: rows.num_rows() as u64,
            ..FragmentMetrics::default()
        });
        count_reads(&statement.statistics, database, Some(self.table), &metrics);
        Ok(Some(rows))
    }

    async fn ask_for(
        &self,
        statement: &StatementContext,
        fragment: &Fragment,
        wanted: WantedRows,
        reservation: Option<Box<CarriedReservation>>,
    ) -> Result<ExecuteReply, RpcError> {
        let scanned = |ScanChunk { id, time, last, .. }: &ScanChunk| ScannedChunk {
            id: *id,
            time: *time,
            last: *last,
            since: None,
        };
        let rows = LookupRows { wanted, chunks: fragment.chunks.iter().map(scanned).collect() };
        let scan_rows = rmp_serde::to_vec(&rows).map_err(internal)?.into();
        let encoded =
            EncodedFragment { version: crate::PLAN_VERSION, plan: self.plan.clone(), scan_rows };
        let asking = ask_replicas(statement, fragment, &encoded, reservation);
        tokio::time::timeout_at(statement.deadline.into(), asking)
            .await
            .map_err(|_| out_of_time())?
    }
}

impl LookupRows {
    /// Decodes the rows of a request.
    pub fn decode(bytes: &[u8]) -> Result<Self, RpcError> {
        rmp_serde::from_slice(bytes).map_err(|error| RpcError::new(Code::Invalid, error))
    }
}

/// Returns the reply with these rows.
pub fn encode_reply(rows: &RecordBatch) -> Result<ExecuteReply, RpcError> {
    let encoded = IpcDataGenerator::default().encode(
        rows,
        &mut DictionaryTracker::new(false),
        &IpcWriteOptions::default(),
        &mut IpcWriteContext::default(),
    );
    let data = FlightData::from(encoded.map_err(internal)?.1);
    Ok(ExecuteReply { header: data.data_header, body: data.data_body, ..ExecuteReply::default() })
}

/// Returns the rows of a [reply](encode_reply).
pub fn decode_rows(
    header: Bytes,
    body: Bytes,
    schema: &SchemaRef,
) -> Result<RecordBatch, ArrowError> {
    let data = FlightData::new().with_data_header(header).with_data_body(body);
    flight_data_to_arrow_batch(&data, Arc::clone(schema), &HashMap::new())
}

/// Asks the node of a fragment, and also another replica if that node is slow. The first answer counts.
async fn ask_replicas(
    statement: &StatementContext,
    fragment: &Fragment,
    encoded: &EncodedFragment,
    reservation: Option<Box<CarriedReservation>>,
) -> Result<ExecuteReply, RpcError> {
    let began = Instant::now();
    // A reservation needs its node, however late that answers.
    let reserves = reservation.is_some();
    let mut first = pin!(ask(statement, fragment, encoded, reservation));
    let slow = tokio::select! {
        biased;
        reply = &mut first => {
            statement.latencies.answered(began.elapsed());
            return reply;
        }
        slow = slow(statement, fragment.node), if statement.hedged && !reserves => slow,
        slow = silent(statement, fragment.node), if statement.hedged && reserves => slow,
    };
    if slow == Slow::Silent {
        statement.suspects.add(fragment.node);
    }
    let others = route(&fragment.chunks, &[fragment.node].into());
    let Ok([other]) = others.as_deref() else { return first.await };
    tokio::select! {
        biased;
        reply = first => reply,
        reply = Box::pin(ask(statement, other, encoded, None)) => reply,
        _ = Box::pin(silent(statement, other.node)) => {
            Err(RpcError::new(Code::Unavailable, "the data node does not respond"))
        }
    }
}

async fn ask(
    statement: &StatementContext,
    fragment: &Fragment,
    encoded: &EncodedFragment,
    reservation: Option<Box<CarriedReservation>>,
) -> Result<ExecuteReply, RpcError> {
    let node = statement.snapshot.image.catalog.data_node(fragment.node).ok_or_else(|| {
        RpcError::new(Code::NotFound, format_args!("data node {} does not exist", fragment.node))
    })?;
    let mut request = request(statement, fragment, encoded.clone())?;
    let writer = reservation.filter(|own| own.node == fragment.node).map(|own| {
        request.prepare = Some(own.prepare);
        request.condition = own.condition;
        request.selection = own.selection;
        own.reply
    });
    await_own_parts(statement, fragment).await;
    let mut reply = LOOK_UP.call(&statement.channels, &node.rpc, request).await?;
    if let Some(writer) = writer {
        if reply.found.is_some() {
            statement.catalog.hints().note_prepared(reply.prepared.as_ref());
        }
        // The writer may have given up.
        writer.send(CarriedReply { prepared: reply.prepared, found: reply.found.take() }).ok();
    }
    Ok(reply)
}

fn internal(error: impl std::fmt::Display) -> RpcError {
    RpcError::new(Code::Internal, error)
}
