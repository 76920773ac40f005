//! Slots for the tables whose rows each execution brings: transition tables, system tables, sequences and chunks by name.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    datasource::{MemTable, source_as_provider},
    logical_expr::TableSource,
};
use hypertide_sql::binder::{
    RowsTable,
    schema::TableDefinition,
    tree::{Relation, TableScan},
};

use crate::catalog_function::call_order::rewrite_relations;

/// The source of such a table in a compiled statement.
#[derive(Debug)]
pub struct TableSlot {
    pub number: usize,
    pub columns: SchemaRef,
    /// True if a row program may read it.
    pub is_in_memory: bool,
}

impl TableSlot {
    pub(crate) fn of_scan(scan: &TableScan) -> Option<&Self> {
        scan.table.source.downcast_ref()
    }
}

impl TableSource for TableSlot {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.columns)
    }
}

/// Lets a query read the slot with this number in place of some rows.
pub fn replace_by_slot(relation: &mut Relation, rows: &RowsTable, number: usize) {
    rewrite_relations(relation, &mut |part| {
        if let Relation::Table(scan) = part
            && let Ok(provider) = source_as_provider(&scan.table.source)
            && provider.downcast_ref().is_some_and(|own| std::ptr::eq(own, rows))
        {
            let slot = TableSlot { number, columns: rows.columns(), is_in_memory: true };
            Arc::make_mut(&mut scan.table).source = Arc::new(slot);
        }
    });
}

/// Puts the tables of an execution into the slots of a query that is about to be planned.
pub fn link_tables(relation: &mut Relation, tables: &[Arc<TableDefinition>]) {
    if tables.is_empty() {
        return;
    }
    rewrite_relations(relation, &mut |part| {
        if let Relation::Table(scan) = part
            && let Some(slot) = TableSlot::of_scan(scan)
        {
            scan.table = Arc::clone(tables.get(slot.number).expect("each slot has its table"));
        }
    });
}

/// Returns the rows of a table; `None` unless they are in memory.
pub(crate) fn rows_in_memory(table: &TableDefinition) -> Option<Vec<RecordBatch>> {
    let provider = source_as_provider(&table.source).ok()?;
    let [rows] = provider.downcast_ref::<MemTable>()?.batches.as_slice() else { return None };
    Some(rows.try_read().ok()?.clone())
}
