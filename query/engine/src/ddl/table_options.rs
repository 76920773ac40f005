//! `ALTER TABLE … SET (…)` and `RESET (…)`: the chunk interval and the compression settings of a hypertable.
//!
//! PostgreSQL's storage parameters are remembered but have no effect.

pub(super) mod column_lists;
mod compression_options;
mod creation_options;
pub(super) mod given_options;
pub(super) mod storage_hints;
pub(super) mod storage_parameters;

use hypertide_meta::catalog::{Command, DimensionChange, Reject, Table};
use hypertide_runtime::Error;
use hypertide_sql::parser::table_options::{NamedOption, TableOptions};

use self::{
    compression_options::{
        concerns_compression, settings_after_reset, settings_after_set, store_settings,
        warn_of_unused_keys,
    },
    given_options::{GivenOptions, OwnOption},
};
pub(crate) use self::{creation_options::CreationOptions, given_options::own_name};
use crate::{
    Session,
    admin::hypertables::chunk_interval::{default_width, slice_width, time_type},
    session::resolve_table::find,
    statements::transaction::AtomicStatement,
};

/// Runs the statement.
pub(crate) async fn run(session: &mut Session, options: &TableOptions) -> Result<(), Error> {
    let snapshot = session.snapshot().await?;
    let path = &session.search_path();
    let table = match find(&snapshot.image, &options.table, path) {
        Err(error) if options.if_exists && error.state.0 == "42P01" => {
            let message = format!("{}, skipping", error.message);
            session.notice("NOTICE", "00000", message);
            return Ok(());
        }
        found => found?,
    };
    apply(session, &table, &options.options, options.reset).await
}

/// Sets or resets options of a table, all or none.
pub(crate) async fn apply(
    session: &mut Session,
    table: &Table,
    options: &[NamedOption],
    reset: bool,
) -> Result<(), Error> {
    let given = GivenOptions::of_alter(options)?;
    given.flag(OwnOption::DirectCompress)?;
    if !given.own.is_empty() && table.hypertable().is_none() {
        return Err(Reject::NotHypertable(table.name.clone()).into());
    }
    let statement = AtomicStatement::begin(
        session,
        given.has(OwnOption::ChunkInterval) && concerns_compression(&given),
    );
    let result = Box::pin(propose_changes(session, table, &given, reset)).await;
    statement.end(session, result).await?;
    if !reset {
        given.note_ignored(session);
    }
    Ok(())
}

async fn propose_changes(
    session: &mut Session,
    table: &Table,
    given: &GivenOptions,
    reset: bool,
) -> Result<(), Error> {
    if let Some(text) = given.text(OwnOption::ChunkInterval) {
        let change = DimensionChange::SetInterval(match reset {
            true => default_width(session, time_type(table))?,
            false => slice_width(session, &text.into(), time_type(table))?,
        });
        session.propose(Command::ChangeDimension { table: table.id, change }).await?;
    }
    if concerns_compression(given) {
        let settings = match reset {
            true => settings_after_reset(table, given),
            false => settings_after_set(session, table, given)?,
        };
        let table = store_settings(session, table, settings).await?;
        warn_of_unused_keys(session, &table);
    }
    storage_hints::set_table_options(session, table.id, &given.storage, reset).await
}
