//! Temporary schemas: the relations that one session can name, and that end with it.
//!
//! - A schema ends by a command of its session, with the locks of its access node, and with its database.
//! - Nothing outside a schema depends on its relations, so that it can always be dropped.

use hypertide_proto::{ids::TableId, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use super::DatabaseId;
use crate::catalog::{
    Broken, Catalog, Changes, Command, LockOwner, Outcome, Reject, Relation, RowKey, Table,
    apply::Step,
};

/// The name that each temporary schema has in its scope.
pub const TEMP_SCHEMA: &str = "pg_temp";
/// Start of the [call](crate::catalog::Sequence::next_value_call) of a temporary sequence.
const TEMP_SEQUENCE_CALL: &str = "nextval('pg_temp.";

/// The id of a temporary schema: its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TempSchemaId(pub LockOwner);

impl Catalog {
    /// Returns the temporary schemas of all sessions.
    pub fn temp_schemas(&self) -> impl Iterator<Item = TempSchemaId> {
        self.temp_schemas.keys().copied()
    }

    /// Returns true for a temporary relation of any session.
    #[must_use]
    pub fn is_temporary(&self, relation: TableId) -> bool {
        self.scope_of(relation).temporary.is_some()
    }

    pub(super) fn open_temp_schema(
        &mut self,
        id: TempSchemaId,
        database: DatabaseId,
        step: &mut Step,
    ) -> Result<(), Reject> {
        self.database(database).ok_or(Reject::DatabaseDropped)?;
        if !self.is_current_boot(id.0.access, id.0.boot) {
            return Err(Reject::TempSchemaLost);
        }
        self.temp_schemas.insert(id, database);
        step.changes.touch(RowKey::TempSchema(id));
        Ok(())
    }

    /// Drops the chosen schemas with their relations.
    pub(crate) fn close_temp_schemas(
        &mut self,
        is_chosen: impl Fn(TempSchemaId, DatabaseId) -> bool,
        step: &mut Step,
    ) {
        let scopes = self.scopes.iter();
        let chosen =
            scopes.filter(|(_, of)| of.temporary.is_some_and(|id| is_chosen(id, of.database)));
        let relations: Vec<_> = chosen.map(|(id, _)| *id).collect();
        self.remove_relations(&relations, step);
        self.remove_routines(
            |found| found.scope.temporary.is_some_and(|id| is_chosen(id, found.scope.database)),
            step,
        );
        for (id, database) in self.temp_schemas.clone() {
            if is_chosen(id, database) {
                self.temp_schemas.remove(&id);
                step.changes.touch(RowKey::TempSchema(id));
            }
        }
    }

    /// Refuses a permanent relation in a schema that has the name of the temporary ones.
    pub(crate) fn check_temp_name(&self, schema: &str) -> Result<(), Reject> {
        let is_reserved =
            schema == TEMP_SCHEMA && self.cluster_version() >= ClusterVersion::DATABASES;
        if is_reserved && self.scope.temporary.is_none() { Err(not_temporary()) } else { Ok(()) }
    }

    /// Runs DDL in a scope with a temporary schema, unless it would tie that schema to permanent objects.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other rows name no second object")]
    pub(crate) fn run_beside_temp_schema(
        &mut self,
        command: &Command,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut next = self.clone();
        let mut inner = Step { changes: Changes::default(), ..*step };
        let outcome = next.dispatch(command, &mut inner)?;
        inner.changes.keys().try_for_each(|key| match key {
            RowKey::Table(id) | RowKey::View(id) => {
                next.relation(*id).map_or(Ok(()), |relation| next.check_persistence(relation))
            }
            RowKey::Schema(key) if *key == next.scoped_key(TEMP_SCHEMA) => Err(not_temporary()),
            RowKey::Extension(_) if next.extensions().any(|new| new.schema == TEMP_SCHEMA) => {
                Err(not_temporary())
            }
            _ => Ok(()),
        })?;
        *self = next;
        step.changes.merge(inner.changes);
        Ok(outcome)
    }

    /// Checks that each recorded scope belongs to a relation, and exists.
    pub(crate) fn check_scopes(&self) -> Result<(), Broken> {
        let broken = self.scopes.iter().find(|(id, scope)| {
            self.relation(**id).is_none_or(|relation| self.check_persistence(relation).is_err())
                || self.with_scope(**scope).check_scope().is_err()
        });
        let rule = "a relation belongs to an existing database or temporary schema";
        broken.map_or(Ok(()), |(id, _)| Err(Broken { rule, what: id.to_string() }))
    }

    fn check_persistence(&self, relation: Relation<'_>) -> Result<(), Reject> {
        let is_temporary = relation.schema() == TEMP_SCHEMA;
        let mut sources = relation.as_view().into_iter().flat_map(|view| &view.query.sources);
        let reads_temporary = sources.any(|source| self.is_temporary(source.relation));
        if relation.kind() == "materialized view" && (is_temporary || reads_temporary) {
            let what = "materialized views must not use temporary tables or views";
            return Err(Reject::NotSupported(what.to_owned()));
        }
        if reads_temporary && !is_temporary {
            let what = "cannot create temporary relation in non-temporary schema";
            return Err(Reject::InvalidSchema(what.to_owned()));
        }
        self.table(relation.id()).map_or(Ok(()), |table| self.check_table_persistence(table))
    }

    fn check_table_persistence(&self, table: &Table) -> Result<(), Reject> {
        let is_temporary = self.is_temporary(table.id);
        if table.foreign_keys.iter().any(|key| self.is_temporary(key.parent) != is_temporary) {
            let kind = if is_temporary { "temporary" } else { "permanent" };
            return Err(Reject::InvalidSchema(format!(
                "constraints on {kind} tables may reference only {kind} tables"
            )));
        }
        let mut defaults = table.columns.columns.iter().flat_map(|column| &column.default);
        let refused = match is_temporary {
            true => table.hypertable().and(Some("a temporary hypertable")),
            false => defaults
                .any(|default| default.contains(TEMP_SEQUENCE_CALL))
                .then_some("a temporary sequence in a default of a permanent table"),
        };
        refused.map_or(Ok(()), |what| Err(Reject::NotSupported(format!("{what} is not supported"))))
    }
}

fn not_temporary() -> Reject {
    Reject::NotSupported(format!(
        "schema \"{TEMP_SCHEMA}\" can only receive tables, views, sequences and routines"
    ))
}
