//! Sender of a replica transfer: takes a consistent snapshot of the replica and sends it piece by piece.

use std::{sync::Arc, time::Duration};

use arrow::{
    array::BooleanArray,
    compute::{concat_batches, filter_record_batch},
};
use hypertide_proto::{
    ids::{ChunkId, Csn},
    version::ClusterVersion,
};

use super::{Digest, History, Inner, PIECE_COMMITS, Piece, Start, Wanted};
use crate::{
    ChunkSpec, Error,
    chunk::{Commit, Standing, last_reserved},
    scan::Source,
    segment::{SEGMENT_ROWS_MAX, Segment, SegmentKey, encode},
    store::{
        block_reader::BlockReader,
        directory_format::format_of,
        file::{ChunkFile, segment_error},
        sort::Sorted,
        spill::sort_in_slices,
    },
    tables::{self, Compression, FileHeader, Heritage, Point},
    tombstone::{DeleteLog, DeleteRun},
};

/// Pause between two attempts while a chunk's file is being replaced.
const PICTURE_PAUSE: Duration = Duration::from_micros(100);

/// A consistent snapshot of a replica, ready to be sent.
#[derive(Debug)]
pub(crate) struct Outgoing {
    chunk: ChunkId,
    /// Known if there are recent rows.
    spec: Option<ChunkSpec>,
    pub(crate) start: Start,
    /// Deletes that do not fit into the start.
    further_deletes: Vec<DeleteRun>,
    history: History,
    source: Option<Source>,
    recent: Vec<Commit>,
    /// File id in the names of segments that exist only during the transfer.
    passing: [u8; 16],
    passed: u64,
    pub(super) inner: Arc<Inner>,
}

/// Takes the snapshot; `None` if the requested commits are not applied yet. `deletes_bytes_max` is the maximum size of the
/// deletes in one piece.
pub(super) fn prepare(
    inner: &Arc<Inner>,
    wanted: Wanted,
    deletes_bytes_max: usize,
    delta_bytes_max: u64,
) -> Result<Option<Outgoing>, Error> {
    let (standing, source, stored) = picture(inner, wanted.chunk)?;
    let applied = standing.applied;
    let least = wanted.from.map_or(wanted.to, |(csn, _)| csn.max(wanted.to));
    if applied.csn < least {
        return Ok(None);
    }
    let mut oldest = wanted.from.map_or(Csn(0), |(csn, _)| csn);
    if wanted.to > Csn(0) {
        oldest = oldest.min(wanted.to);
    }
    let history = inner.history(wanted.chunk, &standing, oldest)?;
    // Without its history, a chunk can still be sent as a whole, but not as a delta.
    let history = history.unwrap_or_else(|| History::at(applied));
    check_chain(wanted, &history)?;
    let delta = wanted.from.filter(|(csn, _)| *csn > Csn(0)).and_then(|from| history.after(from));
    let delta = delta.filter(|delta| {
        delta_bytes(source.as_ref(), &standing.recent, delta.start().csn) <= delta_bytes_max
    });
    // This replica may have purged deleted rows that the receiver still has.
    let horizon = stored.as_ref().map_or(Csn(0), |(header, _)| header.manifest.horizon);
    let delta = delta.filter(|delta| horizon <= delta.start().csn);
    let whole = delta.is_none();
    let history = delta.unwrap_or(history);
    let start_at = if whole { Csn(0) } else { history.start().csn };
    let recent: Vec<Commit> =
        standing.recent.into_iter().filter(|commit| commit.csn > start_at).collect();
    let mut heritage = heritage(stored, &recent, (whole, source.as_ref()), start_at)?;
    if inner.node.identity().format >= format_of(ClusterVersion::CONCURRENT_CLIENTS) {
        heritage.reservations = inner.replicas().recent_reservations(wanted.chunk, applied.csn);
    }
    let mut further_deletes = heritage.deletes.split(deletes_bytes_max);
    heritage.deletes = further_deletes.remove(0);
    let start = Start {
        whole,
        chunk: wanted.chunk,
        from: history.start(),
        to: applied,
        bytes: delta_bytes(source.as_ref(), &recent, start_at),
        heritage,
    };
    Ok(Some(Outgoing {
        chunk: wanted.chunk,
        spec: standing.spec,
        start,
        further_deletes,
        history,
        source,
        recent,
        passing: inner.files.disk().draw_id(),
        passed: 0,
        inner: Arc::clone(inner),
    }))
}

/// Returns the state that the receiver inherits beside commits and segments.
fn heritage(
    stored: Option<StoredState>,
    recent: &[Commit],
    (whole, source): (bool, Option<&Source>),
    from: Csn,
) -> Result<Heritage, Error> {
    let mut heritage = Heritage::default();
    if let Some((FileHeader { manifest, compression, .. }, log)) = stored {
        // Flushes may have added later ones since the picture was taken.
        heritage.deletes = log.to_run(from.next()..=manifest.flushed.csn)?;
        heritage.deleted = manifest.deleted;
        if whole {
            heritage.removed = manifest.removed;
            heritage.horizon = manifest.horizon;
            heritage.compressed = manifest.compressed;
            heritage.compression = compression.map(|Compression { spec, below }| {
                let segments = source.iter().flat_map(|source| source.segments.iter());
                let compressed = segments.filter(|segment| segment.key().segment < below);
                (spec, compressed.count() as u64)
            });
        }
    }
    heritage.deleted = heritage.deleted.max(last_reserved(recent));
    let recent: Vec<_> = recent.iter().flat_map(Commit::deletes).collect();
    heritage.deletes.append(DeleteRun::of(&recent)?);
    Ok(heritage)
}

/// A replica's state in memory, its segments, and the rest of its file.
type Picture = (Standing, Option<Source>, Option<StoredState>);
/// The header of a file, and the deletes that belong to its segments. A purge replaces all three.
type StoredState = (FileHeader, Arc<DeleteLog>);

fn picture(inner: &Inner, chunk: ChunkId) -> Result<Picture, Error> {
    loop {
        inner.check_open()?;
        if let Some(what) = inner.replicas().damage(chunk) {
            return Err(Error::Damaged { chunk, what: what.to_owned() });
        }
        let file = inner.file(chunk);
        let file = file.inspect_err(|error| inner.note_damage(error))?;
        let replicas = inner.replicas();
        // A chunk without commits may be absent here, and there is nothing to send.
        let standing = replicas.standing(chunk).unwrap_or_default();
        let flushed = file.as_ref().map_or(Point::default(), |file| file.manifest().flushed);
        if flushed != standing.stored.flushed {
            // The first flush or a rewrite changed the file in between.
            drop(replicas);
            std::thread::sleep(PICTURE_PAUSE);
            inner.check_open()?;
            continue;
        }
        let stored = file.as_ref().map(|file| (file.header(), file.deletes()));
        let source = file.map(|file| Source { segments: file.segments(), file });
        drop(replicas);
        if standing.damaged {
            let what = inner.replicas().wrong(chunk).unwrap_or_default().to_owned();
            return Err(Error::Damaged { chunk, what });
        }
        return Ok((standing, source, stored));
    }
}

/// Refuses to send a replica whose chain differs from the catalog's.
fn check_chain(wanted: Wanted, history: &History) -> Result<(), Error> {
    let Some(expected) = wanted.chain else { return Ok(()) };
    match history.point_at(wanted.to) {
        Some(point) if point.chain != expected => {
            let (csn, found) = (wanted.to, point.chain);
            let what =
                format!("its chain at commit {csn} is {found:032x} instead of {expected:032x}");
            Err(Error::Damaged { chunk: wanted.chunk, what })
        }
        _ => Ok(()),
    }
}

/// Estimates the encoded size of the blocks and spilled parts with rows after `from`, in bytes.
fn delta_bytes(source: Option<&Source>, recent: &[Commit], from: Csn) -> u64 {
    let segments = source.iter().flat_map(|source| source.segments.iter());
    segments
        .map(|segment| {
            let blocks = segment.block_count() as u64;
            let newer = newer_blocks(segment, from).count() as u64;
            (segment.encoded_bytes() * newer).checked_div(blocks).unwrap_or(0)
        })
        .chain(recent.iter().filter(|commit| commit.csn > from).map(Commit::spill_file_bytes))
        .sum()
}

fn newer_blocks(segment: &Segment, from: Csn) -> impl Iterator<Item = usize> {
    let newer = move |block: &usize| {
        segment.block_csn_range(*block).is_none_or(|(_, greatest)| greatest > from)
    };
    (0..segment.block_count()).filter(newer)
}

impl Outgoing {
    /// Sends all pieces in order; stops at the first error of `put`.
    pub(crate) fn send(
        mut self,
        mut put: impl FnMut(Piece) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let inner = Arc::clone(&self.inner);
        let mut digest = Digest::default();
        let sent = self.send_all(&mut |piece| {
            digest.add(&piece);
            put(piece)
        });
        sent.inspect_err(|error| {
            if let Error::Damaged { chunk, what } = error {
                tracing::error!("cannot copy a chunk to another replica: {error}");
                inner.replicas().mark_suspect(*chunk, what);
            }
        })?;
        put(Piece::End(digest.end()))
    }

    fn send_all(&mut self, put: &mut dyn FnMut(Piece) -> Result<(), Error>) -> Result<(), Error> {
        put(Piece::Start(self.start.clone()))?;
        for run in std::mem::take(&mut self.further_deletes) {
            put(Piece::Deletes(tables::pack(&run).into()))?;
        }
        for commits in self.history.commits().chunks(PIECE_COMMITS) {
            put(Piece::Commits(commits.to_vec()))?;
        }
        let from = if self.start.whole { Csn(0) } else { self.start.from.csn };
        if let Some(Source { file, segments, .. }) = self.source.take() {
            for segment in segments.iter() {
                let (least, greatest) = segment.csn_range();
                if least > from || self.start.whole {
                    self.send_as_is(&file, segment, put)?;
                } else if greatest > from {
                    let newer = self.newer_rows(&file, segment, from)?;
                    self.send_rows(newer, put)?;
                }
            }
        }
        let Some(spec) = self.spec.take() else { return Ok(()) };
        let inner = Arc::clone(&self.inner);
        let recent = std::mem::take(&mut self.recent);
        sort_in_slices(&inner, &spec, &recent, |run| self.send_rows(Some(run), put))
    }

    fn send_as_is(
        &self,
        file: &ChunkFile,
        segment: &Segment,
        put: &mut dyn FnMut(Piece) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let header = segment.header_bytes().map_err(|error| segment_error(self.chunk, error))?;
        put(Piece::Segment(segment.key(), header.into()))?;
        for extent in 0..segment.extent_count() {
            put(Piece::Extent(file.read_extent(segment.key().segment, extent)?))?;
        }
        Ok(())
    }

    /// Returns the rows of a segment that were committed after `from`.
    fn newer_rows(
        &self,
        file: &ChunkFile,
        segment: &Segment,
        from: Csn,
    ) -> Result<Option<Sorted>, Error> {
        let damaged = |what: String| Error::Damaged { chunk: self.chunk, what };
        let (mut batches, mut csns) = (Vec::new(), Vec::new());
        let mut reader = BlockReader::of(file, self.chunk);
        for block in newer_blocks(segment, from) {
            let batch = reader.rows(segment, block)?;
            let all = reader.csns(segment, block)?;
            let newer: BooleanArray = all.iter().map(|csn| Some(*csn > from.0)).collect();
            let batch = filter_record_batch(&batch, &newer);
            batches.push(batch.map_err(|error| damaged(error.to_string()))?);
            csns.extend(all.into_iter().filter(|csn| *csn > from.0));
        }
        let rows = concat_batches(segment.schema(), &batches);
        let rows = rows.map_err(|error| damaged(error.to_string()))?;
        Ok((rows.num_rows() > 0).then_some(Sorted { rows, csns }))
    }

    /// Sends rows as segments that exist only during the transfer.
    fn send_rows(
        &mut self,
        rows: Option<Sorted>,
        put: &mut dyn FnMut(Piece) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(Sorted { rows, csns }) = rows else { return Ok(()) };
        let mut start = 0;
        for csns in csns.chunks(SEGMENT_ROWS_MAX) {
            let key = SegmentKey { file: self.passing, segment: self.passed };
            self.passed += 1;
            let encoded = encode(key, &rows.slice(start, csns.len()), csns);
            let encoded = encoded.map_err(|error| segment_error(self.chunk, error))?;
            start += csns.len();
            put(Piece::Segment(key, encoded.header.into()))?;
            for extent in encoded.extents {
                put(Piece::Extent(extent.into()))?;
            }
        }
        Ok(())
    }
}
