//! Prepares the SQL of a body for the present values of its variables, and evaluates expressions.

use std::sync::{Arc, OnceLock};

use arrow::{
    array::{ArrayRef, AsArray as _, BooleanArray, NullArray},
    datatypes::Int32Type,
};
use datafusion::logical_expr::ScalarUDF;
use futures::future::BoxFuture;
use hypertide_planner::compiled_expression::ExecutionValues;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{StatementVariables, VariableShape},
    parser::{
        Statement,
        plpgsql::tree::{Sql, VariablePath},
        tree_walk::called_names,
    },
    pg_types::pg_type::PgType,
};
use sqlparser::ast::Statement as Ast;
use xxhash_rust::xxh3::xxh3_128;

use super::{Interpreter, NULL_VALUE_NOT_ALLOWED, SYNTAX_ERROR};
use crate::{
    Prepared,
    admin::registry,
    routines::entry_points::{call_for_row, compile},
    session::routines::{
        compiled_routine::PreparedSql,
        lock,
        routine_scope::{CallSite, RunningSql},
        simple_expression::{SimpleExpression, ValueNode},
        transition_table::batch_column,
        value::{ParameterValues, RoutineValue, in_arrow_type, parameter_type},
    },
};

/// Greatest number of prepared forms of one piece of SQL. A trigger function has one for each kind of row.
const FORMS_MAX: usize = 16;

/// The parameters of a simple expression, and the functions for its slots.
#[derive(Clone, Copy)]
pub(super) struct NodeInputs<'a> {
    pub(super) parameters: &'a [ArrayRef],
    pub(super) functions: &'a [Arc<ScalarUDF>],
}

impl Interpreter<'_> {
    pub(super) async fn evaluate(&mut self, sql: &Sql) -> Result<RoutineValue, Error> {
        match self.evaluate_simple(sql).await? {
            Some(value) => Ok(value),
            None => Box::pin(self.evaluate_by_query(sql)).await,
        }
    }

    /// Evaluates a condition. NULL counts as false.
    pub(super) async fn is_true(&mut self, condition: &Sql) -> Result<bool, Error> {
        let value = self.evaluate(condition).await?;
        Ok(truth_of(&self.convert(value, PgType::BOOL).await?.to_array()?) == Some(true))
    }

    /// Evaluates an `integer` that must not be NULL; `what` names it.
    pub(super) async fn evaluate_integer(&mut self, sql: &Sql, what: &str) -> Result<i64, Error> {
        let value = self.evaluate(sql).await?;
        let value = self.convert(value, PgType::INT4).await?.to_array()?;
        let number = value.as_primitive::<Int32Type>().iter().next().flatten();
        number
            .map(i64::from)
            .ok_or_else(|| Error::of(NULL_VALUE_NOT_ALLOWED, format_args!("{what} cannot be null")))
    }

    /// Returns the only value of a query; `None` if it needs a plan.
    pub(super) async fn evaluate_simple(
        &mut self,
        sql: &Sql,
    ) -> Result<Option<RoutineValue>, Error> {
        if let (true, [input]) = (sql.is_only_input, sql.inputs.as_slice()) {
            return self.read(input).map(|value| Some(value.into_owned()));
        }
        let (prepared, parameters) = self.prepare(sql)?;
        let Some(simple) = self.simple_form(&prepared).await? else { return Ok(None) };
        let functions = match simple.functions.has_built_ins() {
            true => simple.functions.functions_of(&self.local_frame()?),
            false => Vec::new(),
        };
        let value = self
            .compute(&simple.root, NodeInputs { parameters: &parameters, functions: &functions })
            .await?;
        RoutineValue::of_row(simple.pg_type, &value, 0).map(Some)
    }

    /// Returns `None` if a query needs a plan.
    pub(super) async fn simple_form(
        &mut self,
        prepared: &PreparedSql,
    ) -> Result<Option<Arc<SimpleExpression>>, Error> {
        match prepared.simple.get() {
            Some(known) => Ok(known.clone()),
            None => Box::pin(self.compile_simple(prepared)).await,
        }
    }

    async fn evaluate_by_query(&mut self, sql: &Sql) -> Result<RoutineValue, Error> {
        let reply = self.run_written(sql).await?;
        let (row, count) = self.first_row(reply, 2).await?;
        match <[_; 1]>::try_from(row.fields) {
            Err(fields) => Err(Error::of(
                SYNTAX_ERROR,
                format_args!("query returned {} columns", fields.len()),
            )),
            Ok(_) if count > 1 => Err(Error::of("21000", "query returned more than one row")),
            Ok([(_, value)]) => Ok(value),
        }
    }

    /// Returns a piece of SQL as a statement for the present types of its variables, and the values of its parameters.
    pub(super) fn prepare(&self, sql: &Sql) -> Result<(Arc<PreparedSql>, Vec<ArrayRef>), Error> {
        let mut parameters = ParameterValues::default();
        let shapes = sql.inputs.iter().map(|input| match self.read(input) {
            Ok(value) => self.batched_shape(input).unwrap_or_else(|| parameters.add(&value)),
            Err(error) => VariableShape::Missing(Box::new(error.into_inner())),
        });
        let shapes: Vec<_> = shapes.collect();
        let ParameterValues { types, values } = parameters;
        let mut forms = lock(self.plans.prepared.get(sql.id).expect("ids are positions"));
        if let Some(known) = forms
            .iter()
            .find(|form| form.statement.parameters == types && form.variables.shapes == shapes)
        {
            return Ok((Arc::clone(known), values));
        }
        let are_scalars = shapes.iter().all(|shape| matches!(shape, VariableShape::Parameter(_)));
        let variables = StatementVariables {
            sql: Arc::clone(sql),
            shapes,
            conflict: self.routine.program.conflict,
        };
        let prepared = Arc::new(self.prepare_form(variables, types, are_scalars)?);
        forms.truncate(FORMS_MAX - 1);
        forms.insert(0, Arc::clone(&prepared));
        Ok((prepared, values))
    }

    /// Returns the columns for NEW, OLD or one of their fields, in a call that stands for many rows.
    fn batched_shape(&self, input: &VariablePath) -> Option<VariableShape> {
        self.routine.code.is_batch.then_some(())?;
        let RoutineValue::Record(record) = self.value_of(input.variable) else { return None };
        (!record.is_null).then_some(())?;
        let variable = &self.declaration(input.variable).name;
        let mut fields = record.fields.iter().enumerate().map(|(at, (name, _))| {
            (name.clone(), VariableShape::Column(batch_column(variable, at)))
        });
        Some(match &input.field {
            Some(wanted) => fields.find(|(name, _)| name == wanted)?.1,
            None => VariableShape::Record { fields: fields.collect(), is_null: false },
        })
    }

    /// Prepares a statement. It `may_be_positional` if its parameters are its inputs, in their order.
    pub(super) fn prepare_form(
        &self,
        variables: StatementVariables,
        parameters: Vec<PgType>,
        may_be_positional: bool,
    ) -> Result<PreparedSql, Error> {
        let StatementVariables { sql, shapes, conflict } = &variables;
        if let Statement::Unsupported(error) = &*sql.statement {
            self.note_sql(None);
            return Err((**error).clone().into());
        }
        let positional = sql.with_parameters.as_ref().filter(|_| may_be_positional);
        let is_positional = positional.is_some();
        let statement = match positional {
            Some(text) => self.parse_with(text, parameters)?,
            None => Prepared {
                // The statement cache knows a statement by its text, whose meaning depends on the variables.
                sql: match matches!(
                    *sql.statement,
                    Statement::Query(_)
                        | Statement::Change(_)
                        | Statement::Call(_)
                        | Statement::Cursor(_)
                ) && !shapes.is_empty()
                {
                    true => {
                        let meaning =
                            xxh3_128(format!("{:?}", (&sql.uses, shapes, conflict)).as_bytes());
                        format!("{} /* variables {meaning:x} */", sql.text).into()
                    }
                    false => Arc::clone(&sql.text),
                },
                parameters,
                columns: None,
                parameter_domains: Vec::new(),
                plans: None,
                literals: None,
                is_rewritten: false,
                has_warned_of_modifier: Arc::default(),
                statement: Arc::clone(&sql.statement),
                listed: None,
                _memory: Arc::new(self.session.engine.reserve_for_parsing(0)?),
            },
        };
        Ok(PreparedSql {
            statement,
            is_positional,
            variables: Arc::new(variables),
            simple: OnceLock::new(),
        })
    }

    /// Parses a statement whose parameters have these types.
    pub(super) fn parse_with(
        &self,
        text: &str,
        parameters: Vec<PgType>,
    ) -> Result<Prepared, Error> {
        let prepared = Prepared { parameters, ..self.session.parse_whole(text)? };
        Ok(Prepared { listed: self.session.list_described(&prepared, false), ..prepared })
    }

    async fn compile_simple(
        &mut self,
        prepared: &PreparedSql,
    ) -> Result<Option<Arc<SimpleExpression>>, Error> {
        let mut simple = None;
        if let Statement::Query(tree) = &*prepared.statement.statement
            && let Ast::Query(query) = &**tree
            && !called_names(tree).iter().any(registry::has_function)
        {
            self.session.begin_nested(Some(Arc::clone(&prepared.variables)));
            self.session.note_running(&prepared.statement);
            let before = lock(&self.scope.place)
                .sql
                .replace(RunningSql::Written(Arc::clone(&prepared.variables.sql)));
            simple = SimpleExpression::of_query(&self.local_frame()?, query).await?.map(Arc::new);
            self.note_sql(before);
        }
        if simple.as_ref().is_none_or(|simple| simple.is_reusable) {
            prepared.simple.get_or_init(|| simple.clone());
        }
        Ok(simple)
    }

    /// Returns the value of a part of a simple expression.
    pub(super) fn compute<'s>(
        &'s mut self,
        node: &'s ValueNode,
        inputs: NodeInputs<'s>,
    ) -> BoxFuture<'s, Result<ArrayRef, Error>> {
        Box::pin(async move {
            match node {
                ValueNode::Computed(expression, nodes) => {
                    let mut further = Vec::with_capacity(nodes.len());
                    for (pg_type, node) in nodes {
                        further.push(in_arrow_type(
                            &self.compute(node, inputs).await?,
                            &parameter_type(*pg_type),
                        )?);
                    }
                    let parameter = |at| {
                        Ok(Arc::clone(
                            inputs
                                .parameters
                                .iter()
                                .chain(&further)
                                .nth(at)
                                .expect("it was bound with these"),
                        ))
                    };
                    return expression
                        .evaluate(
                            1,
                            &[],
                            parameter,
                            &ExecutionValues {
                                functions: inputs.functions,
                                ..self.session.execution(&[])
                            },
                        )
                        .await;
                }
                ValueNode::Call(code, nodes) => {
                    let mut arguments = Vec::with_capacity(nodes.len());
                    for node in nodes {
                        arguments.push(self.compute(node, inputs).await?);
                    }
                    let routine =
                        compile(&self.session.routines.shared, &self.session.engine, code)?;
                    let site = CallSite { is_direct: true, ..CallSite::default() };
                    let result =
                        Box::pin(call_for_row(self.session, &routine, &arguments, 0, site)).await;
                    self.plans = self.routine.plans_for(self.session);
                    return result;
                }
                ValueNode::Choice(branches, otherwise) => {
                    for [condition, value] in branches {
                        if truth_of(&self.compute(condition, inputs).await?) == Some(true) {
                            return self.compute(value, inputs).await;
                        }
                    }
                    if let Some(value) = otherwise {
                        return self.compute(value, inputs).await;
                    }
                }
                ValueNode::Connective(deciding, nodes) => {
                    return self.connect(*deciding, nodes, inputs).await;
                }
                ValueNode::Coalesce(nodes) => {
                    for node in nodes {
                        let value = self.compute(node, inputs).await?;
                        if value.logical_null_count() == 0 {
                            return Ok(value);
                        }
                    }
                }
            }
            Ok(Arc::new(NullArray::new(1)) as ArrayRef)
        })
    }

    /// Computes AND or OR up to the first operand that has the `deciding` value.
    async fn connect(
        &mut self,
        deciding: bool,
        nodes: &[ValueNode],
        inputs: NodeInputs<'_>,
    ) -> Result<ArrayRef, Error> {
        let mut result = Some(!deciding);
        for node in nodes {
            let value = self.compute(node, inputs).await?;
            match truth_of(&value) {
                Some(truth) if truth == deciding => return Ok(value),
                truth => result = result.and(truth),
            }
        }
        Ok(Arc::new(BooleanArray::from(vec![result])))
    }
}

fn truth_of(value: &ArrayRef) -> Option<bool> {
    value.as_boolean_opt()?.iter().next()?
}
