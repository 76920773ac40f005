//! Logins of browsers. Each has a random token, which only this access node knows.
//!
//! Every request checks the role again: a new password, NOLOGIN, its expiry or a revoked certificate ends the login.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hypertide_engine::{Engine, session::database::find_database};
use hypertide_meta::{
    Image,
    catalog::{Role, Verifier},
};
use hypertide_proto::{
    ids::CertificateId,
    tls::{Caller, Identity, random_bytes},
};
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights, check_unrevoked},
};
use ring::digest::{SHA256, digest};
use tokio_util::sync::CancellationToken;

use super::{editor_session::EditorSession, script::ScriptSession};
use crate::server::login::{Logins, check_certificate};

/// Time without a request after which a login ends.
const IDLE_MAX: Duration = Duration::from_secs(12 * 3600);
/// Greatest number of logins of one role. One more ends the least recently used.
const LOGINS_OF_ROLE_MAX: usize = 64;

/// Logins with the times of their last requests, by the hashes of their tokens.
type KnownLogins = BTreeMap<[u8; 32], (Arc<BrowserLogin>, Instant)>;

/// The logins at this access node.
#[derive(Debug)]
pub(super) struct BrowserLogins {
    rules: Logins,
    known: Mutex<KnownLogins>,
}

/// The login of one tab of a browser.
#[derive(Debug)]
pub(super) struct BrowserLogin {
    pub(super) role: Role,
    database: String,
    password: Option<Verifier>,
    certificate: Option<CertificateId>,
    editor: Mutex<Option<EditorSession>>,
    /// Ends the session of the editor.
    ended: CancellationToken,
}

impl BrowserLogins {
    pub(super) fn new(engine: Arc<Engine>, identity: Option<&Arc<Identity>>) -> Self {
        Self { rules: Logins::new(engine, identity), known: Mutex::default() }
    }

    /// Checks a login like that of a connection, and returns its token.
    pub(super) async fn log_in(
        &self,
        role: &str,
        given: String,
        database: String,
        caller: &Caller,
    ) -> Result<String, Error> {
        self.rules.engine.catch_up().await;
        let password = self.stored_password(role);
        self.rules.check_plain_password(role, given, caller).await?;
        let login = BrowserLogin {
            role: self.rules.account(role)?,
            database,
            password,
            certificate: key_of(caller),
            editor: Mutex::default(),
            ended: CancellationToken::new(),
        };
        self.admit(login, caller)
    }

    /// Replaces a login by one in another database. The token changes, so that a copy of the tab cannot run statements there unawares.
    pub(super) async fn switch_database(
        &self,
        token: &str,
        database: String,
        caller: &Caller,
    ) -> Result<String, Error> {
        let old = self.find(token, caller)?;
        self.rules.engine.catch_up().await;
        let login = BrowserLogin {
            role: old.role.clone(),
            database,
            password: old.password.clone(),
            certificate: old.certificate,
            editor: Mutex::default(),
            ended: CancellationToken::new(),
        };
        self.admit(login, caller).inspect(|_| _ = self.log_out(token))
    }

    /// Returns a token for a login, if its database accepts it.
    fn admit(&self, login: BrowserLogin, caller: &Caller) -> Result<String, Error> {
        drop(login.open_session(&self.rules.engine, caller)?);
        let token = hex::encode::<[u8; 32]>(random_bytes());
        let mut known = lock(&self.known);
        known.retain(|_, (_, used)| used.elapsed() < IDLE_MAX);
        let of_role = known.iter().filter(|(_, (other, _))| other.role.id == login.role.id);
        let of_role: Vec<_> = of_role.map(|(hash, (_, used))| (*used, *hash)).collect();
        if let Some((_, oldest)) =
            of_role.iter().min().filter(|_| of_role.len() >= LOGINS_OF_ROLE_MAX)
        {
            known.remove(oldest);
        }
        known.insert(hash_token(&token), (Arc::new(login), Instant::now()));
        Ok(token)
    }

    /// Ends a login, and returns true if there was one.
    pub(super) fn log_out(&self, token: &str) -> bool {
        lock(&self.known).remove(&hash_token(token)).is_some()
    }

    /// Returns the login of a token, if it is still valid.
    pub(super) fn find(&self, token: &str, caller: &Caller) -> Result<Arc<BrowserLogin>, Error> {
        let found = lock(&self.known).get_mut(&hash_token(token)).and_then(|(login, used)| {
            (std::mem::replace(used, Instant::now()).elapsed() < IDLE_MAX)
                .then(|| Arc::clone(login))
        });
        let checked = found
            .ok_or_else(login_ended)
            .and_then(|login| self.check(&login, caller).map(|()| login));
        checked.inspect_err(|_| _ = self.log_out(token))
    }

    fn check(&self, login: &BrowserLogin, caller: &Caller) -> Result<(), Error> {
        check_certificate(caller)?;
        check_unrevoked(&self.rules.engine.catalog.image().catalog, caller.certificate())?;
        let is_same = self.rules.account(&login.role.name)?.id == login.role.id
            && self.stored_password(&login.role.name) == login.password
            && key_of(caller) == login.certificate;
        if is_same { Ok(()) } else { Err(login_ended()) }
    }

    fn stored_password(&self, role: &str) -> Option<Verifier> {
        self.rules.engine.catalog.image().catalog.role(role)?.password
    }
}

impl BrowserLogin {
    /// Returns the local catalog of the login's database, and the rights in it.
    pub(super) fn view_catalog(&self, engine: &Engine) -> Result<(Arc<Image>, Rights), Error> {
        let database = find_database(&engine.catalog.image(), &self.database)?.id;
        let image = engine.in_database(database).catalog.image();
        let rights = Rights::of_name(&image, &self.role.name);
        rights.check(Right::Connect, Object::Database(&self.database))?;
        Ok((image, rights))
    }

    pub(super) fn open_session(
        &self,
        engine: &Arc<Engine>,
        caller: &Caller,
    ) -> Result<ScriptSession, Error> {
        ScriptSession::open(engine, &self.role.name, &self.role.name, &self.database, caller)
    }

    /// Returns the session of the editor. The end of an earlier one is an error once, so that no statement runs outside the
    /// transaction that the user began.
    pub(super) fn open_editor(
        &self,
        engine: &Arc<Engine>,
        caller: &Caller,
    ) -> Result<EditorSession, Error> {
        let mut editor = lock(&self.editor);
        let open = match editor.take() {
            Some(open) => open,
            None => EditorSession::start(self.open_session(engine, caller)?, self.ended.clone()),
        };
        open.check_open()?;
        Ok(editor.insert(open).clone())
    }

    /// Cancels the statement of the editor; returns false if that has no session.
    pub(super) fn cancel_editor(&self) -> bool {
        lock(&self.editor).as_ref().inspect(|editor| editor.cancel()).is_some()
    }
}

impl Drop for BrowserLogin {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// Returns the key of a token. The time of a lookup by it reveals nothing about other tokens.
fn hash_token(token: &str) -> [u8; 32] {
    digest(&SHA256, token.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn key_of(caller: &Caller) -> Option<CertificateId> {
    caller.certificate().map(|certificate| certificate.key)
}

fn login_ended() -> Error {
    Error::of("28000", "the login has ended").with_hint("Log in again.")
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
