//! Depose fault: the leader is cut off until the others have dropped the part of the log that it lacks, so that only a
//! raft snapshot can bring it back. Then it is made leader again, and must write.
//!
//! A leader that was cut off has proposals that are never answered. They must not occupy its queue after its return.
//!
//! ```text
//! cut off --raft snapshot of the others--> reconnected --has the snapshot--> one other is stopped, which then lacks an
//! entry --> the second other is paused, the first one restarted: only the old leader can be elected --> it writes
//! ```

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use nix::sys::signal::Signal;

use super::{Down, Effect, Nemesis, POLL_INTERVAL, plan::Event, plan::Kind};
use crate::cluster::{Node, Role, admin::Sql};

/// Number of log entries between two raft snapshots. The access nodes keep a tenth of them after a snapshot.
pub(super) const SNAPSHOT_ENTRIES: u64 = 200;
/// Number of entries between the last one of the old leader and a snapshot that drops what it lacks. It exceeds the
/// entries that are kept, and the unanswered ones that the old leader has beside.
const MISSED_MIN: u64 = SNAPSHOT_ENTRIES / 4;
/// Time limit for the old leader to install the snapshot.
const RETURN_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for the old leader to be elected, and to write.
const WRITE_LIMIT: Duration = Duration::from_secs(30);

impl Nemesis {
    pub(super) async fn depose(&self, event: &Event, old: &Node) -> anyhow::Result<Effect> {
        let access = self.cluster.of(Role::Access).filter(|node| node.name != old.name);
        let others: Vec<&Node> = access.collect();
        let [one, other] = others[..] else {
            return Ok(Effect::Skipped("the run does not have three access nodes".into()));
        };
        let last = self.cluster.own_status(old).await?.applied;
        let links = self.pairs(Kind::Isolate, old, &[]);
        self.disturb(event, Kind::Isolate, links).await?;
        let dropped = wait_for_snapshots(event, (one, other), last + MISSED_MIN).await;
        self.calm(event, Kind::Isolate).await?;
        let Some(snapshot) = dropped else {
            return Ok(Effect::unseen(format!("the others made no raft snapshot after {last}")));
        };
        self.wait_applied(old, snapshot).await?;
        let elected = self.elect(event, old, (one, other)).await;
        // Bring both others back even after an error.
        for node in [one, other] {
            match node.alive() {
                true => node.signal(Signal::SIGCONT)?,
                false => self.revive(node).await?,
            }
        }
        elected?;
        let name = &old.name;
        let proof = format!(
            "{name} was cut off at entry {last}, got the raft snapshot at {snapshot}, led again and wrote"
        );
        Ok(Effect::seen(proof))
    }

    /// Waits until an access node has applied an entry.
    async fn wait_applied(&self, node: &Node, index: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + RETURN_LIMIT;
        while !self.cluster.own_status(node).await.is_ok_and(|status| status.applied >= index) {
            if Instant::now() > deadline {
                let name = &node.name;
                bail!(Down(format!("{name} did not apply entry {index} within {RETURN_LIMIT:?}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Makes an access node leader, and writes through it. Leaves one of the others paused.
    async fn elect(
        &self,
        event: &Event,
        node: &Node,
        (one, other): (&Node, &Node),
    ) -> anyhow::Result<()> {
        let table = format!("deposed_{}", event.id);
        let leads = self.cluster.own_status(one).await?.leader == one.name;
        let (leader, third) = if leads { (one, other) } else { (other, one) };
        third.kill().await?;
        // The stopped node lacks this entry.
        let sql = Sql::connect(leader).await?;
        sql.run(&format!("CREATE TABLE IF NOT EXISTS {table} (n bigint)")).await?;
        let last = self.cluster.own_status(leader).await?.applied;
        self.wait_applied(node, last).await?;
        leader.signal(Signal::SIGSTOP)?;
        self.revive(third).await?;
        let deadline = Instant::now() + WRITE_LIMIT;
        loop {
            let Err(error) = self.drop_table(node, &table).await else { return Ok(()) };
            if Instant::now() > deadline {
                let name = &node.name;
                bail!(Down(format!(
                    "{name} does not lead and write within {WRITE_LIMIT:?} after a raft snapshot: {error:#}"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Drops a table through an access node that must be the leader.
    async fn drop_table(&self, node: &Node, table: &str) -> anyhow::Result<()> {
        let leader = self.cluster.own_status(node).await?.leader;
        if leader != node.name {
            bail!("the leader is {leader:?}");
        }
        let sql = Sql::connect(node).await?;
        sql.run_within(&format!("DROP TABLE IF EXISTS {table}"), RETURN_LIMIT).await?;
        Ok(())
    }
}

/// Waits until both nodes have a raft snapshot at this log index or later. Returns the index of the older one, or `None`
/// if there is none at the end of the fault.
async fn wait_for_snapshots(
    event: &Event,
    (one, other): (&Node, &Node),
    index: u64,
) -> Option<u64> {
    let deadline = Instant::now() + Duration::from_millis(event.for_ms);
    loop {
        let found = [one, other].map(|node| newest_snapshot(&node.dir).ok().flatten());
        let older = found.into_iter().min().flatten();
        if older.is_some_and(|older| older >= index) {
            return older;
        }
        if Instant::now() > deadline {
            return None;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the log index of the newest raft snapshot in the directory of an access node: `snap-<term>-<index>.snap`.
fn newest_snapshot(dir: &Path) -> anyhow::Result<Option<u64>> {
    let mut newest = None;
    for entry in std::fs::read_dir(dir).context("list the directory of an access node")? {
        let name = entry?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(".snap"));
        newest = newest.max(stem.and_then(|stem| stem.rsplit_once('-')?.1.parse().ok()));
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_snapshot_is_found_by_its_index() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let newest = || newest_snapshot(dir.path()).expect("it can be listed");
        assert_eq!(newest(), None);
        for name in ["raft.redb", "snap-7-99.snap", "snap-2-1205.snap", "snap-9-5000-1f.tmp"] {
            std::fs::write(dir.path().join(name), "").expect("it can be written");
        }
        assert_eq!(newest(), Some(1205));
    }
}
