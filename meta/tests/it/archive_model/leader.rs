//! The steps of a leader and of the data nodes that it calls. Anything may happen between two of them.

use hypertide_meta::catalog::{ArchiveReport, Chunk, Held, Layer, Moment};
use hypertide_proto::ids::ChunkId;
use rand::RngExt as _;

use super::{
    Flaw, KEEP_MS, ModelCluster, World,
    objects::{Name, Object, RoundLog},
};

#[derive(Clone)]
pub(super) enum LeaderStep {
    Begin,
    Upload {
        chunk: ChunkId,
        is_base: bool,
    },
    Put(Name, Object),
    Record(Layer),
    Cut(Moment, Vec<Held>),
    WriteLog,
    /// Round and token.
    Confirm(u64, u64),
    Sweep,
    Delete(Vec<Name>),
}

impl LeaderStep {
    pub(super) fn round() -> Vec<Self> {
        vec![Self::Sweep, Self::WriteLog, Self::Begin, Self::WriteLog]
    }
}

impl World {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    pub(super) fn advance(
        &mut self,
        cluster: &mut ModelCluster,
        task: usize,
    ) -> Result<(), &'static str> {
        let step = cluster.tasks[task].pop().expect("ended tasks are removed");
        let confirms =
            if let LeaderStep::Confirm(round, token) = step { Some((round, token)) } else { None };
        match self.perform(cluster, step) {
            Some(_)
                if confirms.is_some_and(|(round, token)| {
                    *self.objects.owners.entry(round).or_insert(token) != token
                }) =>
            {
                return Err("two clusters write");
            }
            Some(next) => cluster.tasks[task].extend(next.into_iter().rev()),
            None => cluster.tasks[task].clear(),
        }
        cluster.tasks.retain(|steps| !steps.is_empty());
        Ok(())
    }

    /// Returns the steps that follow at once; `None` if the task fails.
    fn perform(&mut self, cluster: &mut ModelCluster, step: LeaderStep) -> Option<Vec<LeaderStep>> {
        self.objects.has_changed |=
            matches!(step, LeaderStep::Put(Name::Round(_), _) | LeaderStep::Delete(_));
        match step {
            LeaderStep::Begin => {
                cluster.report(ArchiveReport::Begin);
                let due = cluster
                    .catalog()
                    .due_uploads()
                    .into_iter()
                    .filter(|own| own.dropped_ms.is_none() || !self.has(Flaw::DropWithoutRest));
                let ends = Vec::from_iter(due.map(|own| own.end));
                let uploads =
                    ends.iter().map(|end| LeaderStep::Upload { chunk: end.chunk, is_base: false });
                return Some(
                    uploads.chain([LeaderStep::Cut(cluster.now(), ends.clone())]).collect(),
                );
            }
            LeaderStep::Upload { chunk, is_base } => {
                return Some(self.upload(cluster, chunk, is_base));
            }
            LeaderStep::Put(name, object) => {
                self.objects.stored.entry(name).or_insert(object);
            }
            LeaderStep::Record(layer) => self.record(cluster, layer),
            LeaderStep::Cut(began, ends) => {
                let (token, then) = (self.random.random(), &cluster.log[began.index as usize]);
                let has_checkpoint =
                    then.archive()?.timeline.needs_checkpoint(began.time_ms, KEEP_MS);
                if has_checkpoint {
                    self.objects.stored.insert(Name::Checkpoint(began.index, token), Object::Bytes);
                    self.objects.catalogs.insert(token, then.clone());
                }
                let is_complete = !ends.iter().any(|end| cluster.catalog().lacks_in_archive(*end));
                cluster
                    .report(ArchiveReport::Cut { token, began, is_complete, has_checkpoint })
                    .then_some(())?;
            }
            LeaderStep::WriteLog => return Some(self.write_log(cluster)),
            LeaderStep::Confirm(round, token) => {
                let first = self
                    .objects
                    .round(round)
                    .filter(|found| found.token == token || self.has(Flaw::NoToken))?
                    .first;
                (self.objects.last_round() == round || self.has(Flaw::LaterRoundsIgnored))
                    .then_some(())?;
                cluster.report(ArchiveReport::Logged { token, first, bytes: 1 });
            }
            LeaderStep::Sweep => {
                return Some(vec![LeaderStep::Delete(self.find_garbage(cluster)?)]);
            }
            LeaderStep::Delete(names) => {
                self.objects.stored.retain(|name, _| !names.contains(name))
            }
        }
        Some(Vec::new())
    }

    fn record(&self, cluster: &mut ModelCluster, mut layer: Layer) {
        if let Some(line) = cluster
            .catalog()
            .current_line(layer.end.chunk)
            .filter(|_| layer.parent != 0 && self.has(Flaw::AnyParent))
        {
            (layer.line, layer.parent) = (line.id, line.tip);
        }
        if let Some(chunk) =
            cluster.catalog().chunk(layer.end.chunk).filter(|_| self.has(Flaw::LostCommitsKept))
            && chunk.lost.iter().any(|loss| loss.up_to == layer.end.csn)
        {
            layer.end = chunk.end();
        }
        cluster.report(ArchiveReport::Uploaded(vec![layer]));
    }

    fn upload(
        &mut self,
        cluster: &mut ModelCluster,
        chunk: ChunkId,
        is_base: bool,
    ) -> Vec<LeaderStep> {
        let Some((replicas, &end)) =
            cluster.replicas.get(&chunk).and_then(|own| Some((own, own.commits.last()?)))
        else {
            cluster.report(ArchiveReport::Abandoned(chunk));
            return Vec::new();
        };
        let horizon = replicas.horizons[self.random.random_range(0..2)];
        let continued = cluster.catalog().current_line(chunk).filter(|own| {
            !is_base && horizon <= own.end.csn && replicas.commits.contains(&own.end)
        });
        let (line, parent, from) = continued
            .map_or((cluster.now().index, 0, horizon), |own| (own.id, own.tip, own.end.csn.next()));
        let first = if self.has(Flaw::FirstIgnored) { Default::default() } else { horizon };
        let has_deletes = replicas.last_delete > from;
        let layer = Layer {
            line,
            id: self.random.random_range(1..u64::MAX),
            parent,
            first,
            end,
            bytes: 1,
            asked_ms: None,
            has_deletes,
            has_rows: true,
        };
        let head = Object::Layer(
            parent,
            replicas.commits.iter().filter(|own| from <= own.csn).copied().collect(),
        );
        let mut steps = vec![
            LeaderStep::Put(Name::Extents(chunk, line, layer.id), Object::Bytes),
            LeaderStep::Put(Name::Head(chunk, line, layer.id), head),
            LeaderStep::Record(layer),
        ];
        steps.rotate_left(self.has(Flaw::HeadBeforeExtents).into());
        steps
    }

    fn write_log(&self, cluster: &ModelCluster) -> Vec<LeaderStep> {
        let Some(cut) = cluster.archive().cut else { return Vec::new() };
        let mut timeline = cluster.archive().timeline.clone();
        let first = cluster.purged.clamp(timeline.logged.index, cut.end.index) + 1;
        let entries = (first..=cut.end.index)
            .map(|index| (index, cluster.log[index as usize].clone()))
            .collect();
        let first = if self.has(Flaw::HoleIgnored) { 0 } else { first };
        timeline.append(&cut, first, 1);
        let (round, token) = (timeline.round, cut.token);
        vec![
            LeaderStep::Put(
                Name::Round(round),
                Object::Round(RoundLog { token, first, timeline, entries }),
            ),
            LeaderStep::Confirm(round, token),
        ]
    }

    fn find_garbage(&self, cluster: &ModelCluster) -> Option<Vec<Name>> {
        let checkpoints = &cluster.archive().timeline.checkpoints;
        let floor = match self.flaw {
            Some(Flaw::DeletionByLiveCatalog) => *checkpoints.first()?,
            Some(Flaw::FloorByClock) => *checkpoints
                .iter()
                .rfind(|own| own.at.time_ms + KEEP_MS <= cluster.now().time_ms)?,
            _ => cluster.archive().deletion_floor()?,
        };
        let is_garbage = |name: &Name| match *name {
            Name::Extents(chunk, line, _) | Name::Head(chunk, line, _) => {
                cluster.catalog().is_garbage_line(chunk, line)
            }
            Name::Checkpoint(index, _) => index < floor.at.index,
            Name::Round(number) => number < floor.round,
        };
        Some(self.objects.stored.keys().copied().filter(is_garbage).collect())
    }

    /// Makes one replica cold, or brings it back.
    pub(super) fn tend(&mut self, cluster: &mut ModelCluster, chunk: &Chunk, disk: usize) {
        let Some(tiering) = cluster.catalog().tiering(chunk.id) else { return };
        let line = cluster.catalog().cold_line(chunk).map(|own| own.id);
        if tiering.up_to.is_some() && line.is_none() {
            return;
        }
        let lines = &mut cluster.replicas.entry(chunk.id).or_default().cold_lines;
        lines[disk] = line;
        if *lines == [line; 2] || self.has(Flaw::SettledEarly) {
            cluster.report(ArchiveReport::Settled(chunk.id, chunk.epoch, line));
        }
    }
}
