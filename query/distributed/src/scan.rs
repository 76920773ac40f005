//! The scan of chunks: its plan on the access node, and its execution over the chunk store of a data node.
//!
//! A scan is planned as [`ScanSpec`]. On the data node, [`bind()`] connects it to the store and to the operators above
//! that work with it: aggregates that zone maps answer, sorts whose threshold ends the scan early, and groups by
//! dictionary entries.

pub mod bind;
mod bucket_threshold;
mod chunk_scan;
mod count;
mod dictionary_groups;
mod frozen_scan;
mod key_filter;
mod range_selector;
mod scan_index;
mod scan_reader;
mod scan_spec;
mod scan_stream;
mod series_ranges;
mod text_condition;
mod topk_threshold;
mod zone_map_aggregate;

pub use bind::{bind, partition_scans};
pub use bucket_threshold::TopBuckets;
pub use chunk_scan::{ChunkScanExec, ScanPlan, ScanRows};
pub use count::count_rows;
pub use dictionary_groups::TextsExec;
pub use frozen_scan::{FROZEN_VERSION, FrozenScan};
pub use key_filter::{JoinKeysExec, KeyFilter, KeyMatch};
pub use scan_index::{
    ScanIndex,
    scan_expression::{
        EncodedLookup, ExpressionKey, ExpressionLookup, ExpressionOrder, ScanExpression,
    },
};
pub use scan_reader::{Binding, ScanTotals};
pub use scan_spec::{
    CHUNK_COLUMN, NullOrder, PageStart, ScanOrder, ScanSpec, ScannedChunk, fixes_value,
    scanned_field,
};
pub use series_ranges::NearestRows;
pub use text_condition::TextCondition;
pub use zone_map_aggregate::{AnswerExec, State};
