//! Reads a policy from the JSON that `alter_job` gets.

use hypertide_meta::catalog::{Job, Policy, PolicyKind, Span};
use hypertide_sql::pg_types::{interval::parse_interval, json};
use serde_json::{Map, Value};

use super::{invalid_value, schedule::to_span};
use crate::{
    Error, Session,
    admin::{
        descriptor::parameters::Arguments,
        policies::{COMPRESSION, RETENTION},
    },
    system_catalog::job_config::{config_object, table_key},
};

/// The keys of a `config` that are not read yet.
struct UnreadConfig(Map<String, Value>);

/// Returns the policy that `config` or `config_merge` gives to a job; `None` without these arguments.
pub(super) fn read_policy(
    session: &mut Session,
    job: &Job,
    arguments: &Arguments,
) -> Result<Option<Policy>, Error> {
    let mut config = UnreadConfig(
        match (read_object(arguments, "config")?, read_object(arguments, "config_merge")?) {
            (None, None) => return Ok(None),
            (Some(whole), None) => whole,
            (None, Some(part)) => {
                config_object(job.table, job.policy).into_iter().chain(part).collect()
            }
            (Some(_), Some(_)) => {
                return Err(invalid_value("cannot specify both \"config\" and \"config_merge\""));
            }
        },
    );
    let key = table_key(job.policy.kind());
    if config.take_value(key, Value::as_u64)?.is_some_and(|id| id != job.table.0) {
        return Err(invalid_value(format_args!(
            "\"{key}\" of job {} must stay {}",
            job.id.0, job.table.0
        )));
    }
    let policy = match job.policy.kind() {
        PolicyKind::Retention => RETENTION.read_policy(|key| config.take_age(key))?,
        PolicyKind::Compression => COMPRESSION.read_policy(|key| config.take_age(key))?,
        PolicyKind::Refresh => Policy::Refresh {
            start_offset: config.take_age("start_offset")?,
            end_offset: config.take_age("end_offset")?,
            buckets_per_batch: config.take_count("buckets_per_batch")?,
            max_batches_per_execution: config.take_count("max_batches_per_execution")?,
            refresh_newest_first: config.take_value("refresh_newest_first", Value::as_bool)?,
        },
    };
    for key in config.0.keys() {
        session.notice(
            "WARNING",
            "01000",
            format!("\"{key}\" has no effect in the config of this job, and is not kept"),
        );
    }
    Ok(Some(policy))
}

fn read_object(arguments: &Arguments, name: &str) -> Result<Option<Map<String, Value>>, Error> {
    let Some(text) = arguments.text(name)? else { return Ok(None) };
    json::check(&text)?;
    serde_json::from_str(&text)
        .map(Some)
        .map_err(|_| invalid_value(format_args!("{name} must be a JSON object")))
}

impl UnreadConfig {
    /// Removes a key and converts its value; `None` if it is missing or null.
    fn take_value<T>(
        &mut self,
        key: &str,
        convert: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(value) = self.0.remove(key).filter(|value| !value.is_null()) else {
            return Ok(None);
        };
        convert(&value).map(Some).ok_or_else(|| {
            invalid_value(format_args!("invalid value for \"{key}\" in config: {value}"))
        })
    }

    fn take_age(&mut self, key: &str) -> Result<Option<Span>, Error> {
        self.take_value(key, |value| {
            // A backup passes the age as an argument, which has Arrow's range.
            let age = parse_interval(value.as_str()?, -1).ok()?.to_arrow().ok()?;
            Some(to_span(age.into()))
        })
    }

    fn take_count(&mut self, key: &str) -> Result<Option<u32>, Error> {
        self.take_value(key, |value| value.as_u64()?.try_into().ok())
    }
}
