//! Readers that turn files and streams into records: source, compression, encoding, format.

pub(super) mod compression;
pub(super) mod csv_records;
pub(super) mod encoding;
pub(super) mod footer;
pub(super) mod json_records;
pub(super) mod parquet_records;
mod parquet_schema;
pub(super) mod record;
pub(super) mod source;
mod text_window;
