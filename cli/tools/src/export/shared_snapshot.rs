//! One snapshot that several access nodes hold.
//!
//! An exported snapshot exists only on its access node. But its name is a position in the Raft log, so nodes that export the
//! same name hold the same snapshot. All nodes export one at the same moment, and repeat that if a commit has come between them.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context;
use futures::future::try_join_all;
use hypertide_client::login::SqlAddress;
use tokio_postgres::Client;

use super::APPLICATION;
use crate::backup::in_words;

/// Attempts after which one agreeing node less is enough, so that a busy cluster cannot hold up the start.
const ATTEMPTS_PER_NODE: usize = 16;
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// A snapshot that lasts as long as one of its access nodes.
pub(super) struct SharedSnapshot {
    /// Index of the last Raft log entry that the snapshot includes.
    pub(super) index: u64,
    /// The nodes, each with an idle connection whose transaction holds the snapshot.
    holders: Vec<(SqlAddress, Client)>,
    next_holder: AtomicUsize,
}

impl SharedSnapshot {
    /// Opens a snapshot of all committed rows on as many of these nodes as agree.
    pub(super) async fn open(mut nodes: Vec<SqlAddress>) -> anyhow::Result<Self> {
        nodes.sort_by(|a, b| a.address.cmp(&b.address));
        nodes.dedup_by(|a, b| a.address == b.address);
        let clients =
            try_join_all(nodes.iter().map(|node| node.connect_untimed(APPLICATION))).await?;
        let mut attempts = 0;
        loop {
            let indexes = try_join_all(clients.iter().map(export_snapshot)).await?;
            let votes = |index: &u64| indexes.iter().filter(|other| *other == index).count();
            let index = indexes.iter().copied().max_by_key(votes).expect("there is a node");
            if votes(&index) + attempts / ATTEMPTS_PER_NODE >= nodes.len() {
                let all = nodes.into_iter().zip(clients).zip(indexes);
                let holders = all.filter_map(|(holder, own)| (own == index).then_some(holder));
                return Ok(Self {
                    index,
                    holders: holders.collect(),
                    next_holder: AtomicUsize::new(0),
                });
            }
            attempts += 1;
            try_join_all(clients.iter().map(|client| client.batch_execute("ROLLBACK"))).await?;
        }
    }

    /// Opens a connection that reads at this snapshot. The nodes take turns.
    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        let turn = self.next_holder.fetch_add(1, Ordering::Relaxed);
        let live = self.holders.iter().filter(|(_, holder)| !holder.is_closed());
        let (node, _) =
            live.cycle().nth(turn).context("lost all access nodes that held the snapshot")?;
        let client = node.connect_untimed(APPLICATION).await?;
        let import = format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{}'", self.index);
        client.batch_execute(&import).await.map_err(in_words).context("import the snapshot")?;
        Ok(client)
    }

    pub(super) fn is_held(&self) -> bool {
        self.holders.iter().any(|(_, holder)| !holder.is_closed())
    }

    pub(super) fn node_count(&self) -> usize {
        self.holders.len()
    }
}

/// Begins a transaction, exports its snapshot, and returns the index that names it.
async fn export_snapshot(client: &Client) -> anyhow::Result<u64> {
    client.batch_execute(BEGIN).await.map_err(in_words)?;
    let row = client.query_one("SELECT pg_export_snapshot()", &[]).await;
    let name: String = row.map_err(in_words).context("export a snapshot")?.try_get(0)?;
    Ok(name.parse::<u64>()?)
}
