//! Model of sealing chunks over the real catalog: all interleavings of two inserts of one key with the seals of two generations.
//!
//! The key must not get two rows, and a transaction that holds it must not be refused. Without any one rule, one of these happens.

#![expect(clippy::indexing_slicing, reason = "the model numbers its own writers")]

use hypertide_meta::catalog::{
    Chunk, ChunkState, Command, CommitPart, CommitRecord, HypertableSpec,
};
use hypertide_proto::ids::{AccessId, Boot, ChunkId, Csn, TableId, TxnId};

use crate::model_catalog::ModelCatalog;

const TABLE: TableId = TableId(1);

/// A rule that a run leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OmittedRule {
    KeyIsReservedInSealingChunks,
    SnapshotHasSeals,
    SealAwaitsHolders,
}

#[derive(Clone, Debug)]
enum InsertState {
    New,
    /// It has not found the key at this snapshot.
    Searched(Box<ModelCatalog>),
    /// It has reserved the key in these chunks, and sent its row to the last.
    Holding(Vec<ChunkId>),
    Ended,
}

#[derive(Clone, Debug)]
struct SealingWorld {
    omitted: Option<OmittedRule>,
    catalog: ModelCatalog,
    inserts: [InsertState; 2],
    /// The commit of the key, and the chunks that know of it.
    committed: Option<(Csn, Vec<ChunkId>)>,
}

impl SealingWorld {
    fn new(omitted: Option<OmittedRule>) -> Self {
        let mut catalog = ModelCatalog::with_tables(&["t"]);
        let spec = HypertableSpec {
            distributed: true,
            time_column: "id".to_owned(),
            interval: 10,
            space: None,
            replication_factor: 1,
            data_nodes: None,
            chunk_schema: None,
            chunk_prefix: None,
            skips_default_indexes: false,
        };
        catalog.run(&Command::CreateHypertable { table: TABLE, spec, if_not_exists: false });
        Self { omitted, catalog, inserts: [InsertState::New, InsertState::New], committed: None }
    }

    fn obeys(&self, rule: OmittedRule) -> bool {
        self.omitted != Some(rule)
    }

    fn is_held(&self, chunk: ChunkId) -> bool {
        self.inserts
            .iter()
            .any(|insert| matches!(insert, InsertState::Holding(held) if held.contains(&chunk)))
    }

    fn advance(mut self, at: usize) -> Result<Option<Self>, &'static str> {
        self.inserts[at] = match self.inserts[at].clone() {
            InsertState::New if self.committed.is_some() => InsertState::Ended,
            InsertState::New => InsertState::Searched(Box::new(self.catalog.clone())),
            InsertState::Searched(seen) => self.reserve(&seen),
            InsertState::Holding(chunks) => self.commit(at, chunks)?,
            InsertState::Ended => return Ok(None),
        };
        Ok(Some(self))
    }

    fn reserve(&mut self, seen: &ModelCatalog) -> InsertState {
        self.catalog.run(&Command::EnsureChunks { table: TABLE, points: vec![vec![0]] });
        let open = self.catalog.chunk_at(TABLE, &[0]).expect("it was created");
        let sealing = self.catalog.sealing_before(open.id, seen);
        if sealing.is_none() && self.obeys(OmittedRule::SnapshotHasSeals) {
            return InsertState::New;
        }
        let sealing = sealing
            .unwrap_or_default()
            .into_iter()
            .filter(|_| self.obeys(OmittedRule::KeyIsReservedInSealingChunks));
        let chunks: Vec<ChunkId> = sealing.chain([open]).map(|chunk| chunk.id).collect();
        let is_changed = |chunk| {
            self.committed.iter().any(|(csn, known)| *csn > seen.csn && known.contains(&chunk))
        };
        match chunks.iter().any(|chunk| self.is_held(*chunk) || is_changed(*chunk)) {
            true => InsertState::Ended,
            false => InsertState::Holding(chunks),
        }
    }

    fn commit(&mut self, at: usize, chunks: Vec<ChunkId>) -> Result<InsertState, &'static str> {
        let parts = chunks.iter().map(|id| CommitPart {
            keyed: true,
            rows: u64::from(chunks.last() == Some(id)),
            ..self.catalog.part_for(self.catalog.chunk(*id).expect("it stays"))
        });
        let txn = TxnId { access: AccessId(1), boot: Boot(1), seq: at as u64 + 1 };
        let record = CommitRecord::new(txn, None, parts.collect());
        self.catalog.apply(&Command::Commit(record)).map_err(|_| "no refusal")?;
        self.catalog.check().expect("the catalog is sound");
        self.committed
            .replace((self.catalog.csn, chunks))
            .map_or(Ok(InsertState::Ended), |_| Err("unique key"))
    }

    fn next_seal(&self, row: &Chunk) -> Option<Command> {
        let Chunk { id: chunk, epoch, .. } = *row;
        match row.state {
            ChunkState::Open => Some(Command::BeginSeal { chunk, epoch }),
            ChunkState::Sealing
                if self.is_held(chunk) && self.obeys(OmittedRule::SealAwaitsHolders) =>
            {
                None
            }
            ChunkState::Sealing => Some(Command::Seal { chunk, epoch }),
            ChunkState::Sealed | ChunkState::Damaged => None,
        }
    }

    /// Returns the number of states from here on, or a violated property.
    fn explore(&self) -> Result<usize, &'static str> {
        let mut next = Vec::new();
        for at in 0..self.inserts.len() {
            next.extend(self.clone().advance(at)?);
        }
        let chunks = self.catalog.chunks().take(if next.is_empty() { 0 } else { 2 });
        for seal in chunks.filter_map(|chunk| self.next_seal(chunk)) {
            let mut sealed = self.clone();
            sealed.catalog.run(&seal);
            next.push(sealed);
        }
        next.iter().try_fold(1, |sum, world| Ok(sum + world.explore()?))
    }
}

#[test]
fn a_key_stays_unique_and_its_holder_commits() {
    let states = SealingWorld::new(None).explore().unwrap();
    assert!(states > 500, "only {states} states");
}

#[test]
fn each_rule_of_sealing_is_needed() {
    for (rule, property) in [
        (OmittedRule::KeyIsReservedInSealingChunks, "unique key"),
        (OmittedRule::SnapshotHasSeals, "unique key"),
        (OmittedRule::SealAwaitsHolders, "no refusal"),
    ] {
        assert_eq!(SealingWorld::new(Some(rule)).explore(), Err(property), "without {rule:?}");
    }
}
