//! The access control list of one object, and PostgreSQL's rules for reading and changing it.

use std::borrow::Cow;

use hypertide_proto::acl::{AclItem, AclKind, AclMode, PUBLIC};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Reject};

/// The owner of an object, and the privileges on it.
///
/// - A pair of grantee and grantor has at most one item, which is not empty.
/// - The owner has all grant options, although no item says so.
#[derive(Clone, Debug)]
pub struct AccessList<'a> {
    /// Kind of the object.
    pub kind: AclKind,
    /// The role that has the rights of the owner.
    pub owner: Cow<'a, str>,
    /// The items.
    pub items: Cow<'a, [AclItem]>,
    /// True if nothing was ever granted or revoked.
    pub is_initial: bool,
}

/// GRANT or REVOKE of privileges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclChange {
    /// Names of roles, or [`PUBLIC`].
    pub grantees: Vec<String>,
    /// The privileges; `None` for all that the grantor may grant.
    pub privileges: Option<AclMode>,
    /// True to grant, false to revoke.
    pub is_grant: bool,
    /// True to grant the grant options as well, or to revoke nothing else.
    pub grant_option: bool,
    /// True to revoke what the grantees have passed on, instead of refusing the change.
    pub cascade: bool,
}

impl AccessList<'_> {
    /// Returns the privileges that any of these roles has, also through PUBLIC.
    #[must_use]
    pub fn privileges_of(&self, roles: &[&str]) -> AclMode {
        self.items_of(roles).map(|item| item.privileges).collect()
    }

    /// Returns the privileges that any of these roles may grant.
    #[must_use]
    pub fn options_of(&self, roles: &[&str]) -> AclMode {
        match roles.contains(&self.owner.as_ref()) {
            true => self.kind.all_privileges(),
            false => self.items_of(roles).map(|item| item.options).collect(),
        }
    }

    fn items_of(&self, roles: &[&str]) -> impl Iterator<Item = &AclItem> {
        self.items
            .iter()
            .filter(|item| item.grantee == PUBLIC || roles.contains(&item.grantee.as_str()))
    }

    /// Adds the privileges and options of an item.
    pub(super) fn add_item(&mut self, new: AclItem) {
        let items = self.items.to_mut();
        match items.iter_mut().find(|item| is_same_pair(item, &new)) {
            Some(item) => {
                item.privileges = item.privileges | new.privileges;
                item.options = item.options | new.options;
            }
            None if new.privileges.is_empty() => {}
            None => items.push(new),
        }
    }

    /// Like [`Self::add_item`], but refuses a cycle of grant options, which no REVOKE of the owner would end.
    pub(super) fn grant_item(&mut self, new: AclItem, catalog: &Catalog) -> Result<(), Reject> {
        if !new.options.is_empty() && new.grantor != self.owner {
            let mut without = self.clone();
            for item in self.items.iter().filter(|item| item.grantee == new.grantee) {
                without.revoke_item(item.clone(), true, catalog)?;
            }
            if !(new.options - without.options_of(&catalog.inherited_roles(&new.grantor)))
                .is_empty()
            {
                return Err(Reject::InvalidGrant(
                    "grant options cannot be granted back to your own grantor".to_owned(),
                ));
            }
        }
        self.add_item(new);
        Ok(())
    }

    /// Removes the privileges and options of an item, and with `cascade` all that was granted by means of these options.
    pub(super) fn revoke_item(
        &mut self,
        revoked: AclItem,
        cascade: bool,
        catalog: &Catalog,
    ) -> Result<(), Reject> {
        let mut pending = vec![revoked];
        while let Some(revoked) = pending.pop() {
            let mut lost = AclMode::NONE;
            self.items.to_mut().retain_mut(|item| {
                if is_same_pair(item, &revoked) {
                    lost = item.options & (revoked.options | revoked.privileges);
                    item.privileges = item.privileges - revoked.privileges;
                    item.options = item.options - lost;
                }
                !item.privileges.is_empty()
            });
            let lost = lost - self.options_of(&catalog.inherited_roles(&revoked.grantee));
            let passed_on = self
                .items
                .iter()
                .filter(|item| item.grantor == revoked.grantee && item.privileges.intersects(lost));
            pending.extend(passed_on.map(|item| AclItem::new(&item.grantee, &item.grantor, lost)));
            if !cascade && !pending.is_empty() {
                return Err(Reject::DependentPrivileges);
            }
        }
        Ok(())
    }

    /// Puts a new owner in the place of the old one, as grantee and as grantor.
    pub(super) fn replace_owner(&mut self, owner: &str) {
        let old = std::mem::replace(&mut self.owner, Cow::Owned(owner.to_owned()));
        let renamed = |name: String| if name == old { owner.to_owned() } else { name };
        for item in std::mem::take(&mut self.items).into_owned() {
            self.add_item(AclItem {
                grantee: renamed(item.grantee),
                grantor: renamed(item.grantor),
                ..item
            });
        }
    }
}

fn is_same_pair(one: &AclItem, other: &AclItem) -> bool {
    one.grantee == other.grantee && one.grantor == other.grantor
}
