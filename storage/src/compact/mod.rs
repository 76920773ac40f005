//! Rewrites the segments of a chunk.
//!
//! - Small segments are merged in the background, inside the chunk's file: `plan` chooses them as a pure function, and
//!   [`merge`](fn@merge) merges them.
//! - Compression, decompression and shrinking write a new file (`rewrite`). They read the rows in bands (`band`), which
//!   bounds the memory whatever the size of the chunk.
//! - A purge of deleted rows does the same, unless they lie in few segments. It then replaces these as a merge does (`purge`).
//!
//! All of this keeps to the memory budget of the store: it waits for free memory before it reads rows, never while it
//! holds a lock that flushes need, and takes fewer rows at once if memory stays scarce.

mod band;
mod merge;
mod plan;
mod purge;
mod rewrite;

pub(crate) use merge::merge;
pub(crate) use plan::SEGMENTS_MAX;
pub(crate) use rewrite::{
    Goal, REWRITE_PATIENCE, Rewriting, check_in_use, rewrite, shrink_wasteful,
};
