//! Message loop of a connection after its startup. Answers messages in order; a failed statement does not end the
//! connection.

use std::{
    collections::HashMap,
    future::Future,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt;
use hypertide_engine::{Prepared, Session};
use hypertide_runtime::{Error, SqlState, TransactionStatus, backends::Seat, metrics};
use hypertide_system_catalog::pg_catalog::dump;
use hypertide_write::commit_guard::CommitGuard;
use pgwire::messages::{PgWireBackendMessage, response::NotificationResponse};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    backend::Writer,
    frontend::{Frontend, Reader},
    portal::Portal,
    report::Reported,
};

/// SQLSTATE of a cancelled statement.
pub(super) const QUERY_CANCELED: SqlState = SqlState("57014");
/// SQLSTATE of a shutdown.
const ADMIN_SHUTDOWN: SqlState = SqlState("57P01");

/// Time after its commit for which a statement cannot be interrupted, so that its client receives the result rows and not
/// an error for something that took effect.
const RESULT_GRACE: Duration = Duration::from_secs(5);

/// Longest wait for more of a pipeline, before its statements run and before answers are sent that the client has not asked for
/// by Sync or Flush. A read barrier and a write for each statement would cost more than a small INSERT.
const PIPELINE_DELAY: Duration = Duration::from_millis(5);

/// Reason for the end of a connection.
#[derive(Debug)]
pub(super) enum Stop {
    /// The client disconnected or sent Terminate.
    Gone,
    /// Error to send as the last message.
    Fatal(Error),
}

/// Reason why a statement did not complete.
#[derive(Debug)]
pub(super) enum Fault {
    /// The statement failed; the connection continues.
    Statement(Error),
    /// The connection ends.
    Stop(Stop),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Fatal(error)
    }
}

impl From<Stop> for Fault {
    fn from(stop: Stop) -> Self {
        Self::Stop(stop)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Statement(error)
    }
}

/// Conditions that interrupt a running statement.
#[derive(Debug)]
pub(super) struct Watch {
    cancel: CancellationToken,
    /// Ends the whole connection.
    end: CancellationToken,
    deadline: Option<Instant>,
    /// Time at which the statement committed.
    committed: OnceLock<Instant>,
}

impl Watch {
    /// Runs `work` until it completes, someone cancels it or ends the connection, the client disconnects, or its time
    /// limit expires. Once `work` has begun to commit, it always runs to its end.
    pub(super) async fn over<T>(
        &self,
        reader: &mut Reader,
        work: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let shield = CommitGuard::default();
        let mut work = pin!(shield.over(AssertUnwindSafe(work).catch_unwind()).inspect(|_| {
            if shield.is_committing() {
                self.committed.get_or_init(Instant::now);
            }
        }));
        let interrupted = tokio::select! {
            biased;
            // A wait for a lock sees the end of its connection, too, and fails as if it was cancelled.
            done = &mut work => match self.end.is_cancelled() && !shield.is_committing() {
                true => return Err(Stop::from(terminated()).into()),
                false => return done.map_err(panicked),
            },
            fault = self.ended() => fault,
            stop = reader.closed() => Fault::from(stop),
        };
        if shield.cancel() {
            return Err(interrupted);
        }
        if matches!(interrupted, Fault::Stop(_)) {
            // The commit may still wait for a lock, which nobody needs now.
            self.cancel.cancel();
        }
        let done = work.await.map_err(panicked)?;
        match interrupted {
            Fault::Statement(_) => Ok(done),
            stop => Err(stop),
        }
    }

    /// Waits until someone cancels the statement or ends the connection, or the statement's time limit expires.
    pub(super) async fn ended(&self) -> Fault {
        let late = async {
            match self.deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let reason = tokio::select! {
            () = self.end.cancelled() => return Stop::from(terminated()).into(),
            () = self.cancel.cancelled() => "canceling statement due to user request",
            () = late => "canceling statement due to statement timeout",
        };
        if let Some(committed) = self.committed.get() {
            tokio::time::sleep_until(*committed + RESULT_GRACE).await;
        }
        Error::new(QUERY_CANCELED, reason).into()
    }
}

/// The error for a connection that the operator or the stop of the server ends.
fn terminated() -> Error {
    Error::new(ADMIN_SHUTDOWN, "terminating connection due to administrator command")
}

/// Ends the session after a panic, since its state is unknown.
fn panicked<E>(_: E) -> Fault {
    let error =
        Error::new(SqlState("XX000"), "terminating connection because of an internal error");
    metrics::statement_failed(&error);
    Fault::Stop(Stop::Fatal(error))
}

/// A client connection.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    pub(super) session: Session,
    /// The unnamed statement. The session has the named ones, since SQL shares them.
    pub(super) unnamed: Option<Arc<Prepared>>,
    pub(super) portals: HashMap<String, Portal>,
    pub(super) watch: Watch,
    reported: Reported,
    /// Place among the backends, until the connection ends.
    seat: Seat,
    /// True after an error in the extended protocol: messages are skipped until Sync.
    skipping: bool,
}

impl Connection {
    /// Creates a connection for a started session.
    pub(super) fn new(reader: Reader, writer: Writer, session: Session, seat: Seat) -> Self {
        let backend = &seat.backend;
        let watch = Watch {
            cancel: backend.arm(),
            end: backend.ended(),
            deadline: None,
            committed: OnceLock::new(),
        };
        Self {
            reader,
            writer,
            session,
            unnamed: None,
            portals: HashMap::new(),
            watch,
            reported: Reported::default(),
            seat,
            skipping: false,
        }
    }

    /// Answers messages until the client disconnects or the server stops.
    pub(super) async fn run(mut self, shutdown: watch::Receiver<bool>) {
        let ending = self.serve(shutdown).await;
        self.session.count_in_database(|counters| match &ending {
            Ok(()) => {}
            Err(Stop::Gone) => counters.sessions_abandoned += 1,
            Err(Stop::Fatal(error)) if error.state == ADMIN_SHUTDOWN => {
                counters.sessions_killed += 1
            }
            Err(Stop::Fatal(_)) => counters.sessions_fatal += 1,
        });
        self.portals.clear();
        self.session.close().await;
        if let Err(Stop::Fatal(error)) = ending {
            let _ = say_fatal(&mut self.writer, &error).await;
        }
        self.writer.close().await;
    }

    async fn serve(&mut self, mut shutdown: watch::Receiver<bool>) -> Result<(), Stop> {
        // pg_dump prints later warnings only with --verbose.
        if self.session.settings().get("application_name") == Some("pg_dump") {
            for message in dump::omissions(&self.session.engine().catalog.image().catalog) {
                self.session.notice("WARNING", "01000", message);
            }
            self.notices()?;
        }
        self.ready()?;
        loop {
            let message = match self.reader.buffered()? {
                Some(message) => message,
                None => self.wait(&mut shutdown).await?,
            };
            if matches!(message, Frontend::Terminate) {
                // The client may have sent it together with statements whose answers it still reads.
                return self.writer.flush().await;
            }
            if matches!(message, Frontend::Bind(_)) && self.writer.has_many_answers() {
                self.writer.flush().await?;
            }
            self.answer(message).await?;
        }
    }

    /// Waits for the next message. Sends the buffer first, unless the client is in the middle of a pipeline.
    async fn wait(&mut self, shutdown: &mut watch::Receiver<bool>) -> Result<Frontend, Stop> {
        if self.writer.may_wait() && !self.watch.end.is_cancelled() && !*shutdown.borrow() {
            self.reader.gather_pipeline(PIPELINE_DELAY).await;
            if let Some(message) = self.reader.buffered()? {
                return Ok(message);
            }
        }
        self.writer.flush().await?;
        let mut idle = pin!(idle_timeout(&self.session));
        loop {
            tokio::select! {
                biased;
                message = self.reader.next() => return message,
                error = &mut idle => return Err(Stop::Fatal(error)),
                () = self.watch.end.cancelled() => return Err(Stop::Fatal(terminated())),
                () = stopped(shutdown) => return Err(Stop::Fatal(terminated())),
                () = self.session.await_notifications() => self.send_notifications()?,
            }
            let flushed = self.watch.end.run_until_cancelled(self.writer.flush()).await;
            flushed.ok_or(Stop::Gone)??;
        }
    }

    fn send_notifications(&mut self) -> Result<(), Stop> {
        self.session.take_notifications()?.into_iter().try_for_each(|(pid, own)| {
            self.writer.put(&PgWireBackendMessage::NotificationResponse(NotificationResponse::new(
                pid,
                own.channel,
                own.payload,
            )))
        })
    }

    async fn answer(&mut self, message: Frontend) -> Result<(), Stop> {
        match message {
            Frontend::Sync => {
                self.skipping = false;
                self.end_together().await?;
                self.ready()
            }
            // Late messages of a COPY that has failed.
            Frontend::CopyData(_) | Frontend::CopyDone | Frontend::CopyFail(_) => Ok(()),
            // Also a Query: the client sent it before it knew of the error.
            _ if self.skipping => Ok(()),
            Frontend::Query(sql) => {
                self.simple(&sql).await?;
                self.ready()
            }
            Frontend::Refused { error, extended: false } => {
                self.fail(&error, None)?;
                self.ready()
            }
            Frontend::Refused { error, .. } => {
                self.skipping = true;
                self.fail(&error, None)
            }
            message => match self.extended(message).await {
                Ok(()) => Ok(()),
                Err((Fault::Stop(stop), _)) => Err(stop),
                Err((Fault::Statement(error), sql)) => {
                    self.skipping = true;
                    self.fail(&error, sql.as_deref())
                }
            },
        }
    }

    /// Commits the statements that the client sent together, or rolls them back if one failed.
    pub(super) async fn end_together(&mut self) -> Result<(), Stop> {
        let ending = self.session.end_together();
        match self.watch.over(&mut self.reader, ending).await {
            Ok(Ok(())) => self.notices(),
            Ok(Err(error)) | Err(Fault::Statement(error)) => self.fail(&error, None),
            Err(Fault::Stop(stop)) => Err(stop),
        }
    }

    /// Starts a statement: its time limit begins, and cancel requests now apply to it.
    pub(super) fn begin_statement(&mut self) {
        self.session.note_input(self.reader.position());
        // The block of a cancelled statement fails only when the next one runs.
        let has_failed = self.session.status() == TransactionStatus::Failed;
        let limit = self.session.statement_timeout().filter(|_| !has_failed);
        let deadline = limit.map(|limit| Instant::now() + limit);
        let backend = &self.seat.backend;
        self.watch = Watch {
            cancel: backend.arm(),
            end: backend.ended(),
            deadline,
            committed: OnceLock::new(),
        };
    }

    /// Sends an error and marks the session's open transaction as failed.
    pub(super) fn fail(&mut self, error: &Error, sql: Option<&str>) -> Result<(), Stop> {
        let timeout = self.watch.deadline.and_then(|at| error.as_statement_timeout(at.into_std()));
        let mut shown = timeout.unwrap_or_else(|| error.clone());
        let interrupted_at =
            self.session.routines_mut().interrupted_at.take().filter(|_| shown.state.0 == "57014");
        shown.context = error.context.clone().or(interrupted_at);
        let error = &shown;
        metrics::statement_failed(error);
        self.session.log_error(error);
        if self.session.status() == TransactionStatus::Open {
            self.session.fail();
        }
        self.notices()?;
        let position = error.position.zip(sql).and_then(|(at, sql)| characters(sql, at));
        self.writer.error("ERROR", error, position)
    }

    /// Applies `client_encoding`, which any statement or the end of a transaction may have changed.
    fn follow_encoding(&mut self) {
        self.reader.encoding = self.session.settings().client_encoding();
        self.writer.encoding = self.reader.encoding;
    }

    /// Sends the session's notices.
    pub(super) fn notices(&mut self) -> Result<(), Stop> {
        self.follow_encoding();
        let notices = self.session.take_notices();
        notices.iter().try_for_each(|notice| self.writer.notice(notice))
    }

    /// Sends the settings that changed.
    pub(super) fn report_settings(&mut self) -> Result<(), Stop> {
        self.follow_encoding();
        let changed = self.reported.changed(self.session.settings());
        changed.iter().try_for_each(|(name, value)| self.writer.parameter(name, value))
    }

    /// Ends a Query message or a series of extended-protocol messages with ReadyForQuery.
    fn ready(&mut self) -> Result<(), Stop> {
        let status = self.session.status();
        if status == TransactionStatus::Idle {
            // Portals live only as long as their transaction.
            self.portals.clear();
        }
        self.session.note_rest();
        self.report_settings()?;
        // A listener that has fallen behind must not take its end for the failure of its COMMIT.
        let sent = self.send_notifications();
        self.writer.ready(status).and(sent)
    }
}

/// Waits for the session's idle time limit, and returns the error for it.
fn idle_timeout(session: &Session) -> impl Future<Output = Error> + use<> {
    let (state, kind) = match session.status() {
        TransactionStatus::Idle => ("57P05", "idle-session"),
        TransactionStatus::Open | TransactionStatus::Failed => ("25P03", "idle-in-transaction"),
    };
    let limit = session.idle_limit();
    async move {
        match limit {
            None => std::future::pending().await,
            Some(limit) => tokio::time::sleep(limit).await,
        }
        Error::of(state, format_args!("terminating connection due to {kind} timeout"))
    }
}

/// Sends a fatal error as the last message of a connection.
pub(super) async fn say_fatal(writer: &mut Writer, error: &Error) -> Result<(), Stop> {
    writer.error("FATAL", error, None)?;
    writer.flush().await
}

/// Waits until the server stops.
pub(super) async fn stopped(shutdown: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone and cannot stop the server: keep serving.
    if shutdown.wait_for(|stop| *stop).await.is_err() {
        std::future::pending().await
    }
}

/// Converts a byte position in the statement to a character position; both count from 1.
fn characters(sql: &str, position: usize) -> Option<usize> {
    let before = sql.get(..position.checked_sub(1)?)?;
    Some(before.chars().count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_characters() {
        assert_eq!(characters("select é, x", 11), Some(10));
        assert_eq!(characters("select", 1), Some(1));
        assert_eq!(characters("é", 2), None);
        assert_eq!(characters("é", 0), None);
    }
}
