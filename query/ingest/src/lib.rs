//! Decoders for line protocol, Prometheus remote write and read, and OTLP. They neither wait nor know the cluster.

#![allow(missing_docs, reason = "it serves only our own crates")]

pub mod body;
mod budget;
mod checks;
mod limits;
pub mod line_protocol;
pub mod otlp;
mod protobuf;
mod refusals;
pub mod remote_read;
pub mod remote_write;
pub mod samples;
#[cfg(test)]
mod tests;

// It brings the features that all crates of the workspace share.
use hypertide_proto as _;

pub use limits::IngestLimits;
pub use refusals::{BodyError, RefusedPoints};
