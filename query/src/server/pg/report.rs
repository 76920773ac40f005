//! Settings reported to clients in ParameterStatus: at startup and after each change.

use hypertide_runtime::{
    Settings,
    settings::{SERVER_VERSION, SettingsRevision},
};

/// Name in the protocol, name in the session, and value if the session has none.
const REPORTED: [(&str, &str, &str); 12] = [
    ("server_version", "server_version", SERVER_VERSION),
    ("server_encoding", "server_encoding", "UTF8"),
    ("client_encoding", "client_encoding", "UTF8"),
    ("application_name", "application_name", ""),
    ("is_superuser", "is_superuser", "on"),
    ("session_authorization", "session_authorization", ""),
    ("default_transaction_read_only", "default_transaction_read_only", "off"),
    ("DateStyle", "datestyle", "ISO, MDY"),
    ("IntervalStyle", "intervalstyle", "postgres"),
    ("TimeZone", "timezone", "UTC"),
    ("integer_datetimes", "integer_datetimes", "on"),
    ("standard_conforming_strings", "standard_conforming_strings", "on"),
];

/// Values last reported to the client.
#[derive(Debug, Default)]
pub(super) struct Reported {
    values: [Option<String>; REPORTED.len()],
    revision: Option<SettingsRevision>,
}

impl Reported {
    /// Returns the settings whose current value has not been reported.
    pub(super) fn changed(&mut self, settings: &Settings) -> Vec<(&'static str, String)> {
        let mut changed = Vec::new();
        if self.revision.replace(settings.revision()) == self.revision {
            return changed;
        }
        for (known, (name, key, default)) in self.values.iter_mut().zip(REPORTED) {
            let value = settings.get(key).unwrap_or(default);
            if known.as_deref() != Some(value) {
                *known = Some(value.to_owned());
                changed.push((name, value.to_owned()));
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_settings_are_reported_once() {
        let mut reported = Reported::default();
        let settings = Settings::default();
        let first = reported.changed(&settings);
        assert_eq!(first.len(), REPORTED.len());
        assert!(first.contains(&("server_encoding", "UTF8".to_owned())));
        assert!(reported.changed(&settings).is_empty());
    }
}
