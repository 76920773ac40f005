//! Changes and locks of a few rows of an ordinary table, which in a block reserve them while they read them.
//!
//! - The first replica [makes](Writer::ask_for_found_rows) the tombstone of the rows that it finds.
//! - The statement must not hold a row that it spares. So that replica also tests any further condition.
//! - Only the primary key is reserved. That excludes all others who want the row, since they reserve at least this key. Whoever
//!   inserts another of its unique keys finds the row and waits for it. So these keys stay taken until a DELETE has committed.

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch, is_not_null},
};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use hypertide_distributed::lookup::keyed_rows::{
    FirstRows, KeyedTombstone, OPTIMISTIC_ROWS_MAX, RowSelection,
};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::ChunkId, schema::Column};
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::{MergeKind, MergedRows};
use hypertide_storage::{PlaceScope, Tombstone, TombstoneRole};
use hypertide_write::{
    refusal_backoff::WriteAssumption,
    row_places::{PlaceRule, fingerprint_of},
    writer::{RowQuery, Writer},
};

use super::{
    matched_rows::{MatchedStream, Reading},
    point_program::key_positions,
    tombstones::place_rule,
};
use crate::{
    dml::{change::TableChange, unique_keys::sets_key},
    session::{Frame, statement_cache::changes::RowSearch},
};

/// The running query of a change or lock. Unless its rows are none or many, they come beside its result, with at least the columns of
/// the primary key under their names.
pub(crate) type RowReading<'a, T> = BoxFuture<'a, Result<(T, Option<RecordBatch>), Error>>;

/// The way in which a statement takes its rows.
pub(crate) struct RowTaking<'a> {
    pub(crate) change: &'a TableChange<'a>,
    pub(crate) role: TombstoneRole,
    /// `None` for the keys of an upsert. Their query reads only committed rows, so it must not take any that the transaction has changed.
    pub(crate) search: Option<&'a RowSearch>,
    pub(crate) first: Option<FirstRows>,
}

/// The rows that the writer holds after their query.
pub(crate) struct HeldRows {
    pub(crate) chunk: ChunkId,
    /// For SKIP LOCKED, those that the replica has chosen; `None` for all.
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
        let (table, assigned) = (&self.change.table, &self.matching.assigned);
        // With a new key, the statement would hold its rows while it waits for the stronger lock.
        let role = |own: &RowSearch, writer: &Writer| {
            let keeps_keys =
                !sets_key(table, assigned) || (own.names_key && writer.may_assume_same_keys(table));
            keeps_keys.then_some(match assigned.is_empty() {
                true => TombstoneRole::Change,
                false => TombstoneRole::NoKeyChange,
            })
        };
        take_matched(self.change, writer, role, self.rows().boxed(), Ok).await
    }
}

/// Like [`Reading::take_rows`], for the rows of a MERGE. Its last column is NULL for those that it inserts.
pub(super) async fn take_merged(
    change: &TableChange<'_>,
    writer: &mut Writer,
    merged: &MergedRows,
    reading: BoxFuture<'_, Result<MatchedStream, Error>>,
) -> Result<(MatchedStream, Option<ChunkId>), Error> {
    let has = |kind| merged.actions.contains(&kind);
    let role = |_: &RowSearch, writer: &Writer| {
        let keeps_keys = !sets_key(&change.table, &merged.assigned)
            && (!has(MergeKind::Insert) || writer.may_assume_same_keys(&change.table));
        match (has(MergeKind::Update), has(MergeKind::Delete)) {
            (true, false) if keeps_keys => Some(TombstoneRole::NoKeyChange),
            (false, true) if keeps_keys => Some(TombstoneRole::Change),
            _ => None,
        }
    };
    let existing = |rows: RecordBatch| {
        let ids = rows.columns().last().expect("a MERGE has row ids");
        Ok(filter_record_batch(&rows, &is_not_null(ids)?)?)
    };
    take_matched(change, writer, role, reading, existing).await
}

/// Reads the rows of a change, and takes the `existing` ones among them if the statement has a `role` for that.
async fn take_matched(
    change: &TableChange<'_>,
    writer: &mut Writer,
    role: impl FnOnce(&RowSearch, &Writer) -> Option<TombstoneRole>,
    reading: BoxFuture<'_, Result<MatchedStream, Error>>,
    existing: fn(RecordBatch) -> Result<RecordBatch, Error>,
) -> Result<(MatchedStream, Option<ChunkId>), Error> {
    let may_take = writer.is_in_block() && change.computed.is_none() && !change.is_changed_already;
    let search = change.programs.and_then(|own| own.search.as_deref()).filter(|_| may_take);
    let Some(role) = search.and_then(|own| role(own, writer)) else {
        return Ok((reading.await?, None));
    };
    let reading = async {
        let matched = reading.await?;
        if matched.is_bulk {
            return Ok((matched, None));
        }
        let batches: Vec<RecordBatch> = matched.rows.try_collect().await?;
        let are_few =
            batches.iter().map(RecordBatch::num_rows).sum::<usize>() <= OPTIMISTIC_ROWS_MAX;
        let few = batches.first().filter(|_| are_few);
        let few =
            few.map(|own| existing(concat_batches(own.schema_ref(), &batches)?)).transpose()?;
        let rows = stream::iter(batches).map(Ok).boxed();
        Ok((MatchedStream { rows, is_bulk: false }, few))
    };
    let taking = RowTaking { change, role, search, first: None };
    let (matched, held) = Box::pin(taking.read_and_take(writer, reading.boxed())).await?;
    Ok((matched, held.map(|own| own.chunk)))
}

impl<'a> RowTaking<'a> {
    /// Awaits the result of the query, and tries to take its rows meanwhile.
    pub(crate) async fn read_and_take<T: Send>(
        self,
        writer: &mut Writer,
        reading: RowReading<'_, T>,
    ) -> Result<(T, Option<HeldRows>), Error> {
        match self.admit(writer) {
            Some(keyed) => Box::pin(self.take_found(writer, keyed, reading)).await,
            None => Ok((reading.await?.0, None)),
        }
    }

    /// Counts the statement, and returns its chunk if the writer lets a replica find the rows.
    pub(crate) fn admit(&self, writer: &Writer) -> Option<KeyedChunk<'a>> {
        let TableChange { frame, table, .. } = self.change;
        KeyedChunk::of(frame, table, self.role).filter(|own| {
            writer.can_ask_for_rows(own.chunk) && writer.may_take_rows(table, self.assumption())
        })
    }

    fn assumption(&self) -> WriteAssumption {
        match self.search.is_some_and(|own| own.names_key) {
            true => WriteAssumption::FreeRow,
            false => WriteAssumption::FoundRows,
        }
    }

    /// Like [`Self::read_and_take`], for a statement that was [admitted](Self::admit).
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
        let assumption = self.assumption();
        let selection = RowSelection { tombstone, first: self.first };
        let carrier = &frame.ctx.statement().attempt.reservation;
        let query = RowQuery { condition, selection: &selection, assumption, carrier };
        let mut replica = writer.ask_for_found_rows(table, chunk.clone(), query, *deadline).await?;
        let read = reading.await;
        // A plan has read the rows if the reservation is still there.
        drop(carrier.take_for(table.id));
        let skipping = selection.first.as_ref().filter(|first| first.skips_held);
        let (mut tombstone, mut chosen) = (None, None);
        let result = read.and_then(|(result, rows)| {
            let Some((mut rows, places)) = rows.zip(replica.chosen_places()) else {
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
            self.search.is_none() && !writer.lacks_places(table, &[(chunk.clone(), own.clone())])
        });
        let is_taken = writer.keep_found_rows(table, replica, tombstone, *deadline).await?;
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
