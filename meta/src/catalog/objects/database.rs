//! Databases: namespaces of the one catalog. Nodes, roles and all ids belong to the cluster.
//!
//! The built-in databases exist without a row, which they get when they are altered.

use std::{collections::BTreeMap, fmt, sync::LazyLock};

use serde::{Deserialize, Serialize};

use super::TempSchemaId;
use crate::catalog::{
    AclObject, Catalog, Outcome, Reject, Relation, RowKey, SUPERUSER, apply::Step,
    relations::table::check_name,
};

/// Name of the database that holds all objects without a recorded scope.
pub const DEFAULT_DATABASE: &str = "hypertide";
/// OID of that database: the first one that tools do not take for one of the system.
const DEFAULT_OID: u32 = 16_384;

static BUILT_IN: LazyLock<[Database; 4]> = LazyLock::new(|| {
    let plain = |id, name| Database::new(id, name, SUPERUSER);
    let template = |id, name| Database { is_template: true, ..plain(id, name) };
    [
        plain(DatabaseId::DEFAULT, DEFAULT_DATABASE),
        template(DatabaseId(1), "template1"),
        Database { allows_connections: false, ..template(DatabaseId::TEMPLATE0, "template0") },
        plain(DatabaseId(5), "postgres"),
    ]
});

/// The id of a database; never reused. It equals the OID, except for [`Self::DEFAULT`].
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct DatabaseId(pub u32);

/// A database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Database {
    /// Id.
    pub id: DatabaseId,
    /// Name, unique in the cluster.
    pub name: String,
    /// The role that owns it.
    pub owner: String,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
    /// Settings with which its sessions begin.
    pub settings: BTreeMap<String, String>,
    /// False if it refuses logins.
    pub allows_connections: bool,
    /// Greatest number of its connections to one access node.
    pub connection_limit: Option<u32>,
    /// True if it is a template, which cannot be dropped.
    pub is_template: bool,
}

/// A new value for one field of a [`Database`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DatabaseOption {
    /// Renames the database.
    Name(String),
    /// Gives it to a role.
    Owner(String),
    /// Sets or removes the comment.
    Comment(Option<String>),
    /// Sets or removes a setting.
    Setting(String, Option<String>),
    /// Removes all settings.
    NoSettings,
    /// Allows or refuses logins.
    AllowsConnections(bool),
    /// Sets or removes the limit of connections.
    ConnectionLimit(Option<u32>),
    /// Makes it a template, or an ordinary database.
    IsTemplate(bool),
}

/// A change of a database or of a temporary schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DatabaseChange {
    /// Creates an empty database.
    Create {
        /// Its name.
        name: String,
        /// Its owner.
        owner: String,
        /// The database that it copies, which must be empty.
        template: DatabaseId,
        /// Its other fields.
        options: Vec<DatabaseOption>,
    },
    /// Changes fields of a database.
    Alter(DatabaseId, Vec<DatabaseOption>),
    /// Drops a database with all its objects.
    Drop(DatabaseId),
    /// Creates the temporary schema of a session, unless it exists.
    OpenTempSchema(TempSchemaId, DatabaseId),
    /// Drops those of these temporary schemas that exist, with their relations.
    CloseTempSchemas(Vec<TempSchemaId>),
}

impl DatabaseId {
    /// The id of [`DEFAULT_DATABASE`].
    pub const DEFAULT: Self = Self(0);
    /// The id of the template that is always empty.
    pub const TEMPLATE0: Self = Self(4);

    /// Returns true for [`Self::DEFAULT`].
    #[must_use]
    pub const fn is_default(&self) -> bool {
        self.0 == Self::DEFAULT.0
    }

    /// Returns true for a database that every cluster has.
    #[must_use]
    pub const fn is_built_in(self) -> bool {
        self.0 < DEFAULT_OID
    }

    /// Returns the OID in `pg_database`.
    #[must_use]
    pub const fn oid(self) -> u32 {
        if self.is_default() { DEFAULT_OID } else { self.0 }
    }
}

impl Database {
    fn new(id: DatabaseId, name: &str, owner: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            owner: owner.to_owned(),
            comment: None,
            settings: BTreeMap::new(),
            allows_connections: true,
            connection_limit: None,
            is_template: false,
        }
    }

    /// Returns the database with the fields that it has if no statement sets them.
    #[must_use]
    pub fn with_defaults(&self) -> Self {
        let built_in = BUILT_IN.iter().find(|known| known.id == self.id);
        built_in.cloned().unwrap_or_else(|| Self::new(self.id, &self.name, SUPERUSER))
    }

    fn set(&mut self, option: DatabaseOption) {
        match option {
            DatabaseOption::Name(name) => self.name = name,
            DatabaseOption::Owner(owner) => self.owner = owner,
            DatabaseOption::Comment(text) => self.comment = text,
            DatabaseOption::Setting(name, Some(value)) => _ = self.settings.insert(name, value),
            DatabaseOption::Setting(name, None) => _ = self.settings.remove(&name),
            DatabaseOption::NoSettings => self.settings.clear(),
            DatabaseOption::AllowsConnections(allows) => self.allows_connections = allows,
            DatabaseOption::ConnectionLimit(limit) => self.connection_limit = limit,
            DatabaseOption::IsTemplate(is_template) => self.is_template = is_template,
        }
    }

    /// Refuses to drop or rename a built-in database, on which tools rely.
    pub fn check_removable(&self) -> Result<(), Reject> {
        match self.id.is_built_in() {
            true => Err(Reject::NotSupported(format!(
                "built-in database \"{}\" cannot be dropped or renamed",
                self.name
            ))),
            false => Ok(()),
        }
    }
}

impl Catalog {
    /// Returns the database with this id.
    #[must_use]
    pub fn database(&self, id: DatabaseId) -> Option<&Database> {
        self.databases.get(&id).or_else(|| BUILT_IN.iter().find(|known| known.id == id))
    }

    /// Returns the database with this name. Visits all databases, the default one first.
    #[must_use]
    pub fn database_named(&self, name: &str) -> Option<&Database> {
        self.databases().find(|database| database.name == name)
    }

    /// Returns all databases, ordered by id.
    pub fn databases(&self) -> impl Iterator<Item = &Database> {
        let built_in = BUILT_IN.iter().map(|known| self.databases.get(&known.id).unwrap_or(known));
        built_in.chain(self.databases.values().filter(|database| !database.id.is_built_in()))
    }

    /// Returns the id of the scope's database.
    #[must_use]
    pub const fn database_id(&self) -> DatabaseId {
        self.scope.database
    }

    /// Returns the name of the scope's database; empty if [`Self::check_scope`] fails because it was dropped.
    #[must_use]
    pub fn database_name(&self) -> &str {
        self.database(self.scope.database).map_or("", |database| &database.name)
    }

    /// Returns true if a database other than that of the scope has this name.
    #[must_use]
    pub fn is_other_database(&self, name: &str) -> bool {
        self.database_named(name).is_some_and(|database| database.id != self.scope.database)
    }

    /// Returns true if statements have created something in the scope.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        self.relations().next().is_some()
            || self.recorded_schemas().next().is_some()
            || self.extensions().next().is_some()
            || self.user_types().next().is_some()
            || self.routines().next().is_some()
            || self.has_schema_grants()
    }

    pub(crate) fn change_database(
        &mut self,
        change: &DatabaseChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match change {
            DatabaseChange::Create { name, owner, template, options } => {
                self.check_template(*template)?;
                let id = DatabaseId(self.counters.database.oid() + 1);
                self.define_database(Database::new(id, name, owner), options, step)?;
                self.counters.database = id;
            }
            DatabaseChange::Alter(id, options) => {
                self.define_database(self.existing_database(*id)?.clone(), options, step)?;
            }
            DatabaseChange::Drop(id) => return self.drop_database(*id, step),
            DatabaseChange::OpenTempSchema(id, database) => {
                self.open_temp_schema(*id, *database, step)?;
            }
            DatabaseChange::CloseTempSchemas(ids) => {
                self.close_temp_schemas(|id, _| ids.contains(&id), step);
            }
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn put_database(&mut self, database: Database, step: &mut Step) {
        self.pass_grants(&AclObject::Database(database.id), &database.owner, step);
        step.changes.touch(RowKey::Database(database.id));
        self.databases.insert(database.id, database);
    }

    pub(crate) fn existing_database(&self, id: DatabaseId) -> Result<&Database, Reject> {
        self.database(id).ok_or_else(|| Reject::UnknownDatabase(id.oid().to_string()))
    }

    fn check_template(&self, id: DatabaseId) -> Result<(), Reject> {
        let name = &self.existing_database(id)?.name;
        match self.with_scope(id.into()).has_objects() {
            true => Err(Reject::NotSupported(format!(
                "copying the objects of template database \"{name}\" is not supported; use TEMPLATE template0"
            ))),
            false => Ok(()),
        }
    }

    fn define_database(
        &mut self,
        before: Database,
        options: &[DatabaseOption],
        step: &mut Step,
    ) -> Result<(), Reject> {
        let mut database = before.clone();
        options.iter().cloned().for_each(|option| database.set(option));
        if database.name != before.name {
            before.check_removable()?;
        }
        if database.id == DatabaseId::TEMPLATE0 && database.allows_connections {
            let what = "connections to database \"template0\" are not supported";
            return Err(Reject::NotSupported(what.to_owned()));
        }
        check_name(&database.name)?;
        // The name travels in a header of Flight SQL.
        if database.name.contains(char::is_control) {
            let what = "control characters in the name of a database are not supported";
            return Err(Reject::NotSupported(what.to_owned()));
        }
        self.existing_role(&database.owner)?;
        if self.database_named(&database.name).is_some_and(|other| other.id != database.id) {
            return Err(Reject::DatabaseExists(database.name));
        }
        self.put_database(database, step);
        Ok(())
    }

    fn drop_database(&mut self, id: DatabaseId, step: &mut Step) -> Result<Outcome, Reject> {
        self.existing_database(id)?.check_removable()?;
        self.close_temp_schemas(|_, database| database == id, step);
        let chunks = self.run_in_scope(id.into(), |catalog| {
            let relations: Vec<_> = catalog.relations().map(Relation::id).collect();
            let chunks = catalog.remove_relations(&relations, step);
            catalog.remove_database_objects(step);
            catalog.remove_database_grants(step);
            chunks
        });
        self.databases.remove(&id);
        step.changes.touch(RowKey::Database(id));
        Ok(Outcome::Dropped(chunks))
    }

    /// Removes the rows of the scope's database that belong to no relation.
    fn remove_database_objects(&mut self, step: &mut Step) {
        let before = self.clone();
        self.remove_user_types(step);
        self.remove_routines(|routine| routine.scope.database == before.database_id(), step);
        before.extensions().for_each(|extension| self.drop_extension(&extension.name, step));
        for schema in before.recorded_schemas() {
            let key = self.scoped_key(&schema.name);
            self.schemas.remove(&key);
            step.changes.touch(RowKey::Schema(key));
        }
    }
}

impl fmt::Display for DatabaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "db{}", self.0)
    }
}

impl fmt::Display for DatabaseChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { name, .. } => write!(f, "create database {name}"),
            Self::Alter(id, _) => write!(f, "alter database {id}"),
            Self::Drop(id) => write!(f, "drop database {id}"),
            Self::OpenTempSchema(id, database) => {
                write!(f, "open temporary schema {} in {database}", id.0)
            }
            Self::CloseTempSchemas(ids) => {
                f.write_str("close temporary schemas")?;
                ids.iter().try_for_each(|id| write!(f, " {}", id.0))
            }
        }
    }
}
