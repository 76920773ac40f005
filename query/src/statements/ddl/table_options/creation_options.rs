//! `CREATE TABLE … WITH (tsdb.hypertable, …)`: makes the new table a hypertable, with compression and its policy.

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, Table};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_sql::parser::table_options::options_of;
use sqlparser::ast::CreateTable;

use super::{
    compression_options::{
        describes_layout, settings_after_set, store_settings, warn_of_unused_keys,
    },
    given_options::{GivenOptions, OwnOption},
};
use crate::{
    Error, Session,
    admin::{
        hypertables::create_hypertable::{HypertableRequest, changed_table},
        policies::add_default_columnstore_policy,
    },
};

/// The options of a CREATE TABLE.
#[derive(Debug)]
pub(crate) struct CreationOptions {
    given: GivenOptions,
    pub(crate) makes_hypertable: bool,
}

impl CreationOptions {
    /// Reads the options. Refuses unknown ones, and those of hypertables for another table.
    pub(crate) fn read(create: &CreateTable) -> Result<Self, Error> {
        let given = GivenOptions::of_create(&options_of(create))?;
        given.flag(OwnOption::DirectCompress)?;
        let makes_hypertable = given.flag(OwnOption::Hypertable)? == Some(true);
        match given.own.keys().find(|option| **option != OwnOption::Hypertable) {
            Some(option) if !makes_hypertable => {
                Err(Error::of("22023", format_args!("option {option} requires a hypertable"))
                    .with_hint("Add the option tsdb.hypertable."))
            }
            Some(_) | None => Ok(Self { given, makes_hypertable }),
        }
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
        Ok(())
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
