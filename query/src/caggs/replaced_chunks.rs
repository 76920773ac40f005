//! Keeps continuous aggregates exact when ALTER TABLE writes the rows of their source into new chunks.
//!
//! The partials of a chunk that is gone count as history, so its rows would count twice. The same transaction therefore gives
//! each of them to a new chunk of its bucket. The commit ends all coverage, so only a view with `materialized_only` reads
//! them, until a fold replaces them.

use std::sync::Arc;

use arrow::{
    array::{Int64Array, RecordBatch},
    compute::{filter_record_batch, is_not_null},
};
use datafusion::common::ScalarValue;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::{Catalog, LockKey, LockMode};
use hypertide_proto::{
    ids::{ChunkId, TableId},
    predicate::{Predicate, Term, Test, Value},
    time::TimeRange,
};
use hypertide_sql::parser::one_statement;
use hypertide_storage::Tombstone;

use super::fold::store_rows;
use crate::{
    Error, Session,
    locks::LockScope,
    planner::cagg::{
        bucket_grid::point_of,
        cagg_table::{BoundCagg, ORIGIN_AT},
    },
    session::{Frame, bound_caggs::bind_cagg, plan_query},
    system_catalog::table_ddl::{qualified, quoted},
    write::spool::{RowSpool, SpoolFile, join_small_batches},
};

/// Keeps folds of a source from committing until the transaction ends. They would make its commit fail.
pub(crate) async fn lock_stores(
    session: &Session,
    catalog: &Catalog,
    source: TableId,
) -> Result<(), Error> {
    let mut stores: Vec<_> = catalog.caggs_of(source).map(|found| found.cagg.store).collect();
    // Others see no store that the block has created.
    stores.retain(|store| session.engine.locks.image().catalog.table(*store).is_some());
    for store in stores {
        session
            .locks
            .acquire(LockKey::Table(store), LockMode::Exclusive, LockScope::Transaction, true)
            .await?;
    }
    Ok(())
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
            rewrite_store(session, &frame, &cagg, &replaced).await?;
        }
        if !cagg.materialized_only {
            session.block.new_caggs.push(view);
        }
    }
    Ok(())
}

async fn rewrite_store(
    session: &mut Session,
    frame: &Frame,
    cagg: &BoundCagg,
    replaced: &[ChunkId],
) -> Result<(), Error> {
    let store = &cagg.store;
    let origin = store.columns.columns.get(ORIGIN_AT).expect("a store names the chunk of each row");
    let ids: Vec<_> = replaced.iter().map(|id| id.0.to_string()).collect();
    let name = qualified(&store.schema, &store.name);
    let query =
        format!("SELECT * FROM {name} WHERE {} IN ({})", quoted(&origin.name), ids.join(", "));
    let plan = plan_query::plan_query(frame, &one_statement(&query)?, &[]).await?;
    let rows = join_small_batches(plan.execute_for_insert(&frame.ctx).await?.err_into().boxed());
    let file = SpoolFile::create(&frame.engine.temp_files).await?;
    let mut rows = RowSpool::collect(&file, rows).await?.into_stream();

    let test = Test::In(replaced.iter().map(|id| Value::Int(id.0.into())).collect());
    let predicate =
        Predicate { terms: vec![Term { column: origin.stored_name().to_owned(), test }] };
    // It reserves nothing, because the catalog refuses the commit after any other one to the store.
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
        let batch = with_new_origins(&image.catalog, cagg, &store_rows(frame, store, &batch)?)?;
        writer.write(store, batch, frame.deadline).await?;
    }
    session.end_write(writer, 0, None).await.map(drop)
}

/// Gives each partial a chunk of its bucket. A bucket without one has lost all its rows, and loses its partials.
fn with_new_origins(
    catalog: &Catalog,
    cagg: &BoundCagg,
    partials: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let origin = |row| -> Result<Option<i64>, Error> {
        let start = point_of(&ScalarValue::try_from_array(partials.column(0), row)?)
            .expect("a bucket is never NULL");
        let start = start.min(i64::MAX - 1);
        let bucket =
            cagg.query.grid.widen(TimeRange::new(start, start + 1).expect("it has one point"));
        Ok(catalog
            .chunks_overlapping(cagg.query.source.id, &bucket)
            .next()
            .map(|chunk| chunk.id.0.cast_signed()))
    };
    let origins = (0..partials.num_rows()).map(origin).collect::<Result<Int64Array, _>>()?;
    let have_rows = is_not_null(&origins)?;
    let mut columns = partials.columns().to_vec();
    *columns.get_mut(ORIGIN_AT).expect("a store names the chunk of each row") = Arc::new(origins);
    Ok(filter_record_batch(&RecordBatch::try_new(partials.schema(), columns)?, &have_rows)?)
}
