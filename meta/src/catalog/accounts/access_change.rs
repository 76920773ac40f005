//! The command that changes privileges, memberships and the settings of roles.

use std::fmt;

use hypertide_proto::{acl::AclKind, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    AclChange, AclObject, Catalog, MembershipChange, Outcome, Reject, SettingsTarget, apply::Step,
};

/// A change of what roles may do, or of how their sessions begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum AccessChange {
    /// Grants or revokes privileges, as far as a role may.
    Privileges {
        /// The objects.
        objects: Vec<AclObject>,
        /// The role that runs the statement.
        acting_role: String,
        /// The change.
        change: AclChange,
    },
    /// Grants or revokes membership in roles.
    Membership(MembershipChange),
    /// Changes the settings with which sessions begin.
    Settings {
        /// The sessions.
        target: SettingsTarget,
        /// The setting; `None` to remove all.
        name: Option<String>,
        /// Its value; `None` to remove it.
        value: Option<String>,
    },
    /// Removes the privileges of these roles on databases and within the present one, and their default privileges there.
    RevokeAll(Vec<String>),
}

impl AccessChange {
    /// Returns the first cluster version that has the change.
    pub(crate) fn since(&self) -> ClusterVersion {
        let is_routine = |object: &AclObject| {
            matches!(object, AclObject::Routine(_))
                || matches!(object, AclObject::Future(future) if future.kind == AclKind::Routine)
        };
        match matches!(self, Self::Privileges { objects, .. } if objects.iter().any(is_routine)) {
            true => ClusterVersion::ROUTINES,
            false => ClusterVersion::DATABASES,
        }
    }
}

impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Privileges { objects, change, .. } => write!(
                f,
                "change privileges of {} on {} objects",
                change.grantees.join(","),
                objects.len()
            ),
            Self::Membership(change) => write!(f, "change members of {}", change.groups.join(",")),
            Self::Settings { target, .. } => {
                write!(f, "change settings of {}", target.role.as_deref().unwrap_or("all roles"))
            }
            Self::RevokeAll(roles) => write!(f, "revoke all from {}", roles.join(",")),
        }
    }
}

impl Catalog {
    pub(crate) fn change_access(
        &mut self,
        change: &AccessChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        // A copy, since the refusal of one object or role must undo the changes of the others.
        let mut next = self.clone();
        let mut notices = Vec::new();
        match change {
            AccessChange::Privileges { objects, acting_role, change } => {
                self.check_grantees(change)?;
                for object in objects {
                    notices.extend(next.change_grants(object, acting_role, change, step)?);
                }
            }
            AccessChange::Membership(change) => notices = next.change_members(change, step)?,
            AccessChange::Settings { target, name, value } => {
                next.change_login_settings(target, name.as_deref(), value.as_deref(), step)?
            }
            AccessChange::RevokeAll(roles) => {
                roles.iter().try_for_each(|role| next.revoke_all(role, step))?
            }
        }
        *self = next;
        Ok(Outcome::Roles { changed: 0, notices })
    }
}
