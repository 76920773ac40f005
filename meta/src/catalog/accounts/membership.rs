//! Membership of roles in other roles. The row of a member lists its groups; they form no cycle.

use serde::{Deserialize, Serialize};

use super::role::unchanged;
use crate::catalog::{Catalog, Notice, Privilege, Reject, Role, SUPERUSER, apply::Step};

/// The predefined role whose only member is the owner of the present database. It owns the schema `public`.
pub const DATABASE_OWNER: &str = "pg_database_owner";

/// The terms on which a role is a member of another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleMembership {
    /// Name of the role that granted it, which may have been dropped since.
    pub grantor: String,
    /// True if the member may add and remove members.
    pub is_admin: bool,
}

/// GRANT or REVOKE of membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MembershipChange {
    /// The roles that gain or lose members.
    pub groups: Vec<String>,
    /// The members.
    pub members: Vec<String>,
    /// True to grant, false to revoke.
    pub is_grant: bool,
    /// True to grant the admin option as well, or to revoke nothing else.
    pub admin_option: bool,
    /// The role that grants.
    pub grantor: String,
}

impl Role {
    /// Returns the roles of which it is a direct member.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        let predefined = self.privileges.iter().map(|privilege| privilege.name());
        let predefined = predefined.filter(|name| !self.member_of.contains_key(*name));
        predefined.chain(self.member_of.keys().map(String::as_str))
    }

    /// Like [`Self::groups`], with the terms of each membership.
    pub fn memberships(&self) -> impl Iterator<Item = (&str, RoleMembership)> {
        let plain = || RoleMembership { grantor: SUPERUSER.to_owned(), is_admin: false };
        self.groups()
            .map(move |group| (group, self.member_of.get(group).cloned().unwrap_or_else(plain)))
    }

    /// Returns the terms of a direct membership.
    #[must_use]
    pub fn membership(&self, group: &str) -> Option<RoleMembership> {
        self.memberships().find(|(own, _)| *own == group).map(|(_, terms)| terms)
    }
}

impl Catalog {
    /// Returns a role and all whose privileges it inherits, nearest first.
    #[must_use]
    pub fn inherited_roles<'a>(&'a self, role: &'a str) -> Vec<&'a str> {
        self.reach_groups(role, Role::inherits)
    }

    /// Returns a role and all of which it is a direct or indirect member.
    #[must_use]
    pub fn joined_roles<'a>(&'a self, role: &'a str) -> Vec<&'a str> {
        self.reach_groups(role, |_| true)
    }

    /// Refuses a name that is neither a role of the catalog nor a predefined one.
    pub fn check_any_role(&self, name: &str) -> Result<(), Reject> {
        match self.role_id(name).is_some()
            || name == DATABASE_OWNER
            || Privilege::named(name).is_some()
        {
            true => Ok(()),
            false => Err(Reject::UnknownRole(name.to_owned())),
        }
    }

    fn reach_groups<'a>(&'a self, role: &'a str, passes: fn(&Role) -> bool) -> Vec<&'a str> {
        let database_owner =
            self.database(self.database_id()).map(|database| database.owner.as_str());
        let mut reached = vec![role];
        let mut visited = 0;
        while let Some(&name) = reached.get(visited) {
            visited += 1;
            let row = self.index.role_names.get(name).and_then(|id| self.roles.get(id));
            let groups = row.filter(|row| passes(row)).into_iter().flat_map(Role::groups);
            for group in groups.chain((database_owner == Some(name)).then_some(DATABASE_OWNER)) {
                if !reached.contains(&group) {
                    reached.push(group);
                }
            }
        }
        reached
    }

    pub(super) fn change_members(
        &mut self,
        change: &MembershipChange,
        step: &mut Step,
    ) -> Result<Vec<Notice>, Reject> {
        self.existing_role(&change.grantor)?;
        let mut notices = Vec::new();
        for group in &change.groups {
            self.check_any_role(group)?;
            for member in &change.members {
                if !self.change_member(group, member, change, step)? {
                    notices.push(unchanged(member, group, change.is_grant));
                }
            }
        }
        Ok(notices)
    }

    /// Returns false if there was nothing to grant or to revoke.
    fn change_member(
        &mut self,
        group: &str,
        member: &str,
        change: &MembershipChange,
        step: &mut Step,
    ) -> Result<bool, Reject> {
        let mut role = self.existing_role(member)?;
        let terms = match (change.is_grant, role.membership(group)) {
            (true, _) if group == DATABASE_OWNER => {
                return Err(Reject::InvalidGrant(format!(
                    "role \"{group}\" cannot have explicit members"
                )));
            }
            (true, _) if self.joined_roles(group).contains(&member) => {
                return Err(Reject::InvalidGrant(format!(
                    "role \"{group}\" is a member of role \"{member}\""
                )));
            }
            (true, Some(old)) if old.is_admin || !change.admin_option => return Ok(false),
            (false, None) => return Ok(false),
            (true, _) => Some(RoleMembership {
                grantor: change.grantor.clone(),
                is_admin: change.admin_option,
            }),
            (false, Some(old)) => {
                change.admin_option.then_some(RoleMembership { is_admin: false, ..old })
            }
        };
        role.privileges.retain(|privilege| privilege.name() != group);
        role.member_of.remove(group);
        role.member_of.extend(terms.map(|terms| (group.to_owned(), terms)));
        self.put_role(role, step);
        Ok(true)
    }

    /// Ends all memberships in a dropped role, so that a new one of its name has no members.
    pub(super) fn remove_members(&mut self, group: &str, step: &mut Step) {
        for role in self.roles.clone().values().filter(|role| role.member_of.contains_key(group)) {
            let mut role = role.clone();
            role.member_of.remove(group);
            self.put_role(role, step);
        }
    }
}
