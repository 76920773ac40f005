//! Read-only connections to the source, by the rules of libpq for URLs, variables and TLS.

use std::{collections::BTreeSet, io::IsTerminal, path::Path, rc::Rc, time::Duration};

use anyhow::{Context, anyhow, bail};
use hypertide_client::{
    config::usage,
    login::{
        LoginRefusal,
        tls_parameters::{TlsParameters, variable},
    },
};
use hypertide_proto::tls::{PostgresTls, ServerCheck, TlsClient, attend};
use percent_encoding::percent_decode_str;
use tokio_postgres::{
    Client, Config,
    config::{Host, SslMode},
};

use crate::load::in_words;

const CONNECT_TIME: Duration = Duration::from_secs(30);
/// The system's CAs on Debian, Red Hat and macOS.
const SYSTEM_AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Settings under which both sides print a value alike.
pub(super) const TEXT_SETTINGS: &str = "SET TimeZone = 'UTC'; SET DateStyle = 'ISO, MDY'; SET IntervalStyle = 'postgres'; \
    SET extra_float_digits = 3; SET bytea_output = 'hex'; SET standard_conforming_strings = on";

/// The empty search path makes the source print qualified names, and keeps its users' functions out of our queries. Without
/// row security, a table of which the role sees only a part gives an error.
const SOURCE_SETTINGS: &str = "SET search_path = ''; SET default_transaction_read_only = on; SET row_security = off; \
    SET lock_timeout = '60s'; SET quote_all_identifiers = off; \
    SELECT set_config(name, CASE WHEN name ~ 'tiered' THEN '1' ELSE '0' END, false) FROM pg_settings WHERE name IN ('jit', \
    'statement_timeout', 'idle_in_transaction_session_timeout', 'idle_session_timeout', 'transaction_timeout', 'timescaledb.enable_tiered_reads')";

/// The database to import.
#[derive(Clone)]
pub(super) struct SourceDatabase {
    config: Config,
    tls: TlsClient,
}

impl SourceDatabase {
    /// Reads a URL. No error repeats it, since it may have a password.
    pub(super) fn new(url: &str, password_file: Option<&Path>) -> anyhow::Result<Self> {
        if !url.starts_with("postgresql://") && !url.starts_with("postgres://") {
            return Err(usage("the source must be a URL: postgresql://ROLE@HOST:PORT/DATABASE"));
        }
        let (url, parameters) = split_tls_parameters(url)?;
        let invalid = || {
            usage(
                "the URL of the source is invalid or has an unknown parameter; write @, / and ? in a password as %40, %2F and %3F",
            )
        };
        let mut config: Config = url.parse().map_err(|_| invalid())?;
        if url.split('?').next().is_some_and(|address| address.matches('@').count() > 1) {
            return Err(invalid());
        }
        if let Some(path) = password_file {
            config.password(read_file(path)?.trim_end_matches(['\r', '\n']));
        } else if let Some(password) =
            variable("password").filter(|_| config.get_password().is_none())
        {
            config.password(password);
        }
        if let Some(user) = variable("user").filter(|_| config.get_user().is_none()) {
            config.user(user);
        }
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(usage(
                "the URL of the source has no host; for a socket, add ?host=/var/run/postgresql",
            ));
        }
        if config.get_application_name().is_none() {
            config.application_name("hypertide import");
        }
        config.keepalives_idle(config.get_keepalives_idle().min(Duration::from_secs(60)));
        let (mode, tls) = configure_tls(&parameters)?;
        config.ssl_mode(mode);
        Ok(Self { config, tls })
    }

    /// Connects, and asks for the password if the server wants one that is not known.
    pub(super) async fn log_in(&mut self) -> anyhow::Result<Client> {
        match self.connect().await {
            Err(error) if LoginRefusal::of(&error) == Some(LoginRefusal::MissingPassword) => {
                if !std::io::stdin().is_terminal() {
                    bail!(
                        "the source wants a password: give it by --source-password-file, PGPASSWORD or the URL"
                    );
                }
                self.config
                    .password(hypertide_client::login::terminal::ask("Password at the source: ")?);
                self.connect().await
            }
            connected => connected.map_err(with_set_variables),
        }
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        let connecting = async {
            let (client, connection) =
                self.config.connect(PostgresTls::new(self.tls.clone())).await?;
            let client = attend(client, connection);
            client.batch_execute(&format!("{SOURCE_SETTINGS}; {TEXT_SETTINGS}")).await?;
            Ok(client)
        };
        let connected = match tokio::time::timeout(CONNECT_TIME, connecting).await {
            Ok(connected) => connected.map_err(|error| match LoginRefusal::of_postgres(&error) {
                Some(missing @ LoginRefusal::MissingPassword) => anyhow!(missing),
                _ => in_words(error),
            }),
            Err(_) => Err(anyhow!("no answer within {} s", CONNECT_TIME.as_secs())),
        };
        connected.with_context(|| match self.config.get_hosts().first() {
            Some(Host::Tcp(host)) => format!(
                "connect to the source at {host}:{}",
                self.config.get_ports().first().unwrap_or(&5432)
            ),
            Some(Host::Unix(_)) | None => "connect to the source".to_owned(),
        })
    }
}

/// Connects to the data nodes of a multi-node TimescaleDB. With a missing or wrong one, changed rows would look unchanged.
pub(super) async fn connect_data_nodes(
    access_node: &Client,
    urls: &[String],
    password_file: Option<&Path>,
) -> anyhow::Result<Vec<Rc<Client>>> {
    if urls.is_empty() {
        return Ok(Vec::new());
    }
    let query = "SELECT (SELECT value FROM _timescaledb_catalog.metadata WHERE key = 'dist_uuid'), \
                     (SELECT count(*) FROM timescaledb_information.data_nodes), \
                     concat(pg_postmaster_start_time(), current_database()), pg_is_in_recovery()";
    let describe = async |client: &Client| {
        let row = client.query_one(query, &[]).await;
        row.map_err(in_words).context("expected a node of a multi-node TimescaleDB")
    };
    let own = describe(access_node).await?;
    let expected: i64 = own.try_get(1)?;
    if usize::try_from(expected)? != urls.len() {
        bail!("the source's number of data nodes is {expected}; name each of them once");
    }
    let mut seen = BTreeSet::<String>::from([own.try_get(2)?]);
    let mut nodes = Vec::new();
    for (number, url) in (1..).zip(urls) {
        let client = SourceDatabase::new(url, password_file)?.log_in().await?;
        let row = describe(&client).await?;
        let is_member = row.try_get::<_, Option<&str>>(0)? == Some(own.try_get(0)?);
        if !is_member || !seen.insert(row.try_get(2)?) || row.try_get(3)? {
            bail!(
                "URL {number} names a standby, the same node as another URL, or no data node of the source"
            );
        }
        nodes.push(Rc::new(client));
    }
    Ok(nodes)
}

/// Adds the variables that may be meant for the target to the error of a connection.
fn with_set_variables(error: anyhow::Error) -> anyhow::Error {
    let names = TlsParameters::set_variables(&["user", "password"]);
    if names.is_empty() {
        return error;
    }
    anyhow!(
        "{error:#}\nthese variables apply to the source, unless its URL overrides them: {}",
        names.join(", ")
    )
}

fn read_file(path: impl AsRef<Path>) -> anyhow::Result<String> {
    std::fs::read_to_string(&path).with_context(|| format!("read {}", path.as_ref().display()))
}

/// Takes out the parameters that `tokio_postgres` does not know, or not with all their values.
fn split_tls_parameters(url: &str) -> anyhow::Result<(String, TlsParameters)> {
    let mut tls = TlsParameters::of_variables();
    let (address, parameters) = url.split_once('?').unwrap_or((url, ""));
    let mut others = Vec::new();
    for parameter in parameters.split('&') {
        match parameter
            .split_once('=')
            .and_then(|(name, value)| Some((tls.value_mut(name)?, value)))
        {
            Some((place, value)) => *place = Some(percent_decode_str(value).decode_utf8()?.into()),
            None => others.push(parameter),
        }
    }
    tls.check().map_err(usage)?;
    Ok((format!("{address}?{}", others.join("&")), tls))
}

fn configure_tls(parameters: &TlsParameters) -> anyhow::Result<(SslMode, TlsClient)> {
    let root = parameters.authority.as_deref();
    let trusts_system = root == Some("system");
    let mode = parameters.mode().unwrap_or(if trusts_system { "verify-full" } else { "prefer" });
    let own_default = std::env::home_dir()
        .map(|home| home.join(".postgresql/root.crt"))
        .filter(|path| path.exists());
    let authorities = match (root, own_default, mode) {
        (_, _, "disable") => None,
        (Some("system"), _, "verify-full") | (None, None, "verify-full") => {
            let path = SYSTEM_AUTHORITIES.iter().find(|path| Path::new(path).exists());
            Some(read_file(path.context("the system has no CAs; name a file with sslrootcert")?)?)
        }
        (Some("system"), ..) => {
            return Err(usage("sslrootcert=system requires sslmode=verify-full"));
        }
        (None, None, "verify-ca") => return Err(usage("sslmode=verify-ca requires sslrootcert")),
        (Some(path), ..) => Some(read_file(path)?),
        (None, path, _) => path.map(read_file).transpose()?,
    };
    let check = match &authorities {
        Some(text) if mode == "verify-full" => ServerCheck::AuthorityAndHost(text),
        Some(text) => ServerCheck::Authority(text),
        None => ServerCheck::Nothing,
    };
    let tls = match parameters.identity() {
        Some((certificate, key)) => TlsClient::for_foreign_server(
            check,
            Some((&read_file(certificate)?, &read_file(key)?)),
        )?,
        None => TlsClient::for_foreign_server(check, None)?,
    };
    Ok(match parameters.is_encrypted() {
        Some(false) => (SslMode::Disable, tls),
        None if !trusts_system => (SslMode::Prefer, tls),
        _ => (SslMode::Require, tls),
    })
}
