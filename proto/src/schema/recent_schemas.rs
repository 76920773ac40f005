//! The Arrow schemas that a thread has derived last. A write of one row asks for that of its table several times, and each field
//! takes five allocations.

use std::{cell::RefCell, collections::VecDeque};

use arrow::datatypes::SchemaRef;

use super::Column;

/// Number of schemas that a thread keeps: those of a table, its parents and the tables of its triggers.
const SCHEMAS_MAX: usize = 8;

thread_local! {
    /// The newest comes first.
    static RECENT: RefCell<VecDeque<(Vec<Column>, SchemaRef)>> = const { RefCell::new(VecDeque::new()) };
}

/// Returns the schema that this thread has for equal columns, or else keeps a new one.
pub(super) fn find_or_derive(columns: &[Column], derive: impl FnOnce() -> SchemaRef) -> SchemaRef {
    RECENT.with_borrow_mut(|recent| {
        if let Some((_, schema)) = recent.iter().find(|(known, _)| known == columns) {
            return SchemaRef::clone(schema);
        }
        let schema = derive();
        recent.truncate(SCHEMAS_MAX - 1);
        recent.push_front((columns.to_vec(), SchemaRef::clone(&schema)));
        schema
    })
}
