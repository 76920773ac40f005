//! The form of a scan that all releases from 0.4 on run for each other, whatever their plan versions.
//!
//! **Neither its bytes nor the Arrow types of its answer may change.** It is a MessagePack map by field names. Columns and terms have
//! the forms of the catalog and of tombstones, which gain a field only with a cluster version.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    error::{DataFusionError, Result},
    physical_plan::ExecutionPlan,
};
use hypertide_proto::{predicate::Predicate, schema::Column};
use hypertide_storage::SampleShares;
use serde::{Deserialize, Serialize};

use super::{ChunkScanExec, ScanSpec, ScannedChunk};

/// The plan version of a request whose plan is a [`FrozenScan`].
pub const FROZEN_VERSION: u32 = 1;

/// The fields of a [`ScanSpec`] that are more than permissions to skip rows.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FrozenScan {
    time: Option<String>,
    columns: Vec<Column>,
    stored: BTreeMap<String, String>,
    rows_only: bool,
    predicate: Predicate,
    tested: Vec<Column>,
    sample: Option<SampleShares>,
    chunks: Vec<ScannedChunk>,
}

impl FrozenScan {
    pub(crate) fn of(spec: ScanSpec) -> Self {
        let ScanSpec {
            time, columns, stored, rows_only, predicate, tested, sample, chunks, ..
        } = spec;
        Self { time, columns, stored, rows_only, predicate, tested, sample, chunks }
    }

    pub(crate) fn into_spec(self) -> ScanSpec {
        let Self { time, columns, stored, rows_only, predicate, tested, sample, chunks } = self;
        ScanSpec {
            time,
            columns,
            stored,
            rows_only,
            predicate,
            tested,
            sample,
            chunks,
            ..ScanSpec::default()
        }
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        rmp_serde::to_vec_named(self).map_err(|error| DataFusionError::External(Box::new(error)))
    }

    pub fn decode(bytes: &[u8]) -> Result<Arc<dyn ExecutionPlan>> {
        let scan: Self = rmp_serde::from_slice(bytes)
            .map_err(|error| DataFusionError::External(Box::new(error)))?;
        Ok(Arc::new(ChunkScanExec::received(scan.into_spec(), 1)))
    }
}

#[cfg(test)]
mod tests {
    use hypertide_proto::{
        ids::{ChunkId, Csn},
        predicate::{Term, Test, Value},
        schema::ColumnType,
        time::TimeRange,
    };
    use hypertide_storage::RowsSince;

    use super::*;

    #[test]
    fn the_bytes_are_frozen() {
        let time = TimeRange::new(1, 2).unwrap();
        let scan = FrozenScan {
            time: Some("t".into()),
            columns: vec![Column::new("t", ColumnType::BigInt)],
            stored: [("t".into(), "s".into())].into(),
            rows_only: false,
            predicate: Predicate {
                terms: vec![Term { column: "t".into(), test: Test::Lt(Value::Int(3)) }],
            },
            tested: Vec::new(),
            sample: Some(SampleShares { blocks: 0.5, rows: 1.0 }),
            chunks: vec![ScannedChunk {
                id: ChunkId(4),
                time: Some(time),
                last: Csn(6),
                since: Some(vec![RowsSince { time, after: Csn(5) }]),
            }],
        };
        let bytes = scan.encode().unwrap();
        let frozen = b"\x88\xa4time\xa1t\xa7columns\x91\x87\xa4name\xa1t\xabcolumn_type\xa6BigInt\xa8nullable\xc3\xa7default\xc0\xa6stored\xc0\xa5older\xc0\xa9generated\xc0\
            \xa6stored\x81\xa1t\xa1s\xa9rows_only\xc2\xa9predicate\x81\xa5terms\x91\x82\xa6column\xa1t\xa4test\x81\xa2Lt\x81\xa3Int\xc4\x10\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x03\
            \xa6tested\x90\xa6sample\x82\xa6blocks\xcb?\xe0\x00\x00\x00\x00\x00\x00\xa4rows\xcb?\xf0\x00\x00\x00\x00\x00\x00\
            \xa6chunks\x91\x84\xa2id\x04\xa4time\x82\xa5start\x01\xa3end\x02\xa4last\x06\xa5since\x91\x82\xa4time\x82\xa5start\x01\xa3end\x02\xa5after\x05";
        assert_eq!(bytes, frozen);
        assert_eq!(
            FrozenScan::decode(&bytes).unwrap().downcast_ref::<ChunkScanExec>().unwrap().spec(),
            &scan.into_spec()
        );
    }
}
