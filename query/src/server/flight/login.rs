//! Logins of Flight SQL: finds the role of each call before the call runs.
//!
//! ```text
//! Handshake (basic authentication) ──> token
//! other call (token, basic authentication or certificate of the role) ──> Login ──> session
//! ```
//!
//! The answer to a call with a token has a fresh one in the header `authorization`, so a client stays logged in while it calls.
//!
//! A running call is a backend of the access node: it is listed in `pg_stat_activity`, counts for the role's limit of
//! connections, and can be cancelled there.

use std::{
    convert::Infallible,
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;
use chrono::Utc;
use futures::{FutureExt, future::BoxFuture};
use http_body::{Frame, SizeHint};
use hypertide_engine::Engine;
use hypertide_meta::catalog::Role;
use hypertide_proto::{
    ids::CertificateId,
    tls::{Caller, Holder, Identity},
};
use hypertide_runtime::{
    Error, SqlState,
    access::{SUPERUSER, check_unrevoked},
    backends::{Backend, Protocol, Seat},
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{HeaderMap, HeaderValue, Request, Response},
    },
    server::NamedService,
};

use super::{
    status::{status, uncounted_status},
    token::{TokenSigner, named_role},
    warnings::CallWarnings,
};
use crate::server::login::{Logins, check_certificate};

/// Header with a token or basic authentication.
const AUTHORIZATION: &str = "authorization";
/// Encoding of basic authentication. Some clients omit the padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// SQLSTATE of a call without a login.
const INVALID_AUTHORIZATION: SqlState = SqlState("28000");

tokio::task_local! {
    static LOGIN: Login;
}

/// Role and backend of a running call.
#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) role: String,
    pub(super) backend: Arc<Backend>,
    /// Number of the client's connection.
    pub(super) connection: u64,
    pub(super) warnings: CallWarnings,
    /// Key of the client's certificate.
    key: Option<CertificateId>,
    logins: Arc<CallLogins>,
}

impl Login {
    /// Returns the login of the call that runs in this task.
    pub(super) fn of_call() -> Result<Self, Error> {
        let missing = |_| Error::new(INVALID_AUTHORIZATION, "the call has no login");
        LOGIN.try_with(Self::clone).map_err(missing)
    }

    /// Creates a token for the next calls.
    pub(super) fn token(&self) -> Result<String, Error> {
        let role = self.logins.logins.engine.catalog.image().catalog.role(&self.role);
        let role = role.filter(|role| role.id == self.backend.role_id);
        let dropped = || Error::new(INVALID_AUTHORIZATION, "the role was dropped during the login");
        Ok(self.logins.signer.issue(&role.ok_or_else(dropped)?, self.key, Utc::now().timestamp()))
    }
}

/// Waits until someone cancels the running call or ends it.
pub(super) async fn interrupted() -> Error {
    let Ok(Login { backend, .. }) = Login::of_call() else { return std::future::pending().await };
    interruption(backend).await
}

async fn interruption(backend: Arc<Backend>) -> Error {
    let (cancelled, ended) = (backend.cancelled(), backend.ended());
    tokio::select! {
        () = cancelled.cancelled() => {
            Error::new(SqlState("57014"), "canceling statement due to user request")
        }
        () = ended.cancelled() => {
            Error::new(SqlState("57P01"), "terminating connection due to administrator command")
        }
    }
}

/// Runs `call` as a call of the first superuser, without a server.
#[cfg(test)]
pub(super) async fn as_superuser<T>(engine: &Arc<Engine>, call: impl Future<Output = T>) -> T {
    let logins = Arc::new(CallLogins::new(Arc::clone(engine), None));
    let account = logins.logins.account(SUPERUSER).unwrap();
    let seat = engine.backends.enter(&account, Protocol::Flight, None).unwrap();
    let backend = Arc::clone(&seat.backend);
    LOGIN
        .scope(
            Login {
                role: SUPERUSER.to_owned(),
                backend,
                connection: 0,
                warnings: CallWarnings::default(),
                key: None,
                logins,
            },
            call,
        )
        .await
}

/// Decides on the logins of an endpoint.
#[derive(Debug)]
pub(super) struct CallLogins {
    logins: Logins,
    signer: TokenSigner,
    /// True on a cluster without TLS and passwords.
    open: bool,
}

/// Credentials in the header of a call. They are secrets.
#[derive(PartialEq, Eq)]
enum Credentials {
    None,
    Token(String),
    Password { role: String, password: String },
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials(..)")
    }
}

impl Credentials {
    fn of(headers: &HeaderMap) -> Result<Self, Error> {
        let Some(value) = headers.get(AUTHORIZATION) else { return Ok(Self::None) };
        let malformed = || Error::new(INVALID_AUTHORIZATION, "malformed header \"authorization\"");
        let (scheme, value) =
            value.to_str().ok().and_then(|value| value.split_once(' ')).ok_or_else(malformed)?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Ok(Self::Token(value.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return Err(malformed().with_hint("Use basic authentication or a token."));
        }
        let text = BASE64.decode(value.trim()).ok();
        let text = text.and_then(|text| String::from_utf8(text).ok()).ok_or_else(malformed)?;
        let (role, password) = text.split_once(':').ok_or_else(malformed)?;
        Ok(Self::Password { role: role.to_owned(), password: password.to_owned() })
    }
}

impl CallLogins {
    /// Creates the logins of an endpoint. Without an identity the cluster is open.
    pub(super) fn new(engine: Arc<Engine>, identity: Option<&Arc<Identity>>) -> Self {
        let signer = TokenSigner::new(identity.map(AsRef::as_ref));
        Self { logins: Logins::new(engine, identity), signer, open: identity.is_none() }
    }

    /// Finds the role of a call, and makes the call one of its backends. Also returns the successor of its token.
    async fn log_in(
        &self,
        headers: &HeaderMap,
        caller: &Caller,
    ) -> Result<(Seat, Option<String>), Error> {
        let credentials = Credentials::of(headers)?;
        // Every call has a login, so one without a password asks the majority only before a refusal.
        let local = match credentials {
            Credentials::Password { .. } => None,
            _ => self.find_account(&credentials, caller).await.ok(),
        };
        let (account, renewed) = match local {
            Some(found) => found,
            None => {
                self.logins.engine.catch_up().await;
                self.find_account(&credentials, caller).await?
            }
        };
        let seat =
            self.logins.engine.backends.enter(&account, Protocol::Flight, caller.address())?;
        seat.backend.set_encryption(caller);
        Ok((seat, renewed))
    }

    /// Checks credentials by the local catalog. Also returns the successor of a token.
    async fn find_account(
        &self,
        credentials: &Credentials,
        caller: &Caller,
    ) -> Result<(Role, Option<String>), Error> {
        let image = self.logins.engine.catalog.image();
        check_unrevoked(&image.catalog, caller.certificate())?;
        let mut renewed = None;
        let role = match credentials {
            Credentials::Password { role, password } if !role.is_empty() => {
                self.logins.check_plain_password(role, password.clone(), caller).await?;
                role.clone()
            }
            Credentials::Token(token) => {
                let key = caller.certificate().map(|certificate| certificate.key);
                let now = Utc::now().timestamp();
                match self.signer.check(token, key, &image.catalog, now) {
                    Ok(role) => {
                        renewed = Some(self.signer.issue(&role, key, now));
                        role.name
                    }
                    // A token proves nothing on an open cluster, and clients may send any.
                    Err(_) if self.open => {
                        named_role(token).unwrap_or_else(|| SUPERUSER.to_owned())
                    }
                    Err(error) => return Err(error),
                }
            }
            Credentials::None | Credentials::Password { .. } => self.role_of_connection(caller)?,
        };
        Ok((self.logins.account(&role)?, renewed))
    }

    /// Returns the role of a call without credentials: that of the client's certificate, or on an open cluster the first
    /// superuser.
    fn role_of_connection(&self, caller: &Caller) -> Result<String, Error> {
        match caller.holder() {
            _ if self.open => Ok(SUPERUSER.to_owned()),
            Some(Holder::Operator) => Ok(SUPERUSER.to_owned()),
            Some(Holder::Role(role)) => Ok(role.clone()),
            _ => {
                check_certificate(caller)?;
                Err(Error::new(INVALID_AUTHORIZATION, "the call needs a login").with_hint(
                    "Call Handshake with basic authentication, and send the token from its answer.",
                ))
            }
        }
    }
}

/// Wraps the service so that each call has a login.
#[derive(Clone, Debug)]
pub(super) struct LoggedIn<S> {
    pub(super) service: S,
    pub(super) logins: Arc<CallLogins>,
}

impl<S: NamedService> NamedService for LoggedIn<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for LoggedIn<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // The service that is ready handles this call, its copy the next one.
        let next = self.service.clone();
        let mut service = std::mem::replace(&mut self.service, next);
        let logins = Arc::clone(&self.logins);
        let call = async move {
            let Some(caller) = request.extensions().get::<Caller>().cloned() else {
                return Ok(Status::internal("the connection has no client").into_http());
            };
            let (seat, renewed) = match logins.log_in(&request.headers().clone(), &caller).await {
                Ok(entered) => entered,
                Err(error) => return Ok(uncounted_status(error).into_http()),
            };
            let backend = Arc::clone(&seat.backend);
            let key = caller.certificate().map(|certificate| certificate.key);
            let connection = caller.connection();
            let warnings = CallWarnings::default();
            let role = backend.role.clone();
            let login =
                Login { role, backend, connection, warnings: warnings.clone(), key, logins };
            let mut response = LOGIN.scope(login, service.call(request)).await?;
            warnings.add_to(response.headers_mut());
            if let Some(token) = renewed {
                let mut bearer =
                    HeaderValue::try_from(format!("Bearer {token}")).expect("a token is ASCII");
                bearer.set_sensitive(true);
                response.headers_mut().entry(AUTHORIZATION).or_insert(bearer);
            }
            Ok(response.map(|body| Body::new(CallBody::new(body, seat))))
        };
        call.boxed()
    }
}

/// Body of a response, which ends with an error when someone cancels the call. The call is a backend until then.
struct CallBody {
    body: Body,
    interruption: BoxFuture<'static, Error>,
    interrupted: bool,
    _seat: Seat,
}

impl CallBody {
    fn new(body: Body, seat: Seat) -> Self {
        let interruption = interruption(Arc::clone(&seat.backend)).boxed();
        Self { body, interruption, interrupted: false, _seat: seat }
    }
}

impl http_body::Body for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.interrupted {
            return Poll::Ready(None);
        }
        if let Poll::Ready(error) = self.interruption.poll_unpin(context) {
            self.interrupted = true;
            let mut trailers = HeaderMap::new();
            let added = status(error).add_header(&mut trailers);
            return Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.interrupted || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Result<Credentials, Error> {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, value.parse().unwrap());
        Credentials::of(&headers)
    }

    #[test]
    fn credentials_are_tokens_or_passwords() {
        let (role, password) = ("ann".to_owned(), "a:b".to_owned());
        for padding in ["==", ""] {
            let (role, password) = (role.clone(), password.clone());
            let value = format!("Basic YW5uOmE6Yg{padding}");
            assert_eq!(read(&value), Ok(Credentials::Password { role, password }));
        }
        assert_eq!(read("bearer abc"), Ok(Credentials::Token("abc".to_owned())));
        assert_eq!(Credentials::of(&HeaderMap::new()), Ok(Credentials::None));
        for bad in ["abc", "Basic !", "Basic YW5u", "Digest abc"] {
            assert_eq!(read(bad).unwrap_err().state, INVALID_AUTHORIZATION, "{bad}");
        }
    }
}
