//! Keeps other web pages from using the console, also where it needs no password.
//!
//! A page can send requests to any address, which `Origin` reveals. It can also let its own name resolve to this node, which
//! `Host` reveals. No name server has a say in an IP address or in `localhost`.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName, Method, header, uri::Authority};

/// Returns the reason to refuse a request. `hosts` are the further names of this node.
pub(super) fn check_origin(
    method: &Method,
    headers: &HeaderMap,
    hosts: &[String],
) -> Result<(), &'static str> {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let authority = text(header::HOST).filter(|authority| is_own(authority, hosts)).ok_or(
        "the console is not served under this host name; use an IP address, or start the access node with --console-hosts NAME\n",
    )?;
    let is_same = match text(header::ORIGIN) {
        // A proxy may add or remove TLS.
        Some(origin) => {
            matches!(origin.split_once("://"), Some(("http" | "https", page)) if page == authority)
        }
        None => method.is_safe(),
    };
    is_same
        .then_some(())
        .ok_or("only the pages of the console may use it: Origin differs from Host\n")
}

pub(super) fn is_own(authority: &str, hosts: &[String]) -> bool {
    authority.parse::<Authority>().is_ok_and(|authority| {
        let host = authority.host();
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || hosts
                .iter()
                .map(String::as_str)
                .chain(["localhost"])
                .any(|own| own.eq_ignore_ascii_case(host))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_pages_under_own_names_pass() {
        for (method, host, origin, passes) in [
            (Method::GET, "127.0.0.1:5480", "", true),
            (Method::POST, "[::1]:5480", "http://[::1]:5480", true),
            (Method::POST, "db.example", "https://db.example", true),
            (Method::POST, "localhost:5480", "", false),
            (Method::POST, "localhost:5480", "null", false),
            (Method::POST, "localhost:5480", "http://localhost:3000", false),
            (Method::POST, "other.example:5480", "http://other.example:5480", false),
            (Method::GET, "127.0.0.1.other.example", "", false),
            (Method::GET, "", "", false),
        ] {
            let given = [(header::HOST, host), (header::ORIGIN, origin)]
                .into_iter()
                .filter(|(_, text)| !text.is_empty());
            let headers: HeaderMap =
                given.map(|(name, text)| (name, text.parse().unwrap())).collect();
            let checked = check_origin(&method, &headers, &["DB.example".to_owned()]);
            assert_eq!(checked.is_ok(), passes, "{method} {host} {origin}");
        }
    }
}
