//! The leader's control loop: judges data nodes, plans, and performs the planned actions.
//!
//! A round never waits for a copy. Each copy is a task of its own and reports its progress. If this node loses the
//! leadership, running tasks may finish, because the catalog accepts or refuses each of their steps by its current
//! state.
//!
//! Every round visits all data nodes, to judge them. No round visits all chunks, tables or jobs while the data nodes stay
//! as they are: see [`ChunkIndex`], [`WriteRates`] and [`JobQueue`]. A plan runs on a thread of its own, and a long one is
//! followed by a pause. Nodes are also judged between the actions of a plan, and a change ends that plan.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn, NodeId, Rid},
    wire::storage::{CatchUpReply, CatchUpRequest, ChunkSpec, ChunksRequest, LostCommits},
};
use tonic::Request;

use super::{
    chunk_index::ChunkIndex,
    detect::{SUSPECT_AFTER, Sign, judge, judge_disk},
    job_queue::JobQueue,
    plan::{Action, Reason, Scene, SeenCompression, plan},
    progress::Phase,
    rewrite,
    standing::Standing,
    write_rates::WriteRates,
};
use crate::{
    Error,
    catalog::{
        Chunk, ChunkOrigin, Command, DataNode, DiskState, Health, Held, Joiner, Loss, Outcome,
    },
    fleet::pause_after_walk,
    memory::now_ms,
    node::{CatalogWriter, Image, MetaNode},
};

/// Interval between two rounds. Each round checks the heartbeats.
const ROUND: Duration = Duration::from_millis(250);
/// Minimum number of rounds between two plans, unless the health of a node has changed.
const ROUNDS_PER_PLAN: u32 = 2;
/// Number of rounds between two measurements of the write rate of chunks.
const ROUNDS_PER_RATE: u32 = 8;
/// Time limit for the answer to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for a proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for one bulk copy. The next attempt continues where it ended.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);
/// Time limit for a joining replica to fetch what it missed. Commits may have to wait for it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bulk copies before a join. Each fetches what was committed during the previous one.
const BULKS: usize = 3;
/// After a bulk copy smaller than this, little is left for the join.
const BULK_SMALL_BYTES: u64 = 4 << 20;
/// Lag of log time at which the leader advances it, so that an idle hour does not look like a jump.
const TIME_LAG_MS: u64 = 60_000;

/// State of this leader that is not in the catalog.
#[derive(Debug, Default)]
struct Watch {
    /// Start of the leadership of this node.
    leads: Option<Instant>,
    standing: Standing,
    probes: BTreeMap<NodeId, bool>,
    rates: WriteRates,
    job_queue: JobQueue,
    index: ChunkIndex,
    /// End of the pause after the last plan.
    paused_until: Option<Instant>,
    round: u32,
}

/// Runs until the node is dropped.
pub(crate) async fn run(node: Weak<MetaNode>) {
    let mut watch = Watch::default();
    loop {
        tokio::time::sleep(ROUND).await;
        let Some(node) = node.upgrade() else { return };
        node.fleet().release_silent(&node.image().catalog, Instant::now());
        if node.member().is_ok_and(|member| member.leader.here()) {
            round(&node, &mut watch).await;
        } else {
            watch = Watch::default();
            node.jobs().forget_moves();
        }
    }
}

async fn round(node: &Arc<MetaNode>, watch: &mut Watch) {
    let leads = *watch.leads.get_or_insert_with(Instant::now);
    watch.round = watch.round.wrapping_add(1);
    let changed = judge_all(node, watch, leads).await;
    let image = node.image();
    if watch.round.is_multiple_of(ROUNDS_PER_RATE) {
        watch.rates.measure(&image.catalog, Instant::now());
        keep_time(node, &image).await;
        run_jobs(node, &image, &mut watch.job_queue).await;
    }
    let is_due = watch.paused_until.is_none_or(|until| until <= Instant::now());
    if changed || (is_due && watch.round.is_multiple_of(ROUNDS_PER_PLAN)) {
        while !perform_plan(node, watch, leads).await {}
    }
}

/// Plans, and performs the actions. Returns false if the plan was dropped because the state of a node changed.
async fn perform_plan(node: &Arc<MetaNode>, watch: &mut Watch, leads: Instant) -> bool {
    let mut judged = Instant::now();
    let (image, actions) = next_actions(node, watch, leads).await;
    for action in actions {
        perform(node, &image, action).await;
        if judged.elapsed() >= ROUND {
            if !node.member().is_ok_and(|member| member.leader.here()) {
                break;
            }
            if judge_all(node, watch, leads).await {
                return false;
            }
            judged = Instant::now();
        }
    }
    true
}

/// Judges all data nodes and their disks. Returns true if the state of one changed.
async fn judge_all(node: &Arc<MetaNode>, watch: &mut Watch, leads: Instant) -> bool {
    let image = node.image();
    watch.standing.observe(&image.catalog, leads.elapsed());
    judge_nodes(node, &image, watch, leads).await | judge_disks(node, &image).await
}

/// Judges all data nodes. Returns true if the health of one changed.
async fn judge_nodes(
    node: &Arc<MetaNode>,
    image: &Image,
    watch: &mut Watch,
    leads: Instant,
) -> bool {
    let nodes: Vec<DataNode> = image.catalog.data_nodes().cloned().collect();
    let listens = node.fleet().note_running(Instant::now()).max(leads);
    let silence = |data: &DataNode| {
        if data.health != Health::Up {
            return node.fleet().silence(data.rid, None);
        }
        let (silent, steady) = node.fleet().silence(data.rid, Some(listens));
        // A node that has just registered has not had time to send a heartbeat.
        (silent.min(watch.standing.seen_for(data.rid, leads.elapsed())), steady)
    };
    let silences: Vec<(Duration, Duration)> = nodes.iter().map(silence).collect();
    let probes = nodes.iter().zip(&silences).map(async |(data, (silent, _))| {
        let asks = *silent >= SUSPECT_AFTER && data.health == Health::Suspect;
        if asks { Some((data.id(), probe(node, data).await)) } else { None }
    });
    let probes = futures::future::join_all(probes).await;
    watch.probes = probes.into_iter().flatten().collect();
    let mut changed = false;
    for (data, (silent, steady)) in nodes.iter().zip(silences) {
        let answered = watch.probes.get(&data.id()).copied();
        let health = judge(Sign { health: data.health, silent, steady, answered });
        if health == data.health {
            continue;
        }
        let command = Command::SetHealth { rid: data.rid, health };
        if propose(node, command).await.is_some() {
            changed = true;
            let (name, rid) = (&data.name, data.rid);
            match health {
                Health::Up => tracing::info!("data node {name} ({rid}) is up"),
                Health::Suspect => tracing::info!(
                    "data node {name} ({rid}) has been silent for {} ms: reads avoid it",
                    silent.as_millis()
                ),
                Health::Down => tracing::info!(
                    "data node {name} ({rid}) has been silent for {} ms and does not answer: it is down",
                    silent.as_millis()
                ),
            }
        }
    }
    changed
}

/// Judges the disks of all data nodes that report. Returns true if the state of one changed.
async fn judge_disks(node: &MetaNode, image: &Image) -> bool {
    let mut changed = false;
    for data in image.catalog.data_nodes() {
        let Some(report) = node.fleet().disk_report(data.rid) else { continue };
        let state = judge_disk(data.disk_state, report);
        let command = Command::SetDiskState { rid: data.rid, state };
        if state != data.disk_state && propose(node, command).await.is_some() {
            changed = true;
            let (name, rid, free) = (&data.name, data.rid, report.free_bytes);
            match state {
                DiskState::Ready => tracing::info!("data node {name} ({rid}) takes rows again"),
                DiskState::Full => tracing::warn!(
                    "the disk of data node {name} ({rid}) is full: {free} bytes are free; it gets no new rows"
                ),
                DiskState::Slow => tracing::warn!(
                    "the disk of data node {name} ({rid}) is too slow; commits do not wait for it where \
                     other replicas suffice"
                ),
            }
        }
    }
    changed
}

/// Returns true if a data node answers.
async fn probe(node: &MetaNode, data: &DataNode) -> bool {
    let Some(cluster) = node.cluster() else { return false };
    let Ok(mut client) = node.config().channels.storage(&data.rpc) else { return false };
    // Chunk ids start at 1, so the answer is empty.
    let request = ChunksRequest { cluster: Bytes::copy_from_slice(&cluster.0), chunks: vec![0] };
    let asked = tokio::time::timeout(PROBE_TIMEOUT, client.chunks(request)).await;
    matches!(asked, Ok(Ok(_)))
}

/// Returns log time now, as far as it would have advanced without commands.
fn log_time_ms(node: &MetaNode) -> u64 {
    let clock_ms = now_ms();
    node.member().map_or(clock_ms, |member| member.leader.log_time_ms(clock_ms))
}

/// Advances log time while no other command does.
async fn keep_time(node: &MetaNode, image: &Image) {
    if log_time_ms(node).saturating_sub(image.catalog.time_ms()) > TIME_LAG_MS {
        let command = Command::AdvanceTime { access: node.id(), at_ms: now_ms() };
        drop(propose(node, command).await);
    }
}

/// Runs the jobs that are due.
async fn run_jobs(node: &MetaNode, image: &Image, queue: &mut JobQueue) {
    for job in queue.find_due(&image.catalog, log_time_ms(node)) {
        let ran = propose(node, Command::RunJob { job, at_once: false }).await;
        if let Some(Outcome::Job(job, true)) = ran {
            match &job.error {
                Some(error) => tracing::warn!("job {job} failed: {error}"),
                None => tracing::info!("job {job} succeeded"),
            }
        }
    }
}

/// Returns the next actions, and the image that they were planned for.
async fn next_actions(
    node: &Arc<MetaNode>,
    watch: &mut Watch,
    leads: Instant,
) -> (Arc<Image>, Vec<Action>) {
    let began = Instant::now();
    let (image, jobs) = {
        let mut jobs = node.jobs();
        let image = node.image();
        let states = jobs.states(&image.catalog, began);
        (image, states)
    };
    watch.standing.observe(&image.catalog, leads.elapsed());
    let dead_after = Duration::from_millis(node.tuning().dead_after_ms);
    let lost = watch.standing.lost_for(dead_after, leads.elapsed()).into_iter().collect();
    let (hot, now_ms) = (watch.rates.hot(), log_time_ms(node));
    let (planner, planned) = (Arc::clone(node), Arc::clone(&image));
    let mut index = std::mem::take(&mut watch.index);
    let planning = tokio::task::spawn_blocking(move || {
        let scene = Scene {
            catalog: &planned.catalog,
            seen: &planner.fleet().seen(),
            running: &jobs.running,
            failed: &jobs.failed,
            compressing: &jobs.compressing,
            leaving: &jobs.leaving,
            hot: &hot,
            now_ms,
            lost: &lost,
        };
        let actions = plan(&scene, &mut index);
        planner.fleet().note_unlisted(&planned.catalog, &index.unlisted);
        tracing::trace!("planned {} actions in {} visits to chunks", actions.len(), index.visits());
        (actions, index)
    });
    let actions;
    (actions, watch.index) = planning.await.unwrap_or_else(|error| {
        tracing::error!("could not plan the replicas of the chunks: {error}");
        Default::default()
    });
    watch.paused_until = Some(Instant::now() + pause_after_walk(began.elapsed()));
    (image, actions)
}

/// Proposes a command. Returns `None` if it was refused or could not be proposed.
async fn propose(node: &MetaNode, command: Command) -> Option<Outcome> {
    let line = command.to_string();
    match node.propose(command, Instant::now() + PROPOSE_TIMEOUT).await {
        Ok((_, Ok(outcome))) => Some(outcome),
        Ok((_, Err(reject))) => {
            tracing::debug!("{line}: {reject}");
            None
        }
        Err(error) => {
            tracing::debug!("{line}: {error}");
            None
        }
    }
}

async fn perform(node: &Arc<MetaNode>, image: &Image, action: Action) {
    match action {
        Action::Shrink { rid, chunks } => {
            let outcome = propose(node, Command::Shrink { rid, chunks }).await;
            log_changed(outcome, |count| {
                format!("removed {rid} from the write sets of {count} chunks")
            });
        }
        Action::Return { rid, held } => {
            let outcome = propose(node, Command::Return { rid, held }).await;
            log_changed(outcome, |count| {
                format!("{rid} is in sync again with {count} chunks, of which it missed no commit")
            });
        }
        Action::Remove { chunk, rid, damaged } => {
            let outcome = propose(node, Command::RemoveReplica { chunk, rid }).await;
            if outcome.is_some() {
                node.jobs().left(chunk);
            }
            log_changed(outcome, |_| match damaged {
                true => format!(
                    "removed the corrupt replica of chunk {chunk} on {rid}; it will be copied again"
                ),
                false => format!("removed the surplus replica of chunk {chunk} on {rid}"),
            });
        }
        Action::Seal { chunk, epoch } => {
            let outcome = propose(node, Command::Seal { chunk, epoch }).await;
            log_changed(outcome, |_| {
                format!("sealed chunk {chunk}, which lacks a replica; new rows go to a new chunk")
            });
        }
        Action::Compress { chunk, rid } => {
            node.jobs().begin_rewrite((chunk, rid.node));
            node.spawn(rewrite::run(Arc::clone(node), chunk, rid));
        }
        Action::NoteCompressed { chunk, seen: SeenCompression { csn, bytes } } => {
            let command = Command::SetChunkCompressed { chunk, bytes, csn };
            log_changed(propose(node, command).await, |_| {
                format!("all replicas of chunk {chunk} are compressed")
            });
        }
        Action::Done { operation } => {
            if propose(node, Command::CancelOrder { operation: operation.clone() }).await.is_some()
            {
                tracing::info!("operation {operation} is complete");
            }
        }
        Action::Join { chunk, target, source, reason } => {
            let Some(row) = image.catalog.chunk(chunk).cloned() else { return };
            node.jobs().begin(chunk, target, source, reason);
            let copying = copy(Arc::clone(node), row, (target, source), reason);
            node.spawn(copying);
        }
    }
}

fn log_changed(outcome: Option<Outcome>, text: impl FnOnce(usize) -> String) {
    if let Some(Outcome::Changed(chunks)) = outcome
        && !chunks.is_empty()
    {
        tracing::info!("{}", text(chunks.len()));
    }
}

/// Copies a replica to a node, and makes it a member of the in-sync set.
async fn copy(node: Arc<MetaNode>, chunk: Chunk, (target, source): (Rid, Rid), reason: Reason) {
    let key = (chunk.id, target.node);
    match (Copy { node: &node, target, source }).run(chunk).await {
        Ok(()) => {
            let (bytes, took) = node.jobs().end(key).unwrap_or_default();
            let (id, ms) = (key.0, took.as_millis());
            tracing::info!(
                "copied chunk {id} from {source} to {target} ({reason:?}): {bytes} bytes in {ms} ms"
            );
        }
        Err(error) => {
            // Log the first failure only. While a node is down, every attempt fails.
            let failures = node.jobs().fail(key, error.to_string());
            if failures == 1 {
                tracing::info!("could not copy chunk {} from {source} to {target}: {error}", key.0);
            }
        }
    }
}

struct Copy<'a> {
    node: &'a MetaNode,
    target: Rid,
    source: Rid,
}

impl Copy<'_> {
    async fn run(&self, chunk: Chunk) -> Result<(), RpcError> {
        if chunk.joining.iter().any(|joiner| joiner.rid == self.target) {
            // An earlier leader started this join. Drop it first, so that commits do not wait for a whole copy.
            self.change(Command::DropJoin { chunk: chunk.id, rid: self.target }).await?;
        }
        for _ in 0..BULKS {
            let reply = self.catch_up(&chunk, None, COPY_TIMEOUT).await?;
            self.note(&chunk, Phase::Copying, &reply);
            if self.returns(&chunk, &reply).await? {
                return Ok(());
            }
            if reply.bytes < BULK_SMALL_BYTES {
                break;
            }
        }
        let joiner = self.start(&chunk).await?;
        self.note(&chunk, Phase::Joining, &CatchUpReply::default());
        let finished = self.finish(&chunk, joiner).await;
        if finished.is_err() {
            let drop = Command::DropJoin { chunk: chunk.id, rid: self.target };
            self.change(drop).await?;
        }
        finished
    }

    /// Tries to return the replica to the in-sync set. This works if no commit has followed its last one.
    async fn returns(&self, chunk: &Chunk, reply: &CatchUpReply) -> Result<bool, RpcError> {
        let held = held(chunk.id, reply.reached_csn, &reply.reached_chain)?;
        let image = self.node.image();
        if image.catalog.chunk(chunk.id).is_none_or(|now| now.last_csn != held.csn) {
            return Ok(false);
        }
        let command = Command::Return { rid: self.target, held: vec![held] };
        let outcome = self.change(command).await?;
        Ok(outcome == Outcome::Changed(vec![chunk.id]))
    }

    async fn start(&self, chunk: &Chunk) -> Result<Joiner, RpcError> {
        let outcome = self.change(Command::StartJoin { chunk: chunk.id, rid: self.target }).await?;
        let Outcome::Chunks(chunks) = outcome else {
            return Err(RpcError::new(Code::Internal, "unexpected outcome of starting a join"));
        };
        let mut joiners = chunks.iter().flat_map(|chunk| &chunk.joining);
        let joiner = joiners.find(|joiner| joiner.rid == self.target).copied();
        joiner.ok_or_else(|| {
            let message =
                format_args!("{} is already in sync with chunk {}", self.target, chunk.id);
            RpcError::new(Code::Stale, message)
        })
    }

    async fn finish(&self, chunk: &Chunk, joiner: Joiner) -> Result<(), RpcError> {
        let place = Some((joiner.csn, joiner.chain));
        let reply = self.catch_up(chunk, place, JOIN_TIMEOUT).await?;
        self.note(chunk, Phase::Joining, &reply);
        let held = held(chunk.id, reply.applied_csn, &reply.chain)?;
        self.change(Command::FinishJoin { rid: self.target, held }).await?;
        Ok(())
    }

    fn note(&self, chunk: &Chunk, phase: Phase, reply: &CatchUpReply) {
        let key = (chunk.id, self.target.node);
        self.node.jobs().advance(key, phase, reply.bytes, reply.whole);
    }

    /// Makes the target fetch what it lacks, up to `place` or everything that the source has.
    async fn catch_up(
        &self,
        chunk: &Chunk,
        place: Option<(Csn, u128)>,
        within: Duration,
    ) -> Result<CatchUpReply, RpcError> {
        let image = self.node.image();
        let address = |rid: Rid| {
            let known = image.catalog.data_node(rid.node).filter(|node| node.rid == rid);
            known.map(|node| node.rpc.clone()).ok_or_else(|| {
                RpcError::new(Code::Stale, format_args!("{rid} is no longer registered"))
            })
        };
        let now = image.catalog.chunk(chunk.id);
        let gone =
            || RpcError::new(Code::NotFound, format_args!("chunk {} no longer exists", chunk.id));
        let now = now.ok_or_else(gone)?;
        let cluster = self.node.cluster().unwrap_or(hypertide_proto::ids::ClusterId([0; 16]));
        let chain = place.map(|(_, chain)| Bytes::copy_from_slice(&chain.to_be_bytes()));
        let mut request = Request::new(CatchUpRequest {
            cluster: Bytes::copy_from_slice(&cluster.0),
            rid: Some(self.target.into()),
            spec: Some(spec(&image, now)),
            epoch: now.epoch.0,
            source: address(self.source)?,
            source_rid: Some(self.source.into()),
            to_csn: place.map_or(0, |(csn, _)| csn.0),
            chain: chain.unwrap_or_default(),
            deadline_ms: u32::try_from(within.as_millis()).unwrap_or(u32::MAX),
            bytes_per_second: match place {
                // Commits wait for the end of a join, so its copy has no rate limit.
                Some(_) => 0,
                None => image.catalog.rebalancing().bytes_per_second,
            },
            lost: now.lost.iter().map(lost_commits).collect(),
        });
        request.set_timeout(within);
        let mut client = self.node.config().channels.storage(&address(self.target)?)?;
        let asked = tokio::time::timeout(within, client.catch_up(request)).await;
        let late = |_| RpcError::new(Code::DeadlineExceeded, "the copy took too long");
        Ok(asked.map_err(late)??.into_inner())
    }

    /// Proposes a command and waits until this node has applied it.
    async fn change(&self, command: Command) -> Result<Outcome, RpcError> {
        let proposed = self.node.propose(command, Instant::now() + PROPOSE_TIMEOUT).await;
        let (index, answer) = proposed.map_err(|error: Error| RpcError::from(error))?;
        // The next read of the catalog must include this change.
        self.node.applied(index, Instant::now() + PROPOSE_TIMEOUT).await?;
        answer.map_err(|reject| RpcError::new(Code::Stale, reject))
    }
}

fn lost_commits(loss: &Loss) -> LostCommits {
    LostCommits { after_csn: loss.after.0, up_to_csn: loss.up_to.0 }
}

/// Returns the properties of a chunk that a data node needs to store it.
fn spec(image: &Image, chunk: &Chunk) -> ChunkSpec {
    let table = image.catalog.table(chunk.table);
    let made = table.and_then(|table| table.hypertable());
    let columns = made.into_iter().flat_map(|made| &made.dimensions);
    let stored =
        |name: &str| table.map_or(name, |table| table.columns.stored_name(name)).to_owned();
    let mut columns = columns.map(|dimension| stored(&dimension.column));
    let time = columns.next();
    ChunkSpec {
        chunk: chunk.id.0,
        table: chunk.table.0,
        time_column: time.unwrap_or_default(),
        order_columns: columns.collect(),
        origin: ChunkOrigin::of(chunk).to_bytes().into(),
    }
}

fn held(chunk: ChunkId, csn: u64, chain: &[u8]) -> Result<Held, RpcError> {
    let chain = match chain {
        // The chunk has no commits.
        [] => 0,
        bytes => u128::from_be_bytes(
            bytes
                .try_into()
                .map_err(|_| RpcError::new(Code::Invalid, "field chain does not have 16 bytes"))?,
        ),
    };
    Ok(Held { chunk, csn: Csn(csn), chain })
}
