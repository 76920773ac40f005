//! Login by a password: SCRAM-SHA-256, over TLS also with channel binding.

use bytes::{Buf, Bytes};
use hypertide_meta::catalog::Role;
use hypertide_proto::{
    scram::{Binding, ScramError, ScramExchange, ScramVerifier},
    tls::{Caller, random_bytes},
};
use hypertide_runtime::{Error, SqlState};
use pgwire::messages::{PgWireBackendMessage as Message, startup::Authentication};

use super::{
    backend::Writer,
    connection::Stop,
    frontend::{PROTOCOL_VIOLATION, Reader},
};
use crate::server::login::{Logins, Proof};

const SCRAM: &str = "SCRAM-SHA-256";
const SCRAM_PLUS: &str = "SCRAM-SHA-256-PLUS";
/// Length of the server's part of the nonce, before its encoding.
const NONCE_BYTES: usize = 18;

/// Both directions of a connection that has not logged in yet, and its client.
pub(super) struct Stranger<'a> {
    pub(super) reader: &'a mut Reader,
    pub(super) writer: &'a mut Writer,
    pub(super) caller: &'a Caller,
    /// Data for channel binding; `None` without TLS.
    pub(super) certificate_hash: Option<&'a [u8]>,
}

impl Stranger<'_> {
    /// Lets the client prove that it may log in as a role, and returns the account.
    pub(super) async fn log_in(&mut self, role: &str, logins: &Logins) -> Result<Role, Stop> {
        if let Proof::Password(verifier) = logins.proof(role, self.caller).map_err(Stop::Fatal)? {
            let client = self.caller.address();
            logins.check_password(role, client, self.exchange(verifier)).await?;
        }
        logins.account(role).map_err(Stop::Fatal)
    }

    /// Exchanges the messages of SCRAM; returns false if the password is wrong.
    async fn exchange(&mut self, verifier: ScramVerifier) -> Result<bool, Stop> {
        let offered = self.certificate_hash.map(|_| SCRAM_PLUS).into_iter().chain([SCRAM]);
        self.ask(Authentication::SASL(offered.map(str::to_owned).collect())).await?;
        let response = self.reader.authentication_response().await?;
        let (mechanism, client_first) = initial_response(response).ok_or_else(malformed)?;
        let binding = match (mechanism.as_str(), self.certificate_hash) {
            (SCRAM_PLUS, Some(hash)) => Binding::Required(hash.to_vec()),
            (SCRAM, Some(_)) => Binding::Declined,
            (SCRAM, None) => Binding::Unavailable,
            _ => {
                let message = "client selected an invalid SASL authentication mechanism";
                return Err(Stop::Fatal(Error::new(PROTOCOL_VIOLATION, message)));
            }
        };
        let nonce = hex::encode(random_bytes::<NONCE_BYTES>());
        let started = ScramExchange::start(&client_first, &nonce, verifier, binding);
        let (exchange, server_first) = started.map_err(refused)?;
        self.ask(Authentication::SASLContinue(server_first.into())).await?;
        let client_final = text(self.reader.authentication_response().await?);
        match exchange.finish(&client_final.ok_or_else(malformed)?) {
            Ok(server_final) => {
                let message = Authentication::SASLFinal(server_final.into());
                self.writer.put(&Message::Authentication(message))?;
                Ok(true)
            }
            Err(ScramError::Denied) => Ok(false),
            Err(error) => Err(refused(error)),
        }
    }

    async fn ask(&mut self, message: Authentication) -> Result<(), Stop> {
        self.writer.put(&Message::Authentication(message))?;
        self.writer.flush().await
    }
}

/// Returns the mechanism and the message in the client's first response.
fn initial_response(mut body: Bytes) -> Option<(String, String)> {
    let end = memchr::memchr(0, &body)?;
    let mechanism = text(body.split_to(end))?;
    body.advance(1);
    let length = usize::try_from(body.try_get_i32().ok()?).ok()?;
    let message = text(body)?;
    (message.len() == length).then_some((mechanism, message))
}

fn text(bytes: Bytes) -> Option<String> {
    String::from_utf8(bytes.into()).ok()
}

fn malformed() -> Stop {
    Stop::Fatal(Error::new(PROTOCOL_VIOLATION, "malformed response to an authentication request"))
}

fn refused(error: ScramError) -> Stop {
    let state = match error {
        ScramError::Malformed(_) => PROTOCOL_VIOLATION,
        ScramError::Binding(_) => SqlState("28000"),
        ScramError::Denied => SqlState("28P01"),
    };
    Stop::Fatal(Error::new(state, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_initial_response_is_a_name_and_a_message_of_its_length() {
        let good = Bytes::from_static(b"SCRAM-SHA-256\0\0\0\0\x05n,,n=");
        assert_eq!(initial_response(good.clone()), Some((SCRAM.to_owned(), "n,,n=".to_owned())));
        for length in 0..good.len() {
            assert_eq!(initial_response(good.slice(..length)), None, "{length} bytes");
        }
    }
}
