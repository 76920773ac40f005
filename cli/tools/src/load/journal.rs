//! The journal of a load: a local file that says which batches are committed, so that `--resume` doubles no row.
//!
//! Each COPY has a write id, which is on disk before the COPY can commit. A batch without a recorded outcome is sent again
//! under that id, and the cluster applies it once. The file has a line of JSON for each change of a batch.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};

/// The cluster keeps a write id for a day, and in any case until a million others follow. Both with a margin.
const WRITE_ID_SECONDS: i64 = 23 * 3600;
const WRITE_ID_POSITIONS: i64 = 100_000;

/// A moment of the cluster.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClusterMoment {
    pub(super) epoch_seconds: i64,
    pub(super) log_position: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BatchOutcome {
    Unknown,
    Committed,
    Failed,
}

/// The rows of one COPY.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct BatchEntry {
    /// Position of the file among the arguments.
    pub(super) file: usize,
    /// Position of the first row among those of the file. Lines are not enough: one can have several JSON objects.
    pub(super) first_row: u64,
    pub(super) rows: u64,
    pub(super) first_line: u64,
    pub(super) last_line: u64,
    /// Position of the first row among those of its line.
    pub(super) first_in_line: u64,
    /// Hash of the rows as they are sent.
    pub(super) hash: u64,
    pub(super) write_id: u128,
    /// A moment before the first attempt.
    pub(super) sent_after: ClusterMoment,
    pub(super) outcome: BatchOutcome,
}

/// The file, the line, and the position within that line. It stays the same if the user empties a bad line above.
pub(super) type RowPlace = (usize, u64, u64);

impl BatchEntry {
    pub(super) const fn place(&self) -> RowPlace {
        (self.file, self.first_line, self.first_in_line)
    }

    /// Returns true if the cluster may no longer know whether the batch was committed.
    pub(super) fn is_forgotten(&self, now: ClusterMoment) -> bool {
        self.outcome == BatchOutcome::Unknown
            && now.epoch_seconds - self.sent_after.epoch_seconds > WRITE_ID_SECONDS
            && now.log_position - self.sent_after.log_position > WRITE_ID_POSITIONS
    }
}

/// The batches of a load that are or may be committed.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The locked file; `None` if the load cannot be resumed.
    file: Option<(File, PathBuf)>,
    /// Of neighbouring committed batches, one entry with their rows and lines, so that an endless stream needs no memory.
    ranges: BTreeMap<RowPlace, BatchEntry>,
}

impl Journal {
    /// Returns the default path for the load that these texts identify.
    pub(super) fn default_path(identity: &[String]) -> anyhow::Result<PathBuf> {
        let state =
            std::env::var_os("XDG_STATE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
        let dir = state.context("there is no home directory")?.join("hypertide");
        fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        let hash = xxhash_rust::xxh3::xxh3_64(identity.join("\0").as_bytes());
        Ok(dir.join(format!("load-{hash:016x}.journal")))
    }

    /// Opens or creates a journal, and returns it with the batches of earlier runs.
    pub(super) fn open(path: &Path) -> anyhow::Result<(Self, BTreeMap<RowPlace, BatchEntry>)> {
        let name = path.display();
        let opened = File::options().read(true).append(true).create(true).open(path);
        let file = opened.with_context(|| format!("open {name}"))?;
        file.try_lock().with_context(|| format!("another load uses {name}"))?;
        let mut entries = BTreeMap::new();
        let mut reader = BufReader::new(&file);
        let mut line = Vec::new();
        let mut length = 0;
        while reader.read_until(b'\n', &mut line)? > 0 {
            // A crash can cut the last line short. Nothing has relied on it then.
            if !line.ends_with(b"\n") && (length > 0 || line.starts_with(b"{\"file\"")) {
                file.set_len(length)?;
                break;
            }
            let Ok(entry) = serde_json::from_slice::<BatchEntry>(&line) else {
                bail!("{name} is not the journal of a load");
            };
            entries.insert(entry.place(), entry);
            length += line.len() as u64;
            line.clear();
        }
        entries.retain(|_, entry| entry.outcome != BatchOutcome::Failed);
        let mut journal = Self { file: Some((file, path.to_owned())), ranges: BTreeMap::new() };
        entries.values().for_each(|entry| journal.apply(*entry));
        Ok((journal, entries))
    }

    /// Forgets the earlier runs.
    pub(super) fn clear(&mut self) -> std::io::Result<()> {
        self.ranges.clear();
        self.file.iter().try_for_each(|(file, _)| file.set_len(0))
    }

    /// Records the state of a batch, and returns the file to sync.
    pub(super) fn record(&mut self, entry: BatchEntry) -> anyhow::Result<Option<File>> {
        self.apply(entry);
        let Some((file, path)) = &mut self.file else { return Ok(None) };
        let line = serde_json::to_string(&entry)? + "\n";
        file.write_all(line.as_bytes()).with_context(|| format!("write {}", path.display()))?;
        Ok(Some(file.try_clone()?))
    }

    fn apply(&mut self, mut entry: BatchEntry) {
        self.ranges.remove(&entry.place());
        if entry.outcome == BatchOutcome::Failed {
            return;
        }
        let join = |one: &BatchEntry, next: &BatchEntry| {
            let is_joined = [one.outcome, next.outcome] == [BatchOutcome::Committed; 2]
                && (one.file, one.first_row + one.rows) == (next.file, next.first_row);
            is_joined.then_some(BatchEntry {
                rows: one.rows + next.rows,
                last_line: next.last_line,
                ..*one
            })
        };
        if let Some((&place, next)) = self.ranges.range(entry.place()..).next()
            && let Some(joined) = join(&entry, next)
        {
            entry = joined;
            self.ranges.remove(&place);
        }
        let before = self.ranges.range(..entry.place()).next_back();
        entry = before.and_then(|(_, before)| join(before, &entry)).unwrap_or(entry);
        self.ranges.insert(entry.place(), entry);
    }

    /// Returns the ranges of rows with an outcome, in the order of the files.
    pub(super) fn ranges(&self, outcome: BatchOutcome) -> Vec<BatchEntry> {
        self.ranges.values().filter(|entry| entry.outcome == outcome).copied().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn path(&self) -> Option<&Path> {
        self.file.as_ref().map(|(_, path)| path.as_path())
    }

    /// Deletes the file, once there is nothing to resume.
    pub(super) fn remove(&self) {
        if let Some(path) = self.path()
            && let Err(error) = fs::remove_file(path)
        {
            note!("warning: remove {}: {error}", path.display());
        }
    }
}
