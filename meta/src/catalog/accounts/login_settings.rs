//! The settings with which the sessions of a role begin.

use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, DatabaseId, Digest, Reject, RowKey, apply::Step, row::encode};

/// The sessions to which settings apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SettingsTarget {
    /// The role that logs in; `None` for all.
    pub role: Option<String>,
    /// The database; `None` for all.
    pub database: Option<DatabaseId>,
}

/// The row of ALTER ROLE … SET.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoginSettings {
    /// The sessions.
    pub target: SettingsTarget,
    /// Names and values, oldest first; never empty.
    pub values: Vec<(String, String)>,
}

impl Catalog {
    /// Returns the names and values that were set for exactly this target.
    #[must_use]
    pub fn login_settings(&self, target: &SettingsTarget) -> &[(String, String)] {
        self.login_settings.get(&Digest::of(&encode(target))).map_or(&[], |row| &row.values)
    }

    /// Returns the settings of all roles in all databases.
    pub fn all_login_settings(&self) -> impl Iterator<Item = &LoginSettings> {
        self.login_settings.values()
    }

    pub(super) fn change_login_settings(
        &mut self,
        target: &SettingsTarget,
        name: Option<&str>,
        value: Option<&str>,
        step: &mut Step,
    ) -> Result<(), Reject> {
        target.role.iter().try_for_each(|role| self.existing_role(role).map(drop))?;
        if target.database.is_some_and(|id| self.database(id).is_none()) {
            return Err(Reject::DroppedConcurrently("database".to_owned()));
        }
        let mut values = self.login_settings(target).to_vec();
        let is_meant = |known: &str| name.is_none_or(|name| name.eq_ignore_ascii_case(known));
        let place = values.iter().position(|(known, _)| is_meant(known)).unwrap_or(values.len());
        values.retain(|(known, _)| !is_meant(known));
        if let Some((name, value)) = name.zip(value) {
            values.insert(place, (name.to_owned(), value.to_owned()));
        }
        let key = Digest::of(&encode(target));
        step.changes.touch(RowKey::LoginSettings(key));
        match values.is_empty() {
            true => self.login_settings.remove(&key),
            false => {
                self.login_settings.insert(key, LoginSettings { target: target.clone(), values })
            }
        };
        Ok(())
    }

    pub(super) fn remove_login_settings(
        &mut self,
        is_gone: impl Fn(&SettingsTarget) -> bool,
        step: &mut Step,
    ) {
        for (key, _) in self.login_settings.clone().iter().filter(|(_, row)| is_gone(&row.target)) {
            step.changes.touch(RowKey::LoginSettings(*key));
            self.login_settings.remove(key);
        }
    }
}
