//! The facts by which the cluster decides whether a certificate was revoked.

use std::{sync::Arc, time::UNIX_EPOCH};

use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use x509_parser::{
    objects::{oid_registry, oid2abbrev},
    x509::X509Name,
};

use super::{
    Holder, TlsError,
    authority::{CLOCK_GAP, PERSON_VALIDITY},
    certificate::{Details, parse, read_pem},
};
use crate::ids::{AccessId, CertificateId};

/// Beginning of the alternative name with [`ClientCertificate::issued_ms`].
pub(super) const ISSUED_URN: &str = "urn:hypertide:issued-ms:";
/// Beginning of the alternative name with [`ClientCertificate::home`].
pub(super) const HOME_URN: &str = "urn:hypertide:home:";

/// A certificate that a client presents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Holder.
    pub holder: Holder,
    /// Hash of the public key, which a renewal keeps.
    pub key: CertificateId,
    /// Time of issue: milliseconds since the Unix epoch, by the issuer's clock.
    pub issued_ms: u64,
    /// Access node in whose directory this certificate of an operator lies. The removal of the node revokes it.
    pub home: Option<AccessId>,
    /// Its names, for people.
    pub names: Arc<CertificateNames>,
}

/// The names of a certificate as OpenSSL writes them, such as `/O=Example/CN=ann`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateNames {
    /// Distinguished name of the holder.
    pub subject: String,
    /// Distinguished name of the authority.
    pub issuer: String,
    /// Serial number in decimal digits.
    pub serial: String,
}

impl ClientCertificate {
    /// Reads the first certificate of a PEM text, without verifying it.
    pub fn from_pem(text: &str) -> Result<Self, TlsError> {
        Self::read(
            read_pem("the certificate", text)?.first().expect("the reader returns one or more"),
        )
    }

    pub(super) fn read(certificate: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let details = Details::read(certificate)?;
        let number = |urn: &str| {
            let text = details.other_uris.iter().find_map(|uri| uri.strip_prefix(urn));
            text.map(str::parse::<u64>).transpose().map_err(|error| TlsError::invalid(urn, error))
        };
        let parsed = parse(certificate)?;
        let hash = digest(&SHA256, parsed.public_key().raw);
        // Without the alternative name, subject and lifetime tell whether Hypertide has dated the certificate back.
        let is_backdated = parsed.subject().to_string() == format!("CN={}", details.holder)
            && details.valid_from + CLOCK_GAP + PERSON_VALIDITY == details.expires_at;
        let start =
            details.valid_from.duration_since(UNIX_EPOCH).expect("the reader has checked it");
        let issued = if is_backdated { start + CLOCK_GAP } else { start };
        Ok(Self {
            key: CertificateId(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")),
            issued_ms: number(ISSUED_URN)?.unwrap_or(issued.as_secs() * 1000),
            home: number(HOME_URN)?.map(AccessId),
            holder: details.holder,
            names: Arc::new(CertificateNames {
                subject: distinguished_name(parsed.subject()),
                issuer: distinguished_name(parsed.issuer()),
                serial: parsed.serial.to_string(),
            }),
        })
    }

    /// Returns true if a revocation of all certificates of the holder at this time covers this one. It spares those in the
    /// directories of access nodes, so that an operator cannot lock everybody out.
    #[must_use]
    pub const fn is_cut_off_at(&self, cutoff_ms: u64) -> bool {
        self.home.is_none() && self.issued_ms < cutoff_ms
    }
}

fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter_attributes().map(|part| {
        let oid = part.attr_type();
        let key =
            oid2abbrev(oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned);
        format!("/{key}={}", String::from_utf8_lossy(part.as_slice()).escape_debug())
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tls::{Authority, PrivateKey, authority::holder_draft};

    #[test]
    fn the_time_of_issue_is_known_also_without_its_alternative_name() {
        let authority = Authority::create().unwrap();
        let request = PrivateKey::generate().unwrap().request().unwrap();
        let issued_ms = |draft: &rcgen::CertificateParams| {
            ClientCertificate::from_pem(&authority.sign(draft, &request).unwrap())
                .unwrap()
                .issued_ms
        };
        let now = UNIX_EPOCH + Duration::from_millis(1_800_000_000_123);
        let mut draft = holder_draft(now, &Holder::Role("Zoë, 1".to_owned()), &[]).unwrap();
        assert_eq!(issued_ms(&draft), 1_800_000_000_123);
        draft.subject_alt_names.truncate(1);
        assert_eq!(issued_ms(&draft), 1_800_000_000_000);
        // Another issuer does not date back.
        draft.not_before += CLOCK_GAP;
        assert_eq!(issued_ms(&draft), 1_800_000_000_000);
    }
}
