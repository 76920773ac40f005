//! CREATE, ALTER and REFRESH MATERIALIZED VIEW, for continuous aggregates and for plain materialized views.
//!
//! With the option `hypertide.prebuilt`, CREATE takes over the table of the same name with its rows. A restore uses it. With
//! `hypertide.partials`, it takes the table that this option names, and replaces a plain view.

mod alter_cagg;
pub(crate) mod create_cagg;
mod plain_view;
pub(super) mod view_options;

use hypertide_meta::catalog::{
    CaggChange, Command, MaterializedChange, Reject, Relation, RelationChange, Table, TableChange,
};
use hypertide_proto::schema::{Column, ColumnType, TableSchema};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::{
    definition::materialized_view::{
        AlterMaterialized, CreateMaterialized, MaterializedAction, RefreshMaterialized,
    },
    table_options::TABLESPACE_OPTION,
};
use hypertide_system_catalog::system_tables::is_system_schema;

use self::view_options::ViewOptions;
use super::{
    find_or_skip, new_or_skip, propose_change,
    table_options::{given_options::GivenOptions, storage_hints::set_table_options},
    view,
};
use crate::{Reply, Session, session::resolve_table::find_relation};

/// The [`Relation::kind`] of both kinds of materialized views.
pub(super) const KIND: &str = "materialized view";

/// Runs a CREATE MATERIALIZED VIEW that was parsed from `sql`. `tag` is its command tag if it copies no rows.
pub(crate) async fn create(
    session: &mut Session,
    create: &CreateMaterialized,
    sql: &str,
    tag: &str,
) -> Result<Reply, Error> {
    let options = ViewOptions::read(create)?;
    let frame = session.frame().await?;
    let Some(header) = new_or_skip(session, &frame, &create.view.name, create.if_not_exists)?
    else {
        return Ok(Reply::Done(tag.to_owned()));
    };
    let has_partials = options.cagg.as_ref().is_some_and(|cagg| cagg.partials.is_some());
    let replaced = if has_partials { "view" } else { "table" };
    match frame.snapshot.image.catalog.relation_named(&header.schema, &header.name) {
        Some(relation) if options.is_prebuilt && relation.kind() == replaced => {
            frame.rights.check(Right::Own, relation.into())?;
        }
        Some(_) if options.cagg.is_some() => {
            return Err(Error::of(
                "42P07",
                format_args!("continuous aggregate \"{}\" already exists", header.name),
            )
            .with_hint("Drop or rename the relation with this name, or choose another name."));
        }
        Some(_) => return Err(Reject::TableExists(header.name).into()),
        None if options.is_prebuilt => return Err(Error::no_relation(&header.name)),
        None => {}
    }
    options.note_ignored(session);
    let rows = match options.cagg {
        Some(options) => {
            Box::pin(create_cagg::run(session, frame, header, create, sql, options)).await?;
            None
        }
        None => Box::pin(plain_view::create(session, &frame, header, create, sql)).await?,
    };
    Ok(Reply::Done(rows.map_or_else(|| tag.to_owned(), |rows| format!("SELECT {rows}"))))
}

/// Runs REFRESH MATERIALIZED VIEW.
pub(crate) async fn refresh(
    session: &mut Session,
    refresh: &RefreshMaterialized,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    match find_relation(&frame.snapshot.image, &refresh.name, &frame.path)? {
        Relation::Table(table) if table.materialized.is_some() => plain_view::refresh(session, table, refresh).await,
        cagg if cagg.kind() == KIND => Err(Error::of("0A000", "operation not supported on continuous aggregate")
            .with_hint("Call refresh_continuous_aggregate, or add a policy with add_continuous_aggregate_policy.")),
        other => Err(Error::of("0A000", format_args!("\"{}\" is not a {KIND}", other.name()))),
    }
}

/// Runs an ALTER MATERIALIZED VIEW that was parsed from `sql`.
pub(crate) async fn alter(
    session: &mut Session,
    alter: &AlterMaterialized,
    sql: &str,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    let Some(relation) = find_or_skip(session, &frame, &alter.name, alter.if_exists)? else {
        return Ok(());
    };
    if relation.kind() != KIND {
        return Err(Error::wrong_kind(relation.name(), KIND));
    }
    match (&alter.action, frame.snapshot.image.catalog.cagg(relation.id())) {
        (MaterializedAction::Rename(to), Some(_)) => {
            propose_change(session, view::rename(relation, to)?).await
        }
        (MaterializedAction::Rename(to), None) => {
            change_table(session, relation, TableChange::Rename { to: to.clone() }).await
        }
        (MaterializedAction::RenameColumn { from, to }, _) => {
            rename_column(session, relation, from.clone(), to.clone()).await
        }
        (MaterializedAction::SetSchema(schema), _) => set_schema(session, relation, schema).await,
        (MaterializedAction::SetTablespace(_), _) => {
            GivenOptions::of_alter(&[(TABLESPACE_OPTION.to_owned(), None)])?.note_ignored(session);
            Ok(())
        }
        (MaterializedAction::Options { options, reset }, Some(cagg)) => {
            Box::pin(alter_cagg::set_options(session, &frame, cagg, options, *reset)).await
        }
        (MaterializedAction::Options { options, reset }, None) => {
            let given = view_options::storage_options(options)?;
            given.note_ignored(session);
            set_table_options(session, relation.id(), &given.storage, *reset).await
        }
        (MaterializedAction::AddColumn(added), Some(cagg)) => {
            Box::pin(alter_cagg::add_column(session, &frame, cagg, added, sql)).await
        }
        (MaterializedAction::AddColumn(_), None) => {
            Err(Error::wrong_kind(relation.name(), "continuous aggregate"))
        }
    }
}

/// Renames a column of a materialized view of either kind.
pub(super) async fn rename_column(
    session: &mut Session,
    relation: Relation<'_>,
    from: String,
    to: String,
) -> Result<(), Error> {
    if let Relation::View(view) = relation {
        let change = CaggChange::RenameColumn { view: view.id, from, to };
        return propose_change(session, RelationChange::Cagg(change)).await;
    }
    change_table(session, relation, TableChange::RenameColumn { column: from, to }).await
}

async fn change_table(
    session: &mut Session,
    table: Relation<'_>,
    change: TableChange,
) -> Result<(), Error> {
    session
        .propose(Command::AlterTable { table: table.id(), changes: vec![change] })
        .await
        .map(drop)
}

async fn set_schema(session: &mut Session, view: Relation<'_>, schema: &str) -> Result<(), Error> {
    if is_system_schema(schema) {
        return Err(Error::of("42501", format_args!("permission denied for schema {schema}")));
    }
    let change = MaterializedChange::SetSchema(schema.to_owned());
    propose_change(session, RelationChange::Materialized(view.id(), change)).await
}

/// Refuses a prebuilt table that lacks the columns which the view needs, or whose rows obey rules of their own.
fn check_prebuilt(table: &Table, needed: &TableSchema) -> Result<(), Error> {
    // Views from before release 0.4 have `text` in place of `varchar`.
    let describe = |column: &Column| match column.column_type {
        ColumnType::UNLIMITED_VARCHAR => format!("{} {}", column.name, ColumnType::Text),
        other => format!("{} {other}", column.name),
    };
    let needed: Vec<String> = needed.columns.iter().map(describe).collect();
    let columns = &table.columns.columns;
    if columns.iter().map(describe).collect::<Vec<_>>() == needed
        && columns.iter().all(|column| column.generated.is_none())
        && table.columns.checks.is_empty()
    {
        return Ok(());
    }
    Err(Error::of(
        "42P16",
        format_args!("table \"{}\" cannot hold the rows of the materialized view", table.name),
    )
    .with_detail(format_args!(
        "It needs the columns ({}), without checks and generated values.",
        needed.join(", ")
    )))
}
