//! Runs a query again at a fresh snapshot if its own snapshot has become too old.
//!
//! Data nodes keep dropped chunks, moved replicas and deleted rows for one minute. A query that needs them later cannot
//! be answered at its snapshot. As long as the client has not received any of its rows, nobody has seen that snapshot,
//! and the query may use a newer one: each statement of a READ COMMITTED transaction has its own snapshot anyway. The
//! query runs again only once; if its snapshot becomes too old again, it fails.

use std::{sync::Arc, time::Instant};

use arrow::datatypes::SchemaRef;
use datafusion::{
    common::ScalarValue, error::DataFusionError, execution::SendableRecordBatchStream,
};
use futures::future::BoxFuture;
use hypertide_distributed::{OwnRows, fresh_snapshot_may_do};
use hypertide_planner::retry_stream::{Repeated, retry_before_rows};
use hypertide_runtime::Error;
use hypertide_sql::parser::Statement;

use crate::{
    Session,
    session::{Frame, plan_query::plan_query},
};

/// A query that can run again.
#[derive(Debug)]
pub(crate) struct StaleSnapshotRetry {
    session: Session,
    own: Option<OwnRows>,
    deadline: Instant,
    statement: Arc<Statement>,
    values: Vec<ScalarValue>,
}

impl StaleSnapshotRetry {
    /// Prepares to repeat a query that runs in this frame. It must be a [`Statement::Query`].
    pub(crate) fn new(
        session: &Session,
        frame: &Frame,
        query: Arc<Statement>,
        values: Vec<ScalarValue>,
    ) -> Self {
        let (session, own) = (session.reader(), frame.snapshot.own.clone());
        Self { session, own, deadline: frame.deadline, statement: query, values }
    }

    /// Returns the rows of the query. If it fails because of its snapshot before the first row, it runs again.
    pub(crate) fn guard(self, rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let schema = rows.schema();
        let again = |error| -> BoxFuture<'static, Repeated> {
            Box::pin(async move {
                match fresh_snapshot_may_do(&error) {
                    true => self.read(error, &schema).await,
                    false => Err(error),
                }
            })
        };
        retry_before_rows(rows, again)
    }

    /// Runs the query at a fresh snapshot. If that fails or gives other columns, the error of the first run is
    /// returned.
    async fn read(mut self, error: DataFusionError, schema: &SchemaRef) -> Repeated {
        tracing::info!("running a query again at a fresh snapshot: {error}");
        match self.run().await {
            Ok(rows) if rows.schema() == *schema => Ok(rows),
            Ok(_) => Err(error),
            Err(other) => {
                tracing::debug!("query failed again at a fresh snapshot: {other}");
                Err(error)
            }
        }
    }

    async fn run(&mut self) -> Result<SendableRecordBatchStream, Error> {
        let frame = self.session.fresh_frame(self.own.clone(), self.deadline).await?;
        let Statement::Query(query) = &*self.statement else {
            unreachable!("only queries are repeated")
        };
        plan_query(&frame, query, &self.values).await?.execute(&frame.ctx).await
    }
}
