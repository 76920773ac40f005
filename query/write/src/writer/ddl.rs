//! Rows that a transaction block has written to tables before its DDL changes them.

use std::sync::Arc;

use hypertide_meta::{
    Image,
    catalog::{Command, DEFAULT_CHUNK_SCHEMA, Reject, RelationChange, Table, TableChange},
};
use hypertide_proto::ids::TableId;

use super::{Share, Writer};
use crate::write_context::WriteContext;

impl Writer {
    /// Uses the catalog of a transaction block with DDL from here on.
    pub fn set_context(&mut self, context: Arc<WriteContext>) {
        self.context = context;
    }

    /// Returns true if the transaction has added or deleted rows of a table.
    pub fn has_changed(&self, table: TableId) -> bool {
        self.shares.values().any(|share| share.table.id == table)
    }

    /// Refuses DDL that requires an empty or folded table if the transaction has written rows to it. The catalog does not know
    /// these rows yet.
    pub fn check_ddl(&self, command: &Command) -> Result<(), Reject> {
        let written = |table: TableId| {
            let mut shares = self.shares.values();
            shares.find(|share| share.table.id == table && share.rows > 0).map(|share| &share.table)
        };
        match command {
            Command::CreateHypertable { table, .. } => match written(*table) {
                Some(table) => Err(Reject::NotEmpty(table.name.clone())),
                None => Ok(()),
            },
            Command::AlterTable { table, changes } => {
                let Some(table) = written(*table) else { return Ok(()) };
                let lacking = changes.iter().find_map(|change| match change {
                    TableChange::AddColumn { column, .. } => {
                        let exists = table.columns.column(&column.name).is_some();
                        let lacks = !exists && !column.nullable && column.older.is_none();
                        lacks.then(|| column.name.clone())
                    }
                    _ => None,
                });
                match lacking {
                    Some(column) => Err(Reject::NullValues { table: table.name.clone(), column }),
                    None => Ok(()),
                }
            }
            Command::DropChunks { table, chunks, force: false } => {
                let image = self.context.catalog.image();
                let changed = chunks.iter().find_map(|id| self.shares.get(id));
                match changed.zip(image.catalog.caggs_of(*table).next()) {
                    Some((share, cagg)) => Err(Reject::NotSupported(format!(
                        "cannot drop chunk \"{}\" in the transaction that changed it: continuous aggregate \"{}\" would lose the changes",
                        share.chunk.name, cagg.view.header.name
                    ))),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Adapts the writer to DDL of its transaction, after which the catalog is `image`. Rows of dropped chunks are
    /// left out of the commit.
    pub fn follow_ddl(&mut self, command: &Command, image: &Image) {
        let dropped = |share: &Share| match command {
            Command::DropTables { tables } | Command::TruncateTables { tables } => {
                tables.contains(&share.table.id)
            }
            Command::ReplaceChunks { table, .. } => share.table.id == *table,
            Command::DropChunks { chunks, .. } => chunks.contains(&share.chunk.id),
            Command::ChangeRelation(change) => {
                matches!(&**change, RelationChange::DropViews(views) if views.contains(&share.table.id))
            }
            // The table was empty, and its chunk has been replaced.
            Command::CreateHypertable { table, .. } => share.table.id == *table,
            _ => false,
        };
        // A store goes with its view or its source, and no command names it.
        let emptied = match command {
            Command::TruncateTables { tables } => image.catalog.with_derived_stores(tables),
            _ => Vec::new(),
        };
        let drops_views = matches!(command, Command::ChangeRelation(change) if matches!(**change, RelationChange::DropViews(_)));
        self.park_shares(|share: &Share| {
            let Table { id, schema, .. } = share.table.as_ref();
            dropped(share)
                || emptied.contains(id)
                || (drops_views
                    && schema == DEFAULT_CHUNK_SCHEMA
                    && image.catalog.table(*id).is_none())
        });
        self.edges.clear();
        // The statement has checked the rows against its own new constraints, so they count as rows for the new columns.
        // If others changed the table before, nobody has checked the rows against that: they keep their version, and
        // the commit decides.
        for share in self.shares.values_mut() {
            let table = image.catalog.table(share.table.id);
            if let Some(table) = table.filter(|table| table.version == share.table.version + 1)
                && command.altered_tables().contains(&table.id)
            {
                let earlier = std::mem::replace(&mut share.table, Arc::new(table.clone()));
                share.earlier_tables.push((self.step, earlier));
            }
        }
    }
}
