//! GRANT and REVOKE on objects, and ALTER DEFAULT PRIVILEGES. This module finds the objects; the catalog has the rules.

use std::sync::Arc;

use hypertide_meta::{
    Image,
    catalog::{
        AccessChange, AclChange, AclObject, Catalog, DEFAULT_CHUNK_SCHEMA, DatabaseId,
        FutureObjects, Reject, Relation, TEMP_SCHEMA,
    },
};
use hypertide_proto::{
    acl::{AclKind, AclMode, PUBLIC},
    routine::RoutineKind,
    version::ClusterVersion,
};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::{
    parser::{
        definition::routine::RoutineName,
        role::{GrantOnObjects, GrantTarget, RoleName},
        table_name,
    },
    pg_types::catalog::catalog as built_in,
};
use hypertide_system_catalog::{system_tables::is_system_schema, user_routines::UserRoutines};
use sqlparser::ast::ObjectName;

use super::{access_command, propose, resolve, resolve_all};
use crate::{
    Session,
    admin::registry,
    session::resolve_table::{refuse_store, relation_named},
};

const PRIVILEGE_NOT_GRANTED: &str = "01007";
const PRIVILEGE_NOT_REVOKED: &str = "01006";

pub(super) async fn run(
    session: &mut Session,
    image: &Arc<Image>,
    statement: &GrantOnObjects,
) -> Result<(), Error> {
    let GrantOnObjects { privileges, is_grant, grant_option, cascade, .. } = *statement;
    let change = AclChange {
        grantees: resolve_all(&statement.grantees, session),
        privileges,
        is_grant,
        grant_option,
        cascade,
    };
    let acting_role =
        resolve(statement.grantor.as_ref().unwrap_or(&RoleName::CurrentUser), session);
    let mut search = ObjectSearch { session, image, change: &change, objects: Vec::new() };
    search.add_target(&statement.target)?;
    let objects = search.objects;
    if statement.names_maintain && is_grant {
        let message = "privilege MAINTAIN was not granted: only owners maintain their tables";
        session.notice("WARNING", PRIVILEGE_NOT_GRANTED, message);
    }
    if privileges == Some(AclMode::NONE) {
        return Ok(());
    }
    let command = access_command(AccessChange::Privileges { objects, acting_role, change });
    propose(session, command, if is_grant { PRIVILEGE_NOT_GRANTED } else { PRIVILEGE_NOT_REVOKED })
        .await
}

pub(super) fn find_database(catalog: &Catalog, name: &str) -> Result<DatabaseId, Error> {
    let found = catalog.database_named(name).map(|database| database.id);
    found.ok_or_else(|| Error::of("3D000", format_args!("database \"{name}\" does not exist")))
}

/// Collects the objects of a statement.
struct ObjectSearch<'a> {
    session: &'a mut Session,
    image: &'a Arc<Image>,
    change: &'a AclChange,
    objects: Vec<AclObject>,
}

impl ObjectSearch<'_> {
    fn add_target(&mut self, target: &GrantTarget) -> Result<(), Error> {
        let catalog = &self.image.catalog;
        let database = catalog.database_id();
        match target {
            GrantTarget::Relations(kind, names) => {
                names.iter().try_for_each(|name| self.add_relation(*kind, name))?
            }
            GrantTarget::AllInSchemas(kind, names) => {
                for schema in self.user_schemas(names)? {
                    self.session
                        .rights(self.image)?
                        .check(Right::Usage, Object::Schema(&schema))?;
                    let relations = catalog.relations().filter(|relation| {
                        relation.schema() == schema
                            && is_sequence(*relation) == (*kind == AclKind::Sequence)
                    });
                    self.objects
                        .extend(relations.map(|relation| AclObject::Relation(relation.id())));
                }
            }
            GrantTarget::Schemas(names) => {
                self.objects = self
                    .user_schemas(names)?
                    .into_iter()
                    .map(|name| AclObject::Schema(database, name))
                    .collect();
            }
            GrantTarget::Databases(names) => {
                self.objects = names
                    .iter()
                    .map(|name| find_database(catalog, name).map(AclObject::Database))
                    .collect::<Result<_, _>>()?;
            }
            GrantTarget::Future { kind: AclKind::Routine, .. }
                if catalog.cluster_version() < ClusterVersion::ROUTINES =>
            {
                self.skip_fixed("functions")?
            }
            GrantTarget::Future { kind, creators, schemas } => {
                let named = self.user_schemas(schemas)?.into_iter().map(Some);
                for schema in named.chain(schemas.is_empty().then_some(None)) {
                    let future = |creator| FutureObjects {
                        database,
                        creator,
                        schema: schema.clone(),
                        kind: *kind,
                    };
                    self.objects.extend(
                        resolve_all(creators, self.session)
                            .into_iter()
                            .map(future)
                            .map(AclObject::Future),
                    );
                }
            }
            GrantTarget::Routines(names) => {
                names.iter().try_for_each(|name| self.add_routine(name))?
            }
            GrantTarget::RoutinesInSchemas(kind, names) => self.add_all_routines(*kind, names)?,
            GrantTarget::Types => self.skip_fixed("types")?,
        }
        Ok(())
    }

    fn add_routine(&mut self, name: &RoutineName) -> Result<(), Error> {
        let path = self.session.search_path();
        let is_built_in = registry::is_administrative(&name.name)
            || !built_in().procedures(&table_name(&name.name)?.1).is_empty();
        let routine = match (UserRoutines { image: self.image, path: &path }).find(name) {
            Err(error) if is_built_in && error.state.0 != "42725" => {
                return self.skip_fixed("built-in functions");
            }
            found => found?,
        };
        self.objects.push(AclObject::Routine(routine.id));
        self.session.rights(self.image)?.check(Right::Usage, Object::Schema(&routine.header.schema))
    }

    fn add_all_routines(
        &mut self,
        kind: Option<RoutineKind>,
        schemas: &[String],
    ) -> Result<(), Error> {
        for schema in self.user_schemas(schemas)? {
            self.session.rights(self.image)?.check(Right::Usage, Object::Schema(&schema))?;
            let routines = self.image.catalog.routines().filter(|own| {
                own.header.schema == schema && kind.is_none_or(|kind| kind == own.definition.kind)
            });
            self.objects.extend(routines.map(|own| AclObject::Routine(own.id)));
        }
        Ok(())
    }

    fn add_relation(&mut self, kind: AclKind, name: &ObjectName) -> Result<(), Error> {
        let (schema, name) = table_name(name)?;
        let path = self.session.search_path();
        if schema
            .as_deref()
            .or_else(|| path.schema_of(self.image, &name))
            .is_some_and(is_system_schema)
        {
            return self.skip_fixed("relations of the system");
        }
        let relation = relation_named(self.image, schema.as_deref(), &name, &path)?;
        self.session.rights(self.image)?.check(Right::Usage, Object::Schema(relation.schema()))?;
        refuse_store(&self.image.catalog, relation.id())?;
        if !is_sequence(relation) {
            if kind == AclKind::Sequence {
                return Err(Error::wrong_kind(&name, "sequence"));
            }
            if self
                .change
                .privileges
                .is_some_and(|privileges| privileges.intersects(AclMode::USAGE))
            {
                return Err(Reject::InvalidGrant(
                    "invalid privilege type USAGE for table".to_owned(),
                )
                .into());
            }
        }
        self.objects.push(AclObject::Relation(relation.id()));
        Ok(())
    }

    /// Returns these schemas without those of the system.
    fn user_schemas(&mut self, names: &[String]) -> Result<Vec<String>, Error> {
        let mut schemas = Vec::new();
        for name in names {
            if is_system_schema(name)
                || [DEFAULT_CHUNK_SCHEMA, TEMP_SCHEMA].contains(&name.as_str())
            {
                self.skip_fixed(&format!("schema {name}"))?;
            } else {
                schemas.push(
                    self.image
                        .catalog
                        .schema_named(name)
                        .ok_or_else(|| Reject::UnknownSchema(name.clone()))?
                        .name,
                );
            }
        }
        Ok(schemas)
    }

    /// Passes over objects whose privileges are fixed. Refuses a statement that would seem to protect them.
    fn skip_fixed(&mut self, objects: &str) -> Result<(), Error> {
        if !self.change.is_grant && self.change.grantees.iter().any(|grantee| grantee == PUBLIC) {
            return Err(Error::unsupported(format_args!("REVOKE FROM PUBLIC on {objects}")));
        }
        self.session.notice(
            "WARNING",
            "01000",
            format_args!("the privileges on {objects} cannot be changed, skipping"),
        );
        Ok(())
    }
}

const fn is_sequence(relation: Relation<'_>) -> bool {
    matches!(relation, Relation::Sequence(_))
}
