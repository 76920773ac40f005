//! Processes of a local cluster: liveness checks and signals.

use std::{
    fs,
    os::unix::ffi::OsStrExt,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context;
use nix::{
    sys::signal::{self, Signal},
    unistd::Pid,
};
use tokio::{
    signal::unix::{self, SignalKind},
    sync::watch,
};

use crate::{endpoints::Node, systemd};

/// Time between two checks of a process that is expected to end.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns true if the node's process is running.
///
/// The process id is not enough, because the system reuses ids: the command line must also name the node's directory. A
/// process that has ended but was not waited for has an empty command line.
pub fn alive(node: &Node) -> bool {
    let cmdline = fs::read(format!("/proc/{}/cmdline", node.pid));
    cmdline.is_ok_and(|cmdline| runs_on(&cmdline, &node.dir))
}

fn runs_on(cmdline: &[u8], dir: &Path) -> bool {
    let arguments: Vec<&[u8]> = cmdline.split(|byte| *byte == 0).collect();
    let names_dir = |pair: &[&[u8]]| {
        pair.first().is_some_and(|flag| *flag == b"--dir")
            && pair.last().is_some_and(|given| *given == dir.as_os_str().as_bytes())
    };
    arguments.windows(2).any(names_dir)
}

/// Sends a signal to the node's process; returns false if it is not running.
pub fn send(node: &Node, signal: Signal) -> anyhow::Result<bool> {
    if !alive(node) {
        return Ok(false);
    }
    let pid = i32::try_from(node.pid).context("the process id is out of range")?;
    match signal::kill(Pid::from_raw(pid), signal) {
        Ok(()) => Ok(true),
        Err(nix::errno::Errno::ESRCH) => Ok(false),
        Err(error) => {
            Err(error).with_context(|| format!("send {signal} to {} (pid {pid})", node.name))
        }
    }
}

/// Waits until the node's process has ended; returns false if it still runs at the deadline.
pub(crate) async fn ended(node: &Node, deadline: Instant) -> bool {
    while alive(node) {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Sends SIGTERM to the node's process, and SIGKILL if it still runs at the deadline.
pub async fn stop(node: &Node, deadline: Instant) -> anyhow::Result<Stopped> {
    if !send(node, Signal::SIGTERM)? {
        return Ok(Stopped::WasNotRunning);
    }
    // A process paused by SIGSTOP handles SIGTERM only after it continues.
    send(node, Signal::SIGCONT)?;
    if ended(node, deadline).await {
        return Ok(Stopped::InOrder);
    }
    kill(node).await?;
    Ok(Stopped::ByForce)
}

/// Result of stopping a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// It was not running.
    WasNotRunning,
    /// It ended after SIGTERM.
    InOrder,
    /// It was killed at the deadline.
    ByForce,
}

/// Kills the node's process; returns false if it was not running.
pub async fn kill(node: &Node) -> anyhow::Result<bool> {
    if !send(node, Signal::SIGKILL)? {
        return Ok(false);
    }
    let deadline = Instant::now() + Duration::from_secs(10);
    if ended(node, deadline).await {
        return Ok(true);
    }
    anyhow::bail!("{} (pid {}) is still running after SIGKILL", node.name, node.pid)
}

/// Sets `stop` on the first SIGTERM or SIGINT; the second one ends the process at once.
pub fn on_stop_signal(stop: watch::Sender<bool>) -> anyhow::Result<()> {
    let mut terminate = unix::signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = unix::signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("received a signal to stop, shutting down");
        systemd::report_stopping();
        stop.send_replace(true);
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        std::process::exit(1);
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_ours_only_on_its_directory() {
        let dir = Path::new("/c/d1");
        assert!(runs_on(b"/bin/hypertide\0data\0--dir\0/c/d1\0--name\0d1\0", dir));
        assert!(!runs_on(b"/bin/hypertide\0data\0--dir\0/c/d10\0", dir));
        assert!(!runs_on(b"/bin/sh\0/c/d1\0", dir));
        assert!(!runs_on(b"", dir));
    }
}
