//! Encryption and identities: certificates that name a node, an operator or a role, and connections secured by them.
//!
//! ```text
//! Authority (ca.crt, ca.key)  --issues-->  node.crt: hypertide://access/1, data/<id>, operator or role/<name>
//!                                             |
//!                                          Identity (certificate, key, CA; follows renewals)
//!                   client side               |               server side
//!   Channels --Connector----------------------+---------------- TlsServer <-- Incoming <-- listener
//!       TLS, checks CA, kind and revocation        ServerStream { Caller: holder of the client's certificate }
//!                                                             |
//!                                                           Guard: may this holder call this method?
//! ```
//!
//! - A node is secured if its directory has a folder `tls`. Without it, all connections are plain.
//! - A handshake accepts every client certificate and checks it right afterwards. A client whose certificate is foreign
//!   or expired therefore gets an answer in words instead of a TLS alert; it has the rights of a client without one.
//! - Certificates are checked when a connection begins, revocations at every call. An open connection outlives the
//!   certificate that began it, so that a renewal interrupts nothing.
//! - No session is resumed: a resumed one would skip the check of the certificate.

use std::{io, path::PathBuf};

use ring::rand::{SecureRandom as _, SystemRandom};

mod authority;
mod certificate;
mod client;
mod client_certificate;
mod connector;
mod files;
mod foreign_server;
mod guard;
mod holder;
mod identity;
mod incoming;
mod join_token;
mod key;
mod postgres;
mod refusal;
mod socket_options;
mod stream;
#[cfg(test)]
mod tests;

pub use authority::Authority;
pub use client::TlsClient;
pub use client_certificate::{CertificateNames, ClientCertificate};
pub(crate) use connector::{Connector, ExpectedPeer, Trust};
pub use files::{CertificateFiles, Credentials, write_private};
pub use foreign_server::ServerCheck;
pub use guard::Guard;
pub use holder::Holder;
pub use identity::{Identity, Secret};
pub use incoming::Incoming;
pub use join_token::JoinToken;
pub use key::{CertificateRequest, PrivateKey};
pub use postgres::{PostgresTls, attend};
pub use socket_options::set_socket_options;
pub use stream::{Caller, ServerStream, TlsServer};

/// DNS name in the certificates of all nodes. Connections between nodes verify it instead of the address, which may
/// change.
pub const INTERNAL_NAME: &str = "node.hypertide.internal";

/// An error of certificates, keys and encrypted connections. No variant contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or written.
    #[error("{}: {cause}", path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// A certificate, key, request or token is not usable. The text names it and the reason.
    #[error("{0}")]
    Invalid(String),
    /// A connection cannot be encrypted.
    #[error(transparent)]
    Connection(#[from] io::Error),
}

impl TlsError {
    fn invalid(what: impl std::fmt::Display, reason: impl std::fmt::Display) -> Self {
        Self::Invalid(format!("{what}: {reason}"))
    }
}

/// Returns random bytes that nobody can predict, for keys, salts, nonces and the secrets of tokens.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the system has random numbers after its start");
    bytes
}
