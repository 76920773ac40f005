//! Write path on the access node: checks rows, splits them by chunk, encodes them once, prepares them on every
//! replica and commits them with one record.
//!
//! ```text
//! COPY blocks, Flight batches, VALUES
//!   -> row_checks      constraints of the table
//!   -> split_by_chunk  positions of each chunk's rows
//!   -> stored_rows     values in the form of chunk stores
//!   -> chunk_buffer    combines rows of a chunk until they fill a part; texts become dictionaries
//!   -> writer          encodes parts as Arrow IPC with zstd level 1, on blocking threads, several at a time
//!   -> deliver         one prepare request per disk, up to eight in flight; the data node answers after its journal's fsync
//!   -> writer/commit   one record in the Raft log
//! ```
//!
//! Tags stay dictionaries from here to the segment: as plain texts they would be two thirds of the bytes that are
//! compressed, sent, decompressed, kept in memory and sorted. `docs/internals/benchmarks.md` has the measured rates.

pub(crate) mod abort;
pub(crate) mod batches;
mod chunk_buffer;
pub(crate) mod commit_guard;
pub(crate) mod deliver;
mod dictionary;
pub(crate) mod edge_cache;
pub(crate) mod place_claims;
pub(crate) mod references;
pub(crate) mod refusal_backoff;
pub(crate) mod row_checks;
pub(crate) mod row_moves;
pub(crate) mod row_places;
pub(crate) mod sequence_reserves;
pub(crate) mod split_by_chunk;
pub(crate) mod spool;
pub(crate) mod staged_catalog;
pub(crate) mod stored_rows;
#[cfg(test)]
mod tests;
pub(crate) mod write_context;
pub(crate) mod writer;
