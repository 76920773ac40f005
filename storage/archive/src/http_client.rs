//! HTTP/1 connections to one S3 server, over the TLS of the cluster's other clients.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Uri, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use hypertide_proto::tls::{ServerCheck, TlsClient};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpService,
    },
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::Error;

const IDLE_MAX: usize = 32;
const ANSWER_BYTES_MAX: usize = 1 << 30;
/// Time limit for a request with its answer.
pub(crate) const REQUEST_TIME: Duration = Duration::from_secs(60);

type Sender = http1::SendRequest<HttpRequestBody>;
type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Debug)]
pub(crate) struct ConnectionPool {
    host: String,
    port: u16,
    tls: Option<TlsClient>,
    idle: Arc<Mutex<Vec<Sender>>>,
}

impl ConnectionPool {
    /// With `authorities`, a PEM text, the connections are encrypted.
    pub(crate) fn new(endpoint: &Uri, authorities: Option<&str>) -> Result<Self, Error> {
        let tls = authorities
            .map(|text| TlsClient::for_foreign_server(ServerCheck::AuthorityAndHost(text), None));
        let tls = tls.transpose().map_err(|error| Error::Refused(error.to_string()))?;
        let invalid =
            || Error::Refused(format!("the endpoint {endpoint} has no valid host and port"));
        let url: url::Url = endpoint.to_string().parse().map_err(|_| invalid())?;
        let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or_else(invalid)?;
        Ok(Self { host: host.to_owned(), port, tls, idle: Arc::default() })
    }

    async fn take_connection(&self) -> Result<Sender, Failure> {
        let take_idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        while let Some(mut sender) = take_idle() {
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let stream = TcpStream::connect(format!("{}:{}", self.host, self.port)).await?;
        stream.set_nodelay(true)?;
        match &self.tls {
            Some(tls) => shake_hands(tls.connect(&self.host, stream).await?).await,
            None => shake_hands(stream).await,
        }
    }

    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        let mut sender = self.take_connection().await?;
        let host = request.uri().authority().ok_or("a request has no host")?.as_str().parse()?;
        request.headers_mut().entry(header::HOST).or_insert(host);
        *request.uri_mut() =
            request.uri().path_and_query().ok_or("a request has no path")?.as_str().parse()?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < IDLE_MAX {
            idle.push(sender);
        }
        let body = if head.status.is_success() { body } else { error_code(&body) };
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Returns the code in the body of a refusal. The rest may repeat the key, the token and the signature.
pub(crate) fn error_code(body: &[u8]) -> Bytes {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    String::from_iter(code.chars().take_while(char::is_ascii_alphanumeric).take(64)).into()
}

async fn shake_hands(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Sender, Failure> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Its errors reach the sender.
    tokio::spawn(connection);
    Ok(sender)
}

#[async_trait]
impl HttpService for ConnectionPool {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answer = tokio::time::timeout(REQUEST_TIME, self.exchange(request)).await;
        // Every request may be repeated, since no object gets a second content.
        answer
            .map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?
            .map_err(|error| HttpError::new_boxed(HttpErrorKind::Request, error))
    }
}

impl HttpConnector for ConnectionPool {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
