//! The tables that a compiled statement looks up again in each execution, for its [slots](TableSlot).

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use hypertide_planner::table_slot::TableSlot;
use hypertide_proto::ids::ChunkId;
use hypertide_sql::binder::schema::TableDefinition;
use hypertide_system_catalog::chunk_relations::ChunkRelation;

use crate::session::{
    Frame,
    frame::CatalogUse,
    routines::lock,
    session_schema::named_tables::{FoundRelation, find_table},
};

/// All facts about such a table that the binder has used.
#[derive(Debug, PartialEq)]
pub(crate) struct SlotTable {
    /// `None` for a transition table.
    schema: Option<String>,
    name: String,
    columns: SchemaRef,
    chunk: Option<ChunkId>,
}

impl SlotTable {
    fn of(frame: &Frame, table: &TableDefinition) -> Self {
        let catalog = &frame.snapshot.defining().catalog;
        Self {
            schema: Some(table.schema.clone()).filter(|own| !own.is_empty()),
            name: table.name.clone(),
            columns: table.source.schema(),
            chunk: ChunkRelation::named(catalog, &table.schema, &table.name)
                .map(|own| own.chunk.id),
        }
    }
}

impl Frame {
    /// Returns a table for the binder: its slot, or else itself with the rows of this frame.
    pub(in crate::session) fn slot_or_table(&self, table: Arc<TableDefinition>) -> FoundRelation {
        let is_computed = table.schema.is_empty();
        let Some(open) = self.slots.as_ref().filter(|own| own.is_for_cache) else {
            if !is_computed {
                self.note_catalog_use(CatalogUse::Content);
            }
            return FoundRelation::Rows(table);
        };
        let (mut all, own) = (lock(&open.tables), SlotTable::of(self, &table));
        let number = all.iter().position(|known| *known == own).unwrap_or_else(|| {
            all.push(own);
            all.len() - 1
        });
        let slot = TableSlot { number, columns: table.source.schema(), is_in_memory: is_computed };
        let source = Arc::new(slot);
        FoundRelation::Rows(Arc::new(TableDefinition { source, ..Arc::unwrap_or_clone(table) }))
    }

    /// Returns the number of the next slot.
    pub(in crate::session) fn count_slot_tables(&self) -> usize {
        self.slots.as_ref().map_or(0, |open| lock(&open.tables).len())
    }

    /// Returns the tables of all slots that were bound in this frame.
    pub(super) fn take_slot_tables(&self) -> Vec<SlotTable> {
        let open = self.slots.as_ref().expect("the frame was made for slots");
        std::mem::take(&mut *lock(&open.tables))
    }

    /// Reads the table for each slot; `None` if the statement must be bound after all, which also reports errors.
    pub(super) async fn find_slot_tables(
        &self,
        slots: &[SlotTable],
    ) -> Option<Vec<Arc<TableDefinition>>> {
        let mut tables = Vec::with_capacity(slots.len());
        for slot in slots {
            match Box::pin(find_table(self, slot.schema.as_deref(), &slot.name)).await {
                Ok(Some(FoundRelation::Rows(own))) if SlotTable::of(self, &own) == *slot => {
                    tables.push(own)
                }
                Ok(_) | Err(_) => return None,
            }
        }
        Some(tables)
    }
}
