//! Splits a SELECT with a locking clause in two: a step finds the rows and locks them, and the select list reads that step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use datafusion::common::ScalarValue;

use super::Arrangement;
use crate::{
    Error,
    binder::{
        Binder, Origin,
        operand::Bound,
        query::{Rows, Tail, map, order::Limits, target::Targets},
        statement::{LockedTable, LockingQuery, Part, Step, rows_of},
        tree::{
            BoundQuery, ColumnId, Limit, OutputColumn, Relation, Scalar, ScalarKind, TableScan,
        },
    },
    parser::locking_clause::LockingClause,
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl Binder<'_> {
    /// Like [`Binder::arrange`], for a query that locks the rows of these tables.
    pub(super) fn arrange_locked(
        &mut self,
        relation: Relation,
        targets: Targets,
        mut arrangement: Arrangement,
        tables: Vec<LockedTable>,
        tail: Tail<'_>,
    ) -> Bound<Rows> {
        let Limits { skip, fetch, with_ties } = std::mem::take(&mut arrangement.limits);
        let counts = self.count_query([skip, fetch]);
        let rows = self.arrange(relation, targets, arrangement)?;
        if [&rows.relation, &counts.relation].into_iter().any(depends_on_outer_rows) {
            return Err(Error::unsupported("a locking clause in a correlated subquery").into());
        }
        let output = self.carried_columns(&rows)?;
        let columns = output.iter().enumerate().map(|(at, column)| (column.id, at)).collect();
        let locked_rows = rows_of(&output);
        let table = locked_rows.definition();
        let Rows { relation, outputs, order } = rows;
        let mut candidates = self.in_declared_form(BoundQuery::new(relation, output))?;
        candidates.output.extend(tables.iter().flat_map(|table| &table.columns).cloned());
        let limit = Limit {
            input: candidates.relation,
            order: order.clone(),
            skip: None,
            fetch: None,
            with_ties,
        };
        candidates.relation = Relation::Limit(Box::new(limit));
        let locks_all_tables =
            tail.locks.iter().any(|clause| LockingClause::of(clause).table.is_empty());
        let query = LockingQuery {
            tables,
            counts,
            candidates,
            locks_all_tables,
            readers: Arc::downgrade(&table),
        };
        self.with.steps.push(Step { part: Part::Lock(Box::new(query)), rows: Some(locked_rows) });
        Ok(Rows { relation: Relation::Table(TableScan { table, columns }), outputs, order })
    }

    /// Returns the query for the values of OFFSET and LIMIT.
    fn count_query(&mut self, counts: [Option<Scalar>; 2]) -> BoundQuery {
        let pg_type = PgType::INT8;
        let null = || Scalar { kind: ScalarKind::Constant(ScalarValue::Int64(None)), pg_type };
        let add =
            counts.map(|count| (self.add_column(Origin::Input, None), count.unwrap_or_else(null)));
        let output = add
            .iter()
            .map(|(id, _)| OutputColumn { id: *id, name: String::new(), pg_type })
            .collect();
        BoundQuery::new(map(Relation::OneRow, add.into()), output)
    }

    /// Returns the columns of the locked rows that the select list and the order read.
    fn carried_columns(&self, rows: &Rows) -> Bound<Vec<OutputColumn>> {
        let named = self.level().scope.tables.iter().flat_map(|table| &table.columns);
        let mut types: BTreeMap<ColumnId, PgType> =
            named.map(|column| (column.id, column.pg_type)).collect();
        let mut read = BTreeSet::new();
        let outputs = rows.outputs.iter().map(|(_, value)| &value.scalar);
        for value in outputs.chain(rows.order.iter().map(|key| &key.expression)) {
            read.extend(value.outer_columns());
            value.any(&mut |part| {
                if let ScalarKind::Column(id) = part.kind {
                    types.entry(id).or_insert(part.pg_type);
                }
                false
            });
        }
        let mut own = BTreeSet::new();
        rows.relation.each_definition(&mut |id| _ = own.insert(id));
        let is_record =
            |pg_type| catalog().element_of(pg_type).unwrap_or(pg_type) == PgType::RECORD;
        let column = |id: &ColumnId| match types.get(id) {
            Some(&pg_type) if !is_record(pg_type) => {
                Ok(OutputColumn { id: *id, name: String::new(), pg_type })
            }
            _ => Err(Error::unsupported("a record among the columns of locked rows").into()),
        };
        read.intersection(&own).map(column).collect()
    }
}

/// Returns true if a relation reads a row of an outer query, or the last step of a recursion around it.
fn depends_on_outer_rows(relation: &Relation) -> bool {
    !relation.outer_columns().is_empty() || reads_last_step(relation)
}

fn reads_last_step(relation: &Relation) -> bool {
    let mut is_found = match relation {
        Relation::Recursive(_) => return false,
        Relation::Shared { definition, .. } => reads_last_step(&definition.relation),
        other => matches!(other, Relation::LastStep { .. }),
    };
    relation.each_input(&mut |input| is_found = is_found || reads_last_step(input));
    is_found
}
