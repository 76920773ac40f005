//! The routes of the web console: its files, which are part of the binary, and `POST /api`.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use axum::{
    Extension, Router,
    body::to_bytes,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::{self, Next},
    response::{Html, IntoResponse, Response},
    routing::{get, post},
};
use hypertide_proto::tls::Caller;
use hypertide_query::{Error, SqlState, server::Console};

use super::origin::check_origin;
use crate::release::RELEASE;

const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Time limit for receiving a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pages run only their own scripts, cannot turn text into markup, and cannot be framed.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";
const RESPONSE_HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", CONTENT_POLICY),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

macro_rules! console_files {
    ($($kind:literal: [$($path:literal),*],)*) => {
        &[
            $($((concat!("/console/", $path), $kind, include_str!(concat!("../../console/", $path))),)*)*
        ]
    };
}

/// Path, content type and text of each file.
const FILES: &[(&str, &str, &str)] = console_files! {
    "image/svg+xml": ["logo.svg"],
    "text/css; charset=utf-8": ["theme.css", "layout.css"],
    "text/javascript; charset=utf-8": [
        "api.js", "attention.js", "chart.js", "chunk_map.js", "csv.js", "dom.js", "editor.js", "format.js", "main.js",
        "monitor.js", "result.js", "series.js", "completion.js", "databases.js", "plan_dialog.js", "schema_tree.js",
        "promql.js", "pages/history.js", "pages/statements.js",
        "pages/activity.js", "pages/chunks.js", "pages/jobs.js", "pages/login.js", "pages/overview.js", "pages/sql.js"
    ],
};

/// The console on the HTTP port of an access node.
#[derive(Debug)]
pub(crate) struct ConsoleSite {
    /// Names under which browsers may reach it, beside `localhost` and IP addresses.
    hosts: Vec<String>,
    console: OnceLock<Weak<Console>>,
}

impl ConsoleSite {
    pub(crate) fn new(hosts: Vec<String>) -> Arc<Self> {
        Arc::new(Self { hosts, console: OnceLock::new() })
    }

    /// Answers requests for as long as the returned value lives.
    pub(crate) fn open(&self, console: Console) -> Arc<Console> {
        let console = Arc::new(console);
        self.console.set(Arc::downgrade(&console)).expect("a node becomes ready once");
        console
    }

    pub(crate) fn routes(self: &Arc<Self>) -> Router {
        let page = Html(include_str!("../../console/index.html").replace("@RELEASE@", &RELEASE));
        let mut router =
            Router::new().route("/api", post(answer)).route("/", get(move || async move { page }));
        for &(path, kind, text) in FILES {
            router = router
                .route(path, get(move || async move { ([(header::CONTENT_TYPE, kind)], text) }));
        }
        router
            .route_layer(middleware::from_fn_with_state(Arc::clone(self), guard))
            .with_state(Arc::clone(self))
    }
}

/// Returns the address of the console at an HTTP endpoint.
pub(crate) fn console_url(http: &str, is_secured: bool) -> String {
    format!("{}://{http}/", if is_secured { "https" } else { "http" })
}

async fn guard(State(site): State<Arc<ConsoleSite>>, request: Request, next: Next) -> Response {
    let checked = check_origin(request.method(), request.headers(), &site.hosts);
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(reason) => (StatusCode::FORBIDDEN, reason).into_response(),
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn answer(
    State(site): State<Arc<ConsoleSite>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let token = head
        .headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let body = tokio::time::timeout(REQUEST_TIMEOUT, to_bytes(body, REQUEST_BYTES_MAX)).await;
    let answer = match (site.console.get().and_then(Weak::upgrade), body) {
        (Some(console), Ok(Ok(body))) => {
            console.answer(&caller, token.unwrap_or_default(), &body).await
        }
        (Some(_), _) => Err(Error::new(
            SqlState("54000"),
            format!("the request is incomplete or larger than {} MiB", REQUEST_BYTES_MAX >> 20),
        )),
        (None, _) => Err(Error::new(
            SqlState("57P03"),
            "this access node is not ready: it waits for \"hypertide init\", or for a majority of the access nodes",
        )),
    };
    let (status, text) = match answer {
        Ok(text) => (StatusCode::OK, text),
        Err(error) => (status_of(&error), Console::describe_error(&error)),
    };
    (status, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

fn status_of(error: &Error) -> StatusCode {
    match error.state.0 {
        "28000" | "28P01" => StatusCode::UNAUTHORIZED,
        "42501" => StatusCode::FORBIDDEN,
        "53300" | "57P03" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}
