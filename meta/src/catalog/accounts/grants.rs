//! The rows that hold access control lists and default privileges. An object without a row has the initial list of its kind.
//!
//! Before [`ClusterVersion::DATABASES`], ownership gave no rights. An upgrade must give none either, so the first superuser acts
//! as the owner of such an object until a statement names its owner again.

use std::{borrow::Cow, cmp::Reverse};

use hypertide_proto::{
    acl::{AclItem, AclKind, AclMode, PUBLIC},
    ids::TableId,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    AccessList, AclChange, Catalog, DEFAULT_CHUNK_SCHEMA, DEFAULT_SCHEMA, DatabaseId, Digest,
    Notice, Reject, Relation, RowKey, SUPERUSER, apply::Step, row::encode,
};

/// An object with an access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum AclObject {
    /// A database.
    Database(DatabaseId),
    /// A schema, by its name.
    Schema(DatabaseId, String),
    /// A table, a view or a sequence.
    Relation(TableId),
    /// The objects that a role creates in future.
    Future(FutureObjects),
    /// A function or a procedure.
    Routine(TableId),
}

/// The objects to which default privileges apply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FutureObjects {
    /// Their database.
    pub database: DatabaseId,
    /// The role that creates them.
    pub creator: String,
    /// Their schema; `None` for all. The list for a schema adds to that for all.
    pub schema: Option<String>,
    /// Their kind.
    pub kind: AclKind,
}

/// The row of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ObjectGrants {
    pub(crate) object: AclObject,
    /// The role that acts as its owner.
    pub(crate) owner: String,
    /// `None` for the initial list.
    pub(crate) items: Option<Vec<AclItem>>,
}

impl ObjectGrants {
    fn of(object: &AclObject, list: AccessList<'_>) -> Self {
        Self {
            object: object.clone(),
            owner: list.owner.into_owned(),
            items: Some(list.items.into_owned()),
        }
    }
}

impl AclObject {
    fn row_key(&self) -> Digest {
        Digest::of(&encode(self))
    }

    fn initial_items(&self, kind: AclKind, owner: &str) -> Vec<AclItem> {
        if matches!(self, Self::Future(future) if future.schema.is_some()) {
            return Vec::new();
        }
        let mut items = kind.default_acl(owner);
        if matches!(self, Self::Schema(_, name) if name == DEFAULT_SCHEMA) {
            items.push(AclItem::new(PUBLIC, owner, AclMode::USAGE));
        }
        items
    }
}

impl Catalog {
    /// Returns the list of an object; `None` if it does not exist. A schema must be one of the present database.
    #[must_use]
    pub fn access_list(&self, object: &AclObject) -> Option<AccessList<'_>> {
        let (kind, recorded): (_, Cow<'_, str>) = match object {
            AclObject::Database(id) => {
                (AclKind::Database, self.database(*id)?.owner.as_str().into())
            }
            AclObject::Schema(_, name) => (AclKind::Schema, self.schema_named(name)?.owner.into()),
            AclObject::Relation(id) => {
                self.relation(*id).map(|found| (kind_of(found), found.owner().into()))?
            }
            AclObject::Future(future) => (future.kind, future.creator.clone().into()),
            AclObject::Routine(id) => {
                (AclKind::Routine, self.routine(*id)?.header.owner.as_str().into())
            }
        };
        let row = (!self.grants.is_empty()).then(|| self.grants.get(&object.row_key())).flatten();
        let owner = match row {
            Some(row) => row.owner.as_str().into(),
            None if self.cluster_version() < ClusterVersion::DATABASES => SUPERUSER.into(),
            None => recorded,
        };
        let stored = row.and_then(|row| row.items.as_deref());
        let items = stored.map_or_else(|| object.initial_items(kind, &owner).into(), Cow::Borrowed);
        Some(AccessList { kind, owner, items, is_initial: stored.is_none() })
    }

    /// Returns the list of a relation of this catalog.
    #[must_use]
    pub fn relation_access(&self, relation: Relation<'_>) -> AccessList<'_> {
        self.access_list(&AclObject::Relation(relation.id())).expect("the relation exists")
    }

    /// Returns the default privileges in the present database, in a fixed order.
    #[must_use]
    pub fn default_privileges(&self) -> Vec<(&FutureObjects, &[AclItem])> {
        let rows = self.grants.values().filter(|row| self.is_in_scope(&row.object));
        let defaults = rows.filter_map(|row| {
            let AclObject::Future(future) = &row.object else { return None };
            Some((future, row.items.as_deref()?))
        });
        let mut defaults: Vec<_> = defaults.collect();
        defaults.sort_by_key(|(future, _)| *future);
        defaults
    }

    /// Returns true if the present database has default privileges, or a list for one of its schemas.
    pub(crate) fn has_schema_grants(&self) -> bool {
        self.grants.values().any(|row| {
            matches!(row.object, AclObject::Schema(..) | AclObject::Future(_))
                && self.is_in_scope(&row.object)
        })
    }

    /// Returns the kind and the name of an object, for messages.
    #[must_use]
    pub fn describe_object(&self, object: &AclObject) -> (&'static str, String) {
        match object {
            AclObject::Database(id) => (
                "database",
                self.database(*id).map_or_else(|| id.oid().to_string(), |found| found.name.clone()),
            ),
            AclObject::Schema(_, name) => ("schema", name.clone()),
            AclObject::Relation(id) => self.relation(*id).map_or_else(
                || ("relation", id.to_string()),
                |found| (found.kind(), found.name().to_owned()),
            ),
            AclObject::Future(future) => ("new objects of role", future.creator.clone()),
            AclObject::Routine(id) => self.routine(*id).map_or_else(
                || ("function", id.to_string()),
                |found| (found.definition.kind.noun(), found.header.name.clone()),
            ),
        }
    }

    /// Returns true for a database, and for an object in the present one.
    fn is_in_scope(&self, object: &AclObject) -> bool {
        match object {
            AclObject::Database(_) => true,
            AclObject::Relation(id) => self.is_visible(*id),
            AclObject::Routine(id) => {
                self.routine(*id).is_some_and(|found| self.scope.includes(found.scope))
            }
            AclObject::Schema(database, _) | AclObject::Future(FutureObjects { database, .. }) => {
                *database == self.database_id()
            }
        }
    }

    pub(super) fn check_grantees(&self, change: &AclChange) -> Result<(), Reject> {
        change.grantees.iter().try_for_each(|grantee| match grantee.as_str() {
            PUBLIC if change.is_grant && change.grant_option => {
                Err(Reject::InvalidGrant("grant options can only be granted to roles".to_owned()))
            }
            PUBLIC => Ok(()),
            role => self.check_any_role(role),
        })
    }

    /// Grants or revokes as much as a role may. Returns a warning if that is less than it asked for.
    pub(super) fn change_grants(
        &mut self,
        object: &AclObject,
        role: &str,
        change: &AclChange,
        step: &mut Step,
    ) -> Result<Option<Notice>, Reject> {
        let (noun, name) = self.describe_object(object);
        let mut list = self
            .access_list(object)
            .ok_or_else(|| Reject::DroppedConcurrently(format!("{noun} {name}")))?;
        if let AclObject::Future(future) = object {
            self.existing_role(&future.creator)?;
            future.schema.iter().try_for_each(|schema| self.existing_schema(schema).map(drop))?;
        }
        let owner = list.owner.clone();
        let roles =
            match self.existing_role(role)?.superuser || matches!(object, AclObject::Future(_)) {
                true => vec![owner.as_ref()],
                false => self.inherited_roles(role),
            };
        if (list.privileges_of(&roles) | list.options_of(&roles)).is_empty() {
            return Err(Reject::PermissionDenied(format!("{noun} {name}")));
        }
        let wanted = change.privileges.unwrap_or_else(|| list.kind.all_privileges());
        let choices = roles.iter().map(|role| (*role, list.options_of(&[role]) & wanted));
        let (grantor, allowed) = choices
            .min_by_key(|(_, allowed)| Reverse(allowed.iter().count()))
            .expect("a role inherits from itself");
        for grantee in &change.grantees {
            let item = AclItem::new(grantee, grantor, allowed);
            match (change.is_grant, change.grant_option) {
                (true, false) => list.grant_item(item, self),
                (true, true) => list.grant_item(AclItem { options: allowed, ..item }, self),
                (false, false) => list.revoke_item(item, change.cascade, self),
                (false, true) => list.revoke_item(
                    AclItem { privileges: AclMode::NONE, options: allowed, ..item },
                    change.cascade,
                    self,
                ),
            }?;
        }
        self.put_grants(ObjectGrants::of(object, list), step);
        let amount = if allowed.is_empty() { "no" } else { "not all" };
        let verb = if change.is_grant { "were granted" } else { "could be revoked" };
        let is_short =
            allowed.is_empty() || change.privileges.is_some_and(|named| named != allowed);
        Ok(is_short.then(|| Notice {
            warning: true,
            text: format!("{amount} privileges {verb} for \"{name}\""),
        }))
    }

    pub(super) fn revoke_all(&mut self, role: &str, step: &mut Step) -> Result<(), Reject> {
        self.existing_role(role)?;
        let before = self.clone();
        for ObjectGrants { object, owner, items } in
            before.grants.values().filter(|row| before.is_in_scope(&row.object))
        {
            let mut mentions = items
                .iter()
                .flatten()
                .filter(|item| item.grantee == role || item.grantor == role)
                .peekable();
            if owner == role && matches!(object, AclObject::Future(_)) {
                self.remove_grants(object, step);
            } else if owner != role
                && mentions.peek().is_some()
                && let Some(mut list) = before.access_list(object)
            {
                mentions.try_for_each(|item| list.revoke_item(item.clone(), true, &before))?;
                self.put_grants(ObjectGrants::of(object, list), step);
            }
        }
        Ok(())
    }

    /// Gives a new relation its default privileges, or passes the list of an old one to a new owner. Runs before its row is written.
    pub(crate) fn follow_relation_owner(&mut self, new: Relation<'_>, step: &mut Step) {
        let object = AclObject::Relation(new.id());
        match self.relation(new.id()) {
            // The store of a continuous aggregate may show more than its view.
            Some(old) if new.schema() == DEFAULT_CHUNK_SCHEMA && old.schema() != new.schema() => {
                self.remove_grants(&object, step)
            }
            Some(old) if old.owner() == new.owner() => {}
            Some(_) => self.pass_grants(&object, new.owner(), step),
            None if new.schema() == DEFAULT_CHUNK_SCHEMA => {}
            None => {
                self.grant_defaults(&object, kind_of(new), new.owner(), Some(new.schema()), step)
            }
        }
    }

    /// Applies default privileges to a new object.
    pub(crate) fn grant_defaults(
        &mut self,
        object: &AclObject,
        kind: AclKind,
        owner: &str,
        schema: Option<&str>,
        step: &mut Step,
    ) {
        let defaults = |schema: Option<&str>| {
            let future = FutureObjects {
                database: self.database_id(),
                creator: owner.to_owned(),
                schema: schema.map(str::to_owned),
                kind,
            };
            self.access_list(&AclObject::Future(future)).expect("future objects always have a list")
        };
        let mut list = defaults(None);
        for item in schema.into_iter().flat_map(|schema| defaults(Some(schema)).items.into_owned())
        {
            list.is_initial = false;
            list.add_item(item);
        }
        if !list.is_initial {
            list.items.to_mut().sort_by_key(|item| self.role_id(&item.grantee));
            self.put_grants(ObjectGrants::of(object, list), step);
        }
    }

    /// Lets a role act as the owner of an object, with the privileges and grants of the former one.
    pub(crate) fn pass_grants(&mut self, object: &AclObject, owner: &str, step: &mut Step) {
        match self.access_list(object).filter(|list| !list.is_initial) {
            None => self.remove_grants(object, step),
            Some(mut list) => {
                list.replace_owner(owner);
                self.put_grants(ObjectGrants::of(object, list), step);
            }
        }
    }

    pub(super) fn put_grants(&mut self, mut row: ObjectGrants, step: &mut Step) {
        if let (AclObject::Future(future), Some(items)) = (&row.object, &mut row.items) {
            items.sort_by_key(|item| self.role_id(&item.grantee));
            if *items == row.object.initial_items(future.kind, &row.owner) {
                return self.remove_grants(&row.object, step);
            }
        }
        if let AclObject::Schema(_, name)
        | AclObject::Future(FutureObjects { schema: Some(name), .. }) = &row.object
        {
            self.keep_schema(name, step);
        }
        let key = row.object.row_key();
        step.changes.touch(RowKey::Grants(key));
        self.grants.insert(key, row);
    }

    pub(crate) fn remove_grants(&mut self, object: &AclObject, step: &mut Step) {
        let key = object.row_key();
        // Removing a missing key would unshare the map.
        if self.grants.contains_key(&key) {
            step.changes.touch(RowKey::Grants(key));
            self.grants.remove(&key);
        }
    }

    /// Removes the list and the default privileges of a dropped schema.
    pub(crate) fn remove_schema_grants(&mut self, name: &str, step: &mut Step) {
        self.remove_grants(&AclObject::Schema(self.database_id(), name.to_owned()), step);
        for (future, _) in self.clone().default_privileges() {
            if future.schema.as_deref() == Some(name) {
                self.remove_grants(&AclObject::Future(future.clone()), step);
            }
        }
    }

    /// Removes all lists and settings of the present database, which is being dropped.
    pub(crate) fn remove_database_grants(&mut self, step: &mut Step) {
        let dropped = self.database_id();
        for ObjectGrants { object, .. } in self.grants.clone().values() {
            if self.is_in_scope(object)
                && !matches!(object, AclObject::Database(id) if *id != dropped)
            {
                self.remove_grants(object, step);
            }
        }
        self.remove_login_settings(|target| target.database == Some(dropped), step);
    }
}

const fn kind_of(relation: Relation<'_>) -> AclKind {
    match relation {
        Relation::Table(_) | Relation::View(_) => AclKind::Table,
        Relation::Sequence(_) => AclKind::Sequence,
    }
}
