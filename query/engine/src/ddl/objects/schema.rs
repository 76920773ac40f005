//! CREATE SCHEMA and DROP SCHEMA.
//!
//! The schema `public` always exists. Scripts empty a database by dropping and creating it, so both statements accept it.

use hypertide_meta::catalog::{
    DEFAULT_CHUNK_SCHEMA, DEFAULT_SCHEMA, ObjectChange, Reject, RelationHeader,
};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::parser::{
    DropRelations, DroppedKind,
    definition::object::{CreateSchema, DropNames},
};
use hypertide_system_catalog::{search_path::schema_exists, system_tables::is_system_schema};
use sqlparser::ast::{Ident, ObjectName};

use super::{note, propose, skip_existing, skip_missing};
use crate::{
    Session,
    ddl::{drop, drop::note_cascade, routines::dependents::cascade_to_routines},
    session::Frame,
    statements::{role, transaction::AtomicStatement},
};

/// The order in which CASCADE drops relations. Sequences come last, since columns may own them.
const DROP_ORDER: [(&str, DroppedKind); 4] = [
    ("view", DroppedKind::View),
    ("materialized view", DroppedKind::MaterializedView),
    ("table", DroppedKind::Table),
    ("sequence", DroppedKind::Sequence),
];

pub(super) async fn create(
    session: &mut Session,
    frame: &Frame,
    create: &CreateSchema,
) -> Result<(), Error> {
    let image = &frame.snapshot.image;
    let name = create.name.clone().unwrap_or_else(|| role::resolve(&create.owner, session));
    let if_not_exists = create.if_not_exists;
    if schema_exists(image, &name) || name == DEFAULT_CHUNK_SCHEMA {
        let is_emptied = name == DEFAULT_SCHEMA
            && image.catalog.relations().all(|relation| relation.schema() != name);
        return skip_existing(
            session,
            Reject::SchemaExists(name).into(),
            if_not_exists || is_emptied,
        );
    }
    // CREATE TABLE makes schemas of any name, and backups create those with IF NOT EXISTS.
    if name.starts_with("pg_") && !if_not_exists {
        return Err(Error::of("42939", format_args!("unacceptable schema name \"{name}\""))
            .with_detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    let owner = role::resolve(&create.owner, session);
    propose(session, ObjectChange::CreateSchema { name, owner, if_not_exists }).await
}

/// Drops all of the schemas, or none.
pub(super) async fn drop_all(session: &mut Session, dropped: &DropNames) -> Result<(), Error> {
    let image = session.snapshot().await?.image;
    let mut names = Vec::new();
    for name in &dropped.names {
        check_changeable(name)?;
        match schema_exists(&image, name) {
            true => {
                session.rights(&image)?.check(Right::Own, Object::Schema(name))?;
                names.push(name);
            }
            false => skip_missing(
                session,
                Reject::UnknownSchema(name.clone()).into(),
                dropped.if_exists,
            )?,
        }
    }
    let statement = AtomicStatement::begin(session, dropped.cascade || names.len() > 1);
    let result = async {
        for name in names {
            if dropped.cascade {
                drop_contents(session, name).await?;
            }
            propose(session, ObjectChange::DropSchema(name.clone())).await?;
            if name == DEFAULT_SCHEMA {
                note(session, "schema \"public\" is empty now, but always exists");
            }
        }
        Ok(())
    };
    let result = result.await;
    statement.end(session, result).await
}

/// Refuses a schema of the system.
pub(in crate::ddl) fn check_changeable(name: &str) -> Result<(), Error> {
    match is_system_schema(name) || name == DEFAULT_CHUNK_SCHEMA {
        true => Err(Error::of("42501", format_args!("permission denied for schema {name}"))),
        false => Ok(()),
    }
}

/// Adds a notice for a new relation that PostgreSQL would refuse: its schema is missing, or an index has its name.
pub(in crate::ddl) fn note_new_relation(
    session: &mut Session,
    frame: &Frame,
    header: &RelationHeader,
) {
    let RelationHeader { schema, name, .. } = header;
    let image = &frame.snapshot.image;
    if !schema_exists(image, schema) {
        note(session, format_args!("schema \"{schema}\" does not exist, creating it"));
    } else if let Some(other) = image.catalog.relation_with_index(schema, name) {
        session.notice(
            "WARNING",
            "42P07",
            format_args!("an index of {other} also has the name \"{name}\""),
        );
    }
}

pub(super) async fn drop_contents(session: &mut Session, schema: &str) -> Result<(), Error> {
    for (word, kind) in DROP_ORDER {
        let image = session.snapshot().await?.image;
        let mut names = Vec::new();
        for relation in image
            .catalog
            .relations()
            .filter(|relation| relation.schema() == schema && relation.kind() == word)
        {
            note_cascade(session, relation);
            let parts = [schema, relation.name()].map(|part| Ident::with_quote('"', part));
            names.push(ObjectName::from(parts.to_vec()));
        }
        if !names.is_empty() {
            let relations = DropRelations { names, if_exists: true, cascade: true };
            Box::pin(drop::run(session, kind, &relations)).await?;
        }
    }
    cascade_to_routines(session, &|routine| routine.header.schema == schema).await?;
    let image = session.snapshot().await?.image;
    let types: Vec<_> =
        image.catalog.user_types().filter(|own| own.header.schema == schema).collect();
    // A composite type is younger than the types of its attributes.
    for own in types.into_iter().rev() {
        note_cascade(session, format_args!("type {}", own.header.name));
        Box::pin(super::user_type::drop_type(session, own, true)).await?;
    }
    let extensions: Vec<_> =
        image.catalog.extensions().filter(|extension| extension.schema == schema).collect();
    for extension in extensions {
        note_cascade(session, format_args!("extension {}", extension.name));
        session
            .propose_implied(super::object_command(ObjectChange::DropExtension(
                extension.name.clone(),
            )))
            .await?;
    }
    Ok(())
}
