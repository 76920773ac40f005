//! Network faults. A packet filter at the receiving node drops, resets or limits packets; the link proxy delays,
//! duplicates or reorders calls. If packet filters are not available, the link proxy does all of it with calls instead
//! of packets. Clients are not affected: they reach every node, even an isolated one.

use anyhow::Context;

use super::{Effect, Nemesis, plan::Event, plan::Kind, rest};
use crate::cluster::{
    Node, Role,
    links::{LinkRule, Trouble},
    net::{Rule, Verdict},
};

impl Nemesis {
    pub(super) async fn network(
        &self,
        event: &Event,
        first: &Node,
        nodes: &[&Node],
    ) -> anyhow::Result<Effect> {
        if event.kind == Kind::Depose {
            return self.depose(event, first).await;
        }
        let pairs = self.pairs(event.kind, first, nodes);
        let count = pairs.len();
        self.disturb(event, event.kind, pairs).await?;
        rest(event).await;
        let met = self.calm(event, event.kind).await?;
        let unit = if self.passes_proxy(event.kind) { "calls" } else { "packets" };
        let proof = format!("{count} link directions affected, with {met} {unit}");
        Ok(if met > 0 { Effect::seen(proof) } else { Effect::unseen(proof) })
    }

    /// Returns true if the link proxy injects this kind of fault, and not a packet filter.
    fn passes_proxy(&self, kind: Kind) -> bool {
        kind.disturbs_calls() || self.cluster.loopback.is_some()
    }

    /// Starts to disturb links, like a fault of this kind.
    pub(super) async fn disturb(
        &self,
        event: &Event,
        kind: Kind,
        pairs: Vec<(&Node, &Node)>,
    ) -> anyhow::Result<()> {
        if self.passes_proxy(kind) {
            let links = self.cluster.links.as_ref().context("the run has no link proxy")?;
            links.set(event.id, link_rules(kind, event.salt, pairs));
            return Ok(());
        }
        let verdict = match kind {
            Kind::Loss => Verdict::Lose,
            Kind::Reset => Verdict::Reset,
            Kind::Rate => Verdict::Rate,
            _ => Verdict::Drop,
        };
        let rules = pairs.into_iter().filter_map(|(from, to)| {
            let namespace = to.namespace.clone()?;
            let source = (from.ip, self.cluster.known_ip(from));
            Some(Rule { namespace, source, verdict })
        });
        self.cluster.rules.lock().await.set(event.id, rules.collect()).await
    }

    /// Ends what [`Nemesis::disturb`] started. Returns the number of affected calls or packets.
    pub(super) async fn calm(&self, event: &Event, kind: Kind) -> anyhow::Result<u64> {
        match &self.cluster.links {
            Some(links) if self.passes_proxy(kind) => Ok(links.clear(event.id)),
            _ => self.cluster.rules.lock().await.clear(event.id).await,
        }
    }

    /// Returns the affected links as pairs of sender and receiver.
    pub(super) fn pairs<'a>(
        &'a self,
        kind: Kind,
        first: &Node,
        nodes: &[&Node],
    ) -> Vec<(&'a Node, &'a Node)> {
        let everyone: Vec<&Node> = self.cluster.nodes.iter().filter(|node| node.alive()).collect();
        let mut pairs: Vec<(&Node, &Node)> = Vec::new();
        for to in &everyone {
            pairs.extend(
                everyone.iter().filter(|from| from.name != to.name).map(|from| (*from, *to)),
            );
        }
        let at = |node: &Node| nodes.iter().position(|other| other.name == node.name);
        let one = |node: &Node| node.name == first.name;
        let hit = |(from, to): &(&Node, &Node)| match kind {
            Kind::Isolate | Kind::Delay => one(from) || one(to),
            Kind::OneWay | Kind::Loss | Kind::Rate | Kind::Reset => one(to),
            Kind::Duplicate | Kind::Reorder => one(to),
            Kind::Pair => at(from).is_some() && at(to).is_some(),
            Kind::Halves => match (at(from), at(to)) {
                (Some(from), Some(to)) => (from < nodes.len() / 2) != (to < nodes.len() / 2),
                _ => false,
            },
            Kind::Ring => match (at(from), at(to)) {
                (Some(from), Some(to)) => {
                    let apart = from.abs_diff(to);
                    apart.min(nodes.len() - apart) > 1
                }
                _ => false,
            },
            Kind::Roles => {
                let spared = one(from) || one(to);
                !spared && (from.role == Role::Access) != (to.role == Role::Access)
            }
            _ => false,
        };
        pairs.retain(hit);
        pairs
    }
}

/// Returns the rules of the link proxy for a fault.
fn link_rules(kind: Kind, salt: u64, pairs: Vec<(&Node, &Node)>) -> Vec<LinkRule> {
    let trouble = match kind {
        Kind::Loss => Trouble::Lose,
        Kind::Reset => Trouble::Reset,
        Kind::Rate => Trouble::Rate,
        Kind::Delay => Trouble::Delay,
        Kind::Duplicate => Trouble::Duplicate,
        Kind::Reorder => Trouble::Reorder,
        _ => Trouble::Cut,
    };
    let rule = |(from, to): (&Node, &Node)| LinkRule {
        from: from.name.clone(),
        to: to.name.clone(),
        trouble,
        salt,
    };
    pairs.into_iter().map(rule).collect()
}
