//! Runs queries from the statement cache.
//!
//! While the log is calm, a query starts at the local snapshot, beside its read barrier. Its rows count only if the barrier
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
use hypertide_planner::reusable_query::{ReusableQuery, single_batch};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::pg_type::PgType;
use sqlparser::ast::Statement as Ast;

use crate::{
    Prepared, Session,
    session::{
        Frame,
        plan_query::lowering_environment,
        statement_cache::{CachedStatement, StatementHit},
    },
    statements::{describe::Description, stale_snapshot_retry::StaleSnapshotRetry},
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
    let Some(query) = &hit.entry.query else { return Ok(None) };
    let values_in_use = hit.literals.as_deref().unwrap_or(values);
    // In REPEATABLE READ, any query fixes the snapshot.
    if let Some(program) = &query.program
        && !hit.entry.uses_catalog()
        && !session.repeats_reads()
    {
        return Ok(program.run(&session.execution(values_in_use), None).await.map(single_batch));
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

/// Describes a query if the cache has it. `frame` has the local catalog.
pub(crate) fn describe_cached(
    session: &Session,
    frame: &Frame,
    sql: &str,
    ast: &Ast,
    hints: &[Option<PgType>],
) -> Option<Description> {
    let StatementHit { entry, literals } = session.cached_text(sql, ast, hints.to_vec())?;
    let ReusableQuery { program, scan } =
        entry.query.as_ref().filter(|_| entry.is_valid_at(&frame.snapshot))?;
    let parameters = match literals {
        Some(values) => scan
            .as_ref()?
            .lower_conditions(&lowering_environment(frame, &values))
            .map(|_| Vec::new())?,
        None => entry.parameters.clone(),
    };
    let columns =
        scan.as_ref().map(|own| &own.columns).or(program.as_ref().map(|own| &own.columns));
    Some((parameters, columns.cloned()))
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
            let frame = session.frame().await?;
            let rows = self.start(&frame).await;
            return Ok((frame, rows));
        }
        let local = session.local_snapshot();
        let applied = local.image.applied;
        let has_own_rows =
            session.block.writer().is_none_or(|writer| writer.is_readable_in(&local.image));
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
        if let Some(program) = &self.query.program
            && let Some(rows) = program.run(&frame.execution(self.values), Some(&frame.ctx)).await
        {
            return Ok(Some(StartedRows::Whole(rows)));
        }
        let Some(scan) = &self.query.scan else { return Ok(None) };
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
