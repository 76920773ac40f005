//! Applies the policies of a table to the rows that a statement reads, locks or changes.

use hypertide_proto::row_security::PolicyCommand;

use super::{filter, security_barrier::with_barrier};
use crate::{
    Error,
    binder::{
        Binder, ChangeScope,
        operand::Bound,
        query_level::Clause,
        schema::VisibleRows,
        statement::LockedTable,
        tree::{Relation, Scalar, TableScan},
    },
};

/// The state of a binder's policies.
#[derive(Debug, Default)]
pub(in crate::binder) struct PolicyState {
    /// The conditions that are being bound, the innermost last.
    open: Vec<VisibleRows>,
    /// Scans that a locking clause may name, with the conditions that their rows must then satisfy, too.
    lockable: Vec<(TableScan, Scalar)>,
}

impl Binder<'_> {
    /// Returns the rows of a scan in FROM that the role may see.
    pub(super) fn visible_rows(&mut self, scan: TableScan) -> Bound<Relation> {
        let condition = self.bind_policies(&scan, &[PolicyCommand::Select])?;
        if self.policies.open.is_empty()
            && self.levels.iter().any(|level| level.lockable_items.is_some())
            && let Some(condition) = self.bind_policies(&scan, &[PolicyCommand::Update])?
        {
            self.policies.lockable.push((scan.clone(), condition));
        }
        Ok(hide_rows(Relation::Table(scan), condition))
    }

    /// Leaves out the rows of locked tables that the role may not update.
    pub(super) fn hide_unlockable_rows(&mut self, relation: &mut Relation, locked: &[LockedTable]) {
        if locked.is_empty() || self.policies.lockable.is_empty() {
            return;
        }
        let Relation::Table(scan) = relation else {
            return relation.each_input_mut(&mut |input| self.hide_unlockable_rows(input, locked));
        };
        let is_locked = locked.iter().any(|own| {
            own.columns.iter().all(|column| scan.columns.iter().any(|(id, _)| *id == column.id))
        });
        let found = self
            .policies
            .lockable
            .extract_if(.., |(own, _)| is_locked && own.columns == scan.columns)
            .next();
        if let Some((scan, condition)) = found {
            *relation = filter(Relation::Table(scan), Some(condition));
        }
    }

    /// Binds the condition that the policies of all these commands put on a scan of all columns; `None` if none applies.
    pub(in crate::binder) fn bind_policies(
        &mut self,
        scan: &TableScan,
        commands: &[PolicyCommand],
    ) -> Bound<Option<Scalar>> {
        let Some(rows) =
            self.schema.visible_rows(&scan.table, commands, self.enclosing_view.as_ref())?
        else {
            return Ok(None);
        };
        if self.policies.open.contains(&rows) {
            let message =
                format!("infinite recursion detected in policy for relation \"{}\"", rows.table);
            return Err(Error::of("42P17", message).into());
        }
        self.policies.open.push(rows.clone());
        let uses = self.uses.len();
        let bound = self.bind_stored_text(rows.expressions, |binder| {
            let scope = ChangeScope::open(binder, &scan.table, &rows.table);
            let mut condition = scope
                .binder
                .within(Clause::Where, |binder| binder.bind_boolean(&rows.condition, "POLICY"))?;
            condition.rename(
                &scope
                    .table()
                    .columns
                    .iter()
                    .zip(&scan.columns)
                    .map(|(own, given)| (own.0, given.0))
                    .collect(),
            );
            Ok(condition)
        });
        self.uses.truncate(uses);
        self.policies.open.pop();
        bound.map(Some)
    }
}

/// Puts the rows that satisfy the condition of policies behind a barrier.
pub(in crate::binder) fn hide_rows(rows: Relation, condition: Option<Scalar>) -> Relation {
    if condition.is_some() { with_barrier(filter(rows, condition)) } else { rows }
}
