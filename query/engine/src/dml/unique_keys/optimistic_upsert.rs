//! An upsert within a block that assumes that all its rows exist, and [takes](crate::dml::update_delete::taken_row) them by their
//! primary key while it reads them. DO UPDATE must change each of them. If its WHERE spares one, the statement starts over and locks
//! that row, so it never holds a row that PostgreSQL would leave free.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::take_record_batch,
};
use futures::FutureExt as _;
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::Error;
use hypertide_sql::binder::{is_volatile_call, statement::ConflictUpdate, tree::Relation};
use hypertide_storage::TombstoneRole;
use hypertide_write::writer::{OPTIMISTIC_ROWS_MAX, Writer};

use super::{
    Keyed, Policy, conflicts, key_holders::may_have_new_key, key_search::look_up_keys, sets_key,
    table_keys::TableKeys,
};
use crate::dml::update_delete::{
    point_program::has_one_form,
    taken_row::{may_take_by_key, tombstone_by_key},
};

impl Keyed<'_> {
    /// Deletes the rows that these replace, and returns them and perhaps others, with their chunk; `None` if it has written nothing.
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
        if !writer.is_in_block()
            || needs_old_rows
            || !key.primary
            || (has_condition && update.clause.query.relation.any(&mut is_volatile_call))
            || (has_condition && update.compiled.is_none())
            || !columns.all(|column| has_one_form(column.column_type))
            || !(1..=OPTIMISTIC_ROWS_MAX).contains(&rows.num_rows())
            || self.bulk.is_some()
            || may_have_new_key(frame, table)
            || keys.lookups().is_none()
            || (assigns_key && !writer.may_assume_same_keys(table))
            || !may_take_by_key(table, writer)
        {
            return Ok(None);
        }
        let values = rows.project(&positions)?;
        let role = if assigns_key { TombstoneRole::Change } else { TombstoneRole::NoKeyChange };
        let tombstone = tombstone_by_key(frame, table, values.columns(), role);
        let Some(tombstone) = tombstone.await? else { return Ok(None) };
        if !writer.lacks_places(table, std::slice::from_ref(&tombstone)) {
            return Ok(None);
        }
        let wanted = keys.values_of(key, rows)?;
        // After an error, the search for the keys meets it again.
        let find_all = async {
            let committed = frame.ctx.with_written_rows(None, Arc::clone(&frame.snapshot.image));
            let found = look_up_keys(&committed, keys, rows).await.ok()??;
            let present: HashMap<_, u32> =
                keys.values_of(key, &found).ok()?.into_iter().zip(0..).collect();
            let partners: Vec<u32> =
                wanted.iter().map(|value| present.get(value).copied()).collect::<Option<_>>()?;
            let Some(query) = update.compiled.as_ref().filter(|_| has_condition) else {
                return Some(found);
            };
            let old = take_record_batch(&found, &UInt32Array::from(partners)).ok()?;
            let passed = query
                .run(&conflicts(&old, rows).ok()?, &frame.execution(self.values))
                .await
                .ok()?;
            (passed.iter().map(RecordBatch::num_rows).sum::<usize>() == rows.num_rows())
                .then_some(found)
        };
        let mut found = None;
        let all_exist = async { found.insert(find_all.await).is_some() };
        let is_taken =
            writer.try_take_row(table, &tombstone, all_exist.boxed(), frame.deadline).await?;
        Ok(found.flatten().filter(|_| is_taken).map(|found| (found, tombstone.0.id)))
    }
}

fn has_condition(clause: &ConflictUpdate) -> bool {
    !matches!(&clause.query.relation, Relation::Map { input, .. } if matches!(**input, Relation::Table(_)))
}
