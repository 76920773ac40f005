//! Tables: hypertables and reference tables.

use std::{collections::BTreeSet, fmt};

use hypertide_proto::{
    ids::{ChunkId, TableId},
    schema::{NAME_BYTES_MAX, SchemaError, TableSchema},
};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, ConstraintTrial, ForeignKey, ForeignKeyId, Hypertable, MaterializedQuery, Outcome,
    Reject, RowSecurity, Trigger, apply::Step,
};

/// Schema of tables that are created without one.
pub const DEFAULT_SCHEMA: &str = "public";

/// A table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    /// Id; never reused.
    pub id: TableId,
    /// Schema of the name.
    pub schema: String,
    /// Name, unique within the schema.
    pub name: String,
    /// User who created it.
    pub owner: String,
    /// Columns.
    pub columns: TableSchema,
    /// Incremented at every change of the columns or of the kind.
    pub version: u32,
    /// Oldest version whose rows may still be committed: rows built for older versions are refused.
    pub oldest: u32,
    /// Names of dropped columns that chunk stores may still have values for.
    pub dropped: Vec<String>,
    /// Reference table or hypertable.
    pub kind: TableKind,
    /// Time of creation: milliseconds since the Unix epoch, by the leader's clock.
    pub created_ms: u64,
    /// Constraints that a running statement is about to add; see [`Table::for_writers`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<Box<ConstraintTrial>>,
    /// The query of a plain materialized view; `None` for other tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub materialized: Option<Box<MaterializedQuery>>,
    /// Foreign keys, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign_keys: Vec<ForeignKey>,
    /// The table of each foreign key that references this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub referenced_by: Vec<TableId>,
    /// The last chunk whose rows ALTER TABLE has copied. A rebuilt catalog must revive neither it nor earlier ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_up_to: Option<ChunkId>,
    /// Triggers, ordered by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<Trigger>,
    /// The foreign keys from and to the table that DISABLE TRIGGER ALL has found. Changes of its rows ignore them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled_keys: Vec<ForeignKeyId>,
    /// Its policies.
    #[serde(default, skip_serializing_if = "RowSecurity::is_unused")]
    pub security: RowSecurity,
    /// The replication factor of a reference table, as far as there are data nodes; `None` for a replica on each of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u16>,
}

/// The two kinds of tables.
#[expect(clippy::large_enum_variant, reason = "one a table, and nearly every table is cut")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TableKind {
    /// A reference table: one chunk, with [`Table::copies`] replicas.
    Reference,
    /// A hypertable, partitioned by its dimensions.
    Hypertable(Hypertable),
}

impl Table {
    /// Returns the hypertable settings; `None` for a reference table.
    #[must_use]
    pub fn hypertable(&self) -> Option<&Hypertable> {
        match &self.kind {
            TableKind::Reference => None,
            TableKind::Hypertable(hypertable) => Some(hypertable),
        }
    }

    pub(crate) fn hypertable_mut(&mut self) -> Option<&mut Hypertable> {
        match &mut self.kind {
            TableKind::Reference => None,
            TableKind::Hypertable(hypertable) => Some(hypertable),
        }
    }

    /// Returns the number of dimensions, which is the number of coordinates of a point.
    #[must_use]
    pub fn arity(&self) -> usize {
        self.hypertable().map_or(0, |hypertable| hypertable.dimensions.len())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, schema, name, owner, version, .. } = self;
        write!(f, "table {id} {schema}.{name} v{version} owner={owner}")?;
        match &self.kind {
            TableKind::Reference => write!(f, " reference"),
            TableKind::Hypertable(hypertable) => write!(f, " {hypertable}"),
        }
    }
}

/// Parameters of a new table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewTable<'a> {
    pub(crate) schema: &'a str,
    pub(crate) name: &'a str,
    pub(crate) owner: &'a str,
    pub(crate) columns: &'a TableSchema,
}

impl Catalog {
    /// Creates a reference table.
    pub(crate) fn create_table(
        &mut self,
        new: NewTable<'_>,
        if_not_exists: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if let Some(table) = self.table_named(new.schema, new.name).filter(|_| if_not_exists) {
            return Ok(Outcome::Table(Box::new(table.clone()), false));
        }
        self.check_new_name(new.schema, new.name)?;
        self.check_column_types(new.columns)?;
        new.columns.check().map_err(invalid_schema)?;
        let table = Table {
            id: self.next_relation_id(),
            schema: new.schema.to_owned(),
            name: new.name.to_owned(),
            owner: new.owner.to_owned(),
            columns: new.columns.clone(),
            version: 1,
            oldest: 1,
            trial: None,
            materialized: None,
            foreign_keys: Vec::new(),
            referenced_by: Vec::new(),
            replaced_up_to: None,
            triggers: Vec::new(),
            disabled_keys: Vec::new(),
            security: Default::default(),
            copies: self.has_zones().then(|| self.default_copies()),
            dropped: Vec::new(),
            kind: TableKind::Reference,
            created_ms: step.at_ms,
        };
        self.put_table(table.clone(), step);
        Ok(Outcome::Table(Box::new(table), true))
    }

    /// Drops tables with their chunks and sequences. If one table cannot be dropped, none is.
    pub(crate) fn drop_tables(
        &mut self,
        tables: &[TableId],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let dropped = self.chunks_of_all(tables)?;
        let relations = self.with_owned_sequences(tables);
        self.check_unused(&relations)?;
        self.remove_chunks(&dropped, step);
        tables.iter().for_each(|id| self.drop_jobs_of(*id, step));
        relations.iter().for_each(|id| self.remove_relation(*id, step));
        Ok(Outcome::Dropped(dropped))
    }

    /// Drops all chunks of the tables and of their continuous aggregates. If one table does not exist, nothing is dropped.
    pub(crate) fn truncate_tables(
        &mut self,
        tables: &[TableId],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        self.check_truncated_links(tables)?;
        let tables = self.with_derived_stores(tables);
        let dropped = self.chunks_of_all(&tables)?;
        self.keep_outliving_caggs(&tables, step);
        self.remove_chunks(&dropped, step);
        tables.iter().for_each(|id| self.reset_stored_cagg(*id, step));
        Ok(Outcome::Dropped(dropped))
    }

    /// Returns the table with this id, or a refusal.
    pub(crate) fn existing(&self, id: TableId) -> Result<&Table, Reject> {
        self.tables.get(&id).ok_or(Reject::UnknownTable(id))
    }

    fn chunks_of_all(&self, tables: &[TableId]) -> Result<Vec<ChunkId>, Reject> {
        let mut ids = BTreeSet::new();
        for table in tables {
            self.existing(*table)?;
            ids.extend(self.chunks_of(*table).map(|chunk| chunk.id));
        }
        Ok(ids.into_iter().collect())
    }
}

/// Refuses an invalid name of a table or schema.
pub(crate) fn check_name(name: &str) -> Result<(), Reject> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(invalid_schema(SchemaError::BadName(name.to_owned())));
    }
    Ok(())
}

#[expect(clippy::needless_pass_by_value, reason = "is given to map_err")]
pub(crate) fn invalid_schema(error: SchemaError) -> Reject {
    Reject::InvalidSchema(error.to_string())
}
