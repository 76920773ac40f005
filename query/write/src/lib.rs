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

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

pub mod abort;
pub mod batches;
mod chunk_buffer;
pub mod commit_guard;
pub mod deliver;
mod dictionary;
pub mod edge_cache;
pub mod group_queues;
pub mod kept_rows;
pub mod locks;
pub(crate) mod place_claims;
pub mod references;
pub mod refusal_backoff;
pub mod row_checks;
pub mod row_moves;
pub mod row_places;
pub mod sequence_reserves;
pub mod split_by_chunk;
pub mod spool;
pub mod staged_catalog;
pub mod stored_rows;
pub mod waits;
pub mod write_context;
pub mod writer;
