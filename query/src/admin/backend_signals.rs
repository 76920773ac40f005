//! `pg_cancel_backend` and `pg_terminate_backend`.

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, required},
    result_shape::OneValue,
    returning,
};
use crate::{
    Error, Session, access::Right, backends::Backend, session::Frame,
    system_catalog::typed_row::cell_types::Bool,
};

pub(super) const PG_CANCEL_BACKEND: AdminFunction = AdminFunction {
    name: "pg_cancel_backend",
    summary: "Cancels the running statement of a backend of this access node.",
    parameters: &[required("pid", Type::Integer)],
    // The role of the backend decides.
    right: Right::Any,
    effect: FunctionEffect::Session,
    body: returning!(OneValue<Option<Bool>>, send, Signal::Cancel),
};

pub(super) const PG_TERMINATE_BACKEND: AdminFunction = AdminFunction {
    name: "pg_terminate_backend",
    summary: "Closes the connection of a backend of this access node.",
    parameters: &[required("pid", Type::Integer)],
    // The role of the backend decides.
    right: Right::Any,
    effect: FunctionEffect::Session,
    body: returning!(OneValue<Option<Bool>>, send, Signal::Terminate),
};

/// Effect on another backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Signal {
    /// Cancels its running statement.
    Cancel,
    /// Closes its connection.
    Terminate,
}

/// Sends a signal to a backend of this access node. Returns false if there is none with this number.
async fn send(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    signal: Signal,
) -> Result<Option<bool>, Error> {
    let Some(pid) = arguments.int("pid")? else { return Ok(None) };
    let backends = &session.engine.backends;
    let Some(backend) = i32::try_from(pid).ok().and_then(|pid| backends.get(pid)) else {
        let message = format_args!("PID {pid} is not a PostgreSQL server process");
        session.notice("WARNING", "01000", message);
        return Ok(Some(false));
    };
    check(frame, &backend, signal)?;
    match signal {
        Signal::Cancel => backend.cancel(),
        Signal::Terminate => backend.terminate(),
    }
    Ok(Some(true))
}

/// Refuses signals to the backends of other roles, unless a superuser sends them.
fn check(frame: &Frame, backend: &Backend, signal: Signal) -> Result<(), Error> {
    if frame.rights.is_superuser() || backend.role == frame.rights.name() {
        return Ok(());
    }
    let (verb, what) = match signal {
        Signal::Cancel => ("cancel", "query"),
        Signal::Terminate => ("terminate", "process"),
    };
    let message = format_args!("permission denied to {verb} {what}");
    Err(Error::of("42501", message)
        .with_detail(format_args!("Only superusers may {verb} the {what} of another role.")))
}
