//! An `INSERT … ON CONFLICT DO UPDATE` whose rows exceed the memory.
//!
//! ```text
//! each batch: find the existing rows, compute their updates --> spool
//! at the end: compare the keys of all batches --> write the spool as a bulk change
//! ```
//!
//! No batch sees the rows of earlier ones. It need not, since a key that the statement has written must not come again.
//! But it could take a key that they have freed. So from the first update that changes a key, each batch is written at once.

use std::{collections::HashSet, sync::Arc};

use arrow::array::{ArrayRef, AsArray as _, BooleanArray, LargeBinaryArray, RecordBatch};
use futures::TryStreamExt as _;
use hypertide_proto::schema::Key;
use hypertide_runtime::Error;
use hypertide_write::{kept_rows::KeptRows, spool::SpoolFile, writer::Writer};

use super::{
    Keyed, Policy, WrittenKeys, check_free, second_time,
    table_keys::{TableKeys, identifying_positions},
};
use crate::dml::{
    change::TableChange,
    update_delete::{bulk_change::BulkChange, matched_rows::Matched, row_hashes::RowHasher},
};

/// The changes of an upsert that are not written yet.
pub(crate) struct BulkUpsert<'a> {
    change: &'a TableChange<'a>,
    /// `None` if each batch is written at once.
    spooled: Option<BulkChange<'a>>,
    /// The key that ON CONFLICT names.
    key: &'a Key,
    file: Arc<SpoolFile>,
    /// The distinct keys of each batch, with two flags: the batch has written its row, and an earlier batch may have done so.
    proposed: KeptRows,
}

impl<'a> Keyed<'a> {
    /// Makes an upsert keep its keys in a file until [`Self::write_spooled`], and its changes unless it `writes_at_once`.
    /// Call this before the first row.
    pub(crate) async fn use_spool(
        &mut self,
        change: &'a TableChange<'a>,
        writes_at_once: bool,
    ) -> Result<(), Error> {
        let Policy::Update(update) = self.policy else { unreachable!("only upserts keep keys") };
        let table = &change.table;
        let key = table.columns.keys.get(update.key).expect("it is a key's position");
        let none = RecordBatch::new_empty(table.columns.to_arrow());
        let old = Matched::by(&none, identifying_positions(table, key));
        let spooled = match writes_at_once {
            true => None,
            false => Some(BulkChange::new(change, &old, None).await?),
        };
        let file = SpoolFile::create(&change.frame.engine.temp_files).await?;
        self.bulk = Some(Box::new(BulkUpsert {
            change,
            spooled,
            key,
            file,
            proposed: KeptRows::default(),
        }));
        Ok(())
    }

    /// Writes the changes in the file, if there is one.
    pub(crate) async fn write_spooled(&mut self, writer: &mut Writer) -> Result<(), Error> {
        let Some(mut bulk) = self.bulk.take() else { return Ok(()) };
        bulk.write_spooled(writer).await
    }
}

impl BulkUpsert<'_> {
    /// Moves the keys of a batch of `proposed` rows from `written` to the file. `found` has the rows that conflict with them.
    pub(super) async fn note_keys(
        &mut self,
        keys: &TableKeys<'_>,
        written: &mut WrittenKeys,
        proposed: &RecordBatch,
        found: &RecordBatch,
    ) -> Result<(), Error> {
        let distinct: HashSet<Box<[u8]>> =
            keys.values_of(self.key, proposed)?.into_iter().flatten().collect();
        let found: Option<HashSet<Box<[u8]>>> = match self.spooled {
            Some(_) => None,
            None => Some(keys.values_of(self.key, found)?.into_iter().flatten().collect()),
        };
        let are_written: BooleanArray =
            distinct.iter().map(|key| Some(written.contains(key))).collect();
        let may_exist: BooleanArray = distinct
            .iter()
            .map(|key| Some(found.as_ref().is_none_or(|found| found.contains(key))))
            .collect();
        let columns: [(&str, ArrayRef); 3] = [
            ("key", Arc::new(LargeBinaryArray::from_iter_values(&distinct))),
            ("is_written", Arc::new(are_written)),
            ("may_exist", Arc::new(may_exist)),
        ];
        written.clear();
        self.proposed.push_to(&self.file, RecordBatch::try_from_iter(columns)?).await
    }

    /// Adds a batch whose `new` rows replace `old` ones to the file. Returns false if the caller has to write it.
    pub(super) async fn try_spool(
        &mut self,
        writer: &mut Writer,
        old: &RecordBatch,
        new: &RecordBatch,
        keeps_keys: bool,
    ) -> Result<bool, Error> {
        let Some(spooled) = &mut self.spooled else { return Ok(false) };
        if keeps_keys {
            spooled.add_old(old).await?;
            spooled.add_new(new.clone()).await?;
            return Ok(true);
        }
        self.write_spooled(writer).await?;
        // The batch has not seen those rows.
        let TableChange { frame, table, .. } = self.change;
        check_free(frame, table, writer, (std::slice::from_ref(old), &new.slice(0, 0)), new)
            .await?;
        Ok(false)
    }

    async fn write_spooled(&mut self, writer: &mut Writer) -> Result<(), Error> {
        self.refuse_repeated_keys().await?;
        match self.spooled.take() {
            Some(spooled) => spooled.write(writer, true).await,
            None => Ok(()),
        }
    }

    async fn refuse_repeated_keys(&self) -> Result<(), Error> {
        let hasher = RowHasher::new(vec![0]);
        let proposed = self.proposed.joined();
        for mut keys in hasher.partition(self.change.frame, proposed, self.proposed.count()).await?
        {
            let mut written = HashSet::new();
            while let Some(batch) = keys.try_next().await? {
                let [are_written, may_exist] = [1, 2].map(|at| batch.column(at).as_boolean());
                for (row, key) in hasher.hash_rows(&batch)?.into_iter().enumerate() {
                    if may_exist.value(row) && written.contains(&key) {
                        return Err(second_time());
                    }
                    written.extend(are_written.value(row).then_some(key));
                }
            }
        }
        Ok(())
    }
}
