//! Sends batches over several connections, and says after a failure which rows are committed.

use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use futures::SinkExt;
use hypertide_client::format::count;
use tokio::sync::{mpsc, watch};
use tokio_postgres::{
    Client, CopyInSink,
    error::{DbError, Severity},
};

use super::{
    batches::{BatchPiece, Batches},
    error_place::{LineMap, RefusedBatch, server_message},
    journal::{BatchEntry, BatchOutcome, Journal},
    row_encoder::RowEncoder,
};

/// Time for which an interrupted load waits for the outcome of its commits.
const STOP_TIME: std::time::Duration = std::time::Duration::from_secs(10);

/// The state that the connections of a load share.
pub(super) struct CopySender {
    encoders: Arc<[RowEncoder]>,
    journal: Mutex<Journal>,
    /// True after an error: the other connections end with their current batch.
    has_failed: watch::Sender<bool>,
    /// True after a signal: they also give that up, unless it is committing.
    pub(super) is_interrupted: watch::Sender<bool>,
}

enum SendFailure {
    Refused(Box<RefusedBatch>),
    Other(anyhow::Error),
}

impl From<anyhow::Error> for SendFailure {
    fn from(error: anyhow::Error) -> Self {
        Self::Other(error)
    }
}

type OpenCopy = std::pin::Pin<Box<CopyInSink<Bytes>>>;

impl CopySender {
    pub(super) fn new(encoders: Arc<[RowEncoder]>, journal: Journal) -> Self {
        Self {
            encoders,
            journal: Mutex::new(journal),
            has_failed: watch::Sender::new(false),
            is_interrupted: watch::Sender::new(false),
        }
    }

    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().expect("no holder panics")
    }

    fn encoder(&self, entry: &BatchEntry) -> &RowEncoder {
        self.encoders.get(entry.file).expect("the journal was checked against the files")
    }

    /// Sends all batches; returns the number of their rows.
    pub(super) async fn send_all(
        &self,
        batches: Batches,
        clients: Vec<Client>,
    ) -> anyhow::Result<u64> {
        let batches = tokio::sync::Mutex::new(batches);
        let send = async |client: &Client| {
            self.send_batches(client, &batches).await.inspect_err(|_| {
                self.has_failed.send_replace(true);
            })
        };
        let outcomes = futures::future::join_all(clients.iter().map(send)).await;
        let mut rows = 0;
        let mut refusals = Vec::new();
        let mut failure = None;
        for (outcome, client) in outcomes.into_iter().zip(clients) {
            match outcome {
                Ok(sent) => rows += sent,
                Err(SendFailure::Refused(batch)) => refusals.push((batch, client)),
                Err(SendFailure::Other(error)) => failure = failure.or(Some(error)),
            }
        }
        if let Some((batch, client)) =
            refusals.into_iter().min_by_key(|(batch, _)| batch.entry.place())
        {
            let encoder = self.encoder(&batch.entry);
            failure = Some(batch.explain(client, encoder).await);
        }
        if failure.is_none() || self.journal().is_empty() {
            self.journal().remove();
        }
        failure.map_or(Ok(rows), |error| Err(anyhow!("{error:#}\n{}", self.describe_state())))
    }

    async fn send_batches(
        &self,
        client: &Client,
        batches: &tokio::sync::Mutex<Batches>,
    ) -> Result<u64, SendFailure> {
        let mut rows = 0;
        loop {
            let streamed = async {
                let batch = tokio::select! {
                    biased;
                    () = wait_until_set(&self.has_failed) => None,
                    batch = async { batches.lock().await.recv().await } => batch,
                };
                let Some(batch) = batch else { return Ok(None) };
                self.stream_rows(client, batch?).await.map(Some)
            };
            let streamed = tokio::select! {
                biased;
                () = wait_until_set(&self.is_interrupted) => Err(anyhow!("interrupted")),
                streamed = streamed => streamed,
            };
            let Some((copy, entry, lines)) = streamed? else { return Ok(rows) };
            rows += self.commit(copy, entry, lines).await?;
        }
    }

    /// Sends the rows of a batch. Dropping the result aborts the COPY.
    async fn stream_rows(
        &self,
        client: &Client,
        mut batch: mpsc::Receiver<BatchPiece>,
    ) -> anyhow::Result<(OpenCopy, BatchEntry, Box<LineMap>)> {
        let Some(BatchPiece::Start(entry)) = batch.recv().await else {
            bail!("the reader ended unexpectedly")
        };
        let setting =
            format!("SET hypertide.write_id = '{}'", uuid::Uuid::from_u128(entry.write_id));
        client.batch_execute(&setting).await.map_err(in_words)?;
        let mut copy: OpenCopy =
            Box::pin(client.copy_in(&self.encoder(&entry).statement()).await.map_err(in_words)?);
        loop {
            match batch.recv().await {
                Some(BatchPiece::Rows(bytes)) => copy.send(bytes).await.map_err(in_words)?,
                Some(BatchPiece::End(entry, lines)) => return Ok((copy, entry, lines)),
                Some(BatchPiece::Failed(error)) => return Err(error),
                Some(BatchPiece::Start(_)) | None => bail!("the reader ended unexpectedly"),
            }
        }
    }

    async fn commit(
        &self,
        mut copy: OpenCopy,
        entry: BatchEntry,
        lines: Box<LineMap>,
    ) -> Result<u64, SendFailure> {
        let record = |outcome| self.journal().record(BatchEntry { outcome, ..entry });
        // A batch that is sent again keeps its entry, which describes the attempt that may have committed.
        let is_first_attempt = entry.outcome != BatchOutcome::Unknown;
        if is_first_attempt && let Some(file) = record(BatchOutcome::Unknown)? {
            let synced = tokio::task::spawn_blocking(move || file.sync_data()).await;
            synced.map_err(std::io::Error::other).flatten().context("write the journal")?;
        }
        let given_up = async {
            wait_until_set(&self.is_interrupted).await;
            tokio::time::sleep(STOP_TIME).await;
        };
        let finished = tokio::select! {
            finished = copy.as_mut().finish() => finished,
            () = given_up => return Err(anyhow!("interrupted").into()),
        };
        let error = match finished {
            Ok(rows) => return Ok(record(BatchOutcome::Committed).map(|_| rows)?),
            Err(error) => error,
        };
        let Some(error) = error.as_db_error().filter(|error| is_definite(error)).cloned() else {
            return Err(in_words(error).into());
        };
        if is_first_attempt {
            record(BatchOutcome::Failed)?;
        } else if error.code().code() == "22023" {
            let rows = self.describe_ranges(&[entry]);
            return Err(anyhow!(
                "{rows} may differ from those that were loaded: {}",
                error.message()
            )
            .into());
        }
        Err(SendFailure::Refused(Box::new(RefusedBatch { entry, lines, error })))
    }

    fn describe_state(&self) -> String {
        let journal = self.journal();
        if journal.is_empty() {
            return "no row was loaded".to_owned();
        }
        let mut lines = Vec::new();
        let outcomes = [
            (BatchOutcome::Committed, "committed and in the table"),
            (BatchOutcome::Unknown, "possibly committed"),
        ];
        for (outcome, words) in outcomes {
            let ranges = journal.ranges(outcome);
            let rows: u64 = ranges.iter().map(|range| range.rows).sum();
            lines.extend((rows > 0).then(|| {
                format!("{} {words}: {}", count(rows, "row"), self.describe_ranges(&ranges))
            }));
        }
        lines.extend(journal.path().map(|path| {
            format!(
                "to load the rest, repeat the command with --resume (its journal is {})",
                path.display()
            )
        }));
        lines.join("\n")
    }

    pub(super) fn describe_ranges(&self, ranges: &[BatchEntry]) -> String {
        let describe = |range: &BatchEntry| {
            let file = &self.encoder(range).file;
            let place = match range.first_line == range.last_line && range.rows > 1 {
                true => {
                    format!("objects {} to {}", range.first_row + 1, range.first_row + range.rows)
                }
                false => format!("{}s {} to {}", file.unit(), range.first_line, range.last_line),
            };
            format!("{place} of {}", file.source.name)
        };
        ranges.iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

async fn wait_until_set(flag: &watch::Sender<bool>) {
    flag.subscribe().wait_for(|is_set| *is_set).await.expect("the sender is borrowed");
}

/// Returns true if an error proves that its statement did not commit.
fn is_definite(error: &DbError) -> bool {
    let is_open = ["08", "40003", "57P", "58", "XX"]
        .iter()
        .any(|class| error.code().code().starts_with(class));
    !is_open && error.parsed_severity() != Some(Severity::Fatal)
}

/// Converts an error to the server's message, if the server sent one. It keeps no cause: a broken pipe would count as success.
pub(crate) fn in_words(error: tokio_postgres::Error) -> anyhow::Error {
    match error.as_db_error() {
        Some(said) => anyhow!("{}", server_message(said)),
        None => anyhow!("{:#}", anyhow::Error::from(error)),
    }
}
