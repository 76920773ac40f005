//! Reader of an archive's log, which gives the catalog of any moment. It needs no cluster, and blocks.

use std::collections::BTreeMap;

use hypertide_archive::{BundleReader, Error, Store, names};

use super::log_objects::{RoundHead, read_checkpoint};
use crate::{
    Image,
    catalog::{Catalog, Changes, Checkpoint, Moment, RowKey, Timeline},
    raft::{LoggedEntry, Proposal, apply_proposal},
};

/// An archive as of its last round.
#[derive(Debug)]
pub struct ArchiveReader {
    /// The objects.
    pub store: Store,
    /// The content of the log.
    pub timeline: Timeline,
}

/// A log entry that has dropped a table or some of its chunks.
#[derive(Clone, Debug)]
pub struct ArchivedDrop {
    /// The entry.
    pub at: Moment,
    /// The table, as `database.schema.name`.
    pub table: String,
    /// Number of the chunks; `None` for the whole table.
    pub chunks: Option<u64>,
}

impl ArchiveReader {
    /// Reads the head of the last round.
    pub fn open(store: Store) -> Result<Self, Error> {
        let mut last = None;
        store.list(names::LOG, None, |found| {
            last = found
                .iter()
                .filter(|name| names::is_head(name))
                .filter_map(|name| names::numbers(name))
                .max()
                .max(last);
            Ok(())
        })?;
        let [round] = last.ok_or_else(|| {
            Error::Refused(format!(
                "{} holds no archive, or its first round has not ended",
                store.location()
            ))
        })?;
        let RoundHead { timeline, .. } = BundleReader::open(&store, &names::round(round))?.0;
        Ok(Self { store, timeline })
    }

    /// Returns the last catalog, which knows the lines.
    pub fn newest(&self) -> Result<Image, Error> {
        self.replay(Moment { index: self.timeline.replayable_to, time_ms: u64::MAX })
    }

    /// Returns the catalog after the last entry that exceeds neither the index nor the time of `limit`.
    pub fn replay(&self, limit: Moment) -> Result<Image, Error> {
        let checkpoint = self
            .timeline
            .checkpoints
            .iter()
            .rfind(|own| own.at.index <= limit.index && own.at.time_ms <= limit.time_ms);
        let missing =
            || Error::Refused("the log of the archive does not lead to this moment".to_owned());
        let (image, has_arrived) = self.replay_from(
            checkpoint.ok_or_else(missing)?,
            limit,
            |catalog, index, proposal| {
                apply_proposal(catalog, index, proposal, &mut Changes::default());
            },
        )?;
        has_arrived.then_some(image).ok_or_else(missing)
    }

    /// Reads all checkpoints and the whole log, and returns the drops in it.
    pub fn find_drops(&self) -> Result<Vec<ArchivedDrop>, Error> {
        let Timeline { checkpoints, replayable_to, .. } = &self.timeline;
        let ends = checkpoints.iter().skip(1).map(|next| next.at.index).chain([*replayable_to]);
        let mut drops = Vec::new();
        for (checkpoint, index) in checkpoints.iter().zip(ends) {
            self.replay_from(
                checkpoint,
                Moment { index, time_ms: u64::MAX },
                |catalog, index, proposal| {
                    let (before, mut changes) = (catalog.clone(), Changes::default());
                    apply_proposal(catalog, index, proposal, &mut changes);
                    drops.extend(drops_between(&before, catalog, &changes, index));
                },
            )?;
        }
        Ok(drops)
    }

    /// Also returns false if the log ends or has a hole before the limit.
    fn replay_from(
        &self,
        checkpoint: &Checkpoint,
        limit: Moment,
        mut apply: impl FnMut(&mut Catalog, u64, &Proposal),
    ) -> Result<(Image, bool), Error> {
        let mut image = read_checkpoint(&self.store, checkpoint)?;
        let mut rounds = BundleReader::open_all::<RoundHead>(
            &self.store,
            (checkpoint.round..=self.timeline.round).map(names::round).collect(),
        );
        while image.applied < limit.index {
            let Some((_, mut reader)) = rounds.next().transpose()? else {
                return Ok((image, false));
            };
            while let Some(entries) = reader.read_record::<Vec<LoggedEntry>>()? {
                for (index, proposal) in
                    entries.into_iter().filter(|(index, _)| checkpoint.at.index < *index)
                {
                    let is_next = index == image.applied + 1;
                    let is_late = proposal
                        .as_ref()
                        .is_some_and(|own| image.catalog.log_time_at(own.time()) > limit.time_ms);
                    if image.applied == limit.index || !is_next || is_late {
                        let has_arrived = is_next || image.applied == limit.index;
                        return Ok((image, has_arrived));
                    }
                    proposal.iter().for_each(|own| apply(&mut image.catalog, index, own));
                    image.applied = index;
                }
            }
        }
        Ok((image, true))
    }
}

fn drops_between(
    before: &Catalog,
    after: &Catalog,
    changes: &Changes,
    index: u64,
) -> Vec<ArchivedDrop> {
    let mut counts = BTreeMap::new();
    for key in changes.keys() {
        let table = match *key {
            RowKey::Table(id) if after.table(id).is_none() => Some(id),
            RowKey::Chunk(id) if after.chunk(id).is_none() => {
                before.chunk(id).filter(|own| own.rows > 0).map(|own| own.table)
            }
            _ => None,
        };
        table
            .into_iter()
            .filter(|id| !before.is_temporary(*id))
            .for_each(|id| *counts.entry(id).or_insert(0) += 1);
    }
    let at = Moment { index, time_ms: after.time_ms() };
    let drop = |(id, count)| {
        Some(ArchivedDrop {
            at,
            table: before.full_name(before.table(id)?),
            chunks: after.table(id).map(|_| count),
        })
    };
    counts.into_iter().filter_map(drop).collect()
}
