//! Functions that change or list the catalog, called as `SELECT f(…)` or `SELECT … FROM f(…)`.
//!
//! These functions run before the query that contains them is planned. In the query, a table function without arguments
//! takes the place of each call and returns its rows. They can therefore be filtered, joined and counted like any other
//! rows.

mod bound_call;
mod extraction;
mod lateral_call;
mod query_split;
mod row_calls;
mod set_use;

use std::{ops::ControlFlow, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{Schema, SchemaRef},
};
use datafusion::{common::ScalarValue, datasource::MemTable};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::refuse_timescale_function,
    parser::{
        table_name,
        tree_walk::{SyntaxTree, walk_expressions},
    },
    pg_types::pg_type::PgType,
};
use sqlparser::ast::{
    Expr, Function, Ident, ObjectName, TableAlias, TableFactor, TableFunctionArgs, Value,
    ValueWithSpan,
};

pub(crate) use self::extraction::take;
use self::{
    bound_call::{BoundCall, arguments_of},
    row_calls::RowCalls,
};
use super::{descriptor::FunctionEffect, registry, set_config::SET_CONFIG};
use crate::{
    Session,
    session::{Frame, frame::ComputedTables, plan_query},
};

/// One or more calls taken out of a query.
#[derive(Clone, Debug)]
pub(crate) struct TakenCalls {
    /// Name of the table function that returns their results.
    table: String,
    form: CallForm,
}

#[derive(Clone, Debug)]
enum CallForm {
    /// A call that runs once.
    Once(BoundCall),
    /// Calls that run for every row of a query.
    PerRow(Box<RowCalls>),
}

impl TakenCalls {
    /// Returns true if a call may write rows together with its changes of the catalog, which takes a transaction block.
    pub(crate) fn needs_block(&self) -> bool {
        match &self.form {
            CallForm::Once(call) => call.needs_block(),
            CallForm::PerRow(rows) => rows.calls.iter().any(BoundCall::needs_block),
        }
    }

    /// Returns true if the query reads the rows that gave the arguments once more, and so must not see the effects of the calls.
    pub(crate) fn joins_back(&self) -> bool {
        matches!(&self.form, CallForm::PerRow(rows) if rows.needs_distinct_rows)
    }

    /// Returns true if it only calls `set_config`.
    pub(crate) fn only_sets_config(&self) -> bool {
        let is_setting = |call: &BoundCall| call.admin.name == SET_CONFIG.name;
        match &self.form {
            CallForm::Once(call) => is_setting(call),
            CallForm::PerRow(rows) => rows.calls.iter().all(is_setting),
        }
    }

    fn writes(&self) -> bool {
        let writes = |call: &BoundCall| call.admin.effect == FunctionEffect::Writes;
        match &self.form {
            CallForm::Once(call) => writes(call),
            CallForm::PerRow(rows) => rows.calls.iter().any(writes),
        }
    }

    /// Returns the syntax that gives the arguments.
    fn argument_syntax(&self) -> &dyn SyntaxTree {
        match &self.form {
            CallForm::Once(call) => &call.expressions,
            CallForm::PerRow(rows) => &rows.query,
        }
    }
}

/// Returns the call of a CALL statement, whose result nothing reads.
pub(crate) fn take_procedure(function: &Function) -> Result<TakenCalls, Error> {
    let Some(admin) = registry::find(&function.name) else {
        let unknown =
            || Error::of("42883", format_args!("procedure {} does not exist", function.name));
        return Err(refuse_timescale_function(&table_name(&function.name)?.1)
            .map_or_else(unknown, Error::from));
    };
    let form = CallForm::Once(BoundCall::new(admin, arguments_of(function), None)?);
    Ok(TakenCalls { table: admin.name.to_owned(), form })
}

/// Runs calls in order. Each can read the results of the earlier ones.
pub(crate) async fn run_all(
    session: &mut Session,
    calls: &[TakenCalls],
    values: &[ScalarValue],
) -> Result<ComputedTables, Error> {
    if calls.iter().any(TakenCalls::writes) {
        session.log_administration();
    }
    let mut tables: ComputedTables = Vec::with_capacity(calls.len());
    for TakenCalls { table, form } in calls {
        let frame = session.frame().await?;
        frame.add_computed(tables.clone());
        let batch = match form {
            CallForm::Once(call) => run_once(session, &frame, call, values).await?,
            CallForm::PerRow(rows) => rows.run(session, &frame, values).await?,
        };
        let rows = MemTable::try_new(batch.schema(), vec![vec![batch]])?;
        tables.push((table.clone(), Arc::new(rows)));
    }
    Ok(tables)
}

async fn run_once(
    session: &mut Session,
    frame: &Frame,
    call: &BoundCall,
    values: &[ScalarValue],
) -> Result<RecordBatch, Error> {
    let arguments = plan_query::evaluate(frame, &call.expressions, values).await?;
    Ok(call.run(session, frame, vec![arguments]).await?.pop().expect("each call has a result"))
}

/// Registers empty results for calls of a statement that is described or explained but not run. `hints` are the types of its
/// parameters.
pub(crate) async fn register_empty(
    frame: &Frame,
    calls: &[TakenCalls],
    hints: &[Option<PgType>],
) -> Result<(), Error> {
    for TakenCalls { table, form } in calls {
        let schema: SchemaRef = match form {
            CallForm::Once(call) => Arc::new(Schema::new(call.fields())),
            CallForm::PerRow(rows) => rows.schema(frame, hints).await?,
        };
        let rows = MemTable::try_new(schema, vec![Vec::new()])?;
        frame.add_computed(vec![(table.clone(), Arc::new(rows))]);
    }
    Ok(())
}

/// Returns the parameters of the statement that left it with the calls, by number from 0.
pub(crate) fn parameters(calls: &[TakenCalls]) -> impl Iterator<Item = usize> {
    let number = |name: &str| name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1);
    let mut numbers = Vec::new();
    for call in calls {
        let _ = walk_expressions(call.argument_syntax(), |expr| {
            if let Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) = expr {
                numbers.extend(number(name));
            }
            ControlFlow::<()>::Continue(())
        });
    }
    numbers.into_iter()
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
        index_directives: Vec::new(),
        inheritance: None,
    }
}
