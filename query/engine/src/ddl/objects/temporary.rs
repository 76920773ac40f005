//! Temporary relations: their schema, ON COMMIT and DISCARD TEMP.
//!
//! Only its own session sees a temporary table. So the actions of ON COMMIT run before the first statement after the commit,
//! and none of the paths that commit knows of them.

use std::sync::Arc;

use hypertide_meta::{
    CatalogWriter,
    catalog::{Catalog, Command, Outcome, RelationChange, TEMP_SCHEMA},
};
use hypertide_proto::{
    ids::{Csn, TableId},
    routine::RoutineType,
};
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    Statement,
    definition::{CreateView, routine::RoutineStatement},
    table_name,
};
use sqlparser::ast::OnCommit;

use super::note;
use crate::{
    Session,
    admin::chunks::tell_dropped,
    ddl::{
        drop::cascade,
        routines::dependents::{drop_command, needs_any},
    },
    statements::transaction::AtomicStatement,
};

/// Prepares the temporary schema for a statement: runs the actions of the last commit, and creates it for a new relation.
pub(crate) async fn prepare_schema(
    session: &mut Session,
    statement: &Statement,
) -> Result<(), Error> {
    if session.temp_schema.is_some() && !statement.properties().runs_in_failed_block {
        finish_last_commit(session).await?;
    }
    let (name, action) = match statement {
        Statement::CreateTable(create) => (&create.name, create.on_commit),
        Statement::CreateTableAs(create) => (&create.name, create.on_commit),
        Statement::CreateView(create) => (&create.name, None),
        Statement::CreateSequence(create) => (&create.name, None),
        Statement::Routine(routine) => match routine.as_ref() {
            RoutineStatement::Create(create) => (&create.name, None),
            RoutineStatement::Alter(..) | RoutineStatement::Drop { .. } => return Ok(()),
        },
        _ => return Ok(()),
    };
    let path = session.search_path();
    let first = || path.creation_schema(&session.engine.catalog.image());
    if table_name(name)?.0.as_deref().or_else(first) == Some(TEMP_SCHEMA) {
        Box::pin(session.open_temp_schema()).await?.next_action =
            action.filter(|action| *action != OnCommit::PreserveRows);
    } else if action.is_some() {
        return Err(Error::of("42P16", "ON COMMIT can only be used on temporary tables"));
    }
    Ok(())
}

/// Runs the actions of ON COMMIT that are due.
pub(crate) async fn finish_last_commit(session: &mut Session) -> Result<(), Error> {
    let Some(schema) = &mut session.temp_schema else { return Ok(()) };
    schema.next_action = None;
    // A block with DDL has had a statement since the last commit.
    if schema.commit_actions.is_empty() || session.engine.staged.is_some() {
        return Ok(());
    }
    Box::pin(run_commit_actions(session)).await
}

/// Proposes commands outside the session's transaction. The next statement repeats those that fail.
async fn run_commit_actions(session: &mut Session) -> Result<(), Error> {
    let deadline = session.commit_deadline();
    let writer: Arc<dyn CatalogWriter> = Arc::clone(&session.engine.catalog);
    let image = writer.applied(session.last_index, deadline).await?;
    for command in due_commands(session, &image.catalog)? {
        let (index, answer) = writer.propose(command, deadline).await?;
        session.changed_at(index);
        writer.applied(index, deadline).await?;
        if let Outcome::Dropped(chunks) = answer? {
            tell_dropped(session, chunks);
        }
    }
    Ok(())
}

fn due_commands(session: &mut Session, catalog: &Catalog) -> Result<Vec<Command>, Error> {
    let actions = &mut session.temp_schema.as_mut().expect("it has actions").commit_actions;
    actions.retain(|id, _| catalog.table(*id).is_some());
    let (dropped, emptied): (Vec<TableId>, Vec<TableId>) =
        actions.keys().copied().partition(|id| actions.get(id) == Some(&OnCommit::Drop));
    let mut commands = Vec::new();
    if !dropped.is_empty() {
        // As in PostgreSQL, dependent objects go without a notice.
        commands.extend(drop_command(catalog, needs_any(catalog, &dropped)));
        commands.extend(cascade(&mut session.reader(), catalog, &dropped)?);
        commands.push(Command::DropTables { tables: dropped });
    }
    if emptied.iter().flat_map(|id| catalog.chunks_of(*id)).any(|chunk| chunk.last_csn > Csn(0)) {
        commands.push(Command::TruncateTables { tables: emptied });
    }
    Ok(commands)
}

/// Runs DISCARD TEMP.
pub(crate) async fn discard(session: &mut Session) -> Result<(), Error> {
    if session.temp_schema.is_none() {
        return Ok(());
    }
    let image = session.fresh_snapshot().await?.image;
    let commands = drop_commands(&image.catalog);
    let statement = AtomicStatement::begin(session, commands.len() > 1);
    let result = async {
        for command in commands {
            session.propose_implied(command).await?;
        }
        Ok(())
    };
    let result = result.await;
    statement.end(session, result).await
}

fn drop_commands(catalog: &Catalog) -> Vec<Command> {
    let temporary = |ids: &mut dyn Iterator<Item = TableId>| {
        let ids: Vec<_> = ids.filter(|id| catalog.is_temporary(*id)).collect();
        (!ids.is_empty()).then_some(ids)
    };
    let change = |change| Command::ChangeRelation(Box::new(change));
    let unowned = catalog.sequences().filter(|sequence| sequence.owned_by.is_none());
    let commands = [
        drop_command(catalog, |own| {
            own.scope.temporary.is_some() && own.definition.result != RoutineType::TRIGGER
        }),
        temporary(&mut catalog.views().map(|view| view.id))
            .map(|ids| change(RelationChange::DropViews(ids))),
        temporary(&mut catalog.tables().map(|table| table.id))
            .map(|tables| Command::DropTables { tables }),
        temporary(&mut unowned.map(|sequence| sequence.id))
            .map(|ids| change(RelationChange::DropSequences(ids))),
        drop_command(catalog, |own| {
            own.scope.temporary.is_some() && own.definition.result == RoutineType::TRIGGER
        }),
    ];
    commands.into_iter().flatten().collect()
}

/// Makes a new view temporary if it reads a temporary relation, unless the statement names a schema.
pub(crate) fn follow_sources(
    session: &mut Session,
    create: &CreateView,
    change: &mut RelationChange,
) {
    let image = session.engine.catalog.image();
    if let RelationChange::CreateView { header, query, .. } = change
        && create.name.0.len() == 1
        && query.sources.iter().any(|source| image.catalog.is_temporary(source.relation))
    {
        note(session, format_args!("view \"{}\" will be a temporary view", header.name));
        TEMP_SCHEMA.clone_into(&mut header.schema);
    }
}
