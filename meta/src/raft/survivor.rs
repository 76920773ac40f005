//! Reads the catalog from the directory of an access node that remains of a group without a majority.

use std::{io, path::Path};

use hypertide_proto::{ids::ClusterId, version::ClusterVersion};
use openraft::EntryPayload;

use super::{
    catalog_file::{CURRENT, CatalogFile},
    directory::{Formed, open_log, owner},
    disk_watchdog::DiskWatchdog,
    log_file::FORMED,
    state_machine::apply_proposal,
};
use crate::{
    Error,
    catalog::{Changes, rebuild::CatalogRemains},
};

/// Maximum size of the log entries read at once, in bytes.
const READ_BYTES: usize = 16 << 20;

/// Reads the directory of a stopped access node. Returns its cluster, and the catalog after the last entry of its log.
///
/// Nobody can tell which of the last entries were committed. All of them are applied: committed ones were acknowledged,
/// and the others have not been answered yet, so either outcome is correct.
pub fn survivor(dir: &Path) -> Result<(ClusterId, CatalogRemains), Error> {
    let storage =
        |error: io::Error| Error::Storage(format!("could not read {}: {error}", dir.display()));
    let strange = || {
        Error::Identity(format!(
            "{} is not the data directory of an access node that belongs to a cluster",
            dir.display()
        ))
    };
    let id = owner(dir)?.ok_or_else(strange)?;
    if !dir.join(CURRENT).exists() {
        return Err(strange());
    }
    let log = open_log(dir, id, ClusterVersion::CURRENT)?;
    let formed: Formed = log.meta(FORMED).map_err(storage)?.ok_or_else(strange)?;
    let file = CatalogFile::open(dir, DiskWatchdog::default().into()).map_err(storage)?;
    let (mut catalog, applied) = file.load().map_err(storage)?;
    let mut index = applied.last.map_or(0, |id| id.index);
    loop {
        let entries = log.entries(index + 1.., READ_BYTES).map_err(storage)?;
        if entries.first().is_none_or(|entry| entry.log_id.index != index + 1) {
            return Ok((formed.cluster, CatalogRemains { index, catalog }));
        }
        for entry in entries {
            index = entry.log_id.index;
            let EntryPayload::Normal(proposal) = entry.payload else { continue };
            // The catalog refuses the same commands as before.
            apply_proposal(&mut catalog, index, &proposal, &mut Changes::default());
        }
    }
}
