//! Connection URLs in the form of libpq, and addresses without a port.
//!
//! No error repeats a part of the URL that could belong to its password.

use std::{fmt, time::Duration};

use anyhow::{Context, bail, ensure};
use percent_encoding::percent_decode_str;
use rand::seq::SliceRandom;

use super::tls_parameters::TlsParameters;

/// Default ports of an access node.
pub(crate) const PG_PORT: u16 = 5440;
pub(crate) const FLIGHT_PORT: u16 = 5450;
pub(crate) const RPC_PORT: u16 = 5460;

/// The parts of `postgresql://ROLE:PASSWORD@HOST:PORT,.../DATABASE?NAME=VALUE&...`. `Debug` hides the password.
#[derive(Clone, Default)]
pub struct ConnectionUrl {
    /// `host:port` of access nodes, in the order in which to try them.
    pub(crate) addresses: Vec<String>,
    pub(crate) role: Option<String>,
    pub(crate) password: Option<String>,
    pub(super) database: Option<String>,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) application: Option<String>,
    pub(super) options: String,
    pub(super) tls: TlsParameters,
}

impl fmt::Debug for ConnectionUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionUrl").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl ConnectionUrl {
    /// Parses a URL. The TLS variables of libpq fill in what it leaves out.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut url = Self { tls: TlsParameters::of_variables(), ..Self::default() };
        url.read_text(text).context("invalid connection URL")?;
        Ok(url)
    }

    fn read_text(&mut self, text: &str) -> anyhow::Result<()> {
        let rest = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
        let mut rest = rest.context("expected postgresql://ROLE@HOST:PORT/DATABASE")?;
        let before_path = rest.split_once('/').map_or(rest, |(before, _)| before);
        if let Some((user, _)) = before_path.rsplit_once('@') {
            let (role, password) = split_or_end(user, ':');
            self.role = decode_part(role)?;
            self.password = decode_part(password)?;
            rest = &rest[user.len() + 1..];
        }
        let (rest, parameters) = split_or_end(rest, '?');
        let (hosts, database) = split_or_end(rest, '/');
        ensure!(!database.contains('@'), "write / in a password as %2F, and @ in a name as %40");
        self.database = decode_part(database)?;
        let mut hosts = decode_part(hosts)?.unwrap_or_default();
        let mut port = PG_PORT;
        let mut shuffles = false;
        for parameter in parameters.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').context("a parameter has no value")?;
            let Some(value) = decode_part(value)? else { continue };
            match (name, value.as_str()) {
                ("host", _) => hosts = value,
                ("port", _) => port = value.parse().context("port")?,
                ("load_balance_hosts", "random" | "disable") => shuffles = value == "random",
                _ => self.set_parameter(name, value)?,
            }
        }
        self.addresses = hosts.split(',').map(|host| with_port(host, port)).collect();
        let is_valid = |address: &String| crate::listen::split(address).is_ok();
        ensure!(self.addresses.iter().all(is_valid), "a port is no number up to 65535");
        if shuffles {
            self.addresses.shuffle(&mut rand::rng());
        }
        self.tls.check()
    }

    fn set_parameter(&mut self, name: &str, value: String) -> anyhow::Result<()> {
        match (name, value.as_str()) {
            ("user", _) => self.role = Some(value),
            ("password", _) => self.password = Some(value),
            ("dbname", _) => self.database = Some(value),
            ("application_name", _) => self.application = Some(value),
            ("options", _) => self.options = value,
            ("connect_timeout", _) => {
                let seconds: u32 = value.parse().context("connect_timeout")?;
                self.connect_timeout = (seconds > 0).then(|| Duration::from_secs(seconds.into()));
            }
            _ if let Some(place) = self.tls.value_mut(name) => *place = Some(value),
            // Every access node takes writes.
            ("target_session_attrs", "any" | "read-write" | "primary") => {}
            _ => bail!("the parameter {name} or its value is not supported"),
        }
        Ok(())
    }
}

/// Returns true if the user means a URL, and no address.
pub fn is_url(text: &str) -> bool {
    text.contains("://")
}

/// Completes an address that lacks its port or its host.
pub(crate) fn with_port(address: &str, port: u16) -> String {
    if address.parse::<std::net::Ipv6Addr>().is_ok() {
        return format!("[{address}]:{port}");
    }
    let host = if address.is_empty() || address.starts_with(':') { "127.0.0.1" } else { "" };
    match address.contains(':') && !address.ends_with(']') {
        true => format!("{host}{address}"),
        false => format!("{host}{address}:{port}"),
    }
}

fn split_or_end(text: &str, separator: char) -> (&str, &str) {
    text.split_once(separator).unwrap_or((text, ""))
}

/// Decodes percent signs; `None` for an empty part.
fn decode_part(part: &str) -> anyhow::Result<Option<String>> {
    let text = percent_decode_str(part).decode_utf8().context("it is not UTF-8")?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_are_read() {
        let url =
            ConnectionUrl::parse("postgres://a%20n:x@y%2F@h,[::1],:7/d?connect_timeout=3").unwrap();
        assert_eq!(url.addresses, ["h:5440", "[::1]:5440", "127.0.0.1:7"]);
        assert_eq!(
            [url.role, url.password, url.database].map(Option::unwrap),
            ["a n", "x@y/", "d"]
        );
        assert_eq!(url.connect_timeout, Some(Duration::from_secs(3)));
        assert_eq!(
            ConnectionUrl::parse("postgresql:///?host=h&port=1").unwrap().addresses,
            ["h:1"]
        );
    }

    #[test]
    fn errors_do_not_show_the_password() {
        for rest in ["a:xyzzy", "a:1/xyzzy@h", "h?pasword=xyzzy", "a:xyzzy@h?sslmode=x", "h?xyzzy"]
        {
            let error = ConnectionUrl::parse(&format!("postgres://{rest}")).unwrap_err();
            assert!(!format!("{error:#}").contains("xyzzy"), "{error:#}");
        }
    }
}
