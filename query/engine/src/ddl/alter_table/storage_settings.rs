//! The actions of ALTER TABLE that only set [storage hints](hypertide_meta::catalog::StorageHints), with PostgreSQL's refusals.

use hypertide_meta::catalog::{ColumnHints, ReplicaIdentity, Table};
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{definition::alter_table::ColumnSetting, fold, table_options::OptionChange},
    pg_types::{catalog::catalog, pg_type::PgType},
};
use hypertide_system_catalog::indexes::{RelationIndex, find_index};
use sqlparser::ast;

use crate::{
    Session,
    ddl::{
        table_options,
        table_options::{
            own_name,
            storage_hints::{note_without_effect, update},
            storage_parameters::{ParameterOwner, merge_parameters},
        },
    },
    session::Frame,
};

const INVALID_PARAMETER_VALUE: &str = "22023";
const STATISTICS_TARGET_MAX: u16 = 10_000;

/// Runs `SET (…)` or `RESET (…)` beside other actions.
pub(super) async fn set_options(
    session: &mut Session,
    table: &Table,
    change: &OptionChange,
) -> Result<(), Error> {
    if change.options.iter().any(|(name, _)| own_name(name).is_some()) {
        return Err(Error::of("0A000", "incompatible sub-commands in single statement")
            .with_hint("Set options in a separate ALTER TABLE statement."));
    }
    table_options::apply(session, table, &change.options, change.reset).await
}

pub(super) async fn set_for_column(
    session: &mut Session,
    table: &Table,
    name: &str,
    setting: &ColumnSetting,
) -> Result<(), Error> {
    let column = table.columns.column(name).ok_or_else(|| Error::no_column(name, &table.name))?;
    let image = session.engine.catalog.image();
    let known = image.catalog.storage_hints(table.id).columns.get(column.stored_name());
    let mut new = known.cloned().unwrap_or_default();
    match setting {
        ColumnSetting::Statistics(target) => new.statistics_target = read_target(session, *target)?,
        ColumnSetting::Storage(word) => {
            new.storage =
                read_word(column, "storage type", word, &["plain", "main", "external", "extended"])?
        }
        ColumnSetting::Collation(collation) => new.collation = Some(collation.clone()),
        ColumnSetting::Compression(word) => {
            new.compression = read_word(column, "compression method", word, &["pglz", "lz4"])?
        }
        ColumnSetting::Options(OptionChange { options, reset }) => {
            if !reset {
                ParameterOwner::Column.check_all(options)?;
            }
            merge_parameters(&mut new.parameters, options, *reset);
        }
    }
    let is_default = new == ColumnHints::default();
    if !is_default && !matches!(setting, ColumnSetting::Collation(_)) {
        note_without_effect(session, format_args!("those of column \"{name}\""));
    }
    update(session, table.id, |hints| {
        match is_default {
            true => hints.columns.remove(column.stored_name()),
            false => hints.columns.insert(column.stored_name().to_owned(), new),
        };
    })
    .await
}

pub(super) async fn set_cluster_index(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    name: Option<&str>,
) -> Result<(), Error> {
    if let Some(name) = name {
        if find_own_index(frame, table, name)?.definition.predicate.is_some() {
            return Err(Error::of(
                "0A000",
                format_args!("cannot cluster on partial index \"{name}\""),
            ));
        }
        note_without_effect(session, "CLUSTER ON");
    }
    update(session, table.id, |hints| hints.cluster_index = name.map(str::to_owned)).await
}

pub(super) async fn set_replica_identity(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    identity: &ast::ReplicaIdentity,
) -> Result<(), Error> {
    let identity = match identity {
        ast::ReplicaIdentity::Default => ReplicaIdentity::PrimaryKey,
        ast::ReplicaIdentity::Nothing => ReplicaIdentity::Nothing,
        ast::ReplicaIdentity::Full => ReplicaIdentity::Full,
        ast::ReplicaIdentity::Index(name) => {
            check_identifies(table, &find_own_index(frame, table, &fold(name))?)?;
            ReplicaIdentity::Index(fold(name))
        }
    };
    note_without_effect(session, "REPLICA IDENTITY");
    update(session, table.id, |hints| hints.replica_identity = identity).await
}

/// Refuses an index that does not identify each row.
fn check_identifies(table: &Table, index: &RelationIndex<'_>) -> Result<(), Error> {
    let name = index.name();
    let refusal = |state, kind| {
        Error::of(state, format_args!("cannot use {kind} index \"{name}\" as replica identity"))
    };
    let key = table
        .columns
        .keys
        .iter()
        .find(|key| key.name == name)
        .ok_or_else(|| refusal("42809", "non-unique"))?;
    if !key.is_total() {
        return Err(refusal("0A000", "partial or expression"));
    }
    let mut nullable = table.columns.columns.iter().filter(|column| column.nullable);
    match nullable.find(|column| table.columns.in_key(key, &column.name)) {
        Some(column) => Err(refusal("42809", "nullable")
            .with_detail(format_args!("Column \"{}\" is nullable.", column.name))),
        None => Ok(()),
    }
}

fn find_own_index<'a>(
    frame: &'a Frame,
    table: &Table,
    name: &str,
) -> Result<RelationIndex<'a>, Error> {
    match find_index(&frame.snapshot.image, &frame.path, Some(&table.schema), name) {
        Some(index) if index.relation.id() == table.id => Ok(index),
        Some(_) => Err(Error::of(
            "42809",
            format_args!("\"{name}\" is not an index for table \"{}\"", table.name),
        )),
        None => Err(Error::of(
            "42704",
            format_args!("index \"{name}\" for table \"{}\" does not exist", table.name),
        )),
    }
}

fn read_target(session: &mut Session, target: i64) -> Result<Option<u16>, Error> {
    match u16::try_from(target) {
        Ok(target @ ..=STATISTICS_TARGET_MAX) => Ok(Some(target)),
        _ if target == -1 => Ok(None),
        _ if target < 0 => Err(Error::of(
            INVALID_PARAMETER_VALUE,
            format_args!("statistics target {target} is too low"),
        )),
        _ => {
            session.notice(
                "WARNING",
                INVALID_PARAMETER_VALUE,
                format_args!("lowering statistics target to {STATISTICS_TARGET_MAX}"),
            );
            Ok(Some(STATISTICS_TARGET_MAX))
        }
    }
}

/// Reads a setting that only types of variable length have; `None` for the default.
fn read_word(
    column: &Column,
    setting: &str,
    word: &str,
    known: &[&str],
) -> Result<Option<String>, Error> {
    let entry = catalog().type_entry(PgType::of_column(column.column_type).oid);
    let has_fixed_length = entry.is_some_and(|entry| entry.length > 0);
    match word {
        "default" => Ok(None),
        _ if !known.contains(&word) => {
            Err(Error::of(INVALID_PARAMETER_VALUE, format_args!("invalid {setting} \"{word}\"")))
        }
        "plain" if has_fixed_length => Ok(None),
        _ if has_fixed_length => Err(Error::of(
            "0A000",
            format_args!(
                "the type of column \"{}\" does not support {setting} \"{word}\"",
                column.name
            ),
        )),
        _ => Ok(Some(word.to_owned())),
    }
}
