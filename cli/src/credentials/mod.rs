//! Certificates of secured clusters: creates the first ones, and gives new nodes, operators and roles theirs.
//!
//! ```text
//! hypertide init --dir DIR           [first_node] CA, certificate of the first node, password of role hypertide
//! hypertide token create             [token]      allows one new node to join
//! hypertide access|data --join TOKEN [enroll]     gets the certificate of a new node for its token
//!                                    [entry]      then the node enters the cluster
//! hypertide cluster start --secure   [local]      does all of this for a local cluster, by files
//! hypertide cert create              [issue]      certificates for roles, operators, and nodes without a token
//! hypertide cert revoke              [revoke]     ends the validity of those of roles and operators
//! ```
//!
//! A node is secured if its directory has the folder `tls`. [`folder`] creates it as a whole, so that no node starts
//! with a part of it.

mod enroll;
mod entry;
pub(crate) mod first_node;
mod folder;
pub(crate) mod issue;
mod local;
mod revoke;
pub(crate) mod token;

pub(crate) use self::{
    enroll::{Admission, JoinText},
    entry::Newcomer,
    folder::is_secured,
    local::{create_authority, provide_certificate},
};

use hypertide_proto::{scram::ScramVerifier, tls::random_bytes};

/// A new password for role `hypertide`, and its verifier for the catalog.
struct FirstPassword {
    text: String,
    verifier: String,
}

impl FirstPassword {
    /// Creates a password of 128 random bits.
    fn create() -> Self {
        let text = format!("{:032x}", u128::from_be_bytes(random_bytes()));
        let verifier = ScramVerifier::from_password(&text, &random_bytes()).text();
        Self { text, verifier }
    }
}
