//! Session settings, as used by SET, RESET and SHOW.
//!
//! Every setting has a row in [`KNOWN`]: its name as SHOW prints it, its default and the values it accepts. Names
//! with another prefix (`myapp.user`) accept any text, as in PostgreSQL.

use std::{borrow::Cow, collections::BTreeMap, sync::LazyLock};

use datafusion::common::HashMap;
use hypertide_sql::{
    parser::set::{AUTHORIZATION, ROLE, SettingScope},
    pg_types::{boolean::parse_bool, text_output::TextStyle, time_zone::Zone},
};

use crate::{Error, SqlState};

/// Server version reported to clients: the PostgreSQL version whose behaviour Hypertide follows.
pub(crate) const SERVER_VERSION: &str = concat!("15.0 (Hypertide ", env!("CARGO_PKG_VERSION"), ")");
/// Longest duration in milliseconds, as in PostgreSQL.
const MILLIS_MAX: i64 = i32::MAX as i64;
/// Prefixes under which unknown names are refused.
const OWN_CLASSES: [&str; 2] = ["hypertide.", "timescaledb."];

/// Values that a setting accepts.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Any text.
    Text,
    /// on, off and their spellings.
    Bool,
    /// off in any spelling; the behaviour that on asks for is not supported.
    Off,
    /// A value of `extra_float_digits` that asks for the shortest exact text.
    FloatDigits,
    /// Milliseconds, or a number with a unit.
    Millis,
    /// An integer within these bounds.
    Int(i64, i64),
    /// One of these words.
    Enum(&'static [&'static str]),
    /// A supported isolation level.
    Isolation,
    /// A time zone.
    Zone,
    /// UTF8 in any spelling.
    Encoding,
    /// `ISO` with an optional order of fields.
    DateStyle,
    /// A UUID, or empty.
    WriteId,
    /// Read-only.
    Fixed,
}

impl Kind {
    /// Returns the words of which a value must be one; none if others are accepted.
    const fn words(self) -> &'static [&'static str] {
        match self {
            Self::Enum(words) => words,
            Self::Isolation => ISOLATION,
            _ => &[],
        }
    }
}

/// Definition of a setting: name, default, accepted values.
struct Known(&'static str, &'static str, Kind);

const LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"];
/// Isolation level in which each statement reads the newest snapshot.
pub(crate) const READ_COMMITTED: &str = "read committed";
/// Isolation level in which all statements read one snapshot, and a write fails if its rows changed since.
pub(crate) const REPEATABLE_READ: &str = "repeatable read";
const SERIALIZABLE: &str = "serializable";
const ISOLATION: &[&str] = &[READ_COMMITTED, REPEATABLE_READ, "read uncommitted"];

/// Every setting, sorted by its name in lower case.
const KNOWN: &[Known] = &[
    Known("application_name", "", Kind::Text),
    Known("backslash_quote", "safe_encoding", Kind::Text),
    Known("bytea_output", "hex", Kind::Enum(&["hex", "escape"])),
    Known("check_function_bodies", "on", Kind::Bool),
    Known("client_encoding", "UTF8", Kind::Encoding),
    Known("client_min_messages", "notice", Kind::Enum(LEVELS)),
    Known("DateStyle", "ISO, MDY", Kind::DateStyle),
    Known("default_table_access_method", "heap", Kind::Text),
    Known("default_tablespace", "", Kind::Text),
    Known("default_transaction_deferrable", "off", Kind::Bool),
    Known("default_transaction_isolation", READ_COMMITTED, Kind::Isolation),
    Known("default_transaction_read_only", "off", Kind::Bool),
    Known("enable_hashjoin", "on", Kind::Bool),
    Known("escape_string_warning", "on", Kind::Bool),
    Known("extra_float_digits", "1", Kind::FloatDigits),
    Known("hypertide.enable_bloom_filters", "on", Kind::Bool),
    Known("hypertide.enable_filter_cache", "on", Kind::Bool),
    Known("hypertide.enable_hedged_reads", "on", Kind::Bool),
    Known("hypertide.enable_in_memory_joins", "on", Kind::Bool),
    Known("hypertide.enable_plan_cache", "on", Kind::Bool),
    Known("hypertide.enable_pushdown", "on", Kind::Bool),
    Known("hypertide.enable_summaries", "on", Kind::Bool),
    Known(
        "hypertide.read_consistency",
        "linearizable",
        Kind::Enum(&["local", "session", "linearizable"]),
    ),
    Known("hypertide.write_id", "", Kind::WriteId),
    Known("idle_in_transaction_session_timeout", "1min", Kind::Millis),
    Known("idle_session_timeout", "0", Kind::Millis),
    Known("in_hot_standby", "off", Kind::Fixed),
    Known("integer_datetimes", "on", Kind::Fixed),
    Known("IntervalStyle", "postgres", Kind::Enum(&["postgres"])),
    Known("is_superuser", "on", Kind::Fixed),
    Known("jit", "off", Kind::Bool),
    Known("lc_collate", "C", Kind::Fixed),
    Known("lc_ctype", "C", Kind::Fixed),
    Known("lc_messages", "C", Kind::Text),
    Known("lc_monetary", "C", Kind::Text),
    Known("lc_numeric", "C", Kind::Text),
    Known("lc_time", "C", Kind::Text),
    Known("lock_timeout", "0", Kind::Millis),
    Known("maintenance_work_mem", "64MB", Kind::Text),
    Known("max_identifier_length", "63", Kind::Fixed),
    Known("max_index_keys", "32", Kind::Fixed),
    Known("password_encryption", "scram-sha-256", Kind::Enum(&["scram-sha-256"])),
    Known("role", "none", Kind::Text),
    Known("row_security", "on", Kind::Bool),
    Known("search_path", "\"$user\", public", Kind::Text),
    Known("server_encoding", "UTF8", Kind::Fixed),
    Known("server_version", SERVER_VERSION, Kind::Fixed),
    Known("server_version_num", "150000", Kind::Fixed),
    Known("session_authorization", "", Kind::Text),
    Known("standard_conforming_strings", "on", Kind::Enum(&["on"])),
    Known("statement_timeout", "0", Kind::Millis),
    Known("synchronous_commit", "on", Kind::Text),
    Known("TimeZone", "UTC", Kind::Zone),
    Known("timescaledb.enable_2pc", "on", Kind::Bool),
    Known("timescaledb.enable_async_append", "on", Kind::Bool),
    Known("timescaledb.enable_chunk_append", "on", Kind::Bool),
    Known("timescaledb.enable_client_ddl_on_data_nodes", "off", Kind::Bool),
    Known("timescaledb.enable_connection_binary_data", "on", Kind::Bool),
    Known("timescaledb.enable_distributed_insert_with_copy", "on", Kind::Bool),
    Known("timescaledb.enable_now_constify", "on", Kind::Bool),
    Known("timescaledb.enable_parameterized_data_node_scan", "on", Kind::Bool),
    Known("timescaledb.enable_per_data_node_queries", "on", Kind::Bool),
    Known("timescaledb.enable_remote_explain", "off", Kind::Bool),
    Known("timescaledb.enable_runtime_exclusion", "on", Kind::Bool),
    Known("timescaledb.enable_skipscan", "on", Kind::Bool),
    Known("timescaledb.dist_copy_transfer_format", "auto", Kind::Enum(&["auto", "binary", "text"])),
    Known(
        "timescaledb.hypertable_distributed_default",
        "auto",
        Kind::Enum(&["auto", "local", "distributed"]),
    ),
    Known("timescaledb.hypertable_replication_factor_default", "1", Kind::Int(1, 32_767)),
    Known("timescaledb.max_cached_chunks_per_hypertable", "1024", Kind::Int(0, 65_536)),
    Known("timescaledb.max_insert_batch_size", "1000", Kind::Int(0, 65_536)),
    Known("timescaledb.max_open_chunks_per_insert", "1024", Kind::Int(0, 65_536)),
    Known("timescaledb.passfile", "", Kind::Text),
    Known(
        "timescaledb.remote_data_fetcher",
        "auto",
        Kind::Enum(&["auto", "copy", "cursor", "prepared"]),
    ),
    Known("timescaledb.ssl_dir", "", Kind::Text),
    Known("timescaledb.telemetry_level", "off", Kind::Text),
    Known("timescaledb_experimental.enable_distributed_ddl", "off", Kind::Bool),
    Known("transaction_deferrable", "off", Kind::Bool),
    Known("transaction_isolation", READ_COMMITTED, Kind::Isolation),
    Known("transaction_read_only", "off", Kind::Bool),
    Known("transform_null_equals", "off", Kind::Off),
    Known("work_mem", "4MB", Kind::Text),
    Known("xmloption", "content", Kind::Text),
];

/// Values that SET changed.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Values from the start of the connection, to which RESET returns.
    initial: BTreeMap<String, String>,
    changed: BTreeMap<String, String>,
    local: BTreeMap<String, String>,
    /// Values from before the open transaction block.
    saved: Option<BTreeMap<String, String>>,
    /// True if the current user is not a superuser.
    ordinary: bool,
}

/// A setting as `pg_settings` shows it. Values are numbers of `unit`, if there is one.
#[derive(Debug)]
pub(crate) struct SettingDescription {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    /// Value to which RESET returns.
    pub(crate) initial: String,
    pub(crate) default: String,
    pub(crate) unit: Option<&'static str>,
    /// PostgreSQL's name for the kind of values: `bool`, `integer`, `enum` or `string`.
    pub(crate) type_name: &'static str,
    /// Least and greatest value of an integer.
    pub(crate) bounds: Option<(i64, i64)>,
    /// Values of an enum.
    pub(crate) words: &'static [&'static str],
    pub(crate) is_fixed: bool,
}

fn known(name: &str) -> Option<&'static Known> {
    static BY_NAME: LazyLock<HashMap<String, &Known>> =
        LazyLock::new(|| KNOWN.iter().map(|known| (known.0.to_ascii_lowercase(), known)).collect());
    BY_NAME.get(folded(name).as_ref()).copied()
}

/// Returns a name in lower case. Each statement reads many settings, so this avoids a copy where it can.
fn folded(name: &str) -> Cow<'_, str> {
    match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => name.to_ascii_lowercase().into(),
        false => name.into(),
    }
}

impl Settings {
    /// Creates the settings of a session in which this role has logged in.
    pub(crate) fn of_login(role: &str) -> Self {
        let initial = BTreeMap::from([(AUTHORIZATION.to_owned(), role.to_owned())]);
        Self { changed: initial.clone(), initial, ..Self::default() }
    }

    /// Sets the value of `is_superuser`, which SET cannot change.
    pub(crate) fn set_superuser(&mut self, superuser: bool) {
        self.ordinary = !superuser;
    }

    /// Returns the current value, or `None` if there is no such setting. Names are case-insensitive.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let lower = &*folded(name);
        if self.ordinary && lower == "is_superuser" {
            return Some("off");
        }
        let set = self.local.get(lower).or_else(|| self.changed.get(lower));
        set.map(String::as_str).or_else(|| known(lower).map(|known| known.1))
    }

    /// Returns true if the client has given a value to the setting with this name in lower case.
    pub(crate) fn is_set(&self, lower: &str) -> bool {
        self.local.contains_key(lower) || self.changed.contains_key(lower)
    }

    /// Sets a value after checking it. The error is 42704 for an unknown setting, 22023 for an invalid value.
    pub fn set(&mut self, name: &str, value: &str, scope: SettingScope) -> Result<(), Error> {
        let lower = name.to_ascii_lowercase();
        let value = match known(name) {
            Some(known) => check(known, value)?,
            None if is_custom(&lower) => value.to_owned(),
            None => return Err(unknown(name)),
        };
        match scope {
            SettingScope::Session => {
                self.local.remove(&lower);
                self.changed.insert(lower, value);
            }
            SettingScope::Local => {
                self.local.insert(lower, value);
            }
        }
        Ok(())
    }

    /// Makes the current values those to which RESET returns. A connection calls this after applying its startup
    /// parameters.
    pub fn keep_as_initial(&mut self) {
        self.initial = self.changed.clone();
    }

    /// Returns the value to which RESET returns.
    fn initial(&self, lower: &str) -> Option<&str> {
        let default = || known(lower).map(|known| known.1);
        self.initial.get(lower).map(String::as_str).or_else(default)
    }

    /// Sets a setting to its initial value until the transaction block ends.
    pub(crate) fn reset_local(&mut self, name: &str) -> Result<(), Error> {
        let value = self.initial(&name.to_ascii_lowercase()).map(str::to_owned);
        let value = value.ok_or_else(|| unknown(name))?;
        self.set(name, &value, SettingScope::Local)
    }

    /// Resets a setting to its initial value.
    pub fn reset(&mut self, name: &str) -> Result<(), Error> {
        let lower = name.to_ascii_lowercase();
        match known(name) {
            None if !is_custom(&lower) => Err(unknown(name)),
            Some(Known(name, _, Kind::Fixed)) => Err(fixed(name)),
            _ => {
                match self.initial.get(&lower) {
                    Some(value) => self.changed.insert(lower.clone(), value.clone()),
                    None => self.changed.remove(&lower),
                };
                self.local.remove(&lower);
                Ok(())
            }
        }
    }

    /// Resets a setting whose value serves only once, so that no rollback restores it. The name is in lower case.
    pub(crate) fn consume(&mut self, lower: &str) -> Result<(), Error> {
        if let Some(saved) = &mut self.saved {
            saved.remove(lower);
        }
        self.reset(lower)
    }

    /// Resets all settings to their initial values, except for those of the open transaction and the roles.
    pub fn reset_all(&mut self) {
        let is_role = |name: &str| [ROLE, AUTHORIZATION].contains(&name);
        let initial = self.initial.iter().filter(|(name, _)| !is_role(name));
        let initial: Vec<_> = initial.map(|(name, value)| (name.clone(), value.clone())).collect();
        self.changed.retain(|name, _| is_role(name));
        self.changed.extend(initial);
        self.local.retain(|name, _| is_of_transaction(name) || is_role(name));
    }

    /// Returns the name as SHOW prints it.
    #[must_use]
    pub fn shown_name(name: &str) -> String {
        known(name).map_or_else(|| name.to_owned(), |known| known.0.to_owned())
    }

    /// Returns the value that SHOW prints.
    pub fn show(&self, name: &str) -> Result<&str, Error> {
        self.get(name).ok_or_else(|| unknown(name))
    }

    /// Returns all defined settings with their values.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        KNOWN.iter().map(|known| (known.0, self.get(known.0).unwrap_or(known.1)))
    }

    /// Describes all defined settings.
    pub(crate) fn describe(&self) -> impl Iterator<Item = SettingDescription> {
        KNOWN.iter().map(|Known(name, default, kind)| {
            let shown = |value: Option<&str>| {
                let value = value.unwrap_or(default);
                let millis = parse_millis(value).filter(|_| matches!(kind, Kind::Millis));
                millis.map_or_else(|| value.to_owned(), |millis| millis.to_string())
            };
            let (type_name, bounds) = match *kind {
                Kind::Bool | Kind::Off => ("bool", None),
                Kind::Millis => ("integer", Some((0, MILLIS_MAX))),
                Kind::Int(min, max) => ("integer", Some((min, max))),
                Kind::FloatDigits => ("integer", Some((1, 3))),
                Kind::Enum(_) | Kind::Isolation => ("enum", None),
                _ => ("string", None),
            };
            SettingDescription {
                name,
                value: shown(self.get(name)),
                initial: shown(self.initial(&name.to_ascii_lowercase())),
                default: shown(None),
                unit: matches!(kind, Kind::Millis).then_some("ms"),
                type_name,
                bounds,
                words: kind.words(),
                is_fixed: matches!(kind, Kind::Fixed),
            }
        })
    }

    /// Returns true if a boolean setting is on.
    #[must_use]
    pub fn on(&self, name: &str) -> bool {
        self.get(name) == Some("on")
    }

    /// Returns a duration in milliseconds; zero if it is off.
    #[must_use]
    pub fn millis(&self, name: &str) -> u64 {
        self.get(name)
            .and_then(parse_millis)
            .and_then(|millis| u64::try_from(millis).ok())
            .unwrap_or(0)
    }

    /// Returns the time zone.
    pub(crate) fn zone(&self) -> Zone {
        self.get("timezone").and_then(Zone::parse).unwrap_or(Zone::UTC)
    }

    /// Returns the settings that affect how values are printed as text.
    pub(crate) fn text_style(&self) -> TextStyle {
        TextStyle { zone: self.zone(), bytea_escape: self.get("bytea_output") == Some("escape") }
    }

    /// Saves the values at the start of a transaction block.
    pub(crate) fn begin(&mut self) {
        self.saved = Some(self.changed.clone());
    }

    /// Ends the block: drops its local values and, without `commit`, restores all values from before the block.
    pub(crate) fn end(&mut self, commit: bool) {
        self.local.clear();
        if let Some(saved) = self.saved.take()
            && !commit
        {
            self.changed = saved;
        }
    }
}

/// Returns true for the settings of a transaction, such as `transaction_read_only`. They end with it.
pub(crate) fn is_of_transaction(name: &str) -> bool {
    let prefix = name.get(.."transaction_".len());
    prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case("transaction_"))
}

/// Returns true if a name has a prefix of its own, which PostgreSQL accepts without knowing the setting.
fn is_custom(lower: &str) -> bool {
    lower.contains('.') && !OWN_CLASSES.iter().any(|class| lower.starts_with(class))
}

fn unknown(name: &str) -> Error {
    let message = format_args!("unrecognized configuration parameter \"{name}\"");
    let mut error = Error::new(SqlState("42704"), message);
    let lower = name.to_ascii_lowercase();
    let nearest = KNOWN
        .iter()
        .map(|known| (strsim::levenshtein(&lower, &known.0.to_ascii_lowercase()), known.0))
        .min()
        .filter(|(distance, name)| *distance <= name.len() / 2);
    error.hint = nearest.map(|(_, name)| format!("Perhaps you meant \"{name}\"."));
    error
}

fn fixed(name: &str) -> Error {
    Error::new(SqlState("55P02"), format_args!("parameter \"{name}\" cannot be changed"))
}

/// Parses a duration such as `250`, `250ms`, `5s`, `2min`, `1h` or `1d` into milliseconds.
fn parse_millis(value: &str) -> Option<i64> {
    let value = value.trim();
    let digits = value.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(value.len());
    let (number, unit) = value.split_at(digits);
    let factor = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    let millis = number.parse::<i64>().ok()?.checked_mul(factor)?;
    (0..=MILLIS_MAX).contains(&millis).then_some(millis)
}

/// Checks a value and returns it in its canonical spelling.
fn check(known: &Known, value: &str) -> Result<String, Error> {
    let Known(name, _, kind) = known;
    let kept = match kind {
        Kind::Text => Some(value.to_owned()),
        Kind::Bool => parse_bool(value).map(|on| if on { "on" } else { "off" }.to_owned()),
        Kind::Off | Kind::FloatDigits if is_unsupported(*kind, value) => {
            return Err(Error::unsupported(format_args!("{name} = {value}")));
        }
        Kind::Off => parse_bool(value).map(|_| "off".to_owned()),
        Kind::FloatDigits => one_of(&["1", "2", "3"], value.trim()),
        Kind::Millis => parse_millis(value).map(|_| value.trim().to_owned()),
        Kind::Int(min, max) => value
            .trim()
            .parse::<i64>()
            .ok()
            .filter(|number| (min..=max).contains(&number))
            .map(|number| number.to_string()),
        Kind::Enum(words) => one_of(words, value),
        Kind::Isolation if value.eq_ignore_ascii_case(SERIALIZABLE) => {
            return Err(no_serializable());
        }
        Kind::Isolation => one_of(ISOLATION, value),
        Kind::Zone => Zone::parse(value).map(|zone| zone.to_string()),
        Kind::Encoding => {
            let plain = value.to_ascii_lowercase().replace(['-', '_'], "");
            ["utf8", "unicode", "sqlascii"].contains(&plain.as_str()).then(|| "UTF8".to_owned())
        }
        Kind::DateStyle => date_style(value)?,
        Kind::WriteId => {
            let empty = value.is_empty();
            (empty || uuid::Uuid::parse_str(value).is_ok()).then(|| value.to_owned())
        }
        Kind::Fixed => return Err(fixed(name)),
    };
    kept.ok_or_else(|| {
        let message = format_args!("invalid value for parameter \"{name}\": \"{value}\"");
        let mut error = Error::new(SqlState("22023"), message);
        if !kind.words().is_empty() {
            error.hint = Some(format!("Available values: {}.", kind.words().join(", ")));
        }
        error
    })
}

/// Returns true for a value that PostgreSQL accepts, and that would change the answers to queries.
fn is_unsupported(kind: Kind, value: &str) -> bool {
    match kind {
        Kind::FloatDigits => matches!(value.trim().parse(), Ok(-15..=0)),
        _ => parse_bool(value) == Some(true),
    }
}

/// Refuses SERIALIZABLE instead of silently providing a weaker level.
pub(crate) fn no_serializable() -> Error {
    Error::unsupported("isolation level SERIALIZABLE")
        .with_hint("Use REPEATABLE READ, which provides snapshot isolation.")
}

fn one_of(words: &[&str], value: &str) -> Option<String> {
    words.iter().find(|word| word.eq_ignore_ascii_case(value)).map(|word| (*word).to_owned())
}

/// Accepts the style ISO only. The order of fields is stored, but has no effect on ISO output.
fn date_style(value: &str) -> Result<Option<String>, Error> {
    for word in value.split(',').map(|word| word.trim().to_ascii_uppercase()) {
        match word.as_str() {
            "ISO" | "DEFAULT" | "" | "MDY" | "US" | "NONEURO" | "NONEUROPEAN" => {}
            "DMY" | "EURO" | "EUROPEAN" | "YMD" | "POSTGRES" | "SQL" | "GERMAN" => {
                let what = format_args!("DateStyle \"{value}\"");
                let hint =
                    "Dates are written as 2024-12-31; 12/31/2024 is read with the month first.";
                return Err(Error::unsupported(what).with_hint(hint));
            }
            _ => return Ok(None),
        }
    }
    Ok(Some("ISO, MDY".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_checked_and_kept_in_one_spelling() {
        let mut settings = Settings::default();
        settings.set("TIMEZONE", "europe/paris", SettingScope::Session).expect("a zone");
        assert_eq!(settings.get("TimeZone"), Some("Europe/Paris"));
        settings
            .set("hypertide.enable_pushdown", "FALSE", SettingScope::Session)
            .expect("a boolean");
        assert!(!settings.on("hypertide.enable_pushdown"));
        settings.set("statement_timeout", "2s", SettingScope::Session).expect("a duration");
        assert_eq!(settings.millis("statement_timeout"), 2000);
        settings.set("myapp.user", "x", SettingScope::Session).expect("a class of its own");
        let error =
            settings.set("client_encoding", "LATIN1", SettingScope::Session).expect_err("not UTF8");
        assert_eq!(error.state, SqlState("22023"));
        let error =
            settings.set("server_version", "1", SettingScope::Session).expect_err("it is fixed");
        assert_eq!(error.state, SqlState("55P02"));
    }

    #[test]
    fn unknown_settings_name_the_nearest() {
        let error =
            Settings::default().set("timezon", "UTC", SettingScope::Session).expect_err("a typo");
        assert_eq!(error.state, SqlState("42704"));
        assert_eq!(error.message, "unrecognized configuration parameter \"timezon\"");
        assert_eq!(error.hint.as_deref(), Some("Perhaps you meant \"TimeZone\"."));
        assert!(
            Settings::default().set("hypertide.pushdown", "on", SettingScope::Session).is_err()
        );
    }

    #[test]
    fn reset_returns_to_the_values_of_the_connection() {
        let mut settings = Settings::default();
        settings.set("timezone", "Europe/Paris", SettingScope::Session).expect("a zone");
        settings.keep_as_initial();
        for reset in [
            |settings: &mut Settings| settings.reset_all(),
            |settings: &mut Settings| {
                settings.reset("TimeZone").expect("it is known");
            },
        ] {
            settings.set("timezone", "Asia/Tokyo", SettingScope::Session).expect("a zone");
            reset(&mut settings);
            assert_eq!(settings.get("timezone"), Some("Europe/Paris"));
        }
    }

    #[test]
    fn local_values_end_with_the_block() {
        let mut settings = Settings::default();
        settings.begin();
        settings.set("application_name", "a", SettingScope::Local).expect("text");
        settings.set("bytea_output", "escape", SettingScope::Session).expect("a word");
        assert_eq!(settings.get("application_name"), Some("a"));
        settings.end(true);
        assert_eq!(settings.get("application_name"), Some(""));
        assert_eq!(settings.get("bytea_output"), Some("escape"));
        settings.begin();
        settings.reset_all();
        settings.end(false);
        assert_eq!(settings.get("bytea_output"), Some("escape"));
    }
}
