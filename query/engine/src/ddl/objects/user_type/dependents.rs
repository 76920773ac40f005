//! The columns and stored texts that depend on a type. Each question visits all relations of the database.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    Catalog, Command, ObjectChange, Reject, StoredText, TextPlace, TextReplacement, TypeAlteration,
    TypeChange, UserType,
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::quote_literal,
    parser::definition::user_type::{quoted_literals, replace_spans},
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::{
    user_routines::all_texts,
    user_types::{may_name, name_spans, value_text},
    view_query::full_name,
};

use crate::{
    Session,
    ddl::{dependent_object::DependentObject, drop::note_cascade},
    session::{Frame, plan_query::stored_literals::enum_literals},
};

/// Drops a type. With `cascade`, the caller must make the steps one transaction.
pub(in crate::ddl) async fn drop_type(
    session: &mut Session,
    own: &UserType,
    cascade: bool,
) -> Result<(), Error> {
    let command = Command::ChangeObject(Box::new(ObjectChange::Type(TypeChange::Drop(own.id))));
    let frame = session.frame().await?;
    // An earlier CASCADE of the statement may have reached it.
    if frame.snapshot.image.catalog.user_type(own.id).is_none() {
        return Ok(());
    }
    frame.rights.check_command(&command)?;
    let holder = frame
        .snapshot
        .image
        .catalog
        .user_types()
        .find(|other| other.attribute_types().any(|id| id == own.id));
    if let Some(holder) = holder.filter(|_| cascade) {
        return Err(Error::unsupported(format_args!("dropping an attribute of {holder}"))
            .with_hint("Drop that type first."));
    }
    let dependents = find_dependents(&frame.snapshot.image.catalog, own)?;
    if !cascade && !dependents.is_empty() {
        let object = format!("type {}", frame.user_types().shown_name(PgType::of(own.oid(false))));
        let dependents = dependents.into_iter().map(|dependent| dependent.title).collect();
        return Err(Reject::HasDependents { object, dependents }.into());
    }
    for dependent in dependents {
        note_cascade(session, &dependent.title);
        dependent.run_drop(session).await?;
    }
    session.propose(command).await.map(|_| ())
}

/// Returns the change that gives a type another schema or name.
pub(super) fn rename_type(
    frame: &Frame,
    own: &UserType,
    schema: &str,
    name: &str,
) -> Result<TypeAlteration, Error> {
    let mut texts = Vec::new();
    for old in all_texts(&frame.snapshot.image.catalog) {
        let edits: Vec<_> = name_spans(&frame.snapshot.image.catalog, &old, own)?
            .into_iter()
            .map(|span| (span, full_name(schema, name)))
            .collect();
        if !edits.is_empty() {
            texts.push(TextReplacement { new: replace_spans(&old.content.text, edits), old });
        }
    }
    Ok(TypeAlteration::Rename { schema: schema.to_owned(), name: name.to_owned(), texts })
}

/// Returns the texts with a label, in the form that they need after it is renamed.
pub(super) async fn rename_label(
    frame: &Frame,
    own: &UserType,
    from: &str,
    to: &str,
) -> Result<Vec<TextReplacement>, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let mut renamed = frame.user_types().enum_definition(PgType::of(own.oid(false)));
    for label in
        renamed.iter_mut().flat_map(|own| &mut own.labels).filter(|label| label.text == from)
    {
        to.clone_into(&mut label.text);
    }
    let mut texts = Vec::new();
    for old in all_texts(catalog) {
        let literals = quoted_literals(&old.content.text)?;
        if !literals.iter().any(|(_, text)| text == from || text.contains('{')) {
            continue;
        }
        let literals = match enum_literals(frame, &old).await {
            // An index that is no key may use what only PostgreSQL has.
            Err(error)
                if is_plain_index(catalog, &old)
                    && ["0A", "22", "42"].iter().any(|class| error.state.0.starts_with(class)) =>
            {
                continue;
            }
            literals => literals.map_err(Error::without_position)?,
        };
        let mut edits = Vec::new();
        for (span, literal) in
            literals.into_iter().filter(|(_, literal)| own.has_oid(literal.pg_type.oid))
        {
            let text = value_text(&literal.value.to_array()?, renamed.as_ref(), frame.text_style());
            edits.extend(text.map(|text| (span, quote_literal(&text))));
        }
        if !edits.is_empty() {
            texts.push(TextReplacement { new: replace_spans(&old.content.text, edits), old });
        }
    }
    Ok(texts)
}

fn is_plain_index(catalog: &Catalog, text: &StoredText) -> bool {
    let mut indexes = catalog.index_definitions(text.relation);
    indexes.any(|(_, index)| !index.unique && text.place == TextPlace::Index(index.name.clone()))
}

/// Returns the dependent objects in an order in which they can be dropped: views first, and columns last.
fn find_dependents(catalog: &Catalog, own: &UserType) -> Result<Vec<DependentObject>, Error> {
    let mut places: BTreeSet<(TextPlace, TableId)> = BTreeSet::new();
    let mut columns = Vec::new();
    for relation in catalog.relations() {
        let id = relation.id();
        let typed = own.columns_in(relation);
        let view = catalog
            .cagg_stored_in(id)
            .map(|cagg| cagg.view.id)
            .or(relation.as_view().map(|view| view.id));
        match view {
            Some(view) => places.extend(typed.first().map(|_| (TextPlace::Query, view))),
            None => {
                columns.extend(typed.iter().map(|name| DependentObject::of_column(relation, name)))
            }
        }
        for text in catalog.stored_texts(id) {
            let is_listed = matches!(&text.place, TextPlace::Default(name) | TextPlace::Generated(name) if typed.contains(&name.as_str()));
            if !is_listed && !name_spans(catalog, &text, own)?.is_empty() {
                places.insert((text.place, id));
            }
        }
    }
    let others = places.iter().map(|(place, id)| {
        DependentObject::of_text(catalog.relation(*id).expect("the catalog lists it"), place)
    });
    let routines = catalog.routines().filter(|routine| {
        routine.user_types().any(|used| used == own.id)
            || catalog.stored_texts(routine.id).iter().any(|text| may_name(catalog, text, own))
    });
    let routines = routines.map(|routine| DependentObject::of_routine(catalog, routine));
    Ok(others.chain(routines).chain(columns).chain(dependent_domains(catalog, own)?).collect())
}

/// Returns the domains over a type, and the checks and defaults of others that name it.
fn dependent_domains(catalog: &Catalog, own: &UserType) -> Result<Vec<DependentObject>, Error> {
    let mut dependents = Vec::new();
    for (other, domain) in catalog.domains() {
        if own.has_oid(domain.base_oid) {
            let statement = format!(
                "DROP DOMAIN IF EXISTS {} CASCADE",
                full_name(&other.header.schema, &other.header.name)
            );
            dependents.push(DependentObject { title: other.to_string(), statement });
            continue;
        }
        for text in catalog.stored_texts(other.id) {
            if !name_spans(catalog, &text, own)?.is_empty() {
                dependents.insert(0, DependentObject::of_domain_text(other, &text.place));
            }
        }
    }
    Ok(dependents)
}
