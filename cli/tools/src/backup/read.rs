//! Reads tables at a snapshot, in parts over several connections, either into files or only to hash them.
//!
//! If a data node fails while a part is read, the part is read again at the same snapshot.

use std::{
    collections::VecDeque,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use arrow::array::RecordBatch;
use futures::TryStreamExt;
use hypertide_client::flight::{Client, may_pass};
use indicatif::ProgressBar;
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    data_file::{Writer, Written, columns},
    manifest::Column,
    snapshot::{Snapshot, Table},
};

/// Time during which a failed part is retried, and the pause between two attempts.
pub(crate) const RETRY_LIMIT: Duration = Duration::from_secs(60);
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Batches read ahead of the thread that hashes, compresses and writes them.
const BATCHES_AHEAD: usize = 4;

/// The backup's directory, and the path of a table's directory within it.
pub(super) type Files = (PathBuf, String);

/// Columns and content of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct Rows {
    pub(super) columns: Vec<Column>,
    pub(super) written: Written,
}

/// A part of a table to read.
#[derive(Debug)]
struct Part {
    /// Index of the table, and of the part within it.
    table: usize,
    number: usize,
    name: String,
    sql: String,
    files: Option<Files>,
}

/// Reads all tables, and writes their rows to `files` unless that is empty.
pub(super) async fn read(
    snapshot: &Arc<Snapshot>,
    tables: &[Table],
    files: &[Files],
    (clients, bar): (u16, &ProgressBar),
) -> anyhow::Result<Vec<Rows>> {
    let queue = Arc::new(Mutex::new(parts(tables, files)));
    let mut workers = JoinSet::new();
    for _ in 0..clients {
        workers.spawn(work(Arc::clone(snapshot), Arc::clone(&queue), bar.clone()));
    }
    let mut read = Vec::new();
    while let Some(done) = workers.join_next().await {
        read.extend(done.context("a connection's task was aborted")??);
    }
    read.sort_by_key(|(part, _, _)| (part.table, part.number));
    let mut tables = vec![Rows::default(); tables.len()];
    for (part, columns, written) in read {
        let Some(table) = tables.get_mut(part.table) else { continue };
        if part.number > 0 && table.columns != columns {
            bail!("the parts of table {} have different columns", part.name);
        }
        table.columns = columns;
        table.written.content.merge(written.content);
        table.written.files.extend(written.files);
    }
    Ok(tables)
}

fn parts(tables: &[Table], files: &[Files]) -> VecDeque<Part> {
    let mut all = VecDeque::new();
    for (number, table) in tables.iter().enumerate() {
        let whole = ["true".to_owned()];
        let conditions = if table.parts.is_empty() { &whole[..] } else { table.parts.as_slice() };
        for (at, condition) in conditions.iter().enumerate() {
            let files = files.get(number).map(|(dir, path)| {
                // Six digits, because a table may have that many time slices.
                (dir.clone(), format!("{path}/{:06}", at + 1))
            });
            let from = table.rows_from.clone().unwrap_or_else(|| table.quoted());
            let sql = format!("SELECT * FROM {from} WHERE {condition}");
            all.push_back(Part { table: number, number: at, name: table.shown(), sql, files });
        }
    }
    all
}

type Done = (Part, Vec<Column>, Written);

async fn work(
    snapshot: Arc<Snapshot>,
    queue: Arc<Mutex<VecDeque<Part>>>,
    bar: ProgressBar,
) -> anyhow::Result<Vec<Done>> {
    let (mut done, mut client) = (Vec::new(), None);
    loop {
        let part = queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let Some(part) = part else { return Ok(done) };
        let (columns, written) = persist(&snapshot, &mut client, &part).await?;
        bar.inc(written.content.rows);
        done.push((part, columns, written));
    }
}

/// Reads a part, and retries after errors that may be temporary.
async fn persist(
    snapshot: &Snapshot,
    client: &mut Option<Client>,
    part: &Part,
) -> anyhow::Result<(Vec<Column>, Written)> {
    let mut first_failure = None;
    loop {
        let connected = match client.take() {
            Some(client) => Ok(client),
            None => snapshot.client().await,
        };
        let read = match connected {
            Ok(connected) => once(client.insert(connected), part).await,
            Err(error) => Err(error),
        };
        let Err(error) = read else { return read };
        *client = None;
        snapshot.check_held()?;
        let since = first_failure.get_or_insert_with(Instant::now).elapsed();
        if !may_pass(&error) || since > RETRY_LIMIT {
            return Err(error.context(format!("read table {}", part.name)));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn once(client: &mut Client, part: &Part) -> anyhow::Result<(Vec<Column>, Written)> {
    let (schema, mut rows) = client.query(&part.sql).await?;
    let names = columns(&schema)?;
    let writer = Writer::new(schema, part.files.clone());
    let (give, take) = mpsc::channel(BATCHES_AHEAD);
    let writing = tokio::task::spawn_blocking(move || write(writer, take));
    let sent: anyhow::Result<()> = async {
        while let Some(batch) = rows.try_next().await? {
            // The writer has failed; it returns the reason below.
            if give.send(batch).await.is_err() {
                break;
            }
        }
        Ok(())
    }
    .await;
    drop(give);
    let written = writing.await.context("the writer ended unexpectedly")?;
    sent?;
    Ok((names, written?))
}

fn write(mut writer: Writer, mut batches: mpsc::Receiver<RecordBatch>) -> anyhow::Result<Written> {
    while let Some(batch) = batches.blocking_recv() {
        writer.add(&batch)?;
    }
    writer.finish()
}
