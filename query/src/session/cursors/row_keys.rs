//! The hidden columns by which `WHERE CURRENT OF` finds the row of a cursor.
//!
//! Rows have no addresses. So the query of an updatable cursor also returns the primary key of each table, or all its columns,
//! as texts.

use std::{ops::ControlFlow, sync::Arc};

use arrow::{
    array::{AsArray as _, RecordBatch},
    compute::cast,
    datatypes::DataType,
};
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Table;
use hypertide_proto::ids::TableId;
use hypertide_sql::{
    binder::VariableShape,
    functions::{quote_identifier, quote_literal},
    parser::{
        Statement, fold, parse_expression, plain_table, table_name, tree_walk::walk_expressions,
    },
    pg_types::{
        catalog::{ProcedureKind, catalog, resolve_operator},
        pg_type::PgType,
    },
};
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinOperator, Query, SelectItem, SetExpr, Statement as Ast,
    TableFactor,
};

use crate::{
    Error, Prepared, Session,
    session::{resolve_table::find_named, routines::variable_types::REFCURSOR},
};

/// The texts of the columns that identify a row.
pub(crate) type KeyValues = Vec<Option<String>>;

/// The columns that identify the rows of one table of a cursor.
#[derive(Clone, Debug)]
pub(crate) struct CursorKey {
    pub(crate) table: TableId,
    pub(crate) is_primary: bool,
    columns: Vec<(String, PgType)>,
    /// The changes of the row that the cursor changed last, at most one for each savepoint.
    pub(super) changes: Vec<KeyChange>,
}

/// A change of a row through its cursor.
#[derive(Clone, Debug)]
pub(super) struct KeyChange {
    pub(super) position: u64,
    /// Number of savepoints before it that still exist.
    pub(super) savepoints: usize,
    /// The new key; `None` after DELETE.
    pub(super) values: Option<KeyValues>,
}

impl CursorKey {
    fn of(table: &Table) -> Self {
        let schema = &table.columns;
        let primary =
            schema.keys.iter().find(|key| key.primary).map(|key| schema.key_positions(key));
        let columns = schema
            .columns
            .iter()
            .enumerate()
            .filter(|(at, _)| primary.as_ref().is_none_or(|key| key.contains(at)));
        let columns = columns
            .map(|(_, column)| (column.name.clone(), PgType::of_column(column.column_type)))
            .collect();
        Self { table: table.id, is_primary: primary.is_some(), columns, changes: Vec::new() }
    }

    pub(crate) const fn width(&self) -> usize {
        self.columns.len()
    }

    /// Returns the hidden columns for the table with this alias.
    pub(crate) fn select_items(&self, alias: &str) -> Result<Vec<SelectItem>, Error> {
        let items = self.columns.iter().map(|(name, pg_type)| {
            let column = format!("{}.{}", quote_identifier(alias), quote_identifier(name));
            // In some date styles, a text reads as another time. JSON always has ISO 8601.
            let expr = parse_expression(&match PgType::of(pg_type.oid) {
                PgType::DATE | PgType::TIMESTAMP | PgType::TIMESTAMPTZ => {
                    format!("pg_catalog.to_json({column}) #>> '{{}}'")
                }
                _ => format!("{column}::text"),
            })?;
            Ok(SelectItem::ExprWithAlias {
                expr,
                alias: Ident::with_quote('"', "key of the cursor"),
            })
        });
        items.collect()
    }

    /// Reads the hidden columns, from the position `first`, in the first row of a batch.
    pub(crate) fn read_values(&self, rows: &RecordBatch, first: usize) -> Result<KeyValues, Error> {
        let values = rows.columns().iter().skip(first).take(self.width()).map(|column| {
            let texts = cast(column, &DataType::Utf8)?;
            Ok(texts.as_string::<i32>().iter().next().flatten().map(str::to_owned))
        });
        values.collect()
    }

    /// Returns the condition for the row with these values.
    pub(crate) fn condition(&self, alias: &str, values: &[Option<String>]) -> String {
        let tests = self.columns.iter().zip(values).map(|((name, pg_type), value)| {
            let column = format!("{}.{}", quote_identifier(alias), quote_identifier(name));
            let element = catalog().element_of(*pg_type).unwrap_or(*pg_type);
            match value.as_deref().map(quote_literal) {
                None => format!("{column} IS NULL"),
                Some(text) if resolve_operator("=", Some(element), element).is_ok() => {
                    format!("{column} = {text}")
                }
                Some(text) => format!("{column}::text = {text}"),
            }
        });
        tests.collect::<Vec<_>>().join(" AND ")
    }
}

impl Session {
    /// Adds the hidden columns to the query of a cursor, and returns their description.
    pub(crate) async fn add_cursor_keys(
        &mut self,
        prepared: &mut Prepared,
    ) -> Result<Vec<CursorKey>, Error> {
        let mut keys = Vec::new();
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
            let key = CursorKey::of(&table);
            items.extend(key.select_items(&alias.map_or(name, fold))?);
            keys.push(key);
        }
        if let SetExpr::Select(select) = &mut *query.body {
            select.projection.extend(items);
        }
        // The statement cache knows a query by its text.
        let columns = xxhash_rust::xxh3::xxh3_128(format!("{keys:?}").as_bytes());
        prepared.sql = format!("{} /* keys {columns:x} */", prepared.sql).into();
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
