//! `pg_cancel_backend` and `pg_terminate_backend`.

use hypertide_runtime::{Error, access::Right, backends::BackendSignal};
use hypertide_system_catalog::typed_row::cell_types::Bool;

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, required},
    result_shape::OneValue,
    returning,
};
use crate::{Session, session::Frame};

pub(super) const PG_CANCEL_BACKEND: AdminFunction = AdminFunction {
    name: "pg_cancel_backend",
    summary: "Cancels the running statement of a backend of any access node.",
    parameters: &[required("pid", Type::Integer)],
    // The role of the backend decides.
    right: Right::Any,
    effect: FunctionEffect::Session,
    body: returning!(OneValue<Option<Bool>>, send, BackendSignal::Cancel),
};

pub(super) const PG_TERMINATE_BACKEND: AdminFunction = AdminFunction {
    name: "pg_terminate_backend",
    summary: "Closes the connection of a backend of any access node.",
    parameters: &[required("pid", Type::Integer)],
    // The role of the backend decides.
    right: Right::Any,
    effect: FunctionEffect::Session,
    body: returning!(OneValue<Option<Bool>>, send, BackendSignal::Terminate),
};

/// Sends a signal to a backend of any access node. Returns false if there is none with this number.
async fn send(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    signal: BackendSignal,
) -> Result<Option<bool>, Error> {
    let Some(pid) = arguments.int("pid")? else { return Ok(None) };
    let only_role = (!frame.rights.is_superuser()).then(|| frame.rights.name().to_owned());
    let role = match i32::try_from(pid) {
        Ok(pid) => session.engine.waits.signal_backend(pid, signal, only_role.clone()).await?,
        Err(_) => None,
    };
    let Some(role) = role else {
        let message = format_args!("PID {pid} is not a PostgreSQL server process");
        session.notice("WARNING", "01000", message);
        return Ok(Some(false));
    };
    if only_role.is_none_or(|own| own == role) {
        if matches!(signal, BackendSignal::Terminate) {
            // A connection that has ended itself notices that before it answers.
            tokio::task::yield_now().await;
        }
        return Ok(Some(true));
    }
    let (verb, what) = match signal {
        BackendSignal::Cancel => ("cancel", "query"),
        BackendSignal::Terminate => ("terminate", "process"),
    };
    let message = format_args!("permission denied to {verb} {what}");
    Err(Error::of("42501", message)
        .with_detail(format_args!("Only superusers may {verb} the {what} of another role.")))
}
