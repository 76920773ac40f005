//! Nodes that were removed from the cluster. This data node refuses their certificates.
//!
//! Access nodes send the list with the answers to registrations and heartbeats. It only grows. It is saved with the
//! node's identity, and therefore holds from the start of the process on, before any access node has answered. Only the
//! cutoff for operators is not saved: it arrives with the registration.

use std::sync::{PoisonError, atomic::Ordering};

use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, CertificateId},
    tls::{ClientCertificate, Holder},
    wire::meta::Revocations,
};

use super::DataNode;
use crate::tables::Revoked;

impl DataNode {
    /// Returns true if the holder of a certificate was removed from the cluster, as far as this node knows.
    #[must_use]
    pub fn is_revoked(&self, holder: &Holder) -> bool {
        let revoked = self.revoked.read().unwrap_or_else(PoisonError::into_inner);
        match holder {
            Holder::Access(id) => revoked.access.contains(id),
            Holder::Data(certificate) => revoked.data.contains(certificate),
            Holder::Operator | Holder::Role(_) => false,
        }
    }

    /// Returns true if the certificate of an operator was revoked, as far as this node knows.
    #[must_use]
    pub fn is_client_revoked(&self, certificate: &ClientCertificate) -> bool {
        let revoked = self.revoked.read().unwrap_or_else(PoisonError::into_inner);
        revoked.data.contains(&certificate.key)
            || certificate.home.is_some_and(|home| revoked.access.contains(&home))
            || certificate.is_cut_off_at(self.operator_cutoff_ms.load(Ordering::Relaxed))
    }

    /// Returns the removed nodes that are known here.
    pub(super) fn revoked(&self) -> Revoked {
        self.revoked.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds the removed nodes that an access node reported.
    pub(super) fn learn_revoked(&self, reported: &Revocations) -> Result<(), RpcError> {
        let certificate = |bytes: &bytes::Bytes| {
            CertificateId::from_slice(bytes).ok_or_else(|| {
                RpcError::new(Code::Invalid, "a revoked certificate id does not have 16 bytes")
            })
        };
        let data = reported.data.iter().map(certificate).collect::<Result<Vec<_>, _>>()?;
        let mut revoked = self.revoked.write().unwrap_or_else(PoisonError::into_inner);
        revoked.access.extend(reported.access.iter().copied().map(AccessId));
        revoked.data.extend(data);
        self.operator_cutoff_ms.fetch_max(reported.operator_cutoff_ms, Ordering::Relaxed);
        Ok(())
    }
}
