//! Generates the statements that create jobs again.

use hypertide_meta::catalog::{Catalog, Job, JobOptions, Policy, PolicyKind, Table};
use hypertide_sql::quoting::{qualified, standard_literal};

use super::{
    job_config::{
        PolicySetting, config_literal, in_days, policy_settings, routine_name, schedule_interval,
    },
    relation_ddl::materialized::saved_table,
    table_ddl::{moment, span},
    views::to_micros,
};

/// Returns the statements for the policies and the clock of a table, which has the name by which users know it.
pub(crate) fn job_statements(catalog: &Catalog, table: &Table) -> Vec<String> {
    let Table { schema, name, .. } = table;
    // A continuous aggregate repeats the statement of its source, whose policies may come later.
    let clock = catalog.integer_clock(table.id).map(|(source, clock)| {
        let source = saved_table(catalog, source);
        format!(
            "SELECT set_integer_now_func({}, {}, true)",
            standard_literal(&qualified(&source.schema, &source.name)),
            standard_literal(&routine_name(clock))
        )
    });
    let mut statements = Vec::from_iter(clock);
    let compression = table.hypertable().and_then(|made| made.compression.as_ref());
    for (job, policy) in catalog.policies_of(table.id) {
        // The policy stays when compression is turned off, but cannot be added then.
        if policy.kind() == PolicyKind::Compression && compression.is_none() {
            continue;
        }
        let altered = altered_arguments(&job.schedule.options);
        let start = job.schedule.from_ms.map(timestamp);
        if altered.is_empty() {
            statements.push(add_policy(table, job, policy, start));
            continue;
        }
        // A paused policy must not drop rows between the two statements.
        statements.push(add_policy(table, job, policy, Some(standard_literal("infinity"))));
        statements.push(format!(
            "SELECT alter_job((SELECT max(job_id) FROM timescaledb_information.jobs \
             WHERE hypertable_schema = {} AND hypertable_name = {}), initial_start => {}, {})",
            standard_literal(schema),
            standard_literal(name),
            start.unwrap_or_else(|| standard_literal("-infinity")),
            altered.join(", ")
        ));
    }
    statements
}

/// Returns the statements for the users' jobs of the database, or for those whose routines are in one schema.
pub(crate) fn user_job_statements(catalog: &Catalog, schema: Option<&str>) -> Vec<String> {
    catalog.jobs().filter_map(|job| add_user_job(catalog, job, schema)).collect()
}

/// Like [`user_job_statements`], for a backup. Its restore has no session, so each statement turns the checks off by itself.
pub(super) fn backup_statements(catalog: &Catalog) -> Vec<String> {
    let unchecked = |statement: String| {
        let body = format!(
            "BEGIN SET LOCAL check_function_bodies = off; EXECUTE {}; END",
            standard_literal(&statement)
        );
        format!("DO {}", standard_literal(&body))
    };
    user_job_statements(catalog, None).into_iter().map(unchecked).collect()
}

/// Returns a statement that does nothing if a partial restore lacks the routine, or if the target has the job already.
/// A job of the routine's owner goes to the role that owns the restored routine.
fn add_user_job(catalog: &Catalog, job: &Job, schema: Option<&str>) -> Option<String> {
    let call = job.call.as_ref()?;
    let routine = catalog
        .routine(call.routine)
        .filter(|own| schema.is_none_or(|schema| own.header.schema == schema))?;
    let options = &job.schedule.options;
    let owner = match job.owner == routine.header.owner {
        true => "pg_get_userbyid(proowner)".to_owned(),
        false => standard_literal(&job.owner),
    };
    let check =
        call.check.and_then(|id| catalog.routine(id)).map_or_else(|| "-".to_owned(), routine_name);
    let twins =
        catalog.jobs().filter(|other| other.id <= job.id).filter_map(|other| other.call.as_ref());
    let is_missing = format!(
        "(SELECT count(*) FROM timescaledb_information.jobs WHERE proc_schema = {} AND proc_name = {} \
         AND config IS NOT DISTINCT FROM {}) < {}",
        standard_literal(&routine.header.schema),
        standard_literal(&routine.header.name),
        config_literal(call),
        twins.filter(|twin| twin.routine == call.routine && twin.config == call.config).count()
    );
    let mut altered = altered_arguments(options);
    altered.push(format!(
        "initial_start => {}",
        job.schedule.from_ms.map_or_else(|| standard_literal("-infinity"), timestamp)
    ));
    altered.extend(
        options.timezone.iter().map(|zone| format!("timezone => {}", standard_literal(zone))),
    );
    Some(format!(
        "SELECT alter_job(add_job(oid, INTERVAL {}, {}, 'infinity', check_config => {}, owner => {owner}), {}) \
         FROM pg_catalog.pg_proc WHERE oid = to_regprocedure({}) AND {is_missing}",
        span(schedule_interval(&job.schedule)),
        config_literal(call),
        standard_literal(&check),
        altered.join(", "),
        standard_literal(&format!("{}(integer, jsonb)", routine_name(routine)))
    ))
}

fn add_policy(table: &Table, job: &Job, policy: Policy, start: Option<String>) -> String {
    let relation = standard_literal(&qualified(&table.schema, &table.name));
    let function = match policy.kind() {
        PolicyKind::Retention => "add_retention_policy",
        PolicyKind::Compression => "add_compression_policy",
        PolicyKind::Tiering => "add_tiering_policy",
        PolicyKind::Refresh => "add_continuous_aggregate_policy",
    };
    let settings =
        policy_settings(table, policy).into_iter().map(|(name, setting)| match setting {
            PolicySetting::Age(Some(age)) => format!("{name} => INTERVAL {}", span(age)),
            PolicySetting::Age(None) => format!("{name} => NULL"),
            PolicySetting::Plain(value) => format!("{name} => {value}"),
        });
    let mut arguments: Vec<String> = settings.collect();
    arguments
        .push(format!("schedule_interval => INTERVAL {}", span(schedule_interval(&job.schedule))));
    arguments.extend(start.map(|start| format!("initial_start => {start}")));
    arguments.extend(
        job.schedule
            .options
            .timezone
            .iter()
            .map(|zone| format!("timezone => {}", standard_literal(zone))),
    );
    format!("SELECT {function}({relation}, {})", arguments.join(", "))
}

/// Returns the arguments for the options that only `alter_job` sets.
fn altered_arguments(options: &JobOptions) -> Vec<String> {
    let JobOptions {
        months: _,
        timezone: _,
        is_drifting,
        is_paused,
        next_start_ms,
        max_runtime_ms,
        max_retries,
        retry_ms,
        name,
    } = options;
    let interval = |ms| format!("INTERVAL {}", span(in_days(to_micros(ms))));
    let arguments = [
        ("fixed_schedule", is_drifting.then(|| "false".to_owned())),
        ("scheduled", is_paused.then(|| "false".to_owned())),
        ("next_start", next_start_ms.map(timestamp)),
        ("max_runtime", (*max_runtime_ms > 0).then(|| interval(*max_runtime_ms))),
        ("max_retries", max_retries.map(|limit| limit.to_string())),
        ("retry_period", retry_ms.map(interval)),
        ("job_name", name.as_deref().map(standard_literal)),
    ];
    arguments
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name} => {}", value?)))
        .collect()
}

fn timestamp(at_ms: u64) -> String {
    standard_literal(&moment(to_micros(at_ms), true))
}
