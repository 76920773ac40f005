//! Encrypted connections between nodes, for tonic's channels.

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::codegen::{BoxFuture, Service, http::Uri};

use super::{
    Holder, INTERNAL_NAME, Identity, TlsClient, TlsError,
    certificate::{Details, fingerprint, roots},
    client::{explained, server_name},
    identity::{anonymous_client, provider},
};

/// Time limit for the TCP connection, and for the handshake after it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);

/// Basis on which a client trusts the server.
#[derive(Clone, Debug)]
pub(crate) enum Trust {
    /// The CA of the process's own certificate, which it presents to the server.
    Identity(Arc<Identity>),
    /// The CA with this fingerprint, known from a token. The client has no certificate yet.
    Fingerprint([u8; 32]),
    /// The host name in the address, as for other clients of SQL.
    Host(TlsClient),
}

/// Kind of node that a client expects at an address. Without this check, a data node could answer in the name of an
/// access node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpectedPeer {
    /// An access node or a data node.
    Any,
    /// An access node.
    Access,
    /// A data node.
    Data,
}

/// Connects to nodes by TLS with HTTP/2.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    trust: Trust,
    expected: ExpectedPeer,
}

impl Connector {
    pub(crate) const fn new(trust: Trust, expected: ExpectedPeer) -> Self {
        Self { trust, expected }
    }

    async fn connect(self, address: String) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let late = |what| {
            let text = format!("{what} {address} timed out");
            io::Error::new(io::ErrorKind::TimedOut, text)
        };
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await;
        let stream = connected.map_err(|_| late("connection to"))?.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot connect to {address}: {error}"))
        })?;
        stream.set_nodelay(true)?;
        let (config, name) = self.target(&address).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
        let shaken = timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let stream = shaken.map_err(|_| late("TLS handshake with"))?;
        let stream = stream.map_err(|error| explained(&address, &error))?;
        self.check_server(&stream).map_err(|reason| {
            let text = format!("no encrypted connection to {address}: {reason}");
            io::Error::new(io::ErrorKind::PermissionDenied, text)
        })?;
        Ok(TokioIo::new(stream))
    }

    /// Returns the configuration for a connection and the name to verify.
    fn target(&self, address: &str) -> Result<(ClientConfig, ServerName<'static>), TlsError> {
        let (mut config, name) = match &self.trust {
            Trust::Identity(identity) => (identity.loaded().client.clone(), INTERNAL_NAME),
            Trust::Fingerprint(fingerprint) => {
                let mut config = anonymous_client(roots(&[])?);
                let verifier = FingerprintVerifier::new(*fingerprint);
                config.dangerous().set_certificate_verifier(Arc::new(verifier));
                (config, INTERNAL_NAME)
            }
            Trust::Host(client) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                (client.config().clone(), host)
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok((config, server_name(name)?))
    }

    /// Refuses nodes of the wrong kind and removed ones.
    fn check_server(&self, stream: &TlsStream<TcpStream>) -> Result<(), String> {
        if matches!(self.trust, Trust::Host(_)) {
            return Ok(());
        }
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = chain.first().ok_or("the server has no certificate")?;
        let holder = Details::read(certificate).map_err(|error| error.to_string())?.holder;
        let fits = match self.expected {
            ExpectedPeer::Any => holder.is_node(),
            ExpectedPeer::Access => matches!(holder, Holder::Access(_)),
            ExpectedPeer::Data => matches!(holder, Holder::Data(_)),
        };
        if !fits {
            return Err(format!("the node there is {holder}, which is of another kind"));
        }
        match &self.trust {
            Trust::Identity(identity) if identity.is_revoked(&holder) => Err(match holder {
                Holder::Data(_) => "the data node there was removed from the cluster".to_owned(),
                _ => format!("{holder} was removed from the cluster"),
            }),
            _ => Ok(()),
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let address = uri.authority().map(|authority| authority.as_str().to_owned());
        let connector = self.clone();
        Box::pin(async move {
            let missing = || io::Error::new(io::ErrorKind::InvalidInput, "there is no address");
            connector.connect(address.ok_or_else(missing)?).await
        })
    }
}

/// Trusts servers whose certificate was issued by the CA with a known fingerprint. The server sends the CA's certificate
/// with its own.
#[derive(Debug)]
pub(super) struct FingerprintVerifier {
    fingerprint: [u8; 32],
    provider: Arc<CryptoProvider>,
}

impl FingerprintVerifier {
    pub(super) fn new(fingerprint: [u8; 32]) -> Self {
        Self { fingerprint, provider: provider() }
    }
}

impl ServerCertVerifier for FingerprintVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let known = others.iter().find(|other| fingerprint(other) == self.fingerprint);
        let foreign = || {
            let text = "the cluster there is not the one that issued the token";
            rustls::Error::General(text.to_owned())
        };
        let authority = known.ok_or_else(foreign)?.clone().into_owned();
        let failed = |error: &dyn std::fmt::Display| rustls::Error::General(error.to_string());
        let roots = Arc::new(roots(&[authority]).map_err(|error| failed(&error))?);
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&self.provider));
        let verifier = verifier.build().map_err(|error| failed(&error))?;
        verifier.verify_server_cert(own, others, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
