//! Checks that the snapshot still tells the truth about keys, before a statement skips, refuses or inserts a row because of it.

use std::{collections::HashSet, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use hypertide_meta::catalog::Table;
use hypertide_proto::row_lock::LockStrength;
use hypertide_runtime::Error;
use hypertide_write::{deliver::contended, writer::Writer};

use super::{
    Keyed, Policy,
    key_search::{WantedKeys, existing},
    table_keys::TableKeys,
};
use crate::{
    dml::update_delete::row_hashes::RowHasher, session::Frame, triggers::old_row_locks::OldRowLocks,
};

impl Keyed<'_> {
    /// Returns the existing rows that have keys of new ones, and perhaps others. Unless the statement updates them, first waits
    /// for the transactions that are changing them.
    ///
    /// In REPEATABLE READ, a key is free once its delete has committed. The rows are then those of a later snapshot, whose frame
    /// comes with them.
    pub(super) async fn find_conflicts(
        &self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
    ) -> Result<(RecordBatch, Option<Box<Frame>>), Error> {
        let Self { frame, table, policy, .. } = *self;
        let seen = find_visible(frame, keys, writer, rows).await?;
        if seen.num_rows() == 0
            || policy.updates()
            || !Box::pin(await_key_holders(frame, table, writer, &seen, rows)).await?
        {
            return Ok((seen, None));
        }
        let (present, newest) = Box::pin(find_newest(frame, keys, writer, rows)).await?;
        if matches!(policy, Policy::Skip(_)) {
            check_seen(&present, &seen)?;
        }
        Ok((present, Some(newest)))
    }
}

/// Like [`existing`], but fails if a row that REPEATABLE READ does not see has a key that was added to the table after the
/// snapshot. Its writer has not reserved that key.
pub(super) async fn find_visible(
    frame: &Frame,
    keys: &TableKeys<'_>,
    writer: &mut Writer,
    rows: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let seen = existing(frame, keys, writer, rows).await?;
    if writer.repeats_reads && may_have_new_key(frame, keys.table) {
        let (present, _) = Box::pin(find_newest(frame, keys, writer, rows)).await?;
        check_seen(&present, &seen)?;
    }
    Ok(seen)
}

/// Returns true if a table may have got a key after the snapshot of REPEATABLE READ.
pub(super) fn may_have_new_key(frame: &Frame, table: &Table) -> bool {
    // Each new key raises the oldest valid version, also one that was dropped and added again.
    let is_older = |then: &Table| then.version < table.oldest;
    let view = frame.snapshot.view.as_ref();
    view.is_some_and(|view| view.catalog.table(table.id).is_none_or(is_older))
}

/// Waits for transactions that are changing `old` rows with keys of `new` ones; see [`Writer::await_holders`].
pub(super) async fn await_key_holders(
    frame: &Frame,
    table: &Arc<Table>,
    writer: &mut Writer,
    old: &RecordBatch,
    new: &RecordBatch,
) -> Result<bool, Error> {
    let keys = TableKeys::new(frame, table).await?;
    let mut locks = OldRowLocks::new(frame, table, writer);
    locks.add(&WantedKeys::of(&keys, new)?.select_rows(&keys, old)?)?;
    writer.await_holders(table, &locks.into_locks(LockStrength::Share)).await
}

/// Returns the rows that have one of the keys now, and the frame that has read them.
pub(super) async fn find_newest(
    frame: &Frame,
    keys: &TableKeys<'_>,
    writer: &mut Writer,
    rows: &RecordBatch,
) -> Result<(RecordBatch, Box<Frame>), Error> {
    let limit = frame.deadline.min(Instant::now() + frame.engine.config.commit_deadline);
    let newest = Box::new(frame.at(frame.engine.catalog.barrier(limit).await?, frame.deadline));
    let found = existing(&newest, keys, writer, rows).await?;
    Ok((WantedKeys::of(keys, rows)?.select_rows(keys, &found)?, newest))
}

/// Fails with 40001 if the snapshot lacks one of the present rows.
fn check_seen(present: &RecordBatch, seen: &RecordBatch) -> Result<(), Error> {
    let hasher = RowHasher::new((0..seen.num_columns()).collect());
    let seen: HashSet<u128> = hasher.hash_rows(seen)?.into_iter().collect();
    match hasher.hash_rows(present)?.iter().all(|row| seen.contains(row)) {
        true => Ok(()),
        false => Err(contended("Another transaction has written a row with the same key.")),
    }
}
