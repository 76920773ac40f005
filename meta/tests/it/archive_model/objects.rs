//! The object store of the model, and the checks of its content.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{Catalog, Held, Line, Timeline};
use hypertide_proto::ids::ChunkId;

use super::ModelCluster;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    /// Chunk, line and layer.
    Extents(ChunkId, u64, u64),
    Head(ChunkId, u64, u64),
    /// Index and token.
    Checkpoint(u64, u64),
    Round(u64),
}

#[derive(Clone)]
pub(super) enum Object {
    Bytes,
    /// Its parent, and the commits at which it restores the chunk.
    Layer(u64, Vec<Held>),
    Round(RoundLog),
}

#[derive(Clone)]
pub(super) struct RoundLog {
    pub(super) token: u64,
    pub(super) first: u64,
    pub(super) timeline: Timeline,
    /// The catalog after each of its entries.
    pub(super) entries: BTreeMap<u64, Catalog>,
}

#[derive(Default)]
pub(super) struct Objects {
    pub(super) stored: BTreeMap<Name, Object>,
    /// The catalog of each checkpoint that was ever written, by its token.
    pub(super) catalogs: BTreeMap<u64, Catalog>,
    /// The token of each round that a cluster has taken for its own.
    pub(super) owners: BTreeMap<u64, u64>,
    pub(super) has_changed: bool,
}

impl Objects {
    pub(super) fn round(&self, number: u64) -> Option<&RoundLog> {
        if let Object::Round(log) = self.stored.get(&Name::Round(number))? {
            Some(log)
        } else {
            None
        }
    }

    pub(super) fn last_round(&self) -> u64 {
        if let Some(Name::Round(number)) = self.stored.keys().next_back() { *number } else { 0 }
    }

    pub(super) fn check_restorable(&mut self) -> Result<(), &'static str> {
        let has_changed = std::mem::take(&mut self.has_changed);
        let Some(RoundLog { timeline, .. }) = self.round(self.last_round()).filter(|_| has_changed)
        else {
            return Ok(());
        };
        let newest = self.replay(timeline, timeline.replayable_to);
        for index in timeline.ranges.iter().flat_map(|[first, last]| first.index..=last.index) {
            let (past, newest) = self
                .replay(timeline, index)
                .zip(newest)
                .ok_or("the log does not lead to a moment")?;
            for chunk in past.chunks().filter(|own| own.chain != 0) {
                let line = newest.line_at(chunk, index).ok_or("a chunk has no line")?;
                self.commits_of(line)
                    .ok_or("a layer is missing")?
                    .contains(&chunk.end())
                    .then_some(())
                    .ok_or("a line lacks a commit")?;
            }
        }
        Ok(())
    }

    fn replay(&self, timeline: &Timeline, index: u64) -> Option<&Catalog> {
        let start = timeline.checkpoints.iter().rfind(|own| own.at.index <= index)?;
        self.stored.get(&Name::Checkpoint(start.at.index, start.token))?;
        let entry = |at| {
            (start.round..=timeline.round).find_map(|round| self.round(round)?.entries.get(&at))
        };
        (start.at.index + 1..=index).try_fold(&self.catalogs[&start.token], |_, at| entry(at))
    }

    fn commits_of(&self, line: &Line) -> Option<Vec<Held>> {
        let (mut id, mut all) = (line.tip, Vec::new());
        while id != 0 {
            self.stored.get(&Name::Extents(line.end.chunk, line.id, id))?;
            let Object::Layer(parent, commits) =
                self.stored.get(&Name::Head(line.end.chunk, line.id, id))?
            else {
                return None;
            };
            all.extend(commits);
            id = *parent;
        }
        Some(all)
    }

    pub(super) fn check_cold(&self, cluster: &ModelCluster) -> Result<(), &'static str> {
        for (chunk, replicas) in
            cluster.replicas.iter().filter(|(id, _)| cluster.catalog().chunk(**id).is_some())
        {
            for id in replicas.cold_lines.iter().flatten() {
                let line = cluster
                    .catalog()
                    .lines()
                    .find(|line| (line.end.chunk, line.id) == (*chunk, *id));
                line.and_then(|line| self.commits_of(line))
                    .ok_or("a cold replica has lost its line")?;
            }
        }
        Ok(())
    }

    pub(super) fn check_tidy(&self, catalog: &Catalog) -> Result<(), &'static str> {
        let is_needed = |chunk: ChunkId, line| {
            catalog.tiering(chunk).is_some()
                || catalog
                    .chunk(chunk)
                    .and(catalog.current_line(chunk))
                    .is_some_and(|own| own.id == line)
        };
        let is_garbage = |name: &Name| matches!(*name, Name::Extents(chunk, line, _) | Name::Head(chunk, line, _) if !is_needed(chunk, line));
        if self.stored.keys().any(is_garbage) || self.round(1).is_some() {
            Err("garbage stays")
        } else {
            Ok(())
        }
    }
}
