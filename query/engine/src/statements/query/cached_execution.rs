//! Runs queries from the statement cache.
//!
//! While the log is calm, a query without calls starts at the local snapshot, beside its read barrier. Its rows count only if the barrier
//! confirms that snapshot; otherwise it starts again. That is safe, because these queries have no effects.

use std::{
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    task::Poll,
};

use arrow::array::RecordBatch;
use datafusion::{
    common::ScalarValue, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{FutureExt as _, StreamExt as _, future::try_join};
use hypertide_distributed::Snapshot;
use hypertide_planner::{
    reusable_query::{ReusableQuery, in_batches, single_batch},
    row_program::RowProgram,
};
use hypertide_runtime::Error;
use hypertide_write::kept_rows::KeptRows;

use crate::{
    Prepared, Session,
    routines::plan_calls::{finish_with_calls, needs_all_calls},
    session::{Frame, plan_query::lowering_environment, statement_cache::CachedStatement},
    statements::stale_snapshot_retry::StaleSnapshotRetry,
};

/// The rows of a query; `None` if it must be planned.
type CachedRows = Result<Option<StartedRows>, Error>;

enum StartedRows {
    /// The result of a program.
    Whole(RecordBatch),
    Scanned(SendableRecordBatchStream),
}

/// Runs a query if the cache has it.
pub(super) async fn run(
    session: &mut Session,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Result<Option<SendableRecordBatchStream>, Error> {
    let Some(hit) = session.cached_statement(prepared) else { return Ok(None) };
    let Some(query) = hit.entry.query() else { return Ok(None) };
    let values_in_use = &*hit.values(values);
    if hit.entry.has_slots() {
        return Box::pin(run_calling(session, &hit.entry, values_in_use)).await;
    }
    // In REPEATABLE READ, any query fixes the snapshot.
    if let Some(program) = &query.program
        && !hit.entry.uses_catalog
        && !session.repeats_reads()
    {
        let execution = session.execution(values_in_use);
        let Some(started) = program.start(&execution, None).await else { return Ok(None) };
        return Ok(Some(single_batch(started.finish(&execution).await?)));
    }
    let execution = CachedExecution { cached: &hit.entry, query, values: values_in_use };
    let (frame, rows) = Box::pin(execution.run(session)).await?;
    let query = Arc::clone(&prepared.statement);
    Ok(rows?.map(|rows| match rows {
        StartedRows::Whole(rows) => single_batch(rows),
        StartedRows::Scanned(rows) if session.repeats_reads() => rows,
        StartedRows::Scanned(rows) => {
            StaleSnapshotRetry::new(session, &frame, query, values.to_vec()).guard(rows)
        }
    }))
}

/// Runs a query with functions or tables of its session. If it is a transaction of its own and loses a conflict at its commit, it runs again.
async fn run_calling(
    session: &mut Session,
    entry: &CachedStatement,
    values: &[ScalarValue],
) -> Result<Option<SendableRecordBatchStream>, Error> {
    let program = entry.query().and_then(|query| query.program.as_ref());
    if program.is_none_or(RowProgram::skip_run) {
        return Ok(None);
    }
    let mut attempts = 0;
    let rows = loop {
        let mut frame = session.frame().await?;
        if !entry.is_valid_at(&frame.snapshot) || !entry.link(&mut frame).await {
            return Ok(None);
        }
        let _abandon_calls = frame.link.abandoned.drop_guard_ref();
        let started = frame.start_program(program, values).await;
        let Some(started) = started.filter(|own| needs_all_calls(session, own)) else {
            return Ok(None);
        };
        if !frame.link.needs_session() {
            break keep_rows(&frame, frame.finish_program(started, values).await).await?;
        }
        let statement = session.begin_calling_statement();
        let rows =
            keep_rows(&frame, finish_with_calls(session, &frame, started, values).await).await;
        if rows.is_err() {
            break statement.end(session, rows).await?;
        }
        if let Some(rows) = statement.end_attempt(session, rows, &mut attempts).await? {
            break rows;
        }
    };
    Ok(Some(rows))
}

/// Charges rows to the memory of all queries while the client reads them.
async fn keep_rows(
    frame: &Frame,
    rows: Result<RecordBatch, Error>,
) -> Result<SendableRecordBatchStream, Error> {
    let mut rows = in_batches(rows?);
    Ok(KeptRows::collect(frame.engine.row_limit(), &mut rows).await?.result_stream(&rows.schema()))
}

/// A cached query with the values of its parameters.
struct CachedExecution<'a> {
    cached: &'a CachedStatement,
    query: &'a ReusableQuery,
    values: &'a [ScalarValue],
}

impl CachedExecution<'_> {
    /// Returns the context with the statement's snapshot, and the rows in it.
    async fn run(&self, session: &mut Session) -> Result<(Frame, CachedRows), Error> {
        // An early start would fix the snapshot of the transaction before its barrier.
        if session.repeats_reads() {
            return self.run_after_barrier(session).await;
        }
        let local = session.local_snapshot();
        let applied = local.image.applied;
        let has_own_rows =
            session.block.writer().is_none_or(|writer| writer.is_readable_in(&local.image));
        if !has_own_rows && self.query.program.is_some() {
            return Box::pin(self.run_beside_buffer(session)).await;
        }
        if session.routines.scope.is_some() && session.has_shared_barrier() {
            return self.run_after_barrier(session).await;
        }
        // Beside writers, many barriers find nothing new by chance, and each wrong guess runs the query twice.
        let was_calm = session.engine.outdated_barriers.load(Ordering::Relaxed) == 0;
        let early = match has_own_rows && was_calm {
            true => session.frame_of(local).ok(),
            false => None,
        };
        let (snapshot, early) = match early {
            Some(frame) => match self.start_beside_barrier(session, &frame).await? {
                // The planned query takes a barrier of its own.
                None => return Ok((frame, Ok(None))),
                Some((snapshot, rows)) => (snapshot, Some((frame, rows))),
            },
            None => (session.snapshot().await?, None),
        };
        let is_calm = snapshot.image.applied == applied;
        let outdated = &session.engine.outdated_barriers;
        let earlier = outdated.load(Ordering::Relaxed) << 1;
        outdated.store(earlier | u8::from(!is_calm), Ordering::Relaxed);
        if let Some(confirmed) = early.filter(|_| is_calm) {
            return Ok(confirmed);
        }
        let frame = session.frame_of(snapshot)?;
        let rows = self.start(&frame).await;
        Ok((frame, rows))
    }

    async fn run_after_barrier(&self, session: &mut Session) -> Result<(Frame, CachedRows), Error> {
        let frame = session.frame().await?;
        let rows = self.start(&frame).await;
        Ok((frame, rows))
    }

    /// Like [`Self::run`], but sends the buffered rows of the transaction only if the program cannot do without.
    async fn run_beside_buffer(&self, session: &mut Session) -> Result<(Frame, CachedRows), Error> {
        let mut snapshot = session.snapshot_for_lookups().await?;
        if snapshot.buffered.is_some() {
            let frame = session.frame_of(snapshot)?;
            match self.start(&frame).await {
                Ok(None) => {}
                rows => return Ok((frame, rows)),
            }
            snapshot = session.snapshot_with_own_rows(Arc::clone(&frame.snapshot.image)).await?;
        }
        let frame = session.frame_of(snapshot)?;
        let rows = self.start(&frame).await;
        Ok((frame, rows))
    }

    /// Returns the statement's snapshot, and the rows in the frame; `None` if it is clear at once that they need a plan.
    async fn start_beside_barrier(
        &self,
        session: &mut Session,
        frame: &Frame,
    ) -> Result<Option<(Snapshot, CachedRows)>, Error> {
        let mut starting = pin!(self.start(frame));
        Ok(match futures::poll!(&mut starting) {
            Poll::Ready(Ok(None)) => None,
            Poll::Ready(mut rows) => Some((barrier_beside(session, &mut rows).await?, rows)),
            Poll::Pending => Some(try_join(session.snapshot(), starting.map(Ok)).await?),
        })
    }

    async fn start(&self, frame: &Frame) -> CachedRows {
        if !self.cached.is_valid_at(&frame.snapshot) {
            return Ok(None);
        }
        if let Some(started) = frame.start_program(self.query.program.as_ref(), self.values).await {
            return Ok(Some(StartedRows::Whole(frame.finish_program(started, self.values).await?)));
        }
        let scan = self.query.scan.as_ref().filter(|_| frame.snapshot.buffered.is_none());
        let Some(scan) = scan else { return Ok(None) };
        let rows = scan.execute(&lowering_environment(frame, self.values), &frame.ctx).await?;
        Ok(rows.map(StartedRows::Scanned))
    }
}

/// Takes the snapshot of a statement, and meanwhile lets a query work on its first rows.
async fn barrier_beside(session: &mut Session, rows: &mut CachedRows) -> Result<Snapshot, Error> {
    let mut barrier = pin!(session.snapshot());
    let is_scan = |rows: &mut StartedRows| matches!(rows, StartedRows::Scanned(_));
    let scanned = rows.as_mut().ok().and_then(|rows| rows.take_if(is_scan));
    let Some(StartedRows::Scanned(stream)) = scanned else { return barrier.await };
    let schema = stream.schema();
    let mut stream = stream.peekable();
    let first_rows = Pin::new(&mut stream).peek();
    let snapshot = tokio::select! {
        biased;
        _ = first_rows => barrier.await,
        snapshot = &mut barrier => snapshot,
    };
    *rows = Ok(Some(StartedRows::Scanned(Box::pin(RecordBatchStreamAdapter::new(schema, stream)))));
    snapshot
}
