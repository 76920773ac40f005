//! Runs statements for Flight SQL: plans them for their schema, executes them for their rows or row count.

use std::{future::Future, sync::Arc, task::Poll, time::Instant};

use arrow::{
    array::RecordBatch,
    datatypes::{Schema, SchemaRef},
};
use arrow_flight::{FlightData, error::FlightError, flight_service_server::FlightService as Rpc};
use bytes::Bytes;
use datafusion::{
    common::ScalarValue, error::DataFusionError, execution::SendableRecordBatchStream,
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use hypertide_engine::{Engine, Prepared, Reply, Session};
use hypertide_meta::Image;
use hypertide_runtime::{
    Error, SqlState, TransactionStatus, batch_splitter::encode_batches, metrics,
};
use hypertide_sql::parser::{Statement, StatementEffect, set::SettingScope};
use hypertide_write::commit_guard::CommitGuard;
use tokio::{task::AbortHandle, time::timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;

use super::{
    finished_results::{KeptMessages, result_unavailable},
    login::{Login, interrupted},
    parameters::ParameterReader,
    prepared::Handle,
    sent_columns::SentColumns,
    service::FlightService,
    sessions::{CallSession, NO_SESSION, SESSION_HEADER, Sessions},
    status::status,
};

/// Header with the write id, by which a repeated write is recognised and applied only once.
const WRITE_ID_HEADER: &str = "x-write-id";

/// Header with the identifier of an exported snapshot to read.
const SNAPSHOT_HEADER: &str = "x-snapshot";

/// Header with the setting `row_security`, for the tools. Unlike a session option, it does no harm to older servers.
const ROW_SECURITY_HEADER: &str = "x-row-security";

/// Size to which results are split: half of what gRPC clients accept by default.
const MESSAGE_BYTES: usize = 2 << 20;

/// Response stream of DoGet.
pub(super) type RowStream = <FlightService as Rpc>::DoGetStream;

/// Returns the session of a call and applies the settings from its headers. The id of the transaction is empty if the
/// call belongs to none.
pub(super) async fn session(
    sessions: &Sessions,
    headers: &MetadataMap,
    transaction: &[u8],
) -> Result<CallSession, Error> {
    let successor = sessions.succeeding_transaction(headers, transaction)?;
    let transaction = successor.as_ref().map_or(transaction, |id| id.as_bytes());
    let mut session = sessions.of_call(headers, transaction).await?;
    if headers.contains_key(SNAPSHOT_HEADER) && !session.is_named() {
        // The default of one database must not stop the backup of all. An option of the call still applies.
        session.settings_mut().set("statement_timeout", "0", SettingScope::Session)?;
        // A backup must fail rather than leave rows out, also that of a program which knows no policies.
        session.settings_mut().set("row_security", "off", SettingScope::Session)?;
    }
    if let Some(value) = headers.get(ROW_SECURITY_HEADER) {
        let value = String::from_utf8_lossy(value.as_bytes());
        session.settings_mut().set("row_security", &value, SettingScope::Session)?;
    }
    sessions.apply_options(&mut session, headers)?;
    if let Some(id) = headers.get(WRITE_ID_HEADER) {
        let id =
            id.to_str().ok().and_then(|id| uuid::Uuid::try_parse(id).ok()).ok_or_else(|| {
                Error::new(SqlState("22023"), format!("the header {WRITE_ID_HEADER} is not a UUID"))
            })?;
        // Clients may send the header with every call of a transaction.
        let is_taken = session.taken_write_id().is_some_and(|taken| taken.0 == *id.as_bytes());
        if !is_taken && session.status() != TransactionStatus::Failed {
            set(&mut session, &format!("SET hypertide.write_id TO '{id}'")).await?;
        }
    }
    if let Some(name) = headers.get(SNAPSHOT_HEADER) {
        if session.is_named() {
            let message = format!("the header {SNAPSHOT_HEADER} is not supported in a session");
            let hint = "Use BEGIN ISOLATION LEVEL REPEATABLE READ and SET TRANSACTION SNAPSHOT.";
            return Err(Error::new(SqlState("0A000"), message).with_hint(hint));
        }
        let name = name.to_str().ok().filter(|name| name.parse::<u64>().is_ok());
        let name = name.ok_or_else(|| {
            let message = format!("the header {SNAPSHOT_HEADER} is not a snapshot identifier");
            Error::new(SqlState("22023"), message)
        })?;
        set(&mut session, "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY").await?;
        set(&mut session, &format!("SET TRANSACTION SNAPSHOT '{name}'")).await?;
    }
    Ok(session)
}

/// Begins a transaction in a session of its own, and returns the id by which calls name it.
pub(super) async fn begin_transaction(
    sessions: &Arc<Sessions>,
    headers: &MetadataMap,
) -> Result<Bytes, Error> {
    sessions.learn_database(headers).await?;
    let id = sessions.open(headers)?;
    let beginning = async {
        let mut session = sessions.of_call(headers, id.as_bytes()).await?;
        sessions.apply_options(&mut session, headers)?;
        set(&mut session, "BEGIN").await?;
        sessions.mark_transaction(id, &session)
    };
    if let Err(error) = beginning.await {
        sessions.close(id.as_bytes())?;
        return Err(error);
    }
    Ok(Bytes::copy_from_slice(id.as_bytes()))
}

/// Ends a transaction and its session. Committing a failed one rolls it back, which is an error.
pub(super) async fn end_transaction(
    sessions: &Sessions,
    headers: &MetadataMap,
    id: &[u8],
    commit: bool,
) -> Result<(), Error> {
    let mut session = match sessions.of_call(headers, id).await {
        // Drivers begin the next transaction only after a rollback has succeeded.
        Err(error) if !commit && error.state == NO_SESSION => return Ok(()),
        session => session?,
    };
    sessions.close(id)?;
    let (failed, deadline) = (session.status() == TransactionStatus::Failed, session.deadline());
    let sql = if commit { "COMMIT" } else { "ROLLBACK" };
    while_wanted(deadline, async move { set(&mut session, sql).await }).await?;
    if commit && failed {
        let message = "an earlier statement failed, so the transaction was rolled back";
        return Err(Error::new(SqlState("25P02"), message));
    }
    Ok(())
}

async fn set(session: &mut Session, sql: &str) -> Result<(), Error> {
    let statement = session.prepare(sql, &[]).await?;
    session.execute(&statement, Vec::new()).await?;
    Ok(())
}

/// Plans a statement. Without an open session, refuses one that only has an effect on later statements.
pub(super) async fn plan(session: &mut CallSession, sql: &str) -> Result<Prepared, Error> {
    let sql = session.with_standard_literals(sql);
    let planned = session.prepare(&sql, &[]).await?;
    match planned.statement.properties().effect {
        StatementEffect::Session(name) if !session.is_named() => {
            let message = format!("{name} is not supported over Flight SQL without a session");
            let hint = format!(
                "Each call has a session of its own. Use the actions of Flight SQL for transactions \
                 and session options, or open a session with the action OpenSession and name it in the header \
                 {SESSION_HEADER}."
            );
            Err(Error::new(SqlState("0A000"), message).with_hint(hint))
        }
        StatementEffect::Session(_) | StatementEffect::Reads | StatementEffect::Writes(_) => {
            Ok(planned)
        }
    }
}

/// Runs a statement and streams its rows.
pub(super) async fn rows(
    sessions: &Sessions,
    headers: &MetadataMap,
    handle: &Handle,
) -> Result<RowStream, Error> {
    let mut session = session(sessions, headers, &handle.transaction).await?;
    let statement = plan(&mut session, &handle.sql).await?;
    Ok(with_statuses(stream_result(session, statement, handle).await?))
}

/// Runs a statement to its last row, and returns the messages of its result.
pub(super) async fn collect_result(
    session: CallSession,
    statement: Prepared,
    handle: &Handle,
) -> Result<KeptMessages, Error> {
    let is_change = matches!(session.executed_statement(&statement), Statement::Change(_));
    let files = Arc::clone(&session.engine().temp_files);
    let deadline = session.deadline().into();
    let mut messages = stream_result(session, statement, handle).await?;
    let mut kept = KeptMessages::default();
    if is_change {
        // The change may have committed, so no error must suggest that it has failed.
        let lost = |error: Error| result_unavailable().with_detail(&error.message);
        while let Some(message) = messages.try_next().await.map_err(lost)? {
            kept.push(message, &files).await.map_err(lost)?;
        }
        return Ok(kept);
    }
    while let Some(message) = until_cancelled(deadline, messages.try_next()).await?? {
        kept.push(message, &files).await?;
    }
    Ok(kept)
}

async fn stream_result(
    mut session: CallSession,
    statement: Prepared,
    handle: &Handle,
) -> Result<ResultMessages, Error> {
    let values = match handle.parameters()? {
        Some(batch) if batch.num_rows() > 1 => {
            let message = "a query takes one row of parameters";
            return Err(Error::new(SqlState("0A000"), message));
        }
        Some(batch) if batch.num_rows() == 1 => {
            ParameterReader::new(&statement, &session).row(&batch, 0)?
        }
        _ => no_values(&statement)?,
    };
    let deadline = session.deadline();
    let (session, reply) = while_wanted(deadline, async move {
        let reply = session.execute(&statement, values).await?;
        session.report_warnings();
        Ok((session, reply))
    })
    .await?;
    match reply {
        Reply::Rows { schema, stream, .. } => {
            Ok(encode_rows(session, &schema, until(deadline.into(), stream)))
        }
        Reply::CopyOut { .. } | Reply::CopyIn(_) => Err(no_copy()),
        Reply::Done(_) | Reply::Empty => Ok(encode_nothing()),
    }
}

/// Returns the response to a statement without rows.
pub(super) fn no_rows() -> RowStream {
    with_statuses(encode_nothing())
}

fn encode_nothing() -> ResultMessages {
    encode(Arc::new(Schema::empty()), stream::empty().boxed())
}

/// Returns the parameters for each execution of a statement.
pub(super) fn bound_rows(
    session: &Session,
    statement: &Prepared,
    parameters: Option<RecordBatch>,
) -> Result<Vec<Vec<ScalarValue>>, Error> {
    match parameters.filter(|batch| batch.num_columns() > 0) {
        Some(batch) => {
            let reader = ParameterReader::new(statement, session);
            (0..batch.num_rows()).map(|row| reader.row(&batch, row)).collect()
        }
        None => Ok(vec![no_values(statement)?]),
    }
}

/// Executes a statement once for each row of parameters, all or nothing, and returns the number of changed rows.
pub(super) async fn whole(
    mut session: CallSession,
    statement: Prepared,
    rows: Vec<Vec<ScalarValue>>,
) -> Result<i64, Error> {
    let several = rows.len() > 1;
    while_wanted(session.deadline(), async move {
        if several {
            session.begin_together();
        }
        let changed = execute_all(&mut session, &statement, rows).await;
        let ended = if several { session.end_together().await } else { Ok(()) };
        session.end().await;
        changed
            .and_then(|changed| ended.map(|()| changed))
            .inspect(|_| metrics::statement_succeeded())
    })
    .await
}

async fn execute_all(
    session: &mut Session,
    statement: &Prepared,
    rows: Vec<Vec<ScalarValue>>,
) -> Result<i64, Error> {
    let mut changed = 0_i64;
    for values in rows {
        let reply = session.execute(statement, values).await?;
        let count = count(session, reply).await.inspect_err(|_| session.fail())?;
        changed = changed.saturating_add(count);
    }
    Ok(changed)
}

/// Runs a statement to its end. If the client leaves or the deadline passes before the commit has begun, the statement
/// is cancelled.
pub(super) async fn while_wanted<T: Send + 'static>(
    deadline: Instant,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let shield = CommitGuard::default();
    let mut running = tokio::spawn(shield.over(work));
    let cancel = Login::of_call().ok().map(|login| login.backend.cancelled());
    let wanted = Wanted { shield, task: running.abort_handle(), cancel };
    let done = match until_cancelled(deadline.into(), &mut running).await {
        Ok(done) => done,
        Err(_) if !wanted.shield.cancel() => running.await,
        Err(error) => return Err(error),
    };
    done.map_err(|error| {
        Error::new(SqlState("XX000"), format!("a statement ended unexpectedly: {error}"))
    })?
    .map_err(|error| error.as_statement_timeout(deadline).unwrap_or(error))
}

/// Waits for work until the deadline passes or someone cancels the call.
async fn until_cancelled<T>(
    deadline: tokio::time::Instant,
    work: impl Future<Output = T>,
) -> Result<T, Error> {
    tokio::select! {
        biased;
        done = work => Ok(done),
        error = interrupted() => Err(error),
        () = tokio::time::sleep_until(deadline) => Err(timed_out()),
    }
}

fn timed_out() -> Error {
    Error::new(SqlState("57014"), "canceling statement due to statement timeout")
}

/// Returns the rows of a stream, and an error if it does not end before the deadline.
fn until(
    deadline: tokio::time::Instant,
    rows: SendableRecordBatchStream,
) -> BoxStream<'static, Result<RecordBatch, DataFusionError>> {
    let rows = stream::unfold(Some(rows), move |rows| async move {
        let mut rows = rows?;
        match timeout_at(deadline, rows.next()).await {
            Ok(batch) => Some((batch?, Some(rows))),
            Err(_) => Some((Err(timed_out().into()), None)),
        }
    });
    rows.boxed()
}

/// Cancels a statement when the client's call is dropped, unless the statement has begun to commit.
struct Wanted {
    shield: CommitGuard,
    task: AbortHandle,
    /// Ends the wait of a commit for a lock.
    cancel: Option<CancellationToken>,
}

impl Drop for Wanted {
    fn drop(&mut self) {
        if self.shield.cancel() {
            self.task.abort();
        } else if let Some(cancel) = self.cancel.as_ref().filter(|_| !self.task.is_finished()) {
            cancel.cancel();
        }
    }
}

/// Returns the number of rows in a reply.
async fn count(session: &mut Session, reply: Reply) -> Result<i64, Error> {
    match reply {
        Reply::Rows { mut stream, .. } => {
            let mut rows = 0;
            while let Some(batch) = stream.try_next().await? {
                rows += batch.num_rows();
            }
            Ok(i64::try_from(rows).unwrap_or(i64::MAX))
        }
        // Tags end with the number of rows, if there is one.
        Reply::Done(tag) => Ok(tag.rsplit(' ').next().and_then(|n| n.parse().ok()).unwrap_or(0)),
        Reply::Empty => Ok(0),
        Reply::CopyIn(copy) => {
            session.abort_copy(*copy).await;
            Err(no_copy())
        }
        Reply::CopyOut { .. } => Err(no_copy()),
    }
}

/// Returns an empty list of parameters, or an error if the statement requires some.
fn no_values(statement: &Prepared) -> Result<Vec<ScalarValue>, Error> {
    if statement.parameters.is_empty() {
        return Ok(Vec::new());
    }
    let message = format!(
        "no parameters were bound, but the statement requires {}",
        statement.parameters.len()
    );
    Err(Error::new(SqlState("08P01"), message))
}

fn no_copy() -> Error {
    let mut error = Error::new(SqlState("0A000"), "COPY is not supported over Flight SQL");
    error.hint = Some("Use a bulk ingest or a query instead.".to_owned());
    error
}

fn encode_rows(
    mut session: CallSession,
    schema: &SchemaRef,
    stream: BoxStream<'static, Result<RecordBatch, DataFusionError>>,
) -> ResultMessages {
    let columns = SentColumns::new(schema);
    let sent = columns.schema();
    // The session stays alive until its rows are sent. As everywhere, an error fails its transaction block.
    let batches = stream.map(move |batch| {
        let batch = batch.and_then(|batch| columns.convert(&batch));
        batch.inspect_err(|_| session.fail()).map_err(Error::from)
    });
    // The encoder stops at the first error, so only a complete result gets here.
    let end = stream::poll_fn(|_| {
        metrics::statement_succeeded();
        Poll::Ready(None)
    });
    encode(sent, batches.chain(end).boxed())
}

type Batches = BoxStream<'static, Result<RecordBatch, Error>>;
type ResultMessages = BoxStream<'static, Result<FlightData, Error>>;

fn encode(schema: SchemaRef, batches: Batches) -> ResultMessages {
    let batches = batches.map_err(|error| FlightError::ExternalError(Box::new(error)));
    encode_batches(schema, batches.boxed(), MESSAGE_BYTES)
        .map_err(|error| match error {
            FlightError::ExternalError(error) => match error.downcast::<Error>() {
                Ok(error) => *error,
                Err(other) => Error::new(SqlState("XX000"), other),
            },
            other => Error::new(SqlState("XX000"), other),
        })
        .boxed()
}

pub(super) fn with_statuses(messages: ResultMessages) -> RowStream {
    messages.map_err(status).boxed()
}

/// Returns a single batch as the response of DoGet.
pub(super) fn encode_one(batch: RecordBatch) -> RowStream {
    with_statuses(encode(batch.schema(), stream::iter([Ok(batch)]).boxed()))
}

/// Returns a catalog image that includes everything acknowledged before the call.
pub(super) async fn image(engine: &Engine) -> Result<Arc<Image>, Error> {
    let deadline = Instant::now() + engine.config.commit_deadline;
    Ok(engine.catalog.barrier(deadline).await?)
}
