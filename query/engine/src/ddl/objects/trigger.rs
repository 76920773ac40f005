//! CREATE, ALTER, DROP and COMMENT ON TRIGGER, and ALTER TABLE … ENABLE TRIGGER.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{
    Command, Relation, Routine, Table, TableChange, TriggerChange, TriggerRule,
};
use hypertide_proto::{
    routine::RoutineType,
    schema::{Column, RowExpression},
    trigger::{TriggerClauses, TriggerEvent, TriggerMode},
    version::ClusterVersion,
};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::parser::{
    definition::{
        object::{AGGREGATE_TRIGGER, POLICIES_TRIGGER},
        trigger::{CreateTrigger, TriggerAction, TriggerChoice, TriggerStatement},
    },
    fold, parse_expression, table_name,
    tree_walk::{WalkStep, walk, walk_expressions},
};
use hypertide_system_catalog::row_expression::{print_expression, replace_literals};
use sqlparser::ast::{Expr, ObjectName};

use super::note;
use crate::{
    Session,
    ddl::{drop::note_cascade, find_or_skip},
    session::{
        Frame,
        plan_query::bind_trigger_value,
        resolve_table::{find_relation, refuse_store},
    },
};

/// The names of the entries of a dump that pg_dump takes for triggers.
const DUMP_ENTRIES: [&str; 2] = [AGGREGATE_TRIGGER, POLICIES_TRIGGER];
/// Maximum number of arguments, which `pg_trigger.tgnargs` can count.
const ARGUMENTS_MAX: usize = i16::MAX as usize;

pub(super) async fn run(
    session: &mut Session,
    frame: &Frame,
    statement: &TriggerStatement,
) -> Result<(), Error> {
    // Open writers would fail at their commits, since their rows have missed the trigger.
    session.ddl_fences.is_in_block = true;
    let TriggerStatement { name, table, action } = statement;
    let change = match action {
        TriggerAction::Create(create) => {
            check_new_name(name)?;
            let relation = find_relation(&frame.snapshot.image, table, &frame.path)?;
            let rule = Box::new(define(frame, table_for(relation, create)?, create).await?);
            TriggerChange::Create { rule, or_replace: create.or_replace }
        }
        TriggerAction::Rename(to) => {
            check_new_name(to).map(|()| TriggerChange::Rename(to.clone()))?
        }
        TriggerAction::Comment(text) => TriggerChange::SetComment(text.clone()),
        TriggerAction::Drop(_) if DUMP_ENTRIES.contains(&name.as_str()) => return Ok(()),
        TriggerAction::Drop(_) => TriggerChange::Drop,
    };
    let if_exists = matches!(action, TriggerAction::Drop(true));
    let Some(relation) = find_or_skip(session, frame, table, if_exists)? else { return Ok(()) };
    let exists = matches!(relation, Relation::Table(table) if table.trigger(name).is_some());
    let table = relation.name();
    if exists || matches!(action, TriggerAction::Create(_)) {
        let changes = vec![TableChange::Trigger(name.clone(), change)];
        session.propose(Command::AlterTable { table: relation.id(), changes }).await.map(drop)
    } else if if_exists {
        note(
            session,
            format_args!("trigger \"{name}\" for relation \"{table}\" does not exist, skipping"),
        );
        Ok(())
    } else {
        Err(Error::of(
            "42704",
            format_args!("trigger \"{name}\" for table \"{table}\" does not exist"),
        ))
    }
}

/// Enables or disables triggers.
pub(in crate::ddl) async fn set_mode(
    session: &mut Session,
    table: &Table,
    choice: &TriggerChoice,
    mode: TriggerMode,
) -> Result<(), Error> {
    let change = |name: &String| TableChange::Trigger(name.clone(), TriggerChange::SetMode(mode));
    let mut changes: Vec<_> = match choice {
        TriggerChoice::Named(name) => vec![change(name)],
        TriggerChoice::All | TriggerChoice::User => {
            table.triggers.iter().map(|one| change(&one.name)).collect()
        }
    };
    if *choice == TriggerChoice::All {
        changes.extend(switch_foreign_keys(session, table, mode != TriggerMode::Disabled)?);
    }
    if !changes.is_empty() {
        session.ddl_fences.is_in_block = true;
        session.propose(Command::AlterTable { table: table.id, changes }).await?;
    }
    Ok(())
}

/// Returns the change for the foreign keys, which PostgreSQL enforces by triggers. Programs written for earlier releases rely
/// on the statement's success, so keys that must stay on give only a warning.
fn switch_foreign_keys(
    session: &mut Session,
    table: &Table,
    is_enabled: bool,
) -> Result<Option<TableChange>, Error> {
    let change = Some(TableChange::EnableForeignKeys(is_enabled));
    if is_enabled {
        return Ok(change.filter(|_| !table.disabled_keys.is_empty()));
    }
    if !table.is_referenced() && table.foreign_keys.is_empty() {
        return Ok(None);
    }
    let image = session.engine.catalog.image();
    let (state, limit) = if image.catalog.cluster_version() < ClusterVersion::ROUTINES {
        ("0A000", format!("from cluster version {}", ClusterVersion::ROUTINES))
    } else if session.rights(&image)?.is_superuser() {
        return Ok(change);
    } else {
        ("42501", "for a superuser".to_owned())
    };
    session.notice(
        "WARNING",
        state,
        format_args!("DISABLE TRIGGER ALL turns off foreign keys only {limit}"),
    );
    Ok(None)
}

/// Returns the changes that drop the triggers which depend on columns, and adds a notice for each.
pub(in crate::ddl) fn drop_using(
    session: &mut Session,
    table: &Table,
    columns: &[&Column],
) -> Vec<TableChange> {
    let is_dropped = |used: &str| columns.iter().any(|column| column.stored_name() == used);
    let dropped = table.triggers.iter().filter(|trigger| trigger.used_columns().any(is_dropped));
    let changes = dropped.map(|trigger| {
        note_cascade(session, trigger.title(table));
        TableChange::Trigger(trigger.name.clone(), TriggerChange::Drop)
    });
    changes.collect()
}

fn check_new_name(name: &str) -> Result<(), Error> {
    match DUMP_ENTRIES.contains(&name) {
        true => Err(Error::of("42939", format_args!("trigger name \"{name}\" is reserved"))),
        false => Ok(()),
    }
}

/// Refuses a relation that cannot have the trigger.
fn table_for<'a>(relation: Relation<'a>, create: &CreateTrigger) -> Result<&'a Table, Error> {
    let name = relation.name();
    let kind = relation.kind();
    let clauses = &create.clauses;
    let detail = match (relation, kind) {
        (Relation::Table(table), "table") if !create.is_instead => return Ok(table),
        (_, "table") => "Tables cannot have INSTEAD OF triggers.",
        (_, "view") if clauses.is_for_row && !create.is_instead => {
            "Views cannot have row-level BEFORE or AFTER triggers."
        }
        (_, "view") if clauses.events.contains(&TriggerEvent::Truncate) => {
            "Views cannot have TRUNCATE triggers."
        }
        (_, "view") => return Err(Error::unsupported("a trigger on a view")),
        _ => {
            return Err(Error::of(
                "42809",
                format_args!("relation \"{name}\" cannot have triggers"),
            )
            .with_detail(format_args!("This operation is not supported for {kind}s.")));
        }
    };
    Err(Error::of("42809", format_args!("\"{name}\" is a {kind}")).with_detail(detail))
}

async fn define(
    frame: &Frame,
    table: &Table,
    create: &CreateTrigger,
) -> Result<TriggerRule, Error> {
    refuse_store(&frame.snapshot.image.catalog, table.id)?;
    frame.rights.check(Right::Trigger, Object::Table(table))?;
    check_clauses(create)?;
    let mut condition = None;
    if let Some(value) = &create.condition {
        condition = Some(store_condition(frame, table, &create.clauses, value).await?);
    }
    let function = find_function(frame, &create.function)?.id;
    let mut columns: Vec<String> = Vec::new();
    for name in &create.columns {
        let column =
            table.columns.column(name).ok_or_else(|| Error::no_column(name, &table.name))?;
        if columns.iter().any(|known| known == column.stored_name()) {
            return Err(Error::of(
                "42701",
                format_args!("column \"{name}\" specified more than once"),
            ));
        }
        columns.push(column.stored_name().to_owned());
    }
    Ok(TriggerRule { function, clauses: create.clauses.clone(), columns, condition })
}

fn check_clauses(CreateTrigger { clauses, columns, .. }: &CreateTrigger) -> Result<(), Error> {
    let has = |event| clauses.events.contains(&event);
    let (state, message) = if clauses.is_for_row && has(TriggerEvent::Truncate) {
        ("0A000", "TRUNCATE FOR EACH ROW triggers are not supported")
    } else if clauses.arguments.len() > ARGUMENTS_MAX {
        return Err(Error::of(
            "54023",
            format_args!("a trigger can have at most {ARGUMENTS_MAX} arguments"),
        ));
    } else if !clauses.has_transition_tables() {
        return Ok(());
    } else if clauses.is_before {
        ("42P17", "transition table name can only be specified for an AFTER trigger")
    } else if has(TriggerEvent::Truncate) {
        ("0A000", "TRUNCATE triggers with transition tables are not supported")
    } else if clauses.events.len() > 1 {
        ("0A000", "transition tables cannot be specified for triggers with more than one event")
    } else if !columns.is_empty() {
        ("0A000", "transition tables cannot be specified for triggers with column lists")
    } else if clauses.new_table.is_some() && has(TriggerEvent::Delete) {
        ("42P17", "NEW TABLE can only be specified for an INSERT or UPDATE trigger")
    } else if clauses.old_table.is_some() && has(TriggerEvent::Insert) {
        ("42P17", "OLD TABLE can only be specified for a DELETE or UPDATE trigger")
    } else if clauses.old_table == clauses.new_table {
        ("42P17", "OLD TABLE name and NEW TABLE name cannot be the same")
    } else {
        return Ok(());
    };
    Err(Error::of(state, message))
}

fn find_function<'a>(frame: &'a Frame, name: &ObjectName) -> Result<&'a Routine, Error> {
    let (schema, name) = table_name(name)?;
    let mut named = frame.user_routines().named(schema.as_deref(), &name).into_iter();
    let Some(function) = named.find(|one| one.definition.inputs().next().is_none()) else {
        if matches!(name.as_str(), "tsvector_update_trigger" | "tsvector_update_trigger_column") {
            return Err(Error::unsupported("text search"));
        }
        let name = schema.map_or_else(|| name.clone(), |schema| format!("{schema}.{name}"));
        return Err(Error::of("42883", format_args!("function {name}() does not exist")));
    };
    frame.rights.check_execute(function)?;
    match function.definition.result == RoutineType::TRIGGER {
        true => Ok(function),
        false => Err(Error::of("42P17", format_args!("function {name} must return type trigger"))),
    }
}

/// Checks WHEN, and returns it in a form that means the same in every session.
async fn store_condition(
    frame: &Frame,
    table: &Table,
    clauses: &TriggerClauses,
    mut value: &Expr,
) -> Result<RowExpression, Error> {
    // Each dump adds a pair.
    while let Expr::Nested(inner) = value {
        value = inner;
    }
    let find_query = |step: WalkStep<'_>| match matches!(step, WalkStep::Query(_)) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };
    if walk(value, find_query).is_break() {
        return Err(Error::of("0A000", "cannot use subquery in trigger WHEN condition"));
    }
    let mut text = print_expression(value.clone());
    // The printer of syntax trees does not know all of PostgreSQL's syntax.
    let parsed = parse_expression(&text).ok().filter(|parsed| parsed == value);
    let parsed =
        parsed.ok_or_else(|| Error::unsupported(format_args!("storing the expression {text}")))?;
    replace_literals(&mut text, &bind_trigger_value(frame, table, parsed, None).await?.1)?;
    frame.user_types().qualify_expression(&mut text)?;
    let mut columns = Vec::new();
    for (row, name) in row_references(value) {
        let column = name.and_then(|name| table.columns.column(&name));
        let read = column.map_or(table.columns.columns.as_slice(), std::slice::from_ref);
        check_reference(
            clauses,
            &row,
            read.iter().any(|one| one.generation_expression().is_some()),
        )?;
        let new = column.map(|column| column.reference()).filter(|new| !columns.contains(new));
        columns.extend(new);
    }
    Ok(RowExpression { text, columns })
}

/// Returns each use of `new` or `old`, with the name of its column unless it is the whole row.
fn row_references(value: &Expr) -> Vec<(String, Option<String>)> {
    let mut found = Vec::new();
    let _ = walk_expressions(value, |part| {
        found.extend(match part {
            Expr::Identifier(row) => Some((fold(row), None)),
            Expr::CompoundIdentifier(names) => {
                names.first().map(|row| (fold(row), names.get(1).map(fold)))
            }
            Expr::QualifiedWildcard(row, _) => table_name(row).ok().map(|(_, row)| (row, None)),
            _ => None,
        });
        ControlFlow::<()>::Continue(())
    });
    found.retain(|(row, _)| row == "new" || row == "old");
    found
}

fn check_reference(clauses: &TriggerClauses, row: &str, is_generated: bool) -> Result<(), Error> {
    let (kind, what) = match row {
        _ if !clauses.is_for_row => ("statement", "column values"),
        "old" if clauses.events.contains(&TriggerEvent::Insert) => ("INSERT", "OLD values"),
        "new" if clauses.events.contains(&TriggerEvent::Delete) => ("DELETE", "NEW values"),
        "new" if clauses.is_before && is_generated => ("BEFORE", "NEW generated columns"),
        _ => return Ok(()),
    };
    Err(Error::of("42P17", format_args!("{kind} trigger's WHEN condition cannot reference {what}")))
}
