//! Collects the warnings of Flight SQL calls. They come in headers, which Arrow's client hides.

use std::{
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use percent_encoding::percent_decode;
use tonic::{
    body::Body,
    codegen::{
        Service,
        http::{Request, Response},
    },
    transport::{Channel, Error},
};

const WARNING_HEADER: &str = "x-warning";
/// Number of warnings that are kept until they are taken.
const WARNINGS_MAX: usize = 64;

/// A channel that keeps the warnings of its responses, each once. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct WarnedChannel {
    channel: Channel,
    warnings: Arc<Mutex<Vec<String>>>,
}

impl WarnedChannel {
    pub(super) fn new(channel: Channel) -> Self {
        Self { channel, warnings: Arc::default() }
    }

    pub(super) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Service<Request<Body>> for WarnedChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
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
