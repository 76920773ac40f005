//! Client endpoints of an access node: the PostgreSQL protocol, Arrow Flight SQL and the web console.
//!
//! All are thin: a connection owns one [`Session`](hypertide_engine::Session) and translates messages into calls of it.

mod console;
mod failed_logins;
mod flight;
mod login;
mod pg;

pub use console::Console;
pub use flight::serve_flight;
pub use pg::{refuse_pg, serve_pg};
