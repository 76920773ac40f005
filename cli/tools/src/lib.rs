//! The commands that move data in and out of a cluster: [`load`], [`import`], [`export`], [`backup`] and [`mod@bench`].

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

#[macro_use]
extern crate hypertide_client;

pub mod backup;
pub mod bench;
pub mod export;
pub mod import;
pub mod load;
