//! Logins of HTTP requests, each of which carries its own credentials.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hypertide_engine::Engine;
use hypertide_meta::catalog::Role;
use hypertide_proto::tls::{Holder, Identity, random_bytes};
use hypertide_runtime::{Error, access::SUPERUSER, generation_cache::GenerationCache};
use hypertide_write::writer::blocking;
use ring::hmac;

use super::HttpCall;
use crate::server::login::{Logins, Proof};

/// Time for learning that a role or a password is not just unknown to this node yet.
const MAJORITY_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(in crate::server) struct SenderLogins {
    rules: Logins,
    pub(super) is_open: bool,
    key: hmac::Key,
    /// Keyed hashes of verifiers with their passwords, since a check takes thousands of rounds.
    checked: GenerationCache<Vec<u8>, ()>,
}

impl SenderLogins {
    pub(super) fn new(engine: &Arc<Engine>, identity: Option<&Arc<Identity>>) -> Self {
        let key: [u8; 32] = random_bytes();
        Self {
            rules: Logins::new(Arc::clone(engine), identity),
            is_open: identity.is_none(),
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            checked: GenerationCache::default(),
        }
    }

    /// Returns the role of a request. Senders drop their data after a refusal, so only a current catalog refuses.
    pub(in crate::server) async fn log_in(&self, call: &mut HttpCall) -> Result<Role, Error> {
        let (mut role, password) = match (read_credentials(call), call.caller.holder()) {
            (Some(given), _) => given,
            (None, Some(Holder::Role(name))) => (name.clone(), String::new()),
            (None, holder) if self.is_open || holder == Some(&Holder::Operator) => {
                (SUPERUSER.to_owned(), String::new())
            }
            (None, _) => {
                return Err(Error::of(
                    "28000",
                    "the request needs a login: basic authentication, or the token ROLE:PASSWORD",
                ));
            }
        };
        // Some clients send made-up credentials unasked.
        if self.is_open && self.rules.engine.catalog.image().catalog.role(&role).is_none() {
            SUPERUSER.clone_into(&mut role);
        }
        let hash = |verifier: String| {
            hmac::sign(&self.key, format!("{verifier}\0{password}").as_bytes()).as_ref().to_vec()
        };
        let is_known = match self.rules.proof(&role, &call.caller)? {
            Proof::Given => true,
            Proof::Password(verifier) => self.checked.get(&hash(verifier.text())).is_some(),
        };
        if !is_known || self.rules.account(&role).is_err() {
            self.catch_up().await?;
        }
        if let Proof::Password(verifier) = self.rules.proof(&role, &call.caller)? {
            let entry = hash(verifier.text());
            let check = async {
                Ok::<_, Error>(
                    self.checked.get(&entry).is_some()
                        || blocking(move || Ok(verifier.matches(&password))).await?,
                )
            };
            self.rules.check_password(&role, call.caller.address(), check).await?;
            self.checked.insert(entry, ());
        }
        self.rules.account(&role)
    }

    /// Opens something in the catalog, and after a failure once more in the current one.
    pub(in crate::server) async fn open_current<T>(
        &self,
        open: impl Fn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        if let Ok(opened) = open() {
            return Ok(opened);
        }
        self.catch_up().await?;
        open()
    }

    async fn catch_up(&self) -> Result<(), Error> {
        self.rules.engine.catalog.barrier(Instant::now() + MAJORITY_LIMIT).await?;
        Ok(())
    }
}

fn read_credentials(call: &HttpCall) -> Option<(String, String)> {
    let Some((scheme, value)) = call.header("authorization").split_once(' ') else {
        return Some((
            call.parameter("u")?.to_owned(),
            call.parameter("p").unwrap_or_default().to_owned(),
        ));
    };
    let text = match scheme.to_ascii_lowercase().as_str() {
        "basic" => String::from_utf8(STANDARD.decode(value).ok()?).ok()?,
        "bearer" | "token" => value.to_owned(),
        _ => return None,
    };
    let (role, password) = text.split_once(':')?;
    Some((role.to_owned(), password.to_owned()))
}
