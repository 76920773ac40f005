//! Write ids of append groups: explores every order in which a few records can reach the real catalog.
//!
//! Clients retry two writes, alone and in groups, also twice in one group. Each record may arrive again, or after its abort.
//! In every state, the rows of a write are committed at most once, and exactly if the catalog knows its id.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{
    Catalog, Changes, Chunk, Command, CommitPart, CommitRecord, MemberWrite, Outcome,
};
use hypertide_proto::ids::{Csn, TxnId, WriteId};

use super::cluster::{Cluster, TABLE};

/// The writes of each transaction. Write n has n rows.
const ATTEMPTS: [&[u8]; 5] = [&[1], &[2], &[1, 2], &[2, 1], &[1, 1]];
/// Number of log entries in a history.
const ENTRIES: u64 = 3;
/// A log index after those that form the cluster.
const FIRST_INDEX: u64 = 1_000;

struct GroupModel {
    chunk: Chunk,
    /// Each command with the writes of its transaction.
    commands: Vec<(Command, &'static [u8])>,
}

fn member_write(write: u8) -> MemberWrite {
    MemberWrite {
        id: WriteId([write; 16]),
        hash: write.into(),
        rows: write.into(),
        counts: Default::default(),
    }
}

fn commit_record(txn: TxnId, chunk: &Chunk, writes: &[u8]) -> CommitRecord {
    let members: Vec<MemberWrite> = writes.iter().copied().map(member_write).collect();
    let parts = vec![CommitPart {
        chunk: chunk.id,
        epoch: chunk.epoch,
        acks: chunk.members().collect(),
        hash: txn.seq.into(),
        rows: members.iter().map(|member| member.rows).sum(),
        table_version: 2,
        keyed: false,
    }];
    match writes.len() {
        1 => CommitRecord::new(txn, Some((members[0].id, members[0].hash)), parts),
        _ => CommitRecord { member_writes: members, ..CommitRecord::new(txn, None, parts) },
    }
}

impl GroupModel {
    /// Explores all histories in which the coordinators pass their lists of write ids through `mistake`.
    fn run(mistake: fn(&mut Vec<MemberWrite>)) -> Result<(), String> {
        let mut cluster = Cluster::new(1, false);
        let ensure = Command::EnsureChunks { table: TABLE, points: vec![vec![0, 0]] };
        cluster.propose_certainly(0, &ensure).expect("it leads").expect("a new chunk");
        let chunk = cluster.catalog.chunks().next().expect("it was created").clone();
        let mut commands = Vec::new();
        for writes in ATTEMPTS {
            let txn = cluster.begin(0).expect("the node has started");
            let mut record = commit_record(txn, &chunk, writes);
            mistake(&mut record.member_writes);
            commands.extend([(Command::Commit(record), writes), (Command::Abort { txn }, writes)]);
        }
        Self { chunk, commands }.explore(&cluster.catalog, &BTreeMap::new(), FIRST_INDEX)
    }

    fn explore(
        &self,
        before: &Catalog,
        commits: &BTreeMap<u8, Csn>,
        index: u64,
    ) -> Result<(), String> {
        if index == FIRST_INDEX + ENTRIES {
            return Ok(());
        }
        for (command, writes) in &self.commands {
            let mut catalog = before.clone();
            let mut commits = commits.clone();
            let at = Csn::at(index, 0);
            let answer = catalog.apply(command, at, before.time_ms(), &mut Changes::default());
            let outcome = answer.map_err(|reject| format!("{command}: {reject}"))?;
            if matches!(outcome, Outcome::Committed { csn, .. } if csn == at)
                && writes.iter().any(|write| commits.insert(*write, at).is_some())
            {
                return Err(format!("{command} commits a write twice"));
            }
            self.explore(&catalog, &commits, index + 1)?;
            self.check(&catalog, &commits);
        }
        Ok(())
    }

    fn check(&self, catalog: &Catalog, commits: &BTreeMap<u8, Csn>) {
        for write in [1, 2] {
            let known = catalog.write(member_write(write).id).map(|known| (known.csn, known.rows));
            assert_eq!(known, commits.get(&write).map(|csn| (*csn, u64::from(write))));
        }
        let rows: u64 = commits.keys().copied().map(u64::from).sum();
        assert_eq!(catalog.chunk(self.chunk.id).expect("nothing drops it").rows, rows);
    }
}

#[test]
fn a_write_takes_effect_once_alone_or_in_any_group() {
    assert_eq!(GroupModel::run(|_| {}), Ok(()));
}

#[test]
fn a_group_has_to_list_the_write_id_of_each_member() {
    for broken in [GroupModel::run(Vec::clear), GroupModel::run(Vec::dedup)] {
        assert!(broken.as_ref().is_err_and(|what| what.contains("twice")), "{broken:?}");
    }
}
