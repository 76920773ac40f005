//! Binds the ports of a node. This happens before anything else starts, so that a port in use is reported at once.

use std::{
    collections::BTreeSet,
    io,
    path::Path,
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context, bail};
use tokio::net::TcpListener;

use crate::config::usage;

/// Lowest port that is picked for an address with port 0.
const PORT_MIN: u16 = 10_000;
/// First port of the ephemeral range, which Linux uses for outgoing connections, if it cannot be read from the system.
const EPHEMERAL_MIN_DEFAULT: u16 = 32_768;
/// Time after which the search for a free port begins one port higher. With the default range, a round takes over five minutes.
const PORT_TURN: Duration = Duration::from_millis(15);

/// Time to wait for a port that is in use, and time between two attempts.
const CLOSING: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A bound listener and the address under which others reach it.
#[derive(Debug)]
pub struct Bound {
    /// The listener.
    pub listener: TcpListener,
    /// `host:port`.
    pub address: String,
}

/// Request to bind a listener.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    /// Name of the service, for error messages.
    pub what: &'a str,
    /// `host:port`; port 0 reuses the port of the last run, or picks a free one.
    pub address: &'a str,
    /// Address of the last run.
    pub earlier: Option<&'a str>,
    /// Host under which others reach this node, if it differs from the one in `address`.
    pub advertise: Option<&'a str>,
    /// True if other machines may connect: the node is secured, or the operator accepts the risk.
    pub exposed: bool,
}

/// Binds a listener. An error names the service, the address and the cause.
pub async fn bind(wish: Wish<'_>) -> anyhow::Result<Bound> {
    let (host, port) = split(wish.address)?;
    let advertised = public_host(wish.address, wish.advertise).context(wish.what.to_owned())?;
    let listener = match port {
        0 => any_port(host, wish.earlier).await,
        port => this_port(bare(host), port).await,
    };
    let listener = listener.map_err(|error| in_words(&error, &wish))?;
    let bound = listener.local_addr().context("read the bound address")?;
    if !wish.exposed && !bound.ip().to_canonical().is_loopback() {
        return Err(usage(format_args!(
            "{}: other machines could connect to {} without encryption and a password. For the first node of a \
             cluster, run `hypertide init --dir DIR --host {host}`; for others, start with --join TOKEN from \
             `hypertide token create`. With --insecure, the node starts nevertheless",
            wish.what, wish.address
        )));
    }
    Ok(Bound { listener, address: format!("{advertised}:{}", bound.port()) })
}

/// Returns the host under which others reach an address.
fn public_host<'a>(address: &'a str, advertise: Option<&'a str>) -> anyhow::Result<&'a str> {
    let host = advertise.unwrap_or(split(address)?.0);
    if matches!(host, "0.0.0.0" | "[::]" | "") {
        bail!(usage(format_args!(
            "{address} listens on all interfaces: set the host under which others reach it with --advertise"
        )));
    }
    Ok(host)
}

/// Returns the hosts under which others reach these addresses, for the certificate of the node.
pub fn public_hosts(addresses: &[&str], advertise: Option<&str>) -> anyhow::Result<Vec<String>> {
    let hosts = addresses.iter().map(|address| public_host(address, advertise));
    let hosts = hosts.collect::<anyhow::Result<BTreeSet<&str>>>()?;
    Ok(hosts.into_iter().map(str::to_owned).collect())
}

/// Returns the address at which a node reaches its own listener. `listen` is the address that it listens on, and
/// `public` the one under which others reach it, whose port is always known.
pub fn own_address(listen: &str, public: &str) -> anyhow::Result<String> {
    let host = match split(listen)?.0 {
        "0.0.0.0" | "" => "127.0.0.1",
        "[::]" => "[::1]",
        host => host,
    };
    Ok(format!("{host}:{}", split(public)?.1))
}

/// Binds this port. Retries for [`CLOSING`], because the sockets of a killed process may take a moment to close.
async fn this_port(host: &str, port: u16) -> io::Result<TcpListener> {
    let deadline = Instant::now() + CLOSING;
    loop {
        match TcpListener::bind((host, port)).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            bound => return bound,
        }
    }
}

/// Splits `host:port`; an IPv6 host is in brackets.
pub fn split(address: &str) -> anyhow::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| usage(format_args!("invalid address {address:?}: expected host:port")))
}

fn bare(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Binds the port of the last run, or a free one.
///
/// Ports below the ephemeral range are tried first: an outgoing connection could take a port of that range while the
/// node is down, and the node could not restart at its address.
async fn any_port(host: &str, earlier: Option<&str>) -> io::Result<TcpListener> {
    let host = bare(host);
    if let Some((_, port)) = earlier.and_then(|earlier| split(earlier).ok()) {
        return this_port(host, port).await;
    }
    // A name may have several addresses, and a port that is in use at one must not be taken at another.
    let fallback = TcpListener::bind((host, 0)).await?;
    let mut address = fallback.local_addr()?;
    for port in ports_in_turn(UNIX_EPOCH.elapsed().unwrap_or_default(), ephemeral_min()) {
        address.set_port(port);
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound_or_failed => return bound_or_failed,
        }
    }
    Ok(fallback)
}

/// Returns the ports below `end` in the order in which to try them. The clock chooses the first, so that all processes of a machine
/// move on together: a random choice could take the port of a new node that is restarting.
fn ports_in_turn(now: Duration, end: u16) -> impl Iterator<Item = u16> {
    let ports = PORT_MIN..end.max(PORT_MIN + 1);
    let count = ports.len();
    let first = now.as_millis() / PORT_TURN.as_millis() % count as u128;
    ports.cycle().skip(first as usize).take(count)
}

fn ephemeral_min() -> u16 {
    let range = std::fs::read_to_string(Path::new("/proc/sys/net/ipv4/ip_local_port_range"));
    let first = range.ok().and_then(|range| range.split_whitespace().next()?.parse().ok());
    first.unwrap_or(EPHEMERAL_MIN_DEFAULT)
}

fn in_words(error: &io::Error, wish: &Wish<'_>) -> anyhow::Error {
    let Wish { what, address, earlier, .. } = wish;
    let address = earlier.unwrap_or(address);
    match error.kind() {
        io::ErrorKind::AddrInUse => anyhow::anyhow!("{what}: address {address} is in use"),
        io::ErrorKind::PermissionDenied => {
            anyhow::anyhow!("{what}: no permission to listen on {address}")
        }
        io::ErrorKind::AddrNotAvailable => {
            anyhow::anyhow!("{what}: {address} is not an address of this machine")
        }
        _ => anyhow::anyhow!("{what}: cannot listen on {address}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::UsageError;

    fn wish(address: &str) -> Wish<'_> {
        Wish { what: "PostgreSQL", address, earlier: None, advertise: None, exposed: false }
    }

    #[tokio::test]
    async fn a_port_in_use_is_said_in_words() {
        let first = bind(wish("127.0.0.1:0")).await.expect("some port is free");
        let error = bind(wish(&first.address)).await.expect_err("it is in use");
        assert_eq!(error.to_string(), format!("PostgreSQL: address {} is in use", first.address));
    }

    #[tokio::test]
    async fn port_zero_takes_the_earlier_port_again() {
        // Within one turn, other tests would pick the same port of 127.0.0.1.
        let first = bind(wish("127.0.0.2:0")).await.expect("some port is free").address;
        let again = Wish { earlier: Some(&first), ..wish("127.0.0.2:0") };
        assert_eq!(bind(again).await.expect("it is free again").address, first);
    }

    #[test]
    fn a_picked_port_is_left_alone_for_five_minutes() {
        let ports_at = |second| ports_in_turn(Duration::from_secs(second), EPHEMERAL_MIN_DEFAULT);
        let picked: BTreeSet<u16> =
            (200..500).flat_map(|second| ports_at(second).take(50)).collect();
        assert_eq!(picked.len(), 300 * 50);
        assert_eq!(BTreeSet::from_iter(ports_at(200)), (PORT_MIN..EPHEMERAL_MIN_DEFAULT).collect());
    }

    #[tokio::test]
    async fn listeners_of_one_name_get_different_ports() {
        let first = bind(wish("localhost:0")).await.expect("some port is free");
        let second = bind(wish("localhost:0")).await.expect("another port is free");
        assert_ne!(first.address, second.address);
    }

    #[tokio::test]
    async fn a_wildcard_needs_a_name_for_others() {
        let secured = Wish { exposed: true, ..wish("0.0.0.0:0") };
        assert!(bind(secured).await.is_err());
        let named = Wish { advertise: Some("localhost"), ..secured };
        assert!(bind(named).await.expect("it has a name").address.starts_with("localhost:"));
    }

    #[tokio::test]
    async fn a_node_without_certificates_listens_on_loopback_only() {
        for (address, advertise) in
            [("0.0.0.0:0", Some("127.0.0.1")), ("[::]:0", Some("localhost"))]
        {
            let open = Wish { advertise, ..wish(address) };
            let error = bind(open).await.expect_err("others could connect");
            assert!(error.downcast_ref::<UsageError>().is_some(), "{error}");
            assert!(error.to_string().contains("--insecure"), "{error}");
        }
        assert!(bind(wish("localhost:0")).await.is_ok());
    }

    #[test]
    fn a_certificate_names_the_hosts_that_others_use() {
        let of = |advertise| public_hosts(&["10.0.0.1:1", "0.0.0.0:2", "10.0.0.1:3"], advertise);
        assert!(of(None).is_err());
        assert_eq!(of(Some("db")).expect("it has a name"), ["db"]);
        let own = |listen| own_address(listen, "db:7").expect("it is valid");
        assert_eq!(
            [own("0.0.0.0:0"), own("[::]:0"), own("a:0")],
            ["127.0.0.1:7", "[::1]:7", "a:7"]
        );
    }

    #[test]
    fn addresses_are_split_at_the_last_colon() {
        assert_eq!(split("[::1]:80").expect("it is valid"), ("[::1]", 80));
        assert!(split("localhost").is_err());
        assert!(split("localhost:x").is_err());
    }
}
