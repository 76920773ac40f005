//! The interpreter of PL/pgSQL, which also runs bodies in SQL.
//!
//! This file has blocks and the choice of the next statement. A cancel request drops the interpreter like any other statement,
//! so it pauses regularly, and everything that it changes in the session is restored by guards.

mod assignment;
mod composite;
mod cursors;
mod expressions;
mod loops;
mod many_rows;
mod messages;
mod queries;
mod results;

mod value_memory;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use futures::future::BoxFuture;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::plpgsql::tree::{
        Block, Branches, ExceptionSection, ProgramStep, ScopeDepth, Sql, StepKind, Variable,
        VariableId,
    },
    pg_types::pg_type::PgType,
};

use self::results::ReturnedSet;
pub(super) use self::{
    many_rows::run_for_many,
    results::{check_columns, result_arrow_type, unknown_record},
    value_memory::ValueMemory,
};
use crate::{
    Session,
    session::{
        Frame,
        routines::{
            compiled_routine::{CompiledRoutine, RoutinePlans},
            lock,
            routine_scope::{CallSite, RoutineScope, RunningPlace},
            value::RoutineValue,
            variable_types::{REFCURSOR, VariableType, resolve_types},
        },
    },
};

/// Number of statements after which the interpreter lets other tasks run, and looks at the clock.
const STEPS_BETWEEN_PAUSES: u32 = 64;
const QUERY_CANCELED: &str = "57014";
const ASSERT_FAILURE: &str = "P0004";
const NULL_VALUE_NOT_ALLOWED: &str = "22004";
const DATATYPE_MISMATCH: &str = "42804";
const SYNTAX_ERROR: &str = "42601";

/// One running call.
struct Interpreter<'a> {
    session: &'a mut Session,
    routine: &'a CompiledRoutine,
    scope: Arc<RoutineScope>,
    plans: Arc<RoutinePlans>,
    /// The type of each variable.
    types: Arc<[VariableType]>,
    /// The value of each variable, with its size in bytes.
    values: Vec<(RoutineValue, usize)>,
    memory: ValueMemory,
    /// `ROW_COUNT`.
    row_count: u64,
    /// The error whose handler runs.
    handled: Option<Error>,
    returned: ReturnedSet,
    /// The cursors of running loops, which outlast transactions.
    loop_cursors: Vec<String>,
    /// True while the body runs, and so if a cancellation drops the call.
    is_running: bool,
}

/// The way in which a statement has ended.
enum Flow {
    Next,
    Exit(ScopeDepth),
    Continue(ScopeDepth),
    Return(Option<RoutineValue>),
}

/// Runs a routine, and returns its result. `given` has the values of its first variables, or `None` for outputs.
pub(super) fn run_routine<'a>(
    session: &'a mut Session,
    routine: &'a CompiledRoutine,
    given: Vec<Option<RoutineValue>>,
    site: CallSite,
) -> BoxFuture<'a, Result<RoutineValue, Error>> {
    Box::pin(async move {
        let entered = session.enter_routine(routine, site)?;
        let scope = Arc::clone(&entered.scope);
        let mut interpreter = Interpreter::new(&mut *entered.session, routine, scope);
        interpreter.find_types().await?;
        interpreter.is_running = true;
        let result = interpreter.run(given).await;
        interpreter.is_running = false;
        result.map_err(|error| interpreter.scope.locate(error))
    })
}

impl Drop for Interpreter<'_> {
    fn drop(&mut self) {
        if self.is_running {
            self.session.routines.interrupted_at.get_or_insert_with(|| self.scope.call_stack());
        }
        for name in &self.loop_cursors {
            self.session.cursors.close(name);
        }
    }
}

impl<'a> Interpreter<'a> {
    fn new(
        session: &'a mut Session,
        routine: &'a CompiledRoutine,
        scope: Arc<RoutineScope>,
    ) -> Self {
        Self {
            routine,
            scope,
            plans: routine.plans_for(session),
            types: Arc::default(),
            values: vec![(RoutineValue::UNASSIGNED, 0); routine.program.variables.len()],
            memory: ValueMemory::new(session),
            row_count: 0,
            handled: None,
            returned: ReturnedSet::default(),
            loop_cursors: Vec::new(),
            is_running: false,
            session,
        }
    }

    async fn find_types(&mut self) -> Result<(), Error> {
        self.types = match self.plans.types.get() {
            Some(types) => Arc::clone(types),
            None => {
                let types = Box::pin(resolve_types(&self.local_frame()?, self.routine)).await?;
                Arc::clone(self.plans.types.get_or_init(|| types.into()))
            }
        };
        Ok(())
    }

    async fn run(&mut self, given: Vec<Option<RoutineValue>>) -> Result<RoutineValue, Error> {
        for (id, value) in given.into_iter().enumerate() {
            let value = value.unwrap_or_else(|| self.null_of(self.type_of(id)));
            self.store(id, value)?;
        }
        self.set_found(false);
        let flow = self.run_block(&self.routine.program.body).await?;
        self.finish(flow).await
    }

    /// Returns a frame over the local catalog, for binding expressions that read no table.
    fn local_frame(&mut self) -> Result<Frame, Error> {
        let snapshot = self.session.near_snapshot();
        self.session.frame_of(snapshot)
    }

    fn declaration(&self, id: VariableId) -> &'a Variable {
        self.routine.program.variables.get(id).expect("ids are positions")
    }

    fn reach(&self, line: u64, name: &'static str) {
        *lock(&self.scope.place) = RunningPlace { line, name, sql: None };
    }

    async fn run_block(&mut self, block: &'a Block) -> Result<Flow, Error> {
        for id in &block.variables {
            let variable = self.declaration(*id);
            self.reach(variable.line, "during statement block local variable initialization");
            let value = match (&variable.default, &variable.cursor) {
                (Some(default), _) => self.evaluate(default).await?,
                (None, Some(_)) => RoutineValue::text(REFCURSOR, &variable.name),
                (None, None) => RoutineValue::UNASSIGNED,
            };
            self.assign_variable(*id, value).await?;
        }
        let flow = match &block.exceptions {
            Some(section) => Box::pin(self.run_guarded(&block.steps, section)).await?,
            None => self.run_steps(&block.steps).await?,
        };
        Ok(if matches!(flow, Flow::Exit(depth) if depth == block.depth) {
            Flow::Next
        } else {
            flow
        })
    }

    /// Runs statements in a subtransaction, and after an error its handler.
    async fn run_guarded(
        &mut self,
        steps: &'a [ProgramStep],
        section: &'a ExceptionSection,
    ) -> Result<Flow, Error> {
        let savepoints = self.session.begin_subtransaction().await?;
        let error = match self.run_steps(steps).await {
            Ok(flow) => {
                self.session.release_savepoints(savepoints);
                return Ok(flow);
            }
            Err(error) => self.scope.locate(error),
        };
        let handler = section
            .handlers
            .iter()
            .find(|(states, _)| states.iter().any(|state| catches(state.as_deref(), &error)));
        let Some((_, steps)) = handler.filter(|_| Instant::now() < self.scope.deadline) else {
            return Err(error);
        };
        self.session.roll_back_subtransaction(savepoints).await?;
        self.plans = self.routine.plans_for(self.session);
        self.store(section.state, RoutineValue::text(PgType::TEXT, error.state.0))?;
        self.store(section.message, RoutineValue::text(PgType::TEXT, &error.message))?;
        let outer = self.handled.replace(error);
        let flow = self.run_steps(steps).await;
        self.handled = outer;
        flow
    }

    fn run_steps<'s>(&'s mut self, steps: &'a [ProgramStep]) -> BoxFuture<'s, Result<Flow, Error>> {
        Box::pin(async move {
            // The list of an endless loop may be empty.
            self.count_step().await?;
            for step in steps {
                self.reach(step.line, step.name);
                self.count_step().await?;
                match self.run_step(step).await? {
                    Flow::Next => {}
                    jump => return Ok(jump),
                }
            }
            Ok(Flow::Next)
        })
    }

    async fn count_step(&mut self) -> Result<(), Error> {
        let steps = self.session.routines.shared.steps.fetch_add(1, Ordering::Relaxed);
        // Each statement may take long if the values are large.
        if steps.is_multiple_of(STEPS_BETWEEN_PAUSES) || self.memory.is_large() {
            if Instant::now() >= self.scope.deadline {
                return Err(Error::of(
                    QUERY_CANCELED,
                    "canceling statement due to statement timeout",
                ));
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Runs a statement. The larger futures are boxed, since each pass of a loop allocates this one.
    async fn run_step(&mut self, step: &'a ProgramStep) -> Result<Flow, Error> {
        match &step.kind {
            StepKind::Block(block) => return self.run_block(block).await,
            StepKind::Choose(branches) => return self.run_branch(branches).await,
            StepKind::Loop(depth, kind, steps) => {
                return Box::pin(
                    self.run_loop(kind, loops::LoopBody { head: step, depth: *depth, steps }),
                )
                .await;
            }
            StepKind::Exit(depth, condition) => {
                return self.jump_if(condition.as_ref(), Flow::Exit(*depth)).await;
            }
            StepKind::Continue(depth, condition) => {
                return self.jump_if(condition.as_ref(), Flow::Continue(*depth)).await;
            }
            StepKind::Return(None) => return Ok(Flow::Return(None)),
            StepKind::Return(Some(value)) => {
                return Ok(Flow::Return(Some(self.evaluate(value).await?)));
            }
            StepKind::ReturnRows(query) => return Box::pin(self.return_rows(query)).await,
            StepKind::ReturnNext(value) => Box::pin(self.return_next(value.as_ref())).await,
            StepKind::ReturnQuery(source) => Box::pin(self.return_query(source)).await,
            StepKind::Assign(target, None, value) => {
                let value = self.evaluate(value).await?;
                self.assign(target, value).await
            }
            StepKind::Assign(target, Some(subscript), value) => {
                Box::pin(self.assign_element(target, subscript, value)).await
            }
            StepKind::Raise(raise) => Box::pin(self.raise(raise)).await,
            StepKind::RaiseAgain => Err(self.handled_error("RAISE without parameters")?.clone()),
            StepKind::Assert(condition, message) => {
                Box::pin(self.assert(condition, message.as_ref())).await
            }
            StepKind::Diagnostics(items) => Box::pin(self.get_diagnostics(items)).await,
            StepKind::Perform(sql) => Box::pin(self.perform(sql)).await,
            StepKind::Run(source, into) => {
                Box::pin(self.run_statement(source, into.as_ref())).await
            }
            StepKind::Call(sql, arguments) => Box::pin(self.call(sql, arguments)).await,
            StepKind::Open(opening) => Box::pin(self.open_cursor(opening, false)).await.map(drop),
            StepKind::Fetch(cursor, direction, count, targets) => {
                Box::pin(self.fetch(*cursor, *direction, count.as_ref(), targets)).await
            }
            StepKind::Close(cursor) => self.close_cursor(*cursor),
            StepKind::EndTransaction { commits, chains } => {
                let ended =
                    Box::pin(self.session.end_nested_transaction(&self.scope, *commits, *chains))
                        .await;
                self.plans = self.routine.plans_for(self.session);
                ended
            }
        }?;
        Ok(Flow::Next)
    }

    async fn run_branch(&mut self, choice: &'a Branches) -> Result<Flow, Error> {
        if let Some((variable, value)) = &choice.subject {
            let value = self.evaluate(value).await?;
            self.store(*variable, value)?;
        }
        for (condition, steps) in &choice.branches {
            if self.is_true(condition).await? {
                return self.run_steps(steps).await;
            }
        }
        match &choice.otherwise {
            Some(steps) => self.run_steps(steps).await,
            None => Err(Error::of("20000", "case not found")
                .with_hint("CASE statement is missing ELSE part.")),
        }
    }

    async fn jump_if(&mut self, condition: Option<&Sql>, jump: Flow) -> Result<Flow, Error> {
        match condition {
            Some(condition) if !self.is_true(condition).await? => Ok(Flow::Next),
            _ => Ok(jump),
        }
    }
}

/// Returns true if a handler for an SQLSTATE, for its class, or for OTHERS takes an error.
fn catches(state: Option<&str>, error: &Error) -> bool {
    match state {
        Some(state) => error.state.0.starts_with(state.strip_suffix("000").unwrap_or(state)),
        None => ![QUERY_CANCELED, ASSERT_FAILURE].contains(&error.state.0),
    }
}
