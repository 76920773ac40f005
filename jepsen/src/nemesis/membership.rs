//! Membership changes under load: adding a data node, moving chunks, and draining a data node.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::{Effect, Nemesis, plan::Event, plan::Kind, rest};
use crate::{
    checker::evidence::CatalogChunk,
    cluster::{Node, Role, admin::Sql},
    seed::Rng,
};

/// Time limit for the new node to be up.
const UP_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for moving a chunk.
const MOVE_LIMIT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of chunks that are moved away and back.
const BOUNCED_MAX: usize = 4;

impl Nemesis {
    pub(super) async fn membership(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        match event.kind {
            Kind::Add => self.add().await,
            Kind::Move => self.move_chunk(event).await,
            Kind::Bounce => self.bounce(event, node).await,
            _ => self.drain(event, node).await,
        }
    }

    async fn add(&self) -> anyhow::Result<Effect> {
        let spare = self.cluster.of(Role::Data).last().expect("the run has a spare data node");
        // Another fault may have interrupted an earlier attempt.
        if !spare.alive() {
            self.revive(spare).await?;
        }
        let deadline = Instant::now() + UP_LIMIT;
        loop {
            let status = self.cluster.status().await;
            let nodes = status.map(|status| status.nodes).unwrap_or_default();
            if nodes.iter().any(|node| node.name == spare.name && node.state == "up") {
                break;
            }
            if Instant::now() > deadline {
                return Ok(Effect::unseen(format!(
                    "{} was not up within {UP_LIMIT:?}",
                    spare.name
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let sql = self.cluster.sql().await?;
        let attach =
            format!("SELECT attach_data_node('{}', 'm', if_not_attached => true)", spare.name);
        sql.run(&attach).await.context("attach the new node")?;
        Ok(Effect::seen(format!("{} is up and attached", spare.name)))
    }

    async fn move_chunk(&self, event: &Event) -> anyhow::Result<Effect> {
        let sql = self.cluster.sql().await?;
        let chunks = self.cluster.chunks(&sql).await?;
        let mut rng = Rng::new(event.salt, 1);
        let Some(chunk) = rng.pick(&chunks) else {
            return Ok(Effect::Skipped("no chunk exists yet".into()));
        };
        let free = self.without(chunk).await?;
        let (Some(source), Some(target)) = (rng.pick(&chunk.nodes), rng.pick(&free)) else {
            return Ok(Effect::Skipped(
                "no other node without a replica of the chunk is up".into(),
            ));
        };
        match order_move(&sql, chunk, (source, target)).await {
            Ok(()) => Ok(Effect::seen(format!("{} moved from {source} to {target}", chunk.name))),
            Err(error) => Ok(Effect::unseen(format!("{error:#}"))),
        }
    }

    /// Returns the data nodes that are up and have no replica of a chunk.
    async fn without(&self, chunk: &CatalogChunk) -> anyhow::Result<Vec<String>> {
        let nodes = self.cluster.status().await?.nodes.into_iter();
        let up = nodes.filter(|node| node.role == "data" && node.state == "up");
        Ok(up.map(|node| node.name).filter(|name| !chunk.nodes.contains(name)).collect())
    }

    /// Moves some chunks away from a node and each of them straight back. The node may still have the old replica, and
    /// must not delete the new one with it.
    async fn bounce(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let sql = self.cluster.sql().await?;
        let mut chunks = self.cluster.chunks(&sql).await?;
        chunks.retain(|chunk| chunk.nodes.contains(&node.name));
        let (mut rng, mut moved, mut refusal) = (Rng::new(event.salt, 1), Vec::new(), None);
        while refusal.is_none()
            && moved.len() < BOUNCED_MAX
            && let Some(chunk) = rng.pick(&chunks).cloned()
        {
            chunks.retain(|other| other.id != chunk.id);
            let free = self.without(&chunk).await?;
            let Some(other) = rng.pick(&free) else { continue };
            let moves = async {
                order_move(&sql, &chunk, (&node.name, other)).await?;
                order_move(&sql, &chunk, (other, &node.name)).await
            };
            // For example, some workloads drop old chunks.
            match moves.await {
                Ok(()) => moved.push(chunk.name),
                Err(error) => refusal = Some(format!("; then {error:#}")),
            }
        }
        let (moves, refusal) = (moved.join(", "), refusal.unwrap_or_default());
        let proof = format!("moved away from {} and back: {moves}{refusal}", node.name);
        Ok(if moved.is_empty() { Effect::unseen(proof) } else { Effect::seen(proof) })
    }

    async fn drain(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let name = &node.name;
        let held = self.held(name).await?;
        let sql = self.cluster.sql().await?;
        sql.run(&format!("SELECT drain_data_node('{name}')")).await?;
        rest(event).await;
        let left = self.held(name).await;
        let sql = self.cluster.sql().await?;
        sql.run(&format!("SELECT drain_data_node('{name}', false)")).await?;
        let left = left?;
        let proof = format!("{name} held {held} chunks before and {left} after");
        Ok(if left < held { Effect::seen(proof) } else { Effect::unseen(proof) })
    }

    /// Returns the number of chunks with an in-sync replica on a node.
    async fn held(&self, name: &String) -> anyhow::Result<usize> {
        let chunks = self.cluster.chunks(&self.cluster.sql().await?).await?;
        Ok(chunks.iter().filter(|chunk| chunk.nodes.contains(name)).count())
    }
}

/// Moves a chunk from one data node to another, and waits until that is done.
async fn order_move(
    sql: &Sql,
    chunk: &CatalogChunk,
    (source, target): (&String, &String),
) -> anyhow::Result<()> {
    let call = format!(
        "CALL timescaledb_experimental.move_chunk('_timescaledb_internal.{}', '{source}', '{target}')",
        chunk.name
    );
    sql.run_within(&call, MOVE_LIMIT).await?;
    Ok(())
}
