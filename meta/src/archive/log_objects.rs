//! The objects that the leader writes and deletes itself: the log of each round, and checkpoints. All functions block.

use hypertide_archive::{BundleReader, BundleWriter, Error, Store, names};
use hypertide_proto::ids::ChunkId;
use serde::{Deserialize, Serialize};

use crate::{
    Image,
    catalog::{ArchiveReport, Catalog, Checkpoint, Cut, Timeline},
    raft::LogReader,
};

/// Number of catalog rows in a record.
const RECORD_ROWS: usize = 1024;

/// The description of the log of a round. Its body has records of entries.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RoundHead {
    token: u64,
    /// The log has all entries from this index on.
    first: u64,
    bytes: u64,
    pub(super) timeline: Timeline,
}

/// Writes the entries up to a cut, as far as this node has them, unless another leader has done so. Fails if a copy of the cluster
/// has written this round or a later one.
pub(super) fn write_round(
    store: &Store,
    log: &LogReader,
    mut timeline: Timeline,
    cut: &Cut,
) -> Result<ArchiveReport, Error> {
    let number = timeline.round + 1;
    let name = names::round(number);
    let foreign = || {
        Error::Refused(format!(
            "a copy of this cluster has written to the archive at {}; stop the archive in one of them",
            store.location()
        ))
    };
    // The other cluster may have deleted its log of this round as expired.
    let check_last = || {
        store.list(names::LOG, Some(&name), |found| {
            match found.iter().any(|name| names::numbers(name) > Some([number])) {
                true => Err(foreign()),
                false => Ok(()),
            }
        })
    };
    check_last()?;
    let mut writer = BundleWriter::new(store, name.clone());
    let [mut first, mut next] = [timeline.logged.index + 1; 2];
    while next <= cut.end.index {
        let entries = log
            .read(next..=cut.end.index)
            .map_err(|error| Error::Unavailable(format!("cannot read the raft log: {error}")))?;
        let found = entries.first().map_or(cut.end.index + 1, |(index, _)| *index);
        if found != next {
            first = found;
        }
        next = found + entries.len() as u64;
        writer.write_record(&entries)?;
    }
    let bytes = writer.body_bytes();
    timeline.append(cut, first, bytes);
    let own = RoundHead { token: cut.token, first, bytes, timeline };
    let RoundHead { token, first, bytes, .. } = match writer.finish(&own) {
        Err(Error::Exists(_)) => BundleReader::open(store, &name)?.0,
        written => written.map(|_| own)?,
    };
    check_last()?;
    if token == cut.token {
        Ok(ArchiveReport::Logged { token, first, bytes })
    } else {
        Err(foreign())
    }
}

pub(super) fn write_checkpoint(store: &Store, image: &Image, token: u64) -> Result<(), Error> {
    let mut writer = BundleWriter::new(store, names::checkpoint(image.applied, token));
    let mut rows = image.catalog.rows().peekable();
    while rows.peek().is_some() {
        writer.write_record(&Vec::from_iter(rows.by_ref().take(RECORD_ROWS)))?;
    }
    writer.finish(&()).map(drop)
}

pub(super) fn read_checkpoint(store: &Store, checkpoint: &Checkpoint) -> Result<Image, Error> {
    let name = names::checkpoint(checkpoint.at.index, checkpoint.token);
    let ((), mut reader) = BundleReader::open(store, &name)?;
    let mut rows = Vec::new();
    while let Some(record) = reader.read_record::<Vec<(Vec<u8>, Vec<u8>)>>()? {
        rows.extend(record);
    }
    let catalog = Catalog::from_rows(rows).map_err(|error| {
        Error::Refused(format!("cannot read object {name} of the archive: {error}"))
    })?;
    Ok(Image { applied: checkpoint.at.index, catalog })
}

/// Deletes what the archived catalog has given up. Objects with other names stay.
pub(super) fn delete_garbage(
    store: &Store,
    catalog: &Catalog,
    floor: Checkpoint,
) -> Result<(), Error> {
    let sweep = |folder, is_garbage: &dyn Fn(&String) -> bool| {
        store.list(folder, None, |found| {
            store.delete(found.into_iter().filter(is_garbage).collect())
        })
    };
    sweep(names::LOG, &|name| names::numbers(name).is_some_and(|[round]| round < floor.round))?;
    sweep(names::CATALOG, &|name| {
        names::numbers(name).is_some_and(|[index, _]| index < floor.at.index)
    })?;
    sweep(names::LINES, &|name| {
        names::numbers(name)
            .is_some_and(|[chunk, line, _, _]| catalog.is_garbage_line(ChunkId(chunk), line))
    })
}
