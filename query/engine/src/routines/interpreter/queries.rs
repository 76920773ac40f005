//! Statements of SQL in a body, and their rows: INTO, PERFORM, EXECUTE and CALL.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use futures::TryStreamExt as _;
use hypertide_runtime::Error;
use hypertide_sql::binder::tree::result_domains;
use hypertide_sql::{
    binder::{StatementVariables, VariableShape},
    parser::{
        ParsedSize, Statement,
        plpgsql::{
            parse_dynamic,
            tree::{IntoClause, QuerySource, Sql, VariableConflict, VariablePath},
        },
        split,
    },
    pg_types::pg_type::PgType,
    quoting::standard_literal,
};

use super::{Interpreter, NULL_VALUE_NOT_ALLOWED, SYNTAX_ERROR};
use crate::{
    Prepared, Reply,
    admin::registry,
    session::routines::{
        lock,
        routine_scope::RunningSql,
        row_demand::RowDemand,
        value::{ParameterValues, RecordValue, RoutineValue, text_type_of_names},
    },
};

/// A statement with the values of its variables.
pub(super) struct ReadyStatement {
    pub(super) prepared: Prepared,
    values: Vec<ArrayRef>,
    variables: Option<Arc<StatementVariables>>,
    shown: RunningSql,
}

impl Interpreter<'_> {
    /// Notes the SQL that runs, for the context of errors.
    pub(super) fn note_sql(&self, sql: Option<RunningSql>) {
        lock(&self.scope.place).sql = sql;
    }

    /// Starts a statement. It stays in the context of errors until its rows have been read.
    pub(super) async fn start(&mut self, ready: ReadyStatement) -> Result<Reply, Error> {
        self.note_sql(Some(ready.shown));
        let values = ready
            .values
            .iter()
            .map(|value| ScalarValue::try_from_array(value, 0))
            .collect::<Result<_, _>>()?;
        let reply = self
            .session
            .run_nested(&self.routine.code, &ready.prepared, values, ready.variables)
            .await;
        self.plans = self.routine.plans_for(self.session);
        reply
    }

    pub(super) async fn run_written(&mut self, sql: &Sql) -> Result<Reply, Error> {
        self.start(self.ready_written(sql)?).await
    }

    /// Starts a statement of whose rows the routine reads only this many.
    pub(super) async fn run_for_rows(&mut self, sql: &Sql, count: u32) -> Result<Reply, Error> {
        self.session.current.demand = RowDemand::First(count);
        let reply = self.run_written(sql).await;
        self.session.current.demand = RowDemand::All;
        reply
    }

    fn ready_written(&self, sql: &Sql) -> Result<ReadyStatement, Error> {
        let (form, values) = self.prepare(sql)?;
        let variables = (!form.is_positional).then(|| Arc::clone(&form.variables));
        Ok(ReadyStatement {
            prepared: form.statement.clone(),
            values,
            variables,
            shown: RunningSql::Written(Arc::clone(sql)),
        })
    }

    /// Evaluates the text and the values of an EXECUTE.
    async fn evaluate_dynamic(
        &mut self,
        text: &Sql,
        using: &[Sql],
    ) -> Result<(String, Vec<RoutineValue>), Error> {
        let text = self.evaluate_text(text).await?;
        let text = text.ok_or_else(|| {
            Error::of(NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null")
        })?;
        let mut values = Vec::with_capacity(using.len());
        for value in using {
            values.push(self.evaluate(value).await?);
        }
        Ok((self.session.with_standard_literals(&text).into_owned(), values))
    }

    fn ready_dynamic(&self, text: &str, using: &[RoutineValue]) -> Result<ReadyStatement, Error> {
        let mut parameters = ParameterValues::default();
        let shapes: Vec<_> = using.iter().map(|value| parameters.add(value)).collect();
        let ParameterValues { types, values } = parameters;
        if using.iter().all(|value| value.pg_type() != PgType::RECORD) {
            let prepared = self.parse_with(text, types)?;
            let shown = RunningSql::Dynamic(Arc::clone(&prepared.sql));
            return Ok(ReadyStatement { prepared, values, variables: None, shown });
        }
        // A record takes several parameters, so `$1` must become a variable.
        let size = ParsedSize::of(text);
        let _memory = self.session.engine.reserve_for_parsing(size.tokens + size.tree)?;
        let sql = parse_dynamic(text, using.len(), registry::has_effects)?;
        let shapes = sql.inputs.iter().map(|input| shape_of(input, &shapes)).collect();
        let shown = RunningSql::Written(Arc::clone(&sql));
        let variables = StatementVariables { sql, shapes, conflict: VariableConflict::UseVariable };
        let form = self.prepare_form(variables, types, false)?;
        Ok(ReadyStatement {
            prepared: form.statement,
            values,
            variables: Some(form.variables),
            shown,
        })
    }

    /// Prepares the one statement of a loop, a cursor or RETURN QUERY.
    pub(super) async fn ready_query(
        &mut self,
        source: &QuerySource,
    ) -> Result<ReadyStatement, Error> {
        let ready = match source {
            QuerySource::Written(sql) => self.ready_written(sql)?,
            QuerySource::Dynamic(text, using) => {
                let (text, using) = self.evaluate_dynamic(text, using).await?;
                self.ready_dynamic(&text, &using)?
            }
        };
        let properties = ready.prepared.statement.properties();
        match properties.returns_rows {
            true => Ok(ready),
            false => Err(Error::of(
                "42P11",
                format_args!("cannot open {} query as cursor", properties.tag),
            )),
        }
    }

    pub(super) async fn start_query(
        &mut self,
        source: &QuerySource,
    ) -> Result<SendableRecordBatchStream, Error> {
        let ready = self.ready_query(source).await?;
        rows_of(self.start(ready).await?)
    }

    pub(super) async fn perform(&mut self, sql: &Sql) -> Result<(), Error> {
        self.note_sql(Some(RunningSql::Written(Arc::clone(sql))));
        let count = match self.evaluate_simple(sql).await? {
            Some(_) => 1,
            None => count_rows(self.run_written(sql).await?).await?,
        };
        self.note_rows(count);
        Ok(())
    }

    /// Runs a statement of SQL or an EXECUTE.
    pub(super) async fn run_statement(
        &mut self,
        source: &QuerySource,
        into: Option<&IntoClause>,
    ) -> Result<(), Error> {
        let sql = match source {
            QuerySource::Written(sql) => sql,
            QuerySource::Dynamic(text, using) => return self.execute(text, using, into).await,
        };
        let reply = match into {
            Some(into) => self.run_for_rows(sql, if into.is_strict { 2 } else { 1 }).await?,
            None => self.run_written(sql).await?,
        };
        let is_change = matches!(&reply, Reply::Rows { tag, .. } if *tag != "SELECT")
            && matches!(*sql.statement, Statement::Change(_));
        self.row_count = match into {
            Some(into) => {
                let selected = self.select_into(reply, into, is_change).await;
                let inputs = sql.inputs.iter().filter_map(|input| {
                    Some((
                        self.declaration(input.variable).name.clone(),
                        self.read(input).ok()?.into_owned(),
                    ))
                });
                selected.map_err(|error| self.with_parameters(error, inputs))?
            }
            None if matches!(reply, Reply::Rows { .. }) => {
                self.note_sql(None);
                return Err(Error::of(SYNTAX_ERROR, "query has no destination for result data")
                    .with_hint("Add INTO, or use PERFORM to discard the rows."));
            }
            None => count_rows(reply).await?,
        };
        if matches!(*sql.statement, Statement::Query(_) | Statement::Change(_)) {
            self.set_found(self.row_count > 0);
        }
        Ok(())
    }

    /// Runs EXECUTE, whose text may have several statements. It does not change FOUND.
    async fn execute(
        &mut self,
        text: &Sql,
        using: &[Sql],
        into: Option<&IntoClause>,
    ) -> Result<(), Error> {
        let (text, using) = self.evaluate_dynamic(text, using).await?;
        let mut reply = Reply::Empty;
        for statement in split(&text) {
            count_rows(reply).await?;
            self.count_step().await?;
            reply = self.start(self.ready_dynamic(statement, &using)?).await?;
        }
        self.row_count = match into {
            Some(into) => {
                let (row, count) = self.first_row(reply, u64::MAX).await?;
                let inputs = using
                    .iter()
                    .enumerate()
                    .map(|(at, value)| (format!("${}", at + 1), value.clone()));
                check_count(count, into.is_strict, false)
                    .map_err(|error| self.with_parameters(error, inputs))?;
                self.assign_row(&into.targets, row).await?;
                count
            }
            None => count_rows(reply).await?,
        };
        Ok(())
    }

    async fn select_into(
        &mut self,
        reply: Reply,
        into: &IntoClause,
        is_change: bool,
    ) -> Result<u64, Error> {
        let (row, count) =
            self.first_row(reply, if into.is_strict || is_change { 2 } else { 1 }).await?;
        check_count(count, into.is_strict, is_change)?;
        self.assign_row(&into.targets, row).await?;
        Ok(count)
    }

    /// Adds the values of a statement's variables to an error of STRICT, if the routine asks for that.
    fn with_parameters(
        &self,
        error: Error,
        inputs: impl Iterator<Item = (String, RoutineValue)>,
    ) -> Error {
        let is_wanted = self.routine.program.prints_strict_parameters;
        if !is_wanted.unwrap_or_else(|| self.session.settings.on("plpgsql.print_strict_params"))
            || !["P0002", "P0003"].contains(&error.state.0)
        {
            return error;
        }
        let shown = inputs.map(|(name, value)| match self.write_text(&value)? {
            Some(text) => Ok(format!("{name} = {}", standard_literal(&text))),
            None => Ok(format!("{name} = NULL")),
        });
        match shown.collect::<Result<Vec<_>, Error>>() {
            Ok(shown) if shown.is_empty() => error,
            Ok(shown) => error.with_detail(format_args!("parameters: {}", shown.join(", "))),
            Err(other) => other,
        }
    }

    /// Returns the first row of a result, or else a row of NULLs, and the number of rows up to `count_max`.
    pub(super) async fn first_row(
        &mut self,
        reply: Reply,
        count_max: u64,
    ) -> Result<(RecordValue, u64), Error> {
        let mut rows = rows_of(reply)?;
        let mut first = None;
        let mut count = 0;
        while count < count_max
            && let Some(batch) = rows.try_next().await?
        {
            count += batch.num_rows() as u64;
            first = first.or((count > 0).then_some(batch));
        }
        self.note_sql(None);
        let first = first.unwrap_or_else(|| RecordBatch::new_empty(rows.schema()));
        Ok((self.read_row(&first, 0).await?, count.min(count_max)))
    }

    /// Returns a row of a result. After its last row, all values are NULL.
    pub(super) async fn read_row(
        &mut self,
        batch: &RecordBatch,
        row: usize,
    ) -> Result<RecordValue, Error> {
        let mut fields = Vec::with_capacity(batch.num_columns());
        for (field, values) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let pg_type = PgType::of_arrow_field(field);
            let mut value = if row < values.len() {
                RoutineValue::of_row(pg_type, values, row)?
            } else {
                RoutineValue::null(pg_type)
            };
            if text_type_of_names(pg_type, values.data_type()).is_some() {
                value = self.convert(value, pg_type).await?;
            }
            fields.push((field.name().clone(), value));
        }
        Ok(RecordValue { fields, is_null: false, domains: result_domains(batch.schema_ref()) })
    }

    /// Runs CALL or DO, and assigns the outputs of a procedure to the variables that are their arguments.
    pub(super) async fn call(
        &mut self,
        sql: &Sql,
        arguments: &[(Option<String>, Option<VariablePath>)],
    ) -> Result<(), Error> {
        let reply @ Reply::Rows { .. } = self.run_written(sql).await? else { return Ok(()) };
        let procedure = self
            .session
            .routines
            .last_procedure
            .take()
            .expect("only a user's procedure has outputs");
        let mut outputs = self.first_row(reply, 1).await?.0.fields.into_iter();
        for (at, parameter) in procedure.parameters.iter().enumerate() {
            if !parameter.is_output {
                continue;
            }
            let named = arguments.iter().find(|(name, _)| name.as_ref() == Some(&parameter.name));
            let Some((_, Some(target))) =
                named.or(arguments.get(at).filter(|(name, _)| name.is_none()))
            else {
                let name = &parameter.name;
                return Err(Error::of(
                    SYNTAX_ERROR,
                    format_args!(
                        "procedure parameter \"{name}\" is an output parameter but corresponding argument is not writable"
                    ),
                ));
            };
            self.declaration(target.variable).check_assignable()?;
            self.assign(target, outputs.next().expect("each output is a column").1).await?;
        }
        Ok(())
    }
}

pub(super) fn rows_of(reply: Reply) -> Result<SendableRecordBatchStream, Error> {
    match reply {
        Reply::Rows { stream, .. } => Ok(stream),
        _ => Err(Error::of(SYNTAX_ERROR, "INTO used with a command that cannot return data")),
    }
}

/// Runs a statement to its end, and returns the number of rows that it has returned or changed.
async fn count_rows(reply: Reply) -> Result<u64, Error> {
    match reply {
        Reply::Rows { stream, .. } => Ok(stream
            .try_fold(0, |count, batch| std::future::ready(Ok(count + batch.num_rows() as u64)))
            .await?),
        // Only some tags end with a number.
        Reply::Done(tag) => {
            Ok(tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0))
        }
        Reply::Empty | Reply::CopyIn(_) | Reply::CopyOut { .. } => Ok(0),
    }
}

/// Refuses a number of rows that INTO cannot take.
fn check_count(count: u64, is_strict: bool, is_change: bool) -> Result<(), Error> {
    match count {
        0 if is_strict => Err(Error::of("P0002", "query returned no rows")),
        2.. if is_strict || is_change => {
            Err(Error::of("P0003", "query returned more than one row"))
        }
        _ => Ok(()),
    }
}

/// Returns the shape of a value of USING, or of its field.
fn shape_of(input: &VariablePath, using: &[VariableShape]) -> VariableShape {
    let shape = using.get(input.variable).expect("each parameter has a value");
    let Some(name) = &input.field else { return shape.clone() };
    if let VariableShape::Record { fields, .. } = shape
        && let Some((_, field)) = fields.iter().find(|(own, _)| own == name)
    {
        return field.clone();
    }
    let error =
        Error::of("42703", format!("parameter ${} has no field \"{name}\"", input.variable + 1));
    VariableShape::Missing(Box::new(error.into_inner()))
}
