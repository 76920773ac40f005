//! Stops and starts the scheduled jobs of one database. The state is a setting of the database, so every leader knows it.

use hypertide_meta::catalog::{Catalog, Command, DatabaseChange, DatabaseOption, Job};
use hypertide_proto::version::ClusterVersion;
use hypertide_runtime::{Error, access::Right, settings::JOBS_STOPPED};
use hypertide_sql::pg_types::boolean::parse_bool;
use hypertide_system_catalog::typed_row::cell_types::Bool;

use crate::{
    Session,
    admin::descriptor::{
        AdminFunction, FunctionEffect, parameters::Arguments, result_shape::OneValue, returning,
    },
    session::Frame,
};

pub(crate) const STOP_BACKGROUND_WORKERS: AdminFunction = AdminFunction {
    name: "stop_background_workers",
    summary: "Keeps the scheduler from starting the jobs of this database, which the role must own.",
    parameters: &[],
    right: Right::Any,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, set_stopped, true),
};

pub(crate) const START_BACKGROUND_WORKERS: AdminFunction = AdminFunction {
    name: "start_background_workers",
    summary: "Lets the scheduler start the jobs of this database, which the role must own.",
    parameters: &[],
    right: Right::Any,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, set_stopped, false),
};

pub(crate) const RESTART_BACKGROUND_WORKERS: AdminFunction =
    AdminFunction { name: "restart_background_workers", ..START_BACKGROUND_WORKERS };

/// Returns true if the scheduler must not start a job.
pub(super) fn is_stopped(catalog: &Catalog, job: &Job) -> bool {
    let database = catalog.database(catalog.scope_of_job(job).database);
    database
        .and_then(|own| own.settings.get(JOBS_STOPPED))
        .is_some_and(|value| parse_bool(value) == Some(true))
}

async fn set_stopped(
    session: &mut Session,
    frame: &Frame,
    _arguments: &Arguments,
    stops: bool,
) -> Result<bool, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let needed = ClusterVersion::APPLICATIONS;
    if stops && catalog.cluster_version() < needed {
        return Err(Error::of(
            "0A000",
            format_args!("stop_background_workers needs cluster version {needed}"),
        ));
    }
    let setting = DatabaseOption::Setting(JOBS_STOPPED.to_owned(), stops.then(|| "on".to_owned()));
    let change = DatabaseChange::Alter(catalog.database_id(), vec![setting]);
    session.propose(Command::ChangeDatabase(Box::new(change))).await.map(|_| true)
}
