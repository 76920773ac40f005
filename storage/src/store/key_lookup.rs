//! Finds the rows of a chunk that have given unique keys.
//!
//! ```text
//! keys --key filter, in memory--> doubtful keys --scan by their values--> rows
//! ```
//!
//! The filter only saves work: with or without one, a lookup finds what a scan at its snapshot finds.

mod filter_cache;
mod key_filter;
mod row_key;

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{
    array::{BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::{DataType, SchemaRef},
};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn},
};

use super::ChunkStore;
use crate::{Error, OwnParts, ScanRequest, ScanShortcuts, batch::bytes_of};
pub(super) use filter_cache::KeyFilters;
use row_key::{RowKey, invalid_keys, predicate_for, row_keys};

/// Longest time that a lookup takes. A query, which can be cancelled and can change replicas, serves longer ones.
pub const KEY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Greatest size of the rows that one request finds.
const FOUND_BYTES_MAX: usize = 16 << 20;

/// Unique keys to look up in one chunk.
#[derive(Clone, Debug)]
pub struct KeyLookup {
    /// The chunk.
    pub chunk: ChunkId,
    /// The chunk's last commit at the snapshot. A replica that lacks it refuses.
    pub last: Csn,
    /// Rows with a commit number up to this one are visible.
    pub snapshot: Csn,
    /// Pending rows that are visible, too.
    pub own: Option<OwnParts>,
    /// The time column, followed by other columns of the key. None of them may have a default for older rows. A key with
    /// NULL has no row.
    pub keys: RecordBatch,
}

/// The result of lookups.
#[derive(Debug, Default)]
pub struct FoundRows {
    /// The rows with one of the keys, and those whose series has the same 64-bit hash. No batch is empty.
    pub batches: Vec<RecordBatch>,
    /// Number of keys that needed a scan.
    pub doubtful_keys: usize,
    bytes: usize,
}

impl KeyLookup {
    /// Returns true if the time column can have this type.
    #[must_use]
    pub fn supports_time(data_type: &DataType) -> bool {
        data_type.is_signed_integer()
            || matches!(data_type, DataType::Date32 | DataType::Timestamp(..))
    }

    /// Returns true if another column of the keys can have this type.
    #[must_use]
    pub fn supports_series(data_type: &DataType) -> bool {
        Self::supports_time(data_type) || matches!(data_type, DataType::Utf8 | DataType::Binary)
    }
}

impl ChunkStore {
    /// Returns the rows that have these keys, with `columns` or else with only the columns of the keys. Blocking.
    pub fn find_keys(
        &self,
        lookups: &[KeyLookup],
        columns: Option<&SchemaRef>,
    ) -> Result<FoundRows, Error> {
        self.inner.check_open()?;
        let deadline = Instant::now() + KEY_LOOKUP_TIMEOUT;
        let mut found = FoundRows::default();
        for lookup in lookups {
            let mut keys = row_keys(lookup.keys.schema_ref(), &lookup.keys)?;
            self.inner.key_filters.clear_absent(self, lookup, &mut keys)?;
            if keys.iter().any(Option::is_some) {
                let columns = columns.unwrap_or(lookup.keys.schema_ref());
                self.scan_doubtful(lookup, &keys, columns, deadline, &mut found)?;
            }
        }
        Ok(found)
    }

    /// Returns true if the replica has the commits that a lookup needs.
    pub(crate) fn can_answer(&self, lookup: &KeyLookup) -> bool {
        self.inner.replicas().held_csn(lookup.chunk) >= lookup.last
    }

    /// Adds the rows of the doubtful keys, which are those that `keys` still has.
    fn scan_doubtful(
        &self,
        lookup: &KeyLookup,
        keys: &[Option<RowKey>],
        columns: &SchemaRef,
        deadline: Instant,
        found: &mut FoundRows,
    ) -> Result<(), Error> {
        let KeyLookup { chunk, last, snapshot, own, .. } = *lookup;
        let doubtful = select_rows(&lookup.keys, keys.iter().map(Option::is_some))?;
        found.doubtful_keys += doubtful.num_rows();
        let wanted: HashSet<&RowKey> = keys.iter().flatten().collect();
        let predicate = predicate_for(&doubtful)?;
        let request =
            ScanRequest { chunk, last, snapshot, own, columns: Arc::clone(columns), predicate };
        // The same keys rarely come again.
        let shortcuts = ScanShortcuts { filter_cache: false, ..ScanShortcuts::default() };
        for batch in self.scan(request)?.with_shortcuts(shortcuts) {
            let batch = batch?;
            let keys = row_keys(lookup.keys.schema_ref(), &batch)?;
            let is_wanted = |key: &Option<RowKey>| key.is_some_and(|key| wanted.contains(&key));
            let rows = select_rows(&batch, keys.iter().map(is_wanted))?;
            if rows.num_rows() > 0 {
                found.bytes += bytes_of(&rows);
                found.batches.push(rows);
            }
            if found.bytes > FOUND_BYTES_MAX || Instant::now() > deadline {
                let what =
                    format_args!("the keys in chunk {chunk} have too many rows for a lookup");
                return Err(RpcError::new(Code::TooLarge, what).into());
            }
        }
        Ok(())
    }
}

fn select_rows(rows: &RecordBatch, kept: impl Iterator<Item = bool>) -> Result<RecordBatch, Error> {
    filter_record_batch(rows, &BooleanArray::new(kept.collect(), None)).map_err(invalid_keys)
}
