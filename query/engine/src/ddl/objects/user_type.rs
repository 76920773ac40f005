//! CREATE TYPE, ALTER TYPE, COMMENT ON TYPE and DROP TYPE, and the same for domains.

mod composite;
mod dependents;
pub(in crate::ddl) mod domain;

use hypertide_meta::catalog::{
    ObjectChange, Reject, RelationHeader, TEMP_SCHEMA, TypeAlteration, TypeChange, TypeKind,
    UserType,
};
use hypertide_proto::schema::{EnumLabel, LABELS_MAX, NAME_BYTES_MAX};
use hypertide_runtime::{
    Error, TransactionStatus,
    access::{Object, Right},
};
use hypertide_sql::{
    parser::{
        DropRelations,
        definition::user_type::{TypeAction, TypeStatement},
        table_name,
    },
    pg_types::catalog::catalog,
};
use sqlparser::ast::ObjectName;

pub(super) use self::dependents::drop_type;
use super::{propose, schema::check_changeable, skip_existing, skip_missing};
use crate::{
    Session,
    session::{Frame, resolve_table::new_header},
    statements::{role, transaction::AtomicStatement},
};

/// Attempts of an ALTER TYPE outside a block. In each, one of the statements that compete for the type succeeds.
const ATTEMPTS_MAX: usize = 64;

/// Runs the statement.
pub(super) async fn run(
    session: &mut Session,
    frame: &Frame,
    statement: &TypeStatement,
) -> Result<(), Error> {
    match statement {
        TypeStatement::CreateEnum { name, labels, if_not_exists } => {
            create_enum(session, frame, type_header(frame, name)?, labels, *if_not_exists).await
        }
        TypeStatement::CreateComposite { name, attributes, if_not_exists } => {
            composite::create(session, frame, type_header(frame, name)?, attributes, *if_not_exists)
                .await
        }
        TypeStatement::CreateDomain(create) => {
            domain::create(session, frame, type_header(frame, &create.name)?, create).await
        }
        TypeStatement::Alter(name, action) | TypeStatement::AlterDomain(name, action) => {
            if matches!(statement, TypeStatement::AlterDomain(..)) {
                domain::definition_of(find_type(frame, name)?)?;
            }
            let mut frame = frame.clone();
            for _ in 1..ATTEMPTS_MAX {
                match alter(session, &frame, name, action).await {
                    Err(error)
                        if error.state.0 == "40001"
                            && session.block.status() == TransactionStatus::Idle => {}
                    result => return result,
                }
                let snapshot = session.fresh_snapshot().await?;
                frame = session.frame_of(snapshot)?;
            }
            alter(session, &frame, name, action).await
        }
        TypeStatement::DropDomain(dropped) => {
            for own in dropped.names.iter().flat_map(|name| find_type(frame, name)) {
                domain::definition_of(own)?;
            }
            drop_all(session, frame, dropped).await
        }
        TypeStatement::Drop(dropped) => drop_all(session, frame, dropped).await,
    }
}

fn type_header(frame: &Frame, name: &ObjectName) -> Result<RelationHeader, Error> {
    let mut header = new_header(frame, name)?;
    check_schema(&header.schema)?;
    header.name.truncate(header.name.floor_char_boundary(NAME_BYTES_MAX));
    Ok(header)
}

async fn create_enum(
    session: &mut Session,
    frame: &Frame,
    header: RelationHeader,
    texts: &[String],
    if_not_exists: bool,
) -> Result<(), Error> {
    if let Some(old) = frame.user_types().find(Some(&header.schema), &header.name) {
        let error = Error::from(Reject::TypeExists(header.name));
        if if_not_exists
            && (!matches!(old.kind, TypeKind::Enum(_))
                || old.labels().iter().map(|label| &label.text).ne(texts))
        {
            return Err(error.with_detail("It has other labels."));
        }
        return skip_existing(session, error, if_not_exists);
    }
    let mut labels = Vec::new();
    for text in texts {
        // PostgreSQL reports the key of `pg_enum`.
        check_unused(&labels, text).map_err(|error| Error::of("23505", &error.message))?;
        labels.push(new_label(&labels, labels.len(), text)?);
    }
    propose(
        session,
        ObjectChange::Type(TypeChange::Create { header, kind: TypeKind::Enum(labels) }),
    )
    .await
}

async fn alter(
    session: &mut Session,
    frame: &Frame,
    name: &ObjectName,
    action: &TypeAction,
) -> Result<(), Error> {
    let own = find_type(frame, name)?;
    let RelationHeader { schema, name, owner } = &own.header;
    frame.rights.check(Right::Own, Object::Owned { kind: "type", name, owner })?;
    let labels = own.labels();
    let alteration = match action {
        TypeAction::Domain(action) => {
            // Steady writes would otherwise never let it commit.
            session.ddl_fences.is_in_block = true;
            return Box::pin(domain::alter(session, frame, own, action)).await;
        }
        TypeAction::AddValue { .. } | TypeAction::RenameValue(..)
            if !matches!(own.kind, TypeKind::Enum(_)) =>
        {
            return Err(Error::of("42809", format_args!("{name} is not an enum")));
        }
        TypeAction::AddValue { label, if_not_exists, neighbour, is_after } => {
            if let Err(error) = check_unused(labels, label) {
                return skip_existing(session, error, *if_not_exists);
            }
            let position = match neighbour {
                Some(neighbour) => find_label(labels, neighbour)? + usize::from(*is_after),
                None => labels.len(),
            };
            TypeAlteration::AddLabel(new_label(labels, position, label)?)
        }
        TypeAction::RenameValue(from, to) => {
            check_length(to)?;
            find_label(labels, from)?;
            check_unused(labels, to)?;
            let texts = dependents::rename_label(frame, own, from, to).await?;
            TypeAlteration::RenameLabel { from: from.clone(), to: to.clone(), texts }
        }
        TypeAction::Rename(to) => dependents::rename_type(frame, own, schema, to)?,
        TypeAction::SetSchema(to) if to == schema => return Ok(()),
        TypeAction::SetSchema(to) => {
            check_schema(to)?;
            dependents::rename_type(frame, own, to, name)?
        }
        TypeAction::SetOwner(new) => TypeAlteration::SetOwner(role::resolve(new, session)),
        TypeAction::SetComment(text) => TypeAlteration::SetComment(text.clone()),
    };
    propose(session, ObjectChange::Type(TypeChange::Alter(own.id, alteration))).await
}

/// Drops all of the types, or none.
async fn drop_all(
    session: &mut Session,
    frame: &Frame,
    dropped: &DropRelations,
) -> Result<(), Error> {
    let mut types = Vec::new();
    for name in &dropped.names {
        match find_type(frame, name) {
            Ok(own) if types.contains(&own) => {}
            Ok(own) => types.push(own),
            Err(error) => skip_missing(session, error, dropped.if_exists)?,
        }
    }
    // A domain is younger than its base type.
    types.sort_by_key(|own| std::cmp::Reverse(own.id));
    let statement = AtomicStatement::begin(session, dropped.cascade || types.len() > 1);
    let result = async {
        for own in types {
            drop_type(session, own, dropped.cascade).await?;
        }
        Ok(())
    };
    let result = result.await;
    statement.end(session, result).await
}

fn find_type<'a>(frame: &'a Frame, name: &ObjectName) -> Result<&'a UserType, Error> {
    let (schema, name) = table_name(name)?;
    frame.user_types().find(schema.as_deref(), &name).ok_or_else(|| {
        let kind = if catalog().type_named(&name).is_some() { "user-defined type" } else { "type" };
        let schema: String = schema.iter().map(|schema| format!("{schema}.")).collect();
        Error::of("42704", format_args!("{kind} \"{schema}{name}\" does not exist"))
    })
}

fn check_schema(schema: &str) -> Result<(), Error> {
    if schema == TEMP_SCHEMA {
        Err(Error::unsupported("a temporary type"))
    } else {
        check_changeable(schema)
    }
}

/// Returns a label for this position among the others.
fn new_label(labels: &[EnumLabel], position: usize, text: &str) -> Result<EnumLabel, Error> {
    check_length(text)?;
    if labels.len() >= LABELS_MAX {
        return Err(Error::of(
            "54000",
            format_args!("an enum can have at most {LABELS_MAX} labels"),
        ));
    }
    let (before, after) = labels.split_at(position);
    Ok(EnumLabel::between(text, before.last(), after.first()))
}

fn find_label(labels: &[EnumLabel], text: &str) -> Result<usize, Error> {
    let missing = || Error::of("22023", format_args!("\"{text}\" is not an existing enum label"));
    labels.iter().position(|label| label.text == text).ok_or_else(missing)
}

fn check_unused(labels: &[EnumLabel], text: &str) -> Result<(), Error> {
    match labels.iter().any(|label| label.text == text) {
        true => Err(Error::of("42710", format_args!("enum label \"{text}\" already exists"))),
        false => Ok(()),
    }
}

fn check_length(text: &str) -> Result<(), Error> {
    if text.len() <= NAME_BYTES_MAX && !text.contains('\0') {
        return Ok(());
    }
    Err(Error::of("42602", format_args!("invalid enum label \"{text}\""))
        .with_detail(format_args!("Labels must be {NAME_BYTES_MAX} bytes or less.")))
}
