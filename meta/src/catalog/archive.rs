//! The archive in the catalog: its settings, the progress of its rounds, the lines of the chunks, and the cold chunks.
//!
//! ```text
//! Begin --> Uploaded ... --> Cut --> (the log up to the cut is written) --> Logged --> (garbage is deleted)
//! ```
//!
//! - A moment is restorable only if the archived log leads to it, and every chunk has a line with its last commit of then.
//! - Rows of lines are removed only by a cut. So once that is logged, the archived catalog has given them up, too.
//! - A line below the floor that has no row never gets one.
//!
//! `docs/internals/archive.md` has the design.

mod lines;
mod restored;
mod tiering;
mod timeline;

use std::fmt;

use hypertide_proto::ids::{ChunkId, Csn, Epoch, Rid};
use serde::{Deserialize, Serialize};

pub use self::{
    lines::{DroppedChunk, DueUpload, Layer, Line},
    restored::RestoreTerms,
    tiering::Tiering,
    timeline::{Checkpoint, Cut, Moment, Timeline},
};
use super::{Catalog, Held, Outcome, Reject, RowKey, apply::Step};

/// Time for which nodes keep the history that an archive lacks, in milliseconds.
pub const ARCHIVE_PATIENCE_MS: u64 = 6 * 3600 * 1000;

/// The choices of the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveSettings {
    /// An absolute path, or `s3://bucket/prefix`.
    pub location: String,
    /// Time for which a moment stays restorable.
    pub keep_ms: u64,
    /// Time between the beginnings of two rounds.
    pub every_ms: u64,
}

/// The use that a cluster makes of an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ArchivePhase {
    /// The nodes have not shown yet that they can use the location.
    #[default]
    Starting,
    /// The cluster writes it.
    Running,
    /// It belongs to another cluster, and this one fetches its chunks from it.
    Restoring,
}

/// The archive of a cluster, which has at most one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Archive {
    /// The CSN of its start.
    pub id: u64,
    /// The settings.
    pub settings: ArchiveSettings,
    /// The phase.
    pub phase: ArchivePhase,
    /// The content of the archived log.
    pub timeline: Timeline,
    /// The cut whose log is not known to be written.
    pub cut: Option<Cut>,
    /// Its start, or the last moment of which the lines have all commits.
    pub copied: Moment,
    /// Log index at which the last gap in the lines ends.
    whole_from: u64,
    /// Log index of the last request that should not wait for the next round.
    pub hurried: u64,
    /// The reason why the last round failed.
    pub error: Option<String>,
    /// Number of failed rounds since the last success or request.
    pub failures: u32,
    /// The reason why the last attempt to tier, fetch or repair a chunk failed.
    pub chunk_error: Option<String>,
}

/// A change of the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ArchiveChange {
    /// Starts an archive, or changes the times of the one at this location.
    Start(ArchiveSettings),
    /// Forgets the archive.
    Stop,
    /// Asks for a round.
    Hurry,
    /// Asks to make chunks cold, or with false to bring them back.
    Tier(Vec<ChunkId>, bool),
    /// A report of the leader about the archive with this id.
    Report(u64, ArchiveReport),
}

/// A step of the leader. Each may arrive twice, late, or from a deposed leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ArchiveReport {
    /// A round begins at a location that works.
    Begin,
    /// Data nodes have written these layers.
    Uploaded(Vec<Layer>),
    /// No disk has the last commits of a dropped chunk.
    Abandoned(ChunkId),
    /// The log of the round ends with this entry.
    Cut {
        /// Random number by which the cluster recognizes the log of this round.
        token: u64,
        /// The beginning of the round.
        began: Moment,
        /// True if the lines have all commits up to the beginning.
        is_complete: bool,
        /// True if the catalog of the beginning was written.
        has_checkpoint: bool,
    },
    /// The log of the cut with this token is written.
    Logged {
        /// The token.
        token: u64,
        /// Index of its first entry.
        first: u64,
        /// Size of its entries.
        bytes: u64,
    },
    /// A round has failed for this reason, or has succeeded.
    Ended(Option<String>),
    /// The same for the work on single chunks.
    ChunksEnded(Option<String>),
    /// All replicas of a chunk at this epoch read from this line; with `None`, from none.
    Settled(ChunkId, Epoch, Option<u64>),
    /// A disk has fetched a replica.
    Fetched(Rid, Held),
}

impl Archive {
    /// Returns the error of the last round, or else that of the last work on a chunk.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        self.error.as_deref().or(self.chunk_error.as_deref())
    }

    /// Returns the state as users see it.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match self.phase {
            ArchivePhase::Restoring => "restoring",
            ArchivePhase::Starting | ArchivePhase::Running if self.last_error().is_some() => {
                "failing"
            }
            ArchivePhase::Starting => "starting",
            ArchivePhase::Running => "running",
        }
    }

    /// Returns the age of the newest restorable moment, or without one that of the archive.
    #[must_use]
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.timeline.newest().unwrap_or(self.copied).time_ms)
    }

    /// Returns the floor, if the archived catalog has given up all that this one has.
    #[must_use]
    pub fn deletion_floor(&self) -> Option<Checkpoint> {
        let is_logged = self.cut.is_none() && self.timeline.replayable_from.is_some();
        self.timeline.checkpoints.first().copied().filter(|_| is_logged)
    }
}

impl Catalog {
    /// Returns the end of the last backup of the whole cluster, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn last_backup_ms(&self) -> Option<u64> {
        self.counters.last_backup_ms
    }

    pub(super) fn record_backup(&mut self, step: &Step) -> Outcome {
        self.counters.last_backup_ms = Some(step.wall_ms);
        Outcome::Done
    }

    /// Returns the archive.
    #[must_use]
    pub fn archive(&self) -> Option<&Archive> {
        self.archives.values().next()
    }

    /// Returns the archive, unless it is the source of a restore.
    #[must_use]
    pub fn own_archive(&self) -> Option<&Archive> {
        self.archive().filter(|own| own.phase != ArchivePhase::Restoring)
    }

    /// Returns the snapshot after which data nodes keep the history of their chunks for the archive.
    #[must_use]
    pub fn archive_lease(&self) -> Option<Csn> {
        self.index_if_recent(self.own_archive()?.copied).map(Csn::snapshot)
    }

    /// Returns the index after which access nodes keep their log for the archive.
    pub(crate) fn archived_log_end(&self) -> Option<u64> {
        self.index_if_recent(self.own_archive()?.timeline.logged)
    }

    fn index_if_recent(&self, moment: Moment) -> Option<u64> {
        (self.time_ms() < moment.time_ms + ARCHIVE_PATIENCE_MS).then_some(moment.index)
    }

    pub(super) fn change_archive(
        &mut self,
        change: &ArchiveChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match change {
            ArchiveChange::Start(settings) => self.start_archive(settings, step)?,
            ArchiveChange::Stop
                if !self.tierings.is_empty()
                    && self.archive().is_some_and(|own| own.phase == ArchivePhase::Running) =>
            {
                let count = self.tierings.len();
                return Err(Reject::Archive(format!(
                    "the archive holds the rows of cold chunks ({count}); bring them back first with untier_chunk"
                )));
            }
            ArchiveChange::Stop => {
                self.require_archive().map(|id| self.forget_archive(id, step))?
            }
            ArchiveChange::Hurry => self.require_archive().map(|_| self.hurry_archive(step))?,
            ArchiveChange::Tier(chunks, wanted) => self.ask_tiering(chunks, *wanted, step)?,
            ArchiveChange::Report(id, report) if self.archives.contains_key(id) => {
                self.take_archive_report(report, step)?
            }
            ArchiveChange::Report(..) => {
                return Err(Reject::Archive("the archive was stopped".to_owned()));
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns the id of the cluster's own archive.
    fn require_archive(&self) -> Result<u64, Reject> {
        let missing = || {
            Reject::Archive(
                "the cluster has no archive; start one with \"hypertide archive start\"".to_owned(),
            )
        };
        self.own_archive().map(|own| own.id).ok_or_else(missing)
    }

    fn start_archive(&mut self, settings: &ArchiveSettings, step: &mut Step) -> Result<(), Reject> {
        match self.archive() {
            None => {
                let (id, now) = (step.csn.0, Moment::of(step));
                self.archives.insert(
                    id,
                    Archive {
                        id,
                        copied: now,
                        timeline: Timeline::after(now),
                        ..Archive::default()
                    },
                );
            }
            Some(own) if own.phase == ArchivePhase::Restoring => {
                return Err(Reject::Archive("the restore of the cluster has not ended".to_owned()));
            }
            Some(own) if own.settings.location == settings.location => {}
            Some(own) => {
                return Err(Reject::Archive(format!(
                    "the cluster has an archive at {}; stop it first",
                    own.settings.location
                )));
            }
        }
        self.archive_mut(step).settings = settings.clone();
        self.hurry_archive(step);
        Ok(())
    }

    fn hurry_archive(&mut self, step: &mut Step) {
        let archive = self.archive_mut(step);
        archive.hurried = step.csn.index();
        archive.failures = 0;
    }

    fn forget_archive(&mut self, id: u64, step: &mut Step) {
        self.archives.remove(&id);
        step.changes.touch(RowKey::Archive(id));
        self.remove_lines(|_, _| true, step);
        std::mem::take(&mut self.dropped_chunks)
            .keys()
            .for_each(|chunk| step.changes.touch(RowKey::Dropped(*chunk)));
    }

    fn archive_mut(&mut self, step: &mut Step) -> &mut Archive {
        let id = self.archive().expect("the caller has seen an archive").id;
        step.changes.touch(RowKey::Archive(id));
        self.archives.get_mut(&id).expect("it was just read")
    }

    fn take_archive_report(
        &mut self,
        report: &ArchiveReport,
        step: &mut Step,
    ) -> Result<(), Reject> {
        match *report {
            ArchiveReport::Begin => self.archive_mut(step).phase = ArchivePhase::Running,
            ArchiveReport::Uploaded(ref layers) => {
                layers.iter().for_each(|layer| self.add_layer(layer, step))
            }
            ArchiveReport::Abandoned(chunk) => self.abandon_dropped(chunk, step),
            ArchiveReport::Cut { token, began, is_complete, has_checkpoint } => {
                let archive = self.archive_mut(step);
                if archive.cut.is_some() || began.index <= archive.timeline.logged.index {
                    return Err(Reject::Archive("another leader has ended the round".to_owned()));
                }
                let whole_from = is_complete.then_some(archive.whole_from);
                archive.cut =
                    Some(Cut { token, began, end: Moment::of(step), whole_from, has_checkpoint });
                if is_complete {
                    archive.copied = began;
                }
                if let Some(floor) = archive.timeline.expire(archive.settings.keep_ms) {
                    self.remove_lines(
                        |catalog, line| {
                            line.retired.is_some_and(|at| at < floor)
                                && !catalog.may_read_line(line)
                        },
                        step,
                    );
                }
            }
            ArchiveReport::Logged { token, first, bytes } => {
                let archive = self.archive_mut(step);
                if let Some(cut) = archive.cut.take_if(|cut| cut.token == token) {
                    archive.timeline.append(&cut, first, bytes);
                }
            }
            ArchiveReport::Ended(ref error) => {
                let archive = self.archive_mut(step);
                archive.error.clone_from(error);
                archive.failures =
                    if error.is_some() { archive.failures.saturating_add(1) } else { 0 };
            }
            ArchiveReport::ChunksEnded(ref error) => {
                self.archive_mut(step).chunk_error.clone_from(error)
            }
            ArchiveReport::Settled(chunk, epoch, line) => {
                self.settle_tiering(chunk, epoch, line, step)
            }
            ArchiveReport::Fetched(rid, held) => self.take_fetched(rid, &held, step)?,
        }
        Ok(())
    }
}

impl fmt::Display for ArchiveChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Report(_, ArchiveReport::Uploaded(layers)) = self {
            return write!(f, "archive {} layers", layers.len());
        }
        write!(f, "archive {self:?}")
    }
}
