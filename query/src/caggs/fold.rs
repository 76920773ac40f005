//! One fold: removes outdated rows from a store, adds new ones, and commits both together with the new coverage.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{AsArray as _, RecordBatch, UInt32Array},
    compute::{sort, take_record_batch},
    datatypes::Int64Type,
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_meta::catalog::{Chunk, Fold, Table};
use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    predicate::{Predicate, Term, Test},
};
use hypertide_storage::{Listed, Tombstone};

use crate::{
    Error, Session,
    distributed::scalar::value_of,
    planner::{
        cagg::{
            cagg_state::CaggState, cagg_table::BUCKET_COLUMN, fold_plan::FoldTask,
            group_sample::GroupSample, range_set::RangeSet,
        },
        query_plan::QueryPlan,
    },
    session::{
        Frame,
        bound_caggs::{bind_cagg, bind_usable_caggs},
        plan_query::in_column_type,
        transaction_block::TransactionBlock,
    },
    write::writer::{Committed, Writer},
};

/// The result of a fold.
#[derive(Debug, Default)]
pub(super) struct FoldOutcome {
    pub(super) partials_written: u64,
    pub(super) has_removed: bool,
    pub(super) has_frozen_changes: bool,
    /// Buckets that now have too many rows for a group.
    pub(super) crowded: RangeSet,
}

/// Returns a frame that sees all commits, and nothing of the session's open transaction.
pub(super) async fn newest_frame(session: &mut Session) -> Result<Frame, Error> {
    let mut apart = session.reader();
    apart.block = TransactionBlock::default();
    apart.end_staging();
    let snapshot = apart.fresh_snapshot().await?;
    apart.frame_of(snapshot)
}

/// Folds buckets at the newest snapshot.
pub(super) async fn fold(
    session: &mut Session,
    view: TableId,
    task: &FoldTask,
) -> Result<FoldOutcome, Error> {
    let frame = &newest_frame(session).await?;
    let cagg = bind_cagg(frame, view).await?;
    let state = CaggState::new(&cagg, &frame.ctx)?;
    let mut others = Vec::new();
    // Only the first fold of a bucket reads another view.
    if !state.uncovered(&task.buckets.into()).is_empty() {
        others = bind_usable_caggs(frame, cagg.query.source.id).await?;
        others.retain(|other| other.view != view);
    }
    let Some(plan) = state.plan_fold(task, &others).await? else {
        return Ok(FoldOutcome::default());
    };
    let mut outcome =
        FoldOutcome { has_frozen_changes: plan.has_frozen_changes, ..FoldOutcome::default() };
    let mut writer = Writer::new(&frame.engine.write_context());
    writer.set_waiter(&session.waiter);
    // Tombstones come first, since they would also delete the earlier rows of their own transaction.
    if let Some(removed) = &plan.removed {
        let tombstones = find_tombstones(frame, &cagg.store, removed).await?;
        outcome.has_removed = !tombstones.is_empty();
        writer.replace(&cagg.store, tombstones, &[], frame.deadline).await?;
    }
    let snapshot = frame.snapshot.csn;
    let mut sample = GroupSample::new(&cagg.query, snapshot);
    if let Some(added) = &plan.added {
        let mut batches = added.execute(&frame.ctx).await?;
        while let Some(batch) = batches.try_next().await? {
            if batch.num_rows() > 0 {
                outcome.partials_written += batch.num_rows() as u64;
                if cagg.query.is_incremental() && task.tidied.is_empty() {
                    sample.add(&batch)?;
                }
                writer
                    .write(&cagg.store, store_rows(frame, &cagg.store, &batch)?, frame.deadline)
                    .await?;
            }
        }
    }
    let fold = Fold { cagg: view, buckets: task.buckets, snapshot };
    let commit = writer.commit_fold(fold, session.commit_deadline());
    let (committed, crowded) = tokio::join!(commit, Box::pin(state.find_crowded(&sample)));
    if let Committed::Now(index) = committed? {
        frame.engine.catalog.applied(index, session.commit_deadline()).await?;
        session.changed_at(index);
    }
    Ok(FoldOutcome { crowded: crowded?, ..outcome })
}

pub(super) fn store_rows(
    frame: &Frame,
    store: &Table,
    batch: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let columns = batch.columns().iter().zip(&store.columns.columns);
    let columns = columns.map(|(values, column)| in_column_type(values, column, frame.zone));
    Ok(RecordBatch::try_new(store.columns.to_arrow(), columns.collect::<Result<_, _>>()?)?)
}

/// Runs the query for the rows to remove, and returns tombstones that list their values of `bucket` and `chunk`.
async fn find_tombstones(
    frame: &Frame,
    store: &Table,
    removed: &Arc<QueryPlan>,
) -> Result<Vec<(Chunk, Tombstone)>, Error> {
    let naming = Arc::new(store.columns.to_stored().project(&[0, 1])?);
    let mut tombstones = Vec::new();
    for batch in removed.collect(&frame.ctx).await? {
        let names =
            RecordBatch::try_new(Arc::clone(&naming), batch.project(&[0, 1])?.columns().to_vec())?;
        let mut positions: BTreeMap<ChunkId, Vec<u32>> = BTreeMap::new();
        for (chunk, row) in batch.column(2).as_primitive::<Int64Type>().values().iter().zip(0..) {
            positions.entry(ChunkId(chunk.cast_unsigned())).or_default().push(row);
        }
        for (chunk, rows) in positions {
            let chunk = frame.snapshot.image.catalog.chunk(chunk).expect("the query has read it");
            let names = take_record_batch(&names, &UInt32Array::from(rows))?;
            tombstones.push((chunk.clone(), tombstone_of(&names, frame.snapshot.csn)?));
        }
    }
    Ok(tombstones)
}

/// The tombstone reserves nothing, because the catalog refuses the second of two concurrent folds.
fn tombstone_of(names: &RecordBatch, snapshot: Csn) -> Result<Tombstone, Error> {
    let buckets = sort(names.column(0), None)?;
    let bucket = |row| {
        ScalarValue::try_from_array(&buckets, row)
            .map(|bucket| value_of(&bucket).expect("it is a time"))
    };
    let tests = [Test::GtEq(bucket(0)?), Test::LtEq(bucket(names.num_rows() - 1)?)];
    let predicate = Predicate {
        terms: tests.map(|test| Term { column: BUCKET_COLUMN.to_owned(), test }).into(),
    };
    Ok(Tombstone {
        touched: Some(Vec::new()),
        listed: Some(Listed::of(names)?),
        ..Tombstone::passing(snapshot, predicate)
    })
}
