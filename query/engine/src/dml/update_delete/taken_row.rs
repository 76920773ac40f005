//! Changes and locks of a few rows of an ordinary table, which in a block reserve them while they read them.
//!
//! - A statement that names the primary key [knows](Writer::try_take_row) its tombstone. For others, each replica
//!   [makes](Writer::ask_for_found_rows) it of the rows that it finds.
//! - The statement must not hold a row that it spares. So a replica that reads the rows also tests any further condition.
//! - Only the primary key is reserved. That excludes all others who want the row, since they reserve at least this key. Whoever
//!   inserts another of its unique keys finds the row and waits for it. So these keys stay taken until a DELETE has committed.

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
};
use datafusion::common::ScalarValue;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use hypertide_distributed::lookup::keyed_rows::{
    FirstRows, KeyedTombstone, OPTIMISTIC_ROWS_MAX, RowSelection,
};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::ChunkId, schema::Column};
use hypertide_runtime::Error;
use hypertide_storage::{PlaceScope, Tombstone, TombstoneRole};
use hypertide_write::{
    row_places::{PlaceRule, fingerprint_of},
    writer::{ConditionalRead, Writer},
};

use super::{
    matched_rows::{MatchedStream, Reading},
    point_program::{compute_key, key_positions},
    tombstones::place_rule,
};
use crate::{
    dml::{change::TableChange, unique_keys::sets_key},
    session::{
        Frame,
        point_changes::{FurtherCondition, RowKey},
        statement_cache::changes::RowSearch,
    },
};

/// The running query of a change or lock. Unless its rows are none or many, they come beside its result, with at least the columns of
/// the primary key under their names.
pub(crate) type RowReading<'a, T> = BoxFuture<'a, Result<(T, Option<RecordBatch>), Error>>;

/// The way in which a statement takes its rows.
pub(crate) struct RowTaking<'a> {
    pub(crate) change: &'a TableChange<'a>,
    pub(crate) role: TombstoneRole,
    pub(crate) key: Option<&'a RowKey>,
    pub(crate) search: Option<&'a RowSearch>,
    pub(crate) first: Option<FirstRows>,
    /// False if the query reads only committed rows, so that it must not take any that the transaction has changed.
    pub(crate) sees_own_rows: bool,
}

/// The rows that the writer holds after their query.
pub(crate) struct HeldRows {
    pub(crate) chunk: ChunkId,
    /// For SKIP LOCKED, those that the replicas have chosen; `None` for all.
    pub(crate) chosen: Option<BooleanArray>,
}

/// The only chunk of an ordinary table, with the form of the tombstones that take its rows by their primary key.
pub(crate) struct KeyedChunk<'a> {
    pub(crate) chunk: &'a Chunk,
    pub(crate) tombstone: KeyedTombstone,
}

impl Reading<'_> {
    /// Reads each matching row once. If the writer has already deleted them, also returns their chunk.
    pub(super) async fn take_rows(
        &self,
        writer: &mut Writer,
    ) -> Result<(MatchedStream, Option<ChunkId>), Error> {
        let change = self.change;
        let key = change.programs.and_then(|own| Some(&own.point.as_ref()?.key));
        let search = change.programs.and_then(|own| own.search.as_deref());
        if (key.is_none() && search.is_none())
            || !writer.is_in_block()
            || change.computed.is_some()
            || change.is_changed_already
            || (sets_key(&change.table, &self.matching.assigned)
                && !writer.may_assume_same_keys(&change.table))
        {
            return Ok((self.rows().await?, None));
        }
        let reading = async {
            let matched = self.rows().await?;
            if matched.is_bulk {
                return Ok((matched, None));
            }
            let batches: Vec<RecordBatch> = matched.rows.try_collect().await?;
            let are_few =
                batches.iter().map(RecordBatch::num_rows).sum::<usize>() <= OPTIMISTIC_ROWS_MAX;
            let few = batches
                .first()
                .filter(|_| are_few)
                .map(|own| concat_batches(own.schema_ref(), &batches));
            let rows = stream::iter(batches).map(Ok).boxed();
            Ok((MatchedStream { rows, is_bulk: false }, few.transpose()?))
        };
        let role = if self.matching.assigned.is_empty() {
            TombstoneRole::Change
        } else {
            TombstoneRole::NoKeyChange
        };
        let taking = RowTaking { change, role, key, search, first: None, sees_own_rows: true };
        let (matched, held) = Box::pin(taking.read_and_take(writer, reading.boxed())).await?;
        Ok((matched, held.map(|own| own.chunk)))
    }
}

impl RowTaking<'_> {
    /// Awaits the result of the query, and tries to take its rows meanwhile.
    pub(crate) async fn read_and_take<T: Send>(
        self,
        writer: &mut Writer,
        reading: RowReading<'_, T>,
    ) -> Result<(T, Option<HeldRows>), Error> {
        let TableChange { frame, table, values, .. } = self.change;
        let Some(keyed) = KeyedChunk::of(frame, table, self.role) else {
            return Ok((reading.await?.0, None));
        };
        if let Some(key) =
            self.key.filter(|own| !matches!(own.further, FurtherCondition::ForAccessNode))
            && let Some(named) = compute_key(table, key, &frame.execution(values)).await
        {
            let named: Vec<_> =
                named.iter().map(ScalarValue::to_array).collect::<Result<_, _>>()?;
            if (matches!(key.further, FurtherCondition::None)
                || writer.may_assume_passing_row(table))
                && writer.may_assume_free_row(table)
                && let Some(tombstone) = keyed.with_keys(&named)?
            {
                return self.take_named(writer, &tombstone, &key.further, reading).await;
            }
        } else if self.search.is_some() && writer.may_assume_found_rows(table, keyed.chunk) {
            return Box::pin(self.take_found(writer, keyed, reading)).await;
        }
        Ok((reading.await?.0, None))
    }

    async fn take_named<T: Send>(
        &self,
        writer: &mut Writer,
        tombstone: &(Chunk, Tombstone),
        further: &FurtherCondition,
        reading: RowReading<'_, T>,
    ) -> Result<(T, Option<HeldRows>), Error> {
        let mut read = None;
        let exists = async {
            matches!(read.insert(reading.await), Ok((_, Some(rows))) if rows.num_rows() == 1)
        };
        let TableChange { frame, table, values, deadline, .. } = self.change;
        let is_taken = if let FurtherCondition::ForDataNode(condition) = further {
            let read = ConditionalRead {
                condition: condition.with_values(&frame.execution(values))?,
                carrier: &frame.ctx.statement().attempt.reservation,
                passes: exists.boxed(),
            };
            Box::pin(writer.try_take_row_if(table, tombstone, read, *deadline)).await?
        } else {
            writer.try_take_row(table, tombstone, exists.boxed(), *deadline).await?
        };
        let (result, _) = read.expect("the writer has awaited the rows")?;
        Ok((result, is_taken.then_some(HeldRows { chunk: tombstone.0.id, chosen: None })))
    }

    /// Like [`Self::read_and_take`], if the writer [may](Writer::may_assume_found_rows) let the replicas find the rows.
    pub(crate) async fn take_found<T: Send>(
        self,
        writer: &mut Writer,
        KeyedChunk { chunk, tombstone }: KeyedChunk<'_>,
        reading: RowReading<'_, T>,
    ) -> Result<(T, Option<HeldRows>), Error> {
        let TableChange { frame, table, values, deadline, .. } = self.change;
        let condition =
            self.search.filter(|own| !own.is_exact).and_then(|own| own.condition.as_ref());
        let condition =
            condition.map(|own| own.with_values(&frame.execution(values))).transpose()?;
        let selection = RowSelection { tombstone, first: self.first };
        let carrier = &frame.ctx.statement().attempt.reservation;
        let mut replicas = writer
            .ask_for_found_rows((table, chunk.clone()), condition, &selection, carrier, *deadline)
            .await?;
        let read = reading.await;
        // A plan has read the rows if the reservation is still there.
        drop(carrier.take_for(table.id));
        let skipping = selection.first.as_ref().filter(|first| first.skips_held);
        let (mut tombstone, mut chosen) = (None, None);
        let result = read.and_then(|(result, rows)| {
            let Some((mut rows, places)) = rows.zip(replicas.chosen_places()) else {
                return Ok(result);
            };
            let keyed = &selection.tombstone;
            if let Some(first) = skipping.filter(|first| rows.num_rows() > first.count) {
                let all = keyed.places_of(&keyed.keys_of(&rows)?)?;
                let mask =
                    all.iter().map(|place| Some(places.binary_search(place).is_ok())).collect();
                rows = filter_record_batch(&rows, chosen.insert(mask))?;
                if rows.num_rows() != first.count {
                    return Ok(result);
                }
            }
            tombstone = keyed.with_keys(&keyed.keys_of(&rows)?)?;
            Ok(result)
        });
        tombstone.take_if(|own| {
            !self.sees_own_rows && !writer.lacks_places(table, &[(chunk.clone(), own.clone())])
        });
        let is_taken = writer.keep_found_rows(table, replicas, tombstone, *deadline).await?;
        if skipping.is_some() && !is_taken {
            // Others would skip both these rows and those that it claims next.
            writer.await_releases().await;
        }
        Ok((result?, is_taken.then_some(HeldRows { chunk: chunk.id, chosen })))
    }
}

impl<'a> KeyedChunk<'a> {
    /// Returns `None` if the table has no primary key, no chunk or several, or if its places follow another rule.
    pub(crate) fn of(frame: &'a Frame, table: &Table, role: TombstoneRole) -> Option<Self> {
        let mut chunks = frame.snapshot.image.catalog.chunks_of(table.id);
        let chunk = chunks.next().filter(|_| chunks.next().is_none())?;
        let column = |at| Some((at, Column::clone(table.columns.columns.get(at)?)));
        let tombstone = KeyedTombstone {
            key: key_positions(table).into_iter().map(column).collect::<Option<_>>()?,
            snapshot: frame.snapshot.csn,
            scope: PlaceScope { rule: fingerprint_of(table), ..PlaceScope::UNBOUNDED },
            role,
        };
        (!tombstone.key.is_empty() && place_rule(frame, table) == PlaceRule::Rows)
            .then_some(Self { chunk, tombstone })
    }

    /// Returns the tombstone for the rows with these values in the columns of the key; `None` if they are too large.
    pub(crate) fn with_keys(&self, keys: &[ArrayRef]) -> Result<Option<(Chunk, Tombstone)>, Error> {
        Ok(self.tombstone.with_keys(keys)?.map(|own| (self.chunk.clone(), own)))
    }
}
