//! One fold: removes outdated rows from a store, adds new ones, and commits both together with the new coverage.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{AsArray as _, RecordBatch, UInt32Array, new_null_array},
    compute::{sort, take_record_batch},
    datatypes::Int64Type,
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_distributed::scalar::value_of;
use hypertide_meta::catalog::{
    CaggAmendment, CaggChange, Chunk, Command, Fold, RelationChange, Table,
};
use hypertide_planner::{
    cagg::{
        cagg_state::CaggState, cagg_table::BUCKET_COLUMN, closed_rows::stored_order,
        fold_plan::FoldTask, group_sample::GroupSample, range_set::RangeSet,
    },
    query_plan::QueryPlan,
};
use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    predicate::{Predicate, Term, Test},
    version::ClusterVersion,
};
use hypertide_runtime::Error;
use hypertide_storage::{Listed, Tombstone};
use hypertide_write::writer::{Committed, Writer};

use crate::{
    Session,
    session::{
        Frame,
        bound_caggs::{bind_cagg, bind_usable_caggs},
        plan_query::in_column_type,
        transaction_block::TransactionBlock,
    },
};

/// The result of a fold.
#[derive(Debug, Default)]
pub(super) struct FoldOutcome {
    pub(super) partials_written: u64,
    pub(super) has_removed: bool,
    /// Buckets that keep their values although their rows have changed.
    pub(super) ignored: RangeSet,
    /// Buckets that have lost groups in a fold that was to keep them.
    pub(super) thinned: RangeSet,
    /// Buckets that now have too many rows for a group.
    pub(super) crowded: RangeSet,
}

/// Returns a frame that sees all commits, and nothing of the session's open transaction.
pub(crate) async fn newest_frame(session: &mut Session) -> Result<Frame, Error> {
    let mut apart = session.reader();
    apart.block = TransactionBlock::default();
    apart.end_staging();
    let snapshot = apart.fresh_snapshot().await?;
    apart.frame_of(snapshot)
}

/// Amends a continuous aggregate at once. `frame` is one of [`newest_frame`].
pub(crate) async fn amend_apart(
    session: &mut Session,
    frame: &Frame,
    view: TableId,
    amendment: CaggAmendment,
) -> Result<(), Error> {
    let catalog = &frame.engine.catalog;
    let deadline = session.commit_deadline();
    let (index, answer) = catalog.propose(amend_command(view, amendment), deadline).await?;
    answer?;
    catalog.applied(index, deadline).await?;
    session.changed_at(index);
    Ok(())
}

pub(super) fn amend_command(view: TableId, amendment: CaggAmendment) -> Command {
    Command::ChangeRelation(Box::new(RelationChange::Cagg(CaggChange::Amend { view, amendment })))
}

/// Returns true if all nodes understand amendments, and the marks of stored rows.
pub(super) fn can_amend(frame: &Frame) -> bool {
    frame.snapshot.image.catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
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
    // After the commit, nobody could find these changes again.
    if can_amend(frame) && !plan.ignored.is_empty() {
        amend_apart(session, frame, view, CaggAmendment::Ignore(plan.ignored.to_vec())).await?;
    }
    let mut outcome = FoldOutcome {
        ignored: plan.ignored.clone(),
        thinned: plan.thinned.clone(),
        ..FoldOutcome::default()
    };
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
                    .write_unchecked(
                        &cagg.store,
                        store_rows(frame, &cagg.store, &batch)?,
                        frame.deadline,
                    )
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

/// Converts rows whose columns are in [`stored_order`] for the writer. Missing columns at the end become NULL.
pub(super) fn store_rows(
    frame: &Frame,
    store: &Table,
    batch: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let mut given = batch.columns().iter();
    let mut columns = BTreeMap::new();
    for (at, column) in stored_order(store) {
        let values = match given.next() {
            Some(values) => in_column_type(values, column, frame.zone)?,
            None => new_null_array(&column.column_type.to_arrow(), batch.num_rows()),
        };
        columns.insert(at, values);
    }
    Ok(RecordBatch::try_new(store.columns.to_arrow(), columns.into_values().collect())?)
}

/// Runs the query for the rows to remove, and returns tombstones that list their values of `bucket` and `chunk`.
pub(super) async fn find_tombstones(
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
