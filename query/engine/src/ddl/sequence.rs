//! CREATE SEQUENCE and ALTER SEQUENCE.

use hypertide_meta::catalog::{
    OwningColumn, Relation, RelationChange, RelationHeader, Sequence, SequenceOptions, Table,
};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{definition::SequenceClauses, fold},
    pg_types::type_names::column_type,
};
use sqlparser::ast::ObjectName;

use crate::session::{Frame, resolve_table};

/// Returns the change for CREATE SEQUENCE.
pub(super) fn create(
    frame: &Frame,
    header: RelationHeader,
    clauses: &SequenceClauses,
) -> Result<RelationChange, Error> {
    check_no_name(clauses)?;
    let data_type = clauses.data_type.as_ref().map_or(Ok(ColumnType::BigInt), column_type)?;
    let options = new_options(data_type, clauses)?;
    let owned_by = clauses.owned_by.iter().flatten().next();
    let owned_by = owned_by.map(|column| owning_column(frame, &header, column)).transpose()?;
    Ok(RelationChange::CreateSequence { header, options, owned_by })
}

pub(super) fn check_new(clauses: &SequenceClauses) -> Result<(), Error> {
    clauses.restart.map_or(Ok(()), |_| Err(Error::unsupported("RESTART for a new sequence")))
}

/// Returns the options of a new sequence of this type, with PostgreSQL's defaults.
pub(super) fn new_options(
    data_type: ColumnType,
    clauses: &SequenceClauses,
) -> Result<SequenceOptions, Error> {
    check_new(clauses)?;
    let increment = clauses.increment.unwrap_or(1);
    let (min, max) = default_bounds(data_type, increment);
    let (min, max) = (clauses.min.flatten().unwrap_or(min), clauses.max.flatten().unwrap_or(max));
    let start = clauses.start.unwrap_or(if increment > 0 { min } else { max });
    let (cache, cycle) = (clauses.cache.unwrap_or(1), clauses.cycle.unwrap_or(false));
    let options = SequenceOptions { data_type, start, increment, min, max, cache, cycle };
    options.check()?;
    Ok(options)
}

/// Returns the change for ALTER SEQUENCE.
pub(super) fn alter(
    frame: &Frame,
    relation: Relation<'_>,
    clauses: &SequenceClauses,
) -> Result<RelationChange, Error> {
    let Relation::Sequence(sequence) = relation else {
        return Err(Error::wrong_kind(relation.name(), "sequence"));
    };
    check_no_name(clauses)?;
    let old = sequence.options;
    let data_type = clauses.data_type.as_ref().map_or(Ok(old.data_type), column_type)?;
    let increment = clauses.increment.unwrap_or(old.increment);
    // A bound that was the limit of the old type becomes that of the new one.
    let (old_range, range) =
        (SequenceOptions::range_of(old.data_type), SequenceOptions::range_of(data_type));
    let kept_min = if old.min == old_range.0 { range.0 } else { old.min };
    let kept_max = if old.max == old_range.1 { range.1 } else { old.max };
    let (min, max) = default_bounds(data_type, increment);
    let options = SequenceOptions {
        data_type,
        increment,
        min: clauses.min.map_or(kept_min, |given| given.unwrap_or(min)),
        max: clauses.max.map_or(kept_max, |given| given.unwrap_or(max)),
        start: clauses.start.unwrap_or(old.start),
        cache: clauses.cache.unwrap_or(old.cache),
        cycle: clauses.cycle.unwrap_or(old.cycle),
    };
    let owned_by = match &clauses.owned_by {
        None => sequence.owned_by.clone(),
        Some(column) => column
            .as_ref()
            .map(|column| owning_column(frame, &sequence.header, column))
            .transpose()?,
    };
    let restart = clauses.restart.map(|given| given.unwrap_or(options.start));
    Ok(RelationChange::AlterSequence { sequence: sequence.id, options, owned_by, restart })
}

/// Returns the change for ALTER SEQUENCE … RENAME TO.
pub(super) fn rename(relation: Relation<'_>, to: &str) -> Result<RelationChange, Error> {
    let Relation::Sequence(sequence) = relation else {
        return Err(Error::wrong_kind(relation.name(), "sequence"));
    };
    Ok(RelationChange::RenameSequence { sequence: sequence.id, to: to.to_owned() })
}

/// Returns the sequence of an identity column.
pub(super) fn of_identity<'a>(frame: &'a Frame, table: &Table, column: &Column) -> &'a Sequence {
    let mut owned = frame.snapshot.image.catalog.owned_sequences(table.id);
    let called = owned.find(|(sequence, _)| column.default == Some(sequence.next_value_call()));
    called.expect("an identity column owns its sequence").0
}

fn check_no_name(clauses: &SequenceClauses) -> Result<(), Error> {
    match clauses.name {
        None => Ok(()),
        Some(_) => Err(Error::of("42601", "invalid sequence option SEQUENCE NAME")),
    }
}

/// Returns the bounds for NO MINVALUE and NO MAXVALUE.
fn default_bounds(data_type: ColumnType, increment: i64) -> (i64, i64) {
    let (least, greatest) = SequenceOptions::range_of(data_type);
    if increment > 0 { (1, greatest) } else { (least, -1) }
}

/// Finds the column of an OWNED BY clause.
fn owning_column(
    frame: &Frame,
    sequence: &RelationHeader,
    name: &ObjectName,
) -> Result<OwningColumn, Error> {
    let parts = name.0.split_last().filter(|(_, table)| !table.is_empty());
    let Some((Some(column), table)) =
        parts.map(|(column, table)| (column.as_ident().map(fold), table))
    else {
        return Err(Error::of("42601", "invalid OWNED BY option")
            .with_hint("Specify OWNED BY table.column or OWNED BY NONE."));
    };
    let table =
        resolve_table::find(&frame.snapshot.image, &ObjectName(table.to_vec()), &frame.path)?;
    if table.schema != sequence.schema {
        return Err(Error::of("55000", "sequence must be in same schema as table it is linked to"));
    }
    let column =
        table.columns.column(&column).ok_or_else(|| Error::no_column(&column, &table.name))?;
    Ok(OwningColumn { table: table.id, stored: column.stored_name().to_owned() })
}
