//! LOCK TABLE, and the table locks that other statements take before they bind their names.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{Catalog, LockMode, Relation};
use hypertide_runtime::{
    Error, TransactionStatus,
    access::{Right, Rights},
};
use hypertide_sql::parser::{DroppedKind, Statement, copy::Source, table_name};
use hypertide_system_catalog::pg_catalog::dump;
use sqlparser::ast::{Lock, LockTableMode, ObjectName};

use crate::{
    Session,
    ddl::alter_table,
    session::{
        resolve_table::{find_relation, refuse_store},
        table_locks::{REPLACEMENTS_MAX, replaced_too_often},
    },
};

/// Locks the tables that a statement changes. Other DDL takes its locks when it proposes a command.
pub(super) async fn lock_changed_tables(
    session: &mut Session,
    statement: &Statement,
) -> Result<(), Error> {
    use LockMode::{AccessExclusive, RowExclusive};
    session.check_locks()?;
    session.ddl_fences.is_in_block |=
        matches!(statement, Statement::AlterTable(alter) if alter_table::needs_fence(alter));
    let (names, mode): (Vec<&ObjectName>, _) = match statement {
        Statement::Change(change) => (change.changed_tables(), RowExclusive),
        Statement::CopyFrom(copy) => match &copy.source {
            Source::Table(name, _) => (vec![name], RowExclusive),
            Source::Query(_) => return Ok(()),
        },
        Statement::AlterTable(alter) => (vec![&alter.name], alter_table::lock_mode(alter)),
        Statement::Drop(DroppedKind::Table | DroppedKind::View, dropped) => {
            (dropped.names.iter().collect(), AccessExclusive)
        }
        Statement::Truncate(truncate) => {
            (truncate.table_names.iter().map(|target| &target.name).collect(), AccessExclusive)
        }
        _ => return Ok(()),
    };
    for name in names {
        // The statement reports an invalid name, with its position.
        if let Ok((schema, name)) = table_name(name) {
            session.lock_named(schema.as_deref(), &name, mode).await?;
        }
    }
    Ok(())
}

/// Runs LOCK TABLE. It takes no snapshot, so that a REPEATABLE READ transaction can take its own behind the lock.
pub(super) async fn run(session: &Session, lock: &Lock) -> Result<(), Error> {
    let mode = match lock.lock_mode {
        Some(LockTableMode::AccessShare) => LockMode::AccessShare,
        Some(LockTableMode::RowShare) => LockMode::RowShare,
        Some(LockTableMode::RowExclusive) => LockMode::RowExclusive,
        Some(LockTableMode::ShareUpdateExclusive) => LockMode::ShareUpdateExclusive,
        Some(LockTableMode::Share) => LockMode::Share,
        Some(LockTableMode::ShareRowExclusive) => LockMode::ShareRowExclusive,
        Some(LockTableMode::Exclusive) => LockMode::Exclusive,
        Some(LockTableMode::AccessExclusive) | None => LockMode::AccessExclusive,
    };
    session.engine.catalog.barrier(session.commit_deadline()).await?;
    for target in &lock.tables {
        lock_relation(session, &target.name, mode, !lock.nowait).await?;
    }
    Ok(())
}

/// Locks the relation of this name, or the one that has the name after the wait.
async fn lock_relation(
    session: &Session,
    name: &ObjectName,
    mode: LockMode,
    waits: bool,
) -> Result<(), Error> {
    let path = session.search_path();
    let mut locked = BTreeSet::new();
    for _ in 0..REPLACEMENTS_MAX {
        let image = session.engine.catalog.image();
        // The snapshot of a dump keeps these rows, even if their view is dropped.
        if let (Some(schema), name) = table_name(name)?
            && dump::find_partials(&session.settings, &image.catalog, &schema, &name).is_some()
        {
            return Ok(());
        }
        let named = find_relation(&image, name, &path)?;
        check_lockable(&image.catalog, named)?;
        check_rights(&image.catalog, &*session.rights(&image)?, named, mode)?;
        if session.block.status() == TransactionStatus::Idle {
            return Err(Error::of("25P01", "LOCK TABLE can only be used in transaction blocks"));
        }
        let mut missing = with_sources(&image.catalog, named);
        missing.retain(|relation| locked.insert(relation.id()));
        if missing.is_empty() {
            return Ok(());
        }
        for relation in missing {
            if !session.locks.lock_table(relation.id(), mode, waits).await? {
                return Err(Error::of(
                    "55P03",
                    format_args!("could not obtain lock on relation \"{}\"", relation.name()),
                ));
            }
        }
    }
    Err(replaced_too_often(name))
}

/// Refuses a lock without a privilege that needs such a one. The sources of a view need it of the view's owner.
fn check_rights(
    catalog: &Catalog,
    rights: &Rights,
    named: Relation<'_>,
    mode: LockMode,
) -> Result<(), Error> {
    use Right::{Delete, Insert, Read, Truncate, Update};
    let (usual, others): (_, &[Right]) = match mode {
        LockMode::AccessShare => (Read, &[]),
        LockMode::RowExclusive => (Insert, &[Update, Delete, Truncate]),
        _ => (Update, &[Delete, Truncate]),
    };
    let check = |rights: &Rights, relation: Relation<'_>| {
        let held = others.iter().find(|right| rights.allows(**right, relation.into()));
        rights.check(*held.unwrap_or(&usual), relation.into())
    };
    check(rights, named)?;
    with_sources(catalog, named).into_iter().filter_map(Relation::as_view).try_for_each(|view| {
        let owner = rights.of_owner(view.relation);
        let sources =
            view.query.sources.iter().filter_map(|source| catalog.relation(source.relation));
        sources
            .filter(|source| check_lockable(catalog, *source).is_ok())
            .try_for_each(|source| check(&owner, source))
    })
}

fn check_lockable(catalog: &Catalog, relation: Relation<'_>) -> Result<(), Error> {
    if matches!(relation.kind(), "table" | "view") {
        return refuse_store(catalog, relation.id());
    }
    Err(Error::of("42809", format_args!("cannot lock relation \"{}\"", relation.name()))
        .with_detail(format_args!("This operation is not supported for {}s.", relation.kind())))
}

/// Returns a relation and, of a view, all lockable relations that it reads.
fn with_sources<'a>(catalog: &'a Catalog, named: Relation<'a>) -> Vec<Relation<'a>> {
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    let mut open = vec![named];
    while let Some(relation) = open.pop() {
        if seen.insert(relation.id()) && check_lockable(catalog, relation).is_ok() {
            found.push(relation);
            if let Relation::View(view) = relation {
                open.extend(
                    view.query
                        .sources
                        .iter()
                        .rev()
                        .filter_map(|source| catalog.relation(source.relation)),
                );
            }
        }
    }
    found
}
