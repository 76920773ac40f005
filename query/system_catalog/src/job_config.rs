//! The settings of a job as SQL shows them: its `config` in JSON, its name, and its interval.

use hypertide_meta::catalog::{
    Catalog, Job, JobAction, JobCall, Policy, PolicyKind, Routine, Schedule, Span, Table,
};
use hypertide_proto::time::DAY_MICROS;
use hypertide_sql::{
    pg_types::{json, text_output::write_interval},
    quoting::{qualified, standard_literal},
};
use serde_json::{Map, Value};

use super::views::to_micros;

/// Schema of TimescaleDB's procedures for jobs.
pub(crate) const PROCEDURE_SCHEMA: &str = "_timescaledb_functions";

/// The action of a job as a call. Routines are given by schema and name.
pub struct ShownAction {
    pub(crate) routine: (String, String),
    pub check: Option<(String, String)>,
    pub config: Option<String>,
}

impl ShownAction {
    /// Describes an action; `None` if its table or routine is gone.
    pub fn of(catalog: &Catalog, action: JobAction<'_>) -> Option<Self> {
        let names = |id| {
            catalog
                .routine(id)
                .map(|Routine { header, .. }| (header.schema.clone(), header.name.clone()))
        };
        Some(match action {
            JobAction::Policy(table, policy) => Self {
                routine: (PROCEDURE_SCHEMA.into(), procedure_name(policy).into()),
                check: Some((PROCEDURE_SCHEMA.into(), format!("{}_check", procedure_name(policy)))),
                config: Some(config_text(catalog.table(table)?, policy)),
            },
            JobAction::Call(call) => Self {
                routine: names(call.routine)?,
                check: call.check.and_then(names),
                config: call.config.clone(),
            },
        })
    }
}

/// Returns the name of a routine in SQL, with its schema.
pub fn routine_name(routine: &Routine) -> String {
    qualified(&routine.header.schema, &routine.header.name)
}

/// Returns the configuration of a user's job in SQL.
pub fn config_literal(call: &JobCall) -> String {
    format!(
        "{}::pg_catalog.jsonb",
        call.config.as_deref().map_or_else(|| "NULL".to_owned(), standard_literal)
    )
}

/// The value of a policy's setting.
pub(super) enum PolicySetting {
    Age(Option<Span>),
    /// A number or a boolean, which JSON and SQL write alike.
    Plain(Value),
}

/// Returns the settings of a policy. Their names are keys of `config`, and parameters of the function that adds it.
pub(super) fn policy_settings(table: &Table, policy: Policy) -> Vec<(&'static str, PolicySetting)> {
    let counts_units = table.has_integer_time() && policy.reads_time();
    let setting = |age: Option<Span>| match age {
        Some(age) if counts_units => PolicySetting::Plain(age.micros.into()),
        _ => PolicySetting::Age(age),
    };
    let age = |name, age| vec![(name, setting(Some(age)))];
    match policy {
        Policy::Retention { drop_after } => age("drop_after", drop_after),
        Policy::Compression { compress_after } => age("compress_after", compress_after),
        Policy::Tiering { move_after } => age("move_after", move_after),
        Policy::RetentionByCreation { created_before } => {
            age("drop_created_before", created_before)
        }
        Policy::CompressionByCreation { created_before } => {
            age("compress_created_before", created_before)
        }
        Policy::Refresh {
            start_offset,
            end_offset,
            buckets_per_batch,
            max_batches_per_execution,
            refresh_newest_first,
        } => {
            let window =
                [("start_offset", setting(start_offset)), ("end_offset", setting(end_offset))];
            let batches = [
                ("buckets_per_batch", buckets_per_batch.map(Value::from)),
                ("max_batches_per_execution", max_batches_per_execution.map(Value::from)),
                ("refresh_newest_first", refresh_newest_first.map(Value::from)),
            ];
            let given = batches
                .into_iter()
                .filter_map(|(name, value)| Some((name, PolicySetting::Plain(value?))));
            window.into_iter().chain(given).collect()
        }
    }
}

/// Returns the key of `config` that holds the id of the table.
pub const fn table_key(kind: PolicyKind) -> &'static str {
    match kind {
        PolicyKind::Retention | PolicyKind::Compression | PolicyKind::Tiering => "hypertable_id",
        PolicyKind::Refresh => "mat_hypertable_id",
    }
}

/// Returns the `config` of a table's policy.
pub fn config_object(table: &Table, policy: Policy) -> Map<String, Value> {
    let settings =
        policy_settings(table, policy).into_iter().map(|(name, setting)| match setting {
            PolicySetting::Age(age) => (name.to_owned(), age.map(span_text).into()),
            PolicySetting::Plain(value) => (name.to_owned(), value),
        });
    settings.chain([(table_key(policy.kind()).to_owned(), table.id.0.into())]).collect()
}

/// Returns the `config` of a table's policy as `jsonb`.
pub fn config_text(table: &Table, policy: Policy) -> String {
    json::canonical(&Value::Object(config_object(table, policy)).to_string())
        .expect("serde writes valid JSON")
}

/// Returns the name of TimescaleDB's procedure for a policy.
pub const fn procedure_name(policy: Policy) -> &'static str {
    match policy.kind() {
        PolicyKind::Retention => "policy_retention",
        PolicyKind::Compression => "policy_compression",
        PolicyKind::Tiering => "policy_movechunk_to_s3",
        PolicyKind::Refresh => "policy_refresh_continuous_aggregate",
    }
}

/// Returns the name of a job with its id.
pub fn application_name(job: &Job) -> String {
    let title =
        job.schedule.options.name.as_deref().unwrap_or(match job.policy.map(Policy::kind) {
            Some(PolicyKind::Retention) => "Retention Policy",
            Some(PolicyKind::Compression) => "Compression Policy",
            Some(PolicyKind::Tiering) => "Tiering Policy",
            Some(PolicyKind::Refresh) => "Refresh Continuous Aggregate Policy",
            None => "User-Defined Action",
        });
    format!("{title} [{}]", job.id.0)
}

/// Returns the time from one start to the next.
pub fn schedule_interval(schedule: &Schedule) -> Span {
    let months = schedule.options.months;
    Span { months, ..in_days(to_micros(schedule.every_ms) - i64::from(months) * 30 * DAY_MICROS) }
}

/// Splits microseconds into days and a rest.
pub fn in_days(micros: i64) -> Span {
    let days = i32::try_from(micros / DAY_MICROS).expect("2^63 microseconds are under 2^27 days");
    Span { months: 0, days, micros: micros % DAY_MICROS }
}

/// Returns the text of an interval.
pub fn span_text(Span { months, days, micros }: Span) -> String {
    let mut shown = Vec::new();
    write_interval(months.into(), days.into(), micros, &mut shown);
    String::from_utf8_lossy(&shown).into_owned()
}
