//! The rights to change roles, as in PostgreSQL 15, for a role that is no superuser.

use hypertide_meta::catalog::{AccessChange, AclObject, RoleChange, RoleFlag};

use super::{Rights, denied, require};
use crate::Error;

impl Rights {
    /// Returns true if the role may alter and drop another one. A member of a superuser counts as one, since it can become it.
    pub fn manages_role(&self, name: &str) -> bool {
        let mut joined = self
            .catalog()
            .joined_roles(name)
            .into_iter()
            .filter_map(|name| self.catalog().role(name));
        self.role.superuser
            || (self.role.flags.contains(&RoleFlag::CreateRole)
                && !joined.any(|role| role.superuser))
    }

    pub(super) fn check_role_changes(
        &self,
        verb: &str,
        name: &str,
        changes: &[RoleChange],
    ) -> Result<(), Error> {
        let is_reserved = |change: &RoleChange| {
            matches!(
                change,
                RoleChange::Superuser(true)
                    | RoleChange::Flag(RoleFlag::Replication | RoleFlag::BypassRls, _)
            )
        };
        if self.manages_role(name) && !changes.iter().any(is_reserved) {
            return Ok(());
        }
        Err(denied(format_args!("permission denied to {verb} role")).with_hint(
            match self.role.flags.contains(&RoleFlag::CreateRole) {
                true => "Only superusers can do this.",
                false => "It needs the attribute CREATEROLE.",
            },
        ))
    }

    pub(super) fn check_admin(&self, group: &str) -> Result<(), Error> {
        self.catalog().check_any_role(group)?;
        let is_superuser = self.catalog().role(group).is_some_and(|role| role.superuser);
        require(!is_superuser, "must be superuser to alter superusers")?;
        require(
            self.manages_role(group) || self.is_admin_of(group),
            format_args!("must have admin option on role \"{group}\""),
        )
    }

    /// Refuses to `verb` all objects of these roles.
    pub fn check_all_owned(&self, verb: &str, roles: &[String]) -> Result<(), Error> {
        let catalog = self.catalog();
        for role in roles {
            catalog.check_any_role(role)?;
            // The first superuser acts as the owner of objects from before the upgrade.
            let mut lists = catalog
                .owned_objects(role)
                .into_iter()
                .filter_map(|object| catalog.access_list(&object));
            let is_allowed =
                self.inherits_from(role) && lists.all(|list| self.inherits_from(&list.owner));
            require(is_allowed, format_args!("permission denied to {verb} objects"))?;
        }
        Ok(())
    }

    pub(super) fn check_access_change(&self, change: &AccessChange) -> Result<(), Error> {
        let check_grantor =
            |role: &str| require(role == self.name(), "must be superuser to set grantor");
        match change {
            // The catalog checks the grant options, so that no concurrent REVOKE is missed.
            AccessChange::Privileges { objects, acting_role, .. } => {
                check_grantor(acting_role)?;
                objects.iter().try_for_each(|object| match object {
                    AclObject::Future(future) => self.check_member(&future.creator),
                    AclObject::Database(_)
                    | AclObject::Schema(..)
                    | AclObject::Relation(_)
                    | AclObject::Routine(_) => Ok(()),
                })
            }
            AccessChange::Membership(change) => {
                check_grantor(&change.grantor)?;
                change.groups.iter().try_for_each(|group| self.check_admin(group))
            }
            AccessChange::Settings { target, .. } => match &target.role {
                Some(role) if role == self.name() => Ok(()),
                Some(role) => self.check_role_changes("alter", role, &[]),
                None => Err(denied("must be superuser to alter settings globally")),
            },
            AccessChange::RevokeAll(roles) => {
                roles.iter().try_for_each(|role| self.check_role_changes("alter", role, &[]))
            }
        }
    }
}
