//! Files of certificates and keys. Secrets are readable by their owner only.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use super::{PrivateKey, TlsError};

/// Permissions of files with secrets, of other files, and of the folder.
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;
const FOLDER: u32 = 0o700;

/// Paths of a certificate, its key and the certificate of the CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// Certificates of the CAs that are trusted.
    pub authority: PathBuf,
    /// The certificate, followed by that of its CA.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Returns the files of a node.
    #[must_use]
    pub fn node(dir: &Path) -> Self {
        let tls = dir.join("tls");
        Self {
            authority: tls.join("ca.crt"),
            certificate: tls.join("node.crt"),
            key: tls.join("node.key"),
        }
    }

    /// Returns the files of the operator in the directory of a local cluster or of the first node.
    #[must_use]
    pub fn operator(dir: &Path) -> Self {
        let tls = dir.join("tls");
        Self {
            authority: dir.join("ca.crt"),
            certificate: tls.join("operator.crt"),
            key: tls.join("operator.key"),
        }
    }

    /// Returns the path of the CA's key, which only access nodes have.
    pub(super) fn authority_key(&self) -> PathBuf {
        self.authority.with_extension("key")
    }
}

/// A certificate with everything that its owner needs, as PEM texts.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The certificate, followed by that of its CA.
    pub certificate: String,
    /// The private key.
    pub key: PrivateKey,
    /// Certificates of the CAs to trust.
    pub authority: String,
}

impl Credentials {
    /// Writes the files.
    pub fn save(&self, files: &CertificateFiles) -> Result<(), TlsError> {
        write_public(&files.authority, &self.authority)?;
        write_private(&files.key, self.key.pem())?;
        write_public(&files.certificate, &self.certificate)
    }
}

/// Writes a file that only its owner may read. A crash leaves the old content or the new one.
pub fn write_private(path: &Path, text: &str) -> Result<(), TlsError> {
    replace(path, text, PRIVATE).map_err(|cause| TlsError::File { path: path.to_owned(), cause })
}

/// Writes a file without secrets in the same way.
pub(super) fn write_public(path: &Path, text: &str) -> Result<(), TlsError> {
    replace(path, text, PUBLIC).map_err(|cause| TlsError::File { path: path.to_owned(), cause })
}

fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(FOLDER).create(folder)?;
    let mut draft = OsString::from(path);
    draft.push(".new");
    // A draft that a crash left behind could have other permissions.
    match fs::remove_file(&draft) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&draft)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    File::open(folder)?.sync_all()
}

pub(super) fn read(path: &Path) -> Result<String, TlsError> {
    fs::read_to_string(path).map_err(|cause| TlsError::File { path: path.to_owned(), cause })
}

pub(super) fn read_if_exists(path: &Path) -> Result<Option<String>, TlsError> {
    match read(path) {
        Err(TlsError::File { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}
