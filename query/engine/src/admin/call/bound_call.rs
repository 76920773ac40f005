//! A call whose arguments are matched with the parameters of its function.

use std::{ops::ControlFlow, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, StringBuilder, StructArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        fold,
        tree_walk::{SyntaxTree, walk_expressions},
    },
    pg_types::{
        boolean::parse_bool,
        text_output::{TextColumn, TextStyle},
    },
};
use sqlparser::ast::{
    Array, DataType as SqlType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    Value,
};

use crate::{
    Session,
    admin::{
        caggs::COMPOUND_FUNCTIONS,
        compression::COMPRESS_CHUNK,
        descriptor::{
            AdminFunction,
            parameters::{Arguments, FunctionParameter},
        },
        hypertables::{
            create_hypertable::{CREATE_DISTRIBUTED_HYPERTABLE, CREATE_HYPERTABLE},
            dimension_builders::builder_of,
            dimensions::ADD_BUILT_DIMENSION,
        },
        registry,
    },
    session::Frame,
};

/// Order of the arguments of `create_hypertable` with `by_range`.
const ORDER_WITH_BUILDER: &[&str] =
    &["relation", "dimension", "create_default_indexes", "if_not_exists", "migrate_data"];
/// Order of the arguments of `compress_chunk` if the third is a flag.
const ORDER_WITH_RECOMPRESS: &[&str] = &["chunk", "if_not_compressed", "recompress"];
/// Parameters that take a dimension builder.
const DIMENSION_PARAMETERS: [&str; 3] = ["dimension", "time_column_name", "partitioning_column"];
const UNDEFINED_FUNCTION: &str = "42883";

/// A call of an administrative function.
#[derive(Clone, Debug)]
pub(super) struct BoundCall {
    pub(super) admin: &'static AdminFunction,
    /// The parameter of each expression.
    pub(super) parameters: Vec<&'static FunctionParameter>,
    pub(super) expressions: Vec<Expr>,
    /// Name of the result column if there is only one. A function with several columns then returns records.
    column: Option<String>,
}

impl BoundCall {
    /// Chooses the form of the function that fits the arguments, and matches them with its parameters.
    pub(super) fn new(
        admin: &'static AdminFunction,
        given: &[FunctionArg],
        column: Option<String>,
    ) -> Result<Self, Error> {
        let has_builder =
            given.iter().filter_map(expression_of).any(|expr| builder_of(expr).is_some());
        let admin = if has_builder && admin.name == ADD_BUILT_DIMENSION.name {
            &ADD_BUILT_DIMENSION
        } else {
            admin
        };
        let mut call = Self { admin, parameters: Vec::new(), expressions: Vec::new(), column };
        call.add_arguments(admin.name, admin.parameters, &gather_variadic(admin, given))?;
        Ok(call)
    }

    /// Binds an expression for which [`function_of`] finds a function.
    pub(super) fn of_expression(expr: &Expr, column: String) -> Result<Self, Error> {
        let (Expr::Function(function), Some(admin)) = (expr, function_of(expr)) else {
            unreachable!("the caller has found the function")
        };
        Self::new(admin, arguments_of(function), Some(column))
    }

    /// Adds the arguments of the function itself, or of a dimension builder within it.
    fn add_arguments(
        &mut self,
        function: &str,
        parameters: &'static [FunctionParameter],
        given: &[FunctionArg],
    ) -> Result<(), Error> {
        let names: Vec<&str> = parameters.iter().map(short_name).collect();
        let no_such = |argument: &str| {
            Error::of(
                UNDEFINED_FUNCTION,
                format_args!("function {function} has no parameter \"{argument}\""),
            )
            .with_hint(format_args!("Its parameters are: {}.", names.join(", ")))
        };
        let order: &[&str] = other_order(function, given).map_or(names.as_slice(), |order| order);
        for (position, argument) in given.iter().enumerate() {
            let name = match argument {
                FunctionArg::Unnamed(_) => order
                    .get(position)
                    .map_or_else(|| format!("argument {}", position + 1), ToString::to_string),
                FunctionArg::Named { name, .. }
                | FunctionArg::ExprNamed { name: Expr::Identifier(name), .. } => fold(name),
                FunctionArg::ExprNamed { .. } => argument.to_string(),
            };
            let parameter = parameters
                .iter()
                .find(|known| short_name(known) == name)
                .ok_or_else(|| no_such(&name))?;
            let value = expression_of(argument).ok_or_else(|| no_such("*"))?;
            if self.parameters.iter().any(|known| known.name == parameter.name) {
                return Err(Error::of(
                    "42601",
                    format_args!("argument name \"{name}\" used more than once"),
                ));
            }
            match builder_of(value).filter(|_| DIMENSION_PARAMETERS.contains(&parameter.name)) {
                Some((builder, own)) => {
                    self.add_arguments(&builder.name.to_string(), own, arguments_of(builder))?
                }
                None => {
                    self.parameters.push(parameter);
                    self.expressions.push(name_itself(value).clone());
                }
            }
        }
        Ok(())
    }

    /// Returns true if the call may migrate rows or change several jobs.
    pub(super) fn needs_block(&self) -> bool {
        self.parameters.iter().any(|parameter| parameter.name == "migrate_data")
            || COMPOUND_FUNCTIONS.contains(&self.admin.name)
    }

    /// Returns the columns of the result.
    pub(super) fn fields(&self) -> Vec<Field> {
        let fields = self.admin.columns();
        match (&self.column, fields.as_slice()) {
            (Some(column), [single]) => vec![single.clone().with_name(column)],
            (Some(column), _) => vec![Field::new(column, DataType::Utf8, true)],
            (None, _) => fields,
        }
    }

    /// Calls the function once for each list of values of the expressions, and returns one result for each.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        frame: &Frame,
        rows: Vec<Vec<ScalarValue>>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let style = session.settings.text_style();
        let arguments = |row: Vec<ScalarValue>| {
            let names = self.parameters.iter().map(|parameter| parameter.name);
            Arguments::new(self.admin.parameters, names.zip(row).collect(), style)
        };
        let calls: Vec<Arguments> = rows.into_iter().map(arguments).collect();
        let results = self.admin.run(session, frame, &calls).await?;
        if self.column.is_none() {
            return Ok(results);
        }
        let schema = Arc::new(Schema::new(self.fields()));
        results.into_iter().map(|batch| as_records(batch, Arc::clone(&schema), style)).collect()
    }
}

/// Returns the administrative function that an expression calls.
pub(super) fn function_of(expr: &Expr) -> Option<&'static AdminFunction> {
    let Expr::Function(function) = expr else { return None };
    registry::find(&function.name)
}

/// Returns the administrative functions in the expressions of a tree, the outer ones first.
pub(super) fn functions_in(tree: &dyn SyntaxTree) -> Vec<&'static AdminFunction> {
    let mut found = Vec::new();
    let _ = walk_expressions(tree, |expr| {
        found.extend(function_of(expr));
        ControlFlow::<()>::Continue(())
    });
    found
}

pub(super) fn arguments_of(function: &Function) -> &[FunctionArg] {
    match &function.args {
        FunctionArguments::List(list) => &list.args,
        _ => &[],
    }
}

fn expression_of(argument: &FunctionArg) -> Option<&Expr> {
    let (FunctionArg::Unnamed(arg)
    | FunctionArg::Named { arg, .. }
    | FunctionArg::ExprNamed { arg, .. }) = argument;
    let FunctionArgExpr::Expr(expr) = arg else { return None };
    Some(expr)
}

/// Turns the unnamed arguments for a variadic last parameter into one array.
fn gather_variadic(admin: &AdminFunction, given: &[FunctionArg]) -> Vec<FunctionArg> {
    let unnamed = |argument: &FunctionArg| {
        expression_of(argument).filter(|_| matches!(argument, FunctionArg::Unnamed(_))).cloned()
    };
    if admin.is_variadic()
        && let Some((fixed, rest @ [_, ..])) = given.split_at_checked(admin.parameters.len() - 1)
        && let Some(elem) = rest.iter().map(unnamed).collect()
    {
        let array = FunctionArgExpr::Expr(Expr::Array(Array { elem, named: true }));
        return [fixed, &[FunctionArg::Unnamed(array)]].concat();
    }
    given.to_vec()
}

/// Returns the name of a parameter without that of its dimension builder.
fn short_name(parameter: &FunctionParameter) -> &'static str {
    parameter.name.split_once('.').map_or(parameter.name, |(_, name)| name)
}

/// Returns the order of the parameters in a function's second form, if the call has it. Both of these have a flag as their
/// third argument, where the first form has a name.
fn other_order(function: &str, given: &[FunctionArg]) -> Option<&'static [&'static str]> {
    let [_, second, third @ FunctionArg::Unnamed(_), ..] = given else { return None };
    let is_flag = match name_itself(expression_of(third)?) {
        Expr::Value(third) => match &third.value {
            Value::SingleQuotedString(text) => text.len() > 1 && parse_bool(text).is_some(),
            _ => true,
        },
        third => builder_of(third).is_none(),
    };
    let creates = [CREATE_HYPERTABLE.name, CREATE_DISTRIBUTED_HYPERTABLE.name].contains(&function);
    let order = match creates {
        true => builder_of(expression_of(second)?).map(|_| ORDER_WITH_BUILDER),
        false => (function == COMPRESS_CHUNK.name).then_some(ORDER_WITH_RECOMPRESS),
    }?;
    let has_more = matches!(given.get(order.len()), Some(FunctionArg::Unnamed(_)));
    (is_flag && !has_more).then_some(order)
}

/// Removes a cast to `regclass`: functions look up names themselves, including those of chunks.
fn name_itself(value: &Expr) -> &Expr {
    match value {
        Expr::Cast { expr, data_type: SqlType::Regclass, .. } => expr,
        other => other,
    }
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
