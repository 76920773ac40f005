//! An upsert within a block that assumes that all its rows exist, and [takes](crate::dml::update_delete::taken_row) them by their
//! primary key while it reads them. DO UPDATE must change each of them: it has no WHERE, sets no key and fires no trigger.

use std::{collections::HashSet, sync::Arc};

use arrow::array::RecordBatch;
use futures::FutureExt as _;
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::Error;
use hypertide_sql::binder::{statement::ConflictUpdate, tree::Relation};
use hypertide_storage::TombstoneRole;
use hypertide_write::writer::{OPTIMISTIC_ROWS_MAX, Writer};

use super::{
    Keyed, Policy, key_holders::may_have_new_key, key_search::look_up_keys, sets_key,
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
        fires_triggers: bool,
    ) -> Result<Option<(RecordBatch, ChunkId)>, Error> {
        let Self { frame, table, .. } = *self;
        let Policy::Update(update) = self.policy else { return Ok(None) };
        let key = table.columns.keys.get(update.key).expect("it is a key's position");
        let positions = table.columns.key_positions(key);
        let mut columns = positions.iter().filter_map(|at| table.columns.columns.get(*at));
        if !writer.is_in_block()
            || fires_triggers
            || !key.primary
            || has_condition(&update.clause)
            || sets_key(table, &update.clause.assigned)
            || !columns.all(|column| has_one_form(column.column_type))
            || !(1..=OPTIMISTIC_ROWS_MAX).contains(&rows.num_rows())
            || self.bulk.is_some()
            || may_have_new_key(frame, table)
            || keys.lookups().is_none()
            || !may_take_by_key(table, writer, TombstoneRole::NoKeyChange)
        {
            return Ok(None);
        }
        let values = rows.project(&positions)?;
        let tombstone =
            tombstone_by_key(frame, table, values.columns(), TombstoneRole::NoKeyChange);
        let Some(tombstone) = tombstone.await? else { return Ok(None) };
        if !writer.lacks_places(table, std::slice::from_ref(&tombstone)) {
            return Ok(None);
        }
        let wanted = keys.values_of(key, rows)?;
        // After an error, the search for the keys meets it again.
        let find_all = async {
            let committed = frame.ctx.with_written_rows(None, Arc::clone(&frame.snapshot.image));
            let found = look_up_keys(&committed, keys, rows).await.ok()??;
            let present: HashSet<_> = keys.values_of(key, &found).ok()?.into_iter().collect();
            wanted.iter().all(|value| present.contains(value)).then_some(found)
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
