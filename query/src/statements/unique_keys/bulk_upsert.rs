//! An `INSERT … ON CONFLICT DO UPDATE` whose rows exceed the memory.
//!
//! ```text
//! each batch: find the existing rows, compute their updates --> spool
//! at the end: compare the keys of all batches --> write the spool as a bulk change
//! ```
//!
//! No batch sees the rows of earlier ones. It need not, since a key that the statement has written must not come again.

use std::{collections::HashSet, sync::Arc};

use arrow::array::{ArrayRef, AsArray as _, BooleanArray, LargeBinaryArray, RecordBatch};
use futures::TryStreamExt as _;
use hypertide_proto::schema::Key;

use super::{
    Keyed, Policy, WrittenKeys, second_time,
    table_keys::{TableKeys, identifying_positions},
};
use crate::{
    Error,
    statements::{
        change::TableChange,
        update_delete::{
            bulk_change::BulkChange,
            matched_rows::Matched,
            row_hashes::{RowHasher, create_spool},
        },
    },
    write::{
        spool::{RowSpool, SpoolFile},
        writer::Writer,
    },
};

/// The changes of an upsert that are not written yet.
pub(crate) struct BulkUpsert<'a> {
    changes: BulkChange<'a>,
    /// The key that ON CONFLICT names.
    key: &'a Key,
    file: Arc<SpoolFile>,
    /// The distinct keys of each batch, each with true if the batch has inserted or updated its row.
    proposed: RowSpool,
}

impl<'a> Keyed<'a> {
    /// Makes an upsert keep its changes in a file until [`Self::write_spooled`]. Call this before the first row.
    pub(crate) async fn use_spool(&mut self, change: &'a TableChange<'a>) -> Result<(), Error> {
        let Policy::Update(update) = self.policy else { unreachable!("only upserts keep keys") };
        let table = &change.table;
        let key = table.columns.keys.get(update.key).expect("it is a key's position");
        let none = RecordBatch::new_empty(table.columns.to_arrow());
        let old = Matched::by(&none, identifying_positions(table, key));
        let changes = BulkChange::new(change, &old, None).await?;
        let file = create_spool(change.frame).await?;
        self.bulk =
            Some(Box::new(BulkUpsert { changes, key, file, proposed: RowSpool::default() }));
        Ok(())
    }

    /// Writes the changes in the file, if there is one.
    pub(crate) async fn write_spooled(&mut self, writer: &mut Writer) -> Result<(), Error> {
        let Some(bulk) = self.bulk.take() else { return Ok(()) };
        let BulkUpsert { changes, proposed, .. } = *bulk;
        let hasher = RowHasher::new(vec![0]);
        let count = proposed.rows();
        for mut keys in hasher.partition(self.frame, proposed.into_stream(), count).await? {
            let mut written = HashSet::new();
            while let Some(batch) = keys.try_next().await? {
                let flags = batch.column(1).as_boolean().values();
                for (key, is_written) in hasher.hash_rows(&batch)?.into_iter().zip(flags) {
                    if written.contains(&key) {
                        return Err(second_time());
                    }
                    written.extend(is_written.then_some(key));
                }
            }
        }
        changes.write(writer, true).await
    }
}

impl BulkUpsert<'_> {
    /// Adds a batch of `proposed` rows, for which `new` rows replace `old` ones. Takes their keys out of `written`.
    pub(super) async fn add_batch(
        &mut self,
        keys: &TableKeys<'_>,
        written: &mut WrittenKeys,
        proposed: &RecordBatch,
        old: &RecordBatch,
        new: &RecordBatch,
    ) -> Result<(), Error> {
        let distinct: HashSet<Box<[u8]>> =
            keys.values_of(self.key, proposed)?.into_iter().flatten().collect();
        let flags: BooleanArray = distinct.iter().map(|key| Some(written.contains(key))).collect();
        let columns: [(&str, ArrayRef); 2] = [
            ("key", Arc::new(LargeBinaryArray::from_iter_values(&distinct))),
            ("is_written", Arc::new(flags)),
        ];
        written.clear();
        self.proposed.push(&self.file, RecordBatch::try_from_iter(columns)?).await?;
        self.changes.add_old(old).await?;
        self.changes.add_new(new.clone()).await
    }
}
