//! The endpoints for collectors of metrics, and Prometheus' API for their readers.
//!
//! ```text
//! request -> sender_login -> body_budget -> decoder -> write_group -+-> line_tables, line_writer ---+-> Session::ingest
//!                                                                   +-> series_ids, sample_writer --+
//! ```
//!
//! Keys on series and time make a repeated request harmless, so every doubt is answered with 503, which all senders retry.

mod body_budget;
mod grpc_export;
mod line_tables;
mod line_writer;
mod sample_writer;
mod sender_login;
mod series_ids;
mod table_access;
mod write_endpoint;
mod write_group;

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use hypertide_engine::Engine;
use hypertide_ingest::BodyError;
use hypertide_meta::catalog::DEFAULT_DATABASE;
use hypertide_proto::tls::{Caller, Identity};
use hypertide_runtime::Error;
use hypertide_write::group_queues::GroupQueues;
use percent_encoding::percent_decode_str;
use tonic::{
    body::Body,
    codegen::http::{HeaderMap, Method, Request, Response},
};

use self::{
    body_budget::BodyBudget, sender_login::SenderLogins, series_ids::SeriesCache,
    write_endpoint::WriteEndpoint, write_group::QueuedWrite,
};
pub(super) use self::{
    grpc_export::ExportService,
    sample_writer::{DAY_MICROS, SCHEMA},
    table_access::{run_sql, time_literal},
};
use super::promql::http_api::{self, ReadEndpoint};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";
/// Size of a body with parameters.
const FORM_BYTES_MAX: usize = 2 << 20;

/// The endpoints of an access node.
#[derive(Debug)]
pub struct CollectorEndpoints {
    pub(super) engine: Arc<Engine>,
    pub(super) logins: SenderLogins,
    budget: BodyBudget,
    queues: Arc<GroupQueues<QueuedWrite>>,
    series: Arc<SeriesCache>,
}

/// A request. It has no `Debug`, because it may hold a password.
pub(super) struct HttpCall {
    pub(super) caller: Caller,
    pub(super) database: String,
    pub(super) parameters: Vec<(String, String)>,
    method: Method,
    headers: HeaderMap,
    body: Body,
}

/// The reason why a whole request fails.
#[derive(Clone, Debug)]
pub(super) struct HttpFailure {
    pub(super) status: u16,
    pub(super) message: String,
}

impl CollectorEndpoints {
    /// Creates the endpoints. Without an identity the cluster is open.
    #[must_use]
    pub fn new(engine: &Arc<Engine>, identity: Option<&Arc<Identity>>) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::clone(engine),
            logins: SenderLogins::new(engine, identity),
            budget: BodyBudget::new(engine.config.memory_bytes / 4),
            queues: GroupQueues::new(engine.sessions.handle().clone()),
            series: Arc::new(SeriesCache::new(engine.config.memory_bytes / 8)),
        })
    }

    /// Answers a request with its `Caller` as an extension. `has_own_host` is true if no web page can have chosen its host name.
    pub fn answer(
        self: Arc<Self>,
        request: Request<Body>,
        has_own_host: bool,
    ) -> BoxFuture<'static, Response<Bytes>> {
        let threads = Arc::clone(&self.engine.sessions);
        let work = Box::pin(async move { self.route(request, has_own_host).await });
        Box::pin(async move {
            threads.run(work).await.unwrap_or_else(|error| respond(503, TEXT, error.to_string()))
        })
    }

    async fn route(&self, request: Request<Body>, has_own_host: bool) -> Response<Bytes> {
        let (mut call, path) = HttpCall::new(request);
        // Only an open cluster on a workstation trusts whoever reaches it.
        let may_be_page = !has_own_host
            && self.logins.is_open
            && call.caller.address().is_some_and(|own| own.ip().to_canonical().is_loopback());
        match (
            call.method.as_str(),
            path.as_str(),
            WriteEndpoint::at(&path),
            ReadEndpoint::at(&path),
        ) {
            ("GET" | "HEAD", "/ping", ..) => respond(204, TEXT, ""),
            (_, path, None, None) if path != "/query" => respond(404, TEXT, ""),
            ("POST", _, Some(endpoint), _) => endpoint.answer(self, &mut call).await,
            (_, _, Some(_), _) => respond(405, TEXT, "use POST\n"),
            _ if may_be_page => respond(
                403,
                TEXT,
                "this host name is unknown; use an IP address, or start the access node with --console-hosts NAME\n",
            ),
            ("GET" | "POST", _, _, Some(endpoint)) => {
                http_api::answer(self, endpoint, &mut call).await
            }
            ("GET" | "POST", ..) => write_endpoint::answer_influxql(self, &mut call).await,
            _ => respond(405, TEXT, "use GET or POST\n"),
        }
    }

    /// Reads a small body. If it is a form, the call gets its parameters.
    pub(super) async fn read_form(&self, call: &mut HttpCall) -> Result<Vec<u8>, HttpFailure> {
        let (body, _share) =
            self.budget.read(&mut call.body, FORM_BYTES_MAX, "the limit for queries").await?;
        if call.header("content-type").starts_with("application/x-www-form-urlencoded") {
            call.parameters.splice(..0, url::form_urlencoded::parse(&body).into_owned());
        }
        Ok(body)
    }
}

impl HttpCall {
    /// Also returns the path after the database.
    fn new(request: Request<Body>) -> (Self, String) {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path();
        let named = path.strip_prefix("/db/").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
        let (database, path) = named.unwrap_or((DEFAULT_DATABASE, path));
        let [database, path] =
            [database, path].map(|own| percent_decode_str(own).decode_utf8_lossy().into_owned());
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let call = Self {
            caller: head.extensions.remove().expect("each connection has a caller"),
            database,
            parameters: url::form_urlencoded::parse(query).into_owned().collect(),
            method: head.method,
            headers: head.headers,
            body,
        };
        (call, path)
    }

    /// Returns a parameter, unless it is missing or empty.
    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters
            .iter()
            .find(|(own, value)| own == name && !value.is_empty())
            .map(|own| own.1.as_str())
    }

    /// Returns a header; empty if it is missing.
    fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |own| str::from_utf8(own.as_bytes()).unwrap_or("\u{fffd}"))
    }
}

impl HttpFailure {
    pub(super) fn new(status: u16, message: impl Display) -> Self {
        Self { status, message: message.to_string() }
    }
}

impl From<Error> for HttpFailure {
    fn from(error: Error) -> Self {
        let status = match error.state.0 {
            "28000" | "28P01" => 401,
            "25006" | "42501" => 403,
            "3D000" => 404,
            _ => 503,
        };
        Self::new(status, &error.message)
    }
}

impl From<BodyError> for HttpFailure {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Invalid(_) => Self::new(400, error),
            BodyError::TooLarge(_) => Self::new(413, error),
            BodyError::Unsupported(_) => Self::new(415, error),
        }
    }
}

pub(super) fn respond(
    status: u16,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Bytes> {
    let response = Response::builder()
        .status(status)
        .header("content-type", content_type)
        .header("x-content-type-options", "nosniff")
        .header("x-influxdb-version", concat!("hypertide-", env!("CARGO_PKG_VERSION")));
    let response = match status {
        401 => response.header("www-authenticate", "Basic realm=\"hypertide\""),
        503 => response.header("retry-after", "1"),
        _ => response,
    };
    response.body(body.into()).expect("the status and the headers are valid")
}
