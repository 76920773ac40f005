//! The cluster's certificate authority (CA). Each access node has its key and issues the certificates of new nodes.

use std::{
    fmt,
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType, SerialNumber, string::Ia5String,
};
use rustls::pki_types::{CertificateDer, DnsName};
use x509_parser::time::ASN1Time;

use super::{
    CertificateFiles, CertificateRequest, Credentials, Holder, INTERNAL_NAME, PrivateKey, TlsError,
    certificate::{fingerprint, parse, read_pem, to_pem},
    client_certificate::{HOME_URN, ISSUED_URN},
    files::{read, read_if_exists, write_public},
    holder::SCHEME,
    random_bytes, write_private,
};
use crate::ids::AccessId;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const AUTHORITY_VALIDITY: Duration = DAY.saturating_mul(3652);
const NODE_VALIDITY: Duration = DAY.saturating_mul(90);
/// Validity for operators and roles. Nothing renews their certificates by itself, except next to an access node.
pub(super) const PERSON_VALIDITY: Duration = DAY.saturating_mul(365);
/// Certificates are valid from this time before their creation, for machines whose clocks are behind.
pub(super) const CLOCK_GAP: Duration = DAY;
/// Hosts in the certificates of all nodes, so that clients on the same machine can verify them.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Certificate and key of the cluster's CA. `Debug` hides the key.
pub struct Authority {
    /// Content of `ca.crt`: during a change of the CA there are several certificates.
    certificates: String,
    /// The certificate that belongs to the key.
    own: CertificateDer<'static>,
    key: PrivateKey,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("certificates", &self.certificates)
            .finish_non_exhaustive()
    }
}

impl Authority {
    /// Creates the CA of a new cluster, valid for ten years.
    pub fn create() -> Result<Self, TlsError> {
        Self::create_at(SystemTime::now())
    }

    pub(super) fn create_at(now: SystemTime) -> Result<Self, TlsError> {
        let key = PrivateKey::generate()?;
        let mut params = draft(now, AUTHORITY_VALIDITY)?;
        // Each CA has a name of its own, so that errors tell a foreign certificate from a forged one.
        let number = u32::from_be_bytes(random_bytes());
        params.distinguished_name.push(DnType::CommonName, format!("Hypertide CA {number:08x}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key.signer()?).map_err(not_issued)?;
        Self::from_pem(&to_pem(certificate.der()), key)
    }

    /// Loads the CA from the directory of a node. Returns `None` if the node does not have the key.
    pub fn load(dir: &Path) -> Result<Option<Self>, TlsError> {
        let files = CertificateFiles::node(dir);
        let Some(key) = read_if_exists(&files.authority_key())? else { return Ok(None) };
        let certificates = read(&files.authority)?;
        Self::from_pem(&certificates, PrivateKey::from_pem(&key)?).map(Some)
    }

    /// Takes the content of `ca.crt` and the key that belongs to one of its certificates.
    pub fn from_pem(certificates: &str, key: PrivateKey) -> Result<Self, TlsError> {
        let signer = key.signer()?;
        let public = signer.subject_public_key_info();
        let belongs = |certificate: &CertificateDer<'_>| {
            parse(certificate).is_ok_and(|own| own.public_key().raw == public && own.is_ca())
        };
        let own = read_pem("ca.crt", certificates)?.into_iter().find(belongs);
        let own = own.ok_or_else(|| {
            TlsError::invalid("the key of the CA", "no CA certificate in ca.crt belongs to it")
        })?;
        let issuer = Issuer::from_ca_cert_der(&own, signer).map_err(not_issued)?;
        Ok(Self { certificates: certificates.to_owned(), own, key, issuer })
    }

    /// Saves certificate and key in the directory of an access node.
    pub fn save(&self, dir: &Path) -> Result<(), TlsError> {
        let files = CertificateFiles::node(dir);
        write_private(&files.authority_key(), self.key.pem())?;
        write_public(&files.authority, &self.certificates)
    }

    /// Returns the content of `ca.crt`, which is no secret.
    #[must_use]
    pub fn certificates(&self) -> &str {
        &self.certificates
    }

    /// Returns the key. Only access nodes may get it.
    #[must_use]
    pub const fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// Returns the SHA-256 fingerprint of the certificate, by which a new node recognises the cluster.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.own)
    }

    /// Issues a certificate. Returns the content of its file: the certificate, then that of the CA.
    ///
    /// `hosts` are the names and addresses under which clients reach a node; others than nodes have none.
    pub fn issue(
        &self,
        request: &CertificateRequest,
        holder: &Holder,
        hosts: &[String],
    ) -> Result<String, TlsError> {
        self.issue_at(SystemTime::now(), request, holder, hosts)
    }

    pub(super) fn issue_at(
        &self,
        now: SystemTime,
        request: &CertificateRequest,
        holder: &Holder,
        hosts: &[String],
    ) -> Result<String, TlsError> {
        self.sign(&holder_draft(now, holder, hosts)?, request)
    }

    /// Issues an operator's certificate. With a `home`, it is valid only while that access node belongs to the cluster.
    pub fn issue_operator(
        &self,
        request: &CertificateRequest,
        home: Option<AccessId>,
    ) -> Result<String, TlsError> {
        let mut params = holder_draft(SystemTime::now(), &Holder::Operator, &[])?;
        if let Some(AccessId(home)) = home {
            params.subject_alt_names.push(uri_name(format!("{HOME_URN}{home}"))?);
        }
        self.sign(&params, request)
    }

    pub(super) fn sign(
        &self,
        params: &CertificateParams,
        request: &CertificateRequest,
    ) -> Result<String, TlsError> {
        let public = request.public_key()?;
        let certificate = params.signed_by(&public, &self.issuer).map_err(not_issued)?;
        Ok(to_pem(certificate.der()) + &to_pem(&self.own))
    }

    /// Creates a key and issues a certificate for it.
    pub fn issue_new(&self, holder: &Holder, hosts: &[String]) -> Result<Credentials, TlsError> {
        let key = PrivateKey::generate()?;
        let certificate = self.issue(&key.request()?, holder, hosts)?;
        Ok(Credentials { certificate, key, authority: self.certificates.clone() })
    }
}

/// Returns the unsigned certificate of a holder.
pub(super) fn holder_draft(
    now: SystemTime,
    holder: &Holder,
    hosts: &[String],
) -> Result<CertificateParams, TlsError> {
    let validity = if holder.is_node() { NODE_VALIDITY } else { PERSON_VALIDITY };
    let mut params = draft(now, validity)?;
    params.use_authority_key_identifier_extension = true;
    params.distinguished_name.push(DnType::CommonName, holder.to_string());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.subject_alt_names = vec![uri_name(format!("{SCHEME}{holder}"))?];
    if holder.is_node() {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        params.subject_alt_names.extend(node_names(hosts)?);
    } else if !hosts.is_empty() {
        return Err(TlsError::invalid(holder, "only the certificates of nodes name hosts"));
    } else {
        // The validity has whole seconds, within which a script can drop a role, create it again and certify it.
        let issued_ms =
            now.duration_since(UNIX_EPOCH).expect("the draft has checked it").as_millis();
        params.subject_alt_names.push(uri_name(format!("{ISSUED_URN}{issued_ms}"))?);
    }
    Ok(params)
}

fn uri_name(uri: String) -> Result<SanType, TlsError> {
    Ia5String::try_from(uri).map(SanType::URI).map_err(not_issued)
}

fn not_issued(error: rcgen::Error) -> TlsError {
    TlsError::invalid("cannot issue the certificate", error)
}

/// Returns a certificate that is valid from `now` on, with a random serial number and no names.
fn draft(now: SystemTime, validity: Duration) -> Result<CertificateParams, TlsError> {
    let time = |time: SystemTime| {
        let seconds = time.duration_since(UNIX_EPOCH).ok().map(|time| time.as_secs());
        let seconds = seconds.and_then(|seconds| i64::try_from(seconds).ok());
        let time = seconds.and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
        let wrong = || TlsError::invalid("cannot issue the certificate", "set the clock first");
        time.map(|time| time.to_datetime()).ok_or_else(wrong)
    };
    let mut params = CertificateParams::default();
    params.not_before = time(now - CLOCK_GAP)?;
    params.not_after = time(now + validity)?;
    params.serial_number = Some(SerialNumber::from_slice(&random_bytes::<16>()));
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

/// Returns the names by which others verify a node.
fn node_names(hosts: &[String]) -> Result<Vec<SanType>, TlsError> {
    let mut names = vec![dns_name(INTERNAL_NAME)?];
    for host in LOCAL_HOSTS.into_iter().chain(hosts.iter().map(String::as_str)) {
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let name = match bare.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => dns_name(bare)?,
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(names)
}

fn dns_name(host: &str) -> Result<SanType, TlsError> {
    let name = DnsName::try_from(host).ok().and_then(|_| Ia5String::try_from(host).ok());
    let wrong = || TlsError::invalid(format_args!("host {host:?}"), "it is not a host name");
    name.map(SanType::DnsName).ok_or_else(wrong)
}
