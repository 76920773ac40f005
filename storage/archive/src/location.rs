//! The place of an archive or an export.

use std::{
    fmt,
    fs::DirBuilder,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use object_store::{
    ObjectStore, local::LocalFileSystem, path::Path as ObjectPath, prefix::PrefixStore,
};

use crate::{Error, credentials::Credentials};

/// A folder, or `s3://bucket/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder of the file system.
    Folder(PathBuf),
    /// A bucket with a prefix of names. The credentials name the server.
    Bucket(String, ObjectPath),
}

impl Location {
    /// Returns the store whose root is this location. A bucket needs the file with the credentials.
    pub fn connect(&self, credentials: Option<&Path>) -> Result<Arc<dyn ObjectStore>, Error> {
        match (self, credentials) {
            (Self::Folder(path), _) => {
                let missing = |error: &dyn fmt::Display| {
                    Error::Unavailable(format!("cannot open the folder {self}: {error}"))
                };
                path.read_dir().map_err(|error| missing(&error))?;
                let folder =
                    LocalFileSystem::new_with_prefix(path).map_err(|error| missing(&error))?;
                Ok(Arc::new(folder.with_fsync(true).with_automatic_cleanup(true)))
            }
            (Self::Bucket(bucket, prefix), Some(path)) => Ok(Arc::new(PrefixStore::new(
                Credentials::read(path)?.connect(bucket)?,
                prefix.clone(),
            ))),
            (Self::Bucket(..), None) => Err(Error::Refused(format!(
                "{self} needs credentials; name their file with --credentials"
            ))),
        }
    }

    /// Creates a missing folder, which only its owner can read. Does nothing for a bucket.
    pub fn create_folder(&self) -> Result<(), Error> {
        let Self::Folder(path) = self else { return Ok(()) };
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| Error::Refused(format!("cannot create the folder {self}: {error}")))
    }
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        // The text is not repeated, because it may hold a key.
        let invalid = || {
            Error::Refused("a location is the path of a folder, or s3://bucket/prefix without keys and options".to_owned())
        };
        match text.split_once("://") {
            _ if text.is_empty() || text.contains(char::is_control) => Err(invalid()),
            None if text.to_ascii_lowercase().starts_with("s3:") => Err(invalid()),
            None => Ok(Self::Folder(text.into())),
            Some(("s3", rest)) if !rest.contains(['?', '#', '@']) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let is_name = bucket.starts_with(char::is_alphanumeric)
                    && bucket
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
                let prefix =
                    ObjectPath::parse(prefix).ok().filter(|_| is_name).ok_or_else(invalid)?;
                Ok(Self::Bucket(bucket.to_owned(), prefix))
            }
            Some(_) => Err(invalid()),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::Bucket(bucket, prefix) => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}
