//! Changes the history of a continuous aggregate: deletes it, closes buckets, and brings dropped buckets back.
//!
//! The first two lock the store, and commit its rows together with a [`HistoryRevision`] in the session's transaction.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, BooleanArray, Int64Array, RecordBatch, new_null_array},
    compute::filter_record_batch,
    datatypes::Int64Type,
};
use datafusion::common::ScalarValue;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::{CaggAmendment, HistoryRevision, Reject};
use hypertide_planner::{
    cagg::{
        bucket_grid::point_of,
        cagg_state::CaggState,
        cagg_table::{BoundCagg, ORIGIN_AT},
        history_delete::HistoryCondition,
        kept_history::CLOSED,
        range_set::RangeSet,
    },
    query_plan::QueryPlan,
};
use hypertide_proto::{
    ids::TableId,
    schema::{Column, TableSchema},
    time::TimeRange,
};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::binder::tree::{BoundQuery, Relation};
use hypertide_system_catalog::view_query::parse_query;
use hypertide_write::{batches::join_small_batches, kept_rows::KeptRows, spool::SpoolFile};
use sqlparser::ast::{Expr, Ident, Query};

use super::{
    fold::{amend_apart, amend_command, can_amend, find_tombstones, newest_frame, store_rows},
    replaced_chunks::lock_store,
};
use crate::{
    Session,
    session::{
        Frame,
        bound_caggs::bind_cagg,
        plan_query::{
            bind_defining_query, in_column_type, lowering_environment, plan_assigned, plan_bound,
        },
        transaction_block::LentWriter,
    },
};

/// Number of ranges beyond which a DELETE also thaws the buckets between them, and pins their groups.
const THAWED_RANGES_MAX: usize = 64;
/// Number of closed ranges of one view. Each query of the view visits them.
const CLOSED_RANGES_MAX: usize = 4096;
/// Number of times that a refresh tries to lower the floor beside drops of chunks.
const ATTEMPTS_MAX: u32 = 8;

/// The final rows of buckets.
#[derive(Debug)]
pub(crate) struct FinalRows {
    /// The relation that has them, as SQL.
    pub(crate) relation: String,
    /// A time in the first bucket; by default, that of the oldest row.
    pub(crate) first: Option<i64>,
    /// A time in the last bucket; by default, that of the newest row.
    pub(crate) last: Option<i64>,
}

/// Deletes the history that passes the condition in `SELECT condition FROM view`. Returns the writer and the number of groups.
pub(crate) async fn delete_history(
    session: &mut Session,
    store: TableId,
    query: &Query,
    values: &[ScalarValue],
) -> Result<(LentWriter, u64), Error> {
    let frame = &lock_history(session, store).await?;
    let (bound, _) = bind_defining_query(frame, query, frame.declared_parameters()).await?;
    let condition = HistoryCondition::of(bound, &lowering_environment(frame, values))?;
    let cagg = &condition.cagg;
    if cagg.store.id != store {
        return Err(Reject::ChangedConcurrently(cagg.name.clone()).into());
    }
    let state = CaggState::new(cagg, &frame.ctx)?;
    let grid = &cagg.query.grid;
    let (starts, count) = count_groups(frame, condition.count_deleted(&state), values).await?;
    let thawed = match condition.is_window {
        true => condition.window.clone(),
        false => grid.buckets_at(starts).coarsened(THAWED_RANGES_MAX),
    };
    let (starts, _) =
        count_groups(frame, condition.count_remaining(&state, &thawed), values).await?;
    let revision = thaw(&state, &thawed, &grid.buckets_at(starts).coarsened(THAWED_RANGES_MAX));
    let mut added = KeptRows::default();
    if let Some(query) = condition.added_rows(&state, &thawed) {
        let plan = plan_bound(frame, query, values).await?;
        let rows = join_small_batches(plan.execute(&frame.ctx).await?.err_into().boxed());
        added = KeptRows::collect(frame.engine.small_limit(), rows).await?;
    }
    let writer =
        revise(session, frame, &state, revision, state.history_rows(&thawed), added).await?;
    Ok((writer, count))
}

/// Returns the revision that thaws buckets. `remaining` are those in which other groups keep their history.
fn thaw(state: &CaggState<'_>, thawed: &RangeSet, remaining: &RangeSet) -> HistoryRevision {
    let old = state.entry.cagg;
    let frozen = state.frozen(thawed);
    let pinned = frozen.union(&state.fixed_buckets(thawed)).intersection(remaining);
    let emptied = thawed.difference(remaining);
    let mut revision = HistoryRevision::of(old);
    let history = &mut revision.history;
    history.lost = Some(RangeSet::of(old.lost()).difference(&emptied.union(&frozen)).to_vec());
    history.closed = RangeSet::of(&history.closed).difference(thawed).to_vec();
    history.pinned = RangeSet::of(&history.pinned).difference(thawed).union(&pinned).to_vec();
    history.ignored = RangeSet::of(&history.ignored).difference(&emptied).to_vec();
    HistoryRevision { changed: thawed.to_vec(), ..revision }
}

/// Runs a query for buckets and their numbers of groups. Returns their starts, and the sum.
async fn count_groups(
    frame: &Frame,
    query: Option<BoundQuery>,
    values: &[ScalarValue],
) -> Result<(BTreeSet<i64>, u64), Error> {
    let mut starts = BTreeSet::new();
    let mut count = 0;
    if let Some(query) = query {
        for batch in plan_bound(frame, query, values).await?.collect(&frame.ctx).await? {
            starts.extend(bucket_starts(&batch)?);
            count += batch
                .column(1)
                .as_primitive::<Int64Type>()
                .values()
                .iter()
                .sum::<i64>()
                .cast_unsigned();
        }
    }
    Ok((starts, count))
}

/// Makes a range of buckets show these rows, and returns their number.
pub(crate) async fn close_buckets(
    session: &mut Session,
    view: TableId,
    store: TableId,
    rows: FinalRows,
) -> Result<usize, Error> {
    let frame = &lock_history(session, store).await?;
    let cagg = bind_cagg(frame, view).await?;
    let grid = &cagg.query.grid;
    let columns = cagg.closing_columns()?;
    let bucket_at = |time| grid.widen(TimeRange::aligned(time, 1));
    let start = rows.first.map_or(i64::MIN, |time| bucket_at(time).start());
    let end = rows.last.map_or(i64::MAX, |time| bucket_at(time).end());
    let wanted = TimeRange::new(start, end)
        .ok_or_else(|| Error::of("22023", "first_bucket must not be after last_bucket"))?;

    let plan = plan_final_rows(frame, &cagg, &columns, &rows.relation).await?;
    let mut batches = join_small_batches(plan.execute(&frame.ctx).await?.err_into().boxed());
    let file = SpoolFile::create(&frame.engine.temp_files).await?;
    let mut added = KeptRows::default();
    let mut bounds: Vec<i64> = rows.first.into_iter().chain(rows.last).collect();
    while let Some(batch) = batches.try_next().await? {
        let mut starts = bucket_starts(&batch)?;
        let are_wanted: BooleanArray =
            starts.iter().map(|start| Some(wanted.contains(*start))).collect();
        starts.retain(|start| wanted.contains(*start));
        bounds.extend(starts.iter().min().into_iter().chain(starts.iter().max()));
        let batch = closed_rows(frame, &columns, &filter_record_batch(&batch, &are_wanted)?)?;
        added.push_to(&file, batch).await?;
    }
    let window: RangeSet = grid.buckets_at(bounds).hull().into_iter().collect();

    let state = CaggState::new(&cagg, &frame.ctx)?;
    let mut revision = HistoryRevision::of(state.entry.cagg);
    let history = &mut revision.history;
    history.closed = RangeSet::of(&history.closed).union(&window).to_vec();
    history.pinned = RangeSet::of(&history.pinned).difference(&window).to_vec();
    history.ignored = RangeSet::of(&history.ignored).difference(&window).to_vec();
    if history.closed.len() > CLOSED_RANGES_MAX {
        let message = format!(
            "a continuous aggregate can have at most {CLOSED_RANGES_MAX} ranges of closed buckets"
        );
        return Err(Error::of("54000", message));
    }
    revision.changed = window.to_vec();
    revision.store_columns = columns
        .into_iter()
        .skip(cagg.store.columns.columns.len())
        .map(|(column, _)| column)
        .collect();
    let count = added.count();
    let writer = revise(session, frame, &state, revision, state.fixed_rows(&window), added).await?;
    session.end_write(writer, 0, None).await?;
    Ok(count)
}

/// Plans the query for those columns of closed rows that have values.
async fn plan_final_rows(
    frame: &Frame,
    cagg: &BoundCagg,
    columns: &[(Column, Option<usize>)],
    relation: &str,
) -> Result<Arc<QueryPlan>, Error> {
    let all = parse_query(&format!("SELECT * FROM {relation}"))?;
    let (given, _) = bind_defining_query(frame, &all, Vec::new()).await?;
    let count = cagg.closed.output.len();
    if given.output.len() != count {
        let message = format!(
            "{relation} must have the {count} columns of continuous aggregate \"{}\"",
            cagg.name
        );
        return Err(Error::of("42804", message));
    }
    let names: Vec<_> = (0..count).map(|at| format!("v{at}")).collect();
    let mut values = Vec::new();
    for (column, at) in columns {
        values.extend(at.map(|at| (column, Expr::Identifier(Ident::new(format!("v{at}"))))));
    }
    let source = format!("{relation} AS given ({})", names.join(", "));
    plan_assigned(frame, values, &source).await.map_err(Error::without_position)
}

/// Adds the other columns to a result of [`plan_final_rows`].
fn closed_rows(
    frame: &Frame,
    columns: &[(Column, Option<usize>)],
    batch: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let mut given = batch.columns().iter();
    let mut all: Vec<ArrayRef> = Vec::new();
    for (at, (column, position)) in columns.iter().enumerate() {
        all.push(match position.and_then(|_| given.next()) {
            Some(values) => in_column_type(values, column, frame.zone)?,
            None if at == ORIGIN_AT => Arc::new(Int64Array::from_value(CLOSED, batch.num_rows())),
            None => new_null_array(&column.column_type.to_arrow(), batch.num_rows()),
        });
    }
    let schema = TableSchema::of(columns.iter().map(|(column, _)| column.clone()).collect());
    Ok(RecordBatch::try_new(schema.to_arrow(), all)?)
}

fn bucket_starts(batch: &RecordBatch) -> Result<Vec<i64>, Error> {
    let start = |row| -> Result<i64, Error> {
        point_of(&ScalarValue::try_from_array(batch.column(0), row)?)
            .ok_or_else(|| Error::of("23502", "a bucket cannot be NULL"))
    };
    (0..batch.num_rows()).map(start).collect()
}

/// Keeps folds out of a store until the open transaction ends, and returns a frame that sees the earlier ones.
async fn lock_history(session: &mut Session, store: TableId) -> Result<Frame, Error> {
    if session.repeats_reads() || session.block.status() != TransactionStatus::Open {
        return Err(Error::unsupported(
            "changing the history of a continuous aggregate outside of READ COMMITTED",
        ));
    }
    lock_store(session, store).await?;
    session.frame().await
}

/// Stages a revision, and replaces rows of the store.
async fn revise(
    session: &mut Session,
    frame: &Frame,
    state: &CaggState<'_>,
    revision: HistoryRevision,
    removed: Option<Relation>,
    added: KeptRows,
) -> Result<LentWriter, Error> {
    let id = revision.expected.store;
    let amendment = CaggAmendment::Revise(Box::new(revision));
    session.propose_implied(amend_command(state.entry.view.id, amendment)).await?;
    let image = session.engine.catalog.image();
    let store = Arc::new(image.catalog.table(id).ok_or(Reject::UnknownTable(id))?.clone());
    let tombstones = match removed {
        Some(rows) => find_tombstones(frame, &store, &state.plan_removal(rows)?).await?,
        None => Vec::new(),
    };
    let mut writer = session.take_writer()?;
    writer.replace(&store, tombstones, &[], frame.deadline).await?;
    let mut added = added.joined();
    while let Some(batch) = added.try_next().await? {
        writer.write_unchecked(&store, store_rows(frame, &store, &batch)?, frame.deadline).await?;
    }
    Ok(writer)
}

/// Lowers the floor for a forced refresh, as far as the source has all rows.
pub(super) async fn lower_floor(
    session: &mut Session,
    view: TableId,
    window: TimeRange,
) -> Result<(), Error> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let frame = &newest_frame(session).await?;
        let cagg = bind_cagg(frame, view).await?;
        let Some(revision) = with_lower_floor(frame, &cagg, window) else { return Ok(()) };
        match amend_apart(session, frame, view, CaggAmendment::Revise(Box::new(revision))).await {
            Err(error) if error.state.0 == "40001" && attempts < ATTEMPTS_MAX => {}
            result => return result,
        }
    }
}

fn with_lower_floor(frame: &Frame, cagg: &BoundCagg, window: TimeRange) -> Option<HistoryRevision> {
    let catalog = &frame.snapshot.image.catalog;
    let grid = &cagg.query.grid;
    let old = catalog.cagg(cagg.view).filter(|_| can_amend(frame))?.cagg;
    let hidden = TimeRange::new(i64::MIN, grid.edge_after(old.floor?))?;
    let mut revision = HistoryRevision::of(old);
    let mut gone = RangeSet::of(old.lost());
    if let Some(lower) = catalog.cagg_stored_in(old.source) {
        // The lower view has its buckets back, and this one keeps nothing of them.
        if old.history.source_floor.is_some_and(|floor| floor <= hidden.end()) {
            gone = gone.difference(&hidden.into());
            revision.history.source_floor = None;
            revision.history.lost = Some(gone.to_vec());
        }
        let floor = lower.cagg.floor.max(revision.history.source_floor);
        gone = gone.union(&RangeSet::between(i64::MIN, floor.unwrap_or(i64::MIN)));
    }
    let gone =
        gone.union(&RangeSet::of(&old.history.closed)).union(&RangeSet::of(&old.history.pinned));
    let complete = gone.within(hidden).last().map_or(i64::MIN, |range| range.end());
    let start = grid.narrow(TimeRange::new(complete.max(window.start()), window.end())?)?.start();
    let shown = vec![TimeRange::new(start, hidden.end())?];
    let floor = (start > i64::MIN).then_some(start);
    Some(HistoryRevision { floor, changed: shown.clone(), uncovered: shown, ..revision })
}
