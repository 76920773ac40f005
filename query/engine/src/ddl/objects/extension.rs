//! CREATE, ALTER and DROP EXTENSION.

use hypertide_meta::catalog::{InstalledExtension, ObjectChange};
use hypertide_runtime::Error;
use hypertide_sql::parser::definition::object::{DropNames, ExtensionClauses};
use hypertide_system_catalog::pg_catalog::extensions::AvailableExtension;

use super::{note, object_command, propose, skip_existing, skip_missing};
use crate::{Session, ddl::drop::propose_together, session::Frame};

pub(crate) fn find_available(name: &str) -> Result<&'static AvailableExtension, Error> {
    AvailableExtension::find(name).ok_or_else(|| {
        Error::of("0A000", format_args!("extension \"{name}\" is not available"))
            .with_hint("The view pg_available_extensions lists the extensions.")
    })
}

pub(super) async fn create(
    session: &mut Session,
    frame: &Frame,
    clauses: &ExtensionClauses,
    if_not_exists: bool,
) -> Result<(), Error> {
    let ExtensionClauses { name, schema, version } = clauses;
    let image = &frame.snapshot.image;
    let extension = find_available(name)?;
    note_other_version(session, extension, version.as_deref());
    if extension.installed_schema(&image.catalog).is_some() {
        let error = Error::of("42710", format_args!("extension \"{name}\" already exists"));
        // Scripts create these in a database that they take for empty.
        return skip_existing(session, error, if_not_exists || extension.is_built_in());
    }
    let schema = schema.as_deref().or_else(|| frame.path.creation_schema(image));
    let schema =
        schema.ok_or_else(|| Error::of("3F000", "no schema has been selected to create in"))?;
    put_extension(session, name, schema).await?;
    note(session, format_args!("extension \"{name}\": {}", extension.comment));
    Ok(())
}

pub(super) async fn alter(
    session: &mut Session,
    frame: &Frame,
    clauses: &ExtensionClauses,
) -> Result<(), Error> {
    let ExtensionClauses { name, schema, version } = clauses;
    let extension = find_installed(frame, name)?;
    match schema {
        Some(_) if extension.is_built_in() => Err(Error::of(
            "0A000",
            format_args!("extension \"{name}\" does not support SET SCHEMA"),
        )),
        Some(schema) => put_extension(session, name, schema).await,
        None => {
            note_other_version(session, extension, version.as_deref());
            let version = extension.version;
            note(
                session,
                format_args!("version \"{version}\" of extension \"{name}\" is already installed"),
            );
            Ok(())
        }
    }
}

pub(super) async fn drop_all(
    session: &mut Session,
    frame: &Frame,
    dropped: &DropNames,
) -> Result<(), Error> {
    let has_hypertables =
        frame.snapshot.image.catalog.tables().any(|table| table.hypertable().is_some());
    let mut commands = Vec::new();
    for name in &dropped.names {
        match find_installed(frame, name) {
            Err(error) => skip_missing(session, error, dropped.if_exists)?,
            Ok(_) if name == "timescaledb" && has_hypertables => {
                let error = match dropped.cascade {
                    true => {
                        Error::unsupported("DROP EXTENSION timescaledb CASCADE with hypertables")
                    }
                    false => Error::of(
                        "2BP01",
                        "cannot drop extension timescaledb because other objects depend on it",
                    ),
                };
                return Err(error.with_hint("Drop the hypertables first."));
            }
            Ok(extension) if extension.is_built_in() => {
                note(session, format_args!("extension \"{name}\" is built in and stays installed"))
            }
            Ok(_) => commands.push(object_command(ObjectChange::DropExtension(name.clone()))),
        }
    }
    propose_together(session, commands).await
}

pub(super) fn find_installed(
    frame: &Frame,
    name: &str,
) -> Result<&'static AvailableExtension, Error> {
    AvailableExtension::find(name)
        .filter(|extension| extension.installed_schema(&frame.snapshot.image.catalog).is_some())
        .ok_or_else(|| Error::of("42704", format_args!("extension \"{name}\" does not exist")))
}

async fn put_extension(session: &mut Session, name: &str, schema: &str) -> Result<(), Error> {
    let extension = InstalledExtension { name: name.to_owned(), schema: schema.to_owned() };
    propose(session, ObjectChange::PutExtension(extension)).await
}

fn note_other_version(session: &mut Session, extension: &AvailableExtension, asked: Option<&str>) {
    let AvailableExtension { name, version, .. } = extension;
    if let Some(asked) = asked.filter(|asked| asked != version) {
        note(
            session,
            format_args!("extension \"{name}\" has no version \"{asked}\", using \"{version}\""),
        );
    }
}
