//! Creates a continuous aggregate with its store, and runs its first refresh.

use hypertide_meta::catalog::{
    CaggChange, CaggHistory, Catalog, HypertableSpec, NewCagg, RelationChange, RelationHeader,
    Rule, StoreHistory,
};
use hypertide_planner::cagg::closed_rows::closed_position;
use hypertide_proto::{
    ids::{NodeId, TableId},
    schema::Column,
    time::TimeRange,
};
use hypertide_runtime::{
    Error, TransactionStatus,
    access::{Object, Right},
};
use hypertide_sql::parser::definition::materialized_view::CreateMaterialized;

use super::{check_prebuilt, view_options::CaggOptions};
use crate::{
    Session,
    admin::hypertables::chunk_interval::slice_width,
    caggs,
    caggs::{CaggLayout, RefreshRequest, WindowRounding},
    ddl::{propose_change, view::define_query},
    session::Frame,
};

/// Default width of a chunk of the store, in chunks of a source with raw rows.
const CHUNK_WIDTH_FACTOR: i64 = 10;

/// Runs the statement. Among other statements of one message, the refresh of WITH DATA follows their common commit.
pub(super) async fn run(
    session: &mut Session,
    frame: Frame,
    header: RelationHeader,
    create: &CreateMaterialized,
    sql: &str,
    mut options: CaggOptions,
) -> Result<(), Error> {
    if create.with_data && session.block.is_explicit() && options.partials.is_none() {
        return Err(Error::of("25001", "CREATE MATERIALIZED VIEW ... WITH DATA cannot run inside a transaction block")
            .with_hint("Add WITH NO DATA. Unless it is materialized_only, the view shows all rows nevertheless."));
    }
    // A backup's text has subqueries that undo the renaming of columns.
    if options.history.is_none() {
        caggs::check_syntax(&create.view.query)?;
    }
    let query = define_query(&frame, &create.view, sql).await?;
    let mut layout = caggs::define(&frame, &query).await?;
    let catalog = &frame.snapshot.image.catalog;
    if let Some(history) = &mut options.history {
        check_history(&frame, &header, &mut layout, options.partials.as_ref(), history)?;
    }
    let new = NewCagg {
        header: header.clone(),
        query,
        source: layout.source,
        bucket_width: layout.bucket_width,
        incremental: layout.incremental,
        materialized_only: options.materialized_only,
        store_spec: store_spec(session, catalog, &layout, options.chunk_interval.as_deref())?,
        store_columns: layout.columns,
        history: options.history,
    };
    // Releases the snapshot, since the refresh may take long.
    drop(frame);
    propose_change(session, RelationChange::Cagg(CaggChange::Create(Box::new(new)))).await?;
    Box::pin(caggs::called_functions::record_calls(session)).await?;
    if !create.with_data {
        return Ok(());
    }
    let image = session.engine.catalog.image();
    let view = image
        .catalog
        .relation_named(&header.schema, &header.name)
        .ok_or_else(|| Error::no_relation(&header.name))?
        .id();
    session.notice(
        "NOTICE",
        "00000",
        format_args!("refreshing continuous aggregate \"{}\"", header.name),
    );
    if session.block.status() != TransactionStatus::Idle {
        session.block.new_caggs.push(view);
        return Ok(());
    }
    // The creation has committed, and its lock on a prebuilt store would keep the folds out.
    session.release_unused_locks().await;
    refresh_whole(session, view).await.map_err(|error| {
        error.with_hint("The continuous aggregate was created. Call refresh_continuous_aggregate to go on, or drop it.")
    })
}

/// Checks the table that becomes the store. A dump that was restored without rows leaves no history.
fn check_history(
    frame: &Frame,
    header: &RelationHeader,
    layout: &mut CaggLayout,
    partials: Option<&String>,
    history: &mut StoreHistory,
) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let name = partials.unwrap_or(&header.name);
    let table =
        catalog.table_named(&header.schema, name).ok_or_else(|| Error::no_relation(name))?;
    frame.rights.check(Right::Own, Object::Table(table))?;
    history.partials = partials.map(|_| table.id);
    let sources = std::iter::successors(Some(layout.source), |id| {
        Some(catalog.cagg_stored_in(*id)?.cagg.source)
    });
    if history.partials.is_some()
        && sources.chain([table.id]).all(|id| catalog.chunks_of(id).next().is_none())
    {
        history.floor = None;
        history.dropped.clear();
        history.details = CaggHistory::default();
    }
    let needed = &mut layout.columns.columns;
    for (at, column) in table.columns.columns.iter().enumerate().skip(2 + layout.key_columns.len())
    {
        if closed_position(column).is_some_and(|position| position < layout.stored_as.len())
            && at <= needed.len()
        {
            needed.insert(
                at,
                Column { nullable: true, ..Column::new(&column.name, column.column_type) },
            );
        }
    }
    check_prebuilt(table, &layout.columns)
}

/// Runs the first refreshes of the continuous aggregates that a committed block has created and not dropped.
pub(crate) async fn finish_block(session: &mut Session, views: Vec<TableId>) {
    for view in views {
        let image = session.engine.catalog.image();
        if let Some(cagg) = image.catalog.cagg(view)
            && let Err(error) = refresh_whole(session, view).await
        {
            let name = &cagg.view.header.name;
            let message = format!(
                "continuous aggregate \"{name}\" was not refreshed after the commit: {}",
                error.message
            );
            session.notice("WARNING", error.state.0, message);
        }
    }
}

/// Refreshes all buckets. The server no longer stops a statement that has committed, so this watches for the reasons itself.
async fn refresh_whole(session: &mut Session, view: TableId) -> Result<(), Error> {
    let request = RefreshRequest::of(TimeRange::ALL, WindowRounding::Outward);
    let interruption = session.interruption();
    tokio::select! {
        refreshed = caggs::refresh(session, view, &request) => refreshed.map(drop),
        error = interruption => Err(error),
    }
}

/// Returns the partitioning of the store: the source's nodes and replicas, and its hash partitions if their column is a key.
fn store_spec(
    session: &mut Session,
    catalog: &Catalog,
    layout: &CaggLayout,
    chunk_interval: Option<&str>,
) -> Result<HypertableSpec, Error> {
    let source = catalog.table(layout.source).and_then(|source| source.hypertable());
    let source = source.expect("the definition reads a hypertable of this catalog");
    let bucket = layout.columns.columns.first().expect("a store begins with the bucket");
    let factor =
        if catalog.cagg_stored_in(layout.source).is_some() { 1 } else { CHUNK_WIDTH_FACTOR };
    let mut width = None;
    let mut partitions = None;
    for dimension in source.dimensions.iter().take(2) {
        match &dimension.rule {
            Rule::Time { interval, .. } => width = Some(interval.saturating_mul(factor)),
            Rule::Hash { buckets } => partitions = u16::try_from(buckets.len()).ok(),
        }
    }
    let node_name =
        |id: &NodeId| catalog.data_node(*id).expect("attached nodes exist").name.clone();
    Ok(HypertableSpec {
        distributed: source.distributed,
        time_column: bucket.name.clone(),
        interval: match chunk_interval {
            Some(text) => slice_width(session, &text.into(), bucket.column_type)?,
            None => width.expect("a hypertable has a time dimension"),
        },
        space: layout.hash_column.clone().map(|column| (column, partitions)),
        replication_factor: source.replication_factor,
        data_nodes: Some(source.data_nodes.iter().map(node_name).collect()),
        chunk_schema: None,
        chunk_prefix: None,
        skips_default_indexes: true,
    })
}
