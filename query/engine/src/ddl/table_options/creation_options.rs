//! `CREATE TABLE … WITH (tsdb.hypertable, …)`: makes the new table a hypertable, with compression and its policy. Also the
//! storage parameters of the table and its keys.

use std::collections::BTreeMap;

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, Table};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::Error;
use hypertide_sql::parser::table_options::{NamedOption, options_of, split_key_option};
use sqlparser::ast::{ColumnOption, CreateTable, Expr, IndexColumn, TableConstraint};

use super::{
    compression_options::{
        describes_layout, settings_after_set, store_settings, warn_of_unused_keys,
    },
    given_options::{GivenOptions, OwnOption},
    storage_hints,
    storage_parameters::ParameterOwner,
};
use crate::{
    Session,
    admin::{
        hypertables::create_hypertable::{HypertableRequest, changed_table},
        policies::add_default_columnstore_policy,
    },
};

/// The options of a CREATE TABLE.
#[derive(Debug)]
pub(crate) struct CreationOptions {
    given: GivenOptions,
    /// Storage parameters by the positions of their keys in the table.
    of_keys: BTreeMap<usize, Vec<NamedOption>>,
    /// Collations by the names of their columns.
    collations: BTreeMap<String, String>,
    is_unlogged: bool,
    pub(crate) makes_hypertable: bool,
}

impl CreationOptions {
    /// Reads the options. Refuses unknown ones, and those of hypertables for another table.
    pub(crate) fn read(create: &CreateTable) -> Result<Self, Error> {
        let positions = key_positions(create);
        let mut of_keys: BTreeMap<usize, Vec<NamedOption>> = BTreeMap::new();
        let mut of_table = Vec::new();
        for (name, value) in options_of(create) {
            match split_key_option(&name).and_then(|(key, name)| Some((positions.get(key)?, name)))
            {
                Some((at, name)) => of_keys.entry(*at).or_default().push((name.to_owned(), value)),
                None => of_table.push((name, value)),
            }
        }
        let collations =
            create.columns.iter().filter_map(storage_hints::declared_collation).collect();
        Ok(Self { of_keys, collations, ..Self::of_table(&of_table, create.unlogged)? })
    }

    /// Like [`Self::read`], for a table without keys.
    pub(crate) fn of_table(options: &[NamedOption], is_unlogged: bool) -> Result<Self, Error> {
        let given = GivenOptions::of_create(options)?;
        ParameterOwner::Table.check_all(&given.storage)?;
        given.flag(OwnOption::DirectCompress)?;
        let makes_hypertable = given.flag(OwnOption::Hypertable)? == Some(true);
        match given.own.keys().find(|option| **option != OwnOption::Hypertable) {
            Some(option) if !makes_hypertable => {
                Err(Error::of("22023", format_args!("option {option} requires a hypertable"))
                    .with_hint("Add the option tsdb.hypertable."))
            }
            Some(_) | None => Ok(Self {
                given,
                of_keys: BTreeMap::new(),
                collations: BTreeMap::new(),
                is_unlogged,
                makes_hypertable,
            }),
        }
    }

    /// Returns true if [`Self::apply`] may change the catalog.
    pub(crate) fn has_commands(&self) -> bool {
        self.makes_hypertable
            || self.is_unlogged
            || !self.given.storage.is_empty()
            || !self.of_keys.is_empty()
            || !self.collations.is_empty()
    }

    /// Applies the options to the table, in the transaction that has created it.
    pub(crate) async fn apply(&self, session: &mut Session, table: &Table) -> Result<(), Error> {
        if self.makes_hypertable {
            let spec = self.read_request(table)?.into_spec(session, table)?;
            let command = Command::CreateHypertable { table: table.id, spec, if_not_exists: false };
            let (table, _) = changed_table(session.propose(command).await?)?;
            if let Some(settings) = settings_after_set(session, &table, &self.given)? {
                let table = store_settings(session, &table, Some(settings)).await?;
                if describes_layout(&self.given) {
                    warn_of_unused_keys(session, &table);
                }
                add_default_columnstore_policy(session, &table).await?;
            }
        }
        self.given.note_ignored(session);
        for (at, key) in table.columns.keys.iter().enumerate() {
            if let Some(options) = self.of_keys.get(&at) {
                storage_hints::set_key_options(session, table.id, &key.name, options).await?;
            }
        }
        storage_hints::update(session, table.id, |hints| {
            for (column, collation) in &self.collations {
                hints.columns.entry(column.clone()).or_default().collation =
                    Some(collation.clone());
            }
        })
        .await?;
        storage_hints::set_unlogged(session, table.id, self.is_unlogged).await?;
        storage_hints::set_table_options(session, table.id, &self.given.storage, false).await
    }

    fn read_request(&self, table: &Table) -> Result<HypertableRequest, Error> {
        let is_timestamp = |column: &&Column| {
            matches!(
                column.column_type.without_precision(),
                ColumnType::Timestamp | ColumnType::TimestampTz
            )
        };
        let first =
            table.columns.columns.iter().find(is_timestamp).map(|column| column.name.as_str());
        let time_column = self.given.text(OwnOption::PartitionColumn).or(first).ok_or_else(|| {
            Error::of("42703", "partition column could not be determined")
                .with_hint("The table has no timestamp column. Name another one with tsdb.partition_column.")
        })?;
        Ok(HypertableRequest {
            time_column: time_column.to_owned(),
            interval: self.given.text(OwnOption::ChunkInterval).map(ScalarValue::from),
            chunk_schema: self.given.text(OwnOption::ChunkSchema).map(str::to_owned),
            chunk_prefix: self.given.text(OwnOption::ChunkPrefix).map(str::to_owned),
            has_default_indexes: self.given.flag(OwnOption::DefaultIndexes)? != Some(false),
        })
    }
}

/// Returns the position in the table of each key, in the order of the text. The table has the keys of single columns first.
fn key_positions(create: &CreateTable) -> Vec<usize> {
    let of_columns = create.columns.iter().flat_map(|column| {
        let options = column.options.iter().map(|given| &given.option);
        let keys = options.filter(|option| {
            matches!(option, ColumnOption::PrimaryKey(_) | ColumnOption::Unique(_))
        });
        keys.map(|_| column.name.span.start)
    });
    let start = |columns: &[IndexColumn]| match &columns.first()?.column.expr {
        Expr::Identifier(name) => Some(name.span.start),
        _ => None,
    };
    let others = create.constraints.iter().filter_map(|constraint| match constraint {
        TableConstraint::PrimaryKey(key) => start(&key.columns),
        TableConstraint::Unique(key) => start(&key.columns),
        _ => None,
    });
    let mut keys: Vec<_> = of_columns.chain(others).zip(0..).collect();
    keys.sort_unstable();
    keys.into_iter().map(|(_, position)| position).collect()
}
