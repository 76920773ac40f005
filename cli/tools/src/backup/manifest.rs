//! `manifest.json`: the description of a backup and the list of its files.
//!
//! ```text
//! DIR/manifest.json                   written last
//!     schema.sql                      creates the tables
//!     roles.sql                       creates the roles with their passwords; only in a superuser's backup
//!     data/<table>/<part>-<file>.arrow.zst
//!     databases/<number>/             the backup of another database, in the same layout
//! ```
//!
//! The manifest contains a checksum of itself, computed over its content as compact JSON, so that changes to it are
//! detected like those to a data file.

use std::{
    fs,
    path::{Component, Path},
};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::content::Content;

/// Name of the manifest.
pub(super) const MANIFEST_FILE: &str = "manifest.json";
/// Name of the file that creates the tables.
pub(super) const SCHEMA_FILE: &str = "schema.sql";
/// Name of the file that creates the roles.
pub(super) const ROLES_FILE: &str = "roles.sql";
/// Version of the backup format.
const FORMAT: u32 = 1;
/// Version of a backup with [`Manifest::databases`], which older programs must not skip.
const DATABASES_FORMAT: u32 = 2;
/// Version of a backup with [`Manifest::roles`].
const ROLES_FORMAT: u32 = 3;

/// Description of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// Version of the backup format, for all files in the directory.
    pub(super) format: u32,
    /// Version of the program that wrote the backup.
    pub(super) version: String,
    /// Id of the cluster, in hexadecimal.
    pub(super) cluster: String,
    /// Index of the last Raft log entry that the backup includes, as returned by `hypertide_snapshot()`.
    pub(super) snapshot: u64,
    /// Start time of the backup.
    pub(super) created_at: String,
    /// The statements that create the tables.
    pub(super) schema: Schema,
    /// The tables.
    pub(super) tables: Vec<Table>,
    /// The databases that differ from those of a new cluster in more than these tables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) databases: Vec<SavedDatabase>,
    /// The statements that create all roles of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) roles: Option<Stored>,
}

/// A database of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedDatabase {
    pub(super) name: String,
    /// The statements that set its owner, its options and its comment.
    pub(super) statements: Vec<String>,
    /// The manifest of its objects; `None` for the default database and for an unused built-in one.
    pub(super) manifest: Option<Stored>,
}

/// The file `schema.sql`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Schema {
    /// Path, size and checksum.
    #[serde(flatten)]
    pub(super) file: Stored,
    /// Number of statements to run before the rows are loaded; the others run afterwards.
    pub(super) statements_before_rows: usize,
}

/// A table and its rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Table {
    /// Schema of the table.
    pub(super) schema: String,
    /// Name of the table.
    pub(super) name: String,
    /// Columns of the table in their order.
    pub(super) columns: Vec<Column>,
    /// Number of rows.
    pub(super) rows: u64,
    /// Hash of all rows, independent of their order, in hexadecimal.
    pub(super) hash: String,
    /// Data files of the table.
    pub(super) files: Vec<DataFile>,
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Column {
    /// Name of the column.
    pub(super) name: String,
    /// SQL type of the column.
    #[serde(rename = "type")]
    pub(super) column_type: String,
}

/// A data file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DataFile {
    /// Path, size and checksum.
    #[serde(flatten)]
    pub(super) file: Stored,
    /// Number of rows in the file.
    pub(super) rows: u64,
}

/// A file of the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    /// Path within the backup's directory.
    pub(super) path: String,
    /// Size in bytes.
    pub(super) bytes: u64,
    /// xxh3-128 hash of the bytes, in hexadecimal.
    pub(super) checksum: String,
}

/// The manifest as stored in the file, with its checksum.
#[derive(Serialize, Deserialize)]
struct Sealed<T> {
    checksum: String,
    backup: T,
}

/// Formats a hash for the manifest.
pub(super) fn hex(hash: u128) -> String {
    format!("{hash:032x}")
}

impl Stored {
    pub(super) fn of(path: String, content: &[u8]) -> Self {
        Self { path, bytes: content.len() as u64, checksum: hex(xxh3_128(content)) }
    }
}

impl Table {
    /// Returns true if the rows of the table have this content.
    pub(super) fn agrees(&self, content: Content) -> bool {
        self.rows == content.rows && self.hash == hex(content.hash)
    }

    /// Returns the name with its schema, for messages.
    pub(super) fn shown(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }
}

impl Manifest {
    /// Creates a manifest without tables.
    pub(super) fn new(cluster: String, snapshot: u64, schema: Schema) -> Self {
        let created_at = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self {
            format: FORMAT,
            version,
            cluster,
            snapshot,
            created_at,
            schema,
            tables: Vec::new(),
            databases: Vec::new(),
            roles: None,
        }
    }

    pub(super) fn add_database(&mut self, database: SavedDatabase) {
        self.format = self.format.max(DATABASES_FORMAT);
        self.databases.push(database);
    }

    pub(super) fn set_roles(&mut self, file: Stored) {
        self.format = ROLES_FORMAT;
        self.roles = Some(file);
    }

    /// Returns the content of `manifest.json`.
    pub(super) fn to_bytes(&self) -> anyhow::Result<Vec<u8>> {
        let checksum = hex(xxh3_128(&serde_json::to_vec(self)?));
        let mut bytes = serde_json::to_vec_pretty(&Sealed { checksum, backup: self })?;
        bytes.push(b'\n');
        Ok(bytes)
    }

    /// Reads the manifest of a directory.
    pub(super) fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(MANIFEST_FILE);
        let bytes = fs::read(&path).with_context(|| {
            format!("{} contains no backup: read {MANIFEST_FILE}", dir.display())
        })?;
        Self::from_bytes(&bytes).with_context(|| path.display().to_string())
    }

    fn from_bytes(bytes: &[u8]) -> anyhow::Result<Self> {
        // Check the version first, because another format may have other fields.
        let sealed: Sealed<serde_json::Value> =
            serde_json::from_slice(bytes).context("not a backup manifest")?;
        let format = sealed.backup.get("format").and_then(serde_json::Value::as_u64);
        if !format
            .is_some_and(|format| (u64::from(FORMAT)..=u64::from(ROLES_FORMAT)).contains(&format))
        {
            let found = format.map_or("none".to_owned(), |format| format.to_string());
            let written = sealed.backup.get("version").and_then(|version| version.as_str());
            let written = written.unwrap_or("of unknown version");
            bail!(
                "the backup has format {found}, written by hypertide {written}, but this program reads formats up to {ROLES_FORMAT}"
            );
        }
        let manifest: Self =
            serde_json::from_value(sealed.backup).context("not a backup manifest")?;
        let checksum = hex(xxh3_128(&serde_json::to_vec(&manifest)?));
        if checksum != sealed.checksum {
            bail!(
                "the manifest was changed: found checksum {checksum}, expected {}",
                sealed.checksum
            );
        }
        for Stored { path, .. } in manifest.files() {
            let inside = |part| matches!(part, Component::Normal(_));
            if path.is_empty() || !Path::new(path).components().all(inside) {
                bail!("the manifest names a file outside the backup: {path:?}");
            }
        }
        Ok(manifest)
    }

    /// Returns all files of the backup.
    fn files(&self) -> impl Iterator<Item = &Stored> {
        let data = self.tables.iter().flat_map(|table| &table.files);
        let manifests = self.databases.iter().flat_map(|database| &database.manifest);
        std::iter::once(&self.schema.file)
            .chain(&self.roles)
            .chain(manifests)
            .chain(data.map(|data| &data.file))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A manifest of one table without rows.
    pub(in crate::backup) fn manifest() -> Manifest {
        let file = Stored { path: SCHEMA_FILE.to_owned(), bytes: 0, checksum: hex(xxh3_128(b"")) };
        let mut manifest =
            Manifest::new("00ff".to_owned(), 17, Schema { file, statements_before_rows: 0 });
        let column = Column { name: "A \"b\"".to_owned(), column_type: "bigint".to_owned() };
        manifest.tables.push(Table {
            schema: "public".to_owned(),
            name: "t".to_owned(),
            columns: vec![column],
            rows: 0,
            hash: hex(0),
            files: Vec::new(),
        });
        manifest
    }

    fn refused(bytes: &[u8]) -> String {
        format!("{:#}", Manifest::from_bytes(bytes).expect_err("it is not to be read"))
    }

    #[test]
    fn it_survives_its_file() {
        let manifest = manifest();
        let bytes = manifest.to_bytes().expect("it can be written");
        assert_eq!(Manifest::from_bytes(&bytes).expect("it is whole"), manifest);
    }

    #[test]
    fn a_changed_number_is_found() {
        let bytes = manifest().to_bytes().expect("it can be written");
        let text = String::from_utf8(bytes).expect("it is text");
        for (old, new) in [("\"snapshot\": 17", "\"snapshot\": 18"), ("\"rows\": 0", "\"rows\": 1")]
        {
            assert!(text.contains(old), "{text}");
            let error = refused(text.replacen(old, new, 1).as_bytes());
            assert!(error.contains("was changed"), "{error}");
        }
        let torn = text.get(..text.len() / 2).expect("it is long");
        assert!(refused(torn.as_bytes()).contains("not a backup manifest"), "{}", refused(b""));
    }

    #[test]
    fn files_outside_the_backup_are_refused() {
        for path in ["/etc/passwd", "../other/schema.sql", "data/../../x", "./schema.sql", ""] {
            let mut manifest = manifest();
            manifest.schema.file.path = path.to_owned();
            let error = refused(&manifest.to_bytes().expect("it can be written"));
            assert!(error.contains("outside the backup"), "{error}");
        }
    }

    #[test]
    fn another_format_is_named() {
        let later = r#"{"checksum":"x","backup":{"format":4,"version":"9.9","what":"else"}}"#;
        let error = refused(later.as_bytes());
        assert!(error.contains("format 4") && error.contains("9.9"), "{error}");
        let none = refused(br#"{"checksum":"x","backup":{}}"#);
        assert!(none.contains("format none"), "{none}");
    }
}
