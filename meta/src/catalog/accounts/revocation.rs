//! Certificates that no node accepts any more, because their holders were removed from the cluster.
//!
//! - An access node is revoked by its retired row ([`crate::catalog::AccessNode::retired`]).
//! - The row of a removed data node is deleted. Its certificate stays in a list of its own. So does that of a data node
//!   which registered under a new certificate.
//!
//! Revocations are never forgotten: a cluster may use certificates of a foreign CA, whose lifetime is unknown here.

use hypertide_proto::{
    ids::{AccessId, CertificateId, NodeId},
    tls::Holder,
};

use crate::catalog::{Catalog, DataNode, Reject, RowKey, apply::Step};

impl Catalog {
    /// Returns true if the holder of a certificate was removed from the cluster.
    #[must_use]
    pub fn is_revoked(&self, holder: &Holder) -> bool {
        match holder {
            Holder::Access(id) => self.access_nodes.get(id).is_some_and(|node| node.retired),
            Holder::Data(certificate) => self.revoked.contains_key(certificate),
            Holder::Operator | Holder::Role(_) => false,
        }
    }

    /// Returns the removed access nodes.
    pub(crate) fn retired_access(&self) -> impl Iterator<Item = AccessId> {
        self.access_nodes.values().filter(|node| node.retired).map(|node| node.id)
    }

    /// Returns the revoked certificates of data nodes.
    pub(crate) fn revoked_certificates(&self) -> impl Iterator<Item = CertificateId> {
        self.revoked.keys().copied()
    }

    /// Returns a number, at least 1, that grows with every revocation. Both lists only grow, so their lengths tell.
    pub(crate) fn revocations_version(&self) -> u64 {
        (self.retired_access().count() + self.revoked.len()) as u64 + 1
    }

    /// Returns the data node that registered with this certificate.
    #[must_use]
    pub fn data_node_certified(&self, certificate: CertificateId) -> Option<&DataNode> {
        self.data_nodes.values().find(|node| node.certificate == Some(certificate))
    }

    /// Refuses the certificate with which the data node `id`, or a new one, registers, if it was revoked or belongs to
    /// another data node.
    pub(crate) fn check_certificate(
        &self,
        id: Option<NodeId>,
        certificate: Option<CertificateId>,
    ) -> Result<(), Reject> {
        let Some(certificate) = certificate else { return Ok(()) };
        if self.revoked.contains_key(&certificate) {
            return Err(Reject::Identity(
                "the certificate of this data node was revoked; start it with an empty directory and a new token"
                    .to_owned(),
            ));
        }
        match self.data_node_certified(certificate) {
            Some(owner) if Some(owner.id()) != id => Err(Reject::Identity(format!(
                "the certificate of this data node belongs to data node \"{}\"",
                owner.name
            ))),
            _ => Ok(()),
        }
    }

    /// Revokes the certificate of a data node.
    pub(crate) fn revoke(&mut self, certificate: CertificateId, step: &mut Step) {
        step.changes.touch(RowKey::Revoked(certificate));
        self.revoked.insert(certificate, step.at_ms);
    }
}
