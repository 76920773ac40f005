//! SCRAM-SHA-256 (RFC 5802 and 7677), the login that proves the knowledge of a password without sending it.
//!
//! ```text
//! client                                        server
//!   client-first: binding, nonce           -->  ScramExchange::start
//!                                          <--  server-first: both nonces, salt, iterations
//!   client-final: binding data, proof      -->  ScramExchange::finish
//!                                          <--  server-final: proof of the server
//! ```
//!
//! With channel binding (SCRAM-SHA-256-PLUS), the proof covers the certificate that the client saw. A login that is
//! relayed over another encrypted connection therefore fails.
//!
//! The functions here depend only on their input: the caller provides nonces, salts and binding data.

use std::{borrow::Cow, fmt, num::NonZeroU32, str::FromStr};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ring::{
    digest::{SHA256, digest},
    hmac::{self, HMAC_SHA256},
    pbkdf2::{PBKDF2_HMAC_SHA256, derive},
};

const MECHANISM: &str = "SCRAM-SHA-256";
/// Iterations for new verifiers, as in PostgreSQL.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");
/// Greatest number of iterations in a verifier. Each login by a password costs the server as many.
const ITERATIONS_MAX: u32 = 1_000_000;
/// Header of a client that supports no channel binding, or believes that the server does not, and of one that uses it.
const UNSUPPORTED: &str = "n,,";
const UNOFFERED: &str = "y,,";
const BOUND: &str = "p=tls-server-end-point,,";

type Key = [u8; 32];

/// Reason of a failed login. None contains a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// A message or verifier does not follow the standard.
    #[error("malformed SCRAM message: {0}")]
    Malformed(&'static str),
    /// Client and server do not agree on channel binding. Someone may be between them.
    #[error("SCRAM channel binding failed: {0}")]
    Binding(&'static str),
    /// The password is wrong, or the role does not exist.
    #[error("password authentication failed")]
    Denied,
}

/// Proof of a password that is stored in its place. `Debug` hides it.
///
/// The text form is that of PostgreSQL: `SCRAM-SHA-256$4096:<salt>$<stored key>:<server key>`.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramVerifier {
    iterations: NonZeroU32,
    salt: Vec<u8>,
    stored_key: Key,
    server_key: Key,
}

impl fmt::Debug for ScramVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScramVerifier(hidden)")
    }
}

impl ScramVerifier {
    /// Makes the verifier of a password with a random salt.
    #[must_use]
    pub fn from_password(password: &str, salt: &[u8; 16]) -> Self {
        Self::salted(password, salt, ITERATIONS)
    }

    fn salted(password: &str, salt: &[u8], iterations: NonZeroU32) -> Self {
        let prepared = prepare_password(password);
        let mut salted = Key::default();
        derive(PBKDF2_HMAC_SHA256, iterations, salt, prepared.as_bytes(), &mut salted);
        Self {
            iterations,
            salt: salt.to_vec(),
            stored_key: hash(&sign(&salted, "Client Key")),
            server_key: sign(&salted, "Server Key"),
        }
    }

    /// Makes a verifier that no password matches, for a role that does not exist or has no password. The same role gets
    /// the same salt each time, so that clients cannot tell it from an existing one.
    #[must_use]
    pub fn mock(role: &str, secret: &[u8]) -> Self {
        let part = |name: &str| sign(secret, &format!("{name} {role}"));
        let salt = part("salt").iter().take(16).copied().collect();
        let (stored_key, server_key) = (part("stored key"), part("server key"));
        Self { iterations: ITERATIONS, salt, stored_key, server_key }
    }

    /// Returns the text form. It is nearly as secret as the password.
    #[must_use]
    pub fn text(&self) -> String {
        let [salt, stored, server] = [&self.salt[..], &self.stored_key, &self.server_key]
            .map(|bytes| BASE64_STANDARD.encode(bytes));
        format!("{MECHANISM}${}:{salt}${stored}:{server}", self.iterations)
    }

    /// Returns true if this is the verifier of `password`. Takes milliseconds of computing, on purpose.
    #[must_use]
    pub fn matches(&self, password: &str) -> bool {
        let given = Self::salted(password, &self.salt, self.iterations);
        equal(&given.stored_key, &self.stored_key)
    }
}

impl FromStr for ScramVerifier {
    type Err = ScramError;

    fn from_str(text: &str) -> Result<Self, ScramError> {
        let read = || {
            let rest = text.strip_prefix(MECHANISM)?.strip_prefix('$')?;
            let (salting, keys) = rest.split_once('$')?;
            let (iterations, salt) = salting.split_once(':')?;
            let (stored_key, server_key) = keys.split_once(':')?;
            let bytes = |text| BASE64_STANDARD.decode(text).ok();
            Some(Self {
                iterations: iterations
                    .parse()
                    .ok()
                    .filter(|n: &NonZeroU32| n.get() <= ITERATIONS_MAX)?,
                salt: bytes(salt).filter(|salt| !salt.is_empty())?,
                stored_key: bytes(stored_key)?.try_into().ok()?,
                server_key: bytes(server_key)?.try_into().ok()?,
            })
        };
        read().ok_or(ScramError::Malformed("this is no verifier"))
    }
}

/// Channel binding as the server sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Binding {
    /// The server offered only SCRAM-SHA-256: the connection is not encrypted, or its certificate has no binding data.
    Unavailable,
    /// The server offered SCRAM-SHA-256-PLUS, and the client chose SCRAM-SHA-256.
    Declined,
    /// The client chose SCRAM-SHA-256-PLUS. The data is the hash of the server's certificate.
    Required(Vec<u8>),
}

/// Server side of a login, after the server's first message.
pub struct ScramExchange {
    verifier: ScramVerifier,
    /// Channel binding header and data that the client must repeat.
    binding: Vec<u8>,
    nonce: String,
    /// The messages so far, which both proofs cover.
    messages: String,
}

impl fmt::Debug for ScramExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScramExchange(hidden)")
    }
}

impl ScramExchange {
    /// Reads the client's first message and returns the answer.
    ///
    /// `nonce` is random, printable ASCII without commas, and used once. The name in the message is ignored, as in
    /// PostgreSQL: the caller knows the role already.
    pub fn start(
        client_first: &str,
        nonce: &str,
        verifier: ScramVerifier,
        binding: Binding,
    ) -> Result<(Self, String), ScramError> {
        let (header, bare) = split_header(client_first)?;
        let data = check_header(header, binding)?;
        let mut attributes = bare.split(',');
        if !attributes.next().is_some_and(|name| name.starts_with("n=")) {
            return Err(ScramError::Malformed("the client's first message names no user"));
        }
        let client_nonce = attributes.next().and_then(|attribute| attribute.strip_prefix("r="));
        let client_nonce = client_nonce.filter(|nonce| is_nonce(nonce));
        let client_nonce = client_nonce.ok_or(ScramError::Malformed("there is no client nonce"))?;
        let nonce = format!("{client_nonce}{nonce}");
        let salt = BASE64_STANDARD.encode(&verifier.salt);
        let server_first = format!("r={nonce},s={salt},i={}", verifier.iterations);
        let binding = [header.as_bytes(), &data].concat();
        let messages = format!("{bare},{server_first}");
        Ok((Self { verifier, binding, nonce, messages }, server_first))
    }

    /// Checks the client's proof and returns the server's.
    pub fn finish(self, client_final: &str) -> Result<String, ScramError> {
        let malformed = ScramError::Malformed("the client's final message is not complete");
        let (message, proof) = client_final.rsplit_once(",p=").ok_or(malformed)?;
        let mut attributes = message.split(',');
        let binding = attributes.next().and_then(|binding| binding.strip_prefix("c="));
        let nonce = attributes.next().and_then(|nonce| nonce.strip_prefix("r="));
        let (binding, nonce) = binding.zip(nonce).ok_or(malformed)?;
        if BASE64_STANDARD.decode(binding).ok().as_ref() != Some(&self.binding) {
            return Err(ScramError::Binding("the client is connected to another server"));
        }
        if nonce != self.nonce {
            return Err(ScramError::Malformed("the nonce is another one"));
        }
        let proof: Key = BASE64_STANDARD
            .decode(proof)
            .ok()
            .and_then(|proof| proof.try_into().ok())
            .ok_or(ScramError::Malformed("the proof is broken"))?;
        let messages = format!("{},{message}", self.messages);
        let signature = sign(&self.verifier.stored_key, &messages);
        let mut client_key = Key::default();
        for ((key, proof), signature) in client_key.iter_mut().zip(proof).zip(signature) {
            *key = proof ^ signature;
        }
        if !equal(&hash(&client_key), &self.verifier.stored_key) {
            return Err(ScramError::Denied);
        }
        Ok(format!("v={}", BASE64_STANDARD.encode(sign(&self.verifier.server_key, &messages))))
    }
}

/// Splits the first message after its second comma.
fn split_header(message: &str) -> Result<(&str, &str), ScramError> {
    let mut commas = message.match_indices(',');
    let end = commas.nth(1).map(|(at, _)| at + 1);
    end.and_then(|end| message.split_at_checked(end))
        .ok_or(ScramError::Malformed("the client's first message is not complete"))
}

/// Compares the client's opinion on channel binding with the server's. Returns the binding data that the client must
/// send.
fn check_header(header: &str, binding: Binding) -> Result<Vec<u8>, ScramError> {
    match (header, binding) {
        (BOUND, Binding::Required(data)) => Ok(data),
        (UNSUPPORTED, Binding::Unavailable | Binding::Declined) => Ok(Vec::new()),
        (UNOFFERED, Binding::Unavailable) => Ok(Vec::new()),
        (UNOFFERED, Binding::Declined) => Err(ScramError::Binding(
            "the client did not see that the server supports it; someone may have changed the offer",
        )),
        (UNSUPPORTED | UNOFFERED, Binding::Required(_)) => {
            Err(ScramError::Binding("SCRAM-SHA-256-PLUS needs it"))
        }
        (BOUND, _) => Err(ScramError::Binding("SCRAM-SHA-256 does not use it")),
        _ if header.starts_with("p=") => {
            Err(ScramError::Binding("only the type tls-server-end-point is supported"))
        }
        _ => Err(ScramError::Malformed("another user for authorization is not supported")),
    }
}

fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

fn sign(key: &[u8], message: &str) -> Key {
    let tag = hmac::sign(&hmac::Key::new(HMAC_SHA256, key), message.as_bytes());
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn hash(bytes: &Key) -> Key {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Compares two keys in a time that does not depend on their content.
fn equal(left: &Key, right: &Key) -> bool {
    left.iter().zip(right).fold(0, |difference, (left, right)| difference | (left ^ right)) == 0
}

/// Normalizes a password as PostgreSQL and libpq do. They use it unchanged if SASLprep refuses it or leaves nothing, and
/// unlike the standard they also look for forbidden characters before normalizing.
fn prepare_password(password: &str) -> Cow<'_, str> {
    use stringprep::tables::{change_display_properties_or_deprecated, unassigned_code_point};
    let is_forbidden = |c| unassigned_code_point(c) || change_display_properties_or_deprecated(c);
    match stringprep::saslprep(password) {
        Ok(prepared) if !prepared.is_empty() && !password.contains(is_forbidden) => prepared,
        _ => Cow::Borrowed(password),
    }
}

#[cfg(test)]
mod tests {
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

    use super::*;

    const SALT: [u8; 16] = [7; 16];

    /// Logs in by the client of `postgres-protocol`, which also checks the server's proof.
    fn log_in(password: &str, verifier: ScramVerifier, plus: bool) -> Result<(), ScramError> {
        let (own, binding) = match plus {
            true => {
                let data = b"hash of the certificate".to_vec();
                (ChannelBinding::tls_server_end_point(data.clone()), Binding::Required(data))
            }
            false => (ChannelBinding::unsupported(), Binding::Unavailable),
        };
        let text = |message: &[u8]| String::from_utf8(message.to_vec()).expect("it is text");
        let mut client = ScramSha256::new(password.as_bytes(), own);
        let first = text(client.message());
        let (exchange, answer) = ScramExchange::start(&first, "server+nonce/", verifier, binding)?;
        client.update(answer.as_bytes()).expect("the client understands it");
        let answer = exchange.finish(&text(client.message()))?;
        client.finish(answer.as_bytes()).expect("the server knows the password, too");
        Ok(())
    }

    #[test]
    fn passwords_are_normalized_as_libpq_does_it() {
        assert_eq!(prepare_password("\u{2168}\u{ad}"), "IX");
        for raw in ["\u{1d2c}bc", "a\u{340}", "\u{ad}", "a\u{7}"] {
            assert_eq!(prepare_password(raw), raw);
        }
    }

    #[test]
    fn the_exchange_in_rfc_7677_succeeds() {
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("it is base64");
        let salt = salt.try_into().expect("it has 16 bytes");
        let verifier = ScramVerifier::from_password("pencil", &salt);
        let client_nonce = "rOprNGfwEbeRWgbNEkqO";
        let server_nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let first = format!("n,,n=user,r={client_nonce}");
        let started = ScramExchange::start(&first, server_nonce, verifier, Binding::Unavailable);
        let (exchange, answer) = started.expect("it is well formed");
        let nonces = format!("r={client_nonce}{server_nonce}");
        assert_eq!(answer, format!("{nonces},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"));
        let last = format!("c=biws,{nonces},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let answer = exchange.finish(&last).expect("the password is right");
        assert_eq!(answer, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn clients_of_postgresql_log_in_with_the_right_password_only() {
        // The second password has characters that SASLprep replaces.
        for password in ["secret", "I\u{ad}X \u{2168}\u{a0}x", "\u{7}", ""] {
            let verifier = ScramVerifier::from_password(password, &SALT);
            assert!(verifier.matches(password) && !verifier.matches("another"));
            for plus in [false, true] {
                assert_eq!(log_in(password, verifier.clone(), plus), Ok(()), "{password:?}");
                let wrong = log_in("another", verifier.clone(), plus);
                assert_eq!(wrong, Err(ScramError::Denied));
                let unknown = ScramVerifier::mock("ann", b"secret");
                assert_eq!(log_in(password, unknown, plus), Err(ScramError::Denied));
            }
        }
    }

    #[test]
    fn a_verifier_survives_as_text_and_hides_itself() {
        let verifier = ScramVerifier::from_password("secret", &SALT);
        let text = verifier.text();
        assert_eq!(text.parse(), Ok(verifier.clone()));
        assert_eq!(format!("{verifier:?}"), "ScramVerifier(hidden)");
        let others = [
            "",
            "secret",
            "SCRAM-SHA-256$",
            "md5d41d8cd98f00b204e9800998ecf8427e",
            &text.replace("4096", "0"),
            &text.replace("4096", "4000000000"),
            &text.replace('$', ":"),
        ];
        for other in others {
            assert!(other.parse::<ScramVerifier>().is_err(), "{other:?}");
        }
    }

    #[test]
    fn a_mock_looks_the_same_each_time_and_differs_between_roles() {
        let mock = |role| ScramVerifier::mock(role, b"secret");
        assert_eq!(mock("ann"), mock("ann"));
        assert_ne!(mock("ann").salt, mock("bob").salt);
        assert_eq!(mock("ann").text().len(), ScramVerifier::from_password("x", &SALT).text().len());
    }

    #[test]
    fn the_server_notices_a_changed_offer() {
        let start = |header: &str, binding| {
            let first = format!("{header}n=,r=client");
            let verifier = ScramVerifier::mock("ann", b"secret");
            ScramExchange::start(&first, "server", verifier, binding).map(drop)
        };
        let required = || Binding::Required(vec![1]);
        assert_eq!(start("n,,", Binding::Declined), Ok(()));
        assert_eq!(start("y,,", Binding::Unavailable), Ok(()));
        assert_eq!(start(BOUND, required()), Ok(()));
        let refused = [
            ("y,,", Binding::Declined),
            ("n,,", required()),
            ("y,,", required()),
            (BOUND, Binding::Declined),
            (BOUND, Binding::Unavailable),
            ("p=tls-unique,,", required()),
        ];
        for (header, binding) in refused {
            let refused = start(header, binding).expect_err("it is refused");
            assert!(matches!(refused, ScramError::Binding(_)), "{header} {refused}");
        }
        for header in ["", "n,", "n,a=bob,", "x,,"] {
            let refused = start(header, Binding::Unavailable).expect_err("it is refused");
            assert!(matches!(refused, ScramError::Malformed(_)), "{header:?} {refused}");
        }
    }
}
