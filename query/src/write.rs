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
//! Cost in CPU seconds per million rows of the TSBS cpu schema (10 tags, 10 metrics), measured with `hypertide bench
//! load`: 2,592,000 rows, 4 clients, statements of 50,000 rows, 3 access nodes and 3 data nodes as processes on 2
//! otherwise idle cores, fsync on. Figures are medians of three runs, or of two with two replicas. Figures in
//! brackets are from before tags were sent as dictionaries (two runs, and one with two replicas).
//!
//! | | client | access nodes | data nodes | all | rows/s | with two replicas |
//! |---|---|---|---|---|---|---|
//! | Flight | 0.12 (0.14) | 0.50 (0.70) | 0.34 (0.79) | 0.98 (1.63) | 1,968,000 (937,000) | 1,425,000 |
//! | COPY | 0.05 (0.06) | 0.73 (1.29) | 0.34 (0.66) | 1.12 (2.01) | 1,688,000 (728,000) | 1,323,000 |
//!
//! PostgreSQL 15 on the same machine, with the same COPY into one table that has the two indexes TimescaleDB creates:
//! 267,000 and 255,000 rows/s.
//!
//! By stage, from a profile. Access nodes: zstd 0.13, building dictionaries 0.08, copies 0.03, the kernel's network
//! and memory 0.05, the log 0.02, and for COPY only, parsing 0.26. Data nodes: flush to segments 0.20, zstd 0.05,
//! journal 0.03. Loading 20,000,000 rows by Flight, flushes included, reached 1,447,000 rows/s at 1.01; the data
//! nodes' memory peaked at 207, 285 and 588 MiB, with a budget of 1 GiB for unflushed rows. With a budget of 128 MiB
//! (12,000,000 rows, on a busier machine) it reached 935,000 rows/s at 1.17, and the peaks were 171 to 190 MiB.
//!
//! Most of the gain comes from keeping tags as dictionaries from here to the segment: plain texts are two thirds of
//! the bytes that are compressed, sent, decompressed, kept in memory and sorted. The rest, for COPY, is a fast path
//! for rows without quotes and for numbers and timestamps in their usual form. Other allocators did not help:
//! jemalloc, mimalloc and glibc with a fixed mmap threshold took 1.12, 1.14 and 1.34 instead of 1.08.

mod abort;
pub(crate) mod batches;
mod chunk_buffer;
pub(crate) mod commit_guard;
pub(crate) mod deliver;
mod dictionary;
pub(crate) mod edge_cache;
pub(crate) mod lock_timeout;
pub(crate) mod row_checks;
pub(crate) mod split_by_chunk;
pub(crate) mod staged_catalog;
pub(crate) mod stored_rows;
#[cfg(test)]
mod tests;
pub(crate) mod write_context;
pub(crate) mod writer;
