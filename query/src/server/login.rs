//! Logins of clients, for all protocols: the proof that a role must give, and the account that it gets.
//!
//! | Cluster | Client | Proof |
//! |---|---|---|
//! | open | any | none |
//! | secured | certificate of the role or of an operator | the certificate |
//! | secured | encrypted, or on the same machine | the password |
//! | secured | other | refused before a password is asked for |
//!
//! A role that does not exist, has expired or has no password gets the same questions, answers and delays as one whose
//! password is wrong.

use std::{
    future::Future,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use chrono::Utc;
use hypertide_engine::Engine;
use hypertide_meta::catalog::Role;
use hypertide_proto::{
    scram::ScramVerifier,
    tls::{Caller, Holder, Identity, Secret},
};
use hypertide_runtime::{
    Error, SqlState,
    access::{check_unrevoked, is_expired, valid_role},
};
use hypertide_write::writer::blocking;

use super::failed_logins::FailedLogins;

/// SQLSTATE of a login that is refused for another reason than its password.
const INVALID_AUTHORIZATION: SqlState = SqlState("28000");
/// SQLSTATE of a wrong password.
const INVALID_PASSWORD: SqlState = SqlState("28P01");

/// Proof that a client must give.
#[derive(Debug)]
pub(super) enum Proof {
    /// None, because the cluster is open or the client's certificate is proof enough.
    Given,
    /// The password of this verifier.
    Password(ScramVerifier),
}

/// Logins at an endpoint of an access node.
#[derive(Debug)]
pub(super) struct Logins {
    pub(super) engine: Arc<Engine>,
    /// Secret from which the verifiers for unknown roles are made; `None` on an open cluster.
    mocking: Option<Secret>,
    failed: FailedLogins,
}

impl Logins {
    /// Creates the logins of an endpoint. Without an identity the cluster is open.
    pub(super) fn new(engine: Arc<Engine>, identity: Option<&Arc<Identity>>) -> Self {
        let mocking = identity.map(|identity| identity.secret("verifiers of unknown roles"));
        Self { engine, mocking, failed: FailedLogins::default() }
    }

    /// Returns the proof that a client must give to log in as a role.
    pub(super) fn proof(&self, role: &str, caller: &Caller) -> Result<Proof, Error> {
        let Some(mocking) = &self.mocking else { return Ok(Proof::Given) };
        check_certificate(caller)?;
        check_unrevoked(&self.engine.catalog.image().catalog, caller.certificate())?;
        match caller.holder() {
            Some(Holder::Operator) => return Ok(Proof::Given),
            Some(Holder::Role(name)) if name == role => return Ok(Proof::Given),
            _ => {}
        }
        check_encryption(caller.is_encrypted(), caller.address())?;
        Ok(Proof::Password(self.verifier(role, mocking)))
    }

    /// Returns the verifier of a role's password, or one that no password matches.
    fn verifier(&self, role: &str, mocking: &Secret) -> ScramVerifier {
        // Made in any case, so that it takes the same time.
        let mock = ScramVerifier::mock(role, mocking.bytes());
        let role = self.engine.catalog.image().catalog.role(role);
        let role = role.filter(|role| !is_expired(role, Utc::now().timestamp_micros()));
        let stored = role.and_then(|role| role.password?.as_str().parse().ok());
        stored.unwrap_or(mock)
    }

    /// Runs the check of a password, after a wait if earlier ones have failed. The check returns false for a wrong
    /// password.
    pub(super) async fn check_password<E: From<Error>>(
        &self,
        role: &str,
        client: Option<SocketAddr>,
        check: impl Future<Output = Result<bool, E>>,
    ) -> Result<(), E> {
        let address: Option<IpAddr> = client.map(|client| client.ip());
        tokio::time::sleep(self.failed.delay(role, address)).await;
        if check.await? {
            self.failed.forget(role, address);
            return Ok(());
        }
        self.failed.add(role, address);
        tracing::info!(role, client = ?address, "wrong password or unknown role");
        let message = format!("password authentication failed for user \"{role}\"");
        Err(Error::new(INVALID_PASSWORD, message).into())
    }

    /// Checks the proof of a client that has sent the password itself.
    pub(super) async fn check_plain_password(
        &self,
        role: &str,
        password: String,
        caller: &Caller,
    ) -> Result<(), Error> {
        match self.proof(role, caller)? {
            Proof::Given => Ok(()),
            Proof::Password(verifier) => {
                let check = blocking(move || Ok(verifier.matches(&password)));
                self.check_password(role, caller.address(), check).await
            }
        }
    }

    /// Returns the account of a role that has given its proof.
    pub(super) fn account(&self, name: &str) -> Result<Role, Error> {
        let image = self.engine.catalog.image();
        let role = valid_role(&image.catalog, name, Utc::now().timestamp_micros())?;
        if !role.login {
            let message = format!("role \"{name}\" is not permitted to log in");
            return Err(Error::new(INVALID_AUTHORIZATION, message)
                .with_hint("A superuser can change this by ALTER ROLE … LOGIN."));
        }
        Ok(role)
    }
}

/// Refuses a client whose certificate is not valid, so that it learns the reason.
pub(super) fn check_certificate(caller: &Caller) -> Result<(), Error> {
    let Some(reason) = caller.refusal() else { return Ok(()) };
    let message = format!("the certificate of the client is not valid: {reason}");
    Err(Error::new(INVALID_AUTHORIZATION, message)
        .with_hint("Use a certificate of this cluster, or none."))
}

/// Refuses a client that would send its proof over a network in plain text.
fn check_encryption(encrypted: bool, client: Option<SocketAddr>) -> Result<(), Error> {
    let local = client.is_some_and(|client| client.ip().to_canonical().is_loopback());
    if encrypted || local {
        return Ok(());
    }
    let message = "connections from other machines must be encrypted: no encryption";
    Err(Error::new(INVALID_AUTHORIZATION, message).with_hint(
        "Connect with sslmode=require, or with sslmode=verify-full and the cluster's ca.crt.",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_clients_may_do_without_encryption() {
        let check = |encrypted, client: &str| check_encryption(encrypted, client.parse().ok());
        for local in ["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert_eq!(check(false, local), Ok(()), "{local}");
        }
        for remote in ["10.0.0.1:1", "[::ffff:10.0.0.1]:1", "unknown"] {
            let error = check(false, remote).unwrap_err();
            assert_eq!(error.state, INVALID_AUTHORIZATION, "{remote}");
            assert_eq!(check(true, remote), Ok(()), "{remote}");
        }
    }
}
