//! Client side of TLS for the ports of SQL, Flight SQL and HTTP, which verifies the server by its host name.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    TlsError,
    certificate::{in_words, read_pem, roots},
    identity::anonymous_client,
};

/// Connects to servers whose certificate a trusted CA issued for their host name.
#[derive(Clone, Debug)]
pub struct TlsClient(Arc<ClientConfig>);

impl TlsClient {
    /// Trusts the CAs in a PEM text, the content of `ca.crt`. Connections present no client certificate.
    pub fn new(authority: &str) -> Result<Self, TlsError> {
        Ok(Self::with(anonymous_client(roots(&read_pem("ca.crt", authority)?)?)))
    }

    pub(super) fn with(config: ClientConfig) -> Self {
        Self(Arc::new(config))
    }

    pub(super) fn config(&self) -> &ClientConfig {
        &self.0
    }

    /// Completes the handshake with the server `host`, which is a name or an IP address. Has no time limit of its own.
    pub async fn connect<S>(&self, host: &str, stream: S) -> Result<TlsStream<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = server_name(host)?;
        let connector = TlsConnector::from(Arc::clone(&self.0));
        Ok(connector.connect(name, stream).await.map_err(|error| explained(host, &error))?)
    }
}

/// Returns the name to verify for a host name or an IP address, which may be in brackets.
pub(super) fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    name.map_err(|error| TlsError::invalid(format_args!("host {host:?}"), error))
}

/// Names the server in an error of a handshake, and explains the error. Its kind stays.
pub(super) fn explained(server: &str, error: &io::Error) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let reason = match inner {
        // The first bytes of the server were no TLS record.
        Some(rustls::Error::InvalidMessage(_)) => {
            "it does not answer by TLS; is its cluster an open one?".to_owned()
        }
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => {
            "this port serves another protocol".to_owned()
        }
        Some(inner) => in_words(inner),
        None if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
            "it closed the connection instead of answering by TLS".to_owned()
        }
        None => error.to_string(),
    };
    io::Error::new(error.kind(), format!("no encrypted connection to {server}: {reason}"))
}
