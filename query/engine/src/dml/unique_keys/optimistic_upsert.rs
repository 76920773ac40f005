//! An upsert within a block that assumes that all its rows exist, and [takes](crate::dml::update_delete::taken_row) them by their
//! primary key while it reads them. DO UPDATE must change each of them. If its WHERE spares one, the statement starts over and locks
//! that row, so it never holds a row that PostgreSQL would leave free.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::take_record_batch,
};
use futures::{FutureExt as _, future::BoxFuture};
use hypertide_distributed::lookup::keyed_rows::OPTIMISTIC_ROWS_MAX;
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::Error;
use hypertide_sql::binder::{is_volatile_call, statement::ConflictUpdate, tree::Relation};
use hypertide_storage::TombstoneRole;
use hypertide_write::{refusal_backoff::WriteAssumption, writer::Writer};

use super::{
    Keyed, Policy, conflicts, key_holders::may_have_new_key, plain, sets_key, table_keys::TableKeys,
};
use crate::{
    dml::{
        change::TableChange,
        update_delete::{
            point_program::has_one_form,
            taken_row::{KeyedChunk, RowTaking},
        },
    },
    session::statement_cache::changes::UpdateForm,
};

impl Keyed<'_> {
    /// Deletes the rows that these replace, and returns them with their chunk; `None` if it has written nothing.
    pub(super) async fn try_take_existing(
        &self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
        needs_old_rows: bool,
    ) -> Result<Option<(RecordBatch, ChunkId)>, Error> {
        let Self { frame, table, .. } = *self;
        let Policy::Update(update) = self.policy else { return Ok(None) };
        let key = table.columns.keys.get(update.key).expect("it is a key's position");
        let positions = table.columns.key_positions(key);
        let mut columns = positions.iter().filter_map(|at| table.columns.columns.get(*at));
        let assigns_key = sets_key(table, &update.clause.assigned);
        let has_condition = has_condition(&update.clause);
        let direct = match &update.compiled {
            Some(UpdateForm::Direct(query)) => Some(query),
            Some(UpdateForm::Program(_)) | None => None,
        };
        if !writer.is_in_block()
            || needs_old_rows
            || (has_condition && update.clause.query.relation.any(&mut is_volatile_call))
            || (has_condition && direct.is_none())
            || !(1..=OPTIMISTIC_ROWS_MAX).contains(&rows.num_rows())
            || self.bulk.is_some()
            || may_have_new_key(frame, table)
            || (assigns_key && !writer.may_assume_same_keys(table))
        {
            return Ok(None);
        }
        let role = if assigns_key { TombstoneRole::Change } else { TombstoneRole::NoKeyChange };
        let lookups = keys.lookups();
        let lookup = lookups.as_ref().and_then(|own| own.by_key.get(update.key)?.as_ref());
        let Some((lookup, keyed)) = lookup.zip(KeyedChunk::of(frame, table, role)) else {
            return Ok(None);
        };
        let (wanted, elements) = (keys.values_of(key, rows)?, keys.elements_of(key, rows)?.values);
        // After an error, the search for the keys meets it again.
        let find_all = async {
            let committed = frame.ctx.with_written_rows(None, Arc::clone(&frame.snapshot.image));
            let found = plain(table, &lookup.take_listed(&elements, &committed).await?).ok()?;
            let present: HashMap<_, u32> =
                keys.values_of(key, &found).ok()?.into_iter().zip(0..).collect();
            let partner =
                |value: &Option<_>| present.get(value).copied().filter(|_| value.is_some());
            let partners: Vec<u32> = wanted.iter().map(partner).collect::<Option<_>>()?;
            let old = take_record_batch(&found, &UInt32Array::from(partners)).ok()?;
            let Some(query) = direct.filter(|_| has_condition) else {
                return Some(old);
            };
            let passed = query
                .run(&conflicts(&old, rows).ok()?, &frame.execution(self.values))
                .await
                .ok()?;
            (passed.iter().map(RecordBatch::num_rows).sum::<usize>() == rows.num_rows())
                .then_some(old)
        };
        if key.primary && columns.all(|column| has_one_form(column.column_type)) {
            return self.take_named(writer, &keyed, rows, find_all.boxed()).await;
        }
        // A lookup by several lists also finds their other combinations.
        if elements.len() > 1 && rows.num_rows() > 1 {
            return Ok(None);
        }
        let change = &TableChange::new(frame, Arc::clone(table), self.values);
        let taking = RowTaking { change, role, search: None, first: None };
        let Some(keyed) = taking.admit(writer) else { return Ok(None) };
        let reading = find_all.map(|old| Ok((old.clone(), old))).boxed();
        let (old, held) = Box::pin(taking.take_found(writer, keyed, reading)).await?;
        Ok(old.zip(held.map(|own| own.chunk)))
    }

    /// Takes the rows with the primary keys of new ones, if the read finds all of them.
    async fn take_named(
        &self,
        writer: &mut Writer,
        keyed: &KeyedChunk<'_>,
        rows: &RecordBatch,
        find_all: BoxFuture<'_, Option<RecordBatch>>,
    ) -> Result<Option<(RecordBatch, ChunkId)>, Error> {
        let Self { frame, table, .. } = *self;
        // After a wait, some replicas may not know yet that the holder has ended.
        if writer.lost_attempts().is_none()
            && writer.may_take_rows(table, WriteAssumption::FreeRow)
            && let Some(tombstone) = keyed.with_keys(&keyed.tombstone.keys_of(rows)?)?
            && writer.lacks_places(table, std::slice::from_ref(&tombstone))
        {
            let mut found = None;
            let all_exist = async { found.insert(find_all.await).is_some() };
            if writer.try_take_row(table, &tombstone, all_exist.boxed(), frame.deadline).await? {
                return Ok(found.flatten().map(|found| (found, tombstone.0.id)));
            }
        }
        Ok(None)
    }
}

fn has_condition(clause: &ConflictUpdate) -> bool {
    !matches!(&clause.query.relation, Relation::Map { input, .. } if matches!(**input, Relation::Table(_)))
}
