//! The columns and stored texts that depend on a type. Each question visits all relations of the database.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    Catalog, Command, ObjectChange, Reject, Relation, StoredText, TextPlace, TextReplacement,
    TypeAlteration, TypeChange, UserType,
};
use hypertide_proto::ids::TableId;
use hypertide_sql::{
    functions::quote_literal,
    parser::{
        Statement,
        definition::user_type::{quoted_literals, replace_spans},
        parse,
    },
    pg_types::pg_type::PgType,
};

use crate::{
    Error, Session,
    session::{Frame, plan_query::stored_literals::enum_literals},
    statements::ddl::{
        alter_table,
        drop::{self, note_cascade},
        objects,
    },
    system_catalog::{
        table_ddl::{qualified, quoted},
        user_types::{name_spans, value_text},
        view_query::full_name,
    },
};

/// An object that cannot outlast a type.
struct DependentObject {
    /// Its kind and name in messages.
    title: String,
    /// The statement that drops it.
    statement: String,
}

/// Drops a type. With `cascade`, the caller must make the steps one transaction.
pub(in crate::statements::ddl) async fn drop_type(
    session: &mut Session,
    own: &UserType,
    cascade: bool,
) -> Result<(), Error> {
    let command = Command::ChangeObject(Box::new(ObjectChange::Type(TypeChange::Drop(own.id))));
    let frame = session.frame().await?;
    frame.rights.check_command(&command)?;
    let dependents = find_dependents(&frame.snapshot.image.catalog, own)?;
    if !cascade && !dependents.is_empty() {
        let object = format!("type {}", frame.user_types().shown_name(PgType::of(own.oid(false))));
        let dependents = dependents.into_iter().map(|dependent| dependent.title).collect();
        return Err(Reject::HasDependents { object, dependents }.into());
    }
    for DependentObject { title, statement } in dependents {
        note_cascade(session, title);
        match parse(&statement, |_| false)? {
            Statement::Drop(kind, names) => Box::pin(drop::run(session, kind, &names)).await?,
            Statement::AlterTable(alter) => Box::pin(alter_table::run(session, &alter)).await?,
            Statement::Object(index) => Box::pin(objects::run(session, &index)).await?,
            _ => unreachable!("no other statement drops a dependent object"),
        }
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
        let edits: Vec<_> = name_spans(&old, own)?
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

fn all_texts(catalog: &Catalog) -> Vec<StoredText> {
    catalog.relations().flat_map(|relation| catalog.stored_texts(relation.id())).collect()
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
            if !is_listed && !name_spans(&text, own)?.is_empty() {
                places.insert((text.place, id));
            }
        }
    }
    let others = places.iter().map(|(place, id)| {
        DependentObject::of_text(catalog.relation(*id).expect("the catalog lists it"), place)
    });
    Ok(others.chain(columns).collect())
}

impl DependentObject {
    fn of_text(relation: Relation<'_>, place: &TextPlace) -> Self {
        let target = qualified(relation.schema(), relation.name());
        let (title, statement) = match place {
            TextPlace::Query => (
                relation.to_string(),
                format!("DROP {} IF EXISTS {target} CASCADE", relation.kind()),
            ),
            TextPlace::Index(name) => (
                format!("index {name}"),
                format!("DROP INDEX IF EXISTS {}", qualified(relation.schema(), name)),
            ),
            TextPlace::Check(name) => (
                format!("constraint {name} on {relation}"),
                format!("ALTER TABLE {target} DROP CONSTRAINT {}", quoted(name)),
            ),
            TextPlace::Default(name) => (
                format!("default value for column {name} of {relation}"),
                format!("ALTER TABLE {target} ALTER COLUMN {} DROP DEFAULT", quoted(name)),
            ),
            TextPlace::Generated(name) => return Self::of_column(relation, name),
        };
        Self { title, statement }
    }

    fn of_column(table: Relation<'_>, name: &str) -> Self {
        let target = qualified(table.schema(), table.name());
        Self {
            title: format!("column {name} of {table}"),
            statement: format!(
                "ALTER TABLE {target} DROP COLUMN IF EXISTS {} CASCADE",
                quoted(name)
            ),
        }
    }
}
