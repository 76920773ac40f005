//! The chunk files of a store, with limits on open files and on the memory for their headers and deletes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hypertide_proto::ids::ChunkId;

use super::{
    cache::StoreCaches,
    cold::ArchiveLink,
    disk::{Disk, failed, sync_dir},
    draft::Draft,
    file::{ChunkFile, Known, New},
    handle::OpenFiles,
    identity::NodeFile,
    memory::Memory,
};
use crate::{
    ChunkSpec, Error,
    tables::{FileHeader, Manifest},
};

mod swap;

pub(crate) use swap::NewFile;

const SUFFIX: &str = "redb";
/// Extension of a draft that will replace a chunk's file.
const SUFFIX_NEW: &str = "redb.new";

type Slot = Arc<Mutex<Option<Arc<ChunkFile>>>>;

/// Limits on the resources that chunk files use.
#[derive(Clone, Debug)]
pub(crate) struct FileLimits {
    /// Open files.
    pub(crate) open: Arc<OpenFiles>,
    /// Memory for the segment headers of idle files.
    pub(crate) directory: Arc<Memory>,
    /// Memory for the deletes of idle files.
    pub(crate) deletes: Arc<Memory>,
    /// Caches of what was read from the files.
    pub(crate) caches: Arc<StoreCaches>,
    pub(crate) archive: Arc<ArchiveLink>,
}

/// The chunk files of a store.
#[derive(Debug)]
pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    limits: FileLimits,
    slots: Mutex<BTreeMap<ChunkId, Slot>>,
    /// Files that were not verified since a disk failure.
    suspects: Mutex<BTreeSet<ChunkId>>,
}

impl Files {
    /// Opens the directory `dir`. Files that the manifest does not name are deleted: they never held committed rows.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        node: &NodeFile,
        limits: FileLimits,
    ) -> Result<Self, Error> {
        let action = || format!("list directory {}", dir.display());
        let failed = |error: std::io::Error| Error::Disk { action: action(), cause: error.into() };
        disk.make_dir(&dir).map_err(failed)?;
        swap::settle((&disk, &limits), &dir, node)?;
        for path in disk.list(&dir).map_err(failed)? {
            let named = chunk_of(&path, SUFFIX).map(|chunk| node.manifest(chunk).is_some());
            let draft = chunk_of(&path, SUFFIX_NEW).is_some();
            if named == Some(false) && !node.settled() {
                let shown = path.display();
                let text =
                    format!("{shown} belongs to a data directory whose node.redb is missing");
                return Err(Error::Identity(text));
            }
            if named == Some(false) || draft {
                tracing::info!("deleting {}, which is not in the manifest", path.display());
                disk.remove(&path).map_err(failed)?;
            }
        }
        Ok(Self { disk, dir, limits, slots: Mutex::default(), suspects: Mutex::default() })
    }

    /// Lets the first use of each file verify it, as the medium has it.
    pub(super) fn suspect_all(&self, node: &NodeFile) {
        for chunk in node.manifests().into_keys() {
            self.forget_cached(chunk);
            self.suspects().insert(chunk);
        }
    }

    pub(super) fn suspects(&self) -> MutexGuard<'_, BTreeSet<ChunkId>> {
        lock(&self.suspects)
    }

    fn path(&self, chunk: ChunkId) -> PathBuf {
        self.dir.join(format!("{}.{SUFFIX}", chunk.0))
    }

    fn path_new(&self, chunk: ChunkId) -> PathBuf {
        self.dir.join(format!("{}.{SUFFIX_NEW}", chunk.0))
    }

    fn slot(&self, chunk: ChunkId) -> Slot {
        Arc::clone(lock(&self.slots).entry(chunk).or_default())
    }

    /// Returns the file of a chunk; `None` if it has no file yet.
    pub(crate) fn get(
        &self,
        node: &NodeFile,
        chunk: ChunkId,
    ) -> Result<Option<Arc<ChunkFile>>, Error> {
        if node.manifest(chunk).is_none() {
            return Ok(None);
        }
        let slot = self.slot(chunk);
        let file = self.get_in(&mut lock(&slot), node, chunk)?;
        self.trim();
        Ok(file)
    }

    /// Returns the file of a chunk, which is created if it does not exist.
    pub(crate) fn get_or_create(
        &self,
        node: &NodeFile,
        spec: &ChunkSpec,
    ) -> Result<Arc<ChunkFile>, Error> {
        let slot = self.slot(spec.chunk);
        // IMPORTANT: The lock is held until the new file is in its slot. Anybody who found it in the manifest earlier
        // would open it a second time, and redb does not allow two handles on one file.
        let mut slot = lock(&slot);
        if let Some(file) = self.get_in(&mut slot, node, spec.chunk)? {
            drop(slot);
            self.trim();
            return Ok(file);
        }
        let file = self.create(node, spec)?;
        *slot = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Returns the file of the chunk that this slot belongs to.
    ///
    /// If a write was interrupted before its manifest, the file is newer than the manifest. The manifest is updated at
    /// once: after a second such write, this state could not be distinguished from damage.
    fn get_in(
        &self,
        slot: &mut Option<Arc<ChunkFile>>,
        node: &NodeFile,
        chunk: ChunkId,
    ) -> Result<Option<Arc<ChunkFile>>, Error> {
        let Some(manifest) = node.manifest(chunk) else { return Ok(None) };
        if let Some(file) = slot.as_ref().filter(|file| !file.ailing()) {
            file.touch();
            return Ok(Some(Arc::clone(file)));
        }
        // A handle that fails works again only after the file is reopened. redb does not allow two handles on one file.
        *slot = None;
        let known = Known { chunk, manifest, limits: self.limits.clone() };
        let file = Arc::new(ChunkFile::open(&self.disk, &self.path(chunk), known)?);
        if self.suspects().contains(&chunk) {
            file.verify()?;
            self.suspects().remove(&chunk);
        }
        if file.manifest() != manifest {
            self.save_found(node, &[(chunk, Some(file.manifest()))])?;
        }
        *slot = Some(Arc::clone(&file));
        Ok(Some(file))
    }

    /// Reads the manifest in a chunk's file, which is newer than the saved one if the process ended between the two
    /// writes.
    pub(crate) fn read_manifest(&self, chunk: ChunkId, saved: Manifest) -> Result<Manifest, Error> {
        let known = Known { chunk, manifest: saved, limits: self.limits.clone() };
        ChunkFile::read_manifest(&self.disk, &self.path(chunk), &known)
    }

    /// Saves the manifests that were found in chunk files.
    pub(crate) fn save_found(
        &self,
        node: &NodeFile,
        found: &[(ChunkId, Option<Manifest>)],
    ) -> Result<(), Error> {
        // The process may have ended before the new name of a file was durable.
        sync_dir(self.disk.as_ref(), &self.dir)?;
        node.save_manifests(found)
    }

    /// Creates the file of a chunk and adds it to the manifest.
    fn create(&self, node: &NodeFile, spec: &ChunkSpec) -> Result<Arc<ChunkFile>, Error> {
        let chunk = spec.chunk;
        let path = self.path(chunk);
        // A file left by an interrupted creation has no rows.
        self.remove_path(&path)?;
        let new = New { spec: spec.clone(), limits: self.limits.clone() };
        let file = Arc::new(ChunkFile::create(&self.disk, &path, new)?);
        sync_dir(self.disk.as_ref(), &self.dir)?;
        node.save_manifests(&[(chunk, Some(file.manifest()))])?;
        Ok(file)
    }

    /// Creates a draft that will replace the chunk's file.
    pub(crate) fn draft(&self, chunk: ChunkId) -> Result<Draft, Error> {
        let path = self.path_new(chunk);
        self.remove_path(&path)?;
        Draft::create(self.disk.as_ref(), &path, chunk)
    }

    /// Deletes an abandoned draft.
    pub(crate) fn discard_draft(&self, chunk: ChunkId) -> Result<(), Error> {
        self.remove_path(&self.path_new(chunk))
    }

    /// Replaces the chunk's file by a draft, durably. Scans use the new file after [`Files::switch`].
    ///
    /// The draft is opened and checked before the rename, so that a faulty draft destroys nothing.
    pub(crate) fn install(
        &self,
        chunk: ChunkId,
        draft: Draft,
        header: &FileHeader,
    ) -> Result<Arc<ChunkFile>, Error> {
        draft.finish(header)?;
        let (new, path) = (self.path_new(chunk), self.path(chunk));
        let known = Known { chunk, manifest: header.manifest, limits: self.limits.clone() };
        let file = ChunkFile::open(&self.disk, &new, known)?;
        // Readers that open the old file between now and the switch may continue with it.
        if let Some(old) = lock(&self.slot(chunk)).as_ref() {
            old.retire(true);
        }
        let renamed = self.disk.rename(&new, &path);
        renamed.map_err(failed(format_args!("replace the file of chunk {chunk}")))?;
        file.renamed(&path);
        sync_dir(self.disk.as_ref(), &self.dir)?;
        Ok(Arc::new(file))
    }

    /// Makes an installed file visible to new readers. Current readers keep the previous file.
    pub(crate) fn switch(&self, chunk: ChunkId, file: Arc<ChunkFile>) {
        *lock(&self.slot(chunk)) = Some(file);
    }

    /// Returns the size of a chunk's file in bytes; 0 if it does not exist.
    pub(crate) fn size(&self, chunk: ChunkId) -> Result<u64, Error> {
        let size = self.disk.size(&self.path(chunk));
        let size = size.map_err(failed(format_args!("look for the file of chunk {chunk}")))?;
        Ok(size.unwrap_or(0))
    }

    /// Drops a chunk's file from the system's page cache, so that later reads come from the medium. An idle open handle
    /// is closed, too, and with it redb's cache.
    pub(crate) fn forget_cached(&self, chunk: ChunkId) {
        let slot = self.slot(chunk);
        let mut slot = lock(&slot);
        slot.take_if(|file| Arc::strong_count(file) == 1);
        drop(slot);
        if let Err(error) = self.disk.forget_cached(&self.path(chunk)) {
            tracing::debug!("cannot drop the file of chunk {chunk} from the page cache: {error}");
        }
    }

    /// Closes idle files while their segment headers or their deletes take too much memory.
    fn trim(&self) {
        self.trim_to(&self.limits.directory, ChunkFile::directory_bytes);
        self.trim_to(&self.limits.deletes, ChunkFile::deletes_bytes);
    }

    /// Closes idle files, least recently used first, until the others are within a limit. `bytes` is what a file takes of
    /// it. Files in use don't count, so that a large one does not displace all others.
    fn trim_to(&self, memory: &Memory, bytes: impl Fn(&ChunkFile) -> usize) {
        if memory.used() <= memory.limit() {
            return;
        }
        let slots: Vec<Slot> = lock(&self.slots).values().map(Arc::clone).collect();
        let idle = |slot: Slot| {
            let (used, bytes) = {
                let file = slot.try_lock().ok()?;
                let file = file.as_ref().filter(|file| Arc::strong_count(file) == 1)?;
                (file.used(), bytes(file))
            };
            (bytes > 0).then_some((used, bytes, slot))
        };
        let mut idle: Vec<(u64, usize, Slot)> = slots.into_iter().filter_map(idle).collect();
        let mut all: usize = idle.iter().map(|(_, bytes, _)| bytes).sum();
        if all <= memory.limit() {
            return;
        }
        idle.sort_by_key(|(used, ..)| *used);
        for (_, bytes, slot) in idle {
            if all <= memory.limit() / 8 * 7 {
                return;
            }
            if let Ok(mut slot) = slot.try_lock() {
                // Closed under the lock of its slot, so that nobody reopens the file meanwhile.
                slot.take_if(|file| Arc::strong_count(file) == 1);
                all -= bytes;
            }
        }
    }

    pub(crate) fn archive(&self) -> &ArchiveLink {
        &self.limits.archive
    }

    pub(crate) fn caches(&self) -> &StoreCaches {
        &self.limits.caches
    }

    /// Returns the number of open files.
    pub(crate) fn open_count(&self) -> usize {
        self.limits.open.count()
    }

    /// Deletes the file of a chunk. Running scans continue.
    pub(crate) fn remove(&self, chunk: ChunkId) -> Result<(), Error> {
        self.forget(chunk);
        self.remove_path(&self.path(chunk))
    }

    /// Removes a chunk's file from its slot, before the file loses its name.
    fn forget(&self, chunk: ChunkId) {
        let slot = lock(&self.slots).remove(&chunk);
        if let Some(file) = slot.and_then(|slot| lock(&slot).take()) {
            file.retire(Arc::strong_count(&file) > 1);
        }
    }

    fn remove_path(&self, path: &Path) -> Result<(), Error> {
        self.disk.remove(path).map_err(failed(format_args!("remove {}", path.display())))
    }

    /// Closes all idle files.
    pub(crate) fn close(&self) {
        for slot in lock(&self.slots).values() {
            if let Some(file) = lock(slot).take() {
                file.retire(Arc::strong_count(&file) > 1);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn chunk_of(path: &Path, suffix: &str) -> Option<ChunkId> {
    let (stem, found) = path.file_name()?.to_str()?.split_once('.')?;
    (found == suffix).then(|| stem.parse().ok().map(ChunkId)).flatten()
}
