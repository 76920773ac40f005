//! Accepts connections for a server, and completes their TLS handshakes at the same time.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::{Sleep, sleep, timeout},
};
use tonic::codegen::tokio_stream::Stream;

use super::{ServerStream, TlsServer, refusal::refuse_plain_text};

/// Time limit for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Greatest number of unfinished handshakes. One more ends the oldest, so that idle connections cannot keep others out.
const HANDSHAKES_MAX: usize = 512;
/// Pause after the system refused to accept a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// First byte of every TLS connection: the record type of a handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The connections to a listener, plain or encrypted. The stream never ends.
///
/// On an encrypted port, a client that speaks gRPC or HTTP without TLS gets an answer that says so.
#[derive(Debug)]
pub struct Incoming {
    listener: TcpListener,
    tls: Option<TlsServer>,
    handshakes: JoinSet<Option<ServerStream>>,
    /// The handshakes in the order in which they began, and finished ones among them.
    begun: VecDeque<AbortHandle>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Incoming {
    /// Accepts the connections of a listener; encrypted ones only if there is a server side of TLS.
    #[must_use]
    pub fn new(listener: TcpListener, tls: Option<TlsServer>) -> Self {
        let (handshakes, begun) = (JoinSet::new(), VecDeque::new());
        Self { listener, tls, handshakes, begun, pause: None }
    }

    /// Returns the next connection whose handshake is complete.
    pub async fn accept(&mut self) -> ServerStream {
        poll_fn(|context| self.poll_connection(context)).await
    }

    /// Returns the address of the listener.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn poll_connection(&mut self, context: &mut Context<'_>) -> Poll<ServerStream> {
        loop {
            match self.handshakes.poll_join_next(context) {
                Poll::Ready(Some(Ok(Some(stream)))) => return Poll::Ready(stream),
                Poll::Ready(Some(Err(error))) if error.is_panic() => {
                    tracing::error!(%error, "a TLS handshake panicked");
                    continue;
                }
                // The handshake failed or was ended.
                Poll::Ready(Some(_)) => continue,
                Poll::Ready(None) | Poll::Pending => {}
            }
            let stream = ready!(self.poll_accept(context));
            match self.tls.clone() {
                None => return Poll::Ready(ServerStream::plain(stream)),
                Some(tls) => self.begin_handshake(stream, tls),
            }
        }
    }

    fn begin_handshake(&mut self, stream: TcpStream, tls: TlsServer) {
        if self.begun.len() >= HANDSHAKES_MAX {
            self.begun.retain(|handshake| !handshake.is_finished());
        }
        if self.begun.len() >= HANDSHAKES_MAX
            && let Some(oldest) = self.begun.pop_front()
        {
            oldest.abort();
        }
        let handshake = async move {
            let shaken = timeout(HANDSHAKE_TIMEOUT, shake(stream, &tls)).await;
            shaken.ok().flatten()
        };
        self.begun.push_back(self.handshakes.spawn(handshake));
    }

    /// Returns the next accepted connection. An error of the system causes a pause.
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<TcpStream> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
                self.pause = None;
            }
            match ready!(self.listener.poll_accept(context)) {
                Ok((stream, _)) => {
                    super::set_socket_options(&stream);
                    return Poll::Ready(stream);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                }
            }
        }
    }
}

impl Stream for Incoming {
    type Item = io::Result<ServerStream>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<ServerStream>>> {
        self.poll_connection(context).map(|stream| Some(Ok(stream)))
    }
}

/// Completes a handshake. Returns `None` if the client left or does not speak TLS.
async fn shake(stream: TcpStream, tls: &TlsServer) -> Option<ServerStream> {
    let mut first = [0; 3];
    let length = stream.peek(&mut first).await.ok()?;
    match first.get(..length)? {
        // The client only tested whether the port is open.
        [] => None,
        [TLS_HANDSHAKE, ..] => {
            let address = stream.peer_addr().ok()?;
            let accepted = tls.accept(stream).await;
            accepted.inspect_err(|error| tracing::debug!(%address, "{error}")).ok()
        }
        first => {
            let failed = refuse_plain_text(stream, first).await.err();
            if let Some(error) = failed {
                tracing::debug!(%error, "a client without TLS left before the answer");
            }
            None
        }
    }
}
