//! Loads the rows of a backup over several connections.
//!
//! Each file is one statement with a write id. If its response is lost it is sent again, and its rows are still loaded
//! only once.
//!
//! Versions that did not check every case could write rows that violate a constraint. A backup that cannot be read is
//! worse, so such rows are restored, too:
//!
//! - A column that forbids NULL and has some allows it from then on, and a message names the column.
//! - All other rows that their table refuses go to a table without constraints, where an operator can correct them.

use std::{
    collections::{BTreeSet, VecDeque},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::{concat_batches, take_record_batch},
    error::ArrowError,
};
use hypertide_client::flight::{Client, may_pass, sqlstate, unshared};
use hypertide_storage::batch::split_by_bytes;
use indicatif::ProgressBar;
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    Place, data_file, manifest::DataFile, rejected_rows::RejectedRows,
    restored_table::RestoredTable,
};

/// Time during which a failed statement is sent again, and the pause between two attempts.
const RETRY_LIMIT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Batches read from a file ahead of the connection.
const BATCHES_AHEAD: usize = 2;
/// Size to which batches are split, so that no message exceeds the limit of the server.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// SQLSTATE of an ingest that has not the announced number of rows.
const ROWS_MISSING: &str = "22000";
/// Starts of the SQLSTATEs of violated constraints, and of a generated column whose function now gives another value.
const REFUSALS: [&str; 2] = ["23", "428C9"];
/// SQLSTATE of a write id that was used for other rows.
const WRITE_ID_REUSED: &str = "22023";

/// A restore in progress, which all connections share.
#[derive(Debug)]
struct Shared {
    /// Directory of the backup.
    dir: PathBuf,
    place: Place,
    queue: Mutex<VecDeque<Piece>>,
    bar: ProgressBar,
}

/// A file to load.
#[derive(Debug)]
struct Piece {
    table: Arc<RestoredTable>,
    file: DataFile,
}

/// Loads the rows of all tables.
pub(super) async fn load_rows(
    (dir, place): (PathBuf, Place),
    tables: &[Arc<RestoredTable>],
    bar: &ProgressBar,
) -> anyhow::Result<()> {
    let pieces = tables.iter().flat_map(|table| {
        let files = table.listed.files.iter();
        files.map(move |file| Piece { table: Arc::clone(table), file: file.clone() })
    });
    let queue = Mutex::new(pieces.collect());
    let clients = place.clients;
    let shared = Arc::new(Shared { dir, place, queue, bar: bar.clone() });
    let mut loaders = JoinSet::new();
    for _ in 0..clients {
        loaders.spawn(Loader { shared: Arc::clone(&shared), client: None }.run());
    }
    while let Some(done) = loaders.join_next().await {
        done.context("a connection's task was aborted")??;
    }
    Ok(())
}

/// Rows that are loaded together or not at all.
#[derive(Debug)]
struct Statement {
    /// Schema and name of the table.
    target: (String, String),
    rows: StatementRows,
    count: u64,
    write: uuid::Uuid,
}

#[derive(Clone, Debug)]
enum StatementRows {
    /// The rows of a file, by its path in the backup.
    File(String),
    Batch(RecordBatch),
}

/// Effect of a statement.
#[derive(Debug)]
enum Effect {
    Loaded,
    /// No row was loaded, because one of them violates a constraint. Contains the error.
    Refused(anyhow::Error),
}

/// Final error of a statement.
#[derive(Debug)]
struct Failure {
    error: anyhow::Error,
    /// True if an earlier attempt failed with another error. It may have loaded the rows nevertheless.
    repeated: bool,
}

impl Statement {
    fn of_file(target: (String, String), file: &DataFile) -> Self {
        let rows = StatementRows::File(file.file.path.clone());
        Self { target, rows, count: file.rows, write: uuid::Uuid::new_v4() }
    }

    fn of_batch(target: (String, String), batch: RecordBatch) -> Self {
        let (count, write) = (batch.num_rows() as u64, uuid::Uuid::new_v4());
        Self { target, rows: StatementRows::Batch(batch), count, write }
    }
}

/// A connection that loads files.
#[derive(Debug)]
struct Loader {
    shared: Arc<Shared>,
    /// The open connection; replaced after every error.
    client: Option<Client>,
}

impl Loader {
    async fn run(mut self) -> anyhow::Result<()> {
        loop {
            let piece = {
                let mut queue = self.shared.queue.lock().unwrap_or_else(PoisonError::into_inner);
                queue.pop_front()
            };
            let Some(piece) = piece else { return Ok(()) };
            let loaded = self.load_file(&piece).await;
            loaded.with_context(|| format!("load {}", piece.file.file.path))?;
            self.shared.bar.inc(piece.file.rows);
        }
    }

    /// Loads a file. Rows that violate a constraint go to a table of their own.
    async fn load_file(&mut self, piece: &Piece) -> anyhow::Result<()> {
        let table = &piece.table;
        let target = (table.listed.schema.clone(), table.listed.name.clone());
        let whole = Statement::of_file(target.clone(), &piece.file);
        let Effect::Refused(error) = self.load(table, &whole).await? else { return Ok(()) };
        let rows = self.read_file(&piece.file).await?;
        let mut search = RejectedRows::among(rows.num_rows());
        let mut reason = None;
        while let Some(part) = search.next_part() {
            let batch = rows.slice(part.start, part.len());
            let effect = self.load(table, &Statement::of_batch(target.clone(), batch)).await?;
            if let Effect::Refused(error) = effect {
                if part.len() == 1 {
                    reason.get_or_insert(error);
                }
                search.refused(part);
            }
        }
        let rejected = search.found();
        if rejected.is_empty() {
            return Ok(());
        }
        let positions = UInt64Array::from_iter_values(rejected.iter().map(|at| *at as u64));
        let batch = take_record_batch(&rows, &positions)?;
        self.keep_rejected(table, batch, &reason.unwrap_or(error)).await
    }

    async fn read_file(&self, file: &DataFile) -> anyhow::Result<RecordBatch> {
        let (dir, path) = (self.shared.dir.clone(), file.file.path.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let rows = data_file::open(&dir, &path)?;
            let schema = rows.schema();
            let batches: Vec<RecordBatch> = rows.collect::<Result<_, _>>()?;
            anyhow::Ok(concat_batches(&schema, &batches)?)
        });
        reading.await.context("the reader ended unexpectedly")?
    }

    /// Stores rejected rows in a table without constraints.
    async fn keep_rejected(
        &mut self,
        table: &RestoredTable,
        rows: RecordBatch,
        reason: &anyhow::Error,
    ) -> anyhow::Result<()> {
        let reason = format!("{reason:#}");
        let reason = reason.lines().next().unwrap_or_default();
        let rejected = table.rejected_for(reason, &mut self.connect().await?).await?;
        let target = (table.listed.schema.clone(), rejected.name.clone());
        let statement = Statement::of_batch(target, rows);
        if let Err(failure) = self.send(&statement).await {
            return Err(failure.error.context("store the rejected rows"));
        }
        table.add_rejected(statement.count);
        Ok(())
    }

    /// Loads the rows of a statement, unless they violate a constraint of the table.
    async fn load(
        &mut self,
        table: &RestoredTable,
        statement: &Statement,
    ) -> anyhow::Result<Effect> {
        let mut allowed = BTreeSet::new();
        loop {
            let Err(Failure { error, repeated }) = self.send(statement).await else {
                return Ok(Effect::Loaded);
            };
            if !sqlstate(&error)
                .is_some_and(|state| REFUSALS.iter().any(|own| state.starts_with(own)))
            {
                return Err(error);
            }
            if let Some(column) = forbidden_null(&error)
                && table.allow_null(&column, &mut self.connect().await?).await?
                && allowed.insert(column)
            {
                continue;
            }
            // The rows may be duplicates of themselves.
            return match repeated && self.was_loaded(statement).await? {
                true => Ok(Effect::Loaded),
                false => Ok(Effect::Refused(error)),
            };
        }
    }

    /// Runs a statement, and retries after errors that may be temporary. The write id ensures that its rows are loaded
    /// once.
    async fn send(&mut self, statement: &Statement) -> Result<(), Failure> {
        let mut first_failure = None;
        loop {
            let Err(error) = self.send_once(statement).await else { return Ok(()) };
            self.client = None;
            let repeated = first_failure.is_some();
            let since = first_failure.get_or_insert_with(Instant::now).elapsed();
            if !may_pass(&error) || since > RETRY_LIMIT {
                return Err(Failure { error, repeated });
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn send_once(&mut self, statement: &Statement) -> anyhow::Result<()> {
        let rows = self.open(&statement.rows)?;
        let client = match self.client.take() {
            Some(known) => self.client.insert(known),
            None => {
                let client = self.connect().await?;
                self.client.insert(client)
            }
        };
        client.set_write_id(statement.write);
        let (give, batches) = mpsc::channel(BATCHES_AHEAD);
        let reading = tokio::task::spawn_blocking(move || {
            for batch in rows {
                for piece in split_by_bytes(&batch?, BATCH_BYTES_MAX) {
                    if give.blocking_send(Ok(unshared(&piece)?)).is_err() {
                        return Ok(());
                    }
                }
            }
            anyhow::Ok(())
        });
        let batches = tokio_stream::wrappers::ReceiverStream::new(batches);
        let (schema, table) = &statement.target;
        let loaded = client.ingest((Some(schema), table), batches, Some(statement.count)).await;
        let loaded = match loaded {
            // The reader has ended, and may know the cause.
            Err(error) if sqlstate(&error).as_deref() == Some(ROWS_MISSING) => {
                return Err(match reading.await.context("the reader ended unexpectedly")? {
                    Ok(()) => error,
                    Err(cause) => error.context(cause),
                });
            }
            loaded => loaded?,
        };
        reading.await.context("the reader ended unexpectedly")??;
        let (loaded, rows) = (u64::try_from(loaded).unwrap_or(0), statement.count);
        if loaded != rows {
            bail!("only {loaded} of {rows} rows were loaded");
        }
        Ok(())
    }

    /// Returns true if an earlier attempt of a statement has loaded its rows, although its response was lost.
    ///
    /// Sends no rows under the same write id. The server refuses that if it has committed other rows under the id.
    /// Otherwise the id is used up, so that the earlier attempt cannot take effect later.
    async fn was_loaded(&mut self, statement: &Statement) -> anyhow::Result<bool> {
        let schema = match &statement.rows {
            StatementRows::File(path) => data_file::open(&self.shared.dir, path)?.schema(),
            StatementRows::Batch(batch) => batch.schema(),
        };
        let nothing = Statement::of_batch(statement.target.clone(), RecordBatch::new_empty(schema));
        match self.send(&Statement { write: statement.write, ..nothing }).await {
            Ok(()) => Ok(false),
            Err(failure) if sqlstate(&failure.error).as_deref() == Some(WRITE_ID_REUSED) => {
                Ok(true)
            }
            Err(failure) => Err(failure.error),
        }
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(&self.shared.place.access().await?.flight).await?.without_row_security())
    }

    fn open(&self, rows: &StatementRows) -> anyhow::Result<BatchIterator> {
        match rows {
            StatementRows::File(path) => Ok(Box::new(data_file::open(&self.shared.dir, path)?)),
            StatementRows::Batch(batch) => Ok(Box::new(std::iter::once(Ok(batch.clone())))),
        }
    }
}

type BatchIterator = Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>> + Send>;

/// Returns the column that an error about a forbidden NULL names.
fn forbidden_null(error: &anyhow::Error) -> Option<String> {
    let message = format!("{error:#}");
    let (_, rest) = message.split_once("null value in column \"")?;
    let (column, _) =
        rest.split_once("\" of relation ").or_else(|| rest.split_once("\" violates "))?;
    Some(column.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_column_of_a_forbidden_null_is_found() {
        let of = |message: &str| forbidden_null(&anyhow::anyhow!("{message}"));
        let message = "null value in column \"a \"b\" of relation \"t\" violates not-null constraint (SQLSTATE 23502)";
        assert_eq!(of(message).as_deref(), Some("a \"b"));
        let other = "duplicate key value violates unique constraint \"t_pkey\" (SQLSTATE 23505)";
        assert_eq!(of(other), None);
    }
}
