//! Merges the segments chosen by [`super::plan`] into one, inside the chunk's file and in one transaction.
//!
//! Like a rewrite, a merge holds the write lock only at its beginning and at its end. Flushes go on in between.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use hypertide_proto::ids::ChunkId;

use super::{
    plan::{Candidate, plan},
    rewrite::{check_in_use, check_whole, reserve, sorted_bytes_max},
};
use crate::{
    Error,
    segment::{Effort, EncodedSegment, Segment, SegmentKey},
    store::{
        Inner,
        block_reader::BlockReader,
        contain::contain,
        file::{ChunkFile, Write},
        flush::{FLUSH_RESERVE_BYTES, encode_run, save_manifest},
        memory::Charge,
        order::natural,
        sort::{Unsorted, sort},
    },
};

/// A merge is postponed if the free memory is less than the largest worthwhile merge takes, divided by this number.
const MEMORY_SHARE_MIN: u64 = 8;

/// Merges small segments of a chunk if it has many. Waits while others rewrite the chunk, but no longer than `patience`.
pub(crate) fn merge(inner: &Inner, chunk: ChunkId, patience: Duration) -> Result<(), Error> {
    // While the file is being rewritten, its segments must not change.
    let _turn = inner.rewriting.begin(chunk, patience)?;
    check_whole(inner, chunk)?;
    let merged = contain(|| match Merge::begin(inner, chunk)? {
        Some(merge) => merge.finish(merge.encode()?),
        None => Ok(()),
    });
    let merged = merged.unwrap_or_else(|what| Err(Error::Damaged { chunk, what }));
    merged.inspect_err(|error| inner.note_failed_rewrite(error))
}

/// A merge in progress.
struct Merge<'a> {
    inner: &'a Inner,
    chunk: ChunkId,
    file: Arc<ChunkFile>,
    /// The segments to merge, in order of their numbers.
    chosen: Vec<Arc<Segment>>,
    /// The name reserved for the merged segment.
    name: SegmentKey,
    /// Memory reserved for the rows and for their sorted copy.
    _charge: Charge,
}

impl<'a> Merge<'a> {
    /// Chooses the segments to merge; `None` if no merge is worthwhile.
    fn begin(inner: &'a Inner, chunk: ChunkId) -> Result<Option<Self>, Error> {
        let Some(file) = inner.file(chunk)? else { return Ok(None) };
        let segments = file.segments();
        let header = file.header();
        // Compressed segments are merged only by the next compression.
        let below = header.compression.as_ref().map_or(0, |compression| compression.below);
        let candidate = |segment: &Arc<Segment>| Candidate {
            segment: segment.key().segment,
            rows: segment.rows(),
            bytes: segment.decoded_bytes(),
            schema: Arc::clone(segment.schema()),
        };
        let open = segments.iter().filter(|segment| {
            segment.key().segment >= below && !header.manifest.is_cold(segment.key().segment)
        });
        let candidates: Vec<Candidate> = open.map(candidate).collect();
        let Some((chosen, charge)) = choose(inner, chunk, &candidates)? else { return Ok(None) };
        let chosen = segments.iter().filter(|segment| chosen.contains(&segment.key().segment));
        let chosen: Vec<Arc<Segment>> = chosen.map(Arc::clone).collect();
        let bytes: u64 = chosen.iter().map(|segment| segment.encoded_bytes()).sum();
        inner.check_free(FLUSH_RESERVE_BYTES + bytes)?;
        let segment = {
            let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
            file.reserve(1)
        };
        let name = SegmentKey { file: header.manifest.file, segment };
        Ok(Some(Self { inner, chunk, file, chosen, name, _charge: charge }))
    }

    /// Reads, sorts and encodes the rows.
    fn encode(&self) -> Result<Vec<EncodedSegment>, Error> {
        let Self { chunk, ref file, .. } = *self;
        let (mut batches, mut csns) = (Vec::new(), Vec::new());
        for segment in &self.chosen {
            let mut blocks = BlockReader::of(file, chunk);
            for block in 0..segment.block_count() {
                batches.push(blocks.rows(segment, block)?);
                csns.extend(blocks.csns(segment, block)?);
            }
        }
        let Some(schema) = self.chosen.first().map(|segment| Arc::clone(segment.schema())) else {
            return Ok(Vec::new());
        };
        let spec = file.header().spec;
        let sorted = sort(&natural(&spec), Unsorted { schema, batches, csns });
        let sorted = sorted.map_err(|error| {
            Error::Invalid(format!("cannot merge segments of chunk {chunk}: {error}"))
        })?;
        let how = self.inner.encode_options(Effort::Fast, &spec.order_columns);
        let encoded = encode_run(chunk, self.name, sorted, how)?;
        assert!(encoded.len() <= 1, "the plan limits the rows to those of one segment");
        Ok(encoded)
    }

    /// Replaces the segments by the merged one.
    fn finish(&self, added: Vec<EncodedSegment>) -> Result<(), Error> {
        let Self { inner, chunk, ref file, .. } = *self;
        let _writing = inner.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let replaced = self.chosen.iter().map(|segment| segment.key().segment).collect();
        let (first, flushed) = (Some(self.name.segment), file.manifest().flushed);
        write_in_place(inner, chunk, file, Write { first, added, replaced, ..Write::to(flushed) })
    }
}

/// Replaces segments of a file, whose flushed position stays. The caller holds the write lock.
pub(super) fn write_in_place(
    inner: &Inner,
    chunk: ChunkId,
    file: &Arc<ChunkFile>,
    write: Write,
) -> Result<(), Error> {
    inner.check_open()?;
    check_in_use(inner, chunk, file)?;
    let id = file.manifest().file;
    let replaced = write.replaced.clone();
    let written =
        file.write(file.header().spec, Write { flushed: file.manifest().flushed, ..write })?;
    let (manifest, stored) = (written.manifest(), written.stored());
    {
        let mut replicas = inner.replicas();
        file.publish(written);
        replicas.rewritten(chunk, stored);
    }
    inner
        .files
        .caches()
        .retire(replaced.into_iter().map(|segment| SegmentKey { file: id, segment }));
    save_manifest(inner, chunk, manifest)
}

/// Chooses the segments to merge, and reserves the memory for it. If memory is scarce, fewer segments are chosen.
fn choose(
    inner: &Inner,
    chunk: ChunkId,
    candidates: &[Candidate],
) -> Result<Option<(Vec<u64>, Charge)>, Error> {
    let chosen = plan(candidates, sorted_bytes_max(inner.memory()));
    let chosen_bytes = candidates.iter().filter(|one| chosen.contains(&one.segment));
    let bytes: u64 = chosen_bytes.map(|one| one.bytes).sum();
    if chosen.is_empty() {
        return Ok(None);
    }
    // Sorting copies the rows.
    let charge = reserve(inner.memory(), chunk, 2 * bytes / MEMORY_SHARE_MIN, 2 * bytes)?;
    let chosen = match charge.bytes() as u64 / 2 {
        fitting if fitting < bytes => plan(candidates, fitting),
        _ => chosen,
    };
    if chosen.is_empty() {
        let what = format!("out of memory for a merge in chunk {chunk}, which takes {bytes} bytes");
        return Err(Error::Overloaded(what));
    }
    Ok(Some((chosen, charge)))
}
