//! The PostgreSQL protocol, versions 3.0 and 3.2.
//!
//! ```text
//! listener -> encryption -> startup -> connection (one task) -> simple | extended | copy -> Session
//!                             |                                    |
//!                           password                               rows -> encode -> output buffer
//! ```
//!
//! pgwire encodes all server messages except rows. Its decoders panic on messages with false lengths and replace
//! bytes that are not UTF-8, so [`frontend`] decodes client messages instead. Its handlers manage portals in their
//! own way, so the message loop here is explicit.
//!
//! Invariants:
//! - Memory of a connection is bounded: one message, a bounded read-ahead, one output buffer, one batch of rows.
//! - A statement stops if its client cancels it or disconnects, or its time limit expires, unless it has begun to
//!   commit.
//! - After an error in the extended protocol, messages are skipped until Sync. ReadyForQuery follows each Query and
//!   Sync once.
//! - A panic ends only the connection in which it occurs.
//!
//! Not supported: encryption by GSSAPI, function calls, and replication.

mod backend;
mod client_encoding;
mod connection;
mod copy;
mod encode;
mod encryption;
mod extended;
mod frontend;
mod listen;
mod parameters;
mod password;
mod portal;
mod refuse;
mod report;
mod simple;
mod startup;

pub use listen::serve_pg;
pub use refuse::refuse_pg;

#[cfg(test)]
mod tests;
