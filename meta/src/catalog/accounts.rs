//! Accounts and credentials: roles, the tokens of new nodes, and revoked certificates.

pub(super) mod revocation;
pub(super) mod role;
pub(super) mod token;
