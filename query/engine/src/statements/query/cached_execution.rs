//! Runs queries from the statement cache.
//!
//! While the log is calm, a query starts at the local snapshot, beside its read barrier. Its rows count only if the barrier
//! confirms that snapshot; otherwise it starts again. That is safe, because these queries have no effects.

use std::{
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
};

use datafusion::{
    common::ScalarValue, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::StreamExt as _;
use hypertide_distributed::Snapshot;
use hypertide_planner::reusable_query::{ReusableQuery, ReusableScan, single_batch};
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
type CachedRows = Result<Option<SendableRecordBatchStream>, Error>;

/// Runs a query if the cache has it.
pub(super) async fn run(
    session: &mut Session,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> CachedRows {
    let Some(hit) = session.cached_statement(prepared) else { return Ok(None) };
    match &hit.entry.query {
        Some(ReusableQuery::Constant(row)) => Ok(Some(single_batch(row.clone()))),
        Some(ReusableQuery::Scan(scan)) => {
            let execution = CachedExecution {
                cached: &hit.entry,
                scan,
                values: hit.literals.as_deref().unwrap_or(values),
            };
            let (frame, rows) = Box::pin(execution.run(session)).await?;
            let query = Arc::clone(&prepared.statement);
            Ok(rows?.map(|rows| {
                StaleSnapshotRetry::new(session, &frame, query, values.to_vec()).guard(rows)
            }))
        }
        None => Ok(None),
    }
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
    let Some(ReusableQuery::Scan(scan)) = &entry.query else { return None };
    let parameters = match literals {
        Some(values) => {
            scan.lower_conditions(&lowering_environment(frame, &values)).map(|_| Vec::new())?
        }
        None => entry.parameters.clone(),
    };
    Some((parameters, Some(Arc::clone(&scan.columns))))
}

/// A cached scan with the values of its parameters.
struct CachedExecution<'a> {
    cached: &'a CachedStatement,
    scan: &'a ReusableScan,
    values: &'a [ScalarValue],
}

impl CachedExecution<'_> {
    /// Returns the context with the statement's snapshot, and the rows in it.
    async fn run(&self, session: &mut Session) -> Result<(Frame, CachedRows), Error> {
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
            Some(frame) => match self.start(&frame).await {
                // The planned query takes a barrier of its own.
                Ok(None) => return Ok((frame, Ok(None))),
                mut rows => (barrier_beside(session, &mut rows).await?, Some((frame, rows))),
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

    async fn start(&self, frame: &Frame) -> CachedRows {
        if !self.cached.is_valid_in(&frame.snapshot.image.catalog) {
            return Ok(None);
        }
        self.scan.execute(&lowering_environment(frame, self.values), &frame.ctx).await
    }
}

/// Takes the snapshot of a statement, and meanwhile lets a query work on its first rows.
async fn barrier_beside(session: &mut Session, rows: &mut CachedRows) -> Result<Snapshot, Error> {
    let mut barrier = pin!(session.snapshot());
    let Some(stream) = rows.as_mut().ok().and_then(Option::take) else { return barrier.await };
    let schema = stream.schema();
    let mut stream = stream.peekable();
    let first_rows = Pin::new(&mut stream).peek();
    let snapshot = tokio::select! {
        biased;
        _ = first_rows => barrier.await,
        snapshot = &mut barrier => snapshot,
    };
    *rows = Ok(Some(Box::pin(RecordBatchStreamAdapter::new(schema, stream))));
    snapshot
}
