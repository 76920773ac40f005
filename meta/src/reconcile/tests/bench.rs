//! An executor of plans that completes every action at once.

use super::*;

/// A simulated cluster in which copies take no time.
pub(super) struct Bench {
    pub(super) catalog: Catalog,
    pub(super) seen: BTreeMap<NodeId, SeenNode>,
    pub(super) running: BTreeMap<(ChunkId, NodeId), NodeId>,
    pub(super) failed: BTreeSet<(ChunkId, NodeId)>,
    pub(super) leaving: BTreeMap<ChunkId, NodeId>,
    pub(super) hot: BTreeMap<ChunkId, u64>,
    pub(super) compressing: BTreeMap<(ChunkId, NodeId), bool>,
    pub(super) compressed: BTreeMap<(ChunkId, NodeId), SeenCompression>,
    pub(super) now_ms: u64,
    pub(super) lost: BTreeSet<NodeId>,
    /// Number of copies of each chunk.
    pub(super) copies: BTreeMap<ChunkId, usize>,
    pub(super) pacing: MovePacing,
    pub(super) csn: u64,
    pub(super) index: RefCell<ChunkIndex>,
}

impl Bench {
    /// Creates nodes `d1`, `d2`, ... and the hypertable `t1`, whose chunks have `replicas` replicas and one commit
    /// each.
    pub(super) fn new(nodes: u64, chunks: i64, replicas: u16) -> Self {
        let mut bench = Self {
            catalog: Catalog::default(),
            seen: BTreeMap::new(),
            running: BTreeMap::new(),
            failed: BTreeSet::new(),
            compressing: BTreeMap::new(),
            compressed: BTreeMap::new(),
            leaving: BTreeMap::new(),
            hot: BTreeMap::new(),
            now_ms: 1_000,
            lost: BTreeSet::new(),
            copies: BTreeMap::new(),
            pacing: MovePacing::default(),
            csn: 0,
            index: RefCell::default(),
        };
        let at = || "host:1".to_owned();
        let id = AccessId(1);
        bench.apply(&Command::RegisterAccess { id, rpc: at(), pg: at(), flight: at(), http: at() });
        for _ in 0..nodes {
            bench.add_node();
        }
        let time = Column::new("time", ColumnType::BigInt);
        bench.apply(&Command::CreateTable {
            schema: "public".to_owned(),
            name: "t".to_owned(),
            owner: "ann".to_owned(),
            columns: TableSchema::of(vec![time]),
            if_not_exists: false,
        });
        let spec = HypertableSpec {
            distributed: true,
            time_column: "time".to_owned(),
            interval: 10,
            space: None,
            replication_factor: replicas,
            data_nodes: None,
            chunk_schema: None,
            chunk_prefix: None,
            skips_default_indexes: false,
        };
        let table = TableId(1);
        bench.apply(&Command::CreateHypertable { table, spec, if_not_exists: false });
        for slice in 0..chunks {
            bench.apply(&Command::EnsureChunks { table, points: vec![vec![slice * 10]] });
            bench.commit(ChunkId(slice as u64 + 1));
        }
        bench
    }

    pub(super) fn apply(&mut self, command: &Command) -> Outcome {
        self.csn += 1;
        let (csn, changes) = (Csn(self.csn), &mut Changes::default());
        let outcome = self.catalog.apply(command, csn, self.now_ms, changes);
        outcome.unwrap_or_else(|reject| panic!("{command}: {reject}"))
    }

    pub(super) fn raise_version(&mut self) {
        for to in (1..=ClusterVersion::CURRENT.0).map(ClusterVersion) {
            self.apply(&Command::RaiseVersion { to });
        }
    }

    pub(super) fn add_node(&mut self) -> Rid {
        self.add_node_in(None)
    }

    pub(super) fn add_node_in(&mut self, zone: Option<String>) -> Rid {
        let (rpc, http) = ("host:1".to_owned(), String::new());
        let disk = DiskId([self.seen.len() as u8 + 1; 16]);
        let name = String::new();
        let command =
            Command::RegisterData { rid: None, name, disk, rpc, http, certificate: None, zone };
        let Outcome::Data(node) = self.apply(&command) else { panic!("a data node") };
        self.seen.insert(node.id(), SeenNode { rid: node.rid, ..SeenNode::default() });
        node.rid
    }

    pub(super) fn chunk(&self, id: u64) -> &Chunk {
        self.catalog.chunk(ChunkId(id)).expect("a chunk")
    }

    pub(super) fn rid(&self, node: u64) -> Rid {
        self.catalog.data_node(NodeId(node)).expect("a node").rid
    }

    /// Commits a row on all members, which report it at once.
    pub(super) fn commit(&mut self, id: ChunkId) {
        self.apply(&self.commit_command(id));
        self.chunk(id.0).clone().members().for_each(|rid| self.hold(id, rid));
    }

    pub(super) fn commit_command(&self, id: ChunkId) -> Command {
        let chunk = self.chunk(id.0);
        let part = CommitPart {
            chunk: id,
            epoch: chunk.epoch,
            acks: chunk.members().collect(),
            hash: 7,
            rows: 1,
            table_version: self.catalog.tables[&chunk.table].version,
            keyed: false,
        };
        let txn = TxnId { access: AccessId(1), boot: Boot(1), seq: self.csn };
        Command::Commit(CommitRecord::new(txn, None, vec![part]))
    }

    /// Makes the node report the chunk as the catalog has it.
    pub(super) fn hold(&mut self, id: ChunkId, rid: Rid) {
        let chunk = self.catalog.chunk(id).expect("a chunk");
        let compression = self.compressed.get(&(id, rid.node)).copied();
        let (csn, chain) = (chunk.last_csn, chunk.chain);
        let others = chunk.nodes().filter_map(|node| self.seen[&node].chunks.get(&id));
        let bytes = others.map(|at| at.bytes).max().unwrap_or(BYTES);
        let at = SeenChunk { csn, chain, bytes, compression, ..SeenChunk::default() };
        self.seen.get_mut(&rid.node).expect("seen").chunks.insert(id, at);
    }

    pub(super) fn health(&mut self, node: u64, health: Health) {
        let rid = self.rid(node);
        self.apply(&Command::SetHealth { rid, health });
    }

    /// Plans, and checks the index against a new one, and the actions against those of a plan that visits all chunks.
    pub(super) fn plan(&self) -> Vec<Action> {
        let (scene, index) = (self.scene(), &mut self.index.borrow_mut());
        let actions = plan(&scene, index);
        let mut full = ChunkIndex::default();
        full.update(&scene);
        assert_eq!(index.unsettled, full.unsettled);
        assert_eq!(index.unlisted, full.unlisted);
        assert_eq!(index.sizes, full.sizes);
        full.unsettled = self.catalog.chunks().map(|chunk| chunk.id).collect();
        assert_eq!(actions, plan_unsettled(&scene, &full, crate::reconcile::plan::COPIES_PER_NODE));
        actions
    }

    pub(super) fn scene(&self) -> Scene<'_> {
        Scene {
            catalog: &self.catalog,
            seen: &self.seen,
            running: &self.running,
            failed: &self.failed,
            compressing: &self.compressing,
            leaving: &self.leaving,
            hot: &self.hot,
            now_ms: self.now_ms,
            lost: &self.lost,
            pacing: &self.pacing,
        }
    }

    pub(super) fn perform(&mut self, action: Action) {
        match action {
            Action::Shrink { rid, chunks } => drop(self.apply(&Command::Shrink { rid, chunks })),
            Action::Return { rid, held } => drop(self.apply(&Command::Return { rid, held })),
            Action::Remove { chunk, rid, .. } => {
                self.apply(&Command::RemoveReplica { chunk, rid });
                let seen = self.seen.get_mut(&rid.node).expect("seen");
                seen.chunks.remove(&chunk);
                seen.damaged.remove(&chunk);
                self.leaving.remove(&chunk);
            }
            Action::Seal { chunk, epoch } => drop(self.apply(&Command::Seal { chunk, epoch })),
            Action::MoveBuckets { moves, .. } => drop(self.apply(&Command::MoveBuckets(moves))),
            Action::Pin { chunks, pinned } => {
                drop(self.apply(&Command::PinChunks { chunks, pinned }))
            }
            Action::Done { operation } => drop(self.apply(&Command::CancelOrder { operation })),
            Action::Compress { chunk, rid } => {
                let key = (chunk, rid.node);
                match self.catalog.chunk(chunk).and_then(|row| row.asked?.up_to) {
                    None => drop(self.compressed.remove(&key)),
                    Some(csn) => {
                        self.compressed.insert(key, SeenCompression { csn, bytes: (100, 10) });
                    }
                }
                self.hold(chunk, rid);
            }
            Action::NoteCompressed { chunk, seen: SeenCompression { csn, bytes } } => {
                self.apply(&Command::SetChunkCompressed { chunk, bytes, csn });
            }
            Action::Join { chunk, target, source, reason } => {
                *self.copies.entry(chunk).or_default() += 1;
                if reason == Reason::Rebalance {
                    self.leaving.insert(chunk, source.node);
                }
                let row = self.catalog.chunk(chunk).expect("a chunk");
                let held = Held { chunk, csn: row.last_csn, chain: row.chain };
                self.apply(&Command::Return { rid: target, held: vec![held] });
                self.hold(chunk, target);
            }
        }
    }

    /// Plans and performs until there is nothing left to do. Returns the number of copies.
    pub(super) fn rest(&mut self) -> usize {
        let mut copies = 0;
        for _ in 0..500 {
            let actions = self.plan();
            if actions.is_empty() {
                self.catalog.check().expect("sound");
                return copies;
            }
            for action in actions {
                copies += usize::from(matches!(action, Action::Join { .. }));
                self.perform(action);
            }
        }
        panic!("it does not come to rest: {:?}", self.plan());
    }
}
