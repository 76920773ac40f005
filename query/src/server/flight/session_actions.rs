//! Actions on sessions ([`super::sessions`]) and their options ([`super::session_options`]).

use std::sync::Arc;

use arrow_flight::{Action, ActionType};
use bytes::Bytes;
use hypertide_engine::Session;
use hypertide_runtime::Error;
use tonic::{Request, Response};
use uuid::Uuid;

use super::{
    login::Login,
    session_options::{SessionOptions, closed_result},
    sessions::{SESSION_HEADER, Sessions},
};

type ActionResult = Result<Response<Bytes>, Error>;
type ActionBody = fn(&Arc<Sessions>, &Request<Action>) -> ActionResult;

const SET_OPTIONS: &str = "SetSessionOptions";
/// Name, description and body of each action.
const ACTIONS: [(&str, &str, ActionBody); 4] = [
    (SET_OPTIONS, "Sets options for the calls that return the cookie.", set_options),
    ("GetSessionOptions", "Returns the options.", get_options),
    ("OpenSession", "Returns the name of a new session, for the header x-session.", open_session),
    ("CloseSession", "Ends a session and removes the options.", close_session),
];

/// Returns the actions for `ListActions`.
pub(super) fn list_actions() -> impl Iterator<Item = ActionType> {
    ACTIONS
        .into_iter()
        .map(|(name, text, _)| ActionType { r#type: name.to_owned(), description: text.to_owned() })
}

/// Performs an action and returns its result.
pub(super) async fn perform(sessions: &Arc<Sessions>, request: &Request<Action>) -> ActionResult {
    let name = &request.get_ref().r#type;
    // An option may name a role or a database.
    if name == SET_OPTIONS {
        sessions.engine().catch_up().await;
    }
    match ACTIONS.iter().find(|(known, ..)| known == name) {
        Some((.., body)) => body(sessions, request),
        None => Err(Error::of("08P01", format_args!("unknown action {name:?}"))),
    }
}

fn set_options(sessions: &Arc<Sessions>, request: &Request<Action>) -> ActionResult {
    let mut options = SessionOptions::of_call(request.metadata())?;
    // A client must be able to leave a database that was dropped, or that it may not use.
    let mut scratch = Session::new(Arc::clone(sessions.engine()), &Login::of_call()?.role);
    let result = options.change(&request.get_ref().body, &mut scratch)?;
    Ok(with_cookie(result, &options))
}

fn get_options(sessions: &Arc<Sessions>, request: &Request<Action>) -> ActionResult {
    let mut scratch = sessions.fresh(&Login::of_call()?.role, request.metadata())?;
    Ok(Response::new(SessionOptions::of_call(request.metadata())?.describe(&mut scratch)?.into()))
}

fn open_session(sessions: &Arc<Sessions>, request: &Request<Action>) -> ActionResult {
    Ok(Response::new(sessions.open(request.metadata())?.to_string().into()))
}

/// Closes the session that the body names. The standard's request has an empty body, and means the session of the call.
fn close_session(sessions: &Arc<Sessions>, request: &Request<Action>) -> ActionResult {
    let body = request.get_ref().body.as_ref();
    let header = request.metadata().get(SESSION_HEADER).filter(|_| body.is_empty());
    if let Ok(name) = Uuid::try_parse_ascii(header.map_or(body, |name| name.as_bytes())) {
        sessions.close(name.as_bytes())?;
    }
    Ok(match body.is_empty() {
        true => with_cookie(closed_result(), &SessionOptions::default()),
        false => Response::new(Bytes::new()),
    })
}

fn with_cookie(result: Vec<u8>, options: &SessionOptions) -> Response<Bytes> {
    let mut response = Response::new(result.into());
    let cookie = options.to_cookie().parse().expect("a cookie is ASCII");
    response.metadata_mut().insert("set-cookie", cookie);
    response
}
