//! The task that follows the lock table, wakes the waiters of its access node, and sends the node's reports.
//!
//! It visits only the rows that have changed. While no lock changes, it looks at most once in [`QUIET_PAUSE`], and only after
//! a new entry of the log.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::catalog::{Catalog, Command, LockChange, LockReport};
use hypertide_runtime::Error;
use tokio::{runtime::Handle, task::AbortHandle};

use super::NodeLocks;

/// Pause between two looks at a quiet lock table. Without it, every commit would wake the task.
const QUIET_PAUSE: Duration = Duration::from_millis(10);
/// Time without a change after which the lock table is quiet.
const QUIET_AFTER: Duration = Duration::from_secs(1);
/// Time limit of one report, after which a newer one replaces it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The keeper of an access node. It runs until it is dropped.
#[derive(Debug)]
pub struct LockKeeper(AbortHandle);

impl LockKeeper {
    pub fn start(node: Arc<NodeLocks>, runtime: &Handle) -> Self {
        let task =
            runtime.spawn(async move { tokio::join!(follow_catalog(&node), send_reports(&node)) });
        Self(task.abort_handle())
    }
}

impl Drop for LockKeeper {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn follow_catalog(node: &NodeLocks) {
    let mut seen = Catalog::default();
    let mut quiet_from = Instant::now();
    loop {
        let image = node.catalog.image();
        let changed = image.catalog.changed_locks(&seen);
        if !changed.is_empty() || image.catalog.is_silent(node.catalog.begin().coordinator().0) {
            quiet_from = Instant::now() + QUIET_AFTER;
            seen = image.catalog.only_locks();
            node.note_changed(changed);
            node.changes.send_replace(());
        }
        let next = node.catalog.applied(image.applied + 1, Instant::now() + node.command_timeout);
        drop(image);
        if Instant::now() >= quiet_from {
            tokio::time::sleep(QUIET_PAUSE).await;
        }
        // The error says that the log is idle, or that the node stops.
        if next.await.is_err() {
            tokio::time::sleep(QUIET_PAUSE).await;
        }
    }
}

/// Repeats a failed report for as long as the node runs, since nobody else ends the locks of a node that responds.
async fn send_reports(node: &NodeLocks) {
    loop {
        node.report_due.notified().await;
        let Some(report) = node.next_report() else { continue };
        if let Err(error) = send_report(node, report.clone()).await {
            tracing::debug!("could not report to the lock table: {error}");
            tokio::time::sleep(RETRY_PAUSE).await;
            let fences = report.writers.iter().map(|(fence, _)| fence);
            node.note_changed(report.ended.iter().chain(fences).map(|id| id.key));
        }
    }
}

async fn send_report(node: &NodeLocks, report: LockReport) -> Result<(), Error> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let (index, answer) =
        node.catalog.propose(Command::ChangeLocks(LockChange::Report(report)), deadline).await?;
    answer?;
    node.catalog.applied(index, deadline).await?;
    // An entry may have come and gone between two looks of `follow_catalog`.
    node.changes.send_replace(());
    Ok(())
}
