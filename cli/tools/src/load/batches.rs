//! Cuts the rows of the files into batches, each of which becomes one COPY. Runs on a thread of its own.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::{Context, bail};
use bytes::Bytes;
use indicatif::ProgressBar;
use tokio::sync::mpsc;
use xxhash_rust::xxh3::Xxh3;

use super::{
    error_place::LineMap,
    file::InputFile,
    input::{
        record::{Record, RecordReader},
        source::ByteReader,
    },
    journal::{BatchEntry, BatchOutcome, ClusterMoment, RowPlace},
    row_encoder::RowEncoder,
};

/// Bytes sent as one message of a COPY.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// Pieces of a batch that wait for its connection.
const PIECES_AHEAD: usize = 8;

/// A part of a batch. Only [`BatchPiece::End`] commits, so a reader that dies commits nothing.
pub(crate) enum BatchPiece {
    Start(BatchEntry),
    Rows(Bytes),
    End(BatchEntry, Box<LineMap>),
    Failed(anyhow::Error),
}

/// Batches of a load, each a channel of pieces.
pub(crate) type Batches = mpsc::Receiver<anyhow::Result<mpsc::Receiver<BatchPiece>>>;

/// The rows of one file, read on demand: a full batch of a slow stream must not wait for the next row.
pub(super) struct RowCursor {
    file: Arc<InputFile>,
    encoder: RowEncoder,
    records: Box<dyn RecordReader>,
    record: Record,
    is_record_taken: bool,
    place: RowPlace,
    rows_taken: u64,
}

impl RowCursor {
    pub(super) fn new(
        position: usize,
        encoder: &RowEncoder,
        bytes: ByteReader,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            file: Arc::clone(&encoder.file),
            encoder: encoder.clone(),
            records: encoder.file.records(bytes)?,
            record: Record::default(),
            is_record_taken: true,
            place: (position, 0, 0),
            rows_taken: 0,
        })
    }

    /// Returns the place of the next row.
    #[inline]
    pub(super) fn peek(&mut self) -> anyhow::Result<Option<RowPlace>> {
        if self.is_record_taken {
            if !self.file.read_row(&mut *self.records, &mut self.record)? {
                return Ok(None);
            }
            let (file, line, in_line) = self.place;
            self.place =
                (file, self.record.line, if line == self.record.line { in_line + 1 } else { 0 });
            self.is_record_taken = false;
        }
        Ok(Some(self.place))
    }

    /// Appends the row that [`Self::peek`] has found; returns the number of its lines.
    #[inline]
    pub(super) fn take(&mut self, out: &mut Vec<u8>) -> anyhow::Result<usize> {
        self.is_record_taken = true;
        self.rows_taken += 1;
        self.encoder.encode(&self.record, self.rows_taken, self.file.names(&*self.records), out)
    }

    /// Appends the row after the one that was taken last, if its line is clean and in the buffer.
    #[inline]
    pub(super) fn take_clean(&mut self, out: &mut Vec<u8>) -> Option<RowPlace> {
        let window = self.records.standard_csv()?;
        let line = window.offer_line(|text| self.encoder.encode_clean_line(text, out))?;
        self.place = (self.place.0, line, 0);
        self.rows_taken += 1;
        Some(self.place)
    }

    /// Moves to the first row at or after a place.
    pub(super) fn seek(&mut self, wanted: RowPlace) -> anyhow::Result<()> {
        while self.peek()?.is_some_and(|place| place < wanted) {
            self.take(&mut Vec::new())?;
        }
        Ok(())
    }

    /// Reads up to `entry.rows` rows that lie before `end`, and returns the entry with what it has read.
    fn read_batch(
        &mut self,
        mut entry: BatchEntry,
        end: Option<RowPlace>,
        mut give: impl FnMut(Bytes) -> anyhow::Result<()>,
    ) -> anyhow::Result<(BatchEntry, LineMap)> {
        let rows_max = std::mem::take(&mut entry.rows);
        let mut lines = LineMap::new();
        let mut hash = Xxh3::new();
        loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES + PIECE_BYTES / 8);
            while piece.len() < PIECE_BYTES && entry.rows < rows_max {
                let copy_lines =
                    if entry.rows > 0 && end.is_none() && self.take_clean(&mut piece).is_some() {
                        1
                    } else if self.peek()?.is_some_and(|place| end.is_none_or(|end| place < end)) {
                        self.take(&mut piece)?
                    } else {
                        break;
                    };
                (_, entry.last_line, _) = self.place;
                lines.add_row(entry.last_line, copy_lines)?;
                entry.rows += 1;
            }
            if piece.is_empty() {
                return Ok((BatchEntry { hash: hash.digest(), ..entry }, lines));
            }
            hash.update(&piece);
            // The server limits the size of a message.
            let mut piece = Bytes::from(piece);
            while !piece.is_empty() {
                give(piece.split_to(piece.len().min(2 * PIECE_BYTES)))?;
            }
        }
    }
}

/// The plan for cutting all files.
pub(super) struct BatchCutter {
    pub(super) encoders: Arc<[RowEncoder]>,
    pub(super) rows_max: u64,
    /// Batches of earlier runs.
    pub(super) earlier: BTreeMap<RowPlace, BatchEntry>,
    pub(super) started: ClusterMoment,
    pub(super) progress: ProgressBar,
}

type BatchSender = mpsc::Sender<anyhow::Result<mpsc::Receiver<BatchPiece>>>;

impl BatchCutter {
    /// Starts the thread, which stops early if the receiver is gone.
    pub(super) fn start(self, batches_ahead: usize) -> Batches {
        let (give, batches) = mpsc::channel(batches_ahead);
        let give_error = give.clone();
        let cutting = tokio::task::spawn_blocking(move || {
            self.for_each_file(|position, encoder| self.check_unchanged(position, encoder))?;
            self.for_each_file(|position, encoder| self.cut_file(position, encoder, &give))
        });
        tokio::spawn(async move {
            if let Err(error) = cutting.await.context("the reader ended unexpectedly").flatten()
                && !error.is::<AlreadyReported>()
            {
                // The receiver may be gone after an error of its own.
                drop(give_error.send(Err(error)).await);
            }
        });
        batches
    }

    fn for_each_file(
        &self,
        work: impl Fn(usize, &RowEncoder) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut files = self.encoders.iter().enumerate();
        files.try_for_each(|(at, encoder)| {
            work(at, encoder).with_context(|| encoder.file.source.name.clone())
        })
    }

    /// Checks that the committed batches still have their rows at their places.
    fn check_unchanged(&self, position: usize, encoder: &RowEncoder) -> anyhow::Result<()> {
        let mut entries = self.earlier.range((position, 0, 0)..(position + 1, 0, 0)).peekable();
        if entries.peek().is_none() {
            return Ok(());
        }
        let mut rows = RowCursor::new(position, encoder, encoder.file.source.preview()?)?;
        for (place, entry) in entries {
            rows.seek(*place)?;
            // For a batch with an unknown outcome, the cluster compares the rows.
            let is_unchanged = rows.peek()? == Some(*place)
                && (entry.outcome == BatchOutcome::Unknown
                    || rows.read_batch(*entry, None, |_| Ok(()))?.0.hash == entry.hash);
            if !is_unchanged {
                bail!(
                    "{}s {} to {} differ from those that were loaded; keep the options, and mend or empty a bad line instead of removing it",
                    encoder.file.unit(),
                    entry.first_line,
                    entry.last_line
                );
            }
        }
        Ok(())
    }

    fn cut_file(
        &self,
        position: usize,
        encoder: &RowEncoder,
        give: &BatchSender,
    ) -> anyhow::Result<()> {
        let source = &encoder.file.source;
        let announced = encoder.describe();
        let bytes_before = self.progress.position();
        let mut rows = RowCursor::new(
            position,
            encoder,
            Box::new(self.progress.wrap_read(source.read_all()?)),
        )?;
        while let Some(place) = rows.peek()? {
            let entry = self.entry_at(place, rows.rows_taken);
            let mut later = self.earlier.range(place..).map(|(place, _)| *place);
            let end = later.find(|later| *later > place);
            if entry.outcome == BatchOutcome::Committed {
                rows.read_batch(entry, end, |_| Ok(()))?;
                continue;
            }
            let (pieces, batch) = mpsc::channel(PIECES_AHEAD);
            let send = |piece| {
                pieces.blocking_send(piece).map_err(|_| anyhow::Error::msg(AlreadyReported))
            };
            give.blocking_send(Ok(batch)).map_err(|_| anyhow::Error::msg(AlreadyReported))?;
            send(BatchPiece::Start(entry))?;
            match rows.read_batch(entry, end, |bytes| send(BatchPiece::Rows(bytes))) {
                Ok((entry, lines)) => send(BatchPiece::End(entry, Box::new(lines)))?,
                Err(error) => {
                    send(BatchPiece::Failed(error.context(source.name.clone())))?;
                    bail!(AlreadyReported);
                }
            }
        }
        if let Some(size) = source.size {
            self.progress.set_position(bytes_before + size);
        }
        for fact in rows.encoder.describe().iter().filter(|fact| !announced.contains(fact)) {
            self.progress.suspend(|| note!("{}: found later: {fact}", source.name));
        }
        Ok(())
    }

    /// Returns the earlier batch that starts at a place, or a new one.
    fn entry_at(&self, place: RowPlace, first_row: u64) -> BatchEntry {
        let (file, first_line, first_in_line) = place;
        self.earlier.get(&place).copied().unwrap_or_else(|| BatchEntry {
            file,
            first_row,
            rows: self.rows_max,
            first_line,
            last_line: first_line,
            first_in_line,
            hash: 0,
            write_id: uuid::Uuid::new_v4().as_u128(),
            sent_after: self.started,
            outcome: BatchOutcome::Failed,
        })
    }
}

/// Ends the thread when a connection has the error to report.
#[derive(Debug)]
struct AlreadyReported;

impl std::fmt::Display for AlreadyReported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the load has stopped")
    }
}
