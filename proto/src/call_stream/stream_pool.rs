//! The caller's side of call streams: keeps idle streams, and chooses between a stream and a single call.

use std::{
    any::Any,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures::{FutureExt as _, stream::poll_fn};
use prost::Message;
use tokio::{sync::mpsc, time::timeout};
use tonic::{
    Request, Status, Streaming, TimeoutExpired,
    body::Body,
    client::{Grpc, GrpcService},
    codegen::http::uri::PathAndQuery,
    transport::{self, Channel},
};
use tonic_prost::ProstCodec;

use super::{StreamedMethod, UNREAD_KEY};
use crate::{
    client::{Channels, MESSAGE_BYTES_MAX},
    error::CODE_KEY,
    tls::ExpectedPeer,
    wire::STREAM_SUFFIX,
};

/// Greatest request on a stream, whose buffers keep the size of their largest message.
pub(super) const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Greatest number of idle streams for one method of one node.
const IDLE_STREAMS_MAX: usize = 16;
/// Time limit for opening a stream, and the least time from an attempt that failed to the next.
const OPEN_INTERVAL: Duration = Duration::from_secs(1);

/// Idle streams by the path of their method and by address. Like the channels, it has an entry for each node that was called.
#[derive(Debug, Default)]
pub(crate) struct StreamPool(Mutex<BTreeMap<&'static str, BTreeMap<String, IdleStreams>>>);

#[derive(Debug, Default)]
struct IdleStreams {
    /// Each is a [`CallStream`] with the messages of the method.
    streams: Vec<Box<dyn Any + Send>>,
    /// Start of the last attempt to open a stream, unless it has succeeded.
    attempted: Option<Instant>,
}

struct CallStream<Q, R> {
    requests: mpsc::Sender<Q>,
    replies: Streaming<R>,
}

impl<Q: Message + Clone + 'static, R: Message + Default + 'static> StreamedMethod<Q, R> {
    /// Calls the node at `address`. The caller limits the time.
    pub async fn call(&self, channels: &Channels, address: &str, request: Q) -> Result<R, Status> {
        let is_linked = self.peer == ExpectedPeer::Data;
        if request.encoded_len() <= REQUEST_BYTES_MAX
            && !(is_linked && channels.goes_around(address))
            && let Some(mut stream) = self.take_stream(channels, address)
        {
            match stream.exchange(request.clone()).await {
                Ok(Some(reply)) => {
                    channels.streams.with_idle(self.path, address, |idle| idle.keep(stream));
                    return Ok(reply);
                }
                Ok(None) => {}
                Err(refusal) if refusal.metadata().contains_key(CODE_KEY) => return Err(refusal),
                Err(broken) => {
                    if is_linked {
                        channels.link(address)?.note_failure(&broken);
                    }
                    return Err(Status::unavailable(broken.message()));
                }
            }
        }
        // Boxed, since each call on a stream would otherwise copy their large state.
        match is_linked {
            true => Box::pin(self.call_once(channels.link(address)?, request)).await,
            false => {
                Box::pin(self.call_once(channels.channel_to(address, self.peer)?, request)).await
            }
        }
    }

    /// Like [`Self::call`], but fails after `limit` as a gRPC request with that timeout does.
    pub async fn call_within(
        &self,
        channels: &Channels,
        address: &str,
        request: Q,
        limit: Duration,
    ) -> Result<R, Status> {
        let answer = timeout(limit, self.call(channels, address, request)).await;
        answer.map_err(|_| Status::from_error(Box::new(TimeoutExpired(()))))?
    }

    async fn call_once<T>(&self, channel: T, request: Q) -> Result<R, Status>
    where
        T: GrpcService<Body, ResponseBody = Body, Error = transport::Error>,
    {
        let path = PathAndQuery::from_static(self.path);
        let mut client = ready_client(channel).await?;
        Ok(client.unary(Request::new(request), path, ProstCodec::default()).await?.into_inner())
    }

    /// Takes an idle stream that has not ended. If there is none, opens one in the background.
    fn take_stream(&self, channels: &Channels, address: &str) -> Option<Box<CallStream<Q, R>>> {
        let pool = &channels.streams;
        while let Some(stream) = pool.with_idle(self.path, address, |idle| idle.streams.pop()) {
            let mut stream: Box<CallStream<Q, R>> =
                stream.downcast().expect("a path has one pair of messages");
            if stream.replies.message().now_or_never().is_none() {
                return Some(stream);
            }
        }
        // The single call reports a bad address.
        if pool.with_idle(self.path, address, IdleStreams::begin_attempt)
            && let Ok(channel) = channels.channel_to(address, self.peer)
        {
            tokio::spawn(Arc::clone(pool).add_stream::<Q, R>(
                channel,
                self.path,
                address.to_owned(),
            ));
        }
        None
    }
}

impl StreamPool {
    fn with_idle<T>(
        &self,
        path: &'static str,
        address: &str,
        change: impl FnOnce(&mut IdleStreams) -> T,
    ) -> T {
        let mut by_path = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let by_address = by_path.entry(path).or_default();
        match by_address.get_mut(address) {
            Some(idle) => change(idle),
            None => change(by_address.entry(address.to_owned()).or_default()),
        }
    }

    async fn add_stream<Q: Message + 'static, R: Message + Default + 'static>(
        self: Arc<Self>,
        channel: Channel,
        path: &'static str,
        address: String,
    ) {
        match timeout(OPEN_INTERVAL, CallStream::<Q, R>::open(channel, path)).await {
            Ok(Ok(stream)) => self.with_idle(path, &address, |idle| {
                idle.attempted = None;
                idle.keep(Box::new(stream));
            }),
            Ok(Err(error)) => tracing::debug!(address, path, %error, "cannot open a call stream"),
            Err(_) => tracing::debug!(address, path, "cannot open a call stream in time"),
        }
    }
}

impl IdleStreams {
    fn keep(&mut self, stream: Box<dyn Any + Send>) {
        if self.streams.len() < IDLE_STREAMS_MAX {
            self.streams.push(stream);
        }
    }

    /// Returns true if the caller may open a stream now.
    fn begin_attempt(&mut self) -> bool {
        let is_due = self.attempted.is_none_or(|at| at.elapsed() >= OPEN_INTERVAL);
        if is_due {
            self.attempted = Some(Instant::now());
        }
        is_due
    }
}

impl<Q: Message + 'static, R: Message + Default + 'static> CallStream<Q, R> {
    async fn open(channel: Channel, path: &'static str) -> Result<Self, Status> {
        let path = format!("{path}{STREAM_SUFFIX}").parse().expect("both are parts of a path");
        let (requests, mut queue) = mpsc::channel(1);
        let body = Request::new(poll_fn(move |context| queue.poll_recv(context)));
        let mut client = ready_client(channel).await?;
        let replies = client.streaming(body, path, ProstCodec::default()).await?.into_inner();
        Ok(Self { requests, replies })
    }

    /// Makes one call; `None` if the stream has ended and the request certainly had no effect.
    async fn exchange(&mut self, request: Q) -> Result<Option<R>, Status> {
        if self.requests.try_send(request).is_err() {
            return Ok(None);
        }
        match self.replies.message().await {
            Err(status) if status.metadata().contains_key(UNREAD_KEY) => Ok(None),
            Ok(None) => Err(Status::unavailable("the stream ended without an answer")),
            answer => answer,
        }
    }
}

async fn ready_client<T>(channel: T) -> Result<Grpc<T>, Status>
where
    T: GrpcService<Body, Error = transport::Error>,
{
    let mut client = Grpc::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    client.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
    Ok(client)
}
