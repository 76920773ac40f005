//! openraft's state machine: applies entries to the catalog, publishes images, and builds and installs raft snapshots.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures::{Stream, TryStreamExt as _};
use hypertide_proto::ids::Csn;
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::{sync::watch, task::JoinHandle};

use super::{
    catalog_file::{Applied, CatalogFile},
    disk_watchdog::DiskWatchdog,
    failed_disk,
    snapshot::{SnapshotFile, Snapshots},
    types::{
        Entry, LogId, Membership, Proposal, Snapshot, SnapshotMeta, TypeConfig, committed_parts,
    },
};
use crate::{
    catalog::{Catalog, Changes},
    divergence::ComparisonPoints,
    node::{Answer, Image},
};

/// Limits for writing changed rows to disk: a checkpoint starts after this time or this many entries, whichever comes
/// first.
const CHECKPOINT_AGE: Duration = Duration::from_secs(1);
const CHECKPOINT_ENTRIES: usize = 5_000;
/// Maximum number of entries applied while a checkpoint is being written. Beyond it, applying waits for the disk.
const BEHIND_ENTRIES_MAX: usize = 50_000;
/// Number of committed parts up to which entries are applied without a change of the thread.
const INLINE_PARTS_MAX: usize = 32;

/// The catalog in memory, with the changes that are not yet in its file.
#[derive(Debug)]
struct Machine {
    catalog: Catalog,
    applied: Applied,
    file: Arc<CatalogFile>,
    changes: Changes,
    entries: usize,
    checkpoint: Instant,
}

/// The catalog and its file. Entries are applied in memory; the file follows at checkpoints.
#[derive(Debug)]
struct Store {
    machine: Mutex<Machine>,
    /// Held while the file is written, which keeps the writes in order. Contains the reason of the first failed write.
    ///
    /// Lock order: this lock before `machine`, never the other way round.
    writing: Mutex<Option<String>>,
    snapshots: Snapshots,
    comparison_points: Arc<ComparisonPoints>,
    /// Must be the last field, so that it is dropped after the catalog's file is closed.
    open: Arc<()>,
}

/// Implementation of openraft's state machine trait.
#[derive(Debug)]
pub(super) struct StateMachine {
    store: Arc<Store>,
    images: watch::Sender<Arc<Image>>,
    disk: Arc<DiskWatchdog>,
    /// The checkpoint in progress.
    checkpoint: Option<JoinHandle<io::Result<()>>>,
}

impl StateMachine {
    /// Opens the catalog in a directory and publishes its image.
    pub(super) fn open(dir: &Path, images: watch::Sender<Arc<Image>>) -> io::Result<Self> {
        let snapshots = Snapshots::open(dir)?;
        let disk = Arc::new(DiskWatchdog::default());
        let file = CatalogFile::open(dir, Arc::clone(&disk))?;
        let (catalog, applied) = file.load()?;
        let machine = Machine {
            catalog,
            applied,
            file: Arc::new(file),
            changes: Changes::default(),
            entries: 0,
            checkpoint: Instant::now(),
        };
        // A received snapshot was published, but a crash prevented the switch to its catalog. Complete the
        // installation.
        let newer = |meta: &SnapshotMeta| meta.last_log_id > machine.applied.last;
        let half_installed = snapshots.current().filter(|(meta, _)| newer(meta));
        let (machine, writing) = (Mutex::new(machine), Mutex::new(None));
        let store = Store {
            machine,
            writing,
            snapshots,
            comparison_points: Arc::default(),
            open: Arc::default(),
        };
        if let Some((meta, file)) = half_installed {
            store.install(&meta, &file)?;
        }
        // Opening and loading have verified the log, the snapshot and the catalog.
        failed_disk::clear(dir)?;
        images.send_replace(store.machine().image());
        let store = Arc::new(store);
        Ok(Self { store, images, disk, checkpoint: None })
    }

    /// Returns a function that tells whether the catalog is still in use. openraft may hold it a little longer than its
    /// own shutdown takes.
    pub(super) fn open_elsewhere(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let open = Arc::downgrade(&self.store.open);
        move || open.strong_count() > 0
    }

    pub(super) fn comparison_points(&self) -> Arc<ComparisonPoints> {
        Arc::clone(&self.store.comparison_points)
    }

    /// Returns the watchdog for writes to the catalog's file.
    pub(super) fn watchdog(&self) -> Arc<DiskWatchdog> {
        Arc::clone(&self.disk)
    }

    /// Starts a checkpoint if one is due. Returns the error of the previous one if it failed.
    async fn checkpoint(&mut self) -> io::Result<()> {
        let entries = {
            let machine = self.store.machine();
            let due = machine.entries >= CHECKPOINT_ENTRIES
                || machine.checkpoint.elapsed() >= CHECKPOINT_AGE;
            if !due {
                return Ok(());
            }
            machine.entries
        };
        if let Some(last) = &mut self.checkpoint {
            if !last.is_finished() && entries < BEHIND_ENTRIES_MAX {
                return Ok(());
            }
            last.await.map_err(io::Error::other)??;
        }
        let store = Arc::clone(&self.store);
        self.checkpoint = Some(tokio::task::spawn_blocking(move || store.write()));
        Ok(())
    }
}

impl Store {
    fn machine(&self) -> MutexGuard<'_, Machine> {
        // A panic while applying stops the node through the error of its task. Later callers only read.
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes everything applied so far to the file.
    fn write(&self) -> io::Result<()> {
        let mut failed = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(failure) = &*failed {
            return Err(io::Error::other(format!(
                "an earlier write to the catalog file failed: {failure}"
            )));
        }
        let (file, catalog, changes, applied) = self.machine().take_changes();
        let written = file.store(&catalog, &changes, &applied);
        if let Err(error) = &written {
            *failed = Some(error.to_string());
        }
        written
    }

    /// Replaces the catalog by that of a snapshot.
    fn install(&self, meta: &SnapshotMeta, snapshot: &SnapshotFile) -> io::Result<()> {
        let _one = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, catalog) = snapshot.load()?;
        let applied = Applied { last: meta.last_log_id, membership: meta.last_membership.clone() };
        let old = Arc::clone(&self.machine().file);
        let file = Arc::new(old.replaced_by(&catalog, &applied)?);
        *self.machine() = Machine {
            catalog,
            applied,
            file,
            changes: Changes::default(),
            entries: 0,
            checkpoint: Instant::now(),
        };
        Ok(())
    }
}

impl Machine {
    fn image(&self) -> Arc<Image> {
        let applied = self.applied.last.map_or(0, |id| id.index);
        Arc::new(Image { applied, catalog: self.catalog.clone() })
    }

    fn take_changes(&mut self) -> (Arc<CatalogFile>, Catalog, Changes, Applied) {
        self.checkpoint = Instant::now();
        self.entries = 0;
        let changes = std::mem::take(&mut self.changes);
        (Arc::clone(&self.file), self.catalog.clone(), changes, self.applied.clone())
    }

    fn apply(&mut self, entries: Vec<Entry>, points: &ComparisonPoints) -> Vec<Vec<Answer>> {
        self.entries += entries.len();
        let mut answers = Vec::with_capacity(entries.len());
        for entry in entries {
            answers.push(match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Normal(proposal) => {
                    let changes = &mut self.changes;
                    let time_before_ms = self.catalog.time_ms();
                    let answers =
                        apply_proposal(&mut self.catalog, entry.log_id.index, &proposal, changes);
                    points.note_entry(
                        entry.log_id.index,
                        &proposal.commands,
                        time_before_ms,
                        &self.catalog,
                    );
                    answers
                }
                EntryPayload::Membership(membership) => {
                    self.applied.membership = Membership::new(Some(entry.log_id), membership);
                    Vec::new()
                }
            });
            self.applied.last = Some(entry.log_id);
        }
        answers
    }
}

/// Applies the commands of a log entry, and returns their answers.
pub(crate) fn apply_proposal(
    catalog: &mut Catalog,
    index: u64,
    proposal: &Proposal,
    changes: &mut Changes,
) -> Vec<Answer> {
    let time = proposal.time();
    let commands = (0..).zip(&proposal.commands);
    commands
        .map(|(position, command)| {
            catalog.apply_at(command, Csn::at(index, position), time, changes)
        })
        .collect()
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let machine = self.store.machine();
        Ok((machine.applied.last, machine.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<Entry>, Vec<_>) = entries.try_collect().await?;
        let is_small = committed_parts(&entries).is_some_and(|parts| parts <= INLINE_PARTS_MAX);
        let store = Arc::clone(&self.store);
        let work = move || {
            let mut machine = store.machine();
            let answers = machine.apply(entries, &store.comparison_points);
            (answers, machine.image())
        };
        let applied = if is_small {
            catch_unwind(AssertUnwindSafe(work))
                .map_err(|_| io::Error::other("applying a commit panicked"))
        } else {
            tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
        };
        let (answers, image) = applied?;
        self.checkpoint().await?;
        // Publish the image before the answers are sent: a caller with an answer may rely on the image of this node.
        self.images.send_replace(image);
        for (responder, answers) in responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(answers);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let machine = self.store.machine();
        Builder {
            catalog: machine.catalog.clone(),
            applied: machine.applied.clone(),
            store: Arc::clone(&self.store),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let (meta, store) = (meta.clone(), Arc::clone(&self.store));
        let installing = tokio::task::spawn_blocking(move || {
            let written = store.snapshots.adopt(&snapshot)?;
            let (meta, file) = store.snapshots.commit_snapshot(meta, &written)?;
            store.install(&meta, &file)?;
            Ok(store.machine().image())
        });
        let image = installing.await.map_err(io::Error::other).flatten()?;
        self.images.send_replace(image);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.store.snapshots.current();
        Ok(current.map(|(meta, file)| Snapshot { meta, snapshot: file }))
    }
}

/// Builds a snapshot from a copy of the catalog, while further entries are applied.
#[derive(Clone, Debug)]
pub(super) struct Builder {
    catalog: Catalog,
    applied: Applied,
    store: Arc<Store>,
}

impl Builder {
    fn build(self) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let Applied { last, membership } = self.applied;
        let meta = SnapshotMeta { last_log_id: last, last_membership: membership };
        let written = self.store.snapshots.write(&meta, &self.catalog)?;
        // openraft purges the log up to the published snapshot, so everything in it must be durable in the catalog's
        // file first.
        self.store.write()?;
        self.store.snapshots.commit_snapshot(meta, &written)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let builder = self.clone();
        let built = tokio::task::spawn_blocking(move || builder.build()).await;
        let (meta, file) = built??;
        Ok(Snapshot { meta, snapshot: file })
    }
}
