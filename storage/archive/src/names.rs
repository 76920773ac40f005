//! Names of the objects in an archive. The parts of a bundle add a suffix that begins with a dot.

use hypertide_proto::ids::ChunkId;

/// The object that names the owner.
pub const MARKER: &str = "ARCHIVE";
/// Folder of the log, with a bundle for each round.
pub const LOG: &str = "log";
/// Folder of the checkpoints: whole catalogs.
pub const CATALOG: &str = "catalog";
/// Folder of the rows, with a folder for each line.
pub const LINES: &str = "lines";

/// Returns the name of the log of a round.
#[must_use]
pub fn round(number: u64) -> String {
    format!("{LOG}/{number:020}")
}

/// Returns the name of the catalog at a log index.
#[must_use]
pub fn checkpoint(index: u64, token: u64) -> String {
    format!("{CATALOG}/{index:020}-{token}")
}

/// Returns the folder of a line.
#[must_use]
pub fn line(chunk: ChunkId, line: u64) -> String {
    format!("{LINES}/{}-{line}", chunk.0)
}

/// Returns the name of a layer in the folder of its line. The parent of a base is 0.
#[must_use]
pub fn layer(line: &str, layer: u64, parent: u64) -> String {
    format!("{line}/{layer}-{parent}")
}

/// Returns the numbers in the name of a bundle or of one of its parts; `None` if it does not have `N`.
#[must_use]
pub fn numbers<const N: usize>(name: &str) -> Option<[u64; N]> {
    let (_, rest) = name.split('.').next()?.split_once('/')?;
    let numbers: Option<Vec<u64>> = rest.split(['/', '-']).map(|text| text.parse().ok()).collect();
    numbers?.try_into().ok()
}

/// Returns true for the object that completes a bundle.
#[must_use]
pub fn is_head(name: &str) -> bool {
    !name.contains('.')
}
