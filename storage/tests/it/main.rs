//! Tests of the chunk store and the data node through their public interface, in one program.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail by panicking")]
#![allow(clippy::print_stdout, reason = "random tests print how to repeat a failure")]

mod column_types;
mod compress;
mod crash;
mod damage;
mod format_5;
mod key_lookup;
mod lease;
mod model;
mod node;
mod reads;
mod recent;
mod remove;
mod row_locks;
mod scan;
mod shortcuts;
mod support;
mod transfer;
mod useful;
