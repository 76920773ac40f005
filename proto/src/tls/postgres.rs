//! TLS for `tokio_postgres`, with channel binding.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::{
    Client, Connection, Socket,
    tls::{ChannelBinding, MakeTlsConnect, TlsConnect},
};
use tokio_rustls::client::TlsStream;
use tonic::codegen::BoxFuture;

use super::{TlsClient, TlsError, certificate::binding_hash};

/// Connector for `tokio_postgres`. It verifies the server as its [`TlsClient`] does.
#[derive(Clone, Debug)]
pub struct PostgresTls {
    client: TlsClient,
    host: String,
}

impl PostgresTls {
    /// Connects by this client side of TLS.
    #[must_use]
    pub const fn new(client: TlsClient) -> Self {
        Self { client, host: String::new() }
    }
}

impl<S> MakeTlsConnect<S> for PostgresTls
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    type Stream = PostgresStream<S>;
    type TlsConnect = Self;
    type Error = TlsError;

    fn make_tls_connect(&mut self, host: &str) -> Result<Self, TlsError> {
        Ok(Self { client: self.client.clone(), host: host.to_owned() })
    }
}

impl<S> TlsConnect<S> for PostgresTls
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    type Stream = PostgresStream<S>;
    type Error = TlsError;
    type Future = BoxFuture<PostgresStream<S>, TlsError>;

    fn connect(self, stream: S) -> Self::Future {
        Box::pin(async move { Ok(PostgresStream(self.client.connect(&self.host, stream).await?)) })
    }
}

/// An encrypted connection to a PostgreSQL endpoint.
#[derive(Debug)]
pub struct PostgresStream<S>(TlsStream<S>);

impl<S> PostgresStream<S> {
    /// Returns the hash of the server's certificate, for channel binding.
    pub fn server_hash(&self) -> Option<Vec<u8>> {
        self.0.get_ref().1.peer_certificates()?.first().and_then(binding_hash)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> tokio_postgres::tls::TlsStream for PostgresStream<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.server_hash().map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PostgresStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PostgresStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Starts a task that drives the connection of a client, plain or encrypted, and returns the client.
pub fn attend<T>(client: Client, connection: Connection<Socket, T>) -> Client
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    tokio::spawn(async move {
        // The client's own calls report the same error.
        drop(connection.await);
    });
    client
}
