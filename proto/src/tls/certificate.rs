//! Reads certificates: their holder, hosts and validity, and their hash for channel binding.

use std::{
    net::IpAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ring::digest::{self, SHA256, SHA384, SHA512, digest};
use rustls::{
    CertificateError, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, time::ASN1Time,
};

use super::{Holder, INTERNAL_NAME, TlsError, holder::SCHEME};

/// Characters in a line of PEM text.
const PEM_LINE: usize = 64;

/// Signature algorithms with the hash that channel binding uses for certificates signed by them (RFC 5929, section
/// 4.1). MD5 and SHA-1 are replaced by SHA-256.
const BINDING_HASHES: [(&str, &digest::Algorithm); 8] = [
    ("1.2.840.10045.4.3.2", &SHA256),   // ECDSA with SHA-256
    ("1.2.840.10045.4.3.3", &SHA384),   // ECDSA with SHA-384
    ("1.2.840.10045.4.3.4", &SHA512),   // ECDSA with SHA-512
    ("1.2.840.113549.1.1.4", &SHA256),  // RSA with MD5
    ("1.2.840.113549.1.1.5", &SHA256),  // RSA with SHA-1
    ("1.2.840.113549.1.1.11", &SHA256), // RSA with SHA-256
    ("1.2.840.113549.1.1.12", &SHA384), // RSA with SHA-384
    ("1.2.840.113549.1.1.13", &SHA512), // RSA with SHA-512
];

/// The parts of a certificate that the cluster uses.
#[derive(Clone, Debug)]
pub(super) struct Details {
    pub(super) holder: Holder,
    /// Host names and addresses, without the internal name.
    pub(super) hosts: Vec<String>,
    /// URIs among the alternative names that name no holder.
    pub(super) other_uris: Vec<String>,
    pub(super) valid_from: SystemTime,
    pub(super) expires_at: SystemTime,
}

impl Details {
    /// Reads the certificate of a holder. Fails if it names none or several.
    pub(super) fn read(certificate: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let parsed = parse(certificate)?;
        let names = parsed.subject_alternative_name();
        let names = names.map_err(|error| TlsError::invalid("broken certificate", error))?;
        let (mut holders, mut hosts) = (Vec::new(), Vec::new());
        let mut other_uris = Vec::new();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::URI(uri) => match uri.strip_prefix(SCHEME) {
                    Some(holder) => holders.push(holder),
                    None => other_uris.push((*uri).to_owned()),
                },
                GeneralName::DNSName(host) if *host != INTERNAL_NAME => {
                    hosts.push((*host).to_owned());
                }
                GeneralName::IPAddress(bytes) => hosts.extend(address(bytes)),
                _ => {}
            }
        }
        let [holder] = holders[..] else {
            return Err(TlsError::invalid(
                format_args!("the certificate of {:?} does not belong to one holder", hosts),
                format_args!("it needs one alternative name like \"URI:{SCHEME}access/1\""),
            ));
        };
        let valid = parsed.validity();
        Ok(Self {
            holder: holder.parse()?,
            hosts,
            other_uris,
            valid_from: system_time(valid.not_before)?,
            expires_at: system_time(valid.not_after)?,
        })
    }
}

pub(super) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, TlsError> {
    let parsed = parse_x509_certificate(certificate);
    let broken = |error| TlsError::invalid("broken certificate", error);
    parsed.map(|(_, parsed)| parsed).map_err(broken)
}

/// Returns the end of the validity of the trusted CA that issued a certificate of the chain; the latest if there are several.
pub(super) fn authority_expiry(
    chain: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> Result<Option<SystemTime>, TlsError> {
    let chain = chain.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut latest = None;
    for authority in trusted {
        let authority = parse(authority)?;
        if chain.iter().any(|issued| issued.issuer().as_raw() == authority.subject().as_raw()) {
            latest = latest.max(Some(system_time(authority.validity().not_after)?));
        }
    }
    Ok(latest)
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_string())
}

fn system_time(time: ASN1Time) -> Result<SystemTime, TlsError> {
    let seconds = u64::try_from(time.timestamp()).ok().map(Duration::from_secs);
    let time = seconds.and_then(|seconds| UNIX_EPOCH.checked_add(seconds));
    time.ok_or_else(|| TlsError::invalid("broken certificate", "its validity begins before 1970"))
}

/// Reads all certificates of a PEM text; `name` is used in errors.
pub(super) fn read_pem(name: &str, text: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    match certificates {
        Ok(certificates) if certificates.is_empty() => {
            Err(TlsError::invalid(name, "it contains no certificate in PEM form"))
        }
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(TlsError::invalid(name, error)),
    }
}

/// Returns a certificate as PEM text.
pub(super) fn to_pem(certificate: &CertificateDer<'_>) -> String {
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    let encoded = BASE64_STANDARD.encode(certificate);
    let mut rest = encoded.as_str();
    while !rest.is_empty() {
        let (line, after) = rest.split_at(rest.len().min(PEM_LINE));
        text.push_str(line);
        text.push('\n');
        rest = after;
    }
    text.push_str("-----END CERTIFICATE-----\n");
    text
}

/// Returns the trust anchors of these certificates.
pub(super) fn roots(certificates: &[CertificateDer<'static>]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        let added = roots.add(certificate.clone());
        added
            .map_err(|error| TlsError::invalid("the certificate of the CA is not usable", error))?;
    }
    Ok(roots)
}

/// Returns the SHA-256 fingerprint of a certificate.
pub(super) fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    let hash = digest(&SHA256, certificate);
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the data of the channel binding `tls-server-end-point`, or `None` if the standard defines none for the
/// certificate's signature algorithm.
pub(super) fn binding_hash(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let algorithm = parse(certificate).ok()?.signature_algorithm.algorithm.to_id_string();
    let (_, hash) = BINDING_HASHES.iter().find(|(id, _)| *id == algorithm)?;
    Some(digest(hash, certificate).as_ref().to_vec())
}

/// Returns true if a certificate was refused only because of the time.
pub(super) const fn is_out_of_date(error: &rustls::Error) -> bool {
    use CertificateError as Refused;
    let rustls::Error::InvalidCertificate(refused) = error else { return false };
    matches!(
        refused,
        Refused::Expired
            | Refused::ExpiredContext { .. }
            | Refused::NotValidYet
            | Refused::NotValidYetContext { .. }
    )
}

/// Explains an error of the TLS library, in particular the reason why a certificate was refused.
pub(super) fn in_words(error: &rustls::Error) -> String {
    use CertificateError as Refused;
    let rustls::Error::InvalidCertificate(refused) = error else { return error.to_string() };
    let reason = match refused {
        Refused::Expired | Refused::ExpiredContext { .. } => "it has expired",
        Refused::NotValidYet | Refused::NotValidYetContext { .. } => {
            "it is not valid yet; compare the clocks of both machines"
        }
        Refused::UnknownIssuer | Refused::BadSignature => {
            "it was issued by the CA of another cluster"
        }
        Refused::InvalidPurpose | Refused::InvalidPurposeContext { .. } => {
            "it was issued for another purpose"
        }
        other => return format!("the certificate is not valid: {other}"),
    };
    format!("the certificate is not valid: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_text_is_read_back() {
        for length in [1, 47, 48, 49, 500] {
            let certificate = CertificateDer::from(vec![7; length]);
            let text = to_pem(&certificate).repeat(2);
            let read = read_pem("ca.crt", &text).expect("it is PEM");
            assert_eq!(read, [certificate.clone(), certificate]);
        }
        assert!(read_pem("ca.crt", "").is_err());
    }
}
