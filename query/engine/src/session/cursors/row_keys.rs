//! The hidden columns by which `WHERE CURRENT OF` finds the row of a cursor.
//!
//! Rows have no addresses. So the query of an updatable cursor also returns the primary key of each table, or all its columns.

use std::{ops::ControlFlow, sync::Arc};

use datafusion::common::ScalarValue;
use hypertide_proto::ids::Csn;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::VariableShape,
    parser::{Statement, fold, plain_table, table_name, tree_walk::walk_expressions},
    pg_types::catalog::{ProcedureKind, catalog},
};
use hypertide_write::row_moves::RowIdentity;
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinOperator, Query, SelectItem, SetExpr, Statement as Ast,
    TableFactor,
};

use crate::{
    Prepared, Session,
    session::{resolve_table::find_named, routines::variable_types::REFCURSOR},
};

/// The hidden columns of a cursor for one table.
#[derive(Clone, Debug)]
pub(crate) struct CursorKey {
    pub(crate) identity: RowIdentity,
    /// The first [write](hypertide_write::row_moves) of the table that the cursor does not see.
    pub(crate) first_write: u64,
    /// The snapshot of a cursor without a locking clause.
    pub(super) unlocked_since: Option<Csn>,
}

impl CursorKey {
    pub(crate) const fn width(&self) -> usize {
        self.identity.columns.len()
    }

    /// Returns the hidden columns for the table with this alias.
    fn select_items(&self, alias: &str) -> impl Iterator<Item = SelectItem> {
        let quoted = |name: &str| Ident::with_quote('"', name);
        self.identity.columns.iter().map(move |column| SelectItem::ExprWithAlias {
            expr: Expr::CompoundIdentifier(vec![quoted(alias), quoted(&column.name)]),
            alias: quoted("key of the cursor"),
        })
    }
}

impl Session {
    /// Adds the hidden columns to the query of a cursor, and returns their description.
    pub(crate) async fn add_cursor_keys(
        &mut self,
        prepared: &mut Prepared,
    ) -> Result<Vec<CursorKey>, Error> {
        let mut keys = Vec::new();
        let is_locking = matches!(*prepared.statement, Statement::Change(_));
        let tree = match Arc::make_mut(&mut prepared.statement) {
            Statement::Query(tree) => tree,
            Statement::Change(change) => &mut change.tree,
            _ => return Ok(keys),
        };
        let Ast::Query(query) = &mut **tree else { return Ok(keys) };
        let image = self.snapshot().await?.image;
        let mut items = Vec::new();
        for (written, alias) in updatable_items(query).into_iter().filter_map(plain_table) {
            let (schema, name) = table_name(written)?;
            // A view has no key, and the query itself reports a missing table.
            let Ok(table) = find_named(&image, schema.as_deref(), &name, &self.search_path())
            else {
                continue;
            };
            let first_write =
                self.block.writer().map_or(0, |writer| writer.row_moves.next_write(table.id));
            let key = CursorKey {
                identity: RowIdentity::of(&table),
                first_write,
                unlocked_since: (!is_locking).then(|| image.snapshot()),
            };
            items.extend(key.select_items(&alias.map_or(name, fold)));
            keys.push(key);
        }
        if let SetExpr::Select(select) = &mut *query.body {
            select.projection.extend(items);
        }
        prepared.is_rewritten |= !keys.is_empty();
        Ok(keys)
    }

    /// Returns the name of the cursor after CURRENT OF. In a routine, a variable may hold it.
    pub(crate) fn cursor_named(
        &self,
        written: &Ident,
        values: &[ScalarValue],
    ) -> Result<String, Error> {
        let name = fold(written);
        let shape = self.current.variables.as_ref().and_then(|variables| {
            variables
                .shapes
                .get(variables.sql.uses.iter().find(|own| own.start == written.span.start)?.input)
        });
        match shape {
            Some(VariableShape::Parameter(at))
                if self.current.parameters.get(*at) == Some(&REFCURSOR) =>
            {
                let value = values.get(*at).and_then(|value| value.try_as_str().flatten());
                value.map(str::to_owned).ok_or_else(|| {
                    Error::of("42704", format_args!("cursor variable \"{name}\" is null"))
                })
            }
            _ => Ok(name),
        }
    }
}

/// Returns the items of FROM of which each result row stands for one row. Those of a join must be locked.
fn updatable_items(query: &Query) -> Vec<&TableFactor> {
    let is_aggregate = |(_, name): (_, String)| {
        catalog().procedures(&name).iter().any(|own| own.kind == ProcedureKind::Aggregate)
    };
    let find_aggregate = |expr: &Expr| match expr {
        Expr::Function(call) if table_name(&call.name).is_ok_and(is_aggregate) => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    };
    let select = query.body.as_select().filter(|select| {
        query.with.is_none()
            && select.distinct.is_none()
            && select.having.is_none()
            && matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
            && walk_expressions(&select.projection, find_aggregate).is_continue()
            && walk_expressions(&query.order_by, find_aggregate).is_continue()
    });
    let mut items = Vec::new();
    for item in select.into_iter().flat_map(|select| &select.from) {
        items.push(&item.relation);
        for join in &item.joins {
            match join.join_operator {
                JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
                    items.push(&join.relation)
                }
                JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => {}
                _ => return Vec::new(),
            }
        }
    }
    if items.len() > 1 && query.locks.is_empty() { Vec::new() } else { items }
}
