//! A reservation that travels with a lookup. The data node makes it only if it finds rows that pass a condition.
//!
//! To its writer it is a `Prepare` that may be lost: perhaps no lookup takes it.

use std::sync::{Arc, Mutex, PoisonError};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use bytes::Bytes;
use datafusion::{
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{empty::EmptyExec, filter::FilterExec},
};
use datafusion_proto::bytes::physical_plan_to_bytes_with_extension_codec;
use hypertide_proto::{
    error::RpcError,
    ids::{NodeId, TableId},
    wire::{
        query::{ExecuteReply, FoundPart, RowCondition},
        storage::{PrepareReply, PrepareRequest},
    },
};
use tokio::sync::oneshot;

use super::encode_reply;
use crate::FragmentCodec;

#[derive(Debug)]
pub struct CarriedReservation {
    pub table: TableId,
    pub node: NodeId,
    /// `None` if the lookup tests the whole condition.
    pub condition: Option<RowCondition>,
    /// An encoded [`RowSelection`](super::keyed_rows::RowSelection).
    pub selection: Bytes,
    /// The node replaces its last part.
    pub prepare: PrepareRequest,
    /// Dropped unless the node answers.
    pub reply: oneshot::Sender<CarriedReply>,
}

/// The answer of the node.
#[derive(Debug)]
pub struct CarriedReply {
    /// `None` unless it has accepted the parts.
    pub prepared: Option<PrepareReply>,
    /// The part that it has made, even if it has refused it.
    pub found: Option<FoundPart>,
}

/// The reservation that waits for the lookup of the rows that a statement changes or locks.
#[derive(Debug, Default)]
pub struct WaitingReservation(Mutex<Option<Box<CarriedReservation>>>);

impl WaitingReservation {
    pub fn put(&self, reservation: CarriedReservation) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(reservation));
    }

    /// Takes it out if it is for this table.
    pub fn take_for(&self, table: TableId) -> Option<Box<CarriedReservation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take_if(|own| own.table == table)
    }
}

/// Encodes a condition over some inputs, for all executions.
pub fn encode_filter(condition: PhysicalExprRef, inputs: SchemaRef) -> Result<Bytes> {
    let filter = FilterExec::try_new(condition, Arc::new(EmptyExec::new(inputs)))?;
    physical_plan_to_bytes_with_extension_codec(Arc::new(filter), &FragmentCodec)
}

/// Returns an [encoded filter](encode_filter) with one row of its inputs.
pub fn encode_condition(
    filter: Bytes,
    columns: Vec<String>,
    inputs: &RecordBatch,
) -> Result<RowCondition, RpcError> {
    let ExecuteReply { header, body, .. } = encode_reply(inputs)?;
    Ok(RowCondition { filter, columns, header, body })
}
