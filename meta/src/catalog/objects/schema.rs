//! Schemas and extensions. Their rows are stored under the hashes of their names.
//!
//! A schema exists if it has a row or a relation, since a relation may name a schema that nobody created. Such a schema gets
//! its row when one of its relations is dropped, so that it lasts until DROP SCHEMA.

use hypertide_proto::version::ClusterVersion;
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, DEFAULT_CHUNK_SCHEMA, DEFAULT_SCHEMA, Digest, Reject, RowKey, SUPERUSER, apply::Step,
    relations::table::check_name,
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

impl RecordedSchema {
    fn implied(name: &str) -> Self {
        Self { name: name.to_owned(), owner: SUPERUSER.to_owned(), comment: None }
    }
}

impl Catalog {
    /// Returns the schema with this name. Those of the system's views are not part of the catalog.
    #[must_use]
    pub fn schema_named(&self, name: &str) -> Option<RecordedSchema> {
        let mut following = self.index.names.range((name.to_owned(), String::new())..);
        let is_implied = name == DEFAULT_SCHEMA
            || following.next().is_some_and(|((schema, _), _)| schema == name);
        self.schemas
            .get(&key_of(name))
            .cloned()
            .or_else(|| is_implied.then(|| RecordedSchema::implied(name)))
    }

    /// Returns the schemas that have rows.
    pub fn recorded_schemas(&self) -> impl Iterator<Item = &RecordedSchema> {
        self.schemas.values()
    }

    /// Returns the extensions that statements have created.
    pub fn extensions(&self) -> impl Iterator<Item = &InstalledExtension> {
        self.extensions.values()
    }

    /// Makes a schema outlast its relations.
    pub(crate) fn keep_schema(&mut self, name: &str, step: &mut Step) {
        if self.cluster_version() >= ClusterVersion::TIMESCALE_API
            && ![DEFAULT_SCHEMA, DEFAULT_CHUNK_SCHEMA].contains(&name)
            && !self.schemas.contains_key(&key_of(name))
        {
            self.put_schema(RecordedSchema::implied(name), step);
        }
    }

    /// Gives the schemas of some roles to another one.
    pub(crate) fn reassign_schemas(&mut self, from: &[String], to: &str, step: &mut Step) {
        let schemas = self.schemas.clone();
        for schema in schemas.values().filter(|schema| from.contains(&schema.owner)) {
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
            None => self
                .put_schema(RecordedSchema { name: name.to_owned(), owner, comment: None }, step),
            Some(_) if if_not_exists => {}
            Some(_) => return Err(Reject::SchemaExists(name.to_owned())),
        }
        Ok(())
    }

    pub(super) fn put_schema(&mut self, schema: RecordedSchema, step: &mut Step) {
        let key = key_of(&schema.name);
        step.changes.touch(RowKey::Schema(key));
        self.schemas.insert(key, schema);
    }

    pub(super) fn drop_schema(&mut self, name: &str, step: &mut Step) -> Result<(), Reject> {
        let relations = self.relations().filter(|relation| relation.schema() == name);
        let extensions = self.extensions().filter(|extension| extension.schema == name);
        let mut dependents: Vec<String> = relations.map(|relation| relation.to_string()).collect();
        dependents.extend(extensions.map(|extension| format!("extension {}", extension.name)));
        if !dependents.is_empty() {
            return Err(Reject::HasDependents { object: format!("schema {name}"), dependents });
        }
        step.changes.touch(RowKey::Schema(key_of(name)));
        self.schemas.remove(&key_of(name));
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
        let key = key_of(&extension.name);
        step.changes.touch(RowKey::Extension(key));
        self.extensions.insert(key, extension.clone());
        Ok(())
    }

    pub(super) fn drop_extension(&mut self, name: &str, step: &mut Step) {
        step.changes.touch(RowKey::Extension(key_of(name)));
        self.extensions.remove(&key_of(name));
    }
}

fn key_of(name: &str) -> Digest {
    Digest::of(name.as_bytes())
}
