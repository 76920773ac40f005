//! Records PostgreSQL's settings for storage in the catalog.

use std::fmt;

use hypertide_meta::catalog::{IndexChange, ObjectChange, StorageHints};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    definition::alter_table::read_collation,
    fold,
    table_options::{NamedOption, OptionChange},
};
use hypertide_system_catalog::{
    indexes::RelationIndex,
    table_ddl::storage_clauses::{parameter_texts, split_parameter},
};
use sqlparser::ast::{ColumnDef, ColumnOption, Expr};

use super::{
    own_name,
    storage_parameters::{ParameterOwner, merge_parameters},
};
use crate::{Session, ddl::objects};

/// Changes the hints of a relation. A cluster of an older version forgets them, and so does the store of a continuous
/// aggregate.
pub(crate) async fn update(
    session: &mut Session,
    relation: TableId,
    change: impl FnOnce(&mut StorageHints),
) -> Result<(), Error> {
    let catalog = &session.engine.catalog.image().catalog;
    let mut hints = Box::new(catalog.storage_hints(relation).clone());
    change(&mut hints);
    if *hints == *catalog.storage_hints(relation)
        || catalog.cluster_version() < ClusterVersion::DATABASES
        || catalog.cagg_stored_in(relation).is_some()
    {
        return Ok(());
    }
    objects::propose(session, ObjectChange::Index(relation, IndexChange::SetHints(hints))).await
}

pub(crate) async fn set_unlogged(
    session: &mut Session,
    table: TableId,
    is_unlogged: bool,
) -> Result<(), Error> {
    if is_unlogged {
        note_without_effect(session, "UNLOGGED");
    }
    update(session, table, |hints| hints.is_unlogged = is_unlogged).await
}

/// Returns the name of a column with its collation, if it declares one. Reading the definition reports an invalid one.
pub(crate) fn declared_collation(column: &ColumnDef) -> Option<(String, String)> {
    let name = fold(&column.name);
    let collation = column.options.iter().find_map(|given| match &given.option {
        // A LIKE clause is a column without a name.
        ColumnOption::Collation(collation) if !name.is_empty() => read_collation(collation).ok()?,
        _ => None,
    })?;
    Some((name, collation))
}

/// Sets or resets parameters of a table. An invalid value only gives a warning.
pub(crate) async fn set_table_options(
    session: &mut Session,
    table: TableId,
    options: &[NamedOption],
    reset: bool,
) -> Result<(), Error> {
    let options =
        if reset { options.to_vec() } else { ParameterOwner::Table.keep_valid(session, options) };
    update(session, table, |hints| merge_parameters(&mut hints.parameters, &options, reset)).await
}

/// Sets the parameters of a new key.
pub(crate) async fn set_key_options(
    session: &mut Session,
    table: TableId,
    key: &str,
    options: &[NamedOption],
) -> Result<(), Error> {
    ParameterOwner::Index("btree").check_all(options)?;
    note_without_effect(session, format_args!("those of index \"{key}\""));
    update(session, table, |hints| {
        merge_parameters(hints.index_parameters.entry(key.to_owned()).or_default(), options, false);
    })
    .await
}

/// Runs `ALTER INDEX … SET (…)` or `RESET (…)`.
pub(crate) async fn set_index_options(
    session: &mut Session,
    index: &RelationIndex<'_>,
    change: &OptionChange,
) -> Result<(), Error> {
    if !change.reset {
        ParameterOwner::Index(&index.definition.method).check_all(&change.options)?;
        note_without_effect(session, format_args!("those of index \"{}\"", index.name()));
    }
    let mut parameters = index.parameters();
    merge_parameters(&mut parameters, &change.options, change.reset);
    update(session, index.relation.id(), |hints| {
        hints.index_parameters.insert(index.name().to_owned(), parameters);
    })
    .await
}

/// Returns the valid parameters of CREATE INDEX in SQL syntax, and warns of the others.
pub(crate) fn read_index_parameters(
    session: &mut Session,
    method: &str,
    given: &[Expr],
) -> Vec<String> {
    let options = given.iter().map(|option| split_parameter(&option.to_string()));
    // TimescaleDB's options concern only the building of the index.
    let options = options.filter(|(name, _)| own_name(name).is_none());
    let options: Vec<_> = options.map(|(name, value)| (name, Some(value))).collect();
    let mut parameters = Vec::new();
    merge_parameters(
        &mut parameters,
        &ParameterOwner::Index(method).keep_valid(session, &options),
        false,
    );
    parameter_texts(&parameters)
}

pub(crate) fn note_without_effect(session: &mut Session, options: impl fmt::Display) {
    session.notice(
        "NOTICE",
        "00000",
        format_args!("PostgreSQL's storage options have no effect: {options}"),
    );
}
