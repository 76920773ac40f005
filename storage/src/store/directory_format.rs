//! The format of a data directory, which follows the cluster version.
//!
//! The identity in `node.redb` states it. The text file `FORMAT` repeats it, because redb writes to every file that it
//! opens: with the text file, an older program refuses the directory without changing a byte.

use std::path::Path;

use hypertide_proto::version::ClusterVersion;

use super::{
    Inner,
    disk::{Disk, failed, sync_dir},
};
use crate::{
    Error,
    segment::{Effort, EncodeOptions},
    tables,
};

const NOTE: &str = "FORMAT";
/// The format of a directory in a cluster of version 0.
const UNVERSIONED_FORMAT: u32 = 6;

/// Returns the format of a directory in a cluster of this version.
pub(crate) const fn format_of(version: ClusterVersion) -> u32 {
    UNVERSIONED_FORMAT + version.0
}

impl Inner {
    /// Returns the options for segments that all nodes of the cluster can read.
    pub(crate) fn encode_options<'a>(
        &self,
        effort: Effort,
        keys: &'a [String],
    ) -> EncodeOptions<'a> {
        let parses_strings =
            self.node.identity().format >= format_of(ClusterVersion::SAFE_DEFAULTS);
        EncodeOptions { effort, keys, parses_strings, helpers: self.config.encoding_helpers }
    }
}

/// Refuses a format that this program cannot read.
pub(super) fn check_format(dir: &Path, format: u32) -> Result<(), Error> {
    tables::check_format(format, format_of(ClusterVersion::CURRENT))
        .map_err(|what| Error::Identity(format!("data directory {}: {what}", dir.display())))
}

/// Refuses a directory whose `FORMAT` is newer than this program. If a crash tore that file, the identity decides.
pub(super) fn check_note(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let note = disk.read_note(&dir.join(NOTE)).map_err(failed("read the file FORMAT"))?;
    let format =
        note.and_then(|text| text.strip_prefix("format ")?.strip_suffix('\n')?.parse().ok());
    format.map_or(Ok(()), |format| check_format(dir, format))
}

/// Writes `FORMAT` durably.
pub(super) fn write_note(disk: &dyn Disk, dir: &Path, format: u32) -> Result<(), Error> {
    let written = disk.write_note(&dir.join(NOTE), &format!("format {format}\n"));
    written.map_err(failed("write the file FORMAT"))?;
    sync_dir(disk, dir)
}
