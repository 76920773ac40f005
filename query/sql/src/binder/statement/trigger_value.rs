//! Expressions over the rows NEW and OLD of a trigger.

use std::{cell::RefCell, sync::Arc};

use sqlparser::ast::Expr;

use super::{Returning, TemporalLiteral, returning::types_of};
use crate::{
    Error,
    binder::{
        Binder, ChangeScope, Origin, RowsTable,
        change::target_of,
        operand::Bound,
        query_level::Clause,
        schema::TableDefinition,
        tree::{BoundQuery, OutputColumn, Relation, TableScan},
    },
};

impl Binder<'_> {
    /// Binds the value for the column at the position `target`, or else a WHEN condition. The query reads all columns of NEW,
    /// followed by those of OLD. Also returns the literals of dates and times.
    pub fn bind_trigger_value(
        &mut self,
        table: &Arc<TableDefinition>,
        value: &Expr,
        target: Option<usize>,
    ) -> Result<(Returning, Vec<TemporalLiteral>), Error> {
        self.temporal_literals = Some(RefCell::default());
        let bound = self.trigger_query(table, value, target);
        let bound =
            bound.map_err(|error| error.without_place().into_error(self.environment.text))?;
        Ok((bound, self.temporal_literals.take().map(RefCell::into_inner).unwrap_or_default()))
    }

    fn trigger_query(
        &mut self,
        table: &Arc<TableDefinition>,
        value: &Expr,
        target: Option<usize>,
    ) -> Bound<Returning> {
        let mut scope = ChangeScope::open(self, table, "new");
        let old = scope.add_row("old");
        let value = scope.binder.within(Clause::Trigger, |binder| match target {
            None => binder.bind_boolean(value, "WHEN"),
            Some(at) => {
                let value = binder.bind(value)?;
                Ok(binder.assign(value, &target_of(table, at))?.scalar)
            }
        })?;
        let new = scope.table().clone();
        drop(scope);
        let rows = RowsTable::new(types_of(&new).chain(types_of(&new)));
        let columns = new.columns.iter().map(|(id, _)| *id).chain(old).zip(0..).collect();
        let input = Box::new(Relation::Table(TableScan { table: rows.definition(), columns }));
        let id = self.add_column(Origin::Input, None);
        let output = vec![OutputColumn { id, name: String::new(), pg_type: value.pg_type }];
        let mut query = BoundQuery::new(Relation::Map { input, add: vec![(id, value)] }, output);
        self.finish_query(&mut query)?;
        Ok(Returning { rows, query })
    }
}
