//! Reads a policy from the JSON that `alter_job` gets.

use hypertide_meta::catalog::{Policy, PolicyKind, Span, Table};
use hypertide_proto::ids::JobId;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{interval::parse_interval, json};
use hypertide_system_catalog::job_config::{config_text, table_key};
use serde_json::{Map, Value};

use super::{invalid_value, schedule::to_span};
use crate::{
    Session,
    admin::{
        descriptor::parameters::Arguments,
        policies::{COMPRESSION, RETENTION, TIERING},
    },
};

/// The keys of a `config` that are not read yet.
struct UnreadConfig {
    keys: Map<String, Value>,
    has_integer_time: bool,
}

/// Returns the policy that `config` or `config_merge` gives to a job; `None` without these arguments.
pub(super) fn read_policy(
    session: &mut Session,
    job: JobId,
    table: &Table,
    old: Policy,
    arguments: &Arguments,
) -> Result<Option<Policy>, Error> {
    let Some(text) = read_config(arguments, Some(&config_text(table, old)))? else {
        return Ok(None);
    };
    let keys =
        serde_json::from_str(&text).map_err(|_| invalid_value("config must be a JSON object"))?;
    let mut config = UnreadConfig { keys, has_integer_time: table.has_integer_time() };
    let key = table_key(old.kind());
    if config.take_value(key, Value::as_u64)?.is_some_and(|id| id != table.id.0) {
        return Err(invalid_value(format_args!(
            "\"{key}\" of job {} must stay {}",
            job.0, table.id.0
        )));
    }
    let policy = match old.kind() {
        PolicyKind::Retention => RETENTION.read_policy(|key| config.take_age(key))?,
        PolicyKind::Compression => COMPRESSION.read_policy(|key| config.take_age(key))?,
        PolicyKind::Tiering => TIERING.read_policy(|key| config.take_age(key))?,
        PolicyKind::Refresh => Policy::Refresh {
            start_offset: config.take_age("start_offset")?,
            end_offset: config.take_age("end_offset")?,
            buckets_per_batch: config.take_count("buckets_per_batch")?,
            max_batches_per_execution: config.take_count("max_batches_per_execution")?,
            refresh_newest_first: config.take_value("refresh_newest_first", Value::as_bool)?,
        },
    };
    for key in config.keys.keys() {
        session.notice(
            "WARNING",
            "01000",
            format!("\"{key}\" has no effect in the config of this job, and is not kept"),
        );
    }
    Ok(Some(policy))
}

/// Returns `config`, or the old configuration with the keys of `config_merge`; `None` without these arguments.
pub(super) fn read_config(
    arguments: &Arguments,
    old: Option<&str>,
) -> Result<Option<String>, Error> {
    match (arguments.text("config")?, arguments.text("config_merge")?) {
        (None, None) => Ok(None),
        (Some(whole), None) => Ok(Some(json::canonical(&whole)?)),
        (None, Some(part)) => {
            // Joined as texts, so that numbers keep all their digits. Of equal keys, the last counts.
            let part = json::canonical(&part)?;
            let mut both = vec![
                members_of(old.unwrap_or("{}"), "config")?,
                members_of(&part, "config_merge")?,
            ];
            both.retain(|members| !members.is_empty());
            Ok(Some(json::canonical(&format!("{{{}}}", both.join(",")))?))
        }
        (Some(_), Some(_)) => {
            Err(invalid_value("cannot specify both \"config\" and \"config_merge\""))
        }
    }
}

/// Returns the text between the braces of a `jsonb`.
fn members_of<'a>(object: &'a str, name: &str) -> Result<&'a str, Error> {
    let members = object.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    members.ok_or_else(|| invalid_value(format_args!("{name} must be a JSON object")))
}

impl UnreadConfig {
    /// Removes a key and converts its value; `None` if it is missing or null.
    fn take_value<T>(
        &mut self,
        key: &str,
        convert: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(value) = self.keys.remove(key).filter(|value| !value.is_null()) else {
            return Ok(None);
        };
        convert(&value).map(Some).ok_or_else(|| {
            invalid_value(format_args!("invalid value for \"{key}\" in config: {value}"))
        })
    }

    fn take_age(&mut self, key: &str) -> Result<Option<Span>, Error> {
        if self.has_integer_time && !key.ends_with("created_before") {
            return self.take_value(key, |value| value.as_i64().map(Span::of_units));
        }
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
