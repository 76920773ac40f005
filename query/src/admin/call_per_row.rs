//! Functions called for every row of a query: `SELECT compress_chunk(c) FROM show_chunks('t') c`.
//!
//! The query is split in two. The inner query runs first and returns the arguments, then the function is called for
//! each of its rows, and the outer query returns the results. If every call is a select item by itself, the inner query
//! also has the other columns, ORDER BY and LIMIT, so that there are no calls for rows that are not returned. If a call
//! is part of an expression, such as `count(compress_chunk(c))`, the outer query computes the expression from the
//! results.

use std::{
    collections::{HashMap, HashSet},
    ops::ControlFlow,
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt64Array},
    compute::{concat_batches, take},
    datatypes::{Field, FieldRef, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, Query, SelectItem, SetExpr, Statement as Ast, TableWithJoins, Value,
    WildcardAdditionalOptions,
};

use futures::TryStreamExt as _;
use hypertide_sql::{
    parser::{
        self, fold,
        tree_walk::{walk_expressions, walk_expressions_mut},
    },
    pg_types::text_output::TextStyle,
};

use super::{
    call,
    descriptor::{AdminFunction, parameters::Arguments},
    registry,
};
use crate::{
    Error, Session,
    session::{Frame, frame::ComputedTables, plan_query},
};

/// Prefix of the column names that connect the inner and the outer query.
const OWN_PREFIX: &str = "__over_";

/// Calls, and the inner query that returns their arguments.
#[derive(Clone, Debug)]
pub(crate) struct Over {
    /// The inner query. Its last columns are the arguments; the result keeps the others.
    query: Ast,
    /// The calls, in the order of their arguments.
    calls: Vec<RowCall>,
    /// Order of the result columns.
    order: Vec<Place>,
}

#[derive(Clone, Debug)]
struct RowCall {
    admin: &'static AdminFunction,
    parameters: Vec<&'static str>,
    /// Name of the result column.
    column: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// The next kept column.
    Kept,
    /// The call with this number.
    Called(usize),
    /// The kept columns from the first wildcard to the last. Their number is known only after binding.
    Wildcard,
}

/// Takes the calls out of the select list of a query with a FROM clause. `table` names the table function that returns
/// their results.
pub(crate) fn take_over(outer: &mut Query, table: &str) -> Result<Option<Over>, Error> {
    let SetExpr::Select(select) = outer.body.as_ref() else { return Ok(None) };
    if select.from.is_empty() || !select.projection.iter().any(has_call) {
        return Ok(None);
    }
    let grouped = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let plain = select.projection.iter().all(|item| called(item).is_some() || !has_call(item));
    if grouped || select.having.is_some() || select.distinct.is_some() {
        let first = select.projection.iter().find_map(first_function);
        let name = first.map_or("a function", |admin| admin.name);
        return Err(Error::unsupported(format_args!("{name} with GROUP BY, HAVING or DISTINCT")));
    }
    if plain { take_plain(outer, table).map(Some) } else { take_nested(outer, table).map(Some) }
}

/// Splits a query in which every call is a select item by itself.
fn take_plain(outer: &mut Query, table: &str) -> Result<Over, Error> {
    let mut inner = outer.clone();
    let (mut calls, mut order) = (Vec::new(), Vec::new());
    if let SetExpr::Select(select) = inner.body.as_mut() {
        let (mut kept, mut arguments) = (Vec::new(), Vec::new());
        for item in std::mem::take(&mut select.projection) {
            let Some((expr, admin, alias)) = called(&item) else {
                order.push(match &item {
                    SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => Place::Wildcard,
                    _ => Place::Kept,
                });
                kept.push(item);
                continue;
            };
            order.push(Place::Called(calls.len()));
            let column = alias.unwrap_or_else(|| admin.name.to_owned());
            calls.push(row_call(expr, admin, column, &mut arguments)?);
        }
        select.projection = kept.into_iter().chain(arguments).collect();
    }
    let is_wildcard = |place: &Place| *place == Place::Wildcard;
    if let Some(first) = order.iter().position(is_wildcard)
        && let Some(last) = order.iter().rposition(is_wildcard)
        && order.drain(first..last).any(|place| matches!(place, Place::Called(_)))
    {
        return Err(Error::unsupported(
            "an administration function between two * in a select list",
        ));
    }
    *outer = all_of(table)?;
    Ok(Over { query: Ast::Query(Box::new(inner)), calls, order })
}

/// Splits a query in which calls are part of expressions.
fn take_nested(outer: &mut Query, table: &str) -> Result<Over, Error> {
    let mut inner = outer.clone();
    (inner.order_by, inner.limit_clause, inner.fetch) = (None, None, None);
    let (mut calls, mut arguments, mut failed) = (Vec::new(), Vec::new(), None);
    if let SetExpr::Select(select) = outer.body.as_mut() {
        let _ = walk_expressions_mut(&mut select.projection, |expr| {
            let Some(admin) = function_of(expr) else { return ControlFlow::Continue(()) };
            let column = format!("{OWN_PREFIX}r{}", calls.len());
            let replaced = Expr::Identifier(Ident::with_quote('"', &column));
            match row_call(expr, admin, column, &mut arguments) {
                Ok(call) => calls.push(call),
                Err(error) => {
                    failed = Some(error);
                    return ControlFlow::Break(());
                }
            }
            *expr = replaced;
            ControlFlow::Continue(())
        });
        let relation = call::table_factor(table, table);
        select.from = vec![TableWithJoins { relation, joins: Vec::new() }];
        select.selection = None;
    }
    outer.with = None;
    if let Some(error) = failed {
        return Err(error);
    }
    let kept = keep_columns(outer);
    let order = kept.iter().map(|_| Place::Kept).chain((0..calls.len()).map(Place::Called));
    let order = order.collect();
    if let SetExpr::Select(select) = inner.body.as_mut() {
        select.projection = kept.into_iter().chain(arguments).collect();
    }
    Ok(Over { query: Ast::Query(Box::new(inner)), calls, order })
}

/// Replaces the columns next to calls in the outer query. Returns them as select items for the inner query.
fn keep_columns(outer: &mut Query) -> Vec<SelectItem> {
    let (mut kept, mut names) = (Vec::new(), Vec::new());
    let mut keep = |expr: &mut Expr| {
        let name = match expr {
            Expr::Identifier(name) => name,
            Expr::CompoundIdentifier(parts) => match parts.last() {
                Some(name) => name,
                None => return ControlFlow::<()>::Continue(()),
            },
            _ => return ControlFlow::Continue(()),
        };
        if !name.value.starts_with(OWN_PREFIX) {
            let alias = Ident::with_quote('"', format!("{OWN_PREFIX}k{}", kept.len()));
            let new = Expr::Identifier(alias.clone());
            let expr = std::mem::replace(expr, new);
            kept.push(SelectItem::ExprWithAlias { expr, alias });
        }
        ControlFlow::Continue(())
    };
    if let SetExpr::Select(select) = outer.body.as_mut() {
        for item in &mut select.projection {
            // A column that is a select item by itself keeps its name.
            if let SelectItem::UnnamedExpr(expr) = item {
                let name = match expr {
                    Expr::Identifier(name) => Some(name.clone()),
                    Expr::CompoundIdentifier(parts) => parts.last().cloned(),
                    _ => None,
                };
                let name = name.filter(|name| !name.value.starts_with(OWN_PREFIX));
                if let Some(alias) = name {
                    *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
                }
            }
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                names.push(fold(alias));
            }
            let _ = walk_expressions_mut(item, &mut keep);
        }
    }
    let _ = walk_expressions_mut(&mut outer.order_by, |expr| match expr {
        Expr::Identifier(name) if names.contains(&fold(name)) => ControlFlow::Continue(()),
        expr => keep(expr),
    });
    kept
}

/// Creates a call and adds its arguments to a select list.
fn row_call(
    expr: &Expr,
    admin: &'static AdminFunction,
    column: String,
    list: &mut Vec<SelectItem>,
) -> Result<RowCall, Error> {
    if admin.columns().len() != 1 {
        return Err(Error::unsupported(format_args!(
            "calling {} for every row of a query",
            admin.name
        )));
    }
    let mut parameters = Vec::new();
    for (parameter, expr) in call::arguments_of(admin, expr)? {
        let alias = Ident::with_quote('"', format!("{OWN_PREFIX}a{}", list.len()));
        list.push(SelectItem::ExprWithAlias { expr, alias });
        parameters.push(parameter);
    }
    Ok(RowCall { admin, parameters, column })
}

/// Builds `SELECT * FROM table()`.
fn all_of(table: &str) -> Result<Query, Error> {
    let Ast::Query(mut query) = parser::select_of(&[])? else {
        return Err(Error::of("XX000", "expected a query"));
    };
    if let SetExpr::Select(select) = query.body.as_mut() {
        select.projection = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        let relation = call::table_factor(table, table);
        select.from = vec![TableWithJoins { relation, joins: Vec::new() }];
    }
    Ok(*query)
}

fn function_of(expr: &Expr) -> Option<&'static AdminFunction> {
    match expr {
        Expr::Function(function) => registry::find(&function.name),
        _ => None,
    }
}

/// Returns the call that a select item consists of, with its function and the alias.
fn called(item: &SelectItem) -> Option<(&Expr, &'static AdminFunction, Option<String>)> {
    let (expr, alias) = match item {
        SelectItem::UnnamedExpr(expr) => (expr, None),
        SelectItem::ExprWithAlias { expr, alias } => (expr, Some(fold(alias))),
        _ => return None,
    };
    Some((expr, function_of(expr)?, alias))
}

fn first_function(item: &SelectItem) -> Option<&'static AdminFunction> {
    let found = walk_expressions(item, |expr| match function_of(expr) {
        Some(admin) => ControlFlow::Break(admin),
        None => ControlFlow::Continue(()),
    });
    found.break_value()
}

fn has_call(item: &SelectItem) -> bool {
    first_function(item).is_some()
}

impl Over {
    /// Runs the inner query and calls the functions for all of its rows.
    pub(crate) async fn run(
        &self,
        session: &mut Session,
        tables: &ComputedTables,
        values: &[ScalarValue],
    ) -> Result<RecordBatch, Error> {
        let frame = session.frame().await?;
        frame.add_computed(tables.clone());
        let plan = plan_query::plan_query(&frame, &self.query, values).await?;
        let found = plan.execute(&frame.ctx).await?;
        let schema: SchemaRef = found.schema();
        let kept = self.kept(&schema);
        let result_schema = self.schema_of(&kept)?;
        let rows = concat_batches(&schema, &found.try_collect::<Vec<_>>().await?)?;
        let mut repeats: Option<Vec<usize>> = None;
        let mut results = Vec::with_capacity(self.calls.len());
        let mut first = kept.len();
        for call in &self.calls {
            let arguments = call.arguments(&rows, first, session.settings.text_style())?;
            first += call.parameters.len();
            let found = call.admin.run(session, &frame, &arguments).await?;
            let lengths: Vec<usize> = found.iter().map(RecordBatch::num_rows).collect();
            if repeats.as_ref().is_some_and(|known| *known != lengths) {
                let name = call.admin.name;
                return Err(Error::unsupported(format_args!(
                    "{name} next to a function that returns another number of rows"
                )));
            }
            repeats = Some(lengths);
            results.push(joined(call, &found)?);
        }
        let repeats = repeats.unwrap_or_default().into_iter().enumerate();
        let rows_again = repeats.flat_map(|(row, count)| std::iter::repeat_n(row as u64, count));
        let again = UInt64Array::from_iter_values(rows_again);
        let kept_arrays = rows.columns().iter().take(kept.len());
        let kept_arrays = kept_arrays.map(|array| take(array, &again, None));
        let kept_arrays: Vec<ArrayRef> = kept_arrays.collect::<Result<_, _>>()?;
        let arrays = self.in_order(&kept_arrays, &results);
        Ok(RecordBatch::try_new(result_schema, arrays)?)
    }

    /// Returns the result columns without running anything.
    pub(crate) async fn schema(&self, frame: &Frame) -> Result<SchemaRef, Error> {
        let found = plan_query::describe_query(frame, &self.query, &[]).await?;
        self.schema_of(&self.kept(&found.columns()))
    }

    /// Returns the names of the statement's parameters in the inner query.
    pub(crate) fn parameters(&self) -> Vec<String> {
        let mut names = Vec::new();
        let _ = walk_expressions(&self.query, |expr| {
            if let Expr::Value(value) = expr
                && let Value::Placeholder(name) = &value.value
            {
                names.push(name.clone());
            }
            ControlFlow::<()>::Continue(())
        });
        names
    }

    /// Returns the columns that are kept from the inner query, with their names in the result.
    fn kept(&self, schema: &SchemaRef) -> Vec<FieldRef> {
        let arguments: usize = self.calls.iter().map(|call| call.parameters.len()).sum();
        let kept = schema.fields().len().saturating_sub(arguments);
        schema.fields().iter().take(kept).cloned().collect()
    }

    /// Returns the result columns. They become those of a table, so their names must differ.
    fn schema_of(&self, kept: &[FieldRef]) -> Result<SchemaRef, Error> {
        let calls = self.calls.iter().map(|call| {
            let field = call.admin.columns().into_iter().next();
            field.map(|field: Field| Arc::new(field.with_name(&call.column)))
        });
        let calls: Vec<FieldRef> = calls.flatten().collect();
        let fields = self.in_order(kept, &calls);
        let mut names = HashSet::new();
        if let Some(name) =
            fields.iter().map(|field| field.name()).find(|name| !names.insert(*name))
        {
            let error = Error::unsupported(format_args!(
                "a second column \"{name}\" next to an administration function"
            ));
            return Err(error.with_hint("Give it another name with AS."));
        }
        Ok(Arc::new(Schema::new(fields)))
    }

    fn in_order<T: Clone>(&self, kept: &[T], calls: &[T]) -> Vec<T> {
        let single = self.order.iter().filter(|place| **place == Place::Kept).count();
        let starred = kept.len().saturating_sub(single);
        let (mut kept, mut ordered) = (kept.iter().cloned(), Vec::new());
        for place in &self.order {
            match place {
                Place::Kept => ordered.extend(kept.next()),
                Place::Called(at) => ordered.extend(calls.get(*at).cloned()),
                Place::Wildcard => ordered.extend(kept.by_ref().take(starred)),
            }
        }
        ordered
    }
}

impl RowCall {
    /// Returns the arguments for every row. `first` is the position of the column with the first argument.
    fn arguments(
        &self,
        rows: &RecordBatch,
        first: usize,
        style: TextStyle,
    ) -> Result<Vec<Arguments>, Error> {
        let columns = rows.columns().get(first..).unwrap_or_default();
        let row = |row: usize| {
            let pairs = self.parameters.iter().zip(columns);
            let values = pairs.map(|(parameter, column)| {
                ScalarValue::try_from_array(column, row).map(|value| (*parameter, value))
            });
            let values: HashMap<&'static str, ScalarValue> = values.collect::<Result<_, _>>()?;
            Ok(Arguments::new(self.admin.parameters, values, style))
        };
        (0..rows.num_rows()).map(row).collect()
    }
}

/// Concatenates the results for all rows, which have one column.
fn joined(call: &RowCall, found: &[RecordBatch]) -> Result<ArrayRef, Error> {
    let schema = Arc::new(Schema::new(call.admin.columns()));
    Ok(Arc::clone(concat_batches(&schema, found)?.column(0)))
}
