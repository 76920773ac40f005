//! Statements that change rows: INSERT, UPDATE, DELETE, MERGE, COPY and the ingest of record batches.

pub(crate) mod change;
pub(crate) mod copy;
pub(crate) mod insert;
pub(crate) mod insert_sink;
pub(crate) mod record_batches;
pub(crate) mod row_rules;
pub(crate) mod unique_keys;
pub(crate) mod update_delete;
pub(crate) mod values_list;
