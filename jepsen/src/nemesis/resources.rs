//! Resource faults: limited processor time, open files and memory.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{BUSY_LIMIT, Effect, Nemesis, POLL_INTERVAL, plan::Event, plan::Kind, rest};
use crate::{
    checker::evidence::Usage,
    cluster::{Node, command, group::Group},
};

/// Cycle of a throttled process: it runs for the first time, and is paused for the second.
const RUN: Duration = Duration::from_millis(15);
const WAIT: Duration = Duration::from_millis(135);
/// Additional memory that the process may still allocate.
const MEMORY_BYTES: u64 = 256 << 10;

impl Nemesis {
    pub(super) async fn resources(
        &self,
        event: &Event,
        node: &Node,
        nodes: &[&Node],
    ) -> anyhow::Result<Effect> {
        match event.kind {
            Kind::Files => self.files(event, node).await,
            Kind::Memory => self.memory(event, node).await,
            Kind::SyncStall => self.stalling(event, node).await,
            Kind::Unread => self.unread(event, node).await,
            Kind::Crowd => self.crowd(event, node).await,
            Kind::Heavy => self.heavy(event, nodes).await,
            _ => self.throttle(event, node).await,
        }
    }

    /// Pauses and resumes the process in short cycles.
    async fn throttle(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let deadline = Instant::now() + Duration::from_millis(event.for_ms);
        let mut turns = 0;
        while Instant::now() < deadline && node.alive() {
            node.signal(Signal::SIGSTOP)?;
            tokio::time::sleep(WAIT).await;
            turns += u32::from(node.state() == Some('T'));
            node.signal(Signal::SIGCONT)?;
            tokio::time::sleep(RUN).await;
        }
        let proof = format!("paused {turns} times, for {WAIT:?} of {:?}", WAIT + RUN);
        Ok(if turns > 0 { Effect::seen(proof) } else { Effect::unseen(proof) })
    }

    /// Allows the process almost no additional memory. The kernel kills it if it needs more.
    async fn memory(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let Some(pid) = node.pid() else {
            return Ok(Effect::Skipped(format!("{} is not running", node.name)));
        };
        let group = match Group::make("memory", pid) {
            Ok(group) => group,
            Err(why) => return Ok(Effect::Skipped(why)),
        };
        let starved = async {
            group.set("memory.limit_in_bytes", &MEMORY_BYTES.to_string())?;
            group.enter()?;
            rest(event).await;
            group.get("memory.failcnt")
        }
        .await;
        // Remove the limit even after an error.
        group.leave()?;
        // A process that the kernel has just killed takes a moment to end.
        let deadline = Instant::now() + BUSY_LIMIT;
        while node.alive() && !self.cluster.answers(node).await && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let ended = !node.alive();
        if ended {
            self.revive(node).await?;
        }
        let failed: u64 = starved?.parse().unwrap_or_default();
        let proof = format!("{failed} allocations hit the limit; the process ended: {ended}");
        Ok(if ended || failed > 0 { Effect::seen(proof) } else { Effect::unseen(proof) })
    }

    /// Limits the process to the files that it has open.
    async fn files(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let Some(Usage { pid, files: Some(open), .. }) = node.usage(0) else {
            return Ok(Effect::Skipped(format!("{} is not running", node.name)));
        };
        let pid = format!("--pid={pid}");
        let get = ["prlimit", &pid, "--nofile", "--noheadings", "--output=SOFT"];
        let Ok(usual) = command::run(&get).await else {
            return Ok(Effect::Skipped("prlimit cannot be used".into()));
        };
        let set = |limit: &str| format!("--nofile={}:", limit.trim());
        command::run(&["prlimit", &pid, &set(&open.to_string())]).await?;
        let now = command::run(&get).await?;
        rest(event).await;
        // A node that needs more files may stop; the operator must restart it.
        let ended = !node.alive();
        if ended {
            self.revive(node).await?;
        } else {
            command::run(&["prlimit", &pid, &set(&usual)]).await?;
        }
        let usual = usual.trim();
        let proof =
            format!("limited to {open} open files instead of {usual}; the process ended: {ended}");
        let limited = now.trim() == open.to_string();
        Ok(if limited { Effect::seen(proof) } else { Effect::unseen(proof) })
    }
}
