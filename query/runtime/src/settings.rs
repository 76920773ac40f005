//! Session settings, as used by SET, RESET and SHOW.
//!
//! Every setting has a row in [`KNOWN`]: its name as SHOW prints it, its default and the values it accepts. Names
//! with another prefix (`myapp.user`) accept any text, as in PostgreSQL.

mod definitions;
mod frequent;
mod summaries;
mod timescale;
mod values;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use hypertide_sql::{
    parser::set::{AUTHORIZATION, ROLE, SettingScope},
    pg_types::{
        datetime_parse::DateOrder, encoding::TextEncoding, text_output::TextStyle, time_zone::Zone,
    },
};

use self::{
    definitions::{KNOWN, Known, folded, known},
    frequent::FrequentValues,
    values::{Kind, MILLIS_MAX, check, parse_millis},
};
pub use self::{
    frequent::SettingsRevision, summaries::summarize_setting, timescale::is_without_effect,
    values::no_serializable,
};
use crate::{Error, SqlState};

/// Setting of a database that keeps the scheduler from starting its jobs.
pub const JOBS_STOPPED: &str = "timescaledb.shutdown_bgw_scheduler";
/// Setting that chooses the triggers that fire.
pub const REPLICATION_ROLE: &str = "session_replication_role";
/// Settings that choose the statements for the log, by kind and by time.
pub const LOG_STATEMENT: &str = "log_statement";
pub const LOG_DURATION: &str = "log_min_duration_statement";
/// Start of the settings that limit the requests of collectors.
pub const INGEST_LIMIT_PREFIX: &str = "hypertide.ingest_max_";
/// Setting with the replication factor of new hypertables. Until a client sets it, it shows the default of the cluster.
pub const DEFAULT_FACTOR: &str = "timescaledb.hypertable_replication_factor_default";

/// Server version reported to clients: the PostgreSQL version whose behaviour Hypertide follows.
pub const SERVER_VERSION: &str = concat!("15.0 (Hypertide ", env!("CARGO_PKG_VERSION"), ")");
/// Release of TimescaleDB whose interface Hypertide follows.
pub const TIMESCALEDB_VERSION: &str = "2.29.2";
/// Isolation level in which each statement reads the newest snapshot.
pub(crate) const READ_COMMITTED: &str = "read committed";
/// Isolation level in which all statements read one snapshot, and a write fails if its rows changed since.
pub const REPEATABLE_READ: &str = "repeatable read";
/// Prefixes under which unknown names are refused.
const OWN_CLASSES: [&str; 2] = ["hypertide.", "timescaledb."];

/// Values that SET changed.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Values from the start of the connection, to which RESET returns.
    initial: BTreeMap<String, String>,
    changed: BTreeMap<String, String>,
    local: BTreeMap<String, String>,
    /// Values from before the open transaction block.
    saved: Option<BTreeMap<String, String>>,
    /// Names such as `myapp.user` that the session has set or reset. As in PostgreSQL, they are empty while they have no value.
    /// No rollback forgets them, so all copies share the set.
    placeholders: Arc<Mutex<BTreeSet<String>>>,
    /// True if the current user is not a superuser.
    ordinary: bool,
    /// Default replication factor of the cluster.
    cluster_factor: Option<Arc<str>>,
    /// Derived from `changed` and `local`; each change of them empties it.
    frequent: OnceLock<Arc<FrequentValues>>,
}

/// A setting as `pg_settings` shows it. Values are numbers of `unit`, if there is one.
#[derive(Debug)]
pub struct SettingDescription {
    pub name: &'static str,
    pub value: String,
    /// Value to which RESET returns.
    pub initial: String,
    pub default: String,
    pub unit: Option<&'static str>,
    /// PostgreSQL's name for the kind of values: `bool`, `integer`, `real`, `enum` or `string`.
    pub type_name: &'static str,
    /// Least and greatest value of an integer.
    pub bounds: Option<(i64, i64)>,
    /// Values of an enum.
    pub words: &'static [&'static str],
    pub is_fixed: bool,
}

impl Settings {
    /// Creates the settings of a session in which this role has logged in.
    pub fn of_login(role: &str) -> Self {
        let initial = BTreeMap::from([(AUTHORIZATION.to_owned(), role.to_owned())]);
        Self { changed: initial.clone(), initial, ..Self::default() }
    }

    /// Sets the value of `is_superuser`, which SET cannot change.
    pub fn set_superuser(&mut self, superuser: bool) {
        self.ordinary = !superuser;
    }

    /// Sets the default of [`DEFAULT_FACTOR`].
    pub fn set_cluster_factor(&mut self, factor: u16) {
        if self.cluster_factor.as_ref().is_none_or(|text| text.parse::<u16>() != Ok(factor)) {
            self.cluster_factor = Some(factor.to_string().into());
        }
    }

    fn default_value(&self, lower: &str) -> Option<&str> {
        let of_cluster = self.cluster_factor.as_deref().filter(|_| lower == DEFAULT_FACTOR);
        of_cluster.or_else(|| known(lower).map(Known::default_value))
    }

    /// Returns the current value, or `None` if there is no such setting. Names are case-insensitive.
    #[must_use]
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.frequent().get(name).or_else(|| self.look_up(name));
        hypertide_proto::self_check_eq!(value, self.look_up(name));
        value
    }

    fn frequent(&self) -> &Arc<FrequentValues> {
        self.frequent.get_or_init(|| Arc::new(FrequentValues::of(self)))
    }

    fn look_up(&self, name: &str) -> Option<&str> {
        let lower = &*folded(name);
        if self.ordinary && lower == "is_superuser" {
            return Some("off");
        }
        let set = self.local.get(lower).or_else(|| self.changed.get(lower));
        let value = set.map(String::as_str).or_else(|| self.default_value(lower));
        value.or_else(|| self.lock_placeholders().contains(lower).then_some(""))
    }

    fn lock_placeholders(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.placeholders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a custom setting known for the rest of the session. Returns false if the name cannot be that of one.
    fn add_placeholder(&self, lower: &str) -> bool {
        let is_valid = is_custom(lower);
        self.lock_placeholders().extend(is_valid.then(|| lower.to_owned()));
        is_valid
    }

    /// Returns true if the client has given a value to the setting with this name in lower case.
    pub fn is_set(&self, lower: &str) -> bool {
        self.local.contains_key(lower) || self.changed.contains_key(lower)
    }

    /// Sets a value after checking it. The error is 42704 for an unknown setting, 22023 for an invalid value.
    pub fn set(&mut self, name: &str, value: &str, scope: SettingScope) -> Result<(), Error> {
        let lower = name.to_ascii_lowercase();
        let value = match known(name) {
            Some(known) => check(known, value, self)?,
            None if self.add_placeholder(&lower) => value.to_owned(),
            None => return Err(unknown(name)),
        };
        self.frequent.take();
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

    /// Returns the value that ends with the transaction, if the setting has one.
    pub fn local_value(&self, name: &str) -> Option<String> {
        self.local.get(&*folded(name)).cloned()
    }

    /// Returns to an earlier result of [`Self::local_value`], unless a SET for the session has followed.
    pub fn restore_local(&mut self, name: &str, value: Option<String>) {
        if let Some((lower, _)) = self.local.remove_entry(&*folded(name)) {
            self.frequent.take();
            self.local.extend(value.map(|value| (lower, value)));
        }
    }

    /// Makes the current values those to which RESET returns. A connection calls this after applying its startup
    /// parameters.
    pub fn keep_as_initial(&mut self) {
        self.initial = self.changed.clone();
    }

    /// Returns the value to which RESET returns.
    fn initial(&self, lower: &str) -> Option<&str> {
        self.initial.get(lower).map(String::as_str).or_else(|| self.default_value(lower))
    }

    /// Sets a setting to its initial value until the transaction block ends.
    pub fn reset_local(&mut self, name: &str) -> Result<(), Error> {
        let value = self.initial(&name.to_ascii_lowercase()).unwrap_or("").to_owned();
        self.set(name, &value, SettingScope::Local)
    }

    /// Resets a setting to its initial value.
    pub fn reset(&mut self, name: &str) -> Result<(), Error> {
        let lower = name.to_ascii_lowercase();
        match known(name) {
            None if !self.add_placeholder(&lower) => Err(unknown(name)),
            Some(Known(name, _, Kind::Fixed | Kind::OfNode(_))) => Err(fixed(name)),
            _ => {
                self.frequent.take();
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
    pub fn consume(&mut self, lower: &str) -> Result<(), Error> {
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
        self.frequent.take();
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
    pub fn describe(&self) -> impl Iterator<Item = SettingDescription> {
        KNOWN.iter().map(|known @ Known(name, _, kind)| {
            let default = known.default_value();
            let shown = |value: Option<&str>| {
                let value = value.unwrap_or(default);
                let millis = parse_millis(value)
                    .filter(|_| matches!(kind, Kind::Millis | Kind::OptionalMillis));
                millis.map_or_else(|| value.to_owned(), |millis| millis.to_string())
            };
            let (type_name, bounds) = match *kind {
                Kind::Bool | Kind::Off => ("bool", None),
                Kind::Fixed if matches!(default, "on" | "off") => ("bool", None),
                Kind::Fixed if default.parse::<i64>().is_ok() => {
                    ("integer", default.parse().ok().map(|only| (only, only)))
                }
                Kind::Millis => ("integer", Some((0, MILLIS_MAX))),
                Kind::OptionalMillis => ("integer", Some((-1, MILLIS_MAX))),
                Kind::Int(min, max) => ("integer", Some((min, max))),
                Kind::Fraction => ("real", None),
                Kind::FloatDigits => ("integer", Some((1, 3))),
                Kind::Enum(_) | Kind::Isolation => ("enum", None),
                _ => ("string", None),
            };
            SettingDescription {
                name,
                value: shown(self.get(name)),
                initial: shown(self.initial(&name.to_ascii_lowercase())),
                default: shown(None),
                unit: matches!(kind, Kind::Millis | Kind::OptionalMillis).then_some("ms"),
                type_name,
                bounds,
                words: kind.words(),
                is_fixed: matches!(kind, Kind::Fixed | Kind::OfNode(_)),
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
            .filter(|value| *value != "0")
            .and_then(parse_millis)
            .and_then(|millis| u64::try_from(millis).ok())
            .unwrap_or(0)
    }

    /// Returns the time zone.
    pub fn zone(&self) -> Zone {
        self.text_style().zone
    }

    /// Returns the order of the fields of a date.
    pub fn date_order(&self) -> DateOrder {
        self.text_style().date_order
    }

    /// Returns the encoding of the texts that the client sends and receives.
    pub fn client_encoding(&self) -> TextEncoding {
        self.frequent().encoding
    }

    /// Returns the settings that affect how values are read and printed as text.
    pub fn text_style(&self) -> TextStyle {
        self.frequent().style
    }

    /// Saves the values at the start of a transaction block.
    pub fn begin(&mut self) {
        self.saved = Some(self.changed.clone());
    }

    /// Ends the block: drops its local values and, without `commit`, restores all values from before the block.
    pub fn end(&mut self, commit: bool) {
        self.frequent.take();
        self.local.clear();
        if let Some(saved) = self.saved.take()
            && !commit
        {
            self.changed = saved;
        }
    }

    /// Returns true if the session has the settings by which pg_dump begins. Users can change its application name.
    pub fn is_dumping(&self) -> bool {
        !self.on("synchronize_seqscans") && self.get("search_path") == Some("")
    }

    /// Returns true if the session has the settings by which a dump begins.
    pub fn is_restoring(&self) -> bool {
        !self.on("check_function_bodies") && self.get("search_path") == Some("")
    }
}

/// Returns true for the settings of a transaction, such as `transaction_read_only`. They end with it.
pub fn is_of_transaction(name: &str) -> bool {
    let prefix = name.get(.."transaction_".len());
    prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case("transaction_"))
}

/// Returns true if a name has a prefix of its own, which PostgreSQL accepts without knowing the setting.
fn is_custom(lower: &str) -> bool {
    lower.contains('.') && !OWN_CLASSES.iter().any(|class| lower.starts_with(class))
}

fn unknown(name: &str) -> Error {
    if name.eq_ignore_ascii_case("default_text_search_config") {
        return Error::unsupported("text search");
    }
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
        let error = settings
            .set("client_encoding", "LATIN2", SettingScope::Session)
            .expect_err("not supported");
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
