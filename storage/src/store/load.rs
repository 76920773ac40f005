//! Reads everything that stays in memory of a chunk's file: its header, the headers of its segments, and its deletes.

use std::sync::Arc;

use hypertide_proto::ids::ChunkId;
use redb::{ReadTransaction, ReadableTable, TableError};

use super::file::segment_error;
use crate::{
    Error,
    segment::{Segment, SegmentKey},
    tables::{self, FileHeader},
    tombstone::{DeleteLog, DeleteRun},
};

/// The decoded contents of a file, without its blocks.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) header: FileHeader,
    /// In order of their numbers.
    pub(super) segments: Vec<Arc<Segment>>,
    /// Deletes whose rows are still in the segments.
    pub(super) deletes: DeleteLog,
}

/// Reads a file. The inner error means that its contents are corrupt, or that another version wrote them.
pub(super) fn load(
    txn: &ReadTransaction,
    chunk: ChunkId,
) -> Result<Result<Loaded, Error>, redb::Error> {
    let header = match read_header(txn, chunk)? {
        Ok(header) => header,
        Err(error) => return Ok(Err(error)),
    };
    let mut segments = Vec::new();
    for row in txn.open_table(tables::SEGMENTS)?.iter()? {
        let (key, value) = row?;
        let id = key.value().try_into().ok().map(u64::from_be_bytes);
        let body = tables::unframe(key.value(), value.value());
        let Some((segment, body)) = id.zip(body) else {
            return Ok(Err(damaged(chunk, "the header of a segment is corrupt")));
        };
        let key = SegmentKey { file: header.manifest.file, segment };
        match Segment::open(key, body) {
            Ok(segment) => segments.push(Arc::new(segment)),
            Err(error) => return Ok(Err(segment_error(chunk, error))),
        }
    }
    let deletes = read_deletes(txn, &header)?;
    let wrong = || damaged(chunk, "the list of its deletes is corrupt");
    Ok(deletes.map(|deletes| Loaded { header, segments, deletes }).ok_or_else(wrong))
}

fn damaged(chunk: ChunkId, what: &str) -> Error {
    Error::Damaged { chunk, what: what.to_owned() }
}

/// Reads the header of a file. The inner error is as in [`load`].
pub(super) fn read_header(
    txn: &ReadTransaction,
    chunk: ChunkId,
) -> Result<Result<FileHeader, Error>, redb::Error> {
    let table = txn.open_table(tables::HEADER)?;
    let Some(row) = table.get(tables::HEADER_KEY)? else {
        return Ok(Err(damaged(chunk, "its file has no header")));
    };
    let wrong = || damaged(chunk, "the header of its file is corrupt");
    let body = tables::unframe(tables::HEADER_KEY, row.value());
    let Some((body, format)) = body.and_then(|body| Some((body, tables::format_of(body)?))) else {
        return Ok(Err(wrong()));
    };
    if let Err(what) = tables::check_format(format, tables::FORMAT) {
        return Ok(Err(Error::Unsupported { chunk, what: format!("its file has an {what}") }));
    }
    Ok(rmp_serde::from_slice(body).map_err(|_| wrong()))
}

/// Reads the deletes; `None` if they are corrupt.
fn read_deletes(
    txn: &ReadTransaction,
    header: &FileHeader,
) -> Result<Option<DeleteLog>, redb::Error> {
    let Ok(deletes) = DeleteLog::of(&header.deletes) else { return Ok(None) };
    let table = match txn.open_table(tables::DELETES) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Some(deletes)),
        Err(error) => return Err(error.into()),
    };
    for row in table.iter()? {
        let (key, value) = row?;
        let run = tables::unpack::<DeleteRun>(key.value(), value.value());
        if run.is_none_or(|run| deletes.add_run(&run).is_err()) {
            return Ok(None);
        }
    }
    Ok(Some(deletes))
}
