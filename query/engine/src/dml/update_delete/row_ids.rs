//! Rows that a join has matched several times. The last column of its result holds a unique id of each old row.

use std::collections::HashSet;

use arrow::compute::{filter_record_batch, is_not_null};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_runtime::Error;
use hypertide_write::{
    batches::join_small_batches,
    kept_rows::{KeptRows, SpillLimit},
    spool::RowStream,
};

use super::{matched_rows::MatchedStream, row_hashes::RowHasher};
use crate::session::Frame;

/// The result of a join, after all its ids were compared.
struct JoinedRows {
    rows: RowStream,
    /// Position of the ids.
    column: usize,
    distinct_ids: usize,
    has_repeats: bool,
}

/// Keeps each row once, without its id.
pub(super) async fn keep_first(
    frame: &Frame,
    matched: MatchedStream,
) -> Result<MatchedStream, Error> {
    let is_bulk = matched.is_bulk;
    let JoinedRows { mut rows, column, distinct_ids, has_repeats } =
        compare_ids(frame, matched).await?;
    if has_repeats {
        let hasher = RowHasher::new(vec![column]);
        let partitions = match is_bulk {
            true => hasher.partition(frame, rows, distinct_ids).await?,
            false => vec![rows],
        };
        rows = drop_repeats(partitions, hasher);
    }
    let others: Vec<usize> = (0..column).collect();
    Ok(MatchedStream { rows: project_rows(rows, others), is_bulk })
}

/// Refuses a row that several source rows of a MERGE change. Rows to insert have no id.
pub(super) async fn refuse_repeats(
    frame: &Frame,
    matched: MatchedStream,
) -> Result<MatchedStream, Error> {
    let is_bulk = matched.is_bulk;
    match compare_ids(frame, matched).await? {
        JoinedRows { rows, has_repeats: false, .. } => Ok(MatchedStream { rows, is_bulk }),
        _ => Err(second_change()),
    }
}

pub(super) fn second_change() -> Error {
    Error::of("21000", "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}

async fn compare_ids(frame: &Frame, mut matched: MatchedStream) -> Result<JoinedRows, Error> {
    let limit = frame.engine.row_limit();
    let limit = if matched.is_bulk { SpillLimit { bytes_max: 0, ..limit } } else { limit };
    let (mut rows, mut ids) = (KeptRows::default(), KeptRows::default());
    let mut column = 0;
    while let Some(batch) = matched.rows.try_next().await? {
        column = batch.num_columns() - 1;
        let has_id = is_not_null(batch.column(column))?;
        ids.push(limit, filter_record_batch(&batch.project(&[column])?, &has_id)?).await?;
        rows.push(limit, batch).await?;
    }
    let hasher = RowHasher::new(vec![0]);
    let mut distinct_ids = 0;
    for ids in hasher.partition(frame, ids.joined(), ids.count()).await? {
        distinct_ids += hasher.collect(ids).await?.len();
    }
    Ok(JoinedRows {
        rows: rows.joined(),
        column,
        distinct_ids,
        has_repeats: distinct_ids < ids.count(),
    })
}

fn drop_repeats(partitions: Vec<RowStream>, hasher: RowHasher) -> RowStream {
    let distinct = partitions.into_iter().map(|rows| {
        let hasher = hasher.clone();
        let mut seen = HashSet::new();
        rows.map(move |batch| hasher.filter_rows(&batch?, |id| seen.insert(id))).boxed()
    });
    join_small_batches(stream::iter(distinct.collect::<Vec<RowStream>>()).flatten().boxed())
}

fn project_rows(rows: RowStream, columns: Vec<usize>) -> RowStream {
    rows.map(move |batch| Ok(batch?.project(&columns)?)).boxed()
}
