//! Functions that change or list the catalog, called as `SELECT f(…)` or `SELECT … FROM f(…)`.
//!
//! These functions run before the query that contains them is planned. In the query, a table function without arguments
//! takes the place of each call and returns its rows. They can therefore be filtered, joined and counted like any other
//! rows.

use std::{collections::HashMap, ops::ControlFlow, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, StringBuilder, StructArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::{common::ScalarValue, datasource::MemTable};
use hypertide_sql::{
    parser::{
        self,
        tree_walk::{SyntaxTree, walk_expressions_mut},
    },
    pg_types::text_output::{TextColumn, TextStyle},
};
use sqlparser::ast::{
    DataType as SqlType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    ObjectName, Query, SelectItem, SetExpr, Statement as Ast, TableAlias, TableFactor,
    TableFunctionArgs, TableWithJoins, Value, ValueWithSpan,
};

use super::{
    call_per_row::{Over, take_over},
    create_hypertable,
    descriptor::{AdminFunction, parameters::Arguments},
    registry,
};
use crate::{
    Error, Session,
    session::{Frame, frame::ComputedTables, plan_query},
};

/// A function call taken out of its query.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    admin: &'static AdminFunction,
    /// Name of the table function that returns its rows.
    table: String,
    /// Arguments with the names of their parameters.
    pub(crate) arguments: Vec<(&'static str, Expr)>,
    /// Name of the result column if there is only one. A function with several columns then returns records.
    record: Option<String>,
}

/// One or more calls taken out of a query.
#[derive(Clone, Debug)]
pub(crate) enum Taken {
    /// A call that runs once.
    Once(Call),
    /// Calls that run for every row of a query, and the name of the table function that returns their results.
    Over(String, Box<Over>),
}

/// Takes the calls out of a query and replaces them by references to their results.
pub(crate) fn take(ast: &mut Ast) -> Result<Vec<Taken>, Error> {
    let mut calls = Vec::new();
    if let Ast::Query(query) = ast {
        take_query(query, &mut calls, false)?;
    }
    Ok(calls)
}

fn take_query(query: &mut Query, calls: &mut Vec<Taken>, in_expression: bool) -> Result<(), Error> {
    for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        take_query(&mut cte.query, calls, in_expression)?;
    }
    let SetExpr::Select(select) = query.body.as_mut() else { return Ok(()) };
    // The walk over an expression reaches subqueries at any depth. Another one would double the work at each level.
    if !in_expression {
        take_subqueries(&mut select.projection, calls)?;
        take_subqueries(&mut select.selection, calls)?;
    }
    for from in &mut select.from {
        take_factor(&mut from.relation, calls, in_expression)?;
        for join in &mut from.joins {
            take_factor(&mut join.relation, calls, in_expression)?;
        }
    }
    if !select.from.is_empty() {
        let table = table_name(calls.len());
        let over = take_over(query, &table)?;
        calls.extend(over.map(|over| Taken::Over(table, Box::new(over))));
        return Ok(());
    }
    let [item] = select.projection.as_slice() else {
        for item in &mut select.projection {
            take_item(item, calls)?;
        }
        return Ok(());
    };
    let Some((admin, arguments, alias)) = called(item) else {
        return select.projection.iter_mut().try_for_each(|item| take_nested(item, calls));
    };
    let column = alias.unwrap_or_else(|| admin.name.to_owned());
    let call = Call::new(admin, arguments, calls.len(), Some(column.clone()))?;
    select.from =
        vec![TableWithJoins { relation: table_factor(&call.table, admin.name), joins: Vec::new() }];
    select.projection =
        vec![SelectItem::UnnamedExpr(Expr::Identifier(Ident::with_quote('"', column)))];
    calls.push(Taken::Once(call));
    Ok(())
}

/// Takes the calls out of subqueries in expressions.
fn take_subqueries(within: &mut dyn SyntaxTree, calls: &mut Vec<Taken>) -> Result<(), Error> {
    let found = walk_expressions_mut(within, |expr| {
        let query = match expr {
            Expr::Subquery(query) => query,
            Expr::Exists { subquery, .. } | Expr::InSubquery { subquery, .. } => subquery,
            _ => return ControlFlow::Continue(()),
        };
        match take_query(query, calls, true) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => ControlFlow::Break(error),
        }
    });
    found.break_value().map_or(Ok(()), Err)
}

/// Name of the table function for the results of the call with this number.
fn table_name(number: usize) -> String {
    format!("__call_{number}")
}

/// Returns the function that a select item calls, if it is one of these functions, with its arguments and the alias.
fn called(item: &SelectItem) -> Option<(&'static AdminFunction, &[FunctionArg], Option<String>)> {
    let (expr, alias) = match item {
        SelectItem::UnnamedExpr(expr) => (expr, None),
        SelectItem::ExprWithAlias { expr, alias } => (expr, Some(parser::fold(alias))),
        _ => return None,
    };
    let Expr::Function(function) = expr else { return None };
    let arguments = match &function.args {
        FunctionArguments::List(list) => list.args.as_slice(),
        _ => &[],
    };
    Some((registry::find(&function.name)?, arguments, alias))
}

/// Replaces calls within expressions by subqueries that return their single value.
fn take_nested(item: &mut SelectItem, calls: &mut Vec<Taken>) -> Result<(), Error> {
    let found = walk_expressions_mut(item, |expr| {
        let taken = match expr {
            Expr::Function(function) => {
                registry::find(&function.name).map(|admin| subquery(admin, expr, calls))
            }
            _ => None,
        };
        match taken.transpose() {
            Ok(None) => return ControlFlow::Continue(()),
            Ok(Some(query)) => *expr = Expr::Subquery(Box::new(query)),
            Err(error) => return ControlFlow::Break(error),
        }
        ControlFlow::Continue(())
    });
    found.break_value().map_or(Ok(()), Err)
}

/// Builds the subquery that returns the single value of a call.
fn subquery(
    admin: &'static AdminFunction,
    expr: &Expr,
    calls: &mut Vec<Taken>,
) -> Result<Query, Error> {
    let column = admin.name.to_owned();
    let (number, arguments) = (calls.len(), arguments_of(admin, expr)?);
    let call = Call { admin, table: table_name(number), arguments, record: Some(column.clone()) };
    let query = one_column(&call, &column)?;
    calls.push(Taken::Once(call));
    Ok(query)
}

/// Replaces a call next to other select items by a subquery that returns its single row.
fn take_item(item: &mut SelectItem, calls: &mut Vec<Taken>) -> Result<(), Error> {
    let Some((admin, arguments, alias)) = called(item) else { return take_nested(item, calls) };
    let column = alias.unwrap_or_else(|| admin.name.to_owned());
    let call = Call::new(admin, arguments, calls.len(), Some(column.clone()))?;
    let query = one_column(&call, &column)?;
    *item = SelectItem::ExprWithAlias {
        expr: Expr::Subquery(Box::new(query)),
        alias: Ident::with_quote('"', column),
    };
    calls.push(Taken::Once(call));
    Ok(())
}

/// Builds the query that reads a column from the results of a call.
fn one_column(call: &Call, column: &str) -> Result<Query, Error> {
    let row = parser::select_of(&[Expr::Identifier(Ident::with_quote('"', column))])?;
    let Ast::Query(mut query) = row else {
        return Err(Error::of("XX000", "expected a query"));
    };
    if let SetExpr::Select(select) = query.body.as_mut() {
        let relation = table_factor(&call.table, call.admin.name);
        select.from = vec![TableWithJoins { relation, joins: Vec::new() }];
    }
    Ok(*query)
}

fn take_factor(
    factor: &mut TableFactor,
    calls: &mut Vec<Taken>,
    in_expression: bool,
) -> Result<(), Error> {
    let (name, arguments, alias) = match factor {
        TableFactor::Table { name, args: Some(arguments), alias, .. } => {
            (name, &arguments.args, alias)
        }
        TableFactor::Function { name, args, alias, .. } => (name, &*args, alias),
        TableFactor::Derived { subquery, .. } => return take_query(subquery, calls, in_expression),
        _ => return Ok(()),
    };
    let Some(admin) = registry::find(name) else { return Ok(()) };
    // If a function returns one column, the column is named after the alias, as in PostgreSQL.
    let single = admin.columns().len() == 1;
    let column = match alias {
        Some(alias) if alias.columns.is_empty() => parser::fold(&alias.name),
        _ => admin.name.to_owned(),
    };
    let call = Call::new(admin, arguments, calls.len(), single.then_some(column))?;
    let alias = alias.clone();
    *factor = table_factor(&call.table, admin.name);
    if let (TableFactor::Table { alias: place, .. }, Some(alias)) = (factor, alias) {
        *place = Some(alias);
    }
    calls.push(Taken::Once(call));
    Ok(())
}

/// Refers to rows that [`Frame::add_computed`] provides, with an alias.
pub(crate) fn table_factor(name: &str, alias: &str) -> TableFactor {
    TableFactor::Table {
        name: ObjectName::from(vec![Ident::new(name)]),
        alias: Some(TableAlias {
            explicit: true,
            name: Ident::with_quote('"', alias),
            columns: Vec::new(),
            at: None,
        }),
        args: Some(TableFunctionArgs { args: Vec::new(), settings: None }),
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_hints: Vec::new(),
    }
}

impl Call {
    fn new(
        admin: &'static AdminFunction,
        given: &[FunctionArg],
        number: usize,
        record: Option<String>,
    ) -> Result<Self, Error> {
        let arguments = named_arguments(admin, given)?;
        Ok(Self { admin, table: table_name(number), arguments, record })
    }

    fn schema(&self) -> SchemaRef {
        let mut fields = self.admin.columns();
        if let Some(column) = &self.record {
            fields = match fields.as_slice() {
                [single] => vec![single.clone().with_name(column)],
                _ => vec![Field::new(column, DataType::Utf8, true)],
            };
        }
        Arc::new(Schema::new(fields))
    }

    async fn run(
        &self,
        session: &mut Session,
        values: &[ScalarValue],
    ) -> Result<RecordBatch, Error> {
        let mut inner = HashMap::new();
        let mut plain = Vec::new();
        for (name, expr) in &self.arguments {
            match expr {
                Expr::Function(function) if create_hypertable::is_builder(&function.name) => {
                    inner.insert(*name, expr.clone());
                }
                _ => plain.push((*name, expr.clone())),
            }
        }
        let frame = session.frame().await?;
        let expressions: Vec<Expr> = plain.iter().map(|(_, expr)| expr.clone()).collect();
        let computed = plan_query::evaluate(&frame, &expressions, values).await?;
        let values = plain.into_iter().map(|(name, _)| name).zip(computed).collect();
        let mut arguments =
            Arguments::new(self.admin.parameters, values, session.settings.text_style());
        arguments.inner = inner;
        let mut results = self.admin.run(session, &frame, &[arguments]).await?;
        let batch = results.pop().expect("each call has a result");
        match &self.record {
            Some(_) => as_records(batch, self.schema(), session.settings.text_style()),
            None => Ok(batch),
        }
    }
}

/// Matches the arguments of a call with the names of the parameters.
fn named_arguments(
    admin: &'static AdminFunction,
    given: &[FunctionArg],
) -> Result<Vec<(&'static str, Expr)>, Error> {
    let parameters = parameter_names(admin);
    let mut arguments: Vec<(&'static str, Expr)> = Vec::with_capacity(given.len());
    for (position, argument) in given.iter().enumerate() {
        let (parameter, value) = match argument {
            FunctionArg::Unnamed(arg) => {
                let known = parameters.get(position).copied();
                (known.ok_or_else(|| no_such(admin, &format!("argument {}", position + 1)))?, arg)
            }
            FunctionArg::Named { name: named, arg, .. }
            | FunctionArg::ExprNamed { name: Expr::Identifier(named), arg, .. } => {
                let wanted = parser::fold(named);
                let known = parameters.iter().find(|parameter| **parameter == wanted);
                (known.copied().ok_or_else(|| no_such(admin, &wanted))?, arg)
            }
            FunctionArg::ExprNamed { .. } => return Err(no_such(admin, &argument.to_string())),
        };
        let FunctionArgExpr::Expr(value) = value else { return Err(no_such(admin, "*")) };
        if arguments.iter().any(|(known, _)| *known == parameter) {
            return Err(Error::of(
                "42601",
                format_args!("argument name \"{parameter}\" used more than once"),
            ));
        }
        arguments.push((parameter, name_itself(value).clone()));
    }
    Ok(arguments)
}

/// Removes a cast to `regclass`: functions look up names themselves, including those of chunks.
fn name_itself(value: &Expr) -> &Expr {
    match value {
        Expr::Cast { expr, data_type: SqlType::Regclass, .. } => expr,
        other => other,
    }
}

/// Returns the arguments of a function call with the names of their parameters.
pub(crate) fn arguments_of(
    admin: &'static AdminFunction,
    expr: &Expr,
) -> Result<Vec<(&'static str, Expr)>, Error> {
    match expr {
        Expr::Function(Function { args: FunctionArguments::List(list), .. }) => {
            named_arguments(admin, &list.args)
        }
        _ => Ok(Vec::new()),
    }
}

/// Runs CALL: executes a function and discards its result.
pub(crate) async fn procedure(
    session: &mut Session,
    function: &Function,
    values: &[ScalarValue],
) -> Result<(), Error> {
    let unknown = || Error::of("42883", format_args!("procedure {} does not exist", function.name));
    let admin = registry::find(&function.name).ok_or_else(unknown)?;
    let arguments = match &function.args {
        FunctionArguments::List(list) => list.args.as_slice(),
        _ => &[],
    };
    Call::new(admin, arguments, 0, None)?.run(session, values).await?;
    Ok(())
}

/// Converts rows to a single column: the value itself if there is one column, else a record such as `(a,b)`.
fn as_records(
    batch: RecordBatch,
    schema: SchemaRef,
    style: TextStyle,
) -> Result<RecordBatch, Error> {
    if batch.num_columns() == 1 {
        return Ok(RecordBatch::try_new(schema, batch.columns().to_vec())?);
    }
    let rows = batch.num_rows();
    let records: ArrayRef = Arc::new(StructArray::from(batch));
    let column = TextColumn::new(&records, style);
    let mut texts = StringBuilder::new();
    for row in 0..rows {
        let mut out = Vec::new();
        column.write(row, &mut out);
        texts.append_value(String::from_utf8_lossy(&out));
    }
    Ok(RecordBatch::try_new(schema, vec![Arc::new(texts.finish())])?)
}

fn parameter_names(admin: &AdminFunction) -> Vec<&'static str> {
    admin.parameters.iter().map(|parameter| parameter.name).collect()
}

fn no_such(admin: &'static AdminFunction, argument: &str) -> Error {
    let message = format_args!("function {} has no parameter \"{argument}\"", admin.name);
    Error::of("42883", message)
        .with_hint(format_args!("Its parameters are: {}.", parameter_names(admin).join(", ")))
}

/// Runs calls in order.
pub(crate) async fn run_all(
    session: &mut Session,
    calls: &[Taken],
    values: &[ScalarValue],
) -> Result<ComputedTables, Error> {
    let mut tables = Vec::with_capacity(calls.len());
    for call in calls {
        let (table, batch) = match call {
            Taken::Once(call) => (&call.table, call.run(session, values).await?),
            Taken::Over(table, over) => (table, over.run(session, &tables, values).await?),
        };
        let rows = MemTable::try_new(batch.schema(), vec![vec![batch]])?;
        tables.push((table.clone(), Arc::new(rows)));
    }
    Ok(tables)
}

/// Registers empty results for calls of a statement that is described or explained but not run.
pub(crate) async fn register_empty(frame: &Frame, calls: &[Taken]) -> Result<(), Error> {
    for call in calls {
        let (table, schema) = match call {
            Taken::Once(call) => (&call.table, call.schema()),
            Taken::Over(table, over) => (table, over.schema(frame).await?),
        };
        let rows = MemTable::try_new(schema, vec![Vec::new()])?;
        frame.add_computed(vec![(table.clone(), Arc::new(rows))]);
    }
    Ok(())
}

/// Returns the parameters of the statement that are arguments of calls, by number from 0.
pub(crate) fn parameters(calls: &[Taken]) -> impl Iterator<Item = usize> {
    let number = |name: String| name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1);
    calls.iter().flat_map(placeholders).filter_map(number)
}

fn placeholders(call: &Taken) -> Vec<String> {
    let call = match call {
        Taken::Once(call) => call,
        Taken::Over(_, over) => return over.parameters(),
    };
    let of = |expr: &Expr| match expr {
        Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) => Some(name.clone()),
        _ => None,
    };
    call.arguments.iter().filter_map(|(_, expr)| of(expr)).collect()
}
