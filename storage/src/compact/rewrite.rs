//! Rewrites the file of a chunk: to compress or decompress it, to purge deleted rows, or to release space.
//!
//! The long part (reading, sorting, encoding) blocks nobody: flushes continue into the current file. Then the segments
//! that were flushed meanwhile are copied. Only the replacement takes the write lock: it copies what was flushed since,
//! and renames the new file. Running scans continue with the old file.

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use arrow::datatypes::SchemaRef;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn},
};

use super::band::{Bands, Target};
use crate::{
    CompressionSpec, Error,
    segment::{Effort, EncodedSegment, Segment, SegmentKey},
    store::{
        Inner,
        contain::contain,
        draft::Draft,
        file::{ChunkFile, Segments, stored},
        flush::{FLUSH_RESERVE_BYTES, encode_run, save_manifest},
        memory::{Charge, Memory},
        order::natural,
    },
    tables::{Compressed, Compression, FORMAT, FileHeader, Manifest},
    tombstone::Deletes,
};

/// Bounds on the decoded size of the rows that are sorted at once, in bytes.
const SORTED_BYTES: RangeInclusive<u64> = 1 << 20..=64 << 20;
/// Share of the store's memory that these rows take. Sorting takes twice as much, and writers need the rest.
const SORTED_MEMORY_SHARE: u64 = 8;
/// Time after which a rewrite that waits for memory fails. After half of it, less memory is enough.
const MEMORY_PATIENCE: Duration = Duration::from_secs(4);
/// A file is rewritten if it is larger than its contents times this factor plus [`WASTE_BYTES_MIN`].
const WASTE_FACTOR: u64 = 2;
/// Unused space that every file may have, in bytes.
const WASTE_BYTES_MIN: u64 = 1 << 20;

/// Time for which a requested rewrite waits for another one of the same chunk.
pub(crate) const REWRITE_PATIENCE: Duration = Duration::from_secs(60);

/// Purpose of a rewrite.
#[derive(Clone, Debug)]
pub(crate) enum Goal {
    /// Sort all rows in the given order and use the strongest encodings.
    Compress(CompressionSpec),
    /// Restore the natural order and the normal encodings.
    Decompress,
    /// Copy the segments unchanged into a compact file.
    Shrink,
    /// Keep the present order and encodings, but drop deleted rows.
    Purge,
}

/// The chunks that are currently being rewritten or merged: at most one operation per chunk.
#[derive(Debug, Default)]
pub(crate) struct Rewriting {
    chunks: Mutex<BTreeSet<ChunkId>>,
    ended: Condvar,
}

/// Exclusive right to rewrite the segments of a chunk; released on drop.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    all: &'a Rewriting,
    chunk: ChunkId,
}

impl Rewriting {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<ChunkId>> {
        self.chunks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until nobody rewrites a chunk, and acquires the right to do so.
    pub(crate) fn begin(&self, chunk: ChunkId, patience: Duration) -> Result<Turn<'_>, Error> {
        let busy = |chunks: &mut BTreeSet<ChunkId>| chunks.contains(&chunk);
        let waited = self.ended.wait_timeout_while(self.lock(), patience, busy);
        let (mut chunks, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        if waited.timed_out() {
            return Err(Error::Overloaded(format!("chunk {chunk} is being rewritten")));
        }
        chunks.insert(chunk);
        drop(chunks);
        Ok(Turn { all: self, chunk })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(&self.chunk);
        self.all.ended.notify_all();
    }
}

/// Rewrites the file of a chunk, unless it already has the requested form. Waits while others rewrite the chunk, but no
/// longer than `patience`.
pub(crate) fn rewrite(
    inner: &Inner,
    chunk: ChunkId,
    goal: Goal,
    patience: Duration,
) -> Result<(), Error> {
    let _turn = inner.rewriting.begin(chunk, patience)?;
    check_whole(inner, chunk)?;
    let done = contain(|| run(inner, chunk, goal));
    let done = done.unwrap_or_else(|what| Err(Error::Damaged { chunk, what }));
    if done.is_err()
        && let Err(error) = inner.files.discard_draft(chunk)
    {
        tracing::warn!("cannot delete the draft of a failed rewrite of chunk {chunk}: {error}");
    }
    done.inspect_err(|error| inner.note_failed_rewrite(error))
}

/// Returns an error if the store has stopped, or if bytes of the chunk are known to be corrupt.
pub(super) fn check_whole(inner: &Inner, chunk: ChunkId) -> Result<(), Error> {
    inner.poison.check()?;
    match inner.replicas().wrong(chunk) {
        Some(what) => Err(Error::Damaged { chunk, what: what.to_owned() }),
        None => Ok(()),
    }
}

/// Rewrites a chunk's file if replaced segments have left much unused space in it.
pub(crate) fn shrink_wasteful(
    inner: &Inner,
    chunk: ChunkId,
    patience: Duration,
) -> Result<(), Error> {
    let Some(file) = inner.file(chunk)? else { return Ok(()) };
    let size = inner.files.size(chunk)?;
    let fits = |used| size <= used * WASTE_FACTOR + WASTE_BYTES_MIN;
    let used = file.manifest().bytes + file.deletes().listed_bytes() as u64;
    if fits(used) || fits(used + file.history_bytes()?) {
        return Ok(());
    }
    drop(file);
    rewrite(inner, chunk, Goal::Shrink, patience)
}

fn run(inner: &Inner, chunk: ChunkId, goal: Goal) -> Result<(), Error> {
    let file = open(inner, chunk)?;
    let purge = file.deletes().last_up_to(aged_up_to(inner, chunk)).is_some();
    if !purge && settled(&file, &goal) {
        return Ok(());
    }
    let only_purges = matches!(goal, Goal::Purge);
    let goal = match (goal, file.header().compression) {
        (Goal::Purge, Some(Compression { spec, .. })) => Goal::Compress(spec),
        (Goal::Purge, None) => Goal::Decompress,
        (goal, _) => goal,
    };
    let bytes = file.manifest().bytes;
    let work = Work::begin(inner, (chunk, file), goal);
    if only_purges && work.purge_in_place()? {
        return Ok(());
    }
    inner.check_free(FLUSH_RESERVE_BYTES + bytes)?;
    let mut draft = inner.files.draft(chunk)?;
    let rows = work.fill(&mut draft)?;
    work.finish(draft, rows)
}

/// Returns the last commit whose deletes are so old that no reader, with or without a lease, needs the deleted rows.
fn aged_up_to(inner: &Inner, chunk: ChunkId) -> Csn {
    let aged = inner.replicas().deletes_aged(chunk, inner.config.version_age, inner.times());
    aged.min(inner.kept_snapshot_of(chunk, Instant::now()))
}

fn open(inner: &Inner, chunk: ChunkId) -> Result<Arc<ChunkFile>, Error> {
    if let Some(file) = inner.file(chunk)? {
        return Ok(file);
    }
    // A chunk without rows can be compressed, too: the new file records the settings.
    let spec = inner.replicas().spec(chunk).ok_or_else(|| {
        Error::Rpc(RpcError::new(
            Code::NotFound,
            format_args!("chunk {chunk} does not exist on this node"),
        ))
    })?;
    inner.files.get_or_create(&inner.node, &spec)
}

/// Returns true if the file already has the requested form.
fn settled(file: &ChunkFile, goal: &Goal) -> bool {
    let FileHeader { manifest, compression, .. } = file.header();
    let rows = manifest.flushed.rows - manifest.removed;
    match goal {
        Goal::Compress(spec) => {
            let known = compression.is_some_and(|known| known.spec == *spec);
            known && manifest.compressed.is_some_and(|compressed| compressed.rows == rows)
        }
        Goal::Decompress => compression.is_none(),
        Goal::Shrink => false,
        Goal::Purge => true,
    }
}

/// A rewrite in progress.
pub(super) struct Work<'a> {
    pub(super) inner: &'a Inner,
    pub(super) chunk: ChunkId,
    pub(super) file: Arc<ChunkFile>,
    goal: Goal,
    /// The segments to rewrite. Flushes may add others to the file, but nobody else removes any.
    pub(super) segments: Segments,
    /// The range of segment numbers reserved for the new segments.
    pub(super) numbers: (u64, u64),
    /// The last commit in these segments.
    csn: Csn,
    /// The rows of all deletes up to this commit are dropped.
    pub(super) purged: Csn,
}

impl<'a> Work<'a> {
    fn begin(inner: &'a Inner, (chunk, file): (ChunkId, Arc<ChunkFile>), goal: Goal) -> Self {
        let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let segments = file.segments();
        let count = match goal {
            Goal::Shrink => 0,
            // Each new segment has at least one row.
            _ => segments.iter().map(|segment| segment.rows()).sum(),
        };
        let first = file.reserve(count);
        let numbers = (first, first + count);
        let csn = file.manifest().flushed.csn;
        let purged = match goal {
            Goal::Shrink => Csn(0),
            // Deletes that are flushed later concern rows that may have been copied by then.
            _ => aged_up_to(inner, chunk).min(csn),
        };
        Self { inner, chunk, file, goal, segments, numbers, csn, purged }
    }

    /// Writes the new segments and returns the number of their rows.
    fn fill(&self, draft: &mut Draft) -> Result<u64, Error> {
        if let Goal::Shrink = self.goal {
            for segment in self.segments.iter() {
                self.inner.check_free(FLUSH_RESERVE_BYTES)?;
                self.copy(draft, segment)?;
            }
            return Ok(self.segments.iter().map(|segment| segment.rows()).sum());
        }
        let compression = if let Goal::Compress(spec) = &self.goal { Some(spec) } else { None };
        let (mut next, mut rows) = (self.numbers.0, 0);
        for segments in by_schema(&self.segments) {
            rows += self.encode(segments, compression, &mut next, |number, encoded| {
                draft.add(number, &encoded)
            })?;
        }
        Ok(rows)
    }

    /// Sorts and encodes the remaining rows of segments with one schema, under the numbers from `next` on. Returns the number
    /// of these rows.
    pub(super) fn encode(
        &self,
        segments: Vec<Arc<Segment>>,
        compression: Option<&CompressionSpec>,
        next: &mut u64,
        mut put: impl FnMut(u64, EncodedSegment) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let spec = self.file.header().spec;
        let compression = compression.map(|own| own.with_series(&spec, &segments));
        let (order, how) = match &compression {
            Some(compression) => {
                let how = self.inner.encode_options(Effort::Strong, &compression.segment_by);
                (compression.order(&spec), how)
            }
            None => {
                let how = self.inner.encode_options(Effort::Fast, &spec.order_columns);
                (natural(&spec), how)
            }
        };
        let deletes = Deletes::at(self.purged, [self.file.deletes()]);
        let memory = self.inner.memory();
        let run_bytes_max = sorted_bytes_max(memory);
        let target = Target { order: &order, deletes: &deletes, run_bytes_max, memory };
        let Some(bands) = Bands::plan((self.file.as_ref(), self.chunk), segments, target)? else {
            return Ok(0);
        };
        let mut rows = 0;
        for band in 0..bands.count() {
            bands.read(band, |sorted| {
                rows += sorted.csns.len() as u64;
                let name = SegmentKey { file: self.file.manifest().file, segment: *next };
                for encoded in encode_run(self.chunk, name, sorted, how)? {
                    // Flushes use the same space meanwhile.
                    self.inner.check_free(FLUSH_RESERVE_BYTES)?;
                    put(*next, encoded)?;
                    *next += 1;
                }
                self.inner.check_open()
            })?;
        }
        assert!(*next <= self.numbers.1, "enough segment numbers were reserved");
        Ok(rows)
    }

    /// Copies a segment unchanged.
    fn copy(&self, draft: &mut Draft, segment: &Segment) -> Result<(), Error> {
        let bytes = segment.encoded_bytes();
        let _charge = reserve(self.inner.memory(), self.chunk, bytes, bytes)?;
        draft.add(segment.key().segment, &self.file.encoded(segment)?)
    }

    /// Returns the segments that were flushed since the rewrite began and are not in `copied` yet, and adds them to it.
    fn flushed(&self, copied: &mut BTreeSet<u64>) -> Vec<Arc<Segment>> {
        let segments = self.file.segments();
        let flushed = segments.iter().filter(|segment| copied.insert(segment.key().segment));
        flushed.map(Arc::clone).collect()
    }

    /// Adds the segments that were flushed meanwhile, and replaces the chunk's file by the draft.
    fn finish(self, mut draft: Draft, rows: u64) -> Result<(), Error> {
        let Self { inner, chunk, ref file, .. } = self;
        // The file is nearly complete. All of this takes too long for the write lock.
        draft.compact()?;
        let rewritten = (draft.bytes(), rows);
        draft.defer_syncs();
        let mut copied = self.segments.iter().map(|segment| segment.key().segment).collect();
        for segment in self.flushed(&mut copied) {
            self.copy(&mut draft, &segment)?;
        }
        draft.sync()?;
        let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        inner.check_open()?;
        check_in_use(inner, chunk, file)?;
        for segment in self.flushed(&mut copied) {
            // Flushes need this lock to free memory, so this must not wait for any.
            let _charge = inner.memory().take(segment.encoded_bytes() as usize);
            draft.add(segment.key().segment, &file.encoded(&segment)?)?;
        }
        draft.copy_others(file)?;
        let deletes = file.deletes();
        deletes.runs_after(self.purged).try_for_each(|run| draft.put_deletes(&run?))?;
        let header = self.header(&draft, rewritten, deletes.cost(self.purged.next()..));
        let replaced = inner.files.install(chunk, draft, &header)?;
        {
            let mut replicas = inner.replicas();
            inner.files.switch(chunk, replaced);
            replicas.rewritten(chunk, stored(&header.manifest));
        }
        // Copied segments keep their names.
        if !matches!(self.goal, Goal::Shrink) {
            inner.files.caches().retire(self.segments.iter().map(|segment| segment.key()));
        }
        save_manifest(inner, chunk, header.manifest)
    }

    /// Returns the header of the new file. `bytes` and `rows` are those of the rewritten segments, `deletes` is the cost
    /// of the remaining deletes.
    fn header(&self, draft: &Draft, (bytes, rows): (u64, u64), deletes: u64) -> FileHeader {
        let header = self.file.header();
        let read: u64 = self.segments.iter().map(|segment| segment.rows()).sum();
        let before = self.before(&header.manifest);
        let compressed = Compressed { csn: self.csn, rows, before, after: bytes };
        let (compression, compressed) = match &self.goal {
            Goal::Compress(spec) => {
                let compression = Compression { spec: spec.clone(), below: self.numbers.1 };
                (Some(compression), Some(compressed))
            }
            Goal::Shrink => (header.compression, header.manifest.compressed),
            Goal::Decompress | Goal::Purge => (None, None),
        };
        let horizon = self.file.deletes().last_up_to(self.purged);
        let manifest = Manifest {
            generation: header.manifest.generation + 1,
            segments: draft.segments(),
            bytes: draft.bytes(),
            removed: header.manifest.removed + (read - rows),
            horizon: horizon.unwrap_or(header.manifest.horizon),
            deletes,
            compressed,
            cold: None,
            ..header.manifest
        };
        let (garbage, deletes) = (Vec::new(), Vec::new());
        FileHeader { format: FORMAT, manifest, compression, deletes, garbage, ..header }
    }

    /// Returns the size of the rewritten rows before their first compression, in bytes.
    fn before(&self, manifest: &Manifest) -> u64 {
        let all: u64 = self.segments.iter().map(|segment| segment.encoded_bytes()).sum();
        match manifest.compressed {
            Some(Compressed { before, after, .. }) => before + all.saturating_sub(after),
            None => all,
        }
    }
}

/// Returns an error if another file has taken the place of this one. The caller holds the write lock.
pub(crate) fn check_in_use(
    inner: &Inner,
    chunk: ChunkId,
    file: &Arc<ChunkFile>,
) -> Result<(), Error> {
    match inner.file(chunk)? {
        Some(now) if Arc::ptr_eq(&now, file) => Ok(()),
        Some(_) => {
            let what = format!("the file of chunk {chunk} was replaced while it was rewritten");
            Err(Error::Overloaded(what))
        }
        None => {
            let gone = format_args!("chunk {chunk} was dropped");
            Err(Error::Rpc(RpcError::new(Code::NotFound, gone)))
        }
    }
}

/// Returns the decoded size up to which rows are sorted at once, in bytes.
pub(super) fn sorted_bytes_max(memory: &Memory) -> u64 {
    let limit = memory.limit() as u64;
    let share = (limit / SORTED_MEMORY_SHARE).clamp(*SORTED_BYTES.start(), *SORTED_BYTES.end());
    // Sorting takes twice as much. With little memory, half of it must be enough.
    share.min(limit / 4)
}

/// Waits for free memory and takes it: `wanted` bytes, or at least `least` if memory stays scarce. The caller must not
/// hold a lock that flushes need.
pub(super) fn reserve(
    memory: &Arc<Memory>,
    chunk: ChunkId,
    least: u64,
    wanted: u64,
) -> Result<Charge, Error> {
    let charge = memory.reserve(least as usize, wanted as usize, MEMORY_PATIENCE);
    charge.ok_or_else(|| {
        let limit = memory.limit();
        let used = memory.used();
        Error::Overloaded(format!(
            "out of memory for a rewrite of chunk {chunk}: cannot reserve {least} bytes, {used} of {limit} are in use"
        ))
    })
}

/// Groups segments by schema. Each group keeps the order of numbers.
fn by_schema(segments: &[Arc<Segment>]) -> Vec<Vec<Arc<Segment>>> {
    let mut groups: Vec<(SchemaRef, Vec<Arc<Segment>>)> = Vec::new();
    for segment in segments {
        match groups.iter_mut().find(|(schema, _)| schema == segment.schema()) {
            Some((_, group)) => group.push(Arc::clone(segment)),
            None => groups.push((Arc::clone(segment.schema()), vec![Arc::clone(segment)])),
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_has_one_turn() {
        let rewriting = Rewriting::default();
        let chunk = ChunkId(1);
        let turn = rewriting.begin(chunk, Duration::ZERO).expect("nobody has it");
        let refused = rewriting.begin(chunk, Duration::ZERO).expect_err("it is taken");
        assert!(matches!(refused, Error::Overloaded(_)), "{refused}");
        assert!(rewriting.begin(chunk, Duration::ZERO).is_err(), "asking takes it from nobody");
        assert!(rewriting.begin(ChunkId(2), Duration::ZERO).is_ok());
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| rewriting.begin(chunk, Duration::from_secs(60)).is_ok());
            drop(turn);
            assert!(waiting.join().expect("it does not panic"));
        });
        assert!(rewriting.begin(chunk, Duration::ZERO).is_ok());
    }
}
