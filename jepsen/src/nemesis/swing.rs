//! Swing fault: the in-sync sets of chunks alternate between two data nodes. Reservations that only one of them saw
//! while the other was away must not count after the other has continued without it and returned.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{Effect, Nemesis, plan::Event};
use crate::cluster::Node;

/// Number of pauses; each node is paused twice.
const TURNS: usize = 4;
/// Divisor of the fault's duration: the time for which a node stays paused after it has left all in-sync sets.
const AWAY_PART: u64 = 10;
/// Time limit for a paused node to leave all in-sync sets.
const OUT_LIMIT: Duration = Duration::from_secs(20);
/// Time limit for all chunks to have all their replicas again.
const BACK_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Nemesis {
    pub(super) async fn swing(&self, event: &Event, nodes: &[&Node]) -> anyhow::Result<Effect> {
        let mut out = 0;
        for node in nodes.iter().cycle().take(TURNS) {
            let was_in_sync = self.await_replicas(node, true, OUT_LIMIT).await;
            node.signal(Signal::SIGSTOP)?;
            if was_in_sync && self.await_replicas(node, false, OUT_LIMIT).await {
                out += 1;
                tokio::time::sleep(Duration::from_millis(event.for_ms / AWAY_PART)).await;
            }
            node.signal(Signal::SIGCONT)?;
            self.back().await?;
            if was_in_sync {
                self.await_replicas(node, true, BACK_LIMIT).await;
            }
        }
        let proof = format!("a paused node left all in-sync sets {out} of {TURNS} times");
        Ok(if out == TURNS { Effect::seen(proof) } else { Effect::unseen(proof) })
    }

    /// Waits until a node has in-sync replicas, or has none. Returns false after the time limit.
    async fn await_replicas(&self, node: &Node, has_some: bool, limit: Duration) -> bool {
        // The views of TimescaleDB lack the chunks of ordinary tables.
        let name = &node.name;
        let query = format!(
            "SELECT 1 FROM hypertide.replicas WHERE state = 'in-sync' AND node_name = '{name}' LIMIT 1"
        );
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if let Ok(sql) = self.cluster.sql().await
                && sql.run(&query).await.is_ok_and(|rows| rows.is_empty() != has_some)
            {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Waits until every chunk has all its replicas again.
    pub(super) async fn back(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + BACK_LIMIT;
        loop {
            let why = match self.cluster.redundant(self.replication).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => anyhow::anyhow!(why),
                Err(error) => error,
            };
            if Instant::now() > deadline {
                return Err(why.context("some chunks still lack replicas"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
