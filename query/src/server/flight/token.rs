//! Tokens by which Flight SQL clients prove in each call that they have logged in.
//!
//! A token names the role and the end of its validity, and is signed with a secret that all access nodes of the cluster
//! share. The signature also covers the verifier of the role's password: a new password ends all older tokens. And it covers
//! the key of the client's certificate, if it has one, so that no token outlives the revocation of the certificate.

use std::fmt;

use hypertide_meta::catalog::{Catalog, Role};
use hypertide_proto::{
    ids::CertificateId,
    tls::{Identity, Secret},
};
use hypertide_runtime::{Error, SqlState};
use ring::hmac::{self, HMAC_SHA256};

/// Time for which a token is valid, in seconds.
const LIFETIME_SECONDS: i64 = 12 * 3600;
/// SQLSTATE of a login that is refused.
const INVALID_AUTHORIZATION: SqlState = SqlState("28000");

/// Signs tokens and checks them.
#[derive(Debug)]
pub(super) struct TokenSigner {
    /// `None` on an open cluster, where a token proves nothing.
    secret: Option<Secret>,
}

/// The signed part of a token.
struct TokenClaim<'a> {
    role: &'a Role,
    /// End of the validity, in seconds since the Unix epoch.
    expires: i64,
    /// Key of the certificate without which the token is not valid.
    client: Option<CertificateId>,
}

impl fmt::Display for TokenClaim<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{}", self.expires, hex::encode(&self.role.name))
    }
}

impl TokenSigner {
    /// Creates the signer of an access node.
    pub(super) fn new(identity: Option<&Identity>) -> Self {
        Self { secret: identity.map(|identity| identity.secret("tokens of Flight SQL")) }
    }

    fn key(&self) -> hmac::Key {
        let bytes = self.secret.as_ref().map_or(&[0; 32], Secret::bytes);
        hmac::Key::new(HMAC_SHA256, bytes)
    }

    /// Creates a token for a role with its password. `now` is in seconds since the Unix epoch.
    pub(super) fn issue(&self, role: &Role, client: Option<CertificateId>, now: i64) -> String {
        let claim = TokenClaim { role, client, expires: now.saturating_add(LIFETIME_SECONDS) };
        let signature = hmac::sign(&self.key(), &claim.signed());
        format!("{claim}.{}", hex::encode(signature))
    }

    /// Returns the role that a token was issued for.
    pub(super) fn check(
        &self,
        token: &str,
        client: Option<CertificateId>,
        catalog: &Catalog,
        now: i64,
    ) -> Result<Role, Error> {
        let invalid = || refused("the token is not valid");
        let (claim, signature) = token.rsplit_once('.').ok_or_else(invalid)?;
        let expires = claim.split_once('.').map(|(expires, _)| i64::from_str_radix(expires, 16));
        let expires = expires.and_then(Result::ok).ok_or_else(invalid)?;
        let role = named_role(token).and_then(|name| catalog.role(&name)).ok_or_else(invalid)?;
        let signature = hex::decode(signature).map_err(|_| invalid())?;
        let verify = |client| {
            let claim = TokenClaim { role: &role, expires, client };
            hmac::verify(&self.key(), &claim.signed(), &signature)
        };
        verify(client).or_else(|_| verify(None)).map_err(|_| invalid())?;
        if expires <= now {
            return Err(refused("the token has expired"));
        }
        Ok(role)
    }
}

/// Returns the name of the role in a token without checking the token.
pub(super) fn named_role(token: &str) -> Option<String> {
    let name = hex::decode(token.split('.').nth(1)?).ok()?;
    String::from_utf8(name).ok()
}

impl TokenClaim<'_> {
    fn signed(&self) -> Vec<u8> {
        let verifier = self.role.password.as_ref().map_or("", |verifier| verifier.as_str());
        let client = self.client.map_or_else(String::new, |key| format!(" {key}"));
        format!("{self} {} {verifier}{client}", self.role.id).into_bytes()
    }
}

fn refused(message: &str) -> Error {
    Error::new(INVALID_AUTHORIZATION, message)
        .with_hint("Log in again: call Handshake with basic authentication.")
}

#[cfg(test)]
mod tests {
    use hypertide_meta::{
        MemoryCatalog,
        catalog::{Command, RoleChange, Verifier},
    };
    use hypertide_proto::scram::ScramVerifier;

    use super::*;

    fn password(text: &str) -> RoleChange {
        let verifier = ScramVerifier::from_password(text, &[7; 16]);
        RoleChange::Password(Some(Verifier::from(&verifier)))
    }

    #[test]
    fn a_token_ends_with_its_time_and_with_the_password() {
        let cluster = MemoryCatalog::default();
        let apply = |command: Command| cluster.apply(&command).1.unwrap();
        apply(Command::CreateRole { name: "ann".to_owned(), changes: vec![password("a")] });
        let catalog = || hypertide_meta::CatalogWriter::image(&cluster).catalog.clone();
        let signer = TokenSigner::new(None);
        let token = signer.issue(&catalog().role("ann").unwrap(), None, 1000);
        let check = |token: &str, now| {
            signer
                .check(token, None, &catalog(), now)
                .map(|role| role.name)
                .map_err(|error| error.message.clone())
        };
        assert_eq!(check(&token, 1001), Ok("ann".to_owned()));
        assert_eq!(check(&token, 1000 + 12 * 3600), Err("the token has expired".to_owned()));
        for at in 0..token.len() {
            let mut forged = token.clone().into_bytes();
            forged[at] = if forged[at] == b'1' { b'2' } else { b'1' };
            assert!(check(&String::from_utf8(forged).unwrap(), 1001).is_err(), "byte {at}");
        }
        assert!(check("", 1001).is_err());
        apply(Command::AlterRole { name: "ann".to_owned(), changes: vec![password("b")] });
        assert_eq!(check(&token, 1001), Err("the token is not valid".to_owned()));
    }
}
