//! Generates the statements that create the jobs of a table again.

use hypertide_meta::catalog::{Catalog, Job, JobOptions, PolicyKind};
use hypertide_proto::ids::TableId;

use super::{
    job_config::{PolicySetting, in_days, policy_settings, schedule_interval},
    table_ddl::{literal, moment, qualified, span},
    views::to_micros,
};

/// Returns the statements for the jobs of a table, which users know by this schema and name.
pub(crate) fn job_statements(
    catalog: &Catalog,
    table: TableId,
    schema: &str,
    name: &str,
) -> Vec<String> {
    let relation = literal(&qualified(schema, name));
    let mut statements = Vec::new();
    let compression =
        catalog.table(table).and_then(|table| table.hypertable()?.compression.as_ref());
    for job in catalog.jobs().filter(|job| job.table == table) {
        // The policy stays when compression is turned off, but cannot be added then.
        if job.policy.kind() == PolicyKind::Compression && compression.is_none() {
            continue;
        }
        let altered = altered_arguments(&job.schedule.options);
        let start = job.schedule.from_ms.map(timestamp);
        if altered.is_empty() {
            statements.push(add_policy(&relation, job, start));
            continue;
        }
        // A paused policy must not drop rows between the two statements.
        statements.push(add_policy(&relation, job, Some(literal("infinity"))));
        statements.push(format!(
            "SELECT alter_job((SELECT max(job_id) FROM timescaledb_information.jobs \
             WHERE hypertable_schema = {} AND hypertable_name = {}), initial_start => {}, {})",
            literal(schema),
            literal(name),
            start.unwrap_or_else(|| literal("-infinity")),
            altered.join(", ")
        ));
    }
    statements
}

fn add_policy(relation: &str, job: &Job, start: Option<String>) -> String {
    let function = match job.policy.kind() {
        PolicyKind::Retention => "add_retention_policy",
        PolicyKind::Compression => "add_compression_policy",
        PolicyKind::Refresh => "add_continuous_aggregate_policy",
    };
    let settings = policy_settings(job.policy).into_iter().map(|(name, setting)| match setting {
        PolicySetting::Age(Some(age)) => format!("{name} => INTERVAL {}", span(age)),
        PolicySetting::Age(None) => format!("{name} => NULL"),
        PolicySetting::Plain(value) => format!("{name} => {value}"),
    });
    let mut arguments: Vec<String> = settings.collect();
    arguments
        .push(format!("schedule_interval => INTERVAL {}", span(schedule_interval(&job.schedule))));
    arguments.extend(start.map(|start| format!("initial_start => {start}")));
    arguments.extend(
        job.schedule.options.timezone.iter().map(|zone| format!("timezone => {}", literal(zone))),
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
        ("job_name", name.as_deref().map(literal)),
    ];
    arguments
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name} => {}", value?)))
        .collect()
}

fn timestamp(at_ms: u64) -> String {
    literal(&moment(to_micros(at_ms), true))
}
