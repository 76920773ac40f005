//! The step by which a new node enters its cluster.
//!
//! The node keeps it in the file `tls/entry` until it is done, so that an interrupted one is repeated after a restart, also
//! without the token.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use hypertide_proto::tls::write_private;

/// Step by which a new node enters a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The first node forms the cluster.
    Form,
    /// A further node joins the cluster of the access nodes at these addresses. A data node registers with them.
    Join(Vec<String>),
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Form => f.write_str("form"),
            Self::Join(access) => write!(f, "join {}", access.join(",")),
        }
    }
}

impl Entry {
    fn path(dir: &Path) -> PathBuf {
        dir.join("tls/entry")
    }

    /// Writes the file of a node's directory.
    pub fn write(&self, dir: &Path) -> anyhow::Result<()> {
        Ok(write_private(&Self::path(dir), &self.to_string())?)
    }

    /// Reads the file; `None` if the node has entered its cluster.
    pub fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = Self::path(dir);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("read {}", path.display()))?,
        };
        match text.trim().split_once(' ') {
            None if text.trim() == "form" => Ok(Some(Self::Form)),
            Some(("join", access)) => {
                Ok(Some(Self::Join(access.split(',').map(str::to_owned).collect())))
            }
            _ => bail!("{} has an invalid format", path.display()),
        }
    }

    /// Removes the file: the node has entered its cluster.
    pub fn finish(dir: &Path) -> anyhow::Result<()> {
        let path = Self::path(dir);
        fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_read_back_until_it_is_done() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(Entry::read(dir.path()).expect("there is no file"), None);
        for entry in [Entry::Form, Entry::Join(vec!["a:1".to_owned(), "[::1]:2".to_owned()])] {
            entry.write(dir.path()).expect("it can be written");
            assert_eq!(Entry::read(dir.path()).expect("it is valid"), Some(entry));
        }
        fs::write(Entry::path(dir.path()), "leave").expect("it can be written");
        assert!(Entry::read(dir.path()).is_err());
    }
}
