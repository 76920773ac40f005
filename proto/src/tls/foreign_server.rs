//! Client side of TLS towards a PostgreSQL server outside the cluster, with the checks of libpq's `sslmode`.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{
        WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};

use super::{
    TlsClient, TlsError,
    certificate::read_pem,
    identity::{provider, versions},
};

/// The certificates that a foreign server may have.
#[derive(Clone, Copy, Debug)]
pub enum ServerCheck<'a> {
    /// Any: the connection is only encrypted.
    Nothing,
    /// One in this PEM text, or one that a CA in it has issued.
    Authority(&'a str),
    /// The same, and it must name the host.
    AuthorityAndHost(&'a str),
}

impl TlsClient {
    /// Creates a client for a foreign server. `own` has the client's certificate and its key as PEM texts.
    pub fn for_foreign_server(
        check: ServerCheck<'_>,
        own: Option<(&str, &str)>,
    ) -> Result<Self, TlsError> {
        let trusted = match check {
            ServerCheck::Nothing => None,
            ServerCheck::Authority(text) | ServerCheck::AuthorityAndHost(text) => {
                Some(read_pem("sslrootcert", text)?)
            }
        };
        let verifier = ForeignVerifier {
            trusted,
            checks_host: matches!(check, ServerCheck::AuthorityAndHost(_)),
            algorithms: provider().signature_verification_algorithms,
        };
        let builder = versions(ClientConfig::builder_with_provider(provider()))
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let Some((certificate, key)) = own else {
            return Ok(Self::with(builder.with_no_client_auth()));
        };
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
            TlsError::invalid("sslkey", "it contains no unencrypted key in PEM form")
        })?;
        let config = builder.with_client_auth_cert(read_pem("sslcert", certificate)?, key);
        config.map(Self::with).map_err(|error| TlsError::invalid("sslcert", error))
    }
}

#[derive(Debug)]
struct ForeignVerifier {
    /// `None` accepts every certificate.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ForeignVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(certificate)?;
        // A self-signed certificate is usually marked as a CA, and then cannot end a chain.
        if !trusted.iter().any(|known| known.as_ref() == certificate.as_ref()) {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, chain, now, algorithms)?;
        }
        if self.checks_host {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // `openssl x509 -req` makes certificates of version 1, which rustls itself does not read.
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
            .map_err(|_| rustls::Error::InvalidCertificate(CertificateError::BadEncoding))?;
        let key = parsed.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
