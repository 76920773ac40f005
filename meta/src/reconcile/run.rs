//! The leader's control loop: judges data nodes, plans, and performs the planned actions.
//!
//! A round never waits for a copy. Each copy is a task of its own and reports its progress. If this node loses the
//! leadership, running tasks may finish, because the catalog accepts or refuses each of their steps by its current
//! state.
//!
//! Every round visits all data nodes, to judge them. No round visits all chunks or tables while the data nodes stay
//! as they are: see [`ChunkIndex`] and [`WriteRates`]. A plan runs on a thread of its own, and a long one is
//! followed by a pause. Nodes are also judged between the actions of a plan, and a change ends that plan.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    ids::{ChunkId, NodeId, Rid},
    version::ClusterVersion,
    wire::storage::ChunksRequest,
};

use super::{
    chunk_index::ChunkIndex,
    departures::clear_departures,
    detect::{SUSPECT_AFTER, Sign, judge, judge_disk},
    holders::advance_seal,
    plan::{Action, CHUNKS_PER_COMMAND, Scene, SeenCompression, plan},
    rebalance::MovePacing,
    replica_copy::copy_replica,
    rewrite,
    standing::Standing,
    write_rates::WriteRates,
};
use crate::{
    catalog::{Command, DataNode, DiskState, Health, Outcome},
    fleet::pause_after_walk,
    memory::now_ms,
    node::{CatalogWriter, Image, MetaNode},
};

/// Interval between two rounds. Each round checks the heartbeats.
const ROUND: Duration = Duration::from_millis(250);
/// Minimum number of rounds between two plans, unless the health of a node has changed or a copy or move has ended.
const ROUNDS_PER_PLAN: u32 = 2;
/// Number of rounds between two measurements of the write rate of chunks.
const ROUNDS_PER_RATE: u32 = 8;
/// Time limit for the answer to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for a proposal.
pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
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
    index: ChunkIndex,
    pacing: MovePacing,
    /// End of the pause after the last plan.
    paused_until: Option<Instant>,
    round: u32,
}

/// Runs until the node is dropped.
pub(crate) async fn run(node: Weak<MetaNode>) {
    let mut watch = Watch::default();
    loop {
        let next_round = Instant::now() + ROUND;
        continue_moves(&node, &mut watch, next_round).await;
        tokio::time::sleep_until(next_round.into()).await;
        let Some(node) = node.upgrade() else { return };
        node.fleet().release_silent(&node.image().catalog, Instant::now());
        if is_leader(&node) {
            round(&node, &mut watch).await;
        } else {
            watch = Watch::default();
            node.jobs().forget_moves();
        }
    }
}

/// Plans whenever a copy or a move has ended, until the next round is due.
async fn continue_moves(node: &Weak<MetaNode>, watch: &mut Watch, next_round: Instant) {
    let advanced = node.upgrade().map(|node| Arc::clone(&node.jobs().advanced));
    let Some((advanced, leads)) = advanced.zip(watch.leads) else { return };
    while let Some(until) =
        watch.paused_until.filter(|until| Instant::now().max(*until) < next_round)
        && tokio::time::timeout_at(next_round.into(), advanced.notified()).await.is_ok()
    {
        tokio::time::sleep_until(until.into()).await;
        let Some(node) = node.upgrade().filter(|node| is_leader(node)) else { return };
        while !perform_plan(&node, watch, leads).await {}
    }
}

pub(super) fn is_leader(node: &MetaNode) -> bool {
    node.member().is_ok_and(|member| member.leader.here())
}

async fn round(node: &Arc<MetaNode>, watch: &mut Watch) {
    let leads = *watch.leads.get_or_insert_with(Instant::now);
    watch.round = watch.round.wrapping_add(1);
    let changed = judge_all(node, watch, leads).await;
    let image = node.image();
    if watch.round.is_multiple_of(ROUNDS_PER_RATE) {
        watch.rates.measure(&image.catalog, Instant::now());
        keep_time(node, &image).await;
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
    let mut actions = VecDeque::from(actions);
    while let Some(action) = actions.pop_front() {
        // An operator, or a node that registers, may have changed a state, too.
        if node.image().catalog.data_nodes != image.catalog.data_nodes {
            return !is_leader(node);
        }
        watch.pacing.start_rest(&image.catalog, &action, leads.elapsed());
        perform(node, &image, action, &mut actions).await;
        if judged.elapsed() >= ROUND {
            if !is_leader(node) {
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
    judge_nodes(node, &image, watch, leads).await
        | judge_disks(node, &image).await
        | record_zones(node, &image).await
}

/// Records the zones that data nodes report. Returns true if one changed.
async fn record_zones(node: &MetaNode, image: &Image) -> bool {
    let mut changed = false;
    for data in image.catalog.data_nodes().filter(|_| image.catalog.has_zones()) {
        if let Some(command) = node.fleet().zone_change(data)
            && propose(node, command).await.is_some()
        {
            changed = true;
            tracing::info!("data node {} has changed its zone", data.name);
        }
    }
    changed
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
        let is_awaited = silent == Duration::MAX && node.fleet().is_starting();
        let answered = watch.probes.get(&data.id()).copied().filter(|_| !is_awaited);
        let health = judge(Sign { health: data.health, silent, steady, answered });
        if health == data.health {
            continue;
        }
        let command = Command::SetHealth { rid: data.rid, health };
        if propose(node, command).await.is_some() {
            changed = true;
            let (name, rid) = (&data.name, data.rid);
            let silence = describe_silence(silent);
            match health {
                Health::Up => tracing::info!("data node {name} ({rid}) is up"),
                Health::Suspect => {
                    tracing::info!("data node {name} ({rid}) {silence}: reads avoid it")
                }
                Health::Down => tracing::info!(
                    "data node {name} ({rid}) {silence} and does not answer: it is down"
                ),
            }
        }
    }
    changed
}

/// Describes the silence of a data node for the log. It is endless if this access node has no report of it.
pub(super) fn describe_silence(silent: Duration) -> String {
    if silent == Duration::MAX {
        return "has not reported to this access node".to_owned();
    }
    format!("has been silent for {} ms", silent.as_millis())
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
pub(super) fn log_time_ms(node: &MetaNode) -> u64 {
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
    let mut pacing = std::mem::take(&mut watch.pacing);
    let planning = tokio::task::spawn_blocking(move || {
        pacing.end_rests(&planned.catalog, &lost, leads.elapsed());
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
            pacing: &pacing,
        };
        let mut actions = plan(&scene, &mut index);
        pacing.delay_moves(&mut actions, !jobs.running.is_empty(), leads.elapsed());
        planner.fleet().note_unlisted(&planned.catalog, &index.unlisted);
        tracing::trace!("planned {} actions in {} visits to chunks", actions.len(), index.visits());
        (actions, index, pacing)
    });
    let actions;
    (actions, watch.index, watch.pacing) = planning.await.unwrap_or_else(|error| {
        tracing::error!("could not plan the replicas of the chunks: {error}");
        Default::default()
    });
    watch.paused_until = Some(Instant::now() + pause_after_walk(began.elapsed()));
    (image, actions)
}

/// Proposes a command. Returns `None` if it was refused or could not be proposed.
pub(super) async fn propose(node: &MetaNode, command: Command) -> Option<Outcome> {
    let line = command.to_string();
    match node.propose(command, Instant::now() + PROPOSE_TIMEOUT).await {
        Ok((index, Ok(outcome))) => {
            // The next plan may follow at once, and must see the change.
            if let Err(error) = node.applied(index, Instant::now() + PROPOSE_TIMEOUT).await {
                tracing::debug!("{line}: {error}");
            }
            Some(outcome)
        }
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

/// Performs an action, and those among the `later` ones that fit into the same command.
async fn perform(
    node: &Arc<MetaNode>,
    image: &Image,
    action: Action,
    later: &mut VecDeque<Action>,
) {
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
            remove_replicas(node, image, chunk, rid, damaged, later).await;
        }
        Action::MoveBuckets { moves, reason } => {
            let command = Command::MoveBuckets(moves);
            if let Some(Outcome::Nodes { changed, .. }) = propose(node, command.clone()).await {
                tracing::info!("{command} ({reason:?}): changed {changed} hypertables");
            }
        }
        Action::Pin { chunks, pinned } => {
            if propose(node, Command::PinChunks { chunks, pinned }).await.is_none() {
                // A chunk that moved without its pin would return at once.
                later.clear();
            }
        }
        Action::Seal { chunk, epoch } => advance_seal(node, image, chunk, epoch).await,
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
            let copying = copy_replica(Arc::clone(node), row, (target, source), reason);
            node.spawn(copying);
        }
    }
}

/// Removes the replica of a chunk from a disk, with those of like removals among the `later` actions.
async fn remove_replicas(
    node: &Arc<MetaNode>,
    image: &Image,
    chunk: ChunkId,
    rid: Rid,
    damaged: bool,
    later: &mut VecDeque<Action>,
) {
    let mut command = Command::RemoveReplica { chunk, rid };
    if image.catalog.cluster_version() >= ClusterVersion::CONCURRENT_CLIENTS {
        let mut chunks = batch_removals(chunk, rid, damaged, later);
        if !damaged {
            chunks = clear_departures(node, &image.catalog, rid, chunks).await;
        }
        if chunks.is_empty() {
            return;
        }
        command = Command::RemoveReplicas { rid, chunks };
    }
    if let Some(Outcome::Changed(chunks)) = propose(node, command).await {
        note_removals(node, rid, &chunks, damaged);
    }
}

/// Returns the chunks of one command: `first`, and those of like removals from the disk, which it takes out of `later`.
fn batch_removals(
    first: ChunkId,
    rid: Rid,
    damaged: bool,
    later: &mut VecDeque<Action>,
) -> Vec<ChunkId> {
    let mut chunks = vec![first];
    later.retain(|action| {
        let &Action::Remove { chunk, .. } = action else { return true };
        let fits =
            *action == Action::Remove { chunk, rid, damaged } && chunks.len() < CHUNKS_PER_COMMAND;
        chunks.extend(fits.then_some(chunk));
        !fits
    });
    chunks
}

fn note_removals(node: &MetaNode, rid: Rid, chunks: &[ChunkId], damaged: bool) {
    chunks.iter().for_each(|chunk| node.jobs().left(*chunk));
    match chunks {
        _ if damaged => {
            for chunk in chunks {
                tracing::info!(
                    "removed the corrupt replica of chunk {chunk} on {rid}; it will be copied again"
                );
            }
        }
        [] => {}
        [chunk] => tracing::info!("removed the surplus replica of chunk {chunk} on {rid}"),
        _ => tracing::info!("removed the surplus replicas of {} chunks on {rid}", chunks.len()),
    }
}

pub(super) fn log_changed(outcome: Option<Outcome>, text: impl FnOnce(usize) -> String) {
    if let Some(Outcome::Changed(chunks)) = outcome
        && !chunks.is_empty()
    {
        tracing::info!("{}", text(chunks.len()));
    }
}
