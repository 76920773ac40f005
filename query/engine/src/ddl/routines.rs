//! CREATE, ALTER, COMMENT ON and DROP of functions and procedures.

mod aggregate;
mod body;
pub(super) mod column_changes;
mod definition;
pub(super) mod dependents;

use std::sync::Arc;

use hypertide_meta::catalog::{
    ObjectChange, Reject, RelationHeader, Routine, RoutineAlteration, RoutineChange,
};
use hypertide_proto::{routine::RoutineKind, schema::NAME_BYTES_MAX};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::parser::definition::routine::{
    CreateRoutine, RoutineAction, RoutineName, RoutineStatement,
};
use sqlparser::ast::Ident;

pub(crate) use self::definition::find_language;
use self::dependents::{CascadeScope, StoredCalls};
use super::objects::{self, schema::check_changeable};
use crate::{
    Session,
    admin::registry,
    caggs::called_functions::{check_calls, record_calls},
    session::{Frame, resolve_table::new_header},
    statements::{role, transaction::AtomicStatement},
};

/// Runs the statement as one transaction.
pub(crate) async fn run(session: &mut Session, statement: &RoutineStatement) -> Result<(), Error> {
    let mut attempts = 0;
    loop {
        let atomic = AtomicStatement::begin(session, true);
        let result = Box::pin(run_once(session, statement)).await;
        if atomic.end_attempt(session, result, &mut attempts).await?.is_some() {
            return Ok(());
        }
    }
}

async fn run_once(session: &mut Session, statement: &RoutineStatement) -> Result<(), Error> {
    // The views of an earlier release have no record of their calls.
    record_calls(session).await?;
    let before = session.frame().await?;
    match statement {
        RoutineStatement::Create(new) => Box::pin(create(session, new)).await?,
        RoutineStatement::Alter(name, action) => Box::pin(alter(session, name, action)).await?,
        RoutineStatement::Drop { names, if_exists, cascade } => {
            Box::pin(drop_named(session, names, *if_exists, *cascade)).await?
        }
    }
    check_calls(session, &before).await
}

async fn create(session: &mut Session, new: &CreateRoutine) -> Result<(), Error> {
    let frame = session.frame().await?;
    let mut header = new_header(&frame, &new.name)?;
    header.name.truncate(header.name.floor_char_boundary(NAME_BYTES_MAX));
    check_name(&header.schema, &header.name)?;
    let mut definition = definition::define(session, &frame, new)?;
    if !new.if_not_exists {
        definition.body = session.with_standard_literals(&definition.body).into_owned();
        body::define_defaults(&frame, &mut definition).await?;
    }
    let definition = Arc::new(definition);
    let find = |frame: &Frame| {
        let mut named = frame.user_routines().named(Some(&header.schema), &header.name).into_iter();
        named.find(|own| own.definition.input_types().eq(definition.input_types())).cloned()
    };
    let old = find(&frame);
    let calls = StoredCalls::of_name(&frame, &header.schema, &header.name).await?;
    let change = match &old {
        None => RoutineChange::Create {
            header: header.clone(),
            definition: Arc::clone(&definition),
            sources: Vec::new(),
        },
        Some(old)
            if new.or_replace
                || (new.if_not_exists && body::is_unchanged(&frame, old, &definition)) =>
        {
            frame.rights.check(Right::Own, Object::Routine(old))?;
            definition::check_replacement(&frame, old, &definition)?;
            RoutineChange::Alter(
                old.id,
                RoutineAlteration::Replace(Arc::clone(&definition), Vec::new()),
            )
        }
        Some(_) => return Err(Reject::RoutineExists(header.name.clone()).into()),
    };
    // The body is checked when the routine exists, since it may call itself.
    propose(session, change).await?;
    let after = session.frame().await?;
    let mut routine = find(&after).ok_or_else(|| Reject::RoutineChanged(header.name.clone()))?;
    body::define_body(session, &after, &mut routine, new.if_not_exists).await?;
    if let Some(old) = old.filter(|old| !body::is_unchanged(&frame, old, &routine.definition)) {
        dependents::refuse_caggs(&frame, &old)?;
    }
    calls.check_unchanged(&after, routine.id).await?;
    if definition.has_standard_body || !routine.sources.is_empty() {
        let replacement = RoutineAlteration::Replace(routine.definition, routine.sources);
        propose(session, RoutineChange::Alter(routine.id, replacement)).await?;
    }
    Ok(())
}

async fn alter(
    session: &mut Session,
    name: &RoutineName,
    action: &RoutineAction,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    let routine = frame.user_routines().find(name)?;
    frame.rights.check(Right::Own, Object::Routine(routine))?;
    let RelationHeader { schema, name, .. } = &routine.header;
    let alteration = match action {
        RoutineAction::SetAttributes(_) if routine.definition.aggregate.is_some() => {
            return Err(aggregate::not_a_function(name));
        }
        RoutineAction::SetAttributes(clauses) => {
            let old = Box::new(routine.definition.attributes.clone());
            let new =
                Box::new(definition::with_clauses(session, &frame, &routine.definition, clauses)?);
            if new.is_security_definer || !new.settings.is_empty() || new.is_strict != old.is_strict
            {
                dependents::refuse_caggs(&frame, routine)?;
            }
            RoutineAlteration::SetAttributes { old, new }
        }
        RoutineAction::Rename(to) if to == name => {
            return Err(Reject::RoutineExists(to.clone()).into());
        }
        RoutineAction::Rename(to) => return rename(session, routine, schema, to).await,
        RoutineAction::SetSchema(to) => return rename(session, routine, to, name).await,
        RoutineAction::SetOwner(owner) => {
            RoutineAlteration::SetOwner(role::resolve(owner, session))
        }
        RoutineAction::SetComment(text) => RoutineAlteration::SetComment(text.clone()),
    };
    propose(session, RoutineChange::Alter(routine.id, alteration)).await
}

async fn rename(
    session: &mut Session,
    routine: &Routine,
    schema: &str,
    name: &str,
) -> Result<(), Error> {
    check_name(schema, name)?;
    session.exclude_new_callers(routine.id).await?;
    let frame = &super::new_constraints::newest_frame(session).await?;
    if frame.snapshot.image.catalog.routine(routine.id) != Some(routine) {
        return Err(Reject::RoutineChanged(routine.header.name.clone()).into());
    }
    let mut calls =
        StoredCalls::of_name(frame, &routine.header.schema, &routine.header.name).await?;
    calls.extend(StoredCalls::of_name(frame, schema, name).await?);
    let mut texts = calls.rename(routine, schema, name);
    dependents::rename_prefixes(&frame.snapshot.image.catalog, routine, name, &mut texts)?;
    let alteration =
        RoutineAlteration::Rename { schema: schema.to_owned(), name: name.to_owned(), texts };
    propose(session, RoutineChange::Alter(routine.id, alteration)).await?;
    calls.check_unchanged(&session.frame().await?, routine.id).await
}

async fn drop_named(
    session: &mut Session,
    names: &[RoutineName],
    if_exists: bool,
    cascade: bool,
) -> Result<(), Error> {
    let frame = session.frame().await?;
    let mut ids = Vec::new();
    for name in names {
        match frame.user_routines().find(name) {
            Ok(routine)
                if routine.definition.aggregate.is_some()
                    && name.kind == Some(RoutineKind::Function) =>
            {
                return Err(aggregate::not_a_function(&routine.header.name));
            }
            Ok(routine) => {
                frame.rights.check_drop(Object::Routine(routine), &routine.header.schema)?;
                ids.push(routine.id);
            }
            Err(error) if if_exists && matches!(error.state.0, "42883" | "42704") => {
                session.notice("NOTICE", "00000", format_args!("{}, skipping", error.message));
            }
            Err(error) => return Err(error),
        }
    }
    dependents::drop_routines(
        session,
        ids,
        if cascade { CascadeScope::Everything } else { CascadeScope::Nothing },
    )
    .await
}

/// Refuses a name by which no statement could call the routine.
fn check_name(schema: &str, name: &str) -> Result<(), Error> {
    check_changeable(schema)?;
    let parts = [schema, name].map(|part| Ident::with_quote('"', part));
    match registry::is_administrative(&parts.to_vec().into()) {
        true => Err(Error::of(
            "42723",
            format_args!("function \"{name}\" is built in, and cannot be overloaded"),
        )
        .with_hint("Choose another name or schema.")),
        false => Ok(()),
    }
}

async fn propose(session: &mut Session, change: RoutineChange) -> Result<(), Error> {
    objects::propose(session, ObjectChange::Routine(change)).await
}
