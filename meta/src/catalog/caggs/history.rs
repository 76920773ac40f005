//! The history of a continuous aggregate: the buckets whose stored rows no longer follow from its source.

use std::collections::BTreeSet;

use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    schema::Column,
    time::TimeRange,
};
use serde::{Deserialize, Serialize};

use super::Cagg;
use crate::catalog::{Catalog, Chunk, Reject, TableChange, apply::Step};

/// Number of lost ranges beyond which the oldest are joined.
const LOST_RANGES_MAX: usize = 256;
/// Number of ranges with ignored changes beyond which they become one.
const IGNORED_RANGES_MAX: usize = 64;

/// The facts about the history of a continuous aggregate that backups keep. The ranges of each list ascend and lie apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(default)]
pub struct CaggHistory {
    /// See [`Cagg::lost`]; `None` stands for [`Cagg::dropped`].
    pub lost: Option<Vec<TimeRange>>,
    /// Buckets that show only the final rows which a user has given.
    pub closed: Vec<TimeRange>,
    /// Buckets in which some groups keep their values, while the others follow the source.
    pub pinned: Vec<TimeRange>,
    /// Buckets that have kept their values although a fold found changes of their rows.
    pub ignored: Vec<TimeRange>,
    /// A former floor of the lower continuous aggregate. The store still holds the history of the times below it.
    pub source_floor: Option<i64>,
    /// True if the store may hold rows that the view has kept while it was `materialized_only`.
    pub was_materialized_only: bool,
    /// True if some columns of the store lack the chunks that were dropped before they were added.
    pub has_late_columns: bool,
    /// True if the store was restored with the partials of deleted rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_orphans: bool,
}

/// The buckets in which chunks have rows, found before their drop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DropSurvey {
    /// The chunks of the source.
    pub chunks: BTreeSet<ChunkId>,
    /// The snapshot that was read. The survey says nothing about a chunk with a later commit.
    pub snapshot: Csn,
    /// The buckets.
    pub buckets: Vec<TimeRange>,
}

/// A change of what the catalog knows about the rows of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum CaggAmendment {
    /// Sets [`Cagg::survey`].
    Survey(DropSurvey),
    /// Adds to [`CaggHistory::ignored`].
    Ignore(Vec<TimeRange>),
    /// Adds to [`Cagg::calls`].
    AddCalls(BTreeSet<u64>),
    /// Replaces the history and the floor.
    Revise(Box<HistoryRevision>),
}

/// A new history, which an access node has derived from the present one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryRevision {
    /// The row that it has read. If that has changed, the revision is refused.
    pub expected: Cagg,
    /// See [`Cagg::history`].
    pub history: CaggHistory,
    /// See [`Cagg::floor`].
    pub floor: Option<i64>,
    /// Buckets in which the view shows other rows.
    pub changed: Vec<TimeRange>,
    /// Those among them that have to be folded again.
    pub uncovered: Vec<TimeRange>,
    /// New columns of the store.
    pub store_columns: Vec<Column>,
}

impl CaggHistory {
    /// Returns true if nothing is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns true if the ranges of each list ascend.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.lost.iter().chain([&self.closed, &self.pinned, &self.ignored]).all(|ranges| {
            let bounds = ranges.iter().flat_map(|range| [range.start(), range.end()]);
            bounds.is_sorted_by(|one, next| one < next)
        })
    }
}

impl HistoryRevision {
    /// Returns the revision that changes nothing.
    #[must_use]
    pub fn of(cagg: &Cagg) -> Self {
        Self {
            expected: cagg.clone(),
            history: cagg.history.clone(),
            floor: cagg.floor,
            changed: Vec::new(),
            uncovered: Vec::new(),
            store_columns: Vec::new(),
        }
    }
}

impl Cagg {
    /// Returns the times of the dropped rows that count in the view. Without partials, their buckets are frozen.
    #[must_use]
    pub fn lost(&self) -> &[TimeRange] {
        self.history.lost.as_ref().unwrap_or(&self.dropped)
    }

    /// Returns true if the view may show rows that the source no longer has.
    #[must_use]
    pub fn has_only_copy(&self) -> bool {
        let history = &self.history;
        let lost =
            if history.was_materialized_only { self.dropped.as_slice() } else { self.lost() };
        lost.iter()
            .chain(&history.closed)
            .chain(&history.pinned)
            .any(|range| Some(range.end()) > self.floor)
    }

    /// Records dropped chunks of the source. `live` are the slices of its other chunks.
    pub(super) fn add_dropped(&mut self, chunks: &[Chunk], live: &[TimeRange]) {
        let survey = self.survey.take();
        let mut lost = self.lost().to_vec();
        for chunk in chunks {
            let slice = chunk.time();
            match &survey {
                Some(found)
                    if found.chunks.contains(&chunk.id) && chunk.last_csn <= found.snapshot =>
                {
                    lost.extend(
                        found.buckets.iter().filter_map(|range| range.intersection(&slice)),
                    );
                }
                Some(_) | None => lost.push(slice),
            }
            self.last_dropped = self.last_dropped.max(chunk.id);
            self.dropped.push(slice);
        }
        self.dropped = TimeRange::union(std::mem::take(&mut self.dropped));
        let mut lost = TimeRange::union(lost);
        let mut surplus = lost.len().saturating_sub(LOST_RANGES_MAX.max(self.dropped.len()));
        lost.dedup_by(|next, range| {
            let both = range.hull(next);
            let joins = surplus > 0
                && self.dropped.iter().any(|slice| slice.intersection(&both) == Some(both))
                && !live.iter().any(|slice| slice.overlaps(&both));
            if joins {
                *range = both;
                surplus -= 1;
            }
            joins
        });
        self.history.lost = (lost != self.dropped).then_some(lost);
    }
}

impl Catalog {
    pub(super) fn amend_cagg(
        &mut self,
        view: TableId,
        amendment: &CaggAmendment,
        step: &mut Step,
    ) -> Result<(), Reject> {
        self.existing_cagg(view)?;
        match amendment {
            CaggAmendment::Survey(survey) => {
                self.update_cagg(view, step, |cagg| cagg.survey = Some(survey.clone()));
            }
            CaggAmendment::Ignore(buckets) => self.update_cagg(view, step, |cagg| {
                let mut all =
                    TimeRange::union(cagg.history.ignored.iter().chain(buckets).copied().collect());
                if all.len() > IGNORED_RANGES_MAX {
                    all = all.into_iter().reduce(|one, next| one.hull(&next)).into_iter().collect();
                }
                cagg.history.ignored = all;
            }),
            CaggAmendment::AddCalls(calls) => {
                self.update_cagg(view, step, |cagg| cagg.calls.extend(calls))
            }
            CaggAmendment::Revise(revision) => self.revise_history(view, revision, step)?,
        }
        Ok(())
    }

    fn revise_history(
        &mut self,
        view: TableId,
        revision: &HistoryRevision,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let found = self.existing_cagg(view)?;
        if *found.cagg != revision.expected {
            return Err(Reject::ChangedConcurrently(found.view.header.name.clone()));
        }
        let Cagg { store, floor, .. } = revision.expected;
        let mut coverage = found.coverage.clone();
        if !revision.store_columns.is_empty() {
            self.add_store_columns(store, &revision.store_columns, step)?;
        }
        revision.uncovered.iter().for_each(|range| coverage.uncover(*range));
        for range in &revision.changed {
            coverage.rewritten.record(*range, step.csn);
            // The views above read these buckets again, even if no stored row changes.
            let chunks: Vec<_> =
                self.chunks_overlapping(store, range).map(|chunk| chunk.id).collect();
            chunks.into_iter().for_each(|chunk| self.erase_times(chunk, *range, step));
        }
        self.put_coverage(view, coverage, step);
        if revision.floor < floor {
            let readers = self.caggs_of(store).filter(|reader| !reader.cagg.dropped.is_empty());
            for reader in readers.map(|reader| reader.view.id).collect::<Vec<_>>() {
                self.update_cagg(reader, step, |cagg| {
                    cagg.history.source_floor = cagg.history.source_floor.max(floor)
                });
            }
        }
        self.update_cagg(view, step, |cagg| {
            cagg.history = revision.history.clone();
            cagg.floor = revision.floor;
        });
        Ok(())
    }

    pub(super) fn add_store_columns(
        &mut self,
        store: TableId,
        columns: &[Column],
        step: &mut Step,
    ) -> Result<(), Reject> {
        let add = |column| TableChange::AddColumn { column, if_not_exists: false };
        let changes: Vec<_> = columns.iter().cloned().map(add).collect();
        self.alter_table(store, &changes, step).map(drop)
    }
}
