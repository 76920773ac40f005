//! Finds the line of the file for an error of the server.

use std::{
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write},
    time::Duration,
};

use anyhow::anyhow;
use bytes::Bytes;
use futures::SinkExt;
use tempfile::SpooledTempFile;
use tokio::sync::mpsc;
use tokio_postgres::{Client, error::DbError};

use super::{
    batches::{PIECE_BYTES, RowCursor},
    journal::BatchEntry,
    row_encoder::RowEncoder,
};

/// Time after which the search for a row gives up, and the message names the lines of the batch.
const SEARCH_TIME: Duration = Duration::from_secs(30);
/// Bytes that the search tries at once.
const SEARCH_STEP_BYTES: usize = 2 << 20;
const MAP_MEMORY_BYTES: usize = 1 << 20;

/// The file's line for each line of a COPY. It stores the pairs at which the two stop rising together.
pub(crate) struct LineMap {
    jumps: BufWriter<SpooledTempFile>,
    copy_lines: u64,
    next_file_line: u64,
}

impl LineMap {
    pub(super) fn new() -> Self {
        Self {
            jumps: BufWriter::new(SpooledTempFile::new(MAP_MEMORY_BYTES)),
            copy_lines: 0,
            next_file_line: 0,
        }
    }

    #[inline]
    pub(super) fn add_row(&mut self, file_line: u64, copy_lines: usize) -> io::Result<()> {
        for _ in 0..copy_lines {
            self.copy_lines += 1;
            if file_line != self.next_file_line {
                self.jumps
                    .write_all([self.copy_lines, file_line].map(u64::to_le_bytes).as_flattened())?;
            }
            self.next_file_line = file_line + 1;
        }
        Ok(())
    }

    fn file_line(self, copy_line: u64) -> io::Result<u64> {
        let mut jumps = BufReader::new(self.jumps.into_inner()?);
        jumps.rewind()?;
        let mut line = 0;
        while !jumps.fill_buf()?.is_empty() {
            let mut pair = [[0; 8]; 2];
            jumps.read_exact(pair.as_flattened_mut())?;
            let [from, to] = pair.map(u64::from_le_bytes);
            let Some(distance) = copy_line.checked_sub(from) else { break };
            line = to + distance;
        }
        Ok(line)
    }
}

/// A batch that the server has refused.
pub(super) struct RefusedBatch {
    pub(super) entry: BatchEntry,
    pub(super) lines: Box<LineMap>,
    pub(super) error: DbError,
}

impl RefusedBatch {
    /// Returns the error with its place in the file. The connection is not usable afterwards.
    pub(super) async fn explain(self, client: Client, encoder: &RowEncoder) -> anyhow::Error {
        let Self { entry, lines, mut error } = self;
        let mut line = copy_line(&error).and_then(|line| lines.file_line(line).ok());
        let is_about_row =
            ["22", "23", "P0"].iter().any(|class| error.code().code().starts_with(class));
        // A search that fails leaves the less exact message.
        if line.is_none()
            && is_about_row
            && let Ok(Ok(Some(found))) =
                tokio::time::timeout(SEARCH_TIME, search_row(&client, encoder, entry)).await
        {
            line = Some(found.0);
            error = found.1;
        }
        let unit = encoder.file.unit();
        let place = line.map_or_else(
            || format!("{unit}s {} to {}", entry.first_line, entry.last_line),
            |line| format!("{unit} {line}"),
        );
        let column =
            copy_context(&error).and_then(|context| Some(context.split_once(", column ")?.1));
        let column =
            column.or(error.column()).map(|name| format!(", column {name}")).unwrap_or_default();
        anyhow!("{}: {place}{column}: {}", encoder.file.source.name, server_message(&error))
    }
}

/// Returns an error of the server with its detail and hint, each of a length that a person reads.
pub(crate) fn server_message(error: &DbError) -> String {
    let parts = [Some(error.message()), error.detail(), error.hint()].into_iter().flatten();
    let parts =
        parts.map(|part| part.split_at(part.floor_char_boundary(400)).0.trim_end_matches('.'));
    parts.collect::<Vec<_>>().join("; ")
}

/// Returns `COPY t, line 3, column c`, without the value after it.
fn copy_context(error: &DbError) -> Option<&str> {
    error.where_().filter(|context| context.starts_with("COPY "))?.split(": \"").next()
}

fn copy_line(error: &DbError) -> Option<u64> {
    copy_context(error)?.split_once(", line ")?.1.split(',').next()?.parse().ok()
}

/// Finds the first row that violates a constraint, for which the server knows no line. It sends the batch again in a
/// transaction that never commits, and halves the part that fails.
async fn search_row(
    client: &Client,
    encoder: &RowEncoder,
    entry: BatchEntry,
) -> anyhow::Result<Option<(u64, DbError)>> {
    let statement = encoder.statement();
    let (give, mut steps) = mpsc::channel(1);
    let encoder = encoder.clone();
    tokio::task::spawn_blocking(move || read_steps(&encoder, entry, &give));
    client.batch_execute("RESET hypertide.write_id; BEGIN; SET CONSTRAINTS ALL IMMEDIATE").await?;
    while let Some(step) = steps.recv().await {
        let mut parts = vec![step.as_slice()];
        while let Some(rows) = parts.pop() {
            let Some(error) = try_rows(client, &statement, rows).await? else { continue };
            if let [(line, _)] = rows {
                return Ok(Some((*line, error)));
            }
            let (first, second) = rows.split_at(rows.len() / 2);
            parts.extend([second, first]);
        }
    }
    Ok(None)
}

/// The line and the text of a row.
type NumberedRow = (u64, Vec<u8>);

fn read_steps(
    encoder: &RowEncoder,
    entry: BatchEntry,
    give: &mpsc::Sender<Vec<NumberedRow>>,
) -> anyhow::Result<()> {
    let mut rows = RowCursor::new(entry.file, encoder, encoder.file.source.preview()?)?;
    rows.seek(entry.place())?;
    let mut step = Vec::new();
    let mut bytes = 0;
    for left in (0..entry.rows).rev() {
        let Some((_, line, _)) = rows.peek()? else { break };
        let mut text = Vec::new();
        rows.take(&mut text)?;
        bytes += text.len();
        step.push((line, text));
        if bytes >= SEARCH_STEP_BYTES || left == 0 {
            give.blocking_send(std::mem::take(&mut step))?;
            bytes = 0;
        }
    }
    Ok(())
}

async fn try_rows(
    client: &Client,
    statement: &str,
    rows: &[NumberedRow],
) -> anyhow::Result<Option<DbError>> {
    client.batch_execute("SAVEPOINT search").await?;
    let mut sink = std::pin::pin!(client.copy_in(statement).await?);
    let text: Vec<u8> = rows.iter().flat_map(|(_, text)| text).copied().collect();
    for piece in text.chunks(PIECE_BYTES) {
        sink.send(Bytes::copy_from_slice(piece)).await?;
    }
    let Err(error) = sink.finish().await else { return Ok(None) };
    client.batch_execute("ROLLBACK TO search").await?;
    Ok(Some(error.as_db_error().cloned().ok_or(error)?))
}
