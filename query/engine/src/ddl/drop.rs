//! DROP TABLE, DROP VIEW, DROP MATERIALIZED VIEW, DROP SEQUENCE and TRUNCATE.

use std::{collections::BTreeMap, sync::Arc};

use hypertide_meta::catalog::{
    AnyView, Catalog, Command, Domain, Outcome, Relation, RelationChange, Sequence, Table,
    TableChange,
};
use hypertide_proto::{ids::TableId, trigger::TriggerEvent};
use hypertide_runtime::Error;
use hypertide_sql::parser::{DropRelations, DroppedKind, table_name};
use hypertide_system_catalog::pg_catalog::dump;
use sqlparser::ast::{CascadeOption, ObjectName, Truncate, TruncateIdentityOption};

use super::{
    foreign_keys, materialized,
    new_constraints::newest_frame,
    objects::policy,
    objects::user_type::domain::redefine_command,
    routines::dependents::{cascade_to_routines, needs_any},
};
use crate::{
    Session,
    admin::chunks::tell_dropped,
    caggs,
    session::{
        Frame,
        resolve_table::{find_relation, refuse_store},
    },
    statements::transaction::AtomicStatement,
    triggers::{PlannedEvents, StatementTriggers},
};

/// Runs DROP: drops all of the relations, or none.
pub(crate) async fn run(
    session: &mut Session,
    kind: DroppedKind,
    relations: &DropRelations,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    let word = match kind {
        DroppedKind::Table => "table",
        DroppedKind::View => "view",
        DroppedKind::MaterializedView => materialized::KIND,
        DroppedKind::Sequence => "sequence",
    };
    // A dump takes a continuous aggregate for a plain view, its partials for a table, and jobs for a view.
    let is_restoring = session.settings.is_restoring();
    let is_stand_in = |name| {
        table_name(name).is_ok_and(|(_, name)| {
            dump::store_in_name(&name).is_some() || dump::JobView::is_name(&name)
        })
    };
    let if_exists =
        relations.if_exists || (is_restoring && relations.names.iter().all(is_stand_in));
    let found = find_all(session, &frame, &relations.names, if_exists, word)?;
    let mut ids = found
        .into_iter()
        .map(|relation| match relation {
            Relation::View(view) if is_restoring && kind == DroppedKind::View => Ok(view.id),
            other => dropped_id(other, word),
        })
        .collect::<Result<Vec<_>, _>>()?;
    let catalog = &frame.snapshot.image.catalog;
    frame.rights.check_drops(&ids)?;
    let needs_them = needs_any(catalog, &ids);
    if relations.cascade && catalog.routines().any(&needs_them) {
        let statement = AtomicStatement::begin(session, true);
        let mut result = cascade_to_routines(session, &needs_them).await;
        if result.is_ok() {
            result = Box::pin(run(
                session,
                kind,
                &DropRelations { if_exists: true, ..relations.clone() },
            ))
            .await;
        }
        return statement.end(session, result).await;
    }
    let mut commands = Vec::new();
    if relations.cascade && matches!(kind, DroppedKind::View | DroppedKind::MaterializedView) {
        // One command drops all of them, since a named view may in turn read one of the readers.
        for reader in catalog.dependent_views(&ids) {
            note_cascade(session, reader.relation);
            ids.push(reader.id);
        }
        commands = policy::drop_dependent(session, catalog.policies_reading(&ids));
    } else if relations.cascade {
        commands = cascade(session, catalog, &ids)?;
    }
    if !ids.is_empty() {
        commands.push(match kind {
            DroppedKind::View | DroppedKind::MaterializedView => {
                relation_command(RelationChange::DropViews(ids))
            }
            DroppedKind::Sequence => relation_command(RelationChange::DropSequences(ids)),
            DroppedKind::Table => Command::DropTables { tables: ids },
        });
    }
    propose_cascading(session, commands).await
}

/// Runs TRUNCATE.
pub(crate) async fn truncate(session: &mut Session, truncate: &Truncate) -> Result<(), Error> {
    let frame = session.frame().await?;
    let names: Vec<ObjectName> =
        truncate.table_names.iter().map(|target| target.name.clone()).collect();
    if !truncate.if_exists {
        names.iter().try_for_each(|name| {
            find_relation(&frame.snapshot.image, name, &frame.path).map(drop)
        })?;
    }
    let found = find_all(session, &frame, &names, truncate.if_exists, "table")?;
    let mut tables = found
        .into_iter()
        .map(|relation| truncated_id(&frame.snapshot.image.catalog, relation))
        .collect::<Result<Vec<_>, _>>()?;
    while truncate.cascade == Some(CascadeOption::Cascade)
        && let Some(link) = frame.snapshot.image.catalog.foreign_keys_into(&tables).first()
    {
        session.notice(
            "NOTICE",
            "00000",
            format_args!("truncate cascades to table \"{}\"", link.child.name),
        );
        tables.push(link.child.id);
    }
    let mut commands = Vec::new();
    if truncate.identity == Some(TruncateIdentityOption::Restart) {
        let owned =
            tables.iter().flat_map(|table| frame.snapshot.image.catalog.owned_sequences(*table));
        commands.extend(owned.map(|(sequence, _)| restart(sequence)));
    }
    let fires = |table: &&Table| {
        table.triggers.iter().any(|one| one.rule.clauses.events.contains(&TriggerEvent::Truncate))
    };
    let all = tables.iter().filter_map(|id| frame.snapshot.image.catalog.table(*id));
    let triggered: Vec<_> = all.filter(fires).cloned().map(Arc::new).collect();
    commands.push(Command::TruncateTables { tables: tables.clone() });
    if triggered.is_empty() {
        return Box::pin(empty_tables(session, &tables, commands)).await;
    }
    let statement = session.begin_calling_statement();
    let result =
        Box::pin(truncate_between_triggers(session, &frame, &triggered, &tables, commands)).await;
    statement.end(session, result).await
}

/// Proposes the commands of a TRUNCATE, and keeps the history of the views with `materialized_only` on its tables.
async fn empty_tables(
    session: &mut Session,
    named: &[TableId],
    commands: Vec<Command>,
) -> Result<(), Error> {
    let image = session.engine.catalog.image();
    let catalog = &image.catalog;
    let emptied = catalog.with_derived_stores(named);
    let kept = catalog.caggs_outliving(&emptied);
    let statement = AtomicStatement::begin(session, !kept.is_empty());
    let result = async {
        propose_together(session, commands).await?;
        for found in kept {
            caggs::lock_stores(session, catalog, found.cagg.source).await?;
            let frame = newest_frame(session).await?;
            caggs::mark_replaceable(session, &frame, found.cagg.store).await?;
        }
        Ok(())
    };
    let result = result.await;
    statement.end(session, result).await?;
    let implied = emptied.iter().filter(|id| !named.contains(id) && catalog.chunk_count(**id) > 0);
    for found in implied
        .filter_map(|id| catalog.cagg_stored_in(*id))
        .filter(|found| found.cagg.has_only_copy())
    {
        let name = &found.view.header.name;
        session.notice("WARNING", "01000", format!("continuous aggregate \"{name}\" loses the only copy of the history of dropped chunks"));
    }
    Ok(())
}

async fn truncate_between_triggers(
    session: &mut Session,
    frame: &Frame,
    tables: &[Arc<Table>],
    named: &[TableId],
    commands: Vec<Command>,
) -> Result<(), Error> {
    commands.iter().try_for_each(|command| frame.rights.check_command(command))?;
    session.ddl_fences.is_in_block = true;
    let mut triggers = StatementTriggers::default();
    let mut writer = session.take_writer()?;
    for table in tables {
        triggers
            .begin(session, &mut writer, frame, table, PlannedEvents::only(TriggerEvent::Truncate))
            .await?;
    }
    session.end_write(writer, 0, None).await?;
    empty_tables(session, named, commands).await?;
    let mut writer = session.take_writer()?;
    triggers.finish(session, &mut writer).await?;
    session.end_write(writer, 0, None).await.map(drop)
}

/// Returns the command that drops views with all that read them, and adds a notice for each; `None` if there are none.
pub(super) fn drop_readers(
    session: &mut Session,
    catalog: &Catalog,
    views: &[AnyView<'_>],
) -> Option<Command> {
    let mut ids: Vec<TableId> = views.iter().map(|view| view.id).collect();
    let readers = catalog.dependent_views(&ids);
    ids.extend(readers.iter().map(|view| view.id));
    views.iter().chain(&readers).for_each(|view| note_cascade(session, view.relation));
    (!ids.is_empty()).then(|| relation_command(RelationChange::DropViews(ids)))
}

/// Returns the commands that drop the policies, views, foreign keys and defaults which depend on relations.
pub(super) fn cascade(
    session: &mut Session,
    catalog: &Catalog,
    ids: &[TableId],
) -> Result<Vec<Command>, Error> {
    let dropped = catalog.with_owned_sequences(ids);
    let views = catalog.dependent_views(&dropped);
    let mut policies = catalog.policies_reading(&dropped);
    policies.extend(catalog.policies_reading(&Vec::from_iter(views.iter().map(|view| view.id))));
    let mut commands = policy::drop_dependent(session, policies);
    commands.extend(drop_readers(session, catalog, &views));
    commands.extend(foreign_keys::drop_dependent(session, &catalog.foreign_keys_into(ids)));
    let called = dropped
        .iter()
        .filter_map(|id| catalog.sequence(*id))
        .flat_map(|own| catalog.domains_calling(own));
    for (own, old) in
        called.map(|found| (found.0.id, found)).collect::<BTreeMap<_, _>>().into_values()
    {
        note_cascade(session, format_args!("default value for {own}"));
        commands.push(redefine_command(own, Domain { default: None, ..old.clone() }, Vec::new()));
    }
    for sequence in dropped.iter().filter_map(|id| catalog.sequence(*id)) {
        for (table, column) in
            catalog.dependent_defaults(sequence).filter(|(table, _)| !ids.contains(&table.id))
        {
            let object = format!("column {} of table {}", column.name, table.name);
            if column.is_identity() {
                let message = format_args!(
                    "cannot drop sequence {} because {object} requires it",
                    sequence.header.name
                );
                return Err(Error::of("2BP01", message)
                    .with_hint(format_args!("You can drop {object} instead.")));
            }
            note_cascade(session, format_args!("default value for {object}"));
            let changes =
                vec![TableChange::SetDefault { column: column.name.clone(), default: None }];
            commands.push(Command::AlterTable { table: table.id, changes });
        }
    }
    Ok(commands)
}

/// Adds the notice for an object that CASCADE drops.
pub(super) fn note_cascade(session: &mut Session, object: impl std::fmt::Display) {
    session.notice("NOTICE", "00000", format_args!("drop cascades to {object}"));
}

fn restart(sequence: &Sequence) -> Command {
    let Sequence { id, options, owned_by, .. } = sequence.clone();
    relation_command(RelationChange::AlterSequence {
        sequence: id,
        options,
        owned_by,
        restart: Some(options.start),
    })
}

fn relation_command(change: RelationChange) -> Command {
    Command::ChangeRelation(Box::new(change))
}

/// Proposes commands that take effect together or not at all.
pub(super) async fn propose_together(
    session: &mut Session,
    commands: Vec<Command>,
) -> Result<(), Error> {
    let rights = session.rights(&session.engine.catalog.image())?;
    commands.iter().try_for_each(|command| rights.check_command(command))?;
    propose_cascading(session, commands).await
}

/// Like [`propose_together`], after the caller has checked the rights to the named objects. Their dependents need none.
pub(super) async fn propose_cascading(
    session: &mut Session,
    commands: Vec<Command>,
) -> Result<(), Error> {
    let statement = AtomicStatement::begin(session, commands.len() > 1);
    let result = async {
        for command in commands {
            if let Outcome::Dropped(chunks) = session.propose_implied(command).await? {
                tell_dropped(session, chunks);
            }
        }
        Ok(())
    };
    let result = result.await;
    statement.end(session, result).await
}

/// Returns the id of a relation that DROP has named with this [`Relation::kind`].
fn dropped_id(relation: Relation<'_>, kind: &str) -> Result<TableId, Error> {
    if relation.kind() == kind {
        return Ok(relation.id());
    }
    let error = match kind == "view" && matches!(relation, Relation::View(_)) {
        true => Error::of("0A000", "cannot drop continuous aggregate using DROP VIEW"),
        false => Error::wrong_kind(relation.name(), kind),
    };
    Err(if relation.kind() == materialized::KIND {
        error.with_hint("Use DROP MATERIALIZED VIEW.")
    } else {
        error
    })
}

/// Returns the table that TRUNCATE empties: of a continuous aggregate, its store.
fn truncated_id(catalog: &Catalog, relation: Relation<'_>) -> Result<TableId, Error> {
    match catalog.cagg(relation.id()) {
        Some(found) => Ok(found.cagg.store),
        None if relation.kind() == "table" => {
            refuse_store(catalog, relation.id()).map(|()| relation.id())
        }
        None => Err(Error::wrong_kind(relation.name(), "table")),
    }
}

/// Finds relations, each once. Messages call a missing one a `kind`.
fn find_all<'a>(
    session: &mut Session,
    frame: &'a Frame,
    names: &[ObjectName],
    if_exists: bool,
    kind: &str,
) -> Result<Vec<Relation<'a>>, Error> {
    let mut found: Vec<Relation<'a>> = Vec::with_capacity(names.len());
    for name in names {
        let missing = format!("{kind} \"{}\" does not exist", table_name(name)?.1);
        match find_relation(&frame.snapshot.image, name, &frame.path) {
            Ok(relation) if found.iter().all(|known| known.id() != relation.id()) => {
                found.push(relation)
            }
            Ok(_) => {}
            Err(error) if error.state.0 != "42P01" => return Err(error),
            Err(_) if if_exists => {
                session.notice("NOTICE", "00000", format_args!("{missing}, skipping"))
            }
            Err(_) => return Err(Error::of("42P01", missing)),
        }
    }
    Ok(found)
}
