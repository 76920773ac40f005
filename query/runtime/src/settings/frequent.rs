//! The settings that every statement reads, looked up once after each change.

use std::sync::Arc;

use hypertide_sql::pg_types::{
    encoding::TextEncoding,
    text_output::{IntervalFormat, TextStyle},
    time_zone::Zone,
};

use super::{Settings, values::date_style_of};

/// Defines [`FrequentValues`] with a field for each name.
macro_rules! frequent_values {
    ($($field:ident: $name:literal,)*) => {
        /// Current values of some settings.
        #[derive(Debug)]
        pub(super) struct FrequentValues {
            pub(super) style: TextStyle,
            pub(super) encoding: TextEncoding,
            $($field: Option<String>,)*
        }

        impl FrequentValues {
            pub(super) fn of(settings: &Settings) -> Self {
                let encoding = settings.look_up("client_encoding").and_then(TextEncoding::parse);
                Self {
                    style: style_of(settings),
                    encoding: encoding.expect("SET has checked the name"),
                    $($field: settings.look_up($name).map(str::to_owned),)*
                }
            }

            /// Returns the value of a setting if it is one of these.
            #[inline]
            pub(super) fn get(&self, name: &str) -> Option<&str> {
                match name {
                    $($name => self.$field.as_deref(),)*
                    _ => None,
                }
            }
        }
    };
}

frequent_values! {
    application: "application_name",
    authorization: "session_authorization",
    conforming_strings: "standard_conforming_strings",
    deadlock_timeout: "deadlock_timeout",
    default_isolation: "default_transaction_isolation",
    default_read_only: "default_transaction_read_only",
    idle_timeout: "idle_session_timeout",
    isolation: "transaction_isolation",
    lock_timeout: "lock_timeout",
    log_duration: "log_min_duration_statement",
    log_statement: "log_statement",
    plan_cache: "hypertide.enable_plan_cache",
    read_only: "transaction_read_only",
    role: "role",
    row_security: "row_security",
    search_path: "search_path",
    statement_timeout: "statement_timeout",
    write_id: "hypertide.write_id",
}

/// A state of a session's settings. Two equal ones have the same values.
#[derive(Debug)]
pub struct SettingsRevision {
    values: Arc<FrequentValues>,
    ordinary: bool,
}

impl PartialEq for SettingsRevision {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.values, &other.values) && self.ordinary == other.ordinary
    }
}

impl Settings {
    /// Returns the current revision.
    pub fn revision(&self) -> SettingsRevision {
        SettingsRevision { values: Arc::clone(self.frequent()), ordinary: self.ordinary }
    }
}

fn style_of(settings: &Settings) -> TextStyle {
    let (date_format, date_order) = date_style_of(settings.look_up("datestyle"));
    let interval_format = settings.look_up("intervalstyle").and_then(IntervalFormat::parse);
    TextStyle {
        zone: settings.look_up("timezone").and_then(Zone::of_setting).unwrap_or(Zone::UTC),
        date_order,
        date_format,
        interval_format: interval_format.expect("SET has checked the name"),
        bytea_escape: settings.look_up("bytea_output") == Some("escape"),
    }
}
