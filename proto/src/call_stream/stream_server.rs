//! The server's side of call streams: passes each request to the handler of the single call.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fmt,
    future::{Ready, ready},
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    future::BoxFuture,
    stream::{BoxStream, try_unfold},
};
use prost::Message;
use tokio::sync::watch;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codegen::{Service, http},
    metadata::MetadataValue,
    server::{Grpc, NamedService, StreamingService},
};
use tonic_prost::ProstCodec;

use super::{StreamedMethod, UNREAD_KEY};
use crate::{
    client::MESSAGE_BYTES_MAX,
    tls::{Caller, Guard},
    wire::STREAM_SUFFIX,
};

type HttpAnswer = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;
type StreamOpener = Arc<dyn Fn(StreamHost, http::Request<Body>) -> HttpAnswer + Send + Sync>;
/// A method of a generated service trait. On a stream, its request has neither metadata nor extensions.
type CallHandler<T, Q, R> = fn(&T, Request<Q>) -> BoxFuture<'_, Result<Response<R>, Status>>;

/// The state of a server that its streams obey. A server offers streams by adding it to the extensions of its requests.
#[derive(Clone, Debug)]
pub struct StreamHost {
    /// The guard of a secured node.
    pub guard: Option<Guard>,
    /// Turns true when the server stops, which waits for all open streams.
    pub closing: watch::Receiver<bool>,
}

/// A generated gRPC server with call streams for some of its methods.
#[derive(Clone)]
pub struct StreamedService<S> {
    server: S,
    openers: Arc<BTreeMap<&'static str, StreamOpener>>,
}

impl<S> StreamedService<S> {
    /// Wraps a server.
    pub fn new(server: S) -> Self {
        Self { server, openers: Arc::default() }
    }

    /// Adds streams for a method, whose calls `handler` answers with `service`.
    #[must_use]
    pub fn with_method<T, Q, R>(
        mut self,
        StreamedMethod { path, .. }: StreamedMethod<Q, R>,
        service: &Arc<T>,
        handler: CallHandler<T, Q, R>,
    ) -> Self
    where
        T: Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        let service = Arc::clone(service);
        let open = move |host, request: http::Request<Body>| -> HttpAnswer {
            let caller = request.extensions().get::<Caller>().cloned();
            let served =
                ServedStream { path, host, caller, service: Arc::clone(&service), handler };
            let mut grpc = Grpc::new(ProstCodec::<R, Q>::default())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            Box::pin(async move { Ok(grpc.streaming(NewStream(Some(served)), request).await) })
        };
        Arc::make_mut(&mut self.openers).insert(path, Arc::new(open));
        self
    }
}

impl<S> Service<http::Request<Body>> for StreamedService<S>
where
    S: Service<
            http::Request<Body>,
            Response = http::Response<Body>,
            Error = Infallible,
            Future = HttpAnswer,
        >,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = HttpAnswer;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.server.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> HttpAnswer {
        if let Some(method) = request.uri().path().strip_suffix(STREAM_SUFFIX)
            && let Some(open) = self.openers.get(method)
            && let Some(host) = request.extensions().get::<StreamHost>()
        {
            return open(host.clone(), request);
        }
        self.server.call(request)
    }
}

impl<S: NamedService> NamedService for StreamedService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> fmt::Debug for StreamedService<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamedService").field(&self.openers.keys()).finish()
    }
}

struct ServedStream<T, Q, R> {
    path: &'static str,
    host: StreamHost,
    caller: Option<Caller>,
    service: Arc<T>,
    handler: CallHandler<T, Q, R>,
}

impl<T, Q, R> ServedStream<T, Q, R> {
    /// Waits for a request and returns its reply; `None` if the caller has ended the stream.
    async fn answer_next(&mut self, requests: &mut Streaming<Q>) -> Result<Option<R>, Status> {
        let request = tokio::select! {
            biased;
            _ = self.host.closing.wait_for(|closing| *closing) => return Err(unread_status()),
            request = requests.message() => request?,
        };
        let Some(request) = request else { return Ok(None) };
        if let Some(guard) = &self.host.guard {
            guard.check(self.path, self.caller.as_ref())?;
        }
        tokio::select! {
            biased;
            reply = (self.handler)(&self.service, Request::new(request)) => Ok(Some(reply?.into_inner())),
            _ = requests.message() => Err(Status::cancelled("the caller did not wait for the answer")),
        }
    }
}

/// Adapter by which tonic hands the requests to a [`ServedStream`].
struct NewStream<T, Q, R>(Option<ServedStream<T, Q, R>>);

impl<T, Q, R> StreamingService<Q> for NewStream<T, Q, R>
where
    T: Send + Sync + 'static,
    Q: Send + 'static,
    R: Send + 'static,
{
    type Response = R;
    type ResponseStream = BoxStream<'static, Result<R, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<Q>>) -> Self::Future {
        let served = self.0.take().expect("tonic calls the service of a request once");
        let replies = try_unfold(Box::new((served, request.into_inner())), |mut state| async {
            let (served, requests) = &mut *state;
            Ok(served.answer_next(requests).await?.map(|reply| (reply, state)))
        });
        ready(Ok(Response::new(Box::pin(replies))))
    }
}

fn unread_status() -> Status {
    let mut status = Status::unavailable("the node is stopping");
    status.metadata_mut().insert(UNREAD_KEY, MetadataValue::from_static("1"));
    status
}
