//! Keeps continuous aggregates exact when ALTER TABLE writes the rows of their source into new chunks, or TRUNCATE removes them.
//!
//! The partials of a chunk that is gone count as history, so its rows would count twice. The same transaction therefore gives
//! each of them to a new chunk of its bucket. The commit ends all coverage, so only a view with `materialized_only` reads
//! them, until a fold replaces them. TRUNCATE marks the rows of such a view as replaceable.

use std::sync::Arc;

use arrow::{
    array::{Int64Array, RecordBatch},
    compute::{filter_record_batch, is_not_null},
};
use datafusion::common::ScalarValue;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::{Catalog, LockKey, LockMode, Reject, Table};
use hypertide_planner::cagg::{
    bucket_grid::point_of,
    cagg_table::{BoundCagg, ORIGIN_AT},
    closed_rows::stored_order,
    kept_history::{ORPHANED, REPLACEABLE},
};
use hypertide_proto::{
    ids::TableId,
    predicate::{Predicate, Term, Test, Value},
    time::TimeRange,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::one_statement,
    quoting::{qualified, quoted},
};
use hypertide_storage::Tombstone;
use hypertide_write::{batches::join_small_batches, kept_rows::KeptRows, locks::LockScope};

use super::fold::{can_amend, store_rows};
use crate::{
    Session,
    session::{Frame, bound_caggs::bind_cagg, plan_query},
};

/// A condition on the column `chunk`, for a query and for a tombstone.
struct ChosenOrigins {
    sql: String,
    test: Test,
}

/// Keeps folds of a source from committing until the transaction ends. They would make its commit fail.
pub(crate) async fn lock_stores(
    session: &Session,
    catalog: &Catalog,
    source: TableId,
) -> Result<(), Error> {
    for store in catalog.caggs_of(source).map(|found| found.cagg.store).collect::<Vec<_>>() {
        lock_store(session, store).await?;
    }
    Ok(())
}

/// Like [`lock_stores`], for one store.
pub(super) async fn lock_store(session: &Session, store: TableId) -> Result<(), Error> {
    // Others see no store that the block has created.
    if session.engine.locks.image().catalog.table(store).is_some() {
        session
            .locks
            .acquire(LockKey::Table(store), LockMode::Exclusive, LockScope::Transaction, true)
            .await?;
    }
    Ok(())
}

/// Lets new rows of a truncated source replace the buckets of a store. `frame` is newer than the lock of the store.
pub(crate) async fn mark_replaceable(
    session: &mut Session,
    frame: &Frame,
    store: TableId,
) -> Result<(), Error> {
    let store = frame.snapshot.image.catalog.table(store).ok_or(Reject::UnknownTable(store))?;
    let chosen = ChosenOrigins {
        sql: format!("< {REPLACEABLE}"),
        test: Test::Lt(Value::Int(REPLACEABLE.into())),
    };
    let mark = |rows: &RecordBatch| -> Result<Int64Array, Error> {
        Ok(Int64Array::from_value(REPLACEABLE, rows.num_rows()))
    };
    rewrite_store(
        session,
        &frame.for_server().with_sort_keys(),
        &Arc::new(store.clone()),
        chosen,
        &mark,
    )
    .await
}

/// Gives the partials of the chunks that a source had `before` to those that it has now.
pub(crate) async fn reassign_partials(
    session: &mut Session,
    before: &Frame,
    source: TableId,
) -> Result<(), Error> {
    let replaced: Vec<_> =
        before.snapshot.image.catalog.chunks_of(source).map(|chunk| chunk.id).collect();
    let image = session.engine.catalog.image();
    for view in image.catalog.caggs_of(source).map(|found| found.view.id).collect::<Vec<_>>() {
        // The views may have other owners.
        let frame = before.for_server().with_sort_keys();
        let cagg = bind_cagg(&frame, view).await?;
        if image.catalog.chunk_count(cagg.store.id) == 0 {
            continue;
        }
        if cagg.query.is_incremental() && !replaced.is_empty() {
            let ids: Vec<_> = replaced.iter().map(|id| id.0.to_string()).collect();
            let chosen = ChosenOrigins {
                sql: format!("IN ({})", ids.join(", ")),
                test: Test::In(replaced.iter().map(|id| Value::Int(id.0.into())).collect()),
            };
            let orphan = (cagg.materialized_only && can_amend(&frame)).then_some(ORPHANED);
            let origins = |rows: &RecordBatch| new_origins(&image.catalog, &cagg, rows, orphan);
            rewrite_store(session, &frame, &cagg.store, chosen, &origins).await?;
        }
        if !cagg.materialized_only {
            session.block.new_caggs.push(view);
        }
    }
    Ok(())
}

/// Gives the chosen rows new values of `chunk`, and removes those that get NULL.
async fn rewrite_store(
    session: &mut Session,
    frame: &Frame,
    store: &Arc<Table>,
    chosen: ChosenOrigins,
    origins_of: &(dyn Fn(&RecordBatch) -> Result<Int64Array, Error> + Sync),
) -> Result<(), Error> {
    let ChosenOrigins { sql, test } = chosen;
    let origin = store.columns.columns.get(ORIGIN_AT).expect("a store names the chunk of each row");
    let items: Vec<_> = stored_order(store).map(|(_, column)| quoted(&column.name)).collect();
    let name = qualified(&store.schema, &store.name);
    let query =
        format!("SELECT {} FROM {name} WHERE {} {sql}", items.join(", "), quoted(&origin.name));
    let plan = plan_query::plan_query(frame, &one_statement(&query)?, &[]).await?;
    let rows = join_small_batches(plan.execute_for_insert(&frame.ctx).await?.err_into().boxed());
    let mut rows = KeptRows::collect(frame.engine.small_limit(), rows).await?.joined();

    let predicate =
        Predicate { terms: vec![Term { column: origin.stored_name().to_owned(), test }] };
    // It reserves nothing, because the store is locked.
    let tombstone = Tombstone {
        touched: Some(Vec::new()),
        ..Tombstone::passing(frame.snapshot.csn, predicate)
    };
    let image = session.engine.catalog.image();
    let tombstones =
        image.catalog.chunks_of(store.id).map(|chunk| (chunk.clone(), tombstone.clone())).collect();
    let mut writer = session.take_writer()?;
    writer.replace(store, tombstones, &[], frame.deadline).await?;
    while let Some(batch) = rows.try_next().await? {
        let batch = store_rows(frame, store, &batch)?;
        let batch = with_origins(&batch, origins_of(&batch)?)?;
        writer.write_unchecked(store, batch, frame.deadline).await?;
    }
    session.end_write(writer, 0, None).await.map(drop)
}

/// Gives each partial a chunk of its bucket. A bucket without one has lost all its rows, and its partials get `orphan`.
fn new_origins(
    catalog: &Catalog,
    cagg: &BoundCagg,
    partials: &RecordBatch,
    orphan: Option<i64>,
) -> Result<Int64Array, Error> {
    let origin = |row| -> Result<Option<i64>, Error> {
        let start = point_of(&ScalarValue::try_from_array(partials.column(0), row)?)
            .expect("a bucket is never NULL");
        let start = start.min(i64::MAX - 1);
        let bucket =
            cagg.query.grid.widen(TimeRange::new(start, start + 1).expect("it has one point"));
        Ok(catalog
            .chunks_overlapping(cagg.query.source.id, &bucket)
            .next()
            .map(|chunk| chunk.id.0.cast_signed())
            .or(orphan))
    };
    (0..partials.num_rows()).map(origin).collect()
}

fn with_origins(partials: &RecordBatch, origins: Int64Array) -> Result<RecordBatch, Error> {
    let have_rows = is_not_null(&origins)?;
    let mut columns = partials.columns().to_vec();
    *columns.get_mut(ORIGIN_AT).expect("a store names the chunk of each row") = Arc::new(origins);
    Ok(filter_record_batch(&RecordBatch::try_new(partials.schema(), columns)?, &have_rows)?)
}
