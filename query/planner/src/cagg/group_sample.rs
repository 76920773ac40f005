//! A sample of the groups that a fold writes. Counting the stored rows of all would cost more than folding a few late rows.
//!
//! A group is as likely to be chosen as any other of its bucket, so crowded groups are found once they are a notable share.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use datafusion::common::ScalarValue;
use hypertide_proto::ids::Csn;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{Scalar, ScalarKind},
    functions::call::key_kernel,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    bucket_grid::point_of,
    bucketed_query::BucketedQuery,
    tree_builder::{TypedId, boolean},
};

/// The sample has this many of the newest buckets, and as many others.
const SAMPLED_BUCKETS: usize = 8;

/// One group of each bucket that a fold has written.
#[derive(Debug)]
pub struct GroupSample {
    /// The hash column of the store with its position, if scans can skip blocks by it.
    hash_key: Option<(usize, TypedId)>,
    /// For each bucket, the least random number of a row, and the hash column of that row.
    buckets: BTreeMap<i64, (u64, ScalarValue)>,
    random: u64,
}

impl GroupSample {
    /// Creates an empty sample, whose choices differ from snapshot to snapshot.
    pub fn new(query: &BucketedQuery, snapshot: Csn) -> Self {
        let id = query.hash_key();
        let mut columns = query.store_columns().into_iter().enumerate();
        let hash_key = columns
            .find(|(_, column)| Some(column.id) == id && key_kernel(column.pg_type).is_none());
        Self { hash_key, buckets: BTreeMap::new(), random: snapshot.0 }
    }

    /// Adds rows with the columns of the store.
    pub fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        for row in 0..rows.num_rows() {
            let value = |at| ScalarValue::try_from_array(rows.column(at), row);
            let bucket = point_of(&value(0)?).expect("a bucket is never NULL");
            let chosen = self.buckets.entry(bucket).or_insert((u64::MAX, ScalarValue::Null));
            self.random = xxh3_64(&self.random.to_le_bytes());
            if let Some((at, _)) = self.hash_key.filter(|_| self.random < chosen.0) {
                *chosen = (self.random, value(at)?);
            }
        }
        Ok(())
    }

    /// Returns the bucket and the hash column of each chosen group. The buckets are neighbours, so that they lie in few chunks.
    pub(super) fn groups(&self) -> impl Iterator<Item = (i64, &ScalarValue)> {
        let all = || self.buckets.iter().rev().map(|(bucket, (_, key))| (*bucket, key));
        let first = self.random as usize % self.buckets.len().max(1);
        all().take(SAMPLED_BUCKETS).chain(all().skip(first).take(SAMPLED_BUCKETS))
    }

    /// Returns a condition on the hash column that the chosen groups pass; `None` if it would skip no blocks.
    pub(super) fn key_condition(&self) -> Option<Scalar> {
        let (_, column) = self.hash_key?;
        let keys = self.groups().map(|(_, key)| {
            (!key.is_null()).then(|| Scalar {
                kind: ScalarKind::Constant(key.clone()),
                pg_type: column.pg_type,
            })
        });
        Some(boolean(ScalarKind::InList(Box::new(column.value()), keys.collect::<Option<_>>()?)))
    }
}
