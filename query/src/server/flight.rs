//! Arrow Flight SQL over gRPC.
//!
//! ```text
//! GetFlightInfo(query)      plans: schema, and a ticket that holds the statement   DoGet(ticket)  runs and streams it
//! GetFlightInfo(change)     runs a statement with effects and rows                 DoGet(ticket)  its finished result
//! GetFlightInfo(other)      runs a statement without rows, such as CREATE TABLE    DoGet(ticket)  no rows
//! CreatePreparedStatement   a handle that holds the statement                      DoPut(bind)    adds parameters
//! DoPut(ingest | update)    reads the client's batches as it processes them, returns the number of rows
//! ```
//!
//! Tickets and handles contain the whole statement, so access nodes keep no state between calls, and any of them can
//! serve the next one. Each call has a session of its own and commits separately, unless its client has begun a
//! transaction or opened a session ([`sessions`]): these live on one access node, as do large results of changes
//! ([`finished_results`]).
//!
//! Invariants:
//! - Input is validated: sizes, row counts, and no compressed bodies, since their claimed lengths cannot be trusted.
//! - Back-pressure: at most one message of a client is buffered here.
//! - Each call runs as the role of its login ([`login`]).
//!
//! Not supported: savepoints by actions, Substrait.

mod finished_results;
mod get_schema;
mod ingest;
mod input;
mod listen;
mod login;
mod metadata;
mod opaque_arc;
mod parameters;
mod prepared;
mod sent_columns;
mod service;
mod session_actions;
mod session_options;
mod sessions;
mod statement;
mod status;
#[cfg(test)]
mod tests;
mod token;
mod upload;
mod warnings;

pub use listen::serve_flight;
