//! Scopes: the part of the catalog that a session can name.
//!
//! Each value of [`Catalog`] has a scope, which is not stored. Lookups by name and lists, such as [`Catalog::tables`], show only
//! the objects of that scope, and commands create theirs in it. Lookups by id, and the lists whose names begin with `all_`, cover
//! the cluster. The replicated catalog has the default scope; [`Command::InScope`] applies a command in another one.

use hypertide_proto::ids::{ChunkId, TableId};
use serde::{Deserialize, Serialize};

use super::{DatabaseId, TEMP_SCHEMA, TempSchemaId};
use crate::catalog::{Catalog, Command, Digest, Job, Reject, Relation, Table, apply::Step};

/// A database, and perhaps a temporary schema in it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct CatalogScope {
    /// The database.
    pub database: DatabaseId,
    /// The schema that has the name [`TEMP_SCHEMA`].
    pub temporary: Option<TempSchemaId>,
}

impl CatalogScope {
    /// Returns true for the default database without a temporary schema.
    #[must_use]
    pub fn is_default(self) -> bool {
        self == Self::default()
    }

    /// Returns the command that has the effect of `command` in this scope. Only DDL depends on the scope.
    #[must_use]
    pub fn wrap_command(self, command: Command) -> Command {
        let is_ddl = || matches!(command, Command::CommitStaged(_)) || command.can_be_staged();
        match !self.is_default() && is_ddl() {
            true => Command::InScope { scope: self, command: Box::new(command) },
            false => command,
        }
    }

    /// Returns true if this scope shows the relations of the other one.
    pub(crate) fn includes(self, other: Self) -> bool {
        other == self || other == Self::from(self.database)
    }

    /// Returns the scope of the relations in a schema.
    pub(crate) fn of_schema(self, schema: &str) -> Self {
        if schema == TEMP_SCHEMA { self } else { self.database.into() }
    }
}

impl From<DatabaseId> for CatalogScope {
    fn from(database: DatabaseId) -> Self {
        Self { database, temporary: None }
    }
}

impl Catalog {
    /// Returns the scope.
    #[must_use]
    pub const fn scope(&self) -> CatalogScope {
        self.scope
    }

    /// Returns the same catalog with another scope, in constant time.
    #[must_use]
    pub fn with_scope(&self, scope: CatalogScope) -> Self {
        Self { scope, ..self.clone() }
    }

    /// Returns the scope that a relation belongs to.
    #[must_use]
    pub fn scope_of(&self, relation: TableId) -> CatalogScope {
        self.scopes.get(&relation).copied().unwrap_or_default()
    }

    /// Returns true if the scope shows this relation, which must exist.
    #[must_use]
    pub fn is_visible(&self, relation: TableId) -> bool {
        self.scope.includes(self.scope_of(relation))
    }

    /// Returns the tables of all scopes, ordered by id.
    pub fn all_tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.values()
    }

    /// Returns the tables, then the views, then the sequences of all scopes.
    pub fn all_relations(&self) -> impl Iterator<Item = Relation<'_>> {
        let views = self.views.values().map(Relation::View);
        let sequences = self.sequences.values().map(Relation::Sequence);
        self.all_tables().map(Relation::Table).chain(views).chain(sequences)
    }

    /// Returns the jobs of all scopes, ordered by id.
    pub fn all_jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values()
    }

    /// Refuses a scope whose database or temporary schema no longer exists.
    pub fn check_scope(&self) -> Result<(), Reject> {
        let CatalogScope { database, temporary } = self.scope;
        if !database.is_built_in() && self.database(database).is_none() {
            return Err(Reject::DatabaseDropped);
        }
        match temporary.is_none_or(|id| self.temp_schemas.contains_key(&id)) {
            true => Ok(()),
            false => Err(Reject::TempSchemaLost),
        }
    }

    /// Returns the key of the row of a named object in the scope's database.
    pub(crate) fn scoped_key(&self, name: &str) -> Digest {
        match self.scope.database {
            DatabaseId::DEFAULT => Digest::of(name.as_bytes()),
            // No name has the byte 0xff, which is invalid in UTF-8.
            other => Digest::of(&[&[0xff], &other.0.to_be_bytes()[..], name.as_bytes()].concat()),
        }
    }

    pub(crate) fn run_in_scope<T>(
        &mut self,
        scope: CatalogScope,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let outer = std::mem::replace(&mut self.scope, scope);
        let done = work(self);
        self.scope = outer;
        done
    }

    /// Removes relations on which no others depend, with their jobs. Returns their chunks.
    pub(super) fn remove_relations(&mut self, ids: &[TableId], step: &mut Step) -> Vec<ChunkId> {
        let chunks = ids.iter().flat_map(|id| self.chunks_of(*id));
        let chunks: Vec<_> = chunks.map(|chunk| chunk.id).collect();
        self.remove_chunks(&chunks, step);
        self.remove_routines(|routine| ids.iter().any(|id| routine.uses_relation(*id)), step);
        // A continuous aggregate is younger than its source, and needs it while it is removed.
        let mut ids = ids.to_vec();
        ids.sort_unstable_by_key(|id| (self.views.contains_key(id), *id));
        for id in ids.into_iter().rev() {
            self.drop_jobs_of(id, step);
            self.remove_relation(id, step);
        }
        chunks
    }
}
