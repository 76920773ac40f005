//! A chunk's redb file: its header, its segments, and the extents that hold their blocks.
//!
//! - A file is in use from the moment the manifest names it. Rows are written only after that.
//! - Each write is one transaction that increments the generation, so that a file behind its manifest was rolled back.
//! - Writes store redb's allocation state. Otherwise, after a crash, redb would read the whole file to restore it.
//! - Segments replaced by a merge or a purge keep their extents until no scan reads them.
//! - A file that is rebuilt (`draft.rs`) keeps the identity and takes the next generation. Whichever of the two files
//!   has the name after a crash, it holds the same rows.

mod extents;
mod staged_segment;

use std::{
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use hypertide_proto::ids::{ChunkId, Csn};
use redb::{Durability, ReadableTable, ReadableTableMetadata, TableHandle, WriteTransaction};

pub(crate) use self::{extents::RawExtent, staged_segment::StagedSegment};
use super::{
    disk::Disk,
    files::FileLimits,
    handle::Handle,
    history::{self, History},
    load::{Loaded, load, read_header},
    memory::Charge,
};
use crate::{
    ChunkSpec, Error,
    chunk::Stored,
    segment::{EncodedSegment, Segment, SegmentError, SegmentKey},
    tables::{self, CommitRow, Compressed, Compression, FORMAT, FileHeader, Manifest, Point},
    tombstone::{DeleteLog, DeleteRun, PackedRun, RemainingDeletes},
};

/// Keys and framed values of a table.
pub(super) type RawRows = Vec<(Vec<u8>, Vec<u8>)>;

/// Parameters for creating a chunk file.
#[derive(Debug)]
pub(crate) struct New {
    pub(crate) spec: ChunkSpec,
    pub(crate) limits: FileLimits,
}

/// Parameters for opening an existing chunk file.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) chunk: ChunkId,
    pub(crate) manifest: Manifest,
    pub(crate) limits: FileLimits,
}

/// Immutable list of a chunk's segments at one moment.
pub(crate) type Segments = Arc<Vec<Arc<Segment>>>;

/// The changes of one write to a chunk file.
#[derive(Debug)]
pub(crate) struct Write {
    /// The flushed position after the write.
    pub(crate) flushed: Point,
    /// New segments, encoded for the numbers from `first` on.
    pub(crate) added: Vec<EncodedSegment>,
    /// The number that [`ChunkFile::reserve`] returned; `None` for that of [`ChunkFile::next_key`].
    pub(crate) first: Option<u64>,
    /// Further new segments, whose extents are in the file already.
    pub(crate) adopted: Vec<StagedSegment>,
    /// Numbers of the segments that the new ones replace.
    pub(crate) replaced: Vec<u64>,
    /// Deletes among `commits`.
    pub(crate) deletes: DeleteRun,
    /// The last of `commits` that reserved something, as every delete does; 0 if none did.
    pub(crate) reserved: Csn,
    /// The newly flushed commits.
    pub(crate) commits: Vec<CommitRow>,
    /// Set if the new segments lack deleted rows.
    pub(crate) purged: Option<PurgedRows>,
}

/// The changes of a header by a purge.
#[derive(Debug)]
pub(crate) struct PurgedRows {
    /// The last commit whose deleted rows are gone.
    pub(crate) horizon: Csn,
    pub(crate) count: u64,
    pub(crate) compression: Option<Compression>,
    pub(crate) compressed: Option<Compressed>,
    /// The later deletes, which replace all deletes of the file.
    pub(crate) remaining: RemainingDeletes,
}

impl PurgedRows {
    fn apply_to(&self, header: &mut FileHeader) {
        header.manifest.horizon = self.horizon;
        header.manifest.removed += self.count;
        header.manifest.compressed = self.compressed;
        header.manifest.deletes = self.remaining.log.cost(..);
        header.compression.clone_from(&self.compression);
        header.deletes.clear();
    }
}

impl Write {
    /// Creates a write that changes at most the flushed position.
    pub(crate) fn to(flushed: Point) -> Self {
        let (added, replaced) = (Vec::new(), Vec::new());
        Self {
            flushed,
            added,
            first: None,
            adopted: Vec::new(),
            replaced,
            deletes: DeleteRun::default(),
            reserved: Csn(0),
            commits: Vec::new(),
            purged: None,
        }
    }
}

/// A durable write that scans do not see yet.
#[derive(Debug)]
pub(crate) struct Written(State);

impl Written {
    pub(crate) fn manifest(&self) -> Manifest {
        self.0.header.manifest
    }

    pub(crate) fn stored(&self) -> Stored {
        stored(&self.0.header.manifest)
    }
}

/// Converts a manifest into the summary that the chunk's state keeps.
pub(crate) fn stored(manifest: &Manifest) -> Stored {
    let Manifest { flushed, segments, bytes, removed, horizon, deleted, deletes, .. } = *manifest;
    let Manifest { compressed, cold, .. } = *manifest;
    Stored {
        flushed,
        segments,
        bytes,
        removed,
        horizon,
        deleted,
        deletes,
        compressed,
        cold: cold.unwrap_or_default(),
    }
}

#[derive(Debug)]
struct State {
    header: FileHeader,
    segments: Segments,
    /// Segments replaced during this run, which scans may still use.
    garbage: Vec<Arc<Segment>>,
    /// Deletes whose rows are still in the segments.
    deletes: Arc<DeleteLog>,
    /// Accounts for the memory of the segment headers.
    directory: Charge,
    /// Accounts for the memory of the deletes.
    deletes_charge: Charge,
}

impl State {
    fn new(
        header: FileHeader,
        segments: Segments,
        deletes: Arc<DeleteLog>,
        limits: &FileLimits,
    ) -> Self {
        let directory = limits.directory.take(directory_bytes(&segments));
        let deletes_charge = limits.deletes.take(deletes.memory_bytes());
        Self { header, segments, garbage: Vec::new(), deletes, directory, deletes_charge }
    }
}

/// An existing chunk file: its headers in memory, and a handle to read its blocks.
#[derive(Debug)]
pub(crate) struct ChunkFile {
    chunk: ChunkId,
    handle: Arc<Handle>,
    limits: FileLimits,
    state: Mutex<State>,
    /// True if the file was newer than the manifest on opening, and [`ChunkFile::take_ahead`] has not reported it yet.
    ahead: AtomicBool,
    /// Logical time of the last request for this file.
    used: AtomicU64,
}

impl ChunkFile {
    /// Creates the file of a chunk, which must not exist.
    pub(crate) fn create(disk: &Arc<dyn Disk>, path: &Path, new: New) -> Result<Self, Error> {
        let New { spec, limits } = new;
        let chunk = spec.chunk;
        let manifest = Manifest {
            file: disk.draw_id(),
            generation: 0,
            flushed: Point::default(),
            segments: 0,
            bytes: 0,
            ahead: false,
            removed: 0,
            horizon: Csn::default(),
            deleted: Csn::default(),
            deletes: 0,
            compressed: None,
            cold: None,
        };
        let header = FileHeader {
            format: FORMAT,
            spec,
            manifest,
            segment_next: 0,
            garbage: Vec::new(),
            compression: None,
            deletes: Vec::new(),
        };
        let handle = Handle::new(disk, &limits.open, (chunk, path));
        handle.create()?;
        handle.write(|database| {
            let txn = database.begin_write()?;
            let body = tables::pack(&header);
            tables::put(&mut txn.open_table(tables::HEADER)?, tables::HEADER_KEY, &[&body])?;
            txn.open_table(tables::SEGMENTS)?;
            txn.open_table(tables::EXTENTS)?;
            txn.open_table(tables::COMMITS)?;
            txn.commit()?;
            Ok(())
        })?;
        let loaded = Loaded { header, segments: Vec::new(), deletes: DeleteLog::default() };
        Ok(Self::of(handle, loaded, (limits, false)))
    }

    fn of(
        handle: Arc<Handle>,
        Loaded { header, segments, deletes }: Loaded,
        (limits, ahead): (FileLimits, bool),
    ) -> Self {
        let chunk = header.spec.chunk;
        let state = State::new(header, Arc::new(segments), Arc::new(deletes), &limits);
        let state = Mutex::new(state);
        let used = AtomicU64::new(limits.open.tick());
        Self { chunk, handle, limits, state, ahead: AtomicBool::new(ahead), used }
    }

    /// Reads the headers of a chunk's file and checks them against the manifest.
    pub(crate) fn open(disk: &Arc<dyn Disk>, path: &Path, known: Known) -> Result<Self, Error> {
        let Known { chunk, manifest, limits } = known;
        let handle = Handle::new(disk, &limits.open, (chunk, path));
        let loaded = handle.read(|txn| load(txn, chunk))??;
        check_known(&loaded.header, chunk, manifest)?;
        let found = loaded.header.manifest;
        let rows: u64 = loaded.segments.iter().map(|segment| segment.rows()).sum();
        if Some(rows) != found.flushed.rows.checked_sub(found.removed)
            || loaded.segments.len() as u64 != found.segments
        {
            let (all, removed) = (found.flushed.rows, found.removed);
            let what = format!(
                "its segments hold {rows} rows instead of {all} less {removed} deleted ones"
            );
            return Err(Error::Damaged { chunk, what });
        }
        if found != manifest {
            sync_left(&handle)?;
        }
        Ok(Self::of(handle, loaded, (limits, found != manifest)))
    }

    /// Reads only the manifest in a chunk's file, and checks it against the known one.
    pub(crate) fn read_manifest(
        disk: &Arc<dyn Disk>,
        path: &Path,
        known: &Known,
    ) -> Result<Manifest, Error> {
        let Known { chunk, manifest, ref limits } = *known;
        let handle = Handle::new(disk, &limits.open, (chunk, path));
        let header = handle.read(|txn| read_header(txn, chunk))??;
        check_known(&header, chunk, manifest)?;
        if header.manifest != manifest {
            sync_left(&handle)?;
        }
        Ok(header.manifest)
    }

    /// Returns true if a disk operation failed in a way that only reopening the file can clear.
    pub(crate) fn ailing(&self) -> bool {
        self.handle.ailing()
    }

    /// Updates the time of the last use.
    pub(crate) fn touch(&self) {
        self.used.store(self.limits.open.tick(), Ordering::Relaxed);
    }

    /// Returns the logical time of the last use.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Records a new name of the file.
    pub(crate) fn renamed(&self, path: &Path) {
        self.handle.renamed(path);
    }

    /// Prepares for the loss of the file's name; `read_on` is true if a reader still uses the file.
    pub(crate) fn retire(&self, read_on: bool) {
        self.handle.retire(read_on);
    }

    /// Returns the file's manifest if the saved one was older, and only on the first call.
    pub(crate) fn take_ahead(&self) -> Option<Manifest> {
        self.ahead.swap(false, Ordering::AcqRel).then(|| self.manifest())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current segments.
    pub(crate) fn segments(&self) -> Segments {
        Arc::clone(&self.lock().segments)
    }

    pub(crate) fn manifest(&self) -> Manifest {
        self.lock().header.manifest
    }

    /// Returns the memory that its segment headers take, in bytes.
    pub(crate) fn directory_bytes(&self) -> usize {
        self.lock().directory.bytes()
    }

    /// Returns the memory that its deletes take, in bytes.
    pub(crate) fn deletes_bytes(&self) -> usize {
        self.lock().deletes_charge.bytes()
    }

    /// Returns the deletes whose rows are still in the segments.
    pub(crate) fn deletes(&self) -> Arc<DeleteLog> {
        Arc::clone(&self.lock().deletes)
    }

    pub(crate) fn header(&self) -> FileHeader {
        self.lock().header.clone()
    }

    /// Reserves the next `count` segment numbers for a file that will replace this one, and returns the first.
    ///
    /// The caller must hold the write lock: a concurrent write would use the same numbers.
    pub(crate) fn reserve(&self, count: u64) -> u64 {
        let mut state = self.lock();
        let first = state.header.segment_next;
        state.header.segment_next += count;
        first
    }

    /// Returns the commits after `from`, up to and including `to`, possibly with earlier ones; `None` if some are
    /// missing.
    pub(crate) fn history(&self, from: Csn, to: Point) -> Result<Option<History>, Error> {
        self.handle.read(|txn| history::read(&txn.open_table(tables::COMMITS)?, (from, to)))
    }

    /// Returns the space that the history of commits takes in the file, in bytes.
    pub(crate) fn history_bytes(&self) -> Result<u64, Error> {
        let stats = self.handle.read(|txn| Ok(txn.open_table(tables::COMMITS)?.stats()?))?;
        Ok(stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
    }

    /// Returns the name of the `offset`-th segment to be written next.
    pub(crate) fn next_key(&self, offset: usize) -> SegmentKey {
        let state = self.lock();
        let segment = state.header.segment_next + offset as u64;
        SegmentKey { file: state.header.manifest.file, segment }
    }

    /// Writes segments durably. Scans see them after [`ChunkFile::publish`]. One writer at a time.
    pub(crate) fn write(&self, spec: ChunkSpec, write: Write) -> Result<Written, Error> {
        let (mut header, segments, mut held) = {
            let state = self.lock();
            let held: Vec<Arc<Segment>> = state.garbage.iter().map(Arc::clone).collect();
            (state.header.clone(), Arc::clone(&state.segments), held)
        };
        // Also decodes the lists, so that adding them cannot fail after the commit.
        let deletes_cost = write.deletes.cost()?;
        let first = write.first.unwrap_or(header.segment_next);
        let mut added = self.open_added(first, &write.added)?;
        let mut added_bytes: u64 = write.added.iter().map(encoded_bytes).sum();
        for StagedSegment { segment, .. } in &write.adopted {
            header.garbage.retain(|(id, _)| *id != segment.key().segment);
            held.retain(|other| !Arc::ptr_eq(other, segment));
            added_bytes += segment.encoded_bytes();
            added.push(Arc::clone(segment));
        }
        let gone = |segment: &&Arc<Segment>| write.replaced.contains(&segment.key().segment);
        let replaced: Vec<_> = segments.iter().filter(gone).map(Arc::clone).collect();
        let kept = segments.iter().filter(|segment| !gone(segment)).map(Arc::clone);
        let mut segments: Vec<Arc<Segment>> = kept.chain(added).collect();
        // A flush may have taken later numbers than the ones that a merge reserved.
        segments.sort_unstable_by_key(|segment| segment.key().segment);
        let segments: Segments = Arc::new(segments);
        // The state and `held` each count one reference; a third one is a scan.
        let busy: Vec<u64> = held
            .iter()
            .filter(|segment| Arc::strong_count(segment) > 2)
            .map(|segment| segment.key().segment)
            .collect();
        let dead: Vec<(u64, u32)> =
            header.garbage.iter().filter(|(id, _)| !busy.contains(id)).copied().collect();
        header.garbage.retain(|(id, _)| busy.contains(id));
        header.garbage.extend(replaced.iter().map(|segment| garbage_of(segment)));
        let mut commits = History::at(header.manifest.flushed);
        commits.extend(write.commits.iter().copied());
        write.purged.iter().for_each(|purged| purged.apply_to(&mut header));
        header.format = FORMAT;
        header.spec = spec;
        header.segment_next = header.segment_next.max(first + write.added.len() as u64);
        header.manifest.generation += 1;
        header.manifest.flushed = write.flushed;
        header.manifest.deletes += deletes_cost;
        header.manifest.deleted = header.manifest.deleted.max(write.reserved);
        header.manifest.segments = segments.len() as u64;
        let replaced_bytes: u64 = replaced.iter().map(|segment| segment.encoded_bytes()).sum();
        header.manifest.bytes = header.manifest.bytes + added_bytes - replaced_bytes;
        header.manifest.cold = header.manifest.cold.and_then(|cold| {
            let bytes = segments
                .iter()
                .filter(|own| own.key().segment < cold.below)
                .map(|own| own.encoded_bytes())
                .sum();
            (bytes > 0).then_some(tables::ColdPart { bytes, ..cold })
        });
        self.commit(&header, (first, &write, &commits), &dead)?;
        let busy = held.into_iter().filter(|segment| busy.contains(&segment.key().segment));
        let garbage = busy.chain(replaced).collect();
        // Running scans keep the old log with the old segments.
        let deletes = write.purged.map_or_else(|| self.deletes(), |purged| purged.remaining.log);
        // Scans may find these deletes before the write is published. Those that see the commits find the same deletes
        // among the rows in memory. If the commits are copied from another replica, these scans are refused until then.
        deletes.add_run(&write.deletes).expect("its lists were decoded above");
        let state = State::new(header, segments, deletes, &self.limits);
        Ok(Written(State { garbage, ..state }))
    }

    /// Makes a write visible to scans. Takes no time for each row or block, because the caller holds the lock on the
    /// replicas.
    pub(crate) fn publish(&self, Written(state): Written) {
        *self.lock() = state;
    }

    fn open_added(&self, first: u64, added: &[EncodedSegment]) -> Result<Vec<Arc<Segment>>, Error> {
        let file = self.manifest().file;
        let open = |(segment, encoded): (u64, &EncodedSegment)| {
            Segment::open(SegmentKey { file, segment }, &encoded.header).map(Arc::new)
        };
        let opened: Result<Vec<_>, _> = (first..).zip(added).map(open).collect();
        opened.map_err(|error| segment_error(self.chunk, error))
    }

    fn commit(
        &self,
        header: &FileHeader,
        (first, write, commits): (u64, &Write, &History),
        dead: &[(u64, u32)],
    ) -> Result<(), Error> {
        self.handle.write(|database| {
            let mut txn = database.begin_write()?;
            txn.set_durability(Durability::Immediate)?;
            txn.set_quick_repair(true);
            {
                for (segment, encoded) in (first..).zip(&write.added) {
                    put_segment(&txn, segment, encoded)?;
                }
                let mut segments = txn.open_table(tables::SEGMENTS)?;
                let mut extents = txn.open_table(tables::EXTENTS)?;
                for StagedSegment { segment, header } in &write.adopted {
                    tables::put(&mut segments, &segment.key().segment.to_be_bytes(), &[header])?;
                }
                for segment in &write.replaced {
                    segments.remove(segment.to_be_bytes().as_slice())?;
                }
                for (segment, count) in dead {
                    for number in 0..*count {
                        extents.remove(tables::extent_key(*segment, number).as_slice())?;
                    }
                }
                if !commits.commits().is_empty() {
                    history::append(
                        &mut txn.open_table(tables::COMMITS)?,
                        commits,
                        self.limits.archive.lease(),
                    )?;
                }
                if let Some(purged) = &write.purged {
                    txn.delete_table(tables::DELETES)?;
                    put_deletes(&txn, &purged.remaining.runs)?;
                }
                put_deletes(&txn, write.deletes.pack().as_slice())?;
                let mut head = txn.open_table(tables::HEADER)?;
                tables::put(&mut head, tables::HEADER_KEY, &[&tables::pack(header)])?;
            }
            txn.commit()?;
            Ok(())
        })
    }

    /// Reads and verifies a segment in its encoded form.
    pub(crate) fn encoded(&self, segment: &Segment) -> Result<EncodedSegment, Error> {
        let id = segment.key().segment;
        let header = self.header_of(segment)?;
        let extents = (0..segment.extent_count()).map(|extent| {
            // Bypasses the cache: these extents will not be read from this file again.
            self.read_extent(id, extent).map(|bytes| bytes.to_vec())
        });
        Ok(EncodedSegment { header, extents: extents.collect::<Result<_, Error>>()? })
    }

    /// Reads and verifies the header of a segment in its encoded form.
    fn header_of(&self, segment: &Segment) -> Result<Vec<u8>, Error> {
        let (id, key) = (segment.key().segment, segment.key().segment.to_be_bytes());
        let header = self.handle.read(|txn| {
            let table = txn.open_table(tables::SEGMENTS)?;
            let row = table.get(key.as_slice())?;
            Ok(row.and_then(|row| tables::unframe(&key, row.value()).map(<[u8]>::to_vec)))
        })?;
        let what = || format!("segment {id}: its header is missing or corrupt");
        header.ok_or_else(|| Error::Damaged { chunk: self.chunk, what: what() })
    }

    /// Returns true if a segment still belongs to this file.
    pub(crate) fn has_segment(&self, segment: &Segment) -> bool {
        self.segments().iter().any(|other| other.key() == segment.key())
    }

    /// Verifies the header of a segment and returns its size in bytes.
    pub(crate) fn header_bytes(&self, segment: &Segment) -> Result<u64, Error> {
        let header = self.header_of(segment)?;
        let opened = Segment::open(segment.key(), &header);
        opened.map_err(|error| segment_error(self.chunk, error))?;
        Ok(header.len() as u64)
    }

    /// Verifies all segment headers, and the extents in the file.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        for segment in self.segments().iter() {
            self.header_bytes(segment)?;
            if self.manifest().is_cold(segment.key().segment) {
                continue;
            }
            for extent in 0..segment.extent_count() {
                self.read_extent(segment.key().segment, extent)?;
            }
        }
        Ok(())
    }

    /// Returns the raw rows of all tables except for `without`.
    pub(super) fn tables(&self, without: &[&str]) -> Result<Vec<(String, RawRows)>, Error> {
        self.handle.read(|txn| {
            let mut tables = Vec::new();
            for handle in txn.list_tables()?.filter(|handle| !without.contains(&handle.name())) {
                let mut rows = RawRows::new();
                for row in txn.open_table(tables::definition(handle.name()))?.iter()? {
                    let (key, value) = row?;
                    rows.push((key.value().to_vec(), value.value().to_vec()));
                }
                tables.push((handle.name().to_owned(), rows));
            }
            Ok(tables)
        })
    }
}

impl Drop for ChunkFile {
    /// Closes the handle at once. [`OpenFiles`](super::handle::OpenFiles) may hold another reference for a moment while
    /// it closes idle files, and the file must be closed before anybody reopens it.
    fn drop(&mut self) {
        self.handle.end();
    }
}

/// Returns the encoded size of a segment that is not written yet, in bytes.
pub(crate) fn encoded_bytes(encoded: &EncodedSegment) -> u64 {
    (encoded.header.len() + encoded.extents.iter().map(Vec::len).sum::<usize>()) as u64
}

/// Writes a segment to the tables of a chunk's file.
pub(super) fn put_segment(
    txn: &WriteTransaction,
    segment: u64,
    encoded: &EncodedSegment,
) -> Result<(), redb::Error> {
    let mut segments = txn.open_table(tables::SEGMENTS)?;
    tables::put(&mut segments, &segment.to_be_bytes(), &[&encoded.header])?;
    put_extents(txn, segment, encoded)
}

fn put_extents(
    txn: &WriteTransaction,
    segment: u64,
    encoded: &EncodedSegment,
) -> Result<(), redb::Error> {
    let mut extents = txn.open_table(tables::EXTENTS)?;
    for (number, extent) in (0..).zip(&encoded.extents) {
        tables::put(&mut extents, &tables::extent_key(segment, number), &[extent])?;
    }
    Ok(())
}

/// Writes deletes to their own table, so that a flush does not write those of earlier flushes again.
pub(super) fn put_deletes(txn: &WriteTransaction, runs: &[PackedRun]) -> Result<(), redb::Error> {
    for PackedRun { first, bytes } in runs {
        let mut deletes = txn.open_table(tables::DELETES)?;
        tables::put(&mut deletes, &first.0.to_be_bytes(), &[bytes])?;
    }
    Ok(())
}

/// Makes the last write to a file durable, of which the manifest does not know. A process that was killed may have left it
/// in the system's cache only.
fn sync_left(handle: &Arc<Handle>) -> Result<(), Error> {
    // redb syncs a file when it opens it for writing.
    handle.write(|_| Ok(()))
}

/// Checks that a file is the one that a manifest names, and not older.
fn check_known(header: &FileHeader, chunk: ChunkId, known: Manifest) -> Result<(), Error> {
    let found = header.manifest;
    let damaged = |what: String| Err(Error::Damaged { chunk, what });
    if found.file != known.file || header.spec.chunk != chunk {
        return damaged("its file is not the one that the manifest names".into());
    }
    if found.generation < known.generation || found.flushed.csn < known.flushed.csn {
        let (found, known) = (found.generation, known.generation);
        return damaged(format!(
            "its file is outdated: it has generation {found}, but generation {known} was written"
        ));
    }
    Ok(())
}

fn garbage_of(segment: &Segment) -> (u64, u32) {
    (segment.key().segment, u32::try_from(segment.extent_count()).unwrap_or(u32::MAX))
}

/// Converts a segment error into an error of its chunk.
pub(crate) fn segment_error(chunk: ChunkId, error: SegmentError) -> Error {
    match error {
        SegmentError::Invalid(what) => Error::Invalid(format!("chunk {chunk}: {what}")),
        SegmentError::Unsupported { .. } => Error::Unsupported { chunk, what: error.to_string() },
        error => Error::Damaged { chunk, what: error.to_string() },
    }
}

/// Returns the memory that the segment headers take, in bytes.
fn directory_bytes(segments: &Segments) -> usize {
    segments.iter().map(|segment| segment.memory_bytes()).sum()
}
