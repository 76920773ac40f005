//! Templates: fragments without the predicate, the indexes and the chunks of their scan.
//!
//! All executions of a cached plan send the same template. So the access node encodes it once, and a data node decodes and
//! prepares it once.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::{
    error::{DataFusionError, Result},
    physical_plan::ExecutionPlan,
};
use hypertide_proto::predicate::{Predicate, Term, Test, Value};
use serde::{Deserialize, Serialize};

use super::{ChunkScanExec, ScanIndex, ScanSpec, copy_plan, fixes_value, scan::ScannedChunk};

/// A fragment as it is sent to one data node.
#[derive(Clone, Debug)]
pub(super) struct EncodedFragment {
    pub(crate) version: u32,
    pub(super) plan: Bytes,
    /// The [`TemplateRows`] if the plan is a template; otherwise empty.
    pub(super) scan_rows: Bytes,
}

/// The parts of a scan that a template lacks.
#[derive(Debug, Serialize, Deserialize)]
pub struct TemplateRows {
    predicate: Predicate,
    indexes: Vec<ScanIndex>,
    chunks: Vec<ScannedChunk>,
}

impl TemplateRows {
    /// Encodes the rows of a scan.
    pub(super) fn encode(spec: ScanSpec) -> Result<Bytes> {
        let ScanSpec { predicate, indexes, chunks, .. } = spec;
        let bytes = rmp_serde::to_vec(&Self { predicate, indexes, chunks });
        bytes.map(Bytes::from).map_err(|error| DataFusionError::External(Box::new(error)))
    }

    /// Decodes the rows of a request.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        rmp_serde::from_slice(bytes).map_err(|error| DataFusionError::External(Box::new(error)))
    }

    /// Returns the scan of a template over these rows.
    pub fn applied_to(self, template: &ScanSpec) -> ScanSpec {
        let Self { predicate, indexes, chunks } = self;
        ScanSpec { predicate, indexes, chunks, ..template.clone() }
    }
}

/// Returns the scan for a template. Its terms keep only what plans depend on: which columns have a single value.
pub(super) fn without_rows(spec: &ScanSpec) -> ScanSpec {
    let blank =
        |term: &Term| Term { column: term.column.clone(), test: Test::In(vec![Value::Int(0)]) };
    let terms = spec.predicate.terms.iter().filter(|term| fixes_value(term)).map(blank).collect();
    ScanSpec {
        predicate: Predicate { terms },
        indexes: Vec::new(),
        chunks: Vec::new(),
        ..spec.clone()
    }
}

/// Copies a template for one execution: its operators get state of their own, and its scan this specification.
pub fn instantiate(
    template: &Arc<dyn ExecutionPlan>,
    spec: &ScanSpec,
) -> Result<Arc<dyn ExecutionPlan>> {
    copy_plan(template, |node| {
        let scan = node.downcast_ref::<ChunkScanExec>();
        Ok(scan.map(|scan| Arc::new(scan.with_similar(spec.clone())) as _))
    })
}
