//! Accounts and credentials: roles with their privileges, the tokens of new nodes, and revoked certificates.

pub(super) mod access_change;
pub(super) mod access_list;
pub(super) mod grants;
pub(super) mod login_settings;
pub(super) mod membership;
pub(super) mod ownership;
pub(super) mod revocation;
pub(super) mod role;
pub(super) mod row_security;
pub(super) mod token;
