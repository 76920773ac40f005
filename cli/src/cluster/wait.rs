//! Waits until the processes of a local cluster are up.

use std::{
    process::Child,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use hypertide_client::{endpoints::Node, listen::split, locate::Target, process, process::Stopped};
use hypertide_proto::tls::TlsClient;
use indicatif::ProgressBar;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::local::Local;

/// Time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for the response to a health check.
const HEALTH_LIMIT: Duration = Duration::from_secs(2);
/// Time that processes have to end after a failed start, before they are killed.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Processes of a start. If one of them ends before the cluster is up, the start has failed.
#[derive(Debug)]
pub(crate) struct Starting<'a> {
    local: &'a Local,
    /// Time at which the start has failed.
    pub(crate) deadline: Instant,
    bar: ProgressBar,
    children: Vec<(String, Child)>,
}

impl<'a> Starting<'a> {
    /// Creates an empty set of processes, which have `limit` to come up.
    pub(crate) fn new(local: &'a Local, limit: Duration) -> Self {
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(Duration::from_millis(100));
        Self { local, deadline: Instant::now() + limit, bar, children: Vec::new() }
    }

    /// Adds a process to the watched ones.
    pub(crate) fn watch(&mut self, name: &str, child: Child) {
        self.children.push((name.to_owned(), child));
    }

    /// Shows the current step on the terminal.
    pub(crate) fn say(&self, what: &str) {
        self.bar.set_message(what.to_owned());
    }

    /// Returns an error if a process has ended or the deadline has passed.
    fn check(&mut self, waiting_for: &str) -> anyhow::Result<()> {
        for (name, child) in &mut self.children {
            if let Some(status) = child.try_wait().with_context(|| format!("watch {name}"))? {
                let tail = self.local.log_tail(name);
                bail!("{name} ended with {status}; the end of its log:\n{tail}");
            }
        }
        if Instant::now() >= self.deadline {
            let tails = self.children.iter().map(|(name, _)| {
                format!("the end of the log of {name}:\n{}", self.local.log_tail(name))
            });
            bail!("timed out waiting for {waiting_for}\n{}", tails.collect::<Vec<_>>().join("\n"));
        }
        Ok(())
    }

    /// Polls until `done` returns a value, the deadline passes or a process ends.
    async fn until<T>(
        &mut self,
        waiting_for: &str,
        mut done: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        self.say(&format!("waiting for {waiting_for}"));
        loop {
            if let Some(value) = done().await? {
                return Ok(value);
            }
            self.check(waiting_for)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until every watched process has bound its ports.
    pub(crate) async fn bound(&mut self) -> anyhow::Result<()> {
        let local = self.local;
        let expected: Vec<(String, u32)> =
            self.children.iter().map(|(name, child)| (name.clone(), child.id())).collect();
        self.until("every process to bind its ports", async || {
            for (name, pid) in &expected {
                if local.started(name)?.is_none_or(|node| node.pid != *pid) {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
        .await
    }

    /// Runs `work`, and fails early if a watched process ends.
    pub(crate) async fn meanwhile<T>(
        &mut self,
        waiting_for: &str,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let watch = self.until(waiting_for, async || Ok(None::<T>));
        tokio::select! {
            outcome = work => outcome,
            failed = watch => failed,
        }
    }

    /// Waits until these nodes serve and the cluster reports all of them as up.
    pub(crate) async fn served(&mut self, nodes: &[Node]) -> anyhow::Result<()> {
        let access = self.local.nodes()?.into_iter().filter(|node| node.pg.is_some());
        let target = Target::local(&self.local.dir, access.map(|node| node.rpc).collect());
        let tls = target.login()?.tls()?;
        for node in nodes {
            let waiting_for = format!("{} to serve", node.name);
            let healthy = async || Ok(healthy(&node.http, tls.as_ref()).await.then_some(()));
            self.until(&waiting_for, healthy).await?;
        }
        self.until("the cluster to report every node as up", async || {
            let Ok(status) = target.status().await else { return Ok(None) };
            let up = |node: &Node| {
                status.nodes.iter().any(|seen| seen.name == node.name && seen.serves())
            };
            Ok((!status.leader.is_empty() && nodes.iter().all(up)).then_some(()))
        })
        .await
    }

    /// Stops all processes of this start.
    pub(crate) async fn give_up(mut self) {
        let deadline = Instant::now() + STOP_LIMIT;
        for (name, child) in &mut self.children {
            let stopped = match self.local.started(name) {
                Ok(Some(node)) if node.pid == child.id() => process::stop(&node, deadline).await,
                _ => child.kill().map(|()| Stopped::ByForce).map_err(Into::into),
            };
            if let Err(error) = stopped {
                tracing::error!("cannot stop {name}: {error:#}");
            }
            if let Err(error) = child.wait() {
                tracing::error!("cannot wait for the end of {name}: {error}");
            }
        }
        self.bar.finish_and_clear();
    }

    /// Stops watching the processes, which keep running.
    pub(crate) fn done(self) {
        self.bar.finish_and_clear();
    }
}

/// Returns true if the node at this HTTP address reports that it serves.
async fn healthy(address: &str, tls: Option<&TlsClient>) -> bool {
    let ask = async {
        let stream = TcpStream::connect(address).await?;
        match tls {
            None => ask_health(stream).await,
            Some(tls) => ask_health(tls.connect(split(address)?.0, stream).await?).await,
        }
    };
    timeout(HEALTH_LIMIT, ask).await.is_ok_and(|answer| answer.unwrap_or(false))
}

async fn ask_health(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<bool> {
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await?;
    let mut status_line = [0; "HTTP/1.0 200".len()];
    stream.read_exact(&mut status_line).await?;
    Ok(status_line.ends_with(b" 200"))
}
