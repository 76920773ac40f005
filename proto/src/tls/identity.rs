//! Identity of a process: its certificate, the private key and the CAs that it trusts.

use std::{
    fmt,
    path::Path,
    sync::{Arc, OnceLock, PoisonError, RwLock},
    time::SystemTime,
};

use ring::hmac::{self, HMAC_SHA256};
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, RootCertStore,
    ServerConfig, SignatureScheme, WantsVerifier,
    client::{Resumption, danger::HandshakeSignatureValid},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{
        NoServerSessionStorage, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{
    CertificateFiles, CertificateRequest, ClientCertificate, Holder, PrivateKey, TlsClient,
    TlsError, TlsServer,
    certificate::{
        Details, authority_expiry, binding_hash, in_words, is_out_of_date, read_pem, roots,
    },
    files::{read, read_if_exists, write_public},
};

/// Asks whether a holder was removed from the cluster.
type IsRevoked = Box<dyn Fn(&Holder) -> bool + Send + Sync>;
/// Asks whether the certificate of an operator was revoked.
type IsClientRevoked = Box<dyn Fn(&ClientCertificate) -> bool + Send + Sync>;

/// Certificate, key and trusted CAs of this process, as they lie in its files. Connections that begin after
/// [`Identity::install`] or [`Identity::reload`] use the new certificate.
pub struct Identity {
    files: CertificateFiles,
    loaded: RwLock<Arc<Loaded>>,
    is_revoked: OnceLock<IsRevoked>,
    is_client_revoked: OnceLock<IsClientRevoked>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holder = self.holder();
        f.debug_struct("Identity").field("holder", &holder).finish_non_exhaustive()
    }
}

impl Identity {
    /// Loads the identity of a node. Returns `None` if the directory has no folder `tls`: the cluster is open.
    pub fn load(dir: &Path) -> Result<Option<Arc<Self>>, TlsError> {
        match dir.join("tls").is_dir() {
            true => Self::open(CertificateFiles::node(dir)).map(Some),
            false => Ok(None),
        }
    }

    /// Loads the identity of the operator, or else that of the node in the same directory.
    pub fn operator(dir: &Path) -> Result<Option<Arc<Self>>, TlsError> {
        let files = CertificateFiles::operator(dir);
        match files.certificate.exists() {
            true => Self::open(files).map(Some),
            false => Self::load(dir),
        }
    }

    /// Loads an identity from any files.
    pub fn open(files: CertificateFiles) -> Result<Arc<Self>, TlsError> {
        let loaded = RwLock::new(Arc::new(Loaded::new(Texts::read(&files)?)?));
        Ok(Arc::new(Self {
            files,
            loaded,
            is_revoked: OnceLock::new(),
            is_client_revoked: OnceLock::new(),
        }))
    }

    pub(super) fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.loaded.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the holder of the certificate. It never changes while the process runs.
    #[must_use]
    pub fn holder(&self) -> Holder {
        self.loaded().details.holder.clone()
    }

    /// Returns the end of the certificate's validity.
    #[must_use]
    pub fn expires_at(&self) -> SystemTime {
        self.loaded().details.expires_at
    }

    /// Returns the time until which clients accept the certificate. Unlike nodes, OpenSSL also heeds the expiry of the CA.
    #[must_use]
    pub fn trusted_until(&self) -> SystemTime {
        let loaded = self.loaded();
        loaded.authority_expires_at.into_iter().fold(loaded.details.expires_at, Ord::min)
    }

    /// Returns true if the certificate's file has another certificate of the CA than `ca.crt`, as after its extension.
    #[must_use]
    pub fn has_stale_chain(&self) -> bool {
        self.loaded().has_stale_chain
    }

    /// Returns the certificate as servers see it.
    #[must_use]
    pub fn client_certificate(&self) -> ClientCertificate {
        self.loaded().presented.clone()
    }

    /// Returns the middle of the certificate's validity, from which on it should be renewed.
    #[must_use]
    pub fn renew_from(&self) -> SystemTime {
        let Details { valid_from, expires_at, .. } = self.loaded().details;
        valid_from + expires_at.duration_since(valid_from).unwrap_or_default() / 2
    }

    /// Returns the host names and addresses in the certificate.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.loaded().details.hosts.clone()
    }

    /// Returns the certificates of the trusted CAs as PEM text.
    #[must_use]
    pub fn authority(&self) -> String {
        self.loaded().texts.authority.clone()
    }

    /// Returns the server side of the internal port. Clients may connect without a certificate, for `Enroll`, but not
    /// for long.
    #[must_use]
    pub fn internal_server(self: &Arc<Self>) -> TlsServer {
        TlsServer::new(Arc::clone(self), &[b"h2"]).closing_strangers()
    }

    /// Returns the server side of a port for SQL, Flight SQL or HTTP, with the protocols to negotiate (ALPN).
    #[must_use]
    pub fn public_server(self: &Arc<Self>, alpn: &[&[u8]]) -> TlsServer {
        TlsServer::new(Arc::clone(self), alpn)
    }

    /// Returns the client side for ports of SQL and HTTP, which presents this certificate.
    #[must_use]
    pub fn client(&self) -> TlsClient {
        TlsClient::with(self.loaded().client.clone())
    }

    /// Derives a secret for a purpose. All access nodes derive the same one, because it depends on the CA's key. A
    /// process without that key depends on its own.
    #[must_use]
    pub fn secret(&self, purpose: &str) -> Secret {
        let loaded = self.loaded();
        let key = loaded.texts.authority_key.as_ref().unwrap_or(&loaded.texts.key);
        let key = hmac::Key::new(HMAC_SHA256, key.pem().trim().as_bytes());
        let tag = hmac::sign(&key, format!("hypertide {purpose}").as_bytes());
        Secret(tag.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Sets the function that knows the removed nodes. Until then, nobody counts as removed.
    ///
    /// It is called for every internal call and every new connection, so it must not block.
    pub fn set_revoked(&self, is_revoked: impl Fn(&Holder) -> bool + Send + Sync + 'static) {
        let first = self.is_revoked.set(Box::new(is_revoked)).is_ok();
        assert!(first, "an identity belongs to one node, which knows the removed ones");
    }

    pub(super) fn is_revoked(&self, holder: &Holder) -> bool {
        self.is_revoked.get().is_some_and(|is_revoked| is_revoked(holder))
    }

    /// Sets the function that knows the revoked certificates of operators. It must not block either.
    pub fn set_revoked_clients(
        &self,
        is_revoked: impl Fn(&ClientCertificate) -> bool + Send + Sync + 'static,
    ) {
        let first = self.is_client_revoked.set(Box::new(is_revoked)).is_ok();
        assert!(first, "an identity belongs to one node, which knows the revocations");
    }

    pub(super) fn is_client_revoked(&self, certificate: &ClientCertificate) -> bool {
        match certificate.holder.is_node() {
            true => self.is_revoked(&certificate.holder),
            false => self.is_client_revoked.get().is_some_and(|is_revoked| is_revoked(certificate)),
        }
    }

    /// Asks for a new certificate for the same key. With a new key, a crash between the replacement of the two files
    /// would leave a pair that does not match.
    pub fn request(&self) -> Result<CertificateRequest, TlsError> {
        self.loaded().texts.key.request()
    }

    /// Saves a renewed certificate and uses it for new connections. Reads and writes files.
    pub fn install(&self, certificate: &str) -> Result<(), TlsError> {
        let texts = Texts { certificate: certificate.to_owned(), ..Texts::read(&self.files)? };
        // A certificate that this process cannot use must not replace the one in the file.
        let loaded = self.check(texts)?;
        write_public(&self.files.certificate, certificate)?;
        self.replace(loaded);
        Ok(())
    }

    /// Loads the files again if they have changed, and returns true if they have. After an error, the identity stays as
    /// it was: the files may be in the middle of a change. Reads files.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let texts = Texts::read(&self.files)?;
        if texts == self.loaded().texts {
            return Ok(false);
        }
        self.replace(self.check(texts)?);
        Ok(true)
    }

    fn check(&self, texts: Texts) -> Result<Loaded, TlsError> {
        let loaded = Loaded::new(texts)?;
        let (old, new) = (self.holder(), &loaded.details.holder);
        if old != *new {
            let reason = format_args!("it belongs to {new}, and this process is {old}");
            return Err(TlsError::invalid("the new certificate", reason));
        }
        Ok(loaded)
    }

    fn replace(&self, loaded: Loaded) {
        *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
    }
}

/// A secret of 32 bytes. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl Secret {
    /// Returns the bytes.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

/// Contents of the files.
#[derive(Clone, PartialEq, Eq)]
struct Texts {
    authority: String,
    certificate: String,
    key: PrivateKey,
    /// Key of the CA, which access nodes have.
    authority_key: Option<PrivateKey>,
}

impl Texts {
    fn read(files: &CertificateFiles) -> Result<Self, TlsError> {
        let authority_key = read_if_exists(&files.authority_key())?;
        Ok(Self {
            authority: read(&files.authority)?,
            certificate: read(&files.certificate)?,
            key: PrivateKey::from_pem(&read(&files.key)?)?,
            authority_key: authority_key.map(|key| PrivateKey::from_pem(&key)).transpose()?,
        })
    }
}

/// An identity as it was loaded last, ready for use in connections.
pub(super) struct Loaded {
    texts: Texts,
    details: Details,
    presented: ClientCertificate,
    authority_expires_at: Option<SystemTime>,
    has_stale_chain: bool,
    /// Data of the channel binding `tls-server-end-point` for connections to this certificate.
    pub(super) binding_hash: Option<Vec<u8>>,
    /// Without ALPN, which each port adds.
    pub(super) server: ServerConfig,
    /// Without ALPN.
    pub(super) client: ClientConfig,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Loaded {
    fn new(texts: Texts) -> Result<Self, TlsError> {
        let chain = read_pem("the certificate", &texts.certificate)?;
        let trusted = read_pem("ca.crt", &texts.authority)?;
        let roots = Arc::new(roots(&trusted)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let verifier = verifier.allow_unauthenticated().build();
        let verifier = verifier.map_err(|error| TlsError::invalid("ca.crt", error))?;
        let unusable = |error: rustls::Error| {
            TlsError::invalid("the files of the certificate do not match", in_words(&error))
        };
        let (own, others) = chain.split_first().expect("the reader returns one or more");
        // A node may start with an expired certificate, to renew it.
        if let Err(error) = verifier.verify_client_cert(own, others, UnixTime::now())
            && !is_out_of_date(&error)
        {
            return Err(unusable(error));
        }
        let (details, binding_hash) = (Details::read(own)?, binding_hash(own));
        let presented = ClientCertificate::read(own)?;
        let authority_expires_at = authority_expiry(&chain, &trusted)?;
        let has_stale_chain = others.last().is_some_and(|authority| !trusted.contains(authority));
        let late = Arc::new(LateVerifier(Arc::clone(&verifier)));
        let mut server = versions(ServerConfig::builder_with_provider(provider()))
            .with_client_cert_verifier(late)
            .with_single_cert(chain.clone(), texts.key.der()?)
            .map_err(unusable)?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let mut client = versions(ClientConfig::builder_with_provider(provider()))
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, texts.key.der()?)
            .map_err(unusable)?;
        client.resumption = Resumption::disabled();
        Ok(Self {
            texts,
            details,
            presented,
            authority_expires_at,
            has_stale_chain,
            binding_hash,
            server,
            client,
            verifier,
        })
    }

    /// Returns a client's certificate, or the reason why it is not valid.
    pub(super) fn identify(
        &self,
        chain: &[CertificateDer<'_>],
    ) -> Result<ClientCertificate, String> {
        let (own, others) = chain.split_first().ok_or("the client sent no certificate")?;
        let verified = self.verifier.verify_client_cert(own, others, UnixTime::now());
        verified.map_err(|error| in_words(&error))?;
        ClientCertificate::read(own).map_err(|error| error.to_string())
    }
}

/// Returns the cryptographic functions for TLS.
#[expect(
    deprecated,
    reason = "ring lacks key exchange that withstands quantum computers, but compiles much faster than aws-lc-rs"
)]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Allows TLS 1.2 and 1.3.
pub(super) fn versions<S: rustls::ConfigSide>(
    builder: ConfigBuilder<S, rustls::WantsVersions>,
) -> ConfigBuilder<S, WantsVerifier> {
    builder.with_safe_default_protocol_versions().expect("ring supports both versions")
}

/// Returns a configuration of a client without a certificate.
pub(super) fn anonymous_client(roots: RootCertStore) -> ClientConfig {
    let mut client = versions(ClientConfig::builder_with_provider(provider()))
        .with_root_certificates(roots)
        .with_no_client_auth();
    client.resumption = Resumption::disabled();
    client
}

/// Accepts every client certificate during the handshake, if the client has its key. [`Loaded::identify`] checks the
/// certificate afterwards, so that a refused client gets an answer in words.
#[derive(Debug)]
struct LateVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for LateVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
