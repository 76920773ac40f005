//! The files `<id>.parts`, which hold the payloads of spilled parts one after another.
//!
//! Each request starts at a new page, so that a torn write cannot reach acknowledged bytes. The journal has the hash of each
//! payload, and in its place this reference:
//!
//! ```text
//! 0 "HTpf" | 4 id of the file | 20 offset | 28 length | 36         big-endian
//! ```

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use hypertide_proto::ids::TxnId;
use redb::StorageBackend;

use crate::{
    Error,
    store::{
        disk::{Disk, failed, is_scarcity, sync_dir},
        lock,
    },
};

const MAGIC: &[u8] = b"HTpf";
const SUFFIX: &str = ".parts";
const PAGE_BYTES: u64 = 4096;

/// The transactions that append to one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SpillOwner {
    Transaction(TxnId),
    SmallTransactions,
}

/// All spill files of a store.
#[derive(Debug)]
pub(crate) struct SpillFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Never locked during disk access.
    index: Mutex<SpillIndex>,
}

#[derive(Debug, Default)]
struct SpillIndex {
    files: BTreeMap<u128, Arc<SpillFile>>,
    /// The file that each owner appends to. Those of earlier runs have no owner.
    owners: BTreeMap<SpillOwner, Weak<SpillFile>>,
}

#[derive(Debug)]
pub(crate) struct SpillFile {
    id: u128,
    backend: Box<dyn StorageBackend>,
    /// End of the bytes that are written or being written.
    end: AtomicU64,
    /// Set once the file's name is durable.
    named: OnceLock<()>,
    sync_failed: Mutex<bool>,
}

/// The place of a payload. It keeps its file from being deleted.
#[derive(Debug)]
pub(crate) struct SpilledPayload {
    file: Arc<SpillFile>,
    offset: u64,
    pub(super) bytes: u64,
}

impl SpillFiles {
    /// Opens the files that earlier runs have left in a data directory.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, Error> {
        let spills = Self { disk: Arc::clone(disk), dir: dir.to_owned(), index: Mutex::default() };
        let paths = disk.list(dir).map_err(failed(format_args!("list {}", dir.display())))?;
        for id in paths.iter().filter_map(|path| id_of(path)) {
            spills.open_file(id)?;
        }
        Ok(spills)
    }

    fn open_file(&self, id: u128) -> Result<Arc<SpillFile>, Error> {
        let backend = self.disk.open(&self.path(id)).map_err(|error| refusal("open", error))?;
        let end = backend.len().map_err(|error| refusal("open", error.into()))?.into();
        let file = Arc::new(SpillFile {
            id,
            backend,
            end,
            named: OnceLock::new(),
            sync_failed: false.into(),
        });
        lock(&self.index).files.insert(id, Arc::clone(&file));
        Ok(file)
    }

    fn path(&self, id: u128) -> PathBuf {
        self.dir.join(format!("{id:032x}{SUFFIX}"))
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.index).files.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        lock(&self.index).files.values().map(|file| file.end.load(Ordering::Relaxed)).sum()
    }

    /// Writes payloads durably to the file of their owner.
    pub(super) fn append(
        &self,
        owner: SpillOwner,
        payloads: &[&[u8]],
    ) -> Result<Vec<SpilledPayload>, Error> {
        let file = self.file_of(owner)?;
        let total: u64 = payloads.iter().map(|payload| payload.len() as u64).sum();
        let mut offset = file.end.fetch_add(total.next_multiple_of(PAGE_BYTES), Ordering::Relaxed);
        let mut written = Vec::with_capacity(payloads.len());
        for payload in payloads {
            file.backend.write(offset, payload).map_err(|error| refusal("write", error.into()))?;
            let bytes = payload.len() as u64;
            written.push(SpilledPayload { file: Arc::clone(&file), offset, bytes });
            offset += bytes;
        }
        file.sync()?;
        if file.named.get().is_none() {
            sync_dir(self.disk.as_ref(), &self.dir)?;
            file.named.get_or_init(|| ());
        }
        Ok(written)
    }

    /// Returns the file of an owner. Concurrent first requests may each create one.
    fn file_of(&self, owner: SpillOwner) -> Result<Arc<SpillFile>, Error> {
        if let Some(file) = lock(&self.index).owners.get(&owner).and_then(Weak::upgrade) {
            return Ok(file);
        }
        let file = self.open_file(u128::from_be_bytes(self.disk.draw_id()))?;
        lock(&self.index).owners.insert(owner, Arc::downgrade(&file));
        Ok(file)
    }

    /// Finds the payload that a row of the journal refers to; `None` if the row holds its payload itself.
    pub(crate) fn resolve(&self, journaled: &[u8]) -> Option<Result<SpilledPayload, Error>> {
        let lost = || Error::Invalid("the file of a spilled part is missing or too short".into());
        Some(self.find(journaled.strip_prefix(MAGIC)?).ok_or_else(lost))
    }

    fn find(&self, reference: &[u8]) -> Option<SpilledPayload> {
        let (id, rest) = reference.split_first_chunk()?;
        let (offset, bytes) = rest.split_first_chunk()?;
        let offset = u64::from_be_bytes(*offset);
        let bytes = u64::from_be_bytes(bytes.try_into().ok()?);
        let file = Arc::clone(lock(&self.index).files.get(&u128::from_be_bytes(*id))?);
        let is_whole = offset.checked_add(bytes)? <= file.end.load(Ordering::Relaxed);
        is_whole.then_some(SpilledPayload { file, offset, bytes })
    }

    /// Returns the files that no part refers to. Nobody appends to them any more.
    pub(super) fn retire_unused(&self) -> Vec<Arc<SpillFile>> {
        let mut index = lock(&self.index);
        let unused = index.files.values().filter(|file| Arc::strong_count(file) == 1);
        let unused: Vec<_> = unused.cloned().collect();
        index.owners.retain(|_, own| !unused.iter().any(|file| Arc::as_ptr(file) == own.as_ptr()));
        unused
    }

    /// Deletes a retired file. If a crash brings it back, it is unused again.
    pub(super) fn delete(&self, file: &SpillFile) -> Result<(), Error> {
        self.disk.remove(&self.path(file.id)).map_err(|error| refusal("delete", error))?;
        lock(&self.index).files.remove(&file.id);
        Ok(())
    }
}

impl SpillFile {
    /// Makes all writes durable. The system reports a lost write to only one caller, so they take turns and share the failure.
    fn sync(&self) -> Result<(), Error> {
        let mut has_failed = lock(&self.sync_failed);
        let synced = match *has_failed {
            true => Err(io::Error::other("an earlier sync has failed")),
            false => self.backend.sync_data().map_err(io::Error::from),
        };
        *has_failed = synced.is_err();
        synced.map_err(failed("sync a file of spilled parts"))
    }
}

impl SpilledPayload {
    /// Returns the bytes that stand for the payload in the journal.
    pub(super) fn reference(&self) -> Bytes {
        let Self { file, offset, bytes } = self;
        [MAGIC, &file.id.to_be_bytes(), &offset.to_be_bytes(), &bytes.to_be_bytes()].concat().into()
    }

    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let mut payload = vec![0; self.bytes as usize];
        self.file.backend.read(self.offset, &mut payload)?;
        Ok(payload)
    }
}

fn id_of(path: &Path) -> Option<u128> {
    let digits = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
    u128::from_str_radix(digits, 16).ok().filter(|id| format!("{id:032x}") == digits)
}

/// Converts the error of a call that left the earlier contents intact.
fn refusal(verb: &str, error: io::Error) -> Error {
    let action = format!("{verb} a file of spilled parts");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Error::DiskFull(format!("cannot {action}: {error}"))
        }
        _ if is_scarcity(&error) => Error::Overloaded(format!("cannot {action}: {error}")),
        _ => failed(action)(error),
    }
}
