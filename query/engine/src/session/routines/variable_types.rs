//! Looks up the types that the variables of a routine are declared with.

use std::sync::Arc;

use hypertide_meta::catalog::{Relation, UserType};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::bind_query,
    parser::{
        fold, one_statement,
        plpgsql::tree::{TypeName, Variable, VariablePath},
    },
    pg_types::{catalog::catalog, pg_type::PgType},
    quoting,
};
use hypertide_system_catalog::user_types::attribute_type;
use sqlparser::ast::{DataType as SqlType, Statement as Ast};

use super::compiled_routine::CompiledRoutine;
use crate::session::{Frame, plan_query::bind, resolve_table::relation_named};

pub(crate) const REFCURSOR: PgType = PgType::of(1790);

/// The type of a variable. Each type in it may be a domain.
#[derive(Clone, Debug)]
pub(crate) enum VariableType {
    /// That of its value.
    Any,
    Scalar(PgType),
    /// A record that takes the fields of its value.
    Record,
    Row(Arc<[(String, PgType)]>),
}

impl VariableType {
    pub(crate) const fn of(pg_type: PgType) -> Self {
        if pg_type.oid == PgType::RECORD.oid { Self::Record } else { Self::Scalar(pg_type) }
    }
}

/// Returns the type of each variable.
pub(crate) async fn resolve_types(
    frame: &Frame,
    routine: &CompiledRoutine,
) -> Result<Vec<VariableType>, Error> {
    let mut types = Vec::new();
    for (id, variable) in routine.program.variables.iter().enumerate() {
        let found = match routine.given_types.get(id) {
            Some(given) => Ok(given.clone()),
            None => resolve_type(frame, variable, &types).await,
        };
        types.push(found.map_err(|mut error| {
            let name = &routine.code.name;
            error.context = Some(format!(
                "compilation of PL/pgSQL function \"{name}\" near line {}",
                variable.line.max(1)
            ));
            error.without_position()
        })?);
    }
    Ok(types)
}

async fn resolve_type(
    frame: &Frame,
    variable: &Variable,
    earlier: &[VariableType],
) -> Result<VariableType, Error> {
    let of_column = |columns: &[(String, PgType)], name: &str| {
        let found = columns
            .iter()
            .find(|(own, _)| own == name)
            .map(|(_, pg_type)| VariableType::of(*pg_type));
        found.ok_or_else(|| {
            Error::of("42703", format_args!("column \"{name}\" of %TYPE does not exist"))
        })
    };
    match &variable.declared {
        TypeName::Given => Ok(VariableType::Any),
        TypeName::Record => Ok(VariableType::Record),
        TypeName::Cursor => Ok(VariableType::Scalar(REFCURSOR)),
        TypeName::Named(written) => resolve_name(frame, &variable.name, written).await,
        TypeName::OfRow(table) => Ok(VariableType::Row(columns_of(frame, table).await?.into())),
        TypeName::OfColumn(table, column) => of_column(&columns_of(frame, table).await?, column),
        TypeName::OfVariable(VariablePath { variable, field }) => {
            match (earlier.get(*variable).expect("it is declared before"), field) {
                (own, None) => Ok(own.clone()),
                (VariableType::Row(columns), Some(field)) => of_column(columns, field),
                (VariableType::Scalar(own), Some(field))
                    if let Some(found) = frame.user_types().of_oid(*own) =>
                {
                    of_column(&attribute_fields(found), field)
                }
                (_, Some(_)) => Err(Error::unsupported("%TYPE of a record's field")),
            }
        }
    }
}

async fn resolve_name(
    frame: &Frame,
    variable: &str,
    written: &SqlType,
) -> Result<VariableType, Error> {
    match (frame.user_types().named_type(written), written) {
        (Ok(pg_type), _) => {
            match catalog().type_entry(pg_type.oid).filter(|entry| entry.kind == 'p') {
                Some(entry) => Err(Error::of(
                    "0A000",
                    format_args!("variable \"{variable}\" has pseudo-type {}", entry.title),
                )),
                None => Ok(VariableType::Scalar(pg_type)),
            }
        }
        (Err(error), SqlType::Custom(name, modifiers)) if modifiers.is_empty() => {
            let names: Vec<_> =
                name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
            Ok(VariableType::Row(columns_of(frame, &names).await.map_err(|_| error)?.into()))
        }
        (Err(_), _) if frame.user_types().names_relation(written) => {
            Err(Error::unsupported("an array of a relation's row type"))
        }
        (Err(error), _) => Err(error),
    }
}

/// Returns the columns of a table or view, for which the session needs no right.
async fn columns_of(frame: &Frame, names: &[String]) -> Result<Vec<(String, PgType)>, Error> {
    let (name, schemas) = names.split_last().expect("a name has a part");
    let found = relation_named(
        &frame.snapshot.image,
        schemas.last().map(String::as_str),
        name,
        &frame.path,
    );
    if found.is_err()
        && let Some(own) = frame.user_types().find(schemas.last().map(String::as_str), name)
        && !own.attributes().is_empty()
    {
        return Ok(attribute_fields(own));
    }
    if let Ok(Relation::Table(table)) = found {
        return Ok(table
            .columns
            .columns
            .iter()
            .map(|column| (column.name.clone(), PgType::declared_for(column)))
            .collect());
    }
    let quoted: Vec<_> = names.iter().map(|name| quoting::quoted(name)).collect();
    let Ast::Query(query) = one_statement(&format!("SELECT * FROM {}", quoted.join(".")))? else {
        unreachable!("it is a query")
    };
    let frame = frame.for_server();
    let bound = bind(&frame, query, Vec::new(), |query, schema, environment| {
        Ok(bind_query(query, schema, environment)?)
    });
    Ok(bound.await?.output.into_iter().map(|column| (column.name, column.pg_type)).collect())
}

/// Returns the attributes of a composite type as the fields of a row.
fn attribute_fields(own: &UserType) -> Vec<(String, PgType)> {
    own.attributes().iter().map(|own| (own.name.clone(), attribute_type(own))).collect()
}
