//! Certificates that no node accepts any more.
//!
//! - An access node is revoked by its retired row ([`crate::catalog::AccessNode::retired`]).
//! - The row of a removed data node is deleted. Its certificate stays in a list of its own. So does that of a data node
//!   which registered under a new certificate.
//! - One certificate of a role or an operator is revoked by the hash of its key, in the same list.
//! - All of them are revoked by a *cutoff*: the time of issue before which the holder's certificates are invalid. They are
//!   issued without the catalog, so they cannot name a role's id; DROP ROLE sets a cutoff for the name instead.
//!
//! Revocations are never forgotten: a cluster may use certificates of a foreign CA, whose lifetime is unknown here.

use hypertide_proto::{
    ids::{AccessId, CertificateId, NodeId},
    tls::{ClientCertificate, Holder},
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, DataNode, Digest, Outcome, Reject, RowKey, apply::Step};

/// The certificates that an operator revokes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RevocationTarget {
    /// Those with this hash of their key.
    Key(CertificateId),
    /// Those that were issued for this role so far.
    Role(String),
    /// Those that were issued for operators so far, outside the directories of access nodes.
    Operators,
}

impl Catalog {
    /// Returns true if a certificate was revoked, alone or with its holder or its node.
    #[must_use]
    pub fn is_client_revoked(&self, certificate: &ClientCertificate) -> bool {
        self.is_revoked(&certificate.holder)
            || self.revoked.contains_key(&certificate.key)
            || certificate.home.is_some_and(|home| self.is_revoked(&Holder::Access(home)))
            || certificate.is_cut_off_at(self.cutoff_ms(&certificate.holder))
    }

    /// Returns the time of issue before which the certificates of a holder are revoked; 0 if none is.
    pub(crate) fn cutoff_ms(&self, holder: &Holder) -> u64 {
        self.cutoffs.get(&Digest::of(holder.to_string().as_bytes())).copied().unwrap_or(0)
    }

    /// Revokes certificates of roles or operators.
    pub(crate) fn revoke_clients(
        &mut self,
        target: &RevocationTarget,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match target {
            RevocationTarget::Key(key) => {
                if let Some(node) = self.data_node_certified(*key) {
                    let message =
                        format!("this id belongs to data node \"{}\"; remove the node", node.name);
                    return Err(Reject::Identity(message));
                }
                self.revoke(*key, step);
            }
            RevocationTarget::Role(name) => {
                self.cut_off(&Holder::Role(self.existing_role(name)?.name), step)
            }
            RevocationTarget::Operators => self.cut_off(&Holder::Operator, step),
        }
        Ok(Outcome::Done)
    }

    /// Revokes the certificates that were issued for a holder so far.
    pub(super) fn cut_off(&mut self, holder: &Holder, step: &mut Step) {
        let hash = Digest::of(holder.to_string().as_bytes());
        step.changes.touch(RowKey::Cutoff(hash));
        self.cutoffs.insert(hash, self.cutoff_ms(holder).max(step.wall_ms + 1));
    }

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

    /// Returns the revoked certificates of data nodes, and the revoked keys.
    pub(crate) fn revoked_certificates(&self) -> impl Iterator<Item = CertificateId> {
        self.revoked.keys().copied()
    }

    /// Returns a number, at least 1, that grows with every revocation that concerns data nodes. Each term only grows.
    pub(crate) fn revocations_version(&self) -> u64 {
        (self.retired_access().count() + self.revoked.len()) as u64
            + self.cutoff_ms(&Holder::Operator)
            + 1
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

    /// Revokes the certificate of a data node, or a key.
    pub(crate) fn revoke(&mut self, certificate: CertificateId, step: &mut Step) {
        step.changes.touch(RowKey::Revoked(certificate));
        self.revoked.insert(certificate, step.at_ms);
    }
}
