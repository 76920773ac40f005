//! SET ROLE, SET SESSION AUTHORIZATION, and the roles of a session.
//!
//! | Role | Changed by | Shown by |
//! |---|---|---|
//! | login role | never | |
//! | session user | SET SESSION AUTHORIZATION, if the login role is a superuser | `session_user` |
//! | current user | SET ROLE, if the session user is a member or a superuser | `current_user` |
//!
//! All rights are those of the current user. The last two are settings, so that SET LOCAL, ROLLBACK and RESET apply to
//! them as to any other setting.

use std::sync::Arc;

use chrono::Utc;
use hypertide_meta::{
    Image,
    catalog::{Database, SettingsTarget},
};
use hypertide_runtime::{
    Error, Settings,
    access::{Object, Right, Rights, check_unrevoked, valid_role},
    settings::{INGEST_LIMIT_PREFIX, LOG_DURATION, LOG_STATEMENT, REPLICATION_ROLE},
};
use hypertide_sql::parser::set::SettingScope;

use super::change_setting::set_one;
use crate::Session;

/// Setting with the current user, or [`NO_ROLE`] if it is the session user.
pub(crate) const ROLE: &str = "role";
/// Setting with the session user.
pub(crate) const AUTHORIZATION: &str = "session_authorization";
const NO_ROLE: &str = "none";

impl Session {
    /// Refuses a setting that is for superusers, since it lifts a limit, or turns off the log or the triggers of other roles' tables.
    pub(crate) fn check_may_set(&self, name: &str) -> Result<(), Error> {
        let is_limit = name.to_ascii_lowercase().starts_with(INGEST_LIMIT_PREFIX);
        let is_refused = (is_limit
            || [REPLICATION_ROLE, LOG_STATEMENT, LOG_DURATION]
                .iter()
                .any(|own| name.eq_ignore_ascii_case(own)))
            && !self.rights(&self.engine.catalog.image())?.is_superuser();
        match is_refused {
            true => Err(Error::of(
                "42501",
                format_args!("permission denied to set parameter \"{name}\""),
            )),
            false => Ok(()),
        }
    }

    /// Returns the role that SET SESSION AUTHORIZATION chose, or that of the login.
    pub(crate) fn session_user(&self) -> &str {
        let chosen = self.settings.get(AUTHORIZATION).filter(|name| !name.is_empty());
        chosen.unwrap_or(&self.login.user)
    }

    /// Returns the role whose rights apply.
    pub(crate) fn current_user(&self) -> &str {
        self.routine_role().unwrap_or_else(|| self.client_role())
    }

    /// Returns the current user of the client's own statement, also within routines that have the rights of another role.
    pub(crate) fn client_role(&self) -> &str {
        let chosen = self.settings.get(ROLE).filter(|name| *name != NO_ROLE);
        chosen.unwrap_or_else(|| self.session_user())
    }

    /// Returns the rights of the current user by this catalog image.
    pub(crate) fn rights(&self, image: &Arc<Image>) -> Result<Arc<Rights>, Error> {
        self.check_same_login_role(image)?;
        if let Some(role) = self.routine_role() {
            return Ok(Arc::new(Rights::of_name(image, role)));
        }
        let roles = [self.login.user.as_str(), self.session_user(), self.current_user()];
        let rights = Rights::of_session(image, roles, Utc::now().timestamp_micros())?;
        Ok(Arc::new(rights))
    }

    /// Refuses statements after the login role was dropped or has expired, or the certificate was revoked.
    pub fn check_login(&self, image: &Image) -> Result<(), Error> {
        self.check_same_login_role(image)?;
        check_unrevoked(&image.catalog, self.login.certificate.as_ref())?;
        valid_role(&image.catalog, &self.login.user, Utc::now().timestamp_micros()).map(drop)
    }

    /// Refuses a session whose login role was dropped, although a new role has its name.
    fn check_same_login_role(&self, image: &Image) -> Result<(), Error> {
        match self.login.user_id.zip(image.catalog.role_id(&self.login.user)) {
            Some((id, current)) if id != current => {
                let message = format_args!(
                    "permission denied: role \"{}\" of this session was dropped",
                    self.login.user
                );
                Err(Error::of("42501", message).with_hint("Log in again."))
            }
            _ => Ok(()),
        }
    }

    /// Updates the setting `is_superuser`, which clients are told of, and the default that the settings take from the catalog.
    pub fn note_superuser(&mut self) {
        let image = self.engine.catalog.image();
        self.settings.set_cluster_factor(image.catalog.default_replication_factor());
        let rights = self.rights(&image);
        self.settings.set_superuser(rights.is_ok_and(|rights| rights.is_superuser()));
    }

    /// Checks the right to connect, and applies the settings of the database and the login role, the most specific last.
    pub(super) fn enter_database(&mut self, database: &Database) -> Result<(), Error> {
        let image = self.engine.catalog.image();
        Rights::of_name(&image, &self.login.user)
            .check(Right::Connect, Object::Database(&database.name))?;
        let of_role = |role: Option<&String>, database| {
            let values =
                image.catalog.login_settings(&SettingsTarget { role: role.cloned(), database });
            values.iter().map(|(name, value)| (name, value))
        };
        let own = of_role(Some(&self.login.user), None)
            .chain(of_role(Some(&self.login.user), Some(database.id)));
        for (name, value) in of_role(None, None).chain(&database.settings).chain(own) {
            // The value was valid, but this node may lack a time zone, or a membership may have ended.
            if let Err(error) = set_one(self, (name, Some(value)), SettingScope::Session) {
                self.notice("WARNING", error.state.0, &error.message);
            }
            self.settings.keep_as_initial();
            self.note_superuser();
        }
        Ok(())
    }

    /// Refuses to set or reset a role within a routine that has the rights of another one.
    pub(crate) fn check_role_change(&self, name: &str) -> Result<(), Error> {
        match self.routine_role().is_some() && is_role_setting(name) {
            true => Err(Error::of(
                "42501",
                format_args!("cannot set parameter \"{name}\" within security-definer function"),
            )),
            false => Ok(()),
        }
    }

    /// Returns to the login role, as DISCARD ALL does.
    pub(crate) fn reset_roles(&mut self) -> Result<(), Error> {
        self.settings.reset(AUTHORIZATION)?;
        self.settings.reset(ROLE)
    }
}

/// Returns true for the settings that choose a role.
fn is_role_setting(name: &str) -> bool {
    name.eq_ignore_ascii_case(ROLE) || name.eq_ignore_ascii_case(AUTHORIZATION)
}

/// Refuses a value of a setting if it names a role that the session may not become. Other settings pass.
pub(crate) fn check_becoming(session: &Session, name: &str, value: &str) -> Result<(), Error> {
    session.check_may_set(name)?;
    if !is_role_setting(name) {
        return Ok(());
    }
    let session_user = session.session_user();
    let roles = match name.eq_ignore_ascii_case(ROLE) {
        true if value == NO_ROLE => return Ok(()),
        true => [session.login.user.as_str(), session_user, value],
        false => [session.login.user.as_str(), value, value],
    };
    let image = session.engine.catalog.image();
    let becoming = Rights::of_session(&image, roles, Utc::now().timestamp_micros());
    becoming.map(drop).map_err(|error| match error.state.0 {
        // The session itself is fine, the value is not.
        "28000" => Error::of("22023", &error.message),
        _ => error,
    })
}

/// Ends SET ROLE when the session user changes, as PostgreSQL does.
pub(crate) fn follow_authorization(
    settings: &mut Settings,
    name: &str,
    scope: SettingScope,
) -> Result<(), Error> {
    match name.eq_ignore_ascii_case(AUTHORIZATION) {
        true => settings.set(ROLE, NO_ROLE, scope),
        false => Ok(()),
    }
}
