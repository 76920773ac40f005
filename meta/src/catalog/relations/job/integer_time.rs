//! The clock of a hypertable with integer time: a user's function, from whose result policies subtract their ages.

use hypertide_proto::ids::TableId;

use super::{Job, Policy};
use crate::catalog::{Catalog, Command, DimensionChange, Hypertable, Reject, Routine, Rule, Table};

impl Table {
    /// Returns true for a hypertable whose time column is an integer.
    #[must_use]
    pub fn has_integer_time(&self) -> bool {
        let time = self
            .hypertable()
            .and_then(|made| self.columns.column(&made.dimensions.first()?.column));
        time.is_some_and(|time| time.column_type.integer())
    }

    /// Returns the id of the function that `set_integer_now_func` gave to this table.
    #[must_use]
    pub fn now_function(&self) -> Option<TableId> {
        match self.hypertable()?.dimensions.first()?.rule {
            Rule::Time { now_function, .. } => now_function,
            Rule::Hash { .. } => None,
        }
    }
}

impl Catalog {
    /// Returns the function that tells the time of a table, and the hypertable that has it. A continuous aggregate uses that of
    /// its source.
    #[must_use]
    pub fn integer_clock(&self, id: TableId) -> Option<(&Table, &Routine)> {
        let table = self.table(id)?;
        match table.now_function() {
            Some(function) => Some((table, self.routine(function)?)),
            None => self.integer_clock(self.cagg_stored_in(id)?.cagg.source),
        }
    }

    pub(crate) fn set_now_function(
        &self,
        made: &mut Hypertable,
        function: Option<TableId>,
    ) -> Result<(), Reject> {
        function.into_iter().try_for_each(|id| self.check_lasting_routine(id))?;
        for dimension in &mut made.dimensions {
            if let Rule::Time { now_function, .. } = &mut dimension.rule {
                *now_function = function;
            }
        }
        Ok(())
    }

    /// Like [`Self::job_dependents`], for a function as a clock.
    pub(super) fn clock_dependents(&self, routine: TableId) -> Vec<(String, Command)> {
        let reads_it = |job: &&Job| {
            job.policy.is_some_and(Policy::reads_time)
                && job
                    .table
                    .and_then(|id| self.integer_clock(id))
                    .is_some_and(|(_, clock)| clock.id == routine)
        };
        let tables =
            self.all_tables().filter(|table| table.now_function() == Some(routine)).map(|table| {
                let command = Command::ChangeDimension {
                    table: table.id,
                    change: DimensionChange::SetNowFunction(None),
                };
                (format!("integer_now_func of {}", self.describe_hypertable(table)), command)
            });
        self.all_jobs().filter(reads_it).map(Job::removal).chain(tables).collect()
    }
}
