//! Encoding of commands, catalog rows and Raft messages: MessagePack maps by field names.
//!
//! Every encoded type denies unknown fields. A node that dropped one would apply another command than its peers, and
//! their catalogs would differ for good.

use std::{fmt, io};

use hypertide_proto::version::UPGRADE_ADVICE;
use serde::{Serialize, de::DeserializeOwned};

/// Serialises a value for disk or network.
pub(crate) fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec_named(value).map_err(io::Error::other)
}

/// Deserialises a value that [`encode`] made. [`is_from_newer_program`] tells an unknown name from corrupt bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map_err(|error| classify_error(&error.to_string()))
}

/// Returns the error for a command, field, type or kind of row that this program does not know.
pub(crate) fn from_newer_program(what: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, UnknownName(what.to_string()))
}

/// Returns true for an error of [`from_newer_program`].
pub(crate) fn is_from_newer_program(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<UnknownName>())
}

#[derive(Debug, thiserror::Error)]
#[error("{0}, which a newer program wrote; {UPGRADE_ADVICE}")]
struct UnknownName(String);

/// Classifies an error of serde, which has only a text: "unknown field `x`, expected one of ...".
fn classify_error(text: &str) -> io::Error {
    if text.starts_with("unknown ") {
        return from_newer_program(text.split_once(", expected").map_or(text, |(what, _)| what));
    }
    io::Error::new(io::ErrorKind::InvalidData, text)
}
