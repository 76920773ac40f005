//! Leaf operator for the rows that a fragment receives: within its plan, or from other data nodes.

use std::{fmt, io::Cursor, sync::Arc};

use arrow::{
    datatypes::SchemaRef,
    ipc::{reader::StreamReader, writer::StreamWriter},
};
use arrow_flight::{FlightData, decode::FlightRecordBatchStream, error::FlightError};
use bytes::Bytes;
use datafusion::{
    common::tree_node::TreeNodeRecursion,
    error::{DataFusionError, Result},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    physical_expr::PhysicalExprRef,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_proto::{error::RpcError, wire::query::TakeShareRequest};
use serde::{Deserialize, Serialize};

use super::{Plan, ShareStore, single_partition};
use crate::{
    failover::answer_buffer::Rows,
    request::{flight_error, whole_answer},
};

/// Number of shares that are requested ahead. Each takes the window of an answer, outside of the memory of queries.
const SHARES_AHEAD: usize = 4;

/// The place of a share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ShareAddress {
    pub(super) rpc: String,
    pub(super) ticket: String,
    pub(super) share: u32,
}

#[derive(Debug)]
pub(crate) struct ReceivedRowsExec {
    /// An Arrow IPC stream with the schema, and with the rows of a broadcast.
    pub(crate) sent: Bytes,
    pub(crate) shares: Vec<ShareAddress>,
    properties: Arc<PlanProperties>,
}

impl ReceivedRowsExec {
    pub(crate) fn decode(sent: Bytes, shares: Vec<ShareAddress>) -> Result<Plan> {
        let schema = StreamReader::try_new(&sent[..], None)?.schema();
        Ok(Arc::new(Self { sent, shares, properties: single_partition(schema) }))
    }

    pub(crate) fn of_shares(schema: &SchemaRef, shares: Vec<ShareAddress>) -> Result<Plan> {
        Self::decode(StreamWriter::try_new(Vec::new(), schema)?.into_inner()?.into(), shares)
    }

    /// Returns the operator with these rows. `check_size` sees their bytes so far after each batch.
    pub(super) async fn of_rows(
        mut rows: SendableRecordBatchStream,
        context: &TaskContext,
        mut check_size: impl FnMut(usize) -> Result<()>,
    ) -> Result<Plan> {
        let memory = MemoryConsumer::new("rows of a broadcast").register(context.memory_pool());
        let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema())?;
        while let Some(batch) = rows.try_next().await? {
            writer.write(&batch)?;
            check_size(writer.get_ref().len())?;
            memory.try_resize(writer.get_ref().len())?;
        }
        Self::decode(
            Bytes::from_owner(ReservedBytes { bytes: writer.into_inner()?, _memory: memory }),
            Vec::new(),
        )
    }
}

struct ReservedBytes {
    bytes: Vec<u8>,
    _memory: MemoryReservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn take_share(address: ShareAddress, store: Arc<ShareStore>) -> Result<Rows, RpcError> {
    let ShareAddress { rpc, ticket, share } = address;
    let answer =
        store.channels.fragments(&rpc)?.take_share(TakeShareRequest { ticket, share }).await;
    let data = whole_answer(answer?.into_inner(), None)
        .map_ok(|own| FlightData::new().with_data_header(own.header).with_data_body(own.body));
    Ok(FlightRecordBatchStream::new_from_flight_data(data.map_err(FlightError::from))
        .map_err(flight_error)
        .boxed())
}

impl DisplayAs for ReceivedRowsExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: shares={}", self.name(), self.shares.len())
    }
}

impl ExecutionPlan for ReceivedRowsExec {
    fn name(&self) -> &'static str {
        "ReceivedRowsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    crate::rebuild_with_inputs!(|own, []| own);

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = if self.shares.is_empty() {
            stream::iter(StreamReader::try_new(Cursor::new(self.sent.clone()), None)?)
                .err_into()
                .boxed()
        } else {
            let store = ShareStore::of(&context)?;
            let shares = stream::iter(self.shares.clone())
                .map(move |own| take_share(own, Arc::clone(&store)));
            shares
                .buffer_unordered(SHARES_AHEAD)
                .try_flatten()
                .map_err(|error| DataFusionError::External(Box::new(error)))
                .boxed()
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
