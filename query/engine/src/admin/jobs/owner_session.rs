//! Runs a statement of a job in a new session of the job's owner, which `pg_stat_activity` lists.

use std::sync::Arc;

use chrono::Utc;
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Job, Role};
use hypertide_runtime::{
    Error,
    access::valid_role,
    backends::{Protocol, Seat},
};
use hypertide_sql::parser::set::SettingScope;
use hypertide_system_catalog::job_config::application_name;
use hypertide_write::commit_guard::CommitGuard;

use crate::{Engine, Session};

/// Greatest number of jobs that run within each other by `run_job`.
const NESTED_JOBS_MAX: u8 = 8;

/// Runs the statement, and returns its first value. The commits of a claimed run name the claim.
///
/// `caller` gets the notices. If this future is dropped, the session ends, but not in the middle of a commit.
pub(super) async fn run_as_owner(
    caller: &mut Session,
    job: &Job,
    sql: String,
) -> Result<Option<ScalarValue>, Error> {
    let (mut session, seat) = connect_owner(caller, job)?;

    let _end_with_caller = seat.backend.ended().drop_guard();
    let task = caller.engine.sessions.handle().spawn(async move {
        let interruption = session.interruption();
        let value = CommitGuard::run_until(session.run_for_value(&sql), interruption).await;
        session.close().await;
        drop(seat);
        (value, session.take_notices())
    });
    let (value, notices) = task.await.map_err(|error| Error::of("XX000", error))?;
    notices.into_iter().for_each(|notice| caller.notice_with(notice));
    value.map_err(|mut error| {
        // The position is not one in the text of the caller.
        error.position = None;
        error
    })
}

fn connect_owner(caller: &Session, job: &Job) -> Result<(Session, Seat), Error> {
    if caller.engine.job_depth == NESTED_JOBS_MAX {
        return Err(Error::of(
            "54001",
            format_args!("more than {NESTED_JOBS_MAX} jobs run within each other"),
        ));
    }
    let mut engine: Arc<Engine> = caller.engine.in_database(caller.engine.scope().database);
    Arc::make_mut(&mut engine).job_depth += 1;
    let image = engine.catalog.image();
    let role = Role {
        connection_limit: None,
        ..valid_role(&image.catalog, &job.owner, Utc::now().timestamp_micros())?
    };
    let seat = engine.backends.enter(&role, Protocol::Postgres { short_key: false }, None)?;
    let mut session = Session::connect(&engine, &job.owner, image.catalog.database_name())?;
    session.set_backend(Arc::clone(&seat.backend), None);
    session.settings.set("application_name", &application_name(job), SettingScope::Session)?;
    session.waiter.set_awaited_by(caller.waiter.session_number());
    session
        .locks
        .set_job_claim(job.claim.map(|claim| (job.id, claim.ticket)).or(caller.locks.job_claim()));
    Ok((session, seat))
}
