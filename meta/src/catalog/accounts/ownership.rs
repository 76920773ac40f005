//! The objects of a role as a whole. Each function visits all objects.

use super::grants::ObjectGrants;
use crate::catalog::{
    AclObject, Catalog, Database, Job, Outcome, Reject, SUPERUSER, Table, apply::Step,
};

impl Catalog {
    /// Returns all databases, and the schemas with rows, relations and routines of the present one, each with its recorded owner.
    pub fn objects_with_owners(&self) -> impl Iterator<Item = (AclObject, &str)> {
        let databases = self
            .databases()
            .map(|database| (AclObject::Database(database.id), database.owner.as_str()));
        let schemas = self.recorded_schemas().map(|schema| {
            (AclObject::Schema(self.database_id(), schema.name.clone()), schema.owner.as_str())
        });
        let relations =
            self.relations().map(|relation| (AclObject::Relation(relation.id()), relation.owner()));
        let routines = self
            .routines()
            .map(|found| (AclObject::Routine(found.id), found.header.owner.as_str()));
        databases.chain(schemas).chain(relations).chain(routines)
    }

    /// Returns the objects of [`Self::objects_with_owners`] that belong to a role.
    #[must_use]
    pub fn owned_objects(&self, role: &str) -> Vec<AclObject> {
        self.objects_with_owners()
            .filter(|(_, owner)| *owner == role)
            .map(|(object, _)| object)
            .collect()
    }

    /// Refuses to drop a role that owns an object or occurs in a grant, in any database.
    pub fn check_owns_nothing(&self, name: &str) -> Result<(), Reject> {
        let relations =
            self.all_relations().map(|found| (found.owner(), found.kind(), found.name()));
        let schemas = self.schemas.values().map(|found| (&*found.owner, "schema", &*found.name));
        let types =
            self.types.values().map(|found| (&*found.header.owner, "type", &*found.header.name));
        let databases = self.databases().map(|found| (&*found.owner, "database", &*found.name));
        let routines = self
            .all_routines()
            .map(|found| (&*found.header.owner, found.definition.kind.noun(), &*found.header.name));
        let object = relations
            .chain(schemas)
            .chain(types)
            .chain(routines)
            .chain(databases)
            .find(|(owner, ..)| *owner == name);
        let job =
            || self.all_jobs().find(|job| job.owner == name).map(|job| format!("job {}", job.id.0));
        if let Some(what) = object.map(|(_, kind, name)| format!("{kind} \"{name}\"")).or_else(job)
        {
            return Err(Reject::RoleInUse { role: name.to_owned(), what });
        }
        let mut policies = self.all_tables().flat_map(Table::policies);
        if let Some(own) = policies.find(|own| own.policy.roles.iter().any(|role| role == name)) {
            return Err(Reject::HasDependents {
                object: format!("role {name}"),
                dependents: vec![own.to_string()],
            });
        }
        let names_role = |row: &&ObjectGrants| {
            row.owner == name
                || row
                    .items
                    .iter()
                    .flatten()
                    .any(|item| item.grantee == name || item.grantor == name)
        };
        self.grants.values().filter(names_role).map(|row| &row.object).min().map_or(
            Ok(()),
            |object| {
                let (kind, object) = self.describe_object(object);
                Err(Reject::RoleInGrants {
                    role: name.to_owned(),
                    what: format!("{kind} \"{object}\""),
                })
            },
        )
    }

    /// Gives the databases of some roles, and their objects in the present one, to another role. The first superuser keeps its
    /// databases.
    pub(crate) fn reassign_owned(
        &mut self,
        from: &[String],
        to: &str,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.existing_role(to)?;
        from.iter().try_for_each(|name| self.existing_role(name).map(drop))?;
        let before = self.clone();
        for object in from.iter().flat_map(|role| before.owned_objects(role)) {
            if !matches!(object, AclObject::Database(_)) {
                self.pass_grants(&object, to, step);
            }
        }
        self.reassign_others(from, to, step);
        self.reassign_schemas(from, to, step);
        for table in before.tables().filter(|table| from.contains(&table.owner)) {
            self.put_table(Table { owner: to.to_owned(), ..table.clone() }, step);
        }
        for job in before.jobs().filter(|job| from.contains(&job.owner)) {
            self.put_job(Job { owner: to.to_owned(), ..job.clone() }, step);
        }
        for mut found in
            before.user_types().filter(|found| from.contains(&found.header.owner)).cloned()
        {
            to.clone_into(&mut found.header.owner);
            self.put_user_type(found, step);
        }
        for mut found in
            before.routines().filter(|found| from.contains(&found.header.owner)).cloned()
        {
            to.clone_into(&mut found.header.owner);
            self.put_routine(found, step);
        }
        for found in before
            .databases()
            .filter(|found| found.owner != SUPERUSER && from.contains(&found.owner))
        {
            self.put_database(Database { owner: to.to_owned(), ..found.clone() }, step);
        }
        Ok(Outcome::Done)
    }

    /// Lets the first superuser act as the owner of all objects whose owners had no rights before the upgrade.
    pub(crate) fn withhold_owner_rights(&mut self, step: &mut Step) {
        for (object, owner) in self.clone().objects_with_owners() {
            if self.role(owner).is_none_or(|role| !role.superuser) {
                self.put_grants(
                    ObjectGrants { object, owner: SUPERUSER.to_owned(), items: None },
                    step,
                );
            }
        }
    }
}
