//! `hypertide catalog rebuild`: creates the directory of an access node from the directories of data nodes.
//!
//! 1. Open all directories, which locks them, and tell each data node the transaction outcomes that the others know.
//! 2. Build the catalog in memory. Up to here the data directories have changed no more than in a normal start.
//! 3. Create the directory of the access node, atomically.
//! 4. Move the data directories into the new cluster, one after the other. After an interruption the command can be
//!    repeated: the cluster id in a directory shows that it was already moved.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, bail};
use hypertide_client::format::count;
use hypertide_meta::{
    Founder,
    catalog::rebuild::{
        CatalogRemains, NodeRemains, Rebuilt, Refusal, ReplicaRemains, Terms, rebuild,
    },
    found, survivor,
};
use hypertide_proto::{
    decision::Decision,
    ids::{AccessId, ClusterId},
};
use hypertide_storage::{ChunkState, Remains};
use xxhash_rust::xxh3::Xxh3;

use super::{Args, local::LocalPlan};
use crate::credentials::is_secured;

/// Input and output directories of a rebuild.
#[derive(Debug)]
pub(super) struct Plan {
    /// Directories of data nodes.
    pub(super) data: Vec<PathBuf>,
    /// Directories of surviving access nodes.
    pub(super) access: Vec<PathBuf>,
    /// Directory of the new access node, its number and its address.
    pub(super) to: PathBuf,
    pub(super) id: u64,
    pub(super) rpc: String,
}

/// Rebuilds the catalog. Blocking.
pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let local = args.dir.as_deref().map(LocalPlan::of).transpose()?;
    let plan = match &local {
        Some(local) => local.plan(),
        None => given(&args)?,
    };
    let remains = open(&plan.data)?;
    let cluster = next_cluster(&remains)?;
    let left = match &local {
        Some(_) => readable(&plan.access, &cluster),
        None => plan.access.iter().map(|dir| left(dir, &cluster)).collect::<anyhow::Result<_>>()?,
    };
    let undecided = share_decisions(&remains, &left)?;
    let nodes = remains.iter().map(node_remains).collect::<anyhow::Result<Vec<_>>>()?;
    let terms = Terms {
        now_ms: now_ms()?,
        access: AccessId(plan.id),
        without: args.without.iter().cloned().collect(),
        forget_unknown: args.forget_unknown,
    };
    let rebuilt = rebuild(&nodes, &left, &terms).map_err(advise)?;
    tell(&rebuilt, undecided);
    if args.dry_run {
        return Ok(());
    }
    if plan.to.exists() {
        bail!("{} already exists; remove it if a failed run left it behind", plan.to.display());
    }
    let founder = Founder { id: AccessId(plan.id), rpc: plan.rpc.clone(), cluster };
    found(&plan.to, &founder, &rebuilt).context("create the access node")?;
    for data in &remains {
        let adopted = data.adopt(cluster, vec![plan.rpc.clone()]);
        adopted.with_context(|| format!("move {} into the new cluster", data.dir().display()))?;
    }
    drop(remains);
    match local {
        Some(local) => local.finish(),
        None => {
            if plan.data.iter().any(|dir| is_secured(dir)) {
                say!(
                    "the cluster is secured: first give the access node a certificate with `hypertide cert create \
                     --node a{} --host HOST --dir OLD --to {}`, where OLD is the directory of an old access node",
                    plan.id,
                    plan.to.display()
                );
            }
            say!(
                "cluster {cluster}: start the access node with --id {} --dir {} and the address {}, then the data \
                 nodes, and add further access nodes with `hypertide node add`",
                plan.id,
                plan.to.display(),
                plan.rpc
            );
            Ok(())
        }
    }
}

fn given(args: &Args) -> anyhow::Result<Plan> {
    let missing = "give --to, --id and --rpc with --data";
    let rpc = args.rpc.clone().context(missing)?;
    hypertide_client::listen::split(&rpc)?;
    Ok(Plan {
        data: args.data.clone(),
        access: args.access.clone(),
        to: args.to.clone().context(missing)?,
        id: args.id.context(missing)?,
        rpc,
    })
}

fn open(dirs: &[PathBuf]) -> anyhow::Result<Vec<Remains>> {
    let open = |dir: &PathBuf| {
        Remains::open(dir).with_context(|| format!("open the data directory {}", dir.display()))
    };
    dirs.iter().map(open).collect()
}

/// Returns the id of the new cluster. It is derived from the old id, so that directories that an earlier run has
/// already moved are not taken for those of a foreign cluster.
fn next_cluster(remains: &[Remains]) -> anyhow::Result<ClusterId> {
    let clusters: BTreeSet<ClusterId> = remains.iter().map(Remains::cluster).collect();
    let old = match clusters.iter().collect::<Vec<_>>().as_slice() {
        [] => bail!("no data directory was given"),
        [old] => **old,
        [one, other] if after(one) == **other => **one,
        [one, other] if after(other) == **one => **other,
        _ => bail!("the data directories belong to different clusters: {}", list(&clusters)),
    };
    Ok(after(&old))
}

fn after(cluster: &ClusterId) -> ClusterId {
    let mut hash = Xxh3::new();
    hash.update(&cluster.0);
    hash.update(b"rebuilt");
    ClusterId(hash.digest128().to_be_bytes())
}

fn list(clusters: &BTreeSet<ClusterId>) -> String {
    clusters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Sends every data node the transaction outcomes that the others know. Returns the number of transactions without a
/// known outcome.
fn share_decisions(remains: &[Remains], left: &[CatalogRemains]) -> anyhow::Result<usize> {
    let of_data = remains.iter().flat_map(Remains::decisions).cloned();
    let known: Vec<Decision> =
        of_data.chain(left.iter().flat_map(CatalogRemains::decisions)).collect();
    for data in remains {
        data.learn(&known)
            .with_context(|| format!("resolve transactions in {}", data.dir().display()))?;
    }
    let open: BTreeSet<_> = remains.iter().flat_map(Remains::undecided).collect();
    Ok(open.len())
}

/// Reads the catalog of a surviving access node.
fn left(dir: &Path, next: &ClusterId) -> anyhow::Result<CatalogRemains> {
    let read = survivor(dir).with_context(|| format!("read the access node in {}", dir.display()));
    let (cluster, left) = read?;
    if after(&cluster) != *next {
        bail!("the access node in {} belongs to another cluster, {cluster}", dir.display());
    }
    Ok(left)
}

/// Reads the catalogs of these access nodes. Prints an error for each directory that cannot be read, and skips it.
fn readable(dirs: &[PathBuf], next: &ClusterId) -> Vec<CatalogRemains> {
    let read = dirs.iter().filter_map(|dir| {
        left(dir, next).inspect_err(|error| say!("skipping an access node: {error:#}")).ok()
    });
    read.collect()
}

fn node_remains(remains: &Remains) -> anyhow::Result<NodeRemains> {
    let (rid, name, disk) = remains.node();
    let replicas = remains.replicas();
    let replicas = replicas.with_context(|| format!("read {}", remains.dir().display()))?;
    let chunks = replicas.into_iter().map(|replica| {
        let report = replica.report;
        let compressed = report.state != ChunkState::Plain;
        ReplicaRemains {
            chunk: report.chunk,
            origin: replica.origin,
            csn: report.applied_csn,
            chain: report.chain,
            rows: replica.rows,
            damaged: replica.damaged,
            cold_line: Some(report.cold_line).filter(|line| *line != 0),
            compressed: compressed.then_some((
                report.compressed_csn,
                report.before_bytes,
                report.after_bytes,
            )),
        }
    });
    Ok(NodeRemains {
        rid,
        name: name.to_owned(),
        disk,
        definitions: remains.definitions().map(|(index, body)| (index, body.to_vec())),
        chunks: chunks.collect(),
    })
}

fn now_ms() -> anyhow::Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    u64::try_from(now.as_millis()).context("the clock is far ahead")
}

/// Adds advice for the operator to a refusal.
fn advise(refusal: Refusal) -> anyhow::Error {
    let advice = match &refusal {
        Refusal::Missing(_) => ": add their directories, or accept their loss with --without NAME",
        Refusal::Unknown(_) => ": discard them with --forget-unknown",
        _ => "",
    };
    anyhow::anyhow!("{refusal}{advice}")
}

fn tell(rebuilt: &Rebuilt, undecided: usize) {
    let catalog = &rebuilt.catalog;
    let rows: u64 = catalog.chunks().map(|chunk| chunk.rows).sum();
    say!(
        "found {}, {} with {}, {}",
        count(catalog.all_tables().count() as u64, "table"),
        count(catalog.chunks().count() as u64, "chunk"),
        count(rows, "committed row"),
        count(catalog.data_nodes().count() as u64, "data node")
    );
    for finding in &rebuilt.findings {
        say!("{finding}");
    }
    say!("the new catalog has no archive");
    if let cold @ 1.. = catalog.cold_chunk_count() {
        say!(
            "the old archive has the only rows of {}: keep it until a new one has taken them over",
            count(cold as u64, "cold chunk")
        );
    }
    if undecided > 0 {
        say!("{undecided} transactions with an unknown outcome are rolled back");
    }
}
