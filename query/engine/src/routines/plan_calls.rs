//! Calls of routines from plans: the function that a plan has for them, and the session that answers it.
//!
//! A query whose routines may write runs to its end, once, before its first row leaves the statement.

use std::{
    pin::pin,
    sync::{Arc, Mutex, Weak, atomic::Ordering},
};

use arrow::{
    array::{ArrayRef, AsArray as _, RecordBatch, StringArray, new_empty_array},
    compute::{cast, concat},
    datatypes::{DataType, Fields, SchemaRef},
};
use datafusion::{
    common::ScalarValue, error::DataFusionError, execution::SendableRecordBatchStream,
    logical_expr::ScalarUDF, physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::StreamExt as _;
use hypertide_planner::{
    catalog_function::{
        CallEffects, CatalogFunction,
        lock_calls::{calls_locks, misplaced_call},
        state_use::StateUse,
    },
    query_plan::QueryPlan,
    row_program::StartedProgram,
};
use hypertide_runtime::Error;
use hypertide_sql::binder::{RowsTable, tree::BoundQuery};
use hypertide_write::kept_rows::KeptRows;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::{
    effects::{effects_of, name_reach::use_of_body},
    entry_points::{call_for_row, compile},
    interpreter::{ValueMemory, result_arrow_type, run_for_many, unknown_record},
};
use crate::{
    Session,
    session::{
        Frame,
        change_setting::call_set_config,
        frame::CatalogUse,
        plan_query::plan_bound,
        routine_code::RoutineCode,
        routines::{
            lock,
            plan_link::{BoundRoutine, CallBatch, CallServer},
            routine_scope::CallSite,
            row_demand::RowDemand,
            value::size_of_values,
        },
        sequences::wait_for,
        statement_cache::function_slots::SlotSource,
    },
    statements::transaction::AtomicStatement,
};

/// Threads that may wait for a call within another call. The first call of each plan needs no permit, so that the recursion of
/// some sessions does not affect the others.
static NESTED_WAITS: Semaphore = Semaphore::const_new(512);
/// Calls that wait for their session. Each partition of a plan has at most one.
const WAITING_CALLS_MAX: usize = 16;
/// Numbers of rows for which a function may run once.
const JOINT_ROWS_MIN: usize = 4;
const JOINT_ROWS_MAX: usize = 1024;

/// The arguments and the error of a failed call. Each pass of the optimizer tries such a call again, and so would those of all
/// queries within it.
#[derive(Default)]
struct LastFailure(Mutex<Option<(Vec<ArrayRef>, Error)>>);

impl LastFailure {
    fn or_call(
        &self,
        arguments: &[ArrayRef],
        call: impl FnOnce() -> Result<ArrayRef, Error>,
    ) -> Result<ArrayRef, Error> {
        let known = lock(&self.0).clone();
        match known {
            Some((failed, error)) if failed.as_slice() == arguments => Err(error),
            _ => call()
                .inspect_err(|error| *lock(&self.0) = Some((arguments.to_vec(), error.clone()))),
        }
    }
}

impl Frame {
    /// Returns the function by which the plans of this statement call a routine. Its arguments are the inputs, and a set is a list.
    pub(crate) fn routine_udf(&self, code: Arc<RoutineCode>) -> Arc<ScalarUDF> {
        // GROUP BY recognises equal calls by the identity of their functions.
        let is_same =
            |bound: &&BoundRoutine| bound.code == code && bound.role == self.rights.name();
        let known = match &self.slots {
            Some(slots) => slots.slot_of(&code),
            None => {
                lock(&self.link.bound).iter().filter(is_same).find_map(|bound| bound.udf.upgrade())
            }
        };
        if let Some(known) = known {
            return known;
        }
        let catalog = &self.snapshot.image.catalog;
        // A call reports the errors of the body, which may be a lack of memory.
        let effects = compile(&self.link.routines.shared, &self.engine, &code)
            .inspect_err(|_| self.note_catalog_use(CatalogUse::Content))
            .map_or(CallEffects::None, |routine| effects_of(&routine, catalog));
        let udf = self.link_routine(
            &code,
            effects,
            Some(use_of_body(catalog, &code.body, code.is_volatile)),
        );
        self.slot_or_function(SlotSource::Routine(code, effects), udf)
    }

    /// Creates the function of a routine, and notes that the statement calls it. One for a slot needs no `state`, which the slot has.
    pub(crate) fn link_routine(
        &self,
        code: &Arc<RoutineCode>,
        effects: CallEffects,
        state: Option<StateUse>,
    ) -> Arc<ScalarUDF> {
        let routines = &self.link.routines;
        // The optimizer computes calls with constant arguments even in branches that no row takes, so a recursion would not end.
        let is_foldable = !code.is_volatile
            && effects == CallEffects::None
            && !routines.scope.as_ref().is_some_and(|scope| scope.is_within(code));
        let result = result_arrow_type(code, &|declared| self.user_types().base_type(declared));
        let mut declared = result.clone().unwrap_or(DataType::Struct(Fields::empty()));
        if result.is_none() && code.returns_set {
            declared = DataType::new_list(declared, true);
        }
        let frame = self.clone();
        let failure = LastFailure::default();
        let called = Arc::clone(code);
        let apply = move |arguments: &[ArrayRef], rows: usize| match &result {
            None => Err(DataFusionError::from(unknown_record())),
            Some(result) if rows == 0 => Ok(new_empty_array(result)),
            Some(_) if is_foldable && rows == 1 => Ok(failure
                .or_call(arguments, || frame.call_from_plan(Some(&called), arguments, rows))?),
            Some(_) => Ok(frame.call_from_plan(Some(&called), arguments, rows)?),
        };
        let udf = Arc::new(CatalogFunction::routine_udf(
            &code.name,
            declared,
            Arc::new(apply),
            is_foldable,
            effects,
            state.clone(),
        ));
        lock(&self.link.bound).push(BoundRoutine {
            code: Arc::clone(code),
            role: self.rights.name().to_owned(),
            // The binder must not find a function without its state.
            udf: state.map_or_else(Weak::new, |_| Arc::downgrade(&udf)),
            effects,
        });
        udf
    }

    /// Returns the function by which the plans of this statement call `set_config` or `pg_notify`.
    pub(crate) fn session_changing_udf(&self, name: &str) -> ScalarUDF {
        self.link.changes_session.store(true, Ordering::Relaxed);
        let frame = self.clone();
        let apply = move |arguments: &[ArrayRef], rows: usize| {
            frame.call_from_plan(None, arguments, rows).map_err(DataFusionError::from)
        };
        CatalogFunction::routine_udf(
            name,
            DataType::Utf8,
            Arc::new(apply),
            false,
            CallEffects::Possible,
            None,
        )
    }

    /// Blocks the plan's thread until a session has called a routine, or else a built-in function, for each row.
    fn call_from_plan(
        &self,
        code: Option<&Arc<RoutineCode>>,
        arguments: &[ArrayRef],
        rows: usize,
    ) -> Result<ArrayRef, Error> {
        let permit = self.link.routines.scope.as_ref().map(|_| NESTED_WAITS.try_acquire());
        let _permit = permit.transpose().map_err(|_| {
            Error::of("54001", "too many queries of this node call functions within functions")
        })?;
        let written = lock(&self.link.written_rows).clone();
        let written = written.filter(|_| code.is_some_and(|code| code.is_volatile));
        let site = CallSite {
            role: Some(self.calling_role()),
            snapshot: Some(written.unwrap_or_else(|| self.snapshot.clone())),
            deadline: Some(self.deadline),
            ..CallSite::default()
        };
        let batch = CallBatch { code: code.cloned(), site, arguments: arguments.to_vec(), rows };
        let server =
            lock(&self.link.server).clone().filter(|server| server.task != tokio::task::try_id());
        let Some(server) = server else { return wait_for(self.call_detached(batch)) };
        wait_for(async {
            let (reply, answer) = oneshot::channel();
            server.requests.send((batch, reply)).await.map_err(|_| abandoned())?;
            answer.await.map_err(|_| abandoned())?
        })
    }

    async fn call_detached(&self, batch: CallBatch) -> Result<ArrayRef, Error> {
        let mut session = self.detached_session();
        let interruption = session.interruption();
        let calls =
            self.engine.sessions.run(async move { call_for_rows(&mut session, &batch).await });
        tokio::select! {
            biased;
            error = interruption => Err(error),
            () = self.link.abandoned.cancelled() => Err(abandoned()),
            () = self.link.routines.shared.closed.cancelled() => Err(abandoned()),
            results = calls => results.map_err(DataFusionError::IoError)?,
        }
    }
}

impl Session {
    /// Waits for work with the plans of a frame, and meanwhile runs the routines that these call, all in one transaction.
    pub(crate) async fn serve_calls<T>(
        &mut self,
        frame: &Frame,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let statement = self.begin_calling_statement();
        let result = self.answer_calls(frame, work).await;
        statement.end(self, result).await
    }

    /// Opens a block unless one is open. Its `now()` is that of the statement's plans.
    pub(crate) fn begin_calling_statement(&mut self) -> AtomicStatement {
        let began = self.transaction_start();
        let statement = AtomicStatement::begin(self, true);
        self.block.set_began(began);
        statement
    }

    async fn answer_calls<T>(
        &mut self,
        frame: &Frame,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (requests, mut received) = mpsc::channel(WAITING_CALLS_MAX);
        // After an error or a cancellation the server stays, and its closed channel refuses all further calls.
        *lock(&frame.link.server) = Some(CallServer { requests, task: tokio::task::try_id() });
        let mut work = pin!(work);
        let writes = count_writes(frame);
        loop {
            let (batch, reply) = tokio::select! {
                biased;
                done = &mut work => return done.inspect(|_| *lock(&frame.link.server) = None),
                Some(request) = received.recv() => request,
            };
            let results = Box::pin(call_for_rows(self, &batch)).await;
            frame.follow_settings(self);
            let Some(code) = &batch.code else {
                drop(reply.send(Ok(results?)));
                continue;
            };
            match results {
                // The plan might ignore the error, although the call has left a part of its writes.
                Err(error) if code.is_volatile => return Err(error),
                Ok(_)
                    if frame.link.has_surplus_calls.load(Ordering::Relaxed)
                        && count_writes(frame) != writes =>
                {
                    return Err(misplaced_call(format_args!(
                        "function {}, which changes something,",
                        code.name
                    )));
                }
                results => drop(reply.send(results)),
            }
        }
    }
}

/// Starts a query that may call routines.
pub(crate) async fn start_query(
    session: &mut Session,
    frame: &Frame,
    plan: &Arc<QueryPlan>,
) -> Result<SendableRecordBatchStream, Error> {
    if !frame.link.has_calls() {
        return plan.execute(&frame.ctx).await;
    }
    if frame.link.needs_session() {
        let demand = session.current.demand;
        let plan = match demand {
            RowDemand::First(count) => plan.for_first_rows(&frame.ctx, count).await?,
            RowDemand::All | RowDemand::AtLeast(_) => Arc::clone(plan),
        };
        let (columns, rows) = Box::pin(run_to_end(session, frame, &plan, Some(demand))).await?;
        return Ok(rows.result_stream(&columns));
    }
    let abandon = frame.link.abandoned.clone().drop_guard();
    let rows = plan.execute(&frame.ctx).await?;
    let columns = rows.schema();
    let guarded = rows.inspect(move |_| {
        let _as_long_as_the_rows = &abandon;
    });
    Ok(Box::pin(RecordBatchStreamAdapter::new(columns, guarded)))
}

/// Runs a query whose routines need the session, and returns its columns and rows. `demand` is `None` for a query of a change, which
/// computes all its rows whatever the reader takes.
pub(crate) async fn run_to_end(
    session: &mut Session,
    frame: &Frame,
    plan: &Arc<QueryPlan>,
    demand: Option<RowDemand>,
) -> Result<(SchemaRef, KeptRows), Error> {
    let writes = count_writes(frame);
    let reader_of_writes = || demand.filter(|_| count_writes(frame) != writes);
    let work = async {
        let mut rows = plan.execute_in_order(&frame.ctx).await?;
        let kept = KeptRows::collect(frame.engine.row_limit(), &mut rows).await?;
        if let Some(demand) = reader_of_writes() {
            demand.check_writes(kept.count(), plan.calls_for_later_rows())?;
        }
        if plan.is_on_demand && demand.is_some_and(|demand| demand.leaves_some_of(kept.count())) {
            frame.warn_of_unread_calls();
        }
        Ok((rows.schema(), kept))
    };
    let result = session.serve_calls(frame, work).await;
    session.routines.has_written_ahead =
        reader_of_writes().is_some() && plan.calls_for_later_rows();
    result
}

/// Like [`run_to_end`], for a program whose reader needs all its calls.
pub(crate) async fn finish_with_calls(
    session: &mut Session,
    frame: &Frame,
    program: StartedProgram<'_>,
    values: &[ScalarValue],
) -> Result<RecordBatch, Error> {
    let rows = session.serve_calls(frame, Box::pin(frame.finish_program(program, values))).await;
    session.routines.has_written_ahead = false;
    rows
}

/// Returns true if the reader of the running query needs all calls of a program, and else gives the program up. The loop of a routine may end early.
pub(crate) fn needs_all_calls(session: &Session, program: &StartedProgram<'_>) -> bool {
    let needs_all = match session.current.demand {
        RowDemand::First(0) | RowDemand::AtLeast(0) => false,
        RowDemand::All if session.routines.scope.is_none() => true,
        _ => !program.calls_for_later_rows(),
    };
    if !needs_all {
        program.give_up();
    }
    needs_all
}

fn count_writes(frame: &Frame) -> usize {
    frame.link.routines.shared.writes.load(Ordering::Relaxed)
}

/// Runs a query now if its routines need the session, and lets it read the kept result from then on.
pub(crate) async fn compute_ahead(
    session: &mut Session,
    frame: &Frame,
    query: &mut BoundQuery,
    values: &[ScalarValue],
) -> Result<(), Error> {
    if !frame.link.needs_session() || !calls_locks(&query.relation) {
        return Ok(());
    }
    let plan = plan_bound(frame, query.clone(), values).await?;
    let (columns, rows) = Box::pin(run_to_end(session, frame, &plan, None)).await?;
    rows.fill_table(&RowsTable::in_place_of(query, &columns))
}

async fn call_for_rows(session: &mut Session, batch: &CallBatch) -> Result<ArrayRef, Error> {
    let Some(code) = &batch.code else {
        return match batch.arguments.as_slice() {
            [channels, payloads] => notify_for_rows(session, channels, payloads),
            arguments => set_for_rows(session, arguments),
        };
    };
    let routine = compile(&session.routines.shared, &session.engine, code)?;
    let mut memory = ValueMemory::new(session);
    let mut results = Vec::new();
    for start in (0..batch.rows).step_by(JOINT_ROWS_MAX) {
        let count = JOINT_ROWS_MAX.min(batch.rows - start);
        if count >= JOINT_ROWS_MIN {
            let arguments: Vec<_> =
                batch.arguments.iter().map(|all| all.slice(start, count)).collect();
            let joint = run_for_many(session, &routine, &arguments, count, batch.site.clone());
            if let Some(result) = Box::pin(joint).await {
                memory.replace(0, size_of_values(&result))?;
                results.push(result);
                continue;
            }
        }
        for row in start..start + count {
            let result =
                call_for_row(session, &routine, &batch.arguments, row, batch.site.clone()).await?;
            memory.replace(0, size_of_values(&result))?;
            results.push(result);
        }
    }
    Ok(concat(&results.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

fn notify_for_rows(
    session: &mut Session,
    channels: &ArrayRef,
    payloads: &ArrayRef,
) -> Result<ArrayRef, Error> {
    let channels = cast(channels, &DataType::Utf8)?;
    for (channel, payload) in
        channels.as_string::<i32>().iter().zip(cast(payloads, &DataType::Utf8)?.as_string::<i32>())
    {
        session.notify(channel.unwrap_or_default(), payload.unwrap_or_default())?;
    }
    Ok(Arc::new(StringArray::from(vec![""; channels.len()])))
}

fn set_for_rows(session: &mut Session, arguments: &[ArrayRef]) -> Result<ArrayRef, Error> {
    if session.routines.is_detached {
        return Err(Error::unsupported("set_config in this place"));
    }
    let [names, values, are_local] = arguments else {
        unreachable!("the binder has resolved the call")
    };
    let names = cast(names, &DataType::Utf8)?;
    let values = cast(values, &DataType::Utf8)?;
    let are_local = cast(are_local, &DataType::Boolean)?;
    let calls =
        names.as_string::<i32>().iter().zip(values.as_string::<i32>()).zip(are_local.as_boolean());
    let mut results = Vec::new();
    for ((name, value), is_local) in calls {
        results.push(call_set_config(session, name, value, is_local)?);
    }
    Ok(Arc::new(StringArray::from(results)))
}

fn abandoned() -> Error {
    Error::of("57014", "canceling a function whose statement has ended")
}
