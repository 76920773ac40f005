//! INSERT into tables with unique keys.
//!
//! Every unique key contains all partitioning columns, so that rows with equal keys always fall into the same box of
//! slices. New rows are compared with the rows that the snapshot sees and with those that the transaction has written
//! itself. Then the places of the new rows are reserved, which fails if another transaction has changed one of them
//! since the snapshot or is about to. Only after that are the rows written. A key that was free when it was checked is
//! therefore still free at the commit. NULL values differ from each other, unless the key has NULLS NOT DISTINCT.
//!
//! An optimistic insert does all three steps in one round (`unique_keys/optimistic_insert.rs`), and so does an optimistic upsert.
//! Outside a block, a group commit does that for its members (`unique_keys/group_search.rs`).
//!
//! A box may have several chunks, called generations. All of them are searched, but only the last one takes new rows.
//! If an earlier one was closed only after the snapshot, rows may be missing: the statement then runs again. Open
//! transactions can still add keys to a generation that is sealing, so new keys are reserved there as well.

mod bulk_upsert;
mod group_search;
mod key_holders;
mod key_search;
mod optimistic_insert;
mod optimistic_upsert;
mod replica_lookup;
mod skipped_rows;
mod table_keys;
#[cfg(test)]
mod tests;
mod upsert_triggers;
mod upsert_turns;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Instant,
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array, UInt64Array},
    compute::{cast, concat_batches, take_record_batch},
    datatypes::{DataType, Field, Schema},
};
use bulk_upsert::BulkUpsert;
use datafusion::{
    common::ScalarValue,
    execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation},
};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{ids::Generation, trigger::TriggerEvent};
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::ConflictUpdate;
use hypertide_storage::Tombstone;
use hypertide_write::{deliver::contended, row_checks::check_rows, writer::Writer};
use key_holders::{await_key_holders, find_newest, find_visible};
pub(crate) use key_search::{existing, warn_of_changed_keys};
pub(crate) use table_keys::TableKeys;
use table_keys::{Values, identifying_positions};
use upsert_triggers::note_in_order;

use super::{
    row_rules,
    update_delete::{
        beside,
        matched_rows::Matched,
        tombstones::{reserving, share_keys, taking},
    },
};
use crate::{
    session::{
        Frame, plan_query, plan_query::in_column_type, statement_cache::changes::UpdateForm,
    },
    triggers::{RowVersions, TriggerFiring, differing_columns},
};

/// Memory of a key in a set, apart from its length.
const KEY_BYTES: usize = 64;

/// Action for a row whose key already exists.
#[derive(Clone, Debug)]
pub(crate) enum Policy {
    /// Fail the statement.
    Refuse,
    /// Skip the row, if one of these keys exists. The statement fails for any other key.
    Skip(Vec<usize>),
    /// Update the existing row.
    Update(Box<Update>),
}

impl Policy {
    const fn updates(&self) -> bool {
        matches!(self, Self::Update(_))
    }
}

/// The DO UPDATE clause.
#[derive(Clone, Debug)]
pub(crate) struct Update {
    /// Position of the key that ON CONFLICT names.
    pub(crate) key: usize,
    /// The new values and the condition.
    pub(crate) clause: ConflictUpdate,
    /// `None` unless the statement is compiled.
    pub(crate) compiled: Option<UpdateForm>,
}

/// Writes the rows of one statement to a table with unique keys.
pub(crate) struct Keyed<'a> {
    pub(crate) frame: &'a Frame,
    pub(crate) table: &'a Arc<Table>,
    pub(crate) policy: &'a Policy,
    /// Values of the statement's parameters.
    pub(crate) values: &'a [ScalarValue],
    /// Keys that the statement has written. DO UPDATE must not change the same row twice.
    pub(crate) written: WrittenKeys,
    /// Takes the changes and the keys of an upsert that exceeds the memory.
    pub(crate) bulk: Option<Box<BulkUpsert<'a>>>,
}

/// A set of encoded keys, whose memory is charged to that of all queries.
#[derive(Debug)]
pub(crate) struct WrittenKeys {
    keys: HashSet<Box<[u8]>>,
    bytes: usize,
    memory: MemoryReservation,
}

impl WrittenKeys {
    /// Creates an empty set.
    pub(crate) fn new(pool: &Arc<dyn MemoryPool>) -> Self {
        let memory = MemoryConsumer::new("the keys of an INSERT").register(pool);
        Self { keys: HashSet::new(), bytes: 0, memory }
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    fn insert(&mut self, key: Box<[u8]>) {
        self.bytes += KEY_BYTES + key.len();
        self.keys.insert(key);
    }

    fn clear(&mut self) {
        self.keys.clear();
        self.bytes = 0;
    }

    /// Charges the keys that were inserted since the last call.
    fn charge(&self) -> Result<(), Error> {
        Ok(self.memory.try_resize(self.bytes)?)
    }
}

/// Actions for the rows of a batch.
#[derive(Debug, Default)]
struct Fates {
    inserted: Vec<u32>,
    /// Existing rows to update, each with the new row that conflicts with it.
    updated: Vec<(u32, u32)>,
}

impl Keyed<'_> {
    /// Writes rows that have exactly the table's columns. Returns the rows that were inserted or updated, in their new
    /// form, and with `xmax` if the statement returns it.
    pub(crate) async fn put(
        &mut self,
        writer: &mut Writer,
        rows: RecordBatch,
        deadline: Instant,
        firing: Option<&mut TriggerFiring<'_>>,
    ) -> Result<RecordBatch, Error> {
        let mut updated = Vec::new();
        let written = self.write(writer, rows, deadline, firing, &mut updated).await?;
        if !matches!(self.policy, Policy::Update(update) if update.clause.returns_xmax) {
            return Ok(written);
        }
        updated.resize(written.num_rows(), false);
        let xmax = UInt32Array::from_iter_values(updated.into_iter().map(u32::from));
        beside(&written, &[Arc::new(xmax)])
    }

    /// Like [`Self::put`]. If it updates rows, `are_updated` tells for each row of the result whether it existed.
    async fn write(
        &mut self,
        writer: &mut Writer,
        rows: RecordBatch,
        deadline: Instant,
        mut firing: Option<&mut TriggerFiring<'_>>,
        are_updated: &mut Vec<bool>,
    ) -> Result<RecordBatch, Error> {
        let rows = plain(self.table, &rows)?;
        check_rows(self.table, &rows)?;
        let keys = &TableKeys::new(self.frame, self.table).await?;
        if self.try_postponed_search(keys, writer, &rows, deadline).await? {
            return Ok(rows);
        }
        if self.try_one_round(keys, writer, &rows, deadline).await? {
            writer.note_inserted(self.table, &rows).await?;
            if let Some(firing) = firing {
                Box::pin(firing.note_rows(&RowVersions::inserted(rows.clone())?)).await?;
            }
            return Ok(rows);
        }
        let needs_old_rows = firing.as_deref().is_some_and(needs_old_rows);
        let taken = Box::pin(self.try_take_existing(keys, writer, &rows, needs_old_rows)).await?;
        let (old, newest) = match &taken {
            Some((old, _)) => (old.clone(), None),
            None => self.find_conflicts(keys, writer, &rows).await?,
        };
        let fates = self.settled_fates(keys, writer, &rows, &old).await?;
        let inserted = take_record_batch(&rows, &UInt32Array::from(fates.inserted.clone()))?;
        let mut updated = self.changed(keys, &old, &rows, &fates.updated).await?;
        if let Some(firing) = &mut firing {
            Box::pin(self.fire_before_update(writer, firing, &mut updated)).await?;
        }
        let before = updated.gone.columns();
        updated.changed =
            row_rules::enforce_changed(self.frame, self.table, before, updated.changed).await?;
        if let Some(firing) = firing {
            Box::pin(note_in_order(firing, &inserted, &fates.inserted, &updated)).await?;
        }
        let UpdatedRows { gone, changed, excluded } = updated;
        self.written.charge()?;
        // ORMs assign each key its old value.
        let keeps_keys = !sets_key(self.table, &differing_columns(&gone, &changed));
        if !keeps_keys && changed.num_rows() > 0 {
            let others = (std::slice::from_ref(&gone), &inserted);
            check_free(self.frame, self.table, writer, others, &changed).await?;
        }
        writer.note_inserted(self.table, &inserted).await?;
        writer.note_updated(self.table, &gone, &changed).await?;
        let written =
            in_statement_order((&inserted, &fates.inserted), (&changed, &excluded), are_updated)?;
        if let Some((_, chunk)) = taken {
            if keeps_keys {
                Box::pin(writer.put_taken_row(self.table, chunk, &written, deadline)).await?;
                return Ok(written);
            }
            writer.note_changed_key(self.table);
        }
        let locks = match excluded.len() < fates.updated.len() {
            true => self.lock_skipped_rows(writer, &old, &fates.updated, &excluded)?,
            false => Vec::new(),
        };
        if let Some(bulk) = &mut self.bulk {
            Box::pin(bulk.note_keys(keys, &mut self.written, &rows, &old)).await?;
            if Box::pin(bulk.try_spool(writer, &gone, &written, keeps_keys)).await? {
                return writer.replace(self.table, locks, &[], deadline).await.map(|()| written);
            }
        }
        let mut tombstones = self.take_rows(writer, &gone, keeps_keys).await?;
        tombstones.extend(locks);
        let new_keys = if keeps_keys { &inserted } else { &written };
        let frame = newest.as_deref().unwrap_or(self.frame);
        tombstones.extend(free_places(frame, self.table, writer, (new_keys, deadline)).await?);
        let all = std::slice::from_ref(&written);
        writer.replace_last(self.table, tombstones, all, None, deadline).await?;
        Ok(written)
    }

    /// Builds the tombstones for the rows that DO UPDATE replaces. As in PostgreSQL, assigning a key blocks FOR KEY SHARE, whatever its value.
    async fn take_rows(
        &self,
        writer: &mut Writer,
        gone: &RecordBatch,
        keeps_keys: bool,
    ) -> Result<Vec<(Chunk, Tombstone)>, Error> {
        let (Policy::Update(update), 1..) = (self.policy, gone.num_rows()) else {
            return Ok(Vec::new());
        };
        let key = self.table.columns.keys.get(update.key).expect("it is a key's position");
        // The rows may be in a chunk that the statement itself has created.
        let later = match writer.has_rows_outside(&self.frame.snapshot.image) {
            true => Some(Box::pin(self.frame.with_writes_of(writer)).await?),
            false => None,
        };
        let matched = Matched::by(gone, identifying_positions(self.table, key));
        let mut tombstones =
            taking(later.as_ref().unwrap_or(self.frame), self.table, &matched).await?;
        if keeps_keys && !sets_key(self.table, &update.clause.assigned) {
            share_keys(self.frame, &mut tombstones);
        }
        Ok(tombstones)
    }

    /// Like [`Self::fates`]. An upsert fails only after the open changes of the rows in its way have ended.
    async fn settled_fates(
        &mut self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
        old: &RecordBatch,
    ) -> Result<Fates, Error> {
        let fates = self.fates(keys, rows, old);
        if matches!(&fates, Err(error) if error.state.0 == "23505" && self.policy.updates()) {
            Box::pin(await_key_holders(self.frame, self.table, writer, old, rows)).await?;
        }
        fates
    }

    /// Decides for each row of the batch.
    fn fates(
        &mut self,
        all: &TableKeys<'_>,
        rows: &RecordBatch,
        old: &RecordBatch,
    ) -> Result<Fates, Error> {
        let keys = &self.table.columns.keys;
        let mut new: Vec<Values> = Vec::with_capacity(keys.len());
        let mut taken: Vec<HashMap<Box<[u8]>, Option<u32>>> = Vec::with_capacity(keys.len());
        for key in keys {
            new.push(all.values_of(key, rows)?);
            let values = all.values_of(key, old)?.into_iter().zip(0..);
            taken.push(values.filter_map(|(value, at)| Some((value?, Some(at)))).collect());
        }
        let mut fates = Fates::default();
        for row in 0..rows.num_rows() {
            let value = |key: usize| new.get(key).and_then(|values| values.get(row)?.as_deref());
            let crossed: Vec<(usize, Option<u32>)> = (0..keys.len())
                .filter_map(|key| Some((key, *taken.get(key)?.get(value(key)?)?)))
                .collect();
            let number = u32::try_from(row).unwrap_or(u32::MAX);
            match self.fate(&crossed, value)? {
                Some(Fate::Skip) => {}
                Some(Fate::Update(old)) => fates.updated.push((old, number)),
                Some(Fate::Refuse(key)) => {
                    let key = keys.get(key).expect("it is a key's position");
                    return Err(all.duplicate(self.frame, key, &rows.slice(row, 1))?);
                }
                None => {
                    fates.inserted.push(number);
                    for (key, taken) in taken.iter_mut().enumerate() {
                        taken.extend(value(key).map(|value| (Box::from(value), None)));
                    }
                }
            }
        }
        Ok(fates)
    }

    /// Decides for one row. `crossed` lists its conflicting keys, each with the existing row, or `None` if the other
    /// row is in the same batch. Returns `None` if the row is to be inserted.
    fn fate<'v>(
        &mut self,
        crossed: &[(usize, Option<u32>)],
        value: impl Fn(usize) -> Option<&'v [u8]>,
    ) -> Result<Option<Fate>, Error> {
        let refused = |arbiter: &dyn Fn(usize) -> bool| {
            let other = crossed.iter().find(|(key, _)| !arbiter(*key));
            other.map(|(key, _)| Fate::Refuse(*key))
        };
        Ok(match self.policy {
            Policy::Refuse => refused(&|_| false),
            Policy::Skip(keys) => match crossed.iter().any(|(key, _)| keys.contains(key)) {
                true => Some(Fate::Skip),
                false => refused(&|_| false),
            },
            Policy::Update(update) => {
                let by_key = crossed.iter().find(|(key, _)| *key == update.key);
                let again = value(update.key).is_some_and(|value| self.written.contains(value));
                if by_key.is_some() && again {
                    return Err(second_time());
                }
                let refused = refused(&|key| key == update.key && by_key.is_some());
                if refused.is_none() && by_key.is_none() {
                    value(update.key).into_iter().for_each(|key| self.written.insert(key.into()));
                }
                match by_key {
                    Some((_, Some(old))) => Some(Fate::Update(*old)),
                    _ => refused,
                }
            }
        })
    }

    /// Notes the keys of updated rows. `pairs` holds the number of the existing row for each new row that conflicts with
    /// it, and `updated` the positions of the pairs that passed the WHERE clause. As in PostgreSQL, a row that did not
    /// pass may conflict again, but none may follow one that did.
    fn note_updated(
        &mut self,
        keys: &TableKeys<'_>,
        key: usize,
        pairs: (&[u32], &RecordBatch),
        updated: &[u32],
    ) -> Result<(), Error> {
        let (olds, new) = pairs;
        let updated: HashSet<u32> = updated.iter().copied().collect();
        let Some(key) = self.table.columns.keys.get(key) else { return Ok(()) };
        let values = keys.values_of(key, new)?;
        let mut done = HashSet::new();
        for ((old, value), number) in olds.iter().zip(values).zip(0..) {
            if done.contains(old) {
                return Err(second_time());
            }
            if updated.contains(&number) {
                done.insert(*old);
                value.into_iter().for_each(|key| self.written.insert(key));
            }
        }
        Ok(())
    }

    /// Applies DO UPDATE to pairs of existing and new rows.
    async fn changed(
        &mut self,
        keys: &TableKeys<'_>,
        old: &RecordBatch,
        new: &RecordBatch,
        pairs: &[(u32, u32)],
    ) -> Result<UpdatedRows, Error> {
        let none = || {
            let rows = RecordBatch::new_empty(new.schema());
            Ok(UpdatedRows { gone: rows.clone(), changed: rows, excluded: Vec::new() })
        };
        let Policy::Update(update) = self.policy else { return none() };
        if pairs.is_empty() {
            return none();
        }
        let (olds, news): (Vec<u32>, Vec<u32>) = pairs.iter().copied().unzip();
        let old = take_record_batch(old, &UInt32Array::from(olds.clone()))?;
        self.frame.check_conflicting_rows(self.table, &old).await?;
        let excluded_rows = take_record_batch(new, &UInt32Array::from(news.clone()))?;
        let results = self.run_update(update, conflicts(&old, &excluded_rows)?).await?;
        let results: Vec<_> = results.into_iter().filter(|rows| rows.num_rows() > 0).collect();
        let Some(schema) = results.first().map(RecordBatch::schema) else {
            return none();
        };
        let results = concat_batches(&schema, &results)?;
        let numbers = cast(results.column(0), &DataType::UInt32)?;
        let numbers = arrow::array::AsArray::as_primitive::<arrow::datatypes::UInt32Type>(&numbers);
        self.note_updated(keys, update.key, (&olds, &excluded_rows), numbers.values())?;
        let excluded = numbers.values().iter().filter_map(|number| news.get(*number as usize));
        let excluded = excluded.copied().collect();
        let gone = take_record_batch(&old, numbers)?;
        let mut columns: Vec<ArrayRef> = gone.columns().to_vec();
        for (at, values) in update.clause.assigned.iter().zip(results.columns().iter().skip(1)) {
            let column = self.table.columns.columns.get(*at).expect("it is a column's position");
            let place = columns.get_mut(*at).expect("there is an array for each column");
            *place = in_column_type(values, column, self.frame.zone)?;
        }
        let changed = RecordBatch::try_new(new.schema(), columns)?;
        Ok(UpdatedRows { gone, changed, excluded })
    }

    /// Runs the query of DO UPDATE.
    async fn run_update(
        &self,
        Update { clause, compiled, .. }: &Update,
        conflicts: RecordBatch,
    ) -> Result<Vec<RecordBatch>, Error> {
        let (frame, values) = (self.frame, self.values);
        let program = match compiled {
            Some(UpdateForm::Direct(query)) => {
                return query.run(&conflicts, &frame.execution(values)).await;
            }
            Some(UpdateForm::Program(program)) => Some(program.as_ref()),
            None => None,
        };
        clause.rows.set_rows(&[conflicts])?;
        if let Some(started) = frame.start_program(program, values).await {
            return Ok(vec![frame.finish_program(started, values).await?]);
        }
        plan_query::plan_bound(frame, clause.query.clone(), values).await?.collect(&frame.ctx).await
    }
}

/// Existing rows that pass the WHERE clause of DO UPDATE.
struct UpdatedRows {
    /// The rows before the update.
    gone: RecordBatch,
    /// The rows after the update.
    changed: RecordBatch,
    /// Positions of the rows that were not inserted because of them.
    excluded: Vec<u32>,
}

/// Joins inserted and updated rows, each with its position in the statement, in the order that RETURNING has. If it has updated rows,
/// `are_updated` marks them.
fn in_statement_order(
    (inserted, first): (&RecordBatch, &[u32]),
    (changed, second): (&RecordBatch, &[u32]),
    are_updated: &mut Vec<bool>,
) -> Result<RecordBatch, Error> {
    let written = concat_batches(inserted.schema_ref(), [inserted, changed])?;
    if changed.num_rows() == 0 {
        return Ok(written);
    }
    let mut order: Vec<(u32, u32)> = first.iter().chain(second).copied().zip(0..).collect();
    order.sort_unstable();
    are_updated.extend(order.iter().map(|(_, at)| *at as usize >= inserted.num_rows()));
    let order = UInt32Array::from_iter_values(order.into_iter().map(|(_, at)| at));
    Ok(take_record_batch(&written, &order)?)
}

/// The error for a row that DO UPDATE would change after the same statement has written it.
fn second_time() -> Error {
    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
    Error::of("21000", message).with_hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
    )
}

/// Action for one row whose key already exists.
enum Fate {
    Skip,
    Update(u32),
    /// Fail because of the key at this position.
    Refuse(usize),
}

/// Puts existing and new rows side by side, with a number for each pair.
fn conflicts(old: &RecordBatch, new: &RecordBatch) -> Result<RecordBatch, Error> {
    let numbers: ArrayRef = Arc::new(UInt64Array::from_iter_values(0..old.num_rows() as u64));
    let columns = std::iter::once(&numbers).chain(old.columns()).chain(new.columns());
    let columns: Vec<ArrayRef> = columns.cloned().collect();
    let field = |array: &ArrayRef| Field::new("", array.data_type().clone(), true);
    let fields: Vec<Field> = columns.iter().map(field).collect();
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

/// Returns true if an assigned column, or a generated one that reads it, is part of a unique key.
pub(crate) fn sets_key(table: &Table, assigned: &[usize]) -> bool {
    let stored = |position: &usize| Some(table.columns.columns.get(*position)?.stored_name());
    let of_key = |name: &str| {
        let mut keys = table.columns.keys.iter();
        keys.any(|key| key.reads(name))
    };
    let generates_key = |name: &str| {
        let mut columns = table.columns.columns.iter();
        columns.any(|column| {
            column.generation_expression().is_some_and(|value| value.reads(name))
                && of_key(column.stored_name())
        })
    };
    assigned.iter().filter_map(stored).any(|name| of_key(name) || generates_key(name))
}

/// Refuses rows whose keys already exist, or that have equal keys. `gone` are the rows that they replace, `beside`
/// other rows that are written with them.
///
/// In REPEATABLE READ, a key may have become free after the snapshot. It then returns the frame that has seen this.
pub(crate) async fn check_free(
    frame: &Frame,
    table: &Arc<Table>,
    writer: &mut Writer,
    (gone, beside): (&[RecordBatch], &RecordBatch),
    rows: &RecordBatch,
) -> Result<Option<Box<Frame>>, Error> {
    let keys = &TableKeys::new(frame, table).await?;
    let find_duplicate = |there: &RecordBatch| -> Result<Option<Error>, Error> {
        for key in &table.columns.keys {
            let mut taken: HashSet<Box<[u8]>> =
                keys.values_of(key, there)?.into_iter().flatten().collect();
            for gone in gone {
                for value in keys.values_of(key, gone)?.into_iter().flatten() {
                    taken.remove(&value);
                }
            }
            taken.extend(keys.values_of(key, beside)?.into_iter().flatten());
            for (row, value) in keys.values_of(key, rows)?.into_iter().enumerate() {
                if value.is_some_and(|value| !taken.insert(value)) {
                    return keys.duplicate(frame, key, &rows.slice(row, 1)).map(Some);
                }
            }
        }
        Ok(None)
    };
    let seen = find_visible(frame, keys, writer, rows).await?;
    let Some(duplicate) = find_duplicate(&seen)? else { return Ok(None) };
    if !Box::pin(await_key_holders(frame, table, writer, &seen, rows)).await? {
        return Err(duplicate);
    }
    let (present, newest) = Box::pin(find_newest(frame, keys, writer, rows)).await?;
    find_duplicate(&present)?.map_or(Ok(Some(newest)), Err)
}

/// Builds tombstones that reserve the places of rows that are about to be written.
pub(crate) async fn free_places(
    frame: &Frame,
    table: &Arc<Table>,
    writer: &mut Writer,
    (rows, deadline): (&RecordBatch, Instant),
) -> Result<Vec<(Chunk, Tombstone)>, Error> {
    if rows.num_rows() == 0 {
        return Ok(Vec::new());
    }
    let mut chunks = writer.chunks_for(table, rows, deadline).await?;
    let mut sealing = Vec::new();
    for (chunk, positions) in chunks.iter().filter(|(chunk, _)| chunk.generation > Generation(1)) {
        let seen = frame.snapshot.view.as_ref().unwrap_or(&frame.snapshot.image);
        let newest = writer.context().catalog.image();
        let Some(earlier) = newest.catalog.sealing_before(chunk.id, &seen.catalog) else {
            return Err(contended("A chunk was sealed or dropped after the snapshot."));
        };
        sealing.extend(earlier.into_iter().map(|earlier| (earlier.clone(), positions.clone())));
    }
    chunks.extend(sealing);
    let computed = TableKeys::new(frame, table).await?.computed_places(rows)?;
    reserving(frame, table, rows, computed, chunks, writer)
}

/// Returns true if a trigger must still find the rows that an upsert replaces.
fn needs_old_rows(firing: &TriggerFiring<'_>) -> bool {
    firing.uses_table() || firing.fires_before(TriggerEvent::Update)
}

/// Casts rows to the types of the table, which also removes dictionaries.
pub(super) fn plain(table: &Table, rows: &RecordBatch) -> Result<RecordBatch, Error> {
    let schema = table.columns.to_arrow();
    let columns = rows.columns().iter().zip(schema.fields());
    let columns = columns
        .map(|(array, field)| match array.data_type() == field.data_type() {
            true => Ok(Arc::clone(array)),
            false => cast(array, field.data_type()),
        })
        .collect::<Result<Vec<_>, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(schema, columns, &options)?)
}
