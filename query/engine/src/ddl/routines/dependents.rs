//! The objects that depend on routines, and the routines that depend on relations. Each question visits all stored texts.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{
    Catalog, Command, ObjectChange, Reject, Routine, RoutineChange, StoredText, TextPlace,
    TextReplacement,
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::quote_identifier,
    parser::definition::{
        routine::{called_names, prefix_spans},
        user_type::replace_spans,
    },
};
use hypertide_system_catalog::{
    routine_ddl::reachable_objects,
    user_routines::{all_texts, named_routines},
    view_query::full_name,
};
use sqlparser::tokenizer::Span;

use crate::{
    Session,
    ddl::{dependent_object::DependentObject, drop::note_cascade, new_constraints::newest_frame},
    session::{Frame, plan_query::stored_literals::resolve_calls},
};

/// The dependent objects that a statement may drop.
#[derive(Clone, Copy, Debug)]
pub(super) enum CascadeScope<'a> {
    Nothing,
    OwnedBy(&'a [String]),
    Everything,
}

/// The stored texts that call routines of one name, each with the places and routines of all its calls.
pub(super) struct StoredCalls(Vec<(StoredText, Vec<(Span, TableId)>)>);

impl StoredCalls {
    pub(super) async fn of_name(frame: &Frame, schema: &str, name: &str) -> Result<Self, Error> {
        let mut found = Vec::new();
        if frame.user_routines().named(Some(schema), name).is_empty() {
            return Ok(Self(found));
        }
        let catalog = &frame.snapshot.image.catalog;
        for text in all_texts(catalog) {
            let named = named_routines(catalog, &text.content.text);
            if named.iter().any(|own| own.header.schema == schema && own.header.name == name) {
                let calls = find_calls(frame, &text).await?;
                found.push((text, calls));
            }
        }
        Ok(Self(found))
    }

    /// Returns the texts that call a routine, with another name for it. Keeps these in the place of the old ones.
    pub(super) fn rename(
        &mut self,
        routine: &Routine,
        schema: &str,
        name: &str,
    ) -> Vec<TextReplacement> {
        let texts = self.0.iter_mut().filter_map(|(text, calls)| {
            let own = calls.iter().filter(|(_, id)| *id == routine.id);
            let new = replace_spans(
                &text.content.text,
                own.map(|(span, _)| (*span, full_name(schema, name))).collect(),
            );
            let old = text.clone();
            text.content.text.clone_from(&new);
            (new != old.content.text).then_some(TextReplacement { old, new })
        });
        texts.collect()
    }

    pub(super) fn extend(&mut self, other: Self) {
        let new: Vec<_> = other.0.into_iter().filter(|text| !self.0.contains(text)).collect();
        self.0.extend(new);
    }

    /// Refuses a new overload that would take over a stored call, or make it ambiguous.
    pub(super) async fn check_unchanged(
        &self,
        frame: &Frame,
        changed: TableId,
    ) -> Result<(), Error> {
        for (text, old) in
            self.0.iter().filter(|(text, _)| text.relation != changed).collect::<Vec<_>>()
        {
            let new = find_calls(frame, text).await?;
            if old.iter().map(|(_, id)| id).ne(new.iter().map(|(_, id)| id)) {
                let title = DependentObject::of_place(
                    &frame.snapshot.image.catalog,
                    text.relation,
                    &text.place,
                )
                .title;
                return Err(Error::unsupported(format_args!(
                    "an overload that changes the meaning of {title}"
                ))
                .with_hint(
                    "Cast the arguments of its calls to the types of the present function.",
                ));
            }
        }
        Ok(())
    }
}

/// Adds the replacement that gives a new name to the `name.parameter` in a routine's own standard body.
pub(super) fn rename_prefixes(
    catalog: &Catalog,
    routine: &Routine,
    name: &str,
    texts: &mut Vec<TextReplacement>,
) -> Result<(), Error> {
    let body = catalog
        .stored_texts(routine.id)
        .into_iter()
        .find(|text| text.place == TextPlace::RoutineBody);
    let Some(old) = body.filter(|_| name != routine.header.name) else { return Ok(()) };
    let text = texts
        .extract_if(.., |own| own.old == old)
        .next()
        .map_or_else(|| old.content.text.clone(), |own| own.new);
    let spans = prefix_spans(&text, &routine.definition, [&routine.header.name, name])?;
    let edits = spans.into_iter().map(|span| (span, quote_identifier(name).into_owned()));
    texts.push(TextReplacement { old, new: replace_spans(&text, edits.collect()) });
    Ok(())
}

/// Returns the calls of a text. One that does not bind counts as calling all overloads.
async fn find_calls(frame: &Frame, text: &StoredText) -> Result<Vec<(Span, TableId)>, Error> {
    let mut calls = Vec::new();
    let mut has_overloads = false;
    for called in called_names(&text.content.text)? {
        let named = frame.user_routines().named(Some(&called.schema), &called.name);
        has_overloads |= named.len() > 1;
        calls.extend(named.into_iter().map(|own| (called.span, own.id)));
    }
    if !has_overloads {
        return Ok(calls);
    }
    match resolve_calls(frame, text).await {
        Err(error) if ["0A", "22", "42"].iter().any(|class| error.state.0.starts_with(class)) => {
            Ok(calls)
        }
        resolved => resolved,
    }
}

/// Drops routines, after the caller has checked the rights to them. The caller must make the steps one transaction.
pub(super) async fn drop_routines(
    session: &mut Session,
    mut ids: Vec<TableId>,
    cascade: CascadeScope<'_>,
) -> Result<(), Error> {
    let mut places = BTreeMap::new();
    let mut done = 0;
    while let Some(id) = ids.get(done).copied() {
        done += 1;
        session.exclude_new_callers(id).await?;
        let frame = newest_frame(session).await?;
        let catalog = &frame.snapshot.image.catalog;
        let routine = catalog
            .routine(id)
            .ok_or_else(|| Reject::DroppedConcurrently("function".to_owned()))?;
        let mut own = dependent_places(&frame, routine).await?;
        own.retain(|(_, id), _| !ids.contains(id));
        let jobs = catalog.job_dependents(routine.id).into_iter().map(|(title, _)| title);
        let dependents: Vec<_> =
            own.values().map(|object| object.title.clone()).chain(jobs).collect();
        let is_refused = match cascade {
            // pg_restore drops no jobs before their routines.
            CascadeScope::Nothing if session.settings.is_restoring() => !own.is_empty(),
            CascadeScope::Nothing => !dependents.is_empty(),
            CascadeScope::OwnedBy(roles) => !own.keys().all(|(_, id)| {
                roles.iter().any(|role| Some(role.as_str()) == owner_of(catalog, *id))
            }),
            CascadeScope::Everything => false,
        };
        if is_refused {
            let object = format!(
                "{} {}",
                routine.definition.kind.noun(),
                frame.user_routines().signature(routine)
            );
            return Err(Reject::HasDependents { object, dependents }.into());
        }
        dependents.into_iter().for_each(|title| note_cascade(session, title));
        ids.extend(
            own.extract_if(.., |(_, id), _| catalog.routine(*id).is_some()).map(|((_, id), _)| id),
        );
        places.extend(own);
    }
    // Views come last, since one of the routines may in turn read them.
    let (views, others): (Vec<_>, Vec<_>) =
        places.into_iter().partition(|((place, _), _)| *place == TextPlace::Query);
    for (_, object) in others {
        object.run_drop(session).await?;
    }
    // Aggregates go before their functions.
    let image = session.snapshot().await?.image;
    ids.sort_by_key(|id| {
        image.catalog.routine(*id).is_some_and(|own| own.definition.aggregate.is_none())
    });
    for id in ids {
        let image = session.snapshot().await?.image;
        let jobs = image.catalog.job_dependents(id).into_iter().map(|(_, command)| command);
        for command in
            jobs.chain(drop_command(&image.catalog, |own| own.id == id)).collect::<Vec<_>>()
        {
            session.propose_implied(command).await?;
        }
    }
    for (_, view) in views {
        view.run_drop(session).await?;
    }
    Ok(())
}

/// Drops the routines of roles, and with `cascade` those that need their relations.
pub(in crate::ddl) async fn drop_owned_routines(
    session: &mut Session,
    roles: &[String],
    cascade: bool,
) -> Result<(), Error> {
    let image = session.fresh_snapshot().await?.image;
    let catalog = &image.catalog;
    let relations =
        catalog.relations().filter(|own| cascade && roles.iter().any(|role| role == own.owner()));
    let needs_them = needs_any(catalog, &relations.map(|own| own.id()).collect::<Vec<_>>());
    let ids = catalog
        .routines()
        .filter(|own| roles.contains(&own.header.owner) || needs_them(own))
        .map(|own| own.id)
        .collect();
    drop_routines(
        session,
        ids,
        if cascade { CascadeScope::Everything } else { CascadeScope::OwnedBy(roles) },
    )
    .await
}

fn owner_of(catalog: &Catalog, id: TableId) -> Option<&str> {
    catalog
        .relation(id)
        .map(|own| own.owner())
        .or_else(|| Some(&catalog.user_type(id)?.header.owner))
}

/// Returns the texts and triggers that call a routine.
async fn dependent_places(
    frame: &Frame,
    routine: &Routine,
) -> Result<BTreeMap<(TextPlace, TableId), DependentObject>, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let StoredCalls(texts) =
        StoredCalls::of_name(frame, &routine.header.schema, &routine.header.name).await?;
    let calling =
        texts.into_iter().filter(|(_, calls)| calls.iter().any(|(_, id)| *id == routine.id));
    let triggers =
        catalog.triggers_calling(routine.id).filter(|(table, _)| catalog.is_visible(table.id));
    let places = calling.map(|(text, _)| (text.place, text.relation)).chain(
        triggers.map(|(table, trigger)| (TextPlace::Trigger(trigger.name.clone()), table.id)),
    );
    let aggregates =
        catalog.aggregates_calling(routine.id).map(|own| (TextPlace::RoutineBody, own.id));
    Ok(places
        .chain(aggregates)
        .map(|(place, id)| ((place.clone(), id), DependentObject::of_place(catalog, id, &place)))
        .collect())
}

/// Drops the chosen routines with all that depends on them, as a part of CASCADE.
pub(in crate::ddl) async fn cascade_to_routines(
    session: &mut Session,
    is_chosen: &(dyn Fn(&Routine) -> bool + Sync),
) -> Result<(), Error> {
    let frame = session.frame().await?;
    let mut ids = Vec::new();
    for routine in frame.snapshot.image.catalog.routines().filter(|routine| is_chosen(routine)) {
        note_cascade(
            session,
            format_args!(
                "{} {}",
                routine.definition.kind.noun(),
                frame.user_routines().signature(routine)
            ),
        );
        ids.push(routine.id);
    }
    Box::pin(drop_routines(session, ids, CascadeScope::Everything)).await
}

/// Returns the command that drops the chosen routines, which no stored text may call; `None` if there are none.
pub(in crate::ddl) fn drop_command(
    catalog: &Catalog,
    is_chosen: impl Fn(&Routine) -> bool,
) -> Option<Command> {
    let ids: Vec<_> = catalog.routines().filter(|own| is_chosen(own)).map(|own| own.id).collect();
    (!ids.is_empty())
        .then(|| Command::ChangeObject(Box::new(ObjectChange::Routine(RoutineChange::Drop(ids)))))
}

/// Returns the test for the routines that need one of these relations, or one that CASCADE drops with them.
pub(in crate::ddl) fn needs_any(
    catalog: &Catalog,
    relations: &[TableId],
) -> impl Fn(&Routine) -> bool + Sync + use<> {
    let mut ids = catalog.with_owned_sequences(relations);
    ids.extend(catalog.dependent_views(&ids).iter().map(|view| view.id));
    move |routine| ids.iter().any(|id| routine.uses_relation(*id))
}

/// Refuses to change a function whose results a continuous aggregate may have stored in its partials.
pub(super) fn refuse_caggs(frame: &Frame, routine: &Routine) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let mut caggs = catalog.views().filter(|view| view.cagg.is_some());
    caggs.find(|view| reachable_objects(catalog, view.id).contains(&routine.id)).map_or(
        Ok(()),
        |view| {
            Err(Error::of(
                "2BP01",
                format_args!(
                    "cannot change {routine} because continuous aggregate {} uses it",
                    view.header.name
                ),
            )
            .with_hint("Create a function with another name, and a new continuous aggregate."))
        },
    )
}
