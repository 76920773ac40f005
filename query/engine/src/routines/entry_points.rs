//! The methods of [`Session`] that check and run routines.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, RecordBatch, new_null_array};
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;

use super::{
    interpreter::{result_arrow_type, run_routine},
    support_check::{SupportCheck, keep_unsupported},
};
use crate::{
    Engine, Session,
    admin::registry,
    dml::insert::content_hash,
    session::{
        routine_code::{CodeResult, RoutineCode},
        routines::{
            SharedRoutineState,
            compiled_routine::CompiledRoutine,
            routine_scope::CallSite,
            value::{RoutineValue, in_arrow_type},
            variable_types::resolve_types,
        },
    },
};

impl Session {
    /// Refuses a body with an error of syntax, an unknown type, or something that is not supported.
    pub(crate) async fn validate_routine(&mut self, code: &RoutineCode) -> Result<(), Error> {
        let routine =
            CompiledRoutine::new(Arc::new(code.clone()), &self.engine, registry::has_effects)?;
        // Its SET clauses decide where the names of types are found.
        let entered = self.enter_routine(&routine, CallSite::default())?;
        let frame = entered.session.frame().await?;
        let types = resolve_types(&frame, &routine).await?;
        Box::pin(SupportCheck { frame: &frame, routine: &routine, types: &types, depth: 0 }.run())
            .await
    }

    /// Refuses a body in SQL with something that is not supported. The binder has reported its other errors.
    pub(crate) async fn validate_sql_routine(&mut self, code: &RoutineCode) -> Result<(), Error> {
        self.validate_routine(code).await.or_else(keep_unsupported)
    }

    /// Runs a DO block.
    pub(crate) async fn run_do(&mut self, body: &str) -> Result<(), Error> {
        let code = RoutineCode::of_block(self.with_standard_literals(body).into_owned());
        let routine = CompiledRoutine::new(Arc::new(code), &self.engine, registry::has_effects)?;
        self.call_atomically(&routine, &[]).await.map(drop)
    }

    /// Calls a procedure, and returns the row of its outputs if it has any.
    pub(crate) async fn call_procedure(
        &mut self,
        code: &Arc<RoutineCode>,
        inputs: Vec<ScalarValue>,
    ) -> Result<Option<RecordBatch>, Error> {
        let routine = compile(&self.routines.shared, &self.engine, code)?;
        let result = self.call_atomically(&routine, &inputs).await?;
        self.routines.last_procedure = Some(Arc::clone(code));
        match result.as_struct_opt() {
            Some(_) if result.is_null(0) => {
                Err(Error::of("22004", "procedure returned null record"))
            }
            outputs => Ok(outputs.map(RecordBatch::from)),
        }
    }

    /// Calls a function.
    pub(crate) async fn call_function(
        &mut self,
        code: &Arc<RoutineCode>,
        inputs: Vec<ScalarValue>,
    ) -> Result<ScalarValue, Error> {
        let routine = compile(&self.routines.shared, &self.engine, code)?;
        Ok(ScalarValue::try_from_array(&self.call_atomically(&routine, &inputs).await?, 0)?)
    }

    /// Runs a call as one statement, in a transaction of its own unless a block is open.
    async fn call_atomically(
        &mut self,
        routine: &CompiledRoutine,
        inputs: &[ScalarValue],
    ) -> Result<ArrayRef, Error> {
        let arguments = inputs.iter().map(ScalarValue::to_array).collect::<Result<Vec<_>, _>>()?;
        if self.routines.scope.is_some() {
            return call_for_row(self, routine, &arguments, 0, CallSite::default()).await;
        }
        let mut identified = self.take_write_id()?.map(|mut writes| {
            writes.returns_rows |= routine.code.result != CodeResult::Void;
            writes.add_search_path(self);
            writes.with_statement(content_hash(&routine.code.body, inputs))
        });
        let site = CallSite { deadline: Some(self.deadline()), ..CallSite::default() };
        self.routines.has_ended_transaction = false;
        let mut attempts = 0;
        loop {
            // Simple expressions take no read barrier, but must find all that the client has created.
            let image = match self.has_shared_barrier() {
                true => self.engine.catalog.image(),
                false => self.snapshot().await?.image,
            };
            let is_repetition =
                identified.as_mut().is_some_and(|writes| writes.detect_repetition(&image.catalog));
            let statement = self.begin_calling_statement();
            self.block.identified.clone_from(&identified);
            let result = match identified.as_ref().filter(|_| is_repetition) {
                Some(writes) => {
                    writes.check_repeatable().and_then(|()| RoutineValue::boolean(true).to_array())
                }
                None => call_for_row(self, routine, &arguments, 0, site.clone()).await,
            };
            if self.routines.has_ended_transaction || result.is_err() {
                return statement.end(self, result).await;
            }
            if let Some(value) = statement.end_attempt(self, result, &mut attempts).await? {
                return Ok(value);
            }
        }
    }
}

/// Returns a routine with its parsed body, which the session keeps for later calls.
pub(super) fn compile(
    shared: &SharedRoutineState,
    engine: &Engine,
    code: &Arc<RoutineCode>,
) -> Result<Arc<CompiledRoutine>, Error> {
    if let Some(known) = shared.compiled.get(code) {
        return Ok(known);
    }
    let routine = Arc::new(CompiledRoutine::new(Arc::clone(code), engine, registry::has_effects)?);
    shared.compiled.insert(Arc::clone(code), Arc::clone(&routine));
    Ok(routine)
}

/// Calls a routine with one row of arguments, and returns an array with its result.
pub(super) async fn call_for_row(
    session: &mut Session,
    routine: &CompiledRoutine,
    arguments: &[ArrayRef],
    row: usize,
    site: CallSite,
) -> Result<ArrayRef, Error> {
    let code = &routine.code;
    if code.result == CodeResult::Trigger {
        return Err(Error::of("0A000", "trigger functions can only be called as triggers"));
    }
    let mut arguments = arguments.iter();
    let mut given = Vec::with_capacity(code.parameters.len());
    for parameter in &code.parameters {
        let values =
            parameter.is_input.then(|| arguments.next().expect("each input has an argument"));
        given.push(
            values
                .map(|values| {
                    RoutineValue::of_row(session.base_type(parameter.pg_type), values, row)
                })
                .transpose()?,
        );
    }
    let data_type = result_arrow_type(code, &|declared| session.base_type(declared));
    if code.is_strict && given.iter().flatten().any(RoutineValue::is_null) {
        return data_type.map_or_else(
            || RoutineValue::UNASSIGNED.to_array(),
            |data_type| Ok(new_null_array(&data_type, 1)),
        );
    }
    let result = run_routine(session, routine, given, site).await?.to_array()?;
    match data_type {
        Some(data_type) => in_arrow_type(&result, &data_type),
        None => Ok(result),
    }
}
