//! Certificate of a running node: takes over files that an operator replaced, and renews it.
//!
//! ```text
//! valid from ---------- middle: renewal, tried every hour ---------- 30 days before the end: daily warning ---- end
//! ```
//!
//! An access node issues its own certificate and that of the operator in its directory, because it has the key of the
//! CA. A data node asks an access node. In a cluster without that key, the operator replaces the files. A node that got
//! a new address also gets a new certificate, so that clients can verify the address.
//!
//! Cost: reads four small files every ten seconds.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, bail};
use chrono::{DateTime, Utc};
use hypertide_client::{endpoints::Node, listen::split, login::operator_in};
use hypertide_proto::{
    client::AccessNodes,
    tls::{Authority, CertificateFiles, Identity},
    wire::meta::{RenewRequest, meta_client::MetaClient},
};
use tokio::{sync::watch, task::spawn_blocking, time::timeout};
use tonic::{Response, transport::Channel};

use crate::serve::stopping;

/// Time between two looks at the files.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two attempts to renew the certificate.
const RENEW_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Time limit for an answer from the access nodes.
const RENEW_LIMIT: Duration = Duration::from_secs(30);
/// Greatest number of hosts that a new certificate takes over, for nodes that get another address at each start.
const HOSTS_MAX: usize = 32;
/// Remaining validity from which on the log warns, and the time between two warnings.
const WARN_BEFORE: Duration = Duration::from_secs(30 * DAY_SECONDS);
const WARN_INTERVAL: Duration = Duration::from_secs(DAY_SECONDS);
const DAY_SECONDS: u64 = 24 * 60 * 60;

/// Keeps the certificate of one node valid.
#[derive(Debug)]
pub(crate) struct CertificateKeeper {
    identity: Arc<Identity>,
    /// Directory of the node.
    dir: PathBuf,
    /// Hosts in the addresses of the node.
    hosts: Vec<String>,
    /// The access nodes that issue certificates for a data node.
    access: Option<AccessNodes>,
    tried_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl CertificateKeeper {
    /// Creates the keeper of a node. A data node gives the access nodes that it knows.
    pub(crate) fn new(identity: Arc<Identity>, node: &Node, access: Option<AccessNodes>) -> Self {
        let addresses = [Some(&node.rpc), Some(&node.http), node.pg.as_ref(), node.flight.as_ref()];
        let hosts = addresses.into_iter().flatten().filter_map(|address| split(address).ok());
        let mut hosts: Vec<String> = hosts.map(|(host, _)| in_certificate(host)).collect();
        hosts.sort();
        hosts.dedup();
        let dir = node.dir.clone();
        Self { identity, dir, hosts, access, tried_at: None, warned_at: None }
    }

    /// Runs until `shutdown` turns true.
    pub(crate) async fn run(mut self, shutdown: watch::Receiver<bool>) -> anyhow::Result<()> {
        let dir = self.dir.clone();
        if let Err(error) = in_background(move || renew_operator(&dir)).await {
            tracing::warn!("{error:#}");
        }
        loop {
            self.look().await;
            if timeout(LOOK_INTERVAL, stopping(shutdown.clone())).await.is_ok() {
                return Ok(());
            }
        }
    }

    async fn look(&mut self) {
        let identity = Arc::clone(&self.identity);
        match in_background(move || Ok(identity.reload()?)).await {
            Ok(true) => tracing::info!("using a new certificate, valid until {}", self.end()),
            Ok(false) => {}
            // The files may be in the middle of a change.
            Err(error) => tracing::debug!("cannot load the certificate again: {error:#}"),
        }
        let is_due = SystemTime::now() >= self.identity.renew_from()
            || self.lacks_host()
            || self.identity.has_stale_chain();
        if !is_due || self.tried_at.is_some_and(|at| at.elapsed() < RENEW_INTERVAL) {
            return;
        }
        self.tried_at = Some(Instant::now());
        match self.renew().await {
            Ok(()) => tracing::info!("renewed the certificate, valid until {}", self.end()),
            Err(error) => self.warn(&error),
        }
    }

    /// Returns true if clients cannot verify one of the node's addresses.
    fn lacks_host(&self) -> bool {
        let named = self.identity.hosts();
        self.hosts.iter().any(|host| !named.contains(host))
    }

    /// Logs that the certificate cannot be renewed, once a day and only if that matters already.
    fn warn(&mut self, error: &anyhow::Error) {
        let left = self.identity.expires_at().duration_since(SystemTime::now()).unwrap_or_default();
        let warned = self.warned_at.is_some_and(|at| at.elapsed() < WARN_INTERVAL);
        if warned || (left >= WARN_BEFORE && !self.lacks_host()) {
            tracing::debug!("cannot renew the certificate yet: {error:#}");
            return;
        }
        self.warned_at = Some(Instant::now());
        tracing::warn!(
            "cannot renew the certificate in {}, which is valid until {} for {}: {error:#}",
            self.dir.join("tls").display(),
            self.end(),
            self.identity.hosts().join(", ")
        );
    }

    fn end(&self) -> String {
        DateTime::<Utc>::from(self.identity.expires_at()).format("%Y-%m-%d").to_string()
    }

    async fn renew(&self) -> anyhow::Result<()> {
        let mut hosts = self.identity.hosts();
        hosts.truncate(HOSTS_MAX);
        hosts.extend(self.hosts.iter().cloned());
        let (identity, dir, own) = (Arc::clone(&self.identity), self.dir.clone(), hosts.clone());
        if in_background(move || issue(&identity, &dir, &own)).await? {
            return Ok(());
        }
        let Some(access) = &self.access else {
            bail!("this node has no key of the CA (tls/ca.key); replace the certificate yourself");
        };
        let request = RenewRequest { csr: self.identity.request()?.to_string(), hosts };
        let deadline = Instant::now() + RENEW_LIMIT;
        let reply = access.ask(deadline, move |mut client: MetaClient<Channel>| {
            let request = request.clone();
            async move { client.renew(request).await.map(Response::into_inner) }
        });
        let certificate = reply.await.context("ask for a new certificate")?.certificate;
        let identity = Arc::clone(&self.identity);
        in_background(move || Ok(identity.install(&certificate)?)).await
    }
}

/// Returns a host as certificates spell it.
fn in_certificate(host: &str) -> String {
    let bare = host.trim_matches(['[', ']']);
    bare.parse::<IpAddr>().map_or_else(|_| bare.to_owned(), |address| address.to_string())
}

/// Runs work that reads and writes files on a thread that may block.
async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    spawn_blocking(work).await.context("a background task was aborted")?
}

/// Issues a new certificate on an access node. Returns false if the node does not have the key of the CA.
fn issue(identity: &Identity, dir: &Path, hosts: &[String]) -> anyhow::Result<bool> {
    let Some(authority) = Authority::load(dir)? else { return Ok(false) };
    let holder = identity.holder();
    identity.install(&authority.issue(&identity.request()?, &holder, hosts)?)?;
    renew_operator(dir)?;
    Ok(true)
}

/// Renews the operator's certificate in the directory of an access node, if it is old or does not name the node.
fn renew_operator(dir: &Path) -> anyhow::Result<()> {
    if CertificateFiles::operator(dir).certificate.exists() {
        operator_in(dir).context("renew the operator's certificate")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hypertide_client::endpoints::Role;
    use hypertide_proto::{ids::AccessId, tls::Holder};

    use super::*;

    #[tokio::test]
    async fn a_node_with_a_new_address_gets_a_certificate_for_it() {
        let dir = tempfile::tempdir().expect("a folder is created");
        let dir = dir.path();
        let authority = Authority::create().expect("a CA is created");
        let credentials = authority.issue_new(&Holder::Access(AccessId(1)), &[]);
        let credentials = credentials.expect("it is issued");
        credentials.save(&CertificateFiles::node(dir)).expect("it is saved");
        let identity = Identity::load(dir).expect("it is usable").expect("it exists");
        let node = Node {
            name: "a1".to_owned(),
            role: Role::Access,
            pid: 1,
            pg: Some("db.example.com:5440".to_owned()),
            flight: None,
            rpc: "[FD00::0:1]:5460".to_owned(),
            http: "127.0.0.1:5480".to_owned(),
            dir: dir.to_owned(),
        };
        let mut keeper = CertificateKeeper::new(Arc::clone(&identity), &node, None);
        keeper.look().await;
        assert!(keeper.lacks_host(), "without the CA's key the operator has to act");

        authority.save(dir).expect("it is saved");
        keeper.tried_at = None;
        keeper.look().await;
        let hosts = identity.hosts();
        assert!(!keeper.lacks_host(), "{hosts:?}");
        let saved = Identity::load(dir).expect("it is usable").expect("it exists");
        assert_eq!(saved.hosts(), hosts, "and after a restart, too");
    }
}
