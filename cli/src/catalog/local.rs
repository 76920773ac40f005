//! Catalog rebuild for a local cluster: finds its directories and replaces its access nodes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use hypertide_client::{
    endpoints::{Endpoints, Node, Role, make_dir},
    process,
};

use super::rebuild::Plan;
use crate::cluster::Local;

/// Temporary name for the directory of the new access node.
const DRAFT: &str = "rebuilt";

/// A local cluster whose processes are stopped.
#[derive(Debug)]
pub(super) struct LocalPlan {
    local: Local,
    /// The first access node, which the new one replaces.
    first: Node,
    others: Vec<Node>,
    data: Vec<Node>,
}

impl LocalPlan {
    /// Reads the directory of a cluster; fails if a node is running.
    pub(super) fn of(dir: &Path) -> anyhow::Result<Self> {
        let local = Local::open(dir)?;
        let nodes = local.nodes()?;
        if let Some(running) = nodes.iter().find(|node| process::alive(node)) {
            bail!("{} is running: stop the cluster first", running.name);
        }
        let (mut access, data): (Vec<Node>, Vec<Node>) =
            nodes.into_iter().partition(|node| node.role == Role::Access);
        if access.is_empty() {
            bail!("{} contains no access node whose address the new one could use", dir.display());
        }
        let first = access.remove(0);
        // The operator must name lost data nodes with `--without`.
        let data = data.into_iter().filter(|node| local.dir.join(&node.name).is_dir()).collect();
        Ok(Self { local, first, others: access, data })
    }

    pub(super) fn plan(&self) -> Plan {
        let (_, id) = crate::cluster::parse_name(&self.first.name).unwrap_or((Role::Access, 1));
        Plan {
            data: self.data.iter().map(|node| self.local.dir.join(&node.name)).collect(),
            access: self.access_dirs(),
            to: self.local.dir.join(DRAFT),
            id,
            rpc: self.first.rpc.clone(),
        }
    }

    /// Returns the directories of the old access nodes that still exist.
    fn access_dirs(&self) -> Vec<PathBuf> {
        let all = self.others.iter().chain([&self.first]);
        all.map(|node| self.local.dir.join(&node.name)).filter(|dir| dir.is_dir()).collect()
    }

    /// Replaces the old access nodes by the new one, and renames their directories.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        let Self { local, first, others, .. } = self;
        for node in others.iter().chain([&first]) {
            // A directory is kept even for a lost node, so that its number is not used again.
            make_dir(&local.dir.join(&node.name))?;
            let kept = local.retire(&node.name)?;
            say!("the directory of the old {} was renamed to {}", node.name, kept.display());
        }
        let (from, to) = (local.dir.join(DRAFT), local.dir.join(&first.name));
        Endpoints { nodes: vec![first.clone()] }.write(&from)?;
        fs::rename(&from, &to).with_context(|| format!("rename {}", from.display()))?;
        let mut nodes = local.nodes()?;
        nodes.retain(|node| others.iter().all(|other| other.name != node.name));
        Endpoints { nodes }.write(&local.dir)?;
        say!(
            "{} was rebuilt: start the cluster with `hypertide cluster start --dir {dir}`, and add access nodes with \
             `hypertide cluster add-access --dir {dir}`",
            first.name,
            dir = local.dir.display()
        );
        Ok(())
    }
}
