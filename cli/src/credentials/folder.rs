//! The folder `tls` in the directory of a node or of a local cluster.
//!
//! ```text
//! ca.crt               certificate of the cluster's CA
//! ca.key               its key: access nodes issue the certificates of new nodes
//! node.crt, node.key   certificate of the node
//! superuser            SCRAM verifier of the first password of role hypertide, until the catalog has one
//! entry                step by which a new node enters the cluster, until it is done
//! ```

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use anyhow::Context;
use hypertide_client::entry::Entry;
use hypertide_proto::tls::{Authority, CertificateFiles, Credentials, write_private};

/// Name of the folder.
const FOLDER: &str = "tls";
/// Temporary directory for a new folder.
const DRAFT: &str = "tls.new";
/// File with the verifier of the first password.
const SUPERUSER_FILE: &str = "superuser";

/// Content of a new folder.
#[derive(Debug, Default)]
pub(super) struct TlsFolder<'a> {
    /// Certificate of the node; `None` for a local cluster.
    pub(super) node: Option<Credentials>,
    /// CA of the cluster; `None` for a data node.
    pub(super) authority: Option<&'a Authority>,
    /// SCRAM verifier of the first password of role `hypertide`.
    pub(super) superuser: Option<String>,
    /// Step by which a new node enters the cluster.
    pub(super) entry: Option<Entry>,
}

impl TlsFolder<'_> {
    /// Creates the folder in `dir`, or replaces it. A crash leaves the old folder, the new one, or none.
    pub(super) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let draft = dir.join(DRAFT);
        remove(&draft)?;
        if let Some(authority) = self.authority {
            authority.save(&draft)?;
        }
        if let Some(node) = &self.node {
            node.save(&CertificateFiles::node(&draft))?;
        }
        if let Some(verifier) = &self.superuser {
            write_private(&draft.join(FOLDER).join(SUPERUSER_FILE), verifier)?;
        }
        if let Some(entry) = &self.entry {
            entry.write(&draft)?;
        }
        let folder = dir.join(FOLDER);
        remove(&folder)?;
        let renamed = fs::rename(draft.join(FOLDER), &folder);
        renamed.with_context(|| format!("create {}", folder.display()))?;
        remove(&draft)?;
        let synced = File::open(dir).and_then(|dir| dir.sync_all());
        synced.with_context(|| format!("write {}", dir.display()))
    }
}

/// Returns true if a directory has the folder: that of a secured node or local cluster.
pub(crate) fn is_secured(dir: &Path) -> bool {
    dir.join(FOLDER).is_dir()
}

/// Reads the verifier of the first password.
pub(super) fn superuser(dir: &Path) -> anyhow::Result<Option<String>> {
    let path = dir.join(FOLDER).join(SUPERUSER_FILE);
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("read {}", path.display())),
    }
}

fn remove(dir: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("remove {}", dir.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use hypertide_proto::{
        ids::AccessId,
        tls::{Holder, Identity},
    };

    use super::*;

    #[test]
    fn a_folder_is_written_as_a_whole_and_its_secrets_are_private() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::create().expect("it can be made");
        let holder = Holder::Access(AccessId(1));
        let folder = TlsFolder {
            node: Some(authority.issue_new(&holder, &[]).expect("it can be issued")),
            authority: Some(&authority),
            superuser: Some("verifier".to_owned()),
            entry: Some(Entry::Form),
        };
        fs::create_dir_all(dir.path().join(DRAFT).join("remains")).expect("of a crash");
        folder.write(dir.path()).expect("it is new");
        folder.write(dir.path()).expect("it is replaced");
        let names: Vec<_> = fs::read_dir(dir.path()).expect("it is there").collect();
        assert_eq!(names.len(), 1, "{names:?}");
        let identity = Identity::load(dir.path()).expect("it is complete").expect("it is there");
        assert_eq!(identity.holder(), holder);
        assert_eq!(superuser(dir.path()).expect("it is readable").as_deref(), Some("verifier"));
        for secret in ["ca.key", "node.key", SUPERUSER_FILE] {
            let file = fs::metadata(dir.path().join(FOLDER).join(secret)).expect("it is there");
            assert_eq!(file.permissions().mode() & 0o777, 0o600, "{secret}");
        }
    }
}
