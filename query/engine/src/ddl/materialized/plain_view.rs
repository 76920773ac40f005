//! Creates and refreshes plain materialized views.
//!
//! A refresh replaces the chunk of the view in one transaction, so that readers never wait. Refreshes at one access node take
//! turns. Of two that overlap nevertheless, the later commit is refused, since its rows may be the older ones.

use hypertide_meta::catalog::{
    Command, MaterializedChange, MaterializedQuery, Reject, Relation, RelationChange,
    RelationHeader, Table,
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::match_catalog_columns,
    parser::definition::materialized_view::{CreateMaterialized, RefreshMaterialized},
};
use hypertide_system_catalog::view_query;
use hypertide_write::waits::LockTarget;

use super::check_prebuilt;
use crate::{
    Session,
    admin::hypertables::create_hypertable::changed_table,
    ddl::{
        create_table_as::{columns_of, fill_table, refuse_write_id},
        propose_change,
        table_options::storage_hints::set_table_options,
        view::define_query,
    },
    session::{Frame, plan_query::bind_defining_query},
    statements::transaction::AtomicStatement,
};

/// Creates the view, of the table with its name if there is one. Returns the number of rows if it ran the query.
pub(super) async fn create(
    session: &mut Session,
    frame: &Frame,
    header: RelationHeader,
    create: &CreateMaterialized,
    sql: &str,
) -> Result<Option<u64>, Error> {
    refuse_write_id(session, "CREATE MATERIALIZED VIEW")?;
    let query = define_query(frame, &create.view, sql).await?;
    let (mut bound, _) =
        bind_defining_query(&frame.for_definition(), &create.view.query, Vec::new()).await?;
    let stored = view_query::parse_query(&query.text)?;
    match_catalog_columns(&stored, &create.view.columns, &mut bound.output);
    let columns = columns_of(frame, &bound, &create.view.columns)?;
    let define =
        MaterializedChange::Define(MaterializedQuery { query, is_populated: create.with_data });
    let RelationHeader { schema, name, owner } = header;
    if let Some(table) = frame.snapshot.image.catalog.table_named(&schema, &name) {
        check_prebuilt(table, &columns)?;
        propose_change(session, RelationChange::Materialized(table.id, define)).await?;
        return Ok(None);
    }
    let statement = AtomicStatement::begin(session, true);
    let result = async {
        let command = Command::CreateTable { schema, name, owner, columns, if_not_exists: false };
        let (table, _) = changed_table(session.propose(command).await?)?;
        propose_change(session, RelationChange::Materialized(table.id, define)).await?;
        set_table_options(session, table.id, &create.options, false).await?;
        if create.with_data { fill_view(session, table.id).await.map(Some) } else { Ok(None) }
    };
    let result = Box::pin(result).await;
    statement.end(session, result).await
}

/// Replaces the rows of the view.
pub(super) async fn refresh(
    session: &mut Session,
    view: &Table,
    refresh: &RefreshMaterialized,
) -> Result<(), Error> {
    refuse_write_id(session, "REFRESH MATERIALIZED VIEW")?;
    if refresh.concurrently {
        check_concurrent(view, refresh.with_data)?;
    }
    // A block with DDL may hold the lock for which the owner of the turn waits.
    let mut _turn = None;
    if !session.block.is_explicit() && !session.engine.has_staged_ddl() {
        let target = LockTarget::Row(view.id);
        _turn = Some(
            session.waiter.wait_for(target, session.engine.refresh_queues.wait(view.id)).await?,
        );
    }
    let mut attempts = 0;
    loop {
        let statement = AtomicStatement::begin(session, true);
        let result = Box::pin(replace_rows(session, view.id, refresh.with_data)).await;
        if statement.end_attempt(session, result, &mut attempts).await?.is_some() {
            return Ok(());
        }
    }
}

/// Refuses CONCURRENTLY where PostgreSQL does. Programs catch these errors, and then refresh without it.
fn check_concurrent(view: &Table, with_data: bool) -> Result<(), Error> {
    if view.is_unpopulated() {
        return Err(Error::of(
            "0A000",
            "CONCURRENTLY cannot be used when the materialized view is not populated",
        ));
    }
    if !with_data {
        return Err(Error::of(
            "42601",
            "CONCURRENTLY and WITH NO DATA options cannot be used together",
        ));
    }
    if !view.columns.keys.iter().any(|key| key.is_total()) {
        let name = view_query::full_name(&view.schema, &view.name);
        return Err(Error::of(
            "55000",
            format_args!("cannot refresh materialized view \"{name}\" concurrently"),
        )
        .with_hint(
            "Create a unique index on it, or leave out CONCURRENTLY: no refresh blocks readers.",
        ));
    }
    Ok(())
}

async fn replace_rows(
    session: &mut Session,
    view: TableId,
    is_populated: bool,
) -> Result<(), Error> {
    propose_change(
        session,
        RelationChange::Materialized(view, MaterializedChange::Refresh { is_populated }),
    )
    .await?;
    session.propose(Command::TruncateTables { tables: vec![view] }).await?;
    if is_populated {
        fill_view(session, view).await?;
    }
    Ok(())
}

/// Writes the rows of the query to the empty view, and returns their number.
async fn fill_view(session: &mut Session, id: TableId) -> Result<u64, Error> {
    let snapshot = session.fresh_snapshot().await?;
    let frame = session.frame_of(snapshot)?;
    let catalog = &frame.snapshot.image.catalog;
    let table = catalog.table(id).ok_or(Reject::UnknownTable(id))?;
    let view = Relation::Table(table).as_view().expect("a materialized view keeps its query");
    let stored = view_query::definition(catalog, view)?;
    if let Some(message) = view_query::warnings::find_outdated_row(catalog, view) {
        frame.warn(message);
    }
    let frame = frame.as_owner_of(view.relation);
    let (mut bound, _) = bind_defining_query(&frame, &stored.query, Vec::new()).await?;
    match_catalog_columns(&stored.query, &stored.columns, &mut bound.output);
    bound.output.truncate(stored.columns.len());
    fill_table(session, &frame, table.clone(), bound, &[]).await
}
