//! Creation of the data directory for the first access node of a rebuilt cluster.
//!
//! The rebuilt catalog is stored as a raft snapshot that covers the whole earlier log, with this node as the only
//! voter. So the node starts like any node whose log was purged. Other access nodes join it later.

use std::{collections::BTreeMap, fs, io, path::Path};

use hypertide_proto::{
    ids::{AccessId, ClusterId},
    version::ClusterVersion,
};
use openraft::BasicNode;

use super::{
    directory::{DirectoryMarks, Formed, open_log},
    files::sync_dir,
    log_file::{FORMED, VOTE},
    snapshot::Snapshots,
    types::{Membership, SnapshotMeta, Vote, log_id},
};
use crate::{Error, catalog::rebuild::Rebuilt, encoding::encode};

/// The first access node of a rebuilt cluster.
#[derive(Clone, Debug)]
pub struct Founder {
    /// Its id.
    pub id: AccessId,
    /// Address of its internal gRPC, `host:port`.
    pub rpc: String,
    /// Id of the new cluster. It differs from the old one, so that a returning access node of the old cluster cannot
    /// interfere.
    pub cluster: ClusterId,
}

/// Creates the directory, which must not exist. After a failure there is no partial directory under its name.
pub fn found(dir: &Path, founder: &Founder, rebuilt: &Rebuilt) -> Result<(), Error> {
    let storage =
        |error: io::Error| Error::Storage(format!("could not create {}: {error}", dir.display()));
    let name = dir.file_name().ok_or_else(|| storage(io::ErrorKind::InvalidInput.into()))?;
    if dir.exists() {
        return Err(Error::Identity(format!("directory {} already exists", dir.display())));
    }
    let mut draft = name.to_owned();
    draft.push(".new");
    let draft = dir.with_file_name(draft);
    match fs::remove_dir_all(&draft) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(storage(error)),
        _ => {}
    }
    fill(&draft, founder, rebuilt)?;
    fs::rename(&draft, dir).map_err(storage)?;
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_dir(parent.unwrap_or(Path::new("."))).map_err(storage)
}

fn fill(dir: &Path, founder: &Founder, rebuilt: &Rebuilt) -> Result<(), Error> {
    let storage =
        |error: io::Error| Error::Storage(format!("could not write {}: {error}", dir.display()));
    let Founder { id, rpc, cluster } = founder.clone();
    let log = open_log(dir, id, ClusterVersion::CURRENT)?;
    DirectoryMarks::new(dir, id)
        .raise_format(rebuilt.catalog.cluster_version())
        .map_err(storage)?;
    let last = log_id(1, id.0, rebuilt.index);
    let voter = BTreeMap::from([(id.0, BasicNode::new(&rpc))]);
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: Membership::new(Some(last), voter.into()),
    };
    let snapshots = Snapshots::open(dir).map_err(storage)?;
    let written = snapshots.write(&meta, &rebuilt.catalog).map_err(storage)?;
    snapshots.commit_snapshot(meta, &written).map_err(storage)?;
    log.purge(last).map_err(storage)?;
    // The first election must be in a later term than the last entry.
    let vote = encode(&Vote::new(1, id.0)).map_err(storage)?;
    log.set_meta(VOTE, &vote).map_err(storage)?;
    // Written last: without it, the directory belongs to no group.
    let formed = Formed { cluster, members: vec![(id, rpc)], joins: true };
    let body = encode(&formed).map_err(storage)?;
    log.set_meta(FORMED, &body).map_err(storage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Catalog;

    #[test]
    fn the_founder_has_voted_in_the_term_of_its_last_entry() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("a3");
        let founder =
            Founder { id: AccessId(3), rpc: "a:1".to_owned(), cluster: ClusterId([7; 16]) };
        let rebuilt = Rebuilt { catalog: Catalog::default(), index: 9, findings: Vec::new() };
        found(&dir, &founder, &rebuilt).unwrap();
        let log = open_log(&dir, founder.id, ClusterVersion::CURRENT).unwrap();
        let vote: Option<Vote> = log.meta(VOTE).unwrap();
        let last = log.bounds().unwrap().1.unwrap();
        assert_eq!(vote.map(|vote| vote.leader_id), Some(last.leader_id));
    }
}
