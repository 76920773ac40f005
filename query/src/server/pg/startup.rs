//! Startup of a connection: encryption, cancel requests, login, and the choice of the database.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use hypertide_engine::Session;
use hypertide_proto::tls::TlsServer;
use hypertide_runtime::{
    Error, SqlState,
    backends::{Backends, Protocol, Seat},
};
use hypertide_sql::quoting::standard_literal;
use hypertide_system_catalog::pg_catalog::dump::RESTORE_SETTING;
use pgwire::messages::{
    PgWireBackendMessage as Message,
    startup::{Authentication, BackendKeyData, NegotiateProtocolVersion, SecretKey},
};
use tokio::{
    io::split,
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};

use super::{
    backend::Writer,
    connection::{Connection, Stop, say_fatal},
    encryption::{self, OpenedStream},
    frontend::{PROTOCOL_VIOLATION, Reader},
    password::Stranger,
};
use crate::server::login::Logins;

/// Time limit until the session begins.
pub(super) const STARTUP_MAX: Duration = Duration::from_secs(10);
/// Request code, sent in place of a protocol version.
const CANCEL_REQUEST: u32 = 80_877_102;
/// Newest supported minor version of protocol 3.
const MINOR_MAX: u32 = 2;

/// Contents of a startup packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Startup {
    /// Requested minor version of protocol 3.
    minor: u32,
    /// Names and values of the parameters.
    parameters: Vec<(String, String)>,
}

/// Parts of the endpoint that every connection needs.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) logins: Logins,
    /// Server side of TLS; `None` on an open cluster.
    pub(super) tls: Option<TlsServer>,
}

/// Starts a session on a new connection; `None` if it was refused, only sent a cancel request, or disconnected. All of
/// it has one time limit, whatever the client does.
pub(super) async fn begin(stream: TcpStream, endpoint: &Endpoint) -> Option<Connection> {
    let deadline = Instant::now() + STARTUP_MAX;
    let opened = timeout_at(deadline, encryption::open(stream, endpoint.tls.as_ref())).await;
    let OpenedStream { stream, received } = opened
        .ok()?
        .inspect_err(|error| tracing::debug!(%error, "a connection ended before its startup"))
        .ok()?;
    let (caller, hash) = (stream.caller().clone(), stream.certificate_hash().map(<[u8]>::to_vec));
    let (reader, writer) = split(stream);
    let pool = &endpoint.logins.engine.runtime.memory_pool;
    let (mut reader, mut writer) = (Reader::new(reader, received, pool), Writer::new(writer));
    let stranger = Stranger {
        reader: &mut reader,
        writer: &mut writer,
        caller: &caller,
        certificate_hash: hash.as_deref(),
    };
    let stop = match timeout_at(deadline, start(stranger, endpoint)).await {
        Ok(Ok(Some((session, seat)))) => {
            return Some(Connection::new(reader, writer, session, seat));
        }
        // A cancel request: libpq takes an end without the closing message of TLS for a failure.
        Ok(Ok(None)) => Stop::Gone,
        Ok(Err(stop)) => stop,
        Err(_) => Stop::Fatal(Error::new(PROTOCOL_VIOLATION, "canceling startup due to timeout")),
    };
    if let Stop::Fatal(error) = stop {
        let _ = timeout(STARTUP_MAX, say_fatal(&mut writer, &error)).await;
    }
    writer.close().await;
    None
}

async fn start(
    mut stranger: Stranger<'_>,
    endpoint: &Endpoint,
) -> Result<Option<(Session, Seat)>, Stop> {
    let engine = &endpoint.logins.engine;
    let Some(startup) = receive(stranger.reader, &engine.backends).await? else { return Ok(None) };
    // Clients accept this message only before the first request for a proof.
    if let Some(message) = startup.negotiation() {
        stranger.writer.put(&message)?;
    }
    let user = startup.user()?;
    engine.catch_up().await;
    let role = stranger.log_in(user, &endpoint.logins).await?;
    startup.check()?;
    let protocol = Protocol::Postgres { short_key: startup.minor() < MINOR_MAX };
    let seat = engine.backends.enter(&role, protocol, stranger.caller.address())?;
    let mut session = Session::connect(engine, user, startup.database(user))?;
    seat.backend.set_encryption(stranger.caller);
    session.set_backend(Arc::clone(&seat.backend), stranger.caller.certificate().cloned());
    startup.apply(&mut session).await?;
    let writer = stranger.writer;
    writer.put(&Message::Authentication(Authentication::Ok))?;
    let key = seat.backend.key();
    let secret = match key.try_into() {
        Ok(short) => SecretKey::I32(i32::from_be_bytes(short)),
        Err(_) => SecretKey::Bytes(Bytes::copy_from_slice(key)),
    };
    writer.put(&Message::BackendKeyData(BackendKeyData::new(seat.backend.pid, secret)))?;
    Ok(Some((session, seat)))
}

/// Receives the startup packet; `None` after a cancel request.
pub(super) async fn receive(
    reader: &mut Reader,
    backends: &Backends,
) -> Result<Option<Startup>, Stop> {
    let mut packet = reader.startup_packet().await?;
    match packet.try_get_u32().unwrap_or_default() {
        CANCEL_REQUEST => {
            if let Ok(pid) = packet.try_get_i32() {
                backends.cancel_by_key(pid, &packet);
            }
            Ok(None)
        }
        version => Ok(Some(Startup::decode(version, &packet)?)),
    }
}

impl Startup {
    fn decode(version: u32, packet: &[u8]) -> Result<Self, Error> {
        let (major, minor) = (version >> 16, version & 0xffff);
        if major != 3 {
            let message = format!(
                "unsupported frontend protocol {major}.{minor}: server supports 3.0 to 3.{MINOR_MAX}"
            );
            return Err(Error::new(SqlState("0A000"), message));
        }
        let layout = || Error::new(PROTOCOL_VIOLATION, "invalid startup packet layout");
        let Some((0, packet)) = packet.split_last() else { return Err(layout()) };
        let Some((0, packet)) = packet.split_last() else {
            // No parameters at all.
            return if packet.is_empty() {
                Ok(Self { minor, parameters: Vec::new() })
            } else {
                Err(layout())
            };
        };
        let texts: Vec<&[u8]> = packet.split(|byte| *byte == 0).collect();
        let text = |bytes: &[u8]| {
            String::from_utf8(bytes.to_vec()).map_err(|_| {
                let message = "invalid byte sequence for encoding \"UTF8\" in startup packet";
                Error::new(SqlState("22021"), message)
            })
        };
        let pairs = texts.chunks(2).map(|pair| match pair {
            [name, value] if !name.is_empty() => Ok((text(name)?, text(value)?)),
            _ => Err(layout()),
        });
        Ok(Self { minor, parameters: pairs.collect::<Result<_, _>>()? })
    }

    fn get(&self, name: &str) -> Option<&str> {
        let mut values = self.parameters.iter().filter(|(known, _)| known == name);
        values.next_back().map(|(_, value)| value.as_str())
    }

    /// Returns the protocol version to use: the newest that both sides support. Version 3.1 does not exist.
    fn minor(&self) -> u32 {
        if self.minor >= MINOR_MAX { MINOR_MAX } else { 0 }
    }

    /// Returns the reply for a client that requested an unsupported version or option.
    fn negotiation(&self) -> Option<Message> {
        let options: Vec<String> = self
            .parameters
            .iter()
            .filter(|(name, _)| name.starts_with("_pq_."))
            .map(|(name, _)| name.clone())
            .collect();
        if self.minor == self.minor() && options.is_empty() {
            return None;
        }
        let version = 3 << 16 | self.minor() as i32;
        let message = NegotiateProtocolVersion::new(version, options);
        Some(Message::NegotiateProtocolVersion(message))
    }

    /// Returns the name of the role.
    fn user(&self) -> Result<&str, Error> {
        self.get("user").filter(|user| !user.is_empty()).ok_or_else(|| {
            let message = "no PostgreSQL user name specified in startup packet";
            Error::new(SqlState("28000"), message)
        })
    }

    /// Returns the name of the database. Without one, it is that of the user.
    fn database<'a>(&'a self, user: &'a str) -> &'a str {
        self.get("database").filter(|name| !name.is_empty()).unwrap_or(user)
    }

    /// Refuses replication.
    fn check(&self) -> Result<(), Error> {
        let replication = self.get("replication").unwrap_or("false");
        if !["false", "off", "no", "0"].contains(&replication) {
            return Err(Error::new(SqlState("0A000"), "replication is not supported"));
        }
        Ok(())
    }

    /// Applies the settings from the startup packet.
    async fn apply(&self, session: &mut Session) -> Result<(), Error> {
        let options = self.get("options").map(options).transpose()?.unwrap_or_default();
        let own = self.parameters.iter().filter(|(name, _)| {
            !matches!(name.as_str(), "user" | "database" | "options" | "replication")
                && !name.starts_with("_pq_.")
        });
        for (name, value) in own.chain(&options) {
            set(session, name, value).await?;
        }
        session.settings_mut().keep_as_initial();
        Ok(())
    }
}

/// Sets one setting.
async fn set(session: &mut Session, name: &str, value: &str) -> Result<(), Error> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.');
    // A connection string must not run statements.
    if name.is_empty() || !name.bytes().all(plain) || name.eq_ignore_ascii_case(RESTORE_SETTING) {
        let message = format!("unrecognized configuration parameter \"{name}\"");
        return Err(Error::new(SqlState("42704"), message));
    }
    // Some clients quote the encoding's name, so only its letters and digits are kept.
    let value: String = match name.eq_ignore_ascii_case("client_encoding") {
        true => value.chars().filter(|letter| letter.is_ascii_alphanumeric()).collect(),
        false => value.to_owned(),
    };
    let sql = format!("SET {name} TO {}", standard_literal(&value));
    let statement = session.prepare(&sql, &[]).await?;
    session.execute(&statement, Vec::new()).await?;
    Ok(())
}

/// Parses settings in the form `-c name=value --name=value`; a backslash escapes the next character.
fn options(text: &str) -> Result<Vec<(String, String)>, Error> {
    let mut words = vec![String::new()];
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let quoted = if character == '\\' { characters.next() } else { None };
        if quoted.is_none() && character.is_ascii_whitespace() {
            words.push(String::new());
        } else if let Some(word) = words.last_mut() {
            word.push(quoted.unwrap_or(character));
        }
    }
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    let mut settings = Vec::new();
    while let Some(word) = words.next() {
        let setting = match (word.strip_prefix("--"), word.strip_prefix("-c")) {
            (Some(setting), _) => Some(setting.to_owned()),
            (_, Some("")) => words.next(),
            (_, setting) => setting.map(str::to_owned),
        };
        let pair = setting.as_deref().and_then(|setting| setting.split_once('='));
        let (name, value) = pair.ok_or_else(|| {
            let message = format!("invalid command-line argument for server process: {word}");
            Error::new(SqlState("42601"), message)
        })?;
        settings.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn startup(text: &[u8]) -> Result<Startup, Error> {
        Startup::decode(3 << 16, text)
    }

    #[test]
    fn a_startup_is_pairs_and_an_end() {
        let good = startup(b"user\0ann\0database\0hypertide\0\0").unwrap();
        assert_eq!((good.user(), good.check()), (Ok("ann"), Ok(())));
        let alone = startup(b"user\0hypertide\0\0").unwrap();
        assert_eq!(alone.check(), Ok(()));
        let none = startup(b"\0").unwrap();
        assert_eq!(none.user().unwrap_err().state, SqlState("28000"));
        for bad in [&b""[..], b"user", b"user\0", b"user\0\0", b"user\0a\0b\0\0", b"\0\0\0"] {
            if let Ok(startup) = startup(bad) {
                assert!(startup.user().is_err(), "{bad:?}");
            }
        }
        assert_eq!(startup(b"user\0\xff\0\0").unwrap_err().state, SqlState("22021"));
        assert_eq!(Startup::decode(2 << 16, b"\0").unwrap_err().state, SqlState("0A000"));
    }

    #[test]
    fn the_database_defaults_to_the_name_of_the_user() {
        assert_eq!(startup(b"user\0ann\0\0").unwrap().database("ann"), "ann");
        assert_eq!(startup(b"user\0ann\0database\0x\0\0").unwrap().database("ann"), "x");
    }

    #[test]
    fn versions_are_negotiated_down() {
        let asks = |minor| Startup { minor, parameters: Vec::new() };
        assert_eq!((asks(0).minor(), asks(1).minor(), asks(2).minor()), (0, 0, 2));
        assert_eq!(asks(9999).minor(), 2);
        assert!(asks(0).negotiation().is_none());
        assert!(asks(2).negotiation().is_none());
        assert!(asks(9999).negotiation().is_some());
    }

    #[test]
    fn options_are_settings() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let found = options("-c a=1 --b-c=x\\ y -cd=2").unwrap();
        assert_eq!(found, [pair("a", "1"), pair("b_c", "x y"), pair("d", "2")]);
        assert!(options("-c").is_err());
        assert!(options("-x").is_err());
        assert_eq!(options(" ").unwrap(), []);
    }
}
