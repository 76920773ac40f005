//! The settings of a job as SQL shows them: its `config` in JSON, its name, and its interval.

use hypertide_meta::catalog::{Job, Policy, PolicyKind, Schedule, Span};
use hypertide_proto::{ids::TableId, time::DAY_MICROS};
use hypertide_sql::pg_types::{json, text_output::write_interval};
use serde_json::{Map, Value};

use super::views::to_micros;

/// Schema of TimescaleDB's procedures for jobs.
pub(crate) const PROCEDURE_SCHEMA: &str = "_timescaledb_functions";

/// The value of a policy's setting.
pub(super) enum PolicySetting {
    Age(Option<Span>),
    /// A number or a boolean, which JSON and SQL write alike.
    Plain(Value),
}

/// Returns the settings of a policy. Their names are keys of `config`, and parameters of the function that adds it.
pub(super) fn policy_settings(policy: Policy) -> Vec<(&'static str, PolicySetting)> {
    let age = |name, age| vec![(name, PolicySetting::Age(Some(age)))];
    match policy {
        Policy::Retention { drop_after } => age("drop_after", drop_after),
        Policy::Compression { compress_after } => age("compress_after", compress_after),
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
            let window = [
                ("start_offset", PolicySetting::Age(start_offset)),
                ("end_offset", PolicySetting::Age(end_offset)),
            ];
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
pub(crate) const fn table_key(kind: PolicyKind) -> &'static str {
    match kind {
        PolicyKind::Retention | PolicyKind::Compression => "hypertable_id",
        PolicyKind::Refresh => "mat_hypertable_id",
    }
}

/// Returns the `config` of a table's policy.
pub(crate) fn config_object(table: TableId, policy: Policy) -> Map<String, Value> {
    let settings = policy_settings(policy).into_iter().map(|(name, setting)| match setting {
        PolicySetting::Age(age) => (name.to_owned(), age.map(span_text).into()),
        PolicySetting::Plain(value) => (name.to_owned(), value),
    });
    settings.chain([(table_key(policy.kind()).to_owned(), table.0.into())]).collect()
}

/// Returns the `config` of a table's policy as `jsonb`.
pub(crate) fn config_text(table: TableId, policy: Policy) -> String {
    json::canonical(&Value::Object(config_object(table, policy)).to_string())
        .expect("serde writes valid JSON")
}

/// Returns the name of TimescaleDB's procedure for a policy.
pub(crate) const fn procedure_name(policy: Policy) -> &'static str {
    match policy.kind() {
        PolicyKind::Retention => "policy_retention",
        PolicyKind::Compression => "policy_compression",
        PolicyKind::Refresh => "policy_refresh_continuous_aggregate",
    }
}

/// Returns the name of a job with its id.
pub(crate) fn application_name(job: &Job) -> String {
    let title = job.schedule.options.name.as_deref().unwrap_or(match job.policy.kind() {
        PolicyKind::Retention => "Retention Policy",
        PolicyKind::Compression => "Compression Policy",
        PolicyKind::Refresh => "Refresh Continuous Aggregate Policy",
    });
    format!("{title} [{}]", job.id.0)
}

/// Returns the time from one start to the next.
pub(crate) fn schedule_interval(schedule: &Schedule) -> Span {
    let months = schedule.options.months;
    Span { months, ..in_days(to_micros(schedule.every_ms) - i64::from(months) * 30 * DAY_MICROS) }
}

/// Splits microseconds into days and a rest.
pub(crate) fn in_days(micros: i64) -> Span {
    let days = i32::try_from(micros / DAY_MICROS).expect("2^63 microseconds are under 2^27 days");
    Span { months: 0, days, micros: micros % DAY_MICROS }
}

/// Returns the text of an interval.
pub(crate) fn span_text(Span { months, days, micros }: Span) -> String {
    let mut shown = Vec::new();
    write_interval(months.into(), days.into(), micros, &mut shown);
    String::from_utf8_lossy(&shown).into_owned()
}
