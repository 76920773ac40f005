//! The parts that all commands share: options and logins, the way to a cluster, a Flight SQL client, and the output.

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

#[macro_use]
pub mod output;

pub mod config;
pub mod endpoints;
pub mod entry;
pub mod flight;
pub mod format;
pub mod listen;
pub mod locate;
pub mod login;
pub mod ports;
pub mod process;
pub mod psql_command;
pub mod remote;
pub mod systemd;
