//! Wire format of a fragment's plan: datafusion-proto with Hypertide's operators as extensions.
//!
//! Functions are sent by name, since both sides register the same ones; PostgreSQL's functions also with the type that the
//! call returns. The encoding changes with DataFusion's major version, with Hypertide's operators and with the meaning of
//! functions, so every fragment carries [`PLAN_VERSION`].

use std::sync::Arc;

use datafusion::{
    common::{internal_err, not_impl_err},
    error::{DataFusionError, Result},
    execution::TaskContext,
    logical_expr::ScalarUDF,
    physical_plan::ExecutionPlan,
};
use datafusion_proto::physical_plan::{PhysicalExtensionCodec, PhysicalProtoConverterExtension};
use hypertide_proto::error::{Code, RpcError};
use hypertide_sql::functions::{check_zone_rules, decode_function, encode_function};
use serde::{Deserialize, Serialize};

use super::{
    AnswerExec, AsofCondition, AsofJoinExec, ChunkScanExec, ScanSpec, ShareWriterExec, State,
    exchange::{ReceivedRowsExec, ShareAddress, ShareLayout},
};

/// Version of the encoding: DataFusion's major version times 100, plus a counter for Hypertide's operators and functions.
pub const PLAN_VERSION: u32 = 5627;
/// Partitions of a received scan before it is bound. More than one, so that no operator above it assumes that a
/// single partition holds all rows.
const UNBOUND_PARTITIONS: usize = 2;

/// Encoded form of a Hypertide operator; datafusion-proto encodes its inputs separately.
#[derive(Debug, Serialize, Deserialize)]
enum Node {
    Scan(Box<ScanSpec>),
    Answer(Vec<State>),
    AsofJoin(AsofCondition),
    ShareWriter(ShareLayout),
    /// An Arrow IPC stream follows.
    ReceivedRows(Vec<ShareAddress>),
}

/// Encodes and decodes Hypertide's operators.
#[derive(Debug)]
pub struct FragmentCodec;

impl PhysicalExtensionCodec for FragmentCodec {
    fn try_decode(
        &self,
        mut bytes: &[u8],
        inputs: &[Arc<dyn ExecutionPlan>],
        _context: &TaskContext,
        _converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let node: Node = rmp_serde::from_read(&mut bytes)
            .map_err(|error| DataFusionError::External(Box::new(error)))?;
        match (node, inputs) {
            (Node::Scan(spec), []) => {
                Ok(Arc::new(ChunkScanExec::received(*spec, UNBOUND_PARTITIONS)))
            }
            (Node::Answer(states), [input]) if states.len() == input.schema().fields().len() => {
                Ok(Arc::new(AnswerExec::new(Arc::clone(input), states)))
            }
            (Node::AsofJoin(condition), [left, right]) => {
                AsofJoinExec::over([left, right].map(Arc::clone), condition)
            }
            (Node::ShareWriter(layout), [input]) => {
                ShareWriterExec::over(Arc::clone(input), layout)
            }
            (Node::ReceivedRows(shares), []) => {
                ReceivedRowsExec::decode(bytes.to_vec().into(), shares)
            }
            _ => internal_err!("a node of the fragment has the wrong inputs"),
        }
    }

    fn try_encode(
        &self,
        node: Arc<dyn ExecutionPlan>,
        bytes: &mut Vec<u8>,
        _converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let mut rest: &[u8] = &[];
        let node = if let Some(scan) = node.downcast_ref::<ChunkScanExec>() {
            Node::Scan(Box::new(scan.spec().clone()))
        } else if let Some(answer) = node.downcast_ref::<AnswerExec>() {
            Node::Answer(answer.states().to_vec())
        } else if let Some(join) = node.downcast_ref::<AsofJoinExec>() {
            Node::AsofJoin(join.condition.clone())
        } else if let Some(writer) = node.downcast_ref::<ShareWriterExec>() {
            Node::ShareWriter(writer.layout.clone())
        } else if let Some(rows) = node.downcast_ref::<ReceivedRowsExec>() {
            rest = &rows.sent;
            Node::ReceivedRows(rows.shares.clone())
        } else {
            return not_impl_err!("{} cannot run on a data node", node.name());
        };
        rmp_serde::encode::write(bytes, &node)
            .map_err(|error| DataFusionError::External(Box::new(error)))?;
        bytes.extend_from_slice(rest);
        Ok(())
    }

    fn try_encode_udf(&self, function: &ScalarUDF, bytes: &mut Vec<u8>) -> Result<()> {
        // Other functions need nothing besides their names.
        bytes.extend(encode_function(function).unwrap_or_default());
        Ok(())
    }

    fn try_decode_udf(&self, name: &str, bytes: &[u8]) -> Result<Arc<ScalarUDF>> {
        match decode_function(name, bytes) {
            Some(function) => check_zone_rules(bytes).map(|()| function).map_err(|message| {
                DataFusionError::External(Box::new(RpcError::new(Code::Version, message)))
            }),
            None => not_impl_err!("this node does not know the function {name}"),
        }
    }
}
