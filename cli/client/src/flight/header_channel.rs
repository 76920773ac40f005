//! The headers of Flight SQL calls that Arrow's client cannot handle: it hides warnings, and sends only names in ASCII.

use std::{
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use anyhow::Context as _;
use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use percent_encoding::percent_decode;
use tonic::{
    body::Body,
    codegen::{
        Service,
        http::{HeaderValue, Request, Response},
    },
    transport::{Channel, Error},
};

const DATABASE_HEADER: &str = "x-database";
const WARNING_HEADER: &str = "x-warning";
/// Number of warnings that are kept until they are taken.
const WARNINGS_MAX: usize = 64;

/// A channel that names the database in its requests, and keeps the warnings of its responses, each once. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct HeaderChannel {
    channel: Channel,
    database: Option<HeaderValue>,
    warnings: Arc<Mutex<Vec<String>>>,
}

impl HeaderChannel {
    pub(super) fn new(channel: Channel, database: Option<&str>) -> anyhow::Result<Self> {
        let database = database.map(|name| HeaderValue::from_bytes(name.as_bytes())).transpose();
        let database = database.context("the name of the database has a control character")?;
        Ok(Self { channel, database, warnings: Arc::default() })
    }

    pub(super) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Service<Request<Body>> for HeaderChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(name) = &self.database {
            request.headers_mut().insert(DATABASE_HEADER, name.clone());
        }
        let warnings = Arc::clone(&self.warnings);
        let keep = move |response: &Response<Body>| {
            let mut kept = warnings.lock().unwrap_or_else(PoisonError::into_inner);
            for value in response.headers().get_all(WARNING_HEADER) {
                let message = percent_decode(value.as_bytes()).decode_utf8_lossy().into_owned();
                if kept.len() < WARNINGS_MAX && !kept.contains(&message) {
                    kept.push(message);
                }
            }
        };
        self.channel.call(request).inspect_ok(keep).boxed()
    }
}
