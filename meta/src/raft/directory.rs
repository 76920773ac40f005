//! The data directory of an access node: its owner, format and lock.
//!
//! The text file `NODE` states the owner and the format. `raft.redb` states the same, and also the cluster. Both must
//! agree, because a directory that lost its log must not start again as an empty voter.
//!
//! Each cluster version has a format of its own. `NODE` states it before the directory receives anything of that version,
//! and is read before any other file is opened: an older program refuses the directory without changing it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use hypertide_proto::{
    ids::{AccessId, ClusterId},
    version::{ClusterVersion, UPGRADE_ADVICE},
};
use redb::{Database, DatabaseError, backends::FileBackend};
use serde::{Deserialize, Serialize};

use super::{
    failed_disk,
    files::{open_private, read_optional, replace_file, sync_dir},
    log_file::LogFile,
};
use crate::Error;

/// The format of cluster version 0, and the oldest that can be read.
const FORMAT_OLDEST: u32 = 3;
/// Text file that keeps a node from starting whose catalog differs from that of the majority.
const DIVERGED: &str = "diverged";
const MARKER: &str = "NODE";
const LOG_FILE: &str = "raft.redb";
const TAIL_FILE: &str = "raft.tail";
/// Size of redb's page cache for a file. It can be small, because the catalog itself is in memory. Commits fill a
/// cache of any size with pages that nobody reads again.
const CACHE_BYTES: usize = 1 << 20;

/// The Raft group that a node belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Formed {
    /// The cluster.
    pub(crate) cluster: ClusterId,
    /// The initial voters, or the members at the time when this node joined, with their addresses then.
    pub(crate) members: Vec<(AccessId, String)>,
    /// True if the group existed before this node joined it.
    pub(crate) joins: bool,
}

/// The text files by which a running node restricts later starts in its directory.
#[derive(Debug)]
pub(super) struct DirectoryMarks {
    dir: PathBuf,
    id: AccessId,
    /// Held while `NODE` is replaced.
    writing: Mutex<()>,
}

impl DirectoryMarks {
    pub(super) fn new(dir: &Path, id: AccessId) -> Self {
        Self { dir: dir.to_owned(), id, writing: Mutex::default() }
    }

    /// Raises the format durably to that of a cluster version, unless it is there already.
    pub(super) fn raise_format(&self, version: ClusterVersion) -> io::Result<()> {
        let _one = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let marker = read_optional(&self.dir.join(MARKER))?;
        if marker.and_then(|text| marker_field(&text, "format")) >= Some(format_of(version)) {
            return Ok(());
        }
        write_marker(&self.dir, format_of(version), self.id)
    }

    /// Like [`Self::raise_format`], and lets the open log use the files of that format.
    pub(super) fn raise_log_format(
        &self,
        version: ClusterVersion,
        log: &LogFile,
    ) -> io::Result<()> {
        self.raise_format(version)?;
        if version >= ClusterVersion::SMALL_WRITES { attach_tail(&self.dir, log) } else { Ok(()) }
    }

    /// Makes every later start fail with this reason.
    pub(super) fn mark_diverged(&self, reason: &str) -> io::Result<()> {
        replace_file(&self.dir, DIVERGED, reason.as_bytes())
    }
}

/// Opens the log of node `id` in `dir`, for a program of this version. Creates the directory if it does not exist.
pub(super) fn open_log(
    dir: &Path,
    id: AccessId,
    program: ClusterVersion,
) -> Result<LogFile, Error> {
    let storage = |error: io::Error| Error::Storage(format!("open {}: {error}", dir.display()));
    fs::create_dir_all(dir).map_err(storage)?;
    failed_disk::forget_cached(dir).map_err(storage)?;
    let marked = read_marker(dir, program)?;
    if let Some((_, owner)) = marked {
        check_owner(dir, owner, id)?;
    }
    if let Some(reason) = read_optional(&dir.join(DIVERGED)).map_err(storage)? {
        return Err(Error::Identity(reason));
    }
    let file = LogFile::over(open_database(dir, LOG_FILE)?).map_err(storage)?;
    let logged = file.identity().map_err(storage)?;
    if let Some((format, owner)) = logged {
        check_format(dir, format, program)?;
        check_owner(dir, owner, id)?;
    } else if marked.is_some() {
        return Err(Error::Identity(format!(
            "the raft log of node {id} in directory {} is missing; it cannot vote without it",
            dir.display()
        )));
    }
    let format = marked.max(logged).map_or(FORMAT_OLDEST, |(format, _)| format);
    if logged != Some((format, id)) {
        file.set_identity(format, id).map_err(storage)?;
    }
    if marked != Some((format, id)) {
        write_marker(dir, format, id).map_err(storage)?;
    }
    if format >= format_of(ClusterVersion::SMALL_WRITES) || file.needs_tail().map_err(storage)? {
        attach_tail(dir, &file).map_err(storage)?;
    }
    Ok(file)
}

fn attach_tail(dir: &Path, log: &LogFile) -> io::Result<()> {
    log.attach_tail(|| {
        let file = open_private(&dir.join(TAIL_FILE))?;
        sync_dir(dir)?;
        Ok(Box::new(FileBackend::new(file)))
    })
}

/// Returns the node that a directory belongs to; `None` if it is not the directory of a node.
pub(super) fn owner(dir: &Path) -> Result<Option<AccessId>, Error> {
    Ok(read_marker(dir, ClusterVersion::CURRENT)?.map(|(_, owner)| owner))
}

/// Opens or creates a redb file, on a separate thread because redb may panic on a corrupt file. If the disk failed
/// before, all checksums of the file are verified.
pub(super) fn open_database(dir: &Path, name: &str) -> Result<Database, Error> {
    let path = dir.join(name);
    let opening = path.clone();
    let suspect = failed_disk::is_marked(dir)
        .map_err(|error| Error::Storage(format!("open {}: {error}", dir.display())))?;
    let opened = std::thread::spawn(move || {
        let mut options = Database::builder();
        options.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(suspect);
        options.create_with_backend(FileBackend::new(open_private(&opening)?))
    });
    match opened.join() {
        Ok(Ok(database)) => Ok(database),
        Ok(Err(DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch)) => {
            Err(Error::InUse(format!("directory {} is in use by another process", dir.display())))
        }
        Ok(Err(error)) => Err(Error::Storage(format!("open {}: {error}", path.display()))),
        Err(_) => Err(Error::Storage(format!("file {} is damaged", path.display()))),
    }
}

const fn format_of(version: ClusterVersion) -> u32 {
    FORMAT_OLDEST + version.0
}

/// Returns the format and the owner in `NODE`, or an error if a program of this version cannot read the directory.
fn read_marker(dir: &Path, program: ClusterVersion) -> Result<Option<(u32, AccessId)>, Error> {
    let storage = |error: io::Error| Error::Storage(format!("open {}: {error}", dir.display()));
    let Some(text) = read_optional(&dir.join(MARKER)).map_err(storage)? else { return Ok(None) };
    // A newer format may state the node differently, so the format is checked first.
    let format = marker_field(&text, "format").ok_or_else(|| unreadable(dir))?;
    check_format(dir, format, program)?;
    let node = marker_field(&text, "node").ok_or_else(|| unreadable(dir))?;
    Ok(Some((format, AccessId(node))))
}

fn marker_field<T: std::str::FromStr>(text: &str, name: &str) -> Option<T> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.trim().parse().ok()
}

fn write_marker(dir: &Path, format: u32, id: AccessId) -> io::Result<()> {
    replace_file(dir, MARKER, format!("format {format}\nnode {}\n", id.0).as_bytes())
}

fn unreadable(dir: &Path) -> Error {
    Error::Identity(format!("file {MARKER} in directory {} cannot be parsed", dir.display()))
}

fn check_format(dir: &Path, format: u32, program: ClusterVersion) -> Result<(), Error> {
    let newest = format_of(program);
    if (FORMAT_OLDEST..=newest).contains(&format) {
        return Ok(());
    }
    Err(Error::Identity(format!(
        "directory {} has format {format}, but this program supports only formats {FORMAT_OLDEST} to {newest}; {UPGRADE_ADVICE}",
        dir.display()
    )))
}

fn check_owner(dir: &Path, owner: AccessId, id: AccessId) -> Result<(), Error> {
    if owner == id {
        return Ok(());
    }
    Err(Error::Identity(format!(
        "directory {} belongs to node {owner}, not to {id}",
        dir.display()
    )))
}
