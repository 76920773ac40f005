//! Client endpoints of an access node: the PostgreSQL protocol, Arrow Flight SQL, the web console, collectors of metrics, and PromQL.
//!
//! All are thin: a connection owns one [`Session`](hypertide_engine::Session) and translates messages into calls of it.

mod collectors;
mod console;
mod failed_logins;
mod flight;
mod login;
mod pg;
mod promql;
#[cfg(test)]
mod tests;

pub use collectors::CollectorEndpoints;
pub use console::Console;
pub use flight::serve_flight;
pub use pg::{refuse_pg, serve_pg};
