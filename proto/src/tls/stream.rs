//! Accepted connections: the stream, and the identity of the client at its other end.

use std::{
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Sleep, sleep},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tonic::{Request, transport::server::Connected};

use super::{ClientCertificate, Holder, Identity, TlsError, certificate::in_words};

/// Lifetime of a connection to the internal port without a valid certificate. A new node needs it for one call.
const STRANGER_LIFETIME: Duration = Duration::from_secs(30);

/// Number of the connections that this process has accepted.
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

/// The client at the other end of an accepted connection. gRPC handlers find it by [`Caller::of`].
#[derive(Clone, Debug)]
pub struct Caller {
    address: Option<SocketAddr>,
    /// `None` for a plain connection.
    cipher_suite: Option<rustls::CipherSuite>,
    connection: u64,
    /// The certificate, or the reason why it is not valid.
    certificate: Option<Result<ClientCertificate, Arc<str>>>,
}

impl Caller {
    /// Returns the sender of a request. `None` if the server does not accept its connections by
    /// [`Incoming`](super::Incoming).
    #[must_use]
    pub fn of<T>(request: &Request<T>) -> Option<&Self> {
        request.extensions().get()
    }

    /// Returns the address of the client, unless it disconnected at once.
    #[must_use]
    pub const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns the number of the connection. Unlike the address, no later connection has it.
    #[must_use]
    pub const fn connection(&self) -> u64 {
        self.connection
    }

    /// Returns true if the connection uses TLS.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.cipher_suite.is_some()
    }

    /// Returns the name of the cipher suite, such as `TLS13_AES_256_GCM_SHA384`; `None` for a plain connection.
    #[must_use]
    pub fn cipher_suite(&self) -> Option<&'static str> {
        self.cipher_suite?.as_str()
    }

    /// Returns the holder of the client's certificate. `None` if the client presented no valid certificate.
    #[must_use]
    pub fn holder(&self) -> Option<&Holder> {
        self.certificate().map(|certificate| &certificate.holder)
    }

    /// Returns the client's certificate if it is valid. It may be revoked nevertheless.
    #[must_use]
    pub fn certificate(&self) -> Option<&ClientCertificate> {
        self.certificate.as_ref().and_then(|certificate| certificate.as_ref().ok())
    }

    /// Returns the reason why the certificate that the client presented is not valid.
    #[must_use]
    pub fn refusal(&self) -> Option<&str> {
        self.certificate
            .as_ref()
            .and_then(|certificate| certificate.as_ref().err())
            .map(|why| &**why)
    }

    #[cfg(test)]
    pub(super) fn with(certificate: Option<Result<Holder, Arc<str>>>) -> Self {
        let key = crate::ids::CertificateId([0; 16]);
        let of_holder = |holder| ClientCertificate {
            holder,
            key,
            issued_ms: 0,
            home: None,
            names: Arc::default(),
        };
        let certificate = certificate.map(|holder| holder.map(of_holder));
        Self {
            address: None,
            connection: 0,
            cipher_suite: Some(rustls::CipherSuite::TLS13_AES_256_GCM_SHA384),
            certificate,
        }
    }
}

/// A plain or encrypted connection from a client. Written bytes are sent by `flush` at the latest.
pub struct ServerStream {
    io: Io,
    caller: Caller,
    binding_hash: Option<Vec<u8>>,
    /// End of a connection without a valid certificate.
    end: Option<Pin<Box<Sleep>>>,
}

enum Io {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

impl fmt::Debug for ServerStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerStream").field("caller", &self.caller).finish_non_exhaustive()
    }
}

impl ServerStream {
    /// Takes an unencrypted connection.
    #[must_use]
    pub fn plain(stream: TcpStream) -> Self {
        let address = stream.peer_addr().ok();
        let connection = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let caller = Caller { address, connection, cipher_suite: None, certificate: None };
        Self { io: Io::Plain(stream), caller, binding_hash: None, end: None }
    }

    /// Returns the client.
    #[must_use]
    pub const fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the data of the channel binding `tls-server-end-point` for SCRAM-SHA-256-PLUS. `None` for a plain
    /// connection and for certificates without such data.
    #[must_use]
    pub fn certificate_hash(&self) -> Option<&[u8]> {
        self.binding_hash.as_deref()
    }

    /// Returns the protocol that client and server agreed on (ALPN).
    #[must_use]
    pub fn protocol(&self) -> Option<&[u8]> {
        match &self.io {
            Io::Plain(_) => None,
            Io::Encrypted(stream) => stream.get_ref().1.alpn_protocol(),
        }
    }
}

impl Connected for ServerStream {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(end) = &mut self.end
            && end.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Io::Encrypted(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Io::Encrypted(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Io::Encrypted(stream) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.io {
            Io::Plain(stream) => stream.is_write_vectored(),
            Io::Encrypted(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_flush(context),
            Io::Encrypted(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Io::Encrypted(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// Server side of TLS for one port. Each connection uses the certificate that the identity has at that moment.
#[derive(Clone, Debug)]
pub struct TlsServer {
    identity: Arc<Identity>,
    alpn: Vec<Vec<u8>>,
    closes_strangers: bool,
}

impl TlsServer {
    pub(super) fn new(identity: Arc<Identity>, alpn: &[&[u8]]) -> Self {
        let alpn = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        Self { identity, alpn, closes_strangers: false }
    }

    /// Closes connections without a valid certificate after [`STRANGER_LIFETIME`].
    pub(super) fn closing_strangers(self) -> Self {
        Self { closes_strangers: true, ..self }
    }

    /// Completes the handshake with a client. Has no time limit of its own.
    pub async fn accept(&self, stream: TcpStream) -> Result<ServerStream, TlsError> {
        let address = stream.peer_addr().ok();
        let loaded = self.identity.loaded();
        let mut config = loaded.server.clone();
        config.alpn_protocols.clone_from(&self.alpn);
        let accepted = TlsAcceptor::from(Arc::new(config)).accept(stream).await;
        let stream = accepted.map_err(|error| {
            let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
            let reason = inner.map_or_else(|| error.to_string(), in_words);
            io::Error::new(error.kind(), format!("the TLS handshake failed: {reason}"))
        })?;
        let chain = stream.get_ref().1.peer_certificates();
        let certificate = chain.map(|chain| loaded.identify(chain).map_err(Arc::from));
        let connection = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let cipher_suite =
            stream.get_ref().1.negotiated_cipher_suite().map(|chosen| chosen.suite());
        let caller = Caller { address, connection, cipher_suite, certificate };
        let stranger = self.closes_strangers && caller.holder().is_none();
        Ok(ServerStream {
            io: Io::Encrypted(Box::new(stream)),
            caller,
            binding_hash: loaded.binding_hash.clone(),
            end: stranger.then(|| Box::pin(sleep(STRANGER_LIFETIME))),
        })
    }
}
