//! Converts a REFERENCES clause to a foreign key, with PostgreSQL's refusals.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    CheckTiming, ColumnPair, ForeignKey, ReferentialAction, Relation, Table, choose_name,
};
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::fold,
    pg_types::{
        catalog::{CastContext, cast_method, catalog, format_type},
        pg_type::PgType,
    },
};
use sqlparser::ast::{
    self, ConstraintCharacteristics, ConstraintReferenceMatchKind, DeferrableInitial,
    ForeignKeyConstraint, Ident, ObjectName,
};

use crate::session::{Frame, resolve_table::find_relation};

const INVALID_FOREIGN_KEY: &str = "42830";
/// Types that can be compared with each other. The first holds the values of the others.
const TYPE_FAMILIES: [&[PgType]; 4] = [
    &[PgType::INT8, PgType::INT4, PgType::INT2],
    &[PgType::FLOAT8, PgType::FLOAT4],
    &[PgType::TEXT, PgType::VARCHAR],
    &[PgType::TIMESTAMP, PgType::DATE],
];

/// Refuses the forms of a clause that no table can have.
pub(crate) fn check_clause(clause: &ForeignKeyConstraint) -> Result<(), Error> {
    if let Some(name) = &clause.index_name {
        return Err(Error::of("42601", format_args!("syntax error at or near \"{name}\"")));
    }
    if clause.match_kind == Some(ConstraintReferenceMatchKind::Partial) {
        return Err(Error::of("0A000", "MATCH PARTIAL not yet implemented"));
    }
    clause.characteristics.map(read_timing).transpose().map(drop)
}

/// Returns the key that a clause defines for a table.
pub(super) fn define(
    frame: &Frame,
    child: &Table,
    clause: &ForeignKeyConstraint,
) -> Result<ForeignKey, Error> {
    check_clause(clause)?;
    let (set_on_delete, parent) = split_target(&clause.foreign_table);
    let parent = find_parent(frame, &parent)?;
    let own = find_columns(child, &clause.columns)?;
    let set_on_delete = find_columns(child, &set_on_delete)?;
    let referenced = find_referenced(parent, &clause.referred_columns)?;
    if own.len() != referenced.len() {
        return Err(Error::of(
            INVALID_FOREIGN_KEY,
            "number of referencing and referenced columns for foreign key disagree",
        ));
    }
    let name = clause.name.as_ref().map_or_else(|| default_name(child, &own), fold);
    let pairs =
        own.iter().zip(referenced).map(|(own, referenced)| pair_columns(&name, own, referenced));
    let key = ForeignKey {
        columns: pairs.collect::<Result<_, _>>()?,
        name,
        added_in: 0,
        parent: parent.id,
        matches_full: clause.match_kind == Some(ConstraintReferenceMatchKind::Full),
        on_delete: read_action(clause.on_delete),
        set_on_delete: set_on_delete.iter().map(|column| column.stored_name().to_owned()).collect(),
        on_update: read_action(clause.on_update),
        timing: read_timing(clause.characteristics.unwrap_or_default())?,
        is_validated: true,
    };
    check_actions(&key, &own, &set_on_delete)?;
    Ok(key)
}

/// Separates the columns of the ON DELETE action, which the parser puts before an empty name, from the name of the parent.
fn split_target(target: &ObjectName) -> (Vec<Ident>, ObjectName) {
    let mut parts: Vec<Ident> =
        target.0.iter().filter_map(|part| part.as_ident().cloned()).collect();
    let Some(at) = parts.iter().position(|part| part.value.is_empty()) else {
        return (Vec::new(), target.clone());
    };
    let name = parts.split_off(at + 1);
    parts.pop();
    (parts, ObjectName::from(name))
}

fn find_parent<'a>(frame: &'a Frame, name: &ObjectName) -> Result<&'a Table, Error> {
    match find_relation(&frame.snapshot.image, name, &frame.path)? {
        Relation::Table(table) if table.hypertable().is_some() => {
            Err(Error::of("0A000", "foreign keys to hypertables are not supported"))
        }
        Relation::Table(table) if table.materialized.is_none() => Ok(table),
        other => Err(Error::of(
            "42809",
            format_args!("referenced relation \"{}\" is not a table", other.name()),
        )),
    }
}

fn find_columns<'a>(table: &'a Table, names: &[Ident]) -> Result<Vec<&'a Column>, Error> {
    let find = |name: String| {
        table.columns.column(&name).ok_or_else(|| {
            Error::of(
                "42703",
                format_args!(
                    "column \"{name}\" referenced in foreign key constraint does not exist"
                ),
            )
        })
    };
    names.iter().map(fold).map(find).collect()
}

/// Finds the referenced columns: without names, those of the primary key.
fn find_referenced<'a>(parent: &'a Table, names: &[Ident]) -> Result<Vec<&'a Column>, Error> {
    let mut keys = parent.columns.keys.iter().filter(|key| key.is_total());
    let lacks = |state, what| {
        Error::of(
            state,
            format_args!("there is no {what} for referenced table \"{}\"", parent.name),
        )
    };
    if names.is_empty() {
        let primary = keys.find(|key| key.primary).ok_or_else(|| lacks("42704", "primary key"))?;
        let columns = primary.columns.iter().map(|name| parent.columns.column_stored_as(name));
        return Ok(columns.map(|column| column.expect("a key names columns")).collect());
    }
    let columns = find_columns(parent, names)?;
    let stored: BTreeSet<&str> = columns.iter().map(|column| column.stored_name()).collect();
    if stored.len() < columns.len() {
        return Err(Error::of(
            INVALID_FOREIGN_KEY,
            "foreign key referenced-columns list must not contain duplicates",
        ));
    }
    match keys.any(|key| key.columns.iter().map(String::as_str).collect::<BTreeSet<_>>() == stored)
    {
        true => Ok(columns),
        false => Err(lacks(INVALID_FOREIGN_KEY, "unique constraint matching given keys")),
    }
}

fn default_name(child: &Table, columns: &[&Column]) -> String {
    let columns: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    choose_name(&child.name, &columns.join("_"), "fkey", |name| {
        child.constraint_names().any(|known| known == name)
    })
}

pub(super) fn pair_columns(
    key: &str,
    child: &Column,
    parent: &Column,
) -> Result<ColumnPair, Error> {
    let types = [child, parent].map(|column| PgType::of(PgType::of_column(column.column_type).oid));
    let [own, referenced] = types;
    let names = types.map(format_type).join(" and ");
    let is_among = |family: &[PgType]| types.iter().all(|pg_type| family.contains(pg_type));
    let common = if own == referenced {
        own
    } else if let Some([widest, ..]) = TYPE_FAMILIES.into_iter().find(|family| is_among(family)) {
        *widest
    } else if is_among(&[PgType::TIMESTAMPTZ, PgType::TIMESTAMP, PgType::DATE])
        || types == [PgType::TIME, PgType::TIMETZ]
    {
        return Err(Error::unsupported(format_args!("a foreign key between {names}"))
            .with_detail("Their comparison depends on the time zone of the session."));
    } else if catalog().element_of(own).is_none()
        && cast_method(own, referenced, CastContext::Implicit).is_some()
    {
        referenced
    } else {
        return Err(Error::of(
            "42804",
            format_args!("foreign key constraint \"{key}\" cannot be implemented"),
        )
        .with_detail(format_args!(
            "Key columns \"{}\" and \"{}\" are of incompatible types: {names}.",
            child.name, parent.name
        )));
    };
    Ok(ColumnPair {
        child: child.stored_name().to_owned(),
        parent: parent.stored_name().to_owned(),
        common_type: common.oid,
    })
}

const fn read_action(action: Option<ast::ReferentialAction>) -> ReferentialAction {
    match action {
        None | Some(ast::ReferentialAction::NoAction) => ReferentialAction::NoAction,
        Some(ast::ReferentialAction::Restrict) => ReferentialAction::Restrict,
        Some(ast::ReferentialAction::Cascade) => ReferentialAction::Cascade,
        Some(ast::ReferentialAction::SetNull) => ReferentialAction::SetNull,
        Some(ast::ReferentialAction::SetDefault) => ReferentialAction::SetDefault,
    }
}

pub(super) fn read_timing(given: ConstraintCharacteristics) -> Result<CheckTiming, Error> {
    match (given.deferrable, given.initially) {
        _ if given.enforced.is_some() => Err(Error::unsupported("ENFORCED")),
        (Some(false), Some(DeferrableInitial::Deferred)) => {
            Err(Error::of("42601", "constraint declared INITIALLY DEFERRED must be DEFERRABLE"))
        }
        (_, Some(DeferrableInitial::Deferred)) => Ok(CheckTiming::InitiallyDeferred),
        (Some(true), _) => Ok(CheckTiming::InitiallyImmediate),
        _ => Ok(CheckTiming::NotDeferrable),
    }
}

/// Refuses actions that set other columns than those of the key, or a generated one.
fn check_actions(
    key: &ForeignKey,
    columns: &[&Column],
    set_on_delete: &[&Column],
) -> Result<(), Error> {
    use ReferentialAction::{Cascade, SetDefault, SetNull};
    if let Some(Column { name, .. }) = set_on_delete.iter().find(|column| !columns.contains(column))
    {
        return Err(Error::of(
            "42P10",
            format_args!(
                "column \"{name}\" referenced in ON DELETE SET action must be part of foreign key"
            ),
        ));
    }
    let event = match (key.on_update, key.on_delete) {
        _ if columns.iter().all(|column| column.generation_expression().is_none()) => return Ok(()),
        (Cascade | SetNull | SetDefault, _) => "UPDATE",
        (_, SetNull | SetDefault) => "DELETE",
        _ => return Ok(()),
    };
    Err(Error::of(
        "42601",
        format_args!(
            "invalid ON {event} action for foreign key constraint containing generated column"
        ),
    ))
}
