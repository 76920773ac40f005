//! Schemas and extensions. Their rows are stored under hashes of their databases and names.
//!
//! A schema exists if it has a row or a relation, since a relation may name a schema that nobody created. Such a schema gets
//! its row when one of its relations is dropped, so that it lasts until DROP SCHEMA.

use hypertide_proto::{acl::AclKind, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    AclObject, Catalog, DATABASE_OWNER, DEFAULT_CHUNK_SCHEMA, DEFAULT_SCHEMA, Reject, RowKey,
    SUPERUSER, apply::Step, relations::table::check_name,
};

/// The only schema of the system that can have extensions.
const SYSTEM_SCHEMA: &str = "pg_catalog";

/// The row of a schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedSchema {
    /// Name.
    pub name: String,
    /// The role that owns it.
    pub owner: String,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
}

/// An extension that a statement has created. It adds no objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstalledExtension {
    /// Name.
    pub name: String,
    /// Its schema.
    pub schema: String,
}

impl Catalog {
    /// Returns the schema with this name. Those of the system's views are not part of the catalog.
    #[must_use]
    pub fn schema_named(&self, name: &str) -> Option<RecordedSchema> {
        let first = self.name_key(name, "");
        let scope = first.0;
        let following = self.index.names.range(first..).next();
        let is_implied = name == DEFAULT_SCHEMA
            || scope.temporary.is_some()
            || following.is_some_and(|((of, schema, _), _)| *of == scope && schema == name);
        self.schemas
            .get(&self.scoped_key(name))
            .cloned()
            .or_else(|| is_implied.then(|| self.implied_schema(name)))
    }

    fn implied_schema(&self, name: &str) -> RecordedSchema {
        let follows_database =
            name == DEFAULT_SCHEMA && self.cluster_version() >= ClusterVersion::DATABASES;
        let owner = if follows_database { DATABASE_OWNER } else { SUPERUSER };
        RecordedSchema { name: name.to_owned(), owner: owner.to_owned(), comment: None }
    }

    /// Returns the schemas that have rows.
    pub fn recorded_schemas(&self) -> impl Iterator<Item = &RecordedSchema> {
        let rows = self.schemas.iter();
        rows.filter(|(key, row)| **key == self.scoped_key(&row.name)).map(|(_, row)| row)
    }

    /// Returns the extensions that statements have created.
    pub fn extensions(&self) -> impl Iterator<Item = &InstalledExtension> {
        let rows = self.extensions.iter();
        rows.filter(|(key, row)| **key == self.scoped_key(&row.name)).map(|(_, row)| row)
    }

    /// Makes a schema outlast its relations.
    pub(crate) fn keep_schema(&mut self, name: &str, step: &mut Step) {
        if self.cluster_version() >= ClusterVersion::TIMESCALE_API
            && ![DEFAULT_SCHEMA, DEFAULT_CHUNK_SCHEMA].contains(&name)
            && !self.schemas.contains_key(&self.scoped_key(name))
        {
            self.put_schema(self.implied_schema(name), step);
        }
    }

    /// Gives the schemas of some roles to another one.
    pub(crate) fn reassign_schemas(&mut self, from: &[String], to: &str, step: &mut Step) {
        let before = self.clone();
        for schema in before.recorded_schemas().filter(|schema| from.contains(&schema.owner)) {
            self.put_schema(RecordedSchema { owner: to.to_owned(), ..schema.clone() }, step);
        }
    }

    pub(crate) fn existing_schema(&self, name: &str) -> Result<RecordedSchema, Reject> {
        self.schema_named(name).ok_or_else(|| Reject::UnknownSchema(name.to_owned()))
    }

    pub(super) fn create_schema(
        &mut self,
        name: &str,
        owner: &str,
        if_not_exists: bool,
        step: &mut Step,
    ) -> Result<(), Reject> {
        check_name(name)?;
        let owner = self.existing_role(owner)?.name;
        match self.schema_named(name) {
            None => {
                let object = AclObject::Schema(self.database_id(), name.to_owned());
                self.put_schema(
                    RecordedSchema { name: name.to_owned(), owner: owner.clone(), comment: None },
                    step,
                );
                self.grant_defaults(&object, AclKind::Schema, &owner, None, step);
            }
            Some(_) if if_not_exists => {}
            Some(_) => return Err(Reject::SchemaExists(name.to_owned())),
        }
        Ok(())
    }

    pub(super) fn set_schema_owner(
        &mut self,
        name: &str,
        owner: &str,
        step: &mut Step,
    ) -> Result<(), Reject> {
        if owner != DATABASE_OWNER || self.cluster_version() < ClusterVersion::DATABASES {
            self.existing_role(owner)?;
        }
        let schema = RecordedSchema { owner: owner.to_owned(), ..self.existing_schema(name)? };
        self.pass_grants(&AclObject::Schema(self.database_id(), name.to_owned()), owner, step);
        self.put_schema(schema, step);
        Ok(())
    }

    pub(super) fn put_schema(&mut self, schema: RecordedSchema, step: &mut Step) {
        let key = self.scoped_key(&schema.name);
        step.changes.touch(RowKey::Schema(key));
        self.schemas.insert(key, schema);
    }

    pub(super) fn drop_schema(&mut self, name: &str, step: &mut Step) -> Result<(), Reject> {
        let relations = self.relations().filter(|relation| relation.schema() == name);
        let extensions = self.extensions().filter(|extension| extension.schema == name);
        let mut dependents: Vec<String> = relations.map(|relation| relation.to_string()).collect();
        dependents.extend(extensions.map(|extension| format!("extension {}", extension.name)));
        let types = self.user_types().filter(|own| own.header.schema == name);
        dependents.extend(types.map(|own| format!("type {}", own.header.name)));
        let routines = self.routines().filter(|routine| routine.header.schema == name);
        dependents.extend(routines.map(ToString::to_string));
        if !dependents.is_empty() {
            return Err(Reject::HasDependents { object: format!("schema {name}"), dependents });
        }
        step.changes.touch(RowKey::Schema(self.scoped_key(name)));
        self.schemas.remove(&self.scoped_key(name));
        self.remove_schema_grants(name, step);
        Ok(())
    }

    pub(super) fn put_extension(
        &mut self,
        extension: &InstalledExtension,
        step: &mut Step,
    ) -> Result<(), Reject> {
        if extension.schema != SYSTEM_SCHEMA {
            self.existing_schema(&extension.schema)?;
        }
        let key = self.scoped_key(&extension.name);
        step.changes.touch(RowKey::Extension(key));
        self.extensions.insert(key, extension.clone());
        Ok(())
    }

    pub(super) fn drop_extension(&mut self, name: &str, step: &mut Step) {
        step.changes.touch(RowKey::Extension(self.scoped_key(name)));
        self.extensions.remove(&self.scoped_key(name));
    }
}
