//! Changes and locks of one row by its primary key, which in a block [reserve](Writer::try_take_row) it while they read it.
//!
//! - The statement must not hold a row that it spares. So the replica that reads the row also tests any further condition.
//! - Only the primary key is reserved. That excludes all others who want the row, since they reserve at least this key. Whoever
//!   inserts another of its unique keys finds the row and waits for it. So these keys stay taken until a DELETE has committed.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, new_null_array},
    datatypes::Schema,
};
use datafusion::common::ScalarValue;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::Error;
use hypertide_storage::{Tombstone, TombstoneRole};
use hypertide_write::{
    row_places::place_columns,
    writer::{ConditionalRead, Writer},
};

use super::{
    matched_rows::{Matched, MatchedStream, Reading},
    point_program::{compute_key, key_positions},
    tombstones,
};
use crate::{
    dml::{change::TableChange, unique_keys::sets_key},
    session::{
        Frame,
        point_changes::{FurtherCondition, RowKey},
    },
};

impl Reading<'_> {
    /// Reads each matching row once. If the writer has already deleted the only one, also returns its chunk.
    pub(super) async fn take_rows(
        &self,
        writer: &mut Writer,
    ) -> Result<(MatchedStream, Option<ChunkId>), Error> {
        let point = self.change.programs.and_then(|own| own.point.as_deref());
        let Some(point) = point.filter(|_| writer.is_in_block() && self.change.computed.is_none())
        else {
            return Ok((self.rows().await?, None));
        };
        let table = &self.change.table;
        if sets_key(table, &self.matching.assigned) && !writer.may_assume_same_keys(table) {
            return Ok((self.rows().await?, None));
        }
        let role = if point.assigned.is_some() {
            TombstoneRole::NoKeyChange
        } else {
            TombstoneRole::Change
        };
        let reading = async {
            let batches: Vec<RecordBatch> = self.rows().await?.rows.try_collect().await?;
            Ok((batches.iter().map(RecordBatch::num_rows).sum(), batches))
        };
        let (batches, taken_from) =
            Box::pin(read_and_take(self.change, writer, &point.key, role, reading)).await?;
        let rows = stream::iter(batches).map(Ok).boxed();
        Ok((MatchedStream { rows, is_bulk: false }, taken_from))
    }
}

/// Awaits the rows with a key, which come with their number. If there is one and the writer now holds it in this role, also returns
/// its chunk.
pub(crate) async fn read_and_take<T: Send>(
    change: &TableChange<'_>,
    writer: &mut Writer,
    key: &RowKey,
    role: TombstoneRole,
    reading: impl Future<Output = Result<(usize, T), Error>> + Send,
) -> Result<(T, Option<ChunkId>), Error> {
    let Some(tombstone) = predict_tombstone(change, writer, key, role).await? else {
        return Ok((reading.await?.1, None));
    };
    let mut read = None;
    let exists = async { matches!(read.insert(reading.await), Ok((1, _))) };
    let TableChange { frame, table, values, deadline, .. } = change;
    let is_taken = if let FurtherCondition::ForDataNode(condition) = &key.further {
        let read = ConditionalRead {
            condition: condition.with_values(&frame.execution(values))?,
            carrier: &frame.ctx.statement().attempt.reservation,
            passes: exists.boxed(),
        };
        Box::pin(writer.try_take_row_if(table, &tombstone, read, *deadline)).await?
    } else {
        writer.try_take_row(table, &tombstone, exists.boxed(), *deadline).await?
    };
    let (_, rows) = read.expect("the writer has awaited the rows")?;
    Ok((rows, is_taken.then_some(tombstone.0.id)))
}

/// Returns the tombstone that the statement needs if its row exists; `None` unless the key alone gives it.
async fn predict_tombstone(
    change: &TableChange<'_>,
    writer: &Writer,
    key: &RowKey,
    role: TombstoneRole,
) -> Result<Option<(Chunk, Tombstone)>, Error> {
    let TableChange { frame, table, values, is_changed_already, .. } = change;
    let may_want_row = match key.further {
        FurtherCondition::None => true,
        FurtherCondition::ForDataNode(_) => writer.may_assume_passing_row(table),
        FurtherCondition::ForAccessNode => false,
    };
    if !may_want_row || *is_changed_already || !may_take_by_key(table, writer) {
        return Ok(None);
    }
    let Some(key) = compute_key(table, key, &frame.execution(values)).await else {
        return Ok(None);
    };
    let key: Vec<_> = key.iter().map(ScalarValue::to_array).collect::<Result<_, _>>()?;
    tombstone_by_key(frame, table, &key, role).await
}

/// Counts a write, and returns true if it may reserve rows by their primary key alone.
pub(crate) fn may_take_by_key(table: &Table, writer: &Writer) -> bool {
    !table.columns.keys.iter().any(|own| own.nulls_not_distinct)
        && writer.may_assume_free_row(table)
}

/// Returns the tombstone for the rows with these values in the columns of the primary key; `None` if they need several.
pub(crate) async fn tombstone_by_key(
    frame: &Frame,
    table: &Arc<Table>,
    key: &[ArrayRef],
    role: TombstoneRole,
) -> Result<Option<(Chunk, Tombstone)>, Error> {
    let (mut by, mut columns) = (key_positions(table), place_columns(table));
    let count = key.first().map_or(0, |values| values.len());
    columns.sort_unstable();
    columns.dedup();
    // A key with NULL is no place.
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for at in &columns {
        let field = table.columns.columns.get(*at).expect("it is a column's position").to_field();
        arrays.push(match by.iter().zip(key).find(|(own, _)| *own == at) {
            Some((_, values)) => Arc::clone(values),
            None => new_null_array(field.data_type(), count),
        });
        fields.push(field.with_nullable(true));
    }
    by.sort_unstable();
    let batches = vec![RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?];
    let mut all = tombstones::taking(frame, table, &Matched { batches, columns, by }).await?;
    let Some((chunk, taking)) = all.pop().filter(|_| all.is_empty()) else { return Ok(None) };
    let tombstone = match role {
        TombstoneRole::Lock(_) => Tombstone {
            scope: taking.scope,
            ..Tombstone::reserving(taking.snapshot, taking.touched)
        },
        _ => taking,
    };
    Ok(Some((chunk, Tombstone { role, ..tombstone })))
}
