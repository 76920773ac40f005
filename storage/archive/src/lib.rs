//! Access to the object store of an archive: a folder, or a bucket of a server that speaks S3.
//!
//! A [`Location`] names the store, and a [`Store`] makes blocking requests with time limits. All content is written as
//! [bundles](BundleWriter), under the [`names`] that the catalog and the data nodes share. This crate does not know what they hold.

mod bundle;
mod credentials;
mod http_client;
mod location;
pub mod names;
mod store;
#[cfg(test)]
mod tests;

pub use bundle::{BundleBody, BundleReader, BundleWriter};
use hypertide_proto::error::{Code, RpcError};
pub use location::Location;
pub use store::{Store, StoreCache};

/// Name of the file with the credentials, in the directory of a node.
pub const CREDENTIALS_FILE: &str = "archive-credentials";

/// Error of a request to an archive. No message contains a key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The location, the credentials or the owner of the archive are wrong; an operator has to act.
    #[error("{0}")]
    Refused(String),
    /// The store did not serve the request; a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The object with this name does not exist.
    #[error("object {0} of the archive is missing")]
    Missing(String),
    /// An object has other bytes than were written.
    #[error("object {0} of the archive is damaged: {1}")]
    Damaged(String, String),
    /// The object with this name exists, and was not replaced.
    #[error("object {0} of the archive exists already")]
    Exists(String),
}

impl From<Error> for RpcError {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::Refused(_) | Error::Unavailable(_) | Error::Exists(_) => Code::Unavailable,
            Error::Missing(_) | Error::Damaged(..) => Code::Damaged,
        };
        Self::new(code, error)
    }
}
