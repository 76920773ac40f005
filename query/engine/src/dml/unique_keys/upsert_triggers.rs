//! The triggers of the rows that an upsert updates.

use arrow::array::RecordBatch;
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;
use hypertide_write::writer::Writer;

use super::{Keyed, Policy, UpdatedRows, sets_key};
use crate::{
    dml::update_delete::present_rows::PresentRows,
    triggers::{RowVersions, TriggerFiring, old_row_locks::OldRowLocks},
};

impl Keyed<'_> {
    /// Fires the BEFORE UPDATE triggers. Fails if they change one of the rows themselves.
    pub(super) async fn fire_before_update(
        &self,
        writer: &mut Writer,
        firing: &mut TriggerFiring<'_>,
        updated: &mut UpdatedRows,
    ) -> Result<(), Error> {
        if let Policy::Update(update) = self.policy
            && firing.calls_before(TriggerEvent::Update)
        {
            let mut locks = OldRowLocks::new(self.frame, self.table, writer);
            locks.add(&updated.gone)?;
            locks.acquire(writer, sets_key(self.table, &update.clause.assigned)).await?;
        }
        let mut rows = RowVersions::updated(updated.gone.clone(), updated.changed.clone());
        let kept = firing.before_rows(writer, &mut rows).await?;
        let passed = updated.excluded.iter().zip(kept.values()).filter(|(_, is_kept)| *is_kept);
        let excluded = passed.map(|(row, _)| *row).collect();
        *updated = UpdatedRows { gone: rows.old, changed: rows.new, excluded };
        if !firing.uses_table() || updated.excluded.is_empty() {
            return Ok(());
        }
        let frame = self.frame.with_writes_of(writer).await?;
        PresentRows::find(&frame, self.table, &updated.gone).await?;
        Ok(())
    }
}

/// Keeps inserted and updated rows for the AFTER triggers, in the order of the statement. `positions` are those of the former.
pub(super) async fn note_in_order(
    firing: &mut TriggerFiring<'_>,
    inserted: &RecordBatch,
    positions: &[u32],
    updated: &UpdatedRows,
) -> Result<(), Error> {
    let inserted = RowVersions::inserted(inserted.clone())?;
    let changed = RowVersions::updated(updated.gone.clone(), updated.changed.clone());
    let mut noted_inserts = 0;
    let mut noted_updates = 0;
    for (at, position) in updated.excluded.iter().enumerate() {
        let before = positions.partition_point(|row| row < position);
        if before > noted_inserts {
            firing.note_rows(&changed.slice(noted_updates, at - noted_updates)).await?;
            firing.note_rows(&inserted.slice(noted_inserts, before - noted_inserts)).await?;
            noted_updates = at;
            noted_inserts = before;
        }
    }
    firing.note_rows(&changed.slice(noted_updates, changed.count() - noted_updates)).await?;
    firing.note_rows(&inserted.slice(noted_inserts, inserted.count() - noted_inserts)).await
}
