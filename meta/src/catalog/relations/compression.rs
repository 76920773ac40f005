//! Compression settings of hypertables, and the compression state of their chunks.
//!
//! The catalog records the settings, the requests and the results. The data nodes do the work, each on its own
//! replicas.

use std::fmt;

use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    schema::Key,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Chunk, Hypertable, Outcome, Reject, Table, apply::Step};

/// Compression settings of a hypertable.
///
/// - No column occurs twice in the two lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compression {
    /// Columns that group the rows: rows with equal values are stored together.
    pub segment_by: Vec<String>,
    /// Sort order within a group. If empty, rows are sorted by time, latest first.
    pub order_by: Vec<OrderBy>,
    /// Width of the time range that is compressed together, in the unit of the time column.
    pub chunk_interval: Option<i64>,
}

/// A column of a sort order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OrderBy {
    /// The column.
    pub column: String,
    /// True to sort in descending order.
    pub descending: bool,
    /// True to put nulls first.
    pub nulls_first: bool,
}

/// Result of compressing a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compressed {
    /// The last commit that is compressed. Rows of later commits are stored separately.
    pub csn: Csn,
    /// Size of one replica before compression, in bytes.
    pub before_bytes: u64,
    /// Size of one replica after compression, in bytes.
    pub after_bytes: u64,
    /// Time of the compression: milliseconds of log time.
    pub at_ms: u64,
}

/// A request to compress or decompress a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Asked {
    /// Every replica is to compress all commits up to this one; `None` to decompress.
    pub up_to: Option<Csn>,
    /// Time of the request: milliseconds of log time.
    pub at_ms: u64,
}

impl Compression {
    /// Returns true if the settings name the column.
    pub(crate) fn names(&self, column: &str) -> bool {
        let orders = self.order_by.iter().map(|by| &by.column);
        self.segment_by.iter().chain(orders).any(|name| name == column)
    }

    /// Returns the columns of keys that the settings leave out, key by key.
    #[must_use]
    pub fn unused_key_columns<'t>(&self, table: &'t Table) -> Vec<&'t str> {
        let columns = |key: &Key| table.columns.key_positions(key);
        let positions = table.columns.keys.iter().flat_map(columns);
        let names = positions.filter_map(|at| table.columns.columns.get(at));
        let by_time = |name: &str| {
            let made = table.hypertable().filter(|_| self.order_by.is_empty());
            let time = made.and_then(|made| made.dimensions.first());
            time.is_some_and(|time| time.column == name)
        };
        let used = |name: &str| self.names(name) || by_time(name);
        names.map(|column| column.name.as_str()).filter(|name| !used(name)).collect()
    }

    /// Refuses settings that leave out a column of a key, in the cluster versions that have this rule.
    pub(crate) fn check_keys(&self, table: &Table, version: ClusterVersion) -> Result<(), Reject> {
        match self.unused_key_columns(table).first() {
            Some(column) if version < ClusterVersion::TIMESCALE_API => Err(Reject::Compression(
                format!("column \"{column}\" must be used for segmenting or ordering"),
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Renames a column in the settings.
    pub(crate) fn rename(&mut self, column: &str, to: &str) {
        let orders = self.order_by.iter_mut().map(|by| &mut by.column);
        for name in self.segment_by.iter_mut().chain(orders).filter(|name| *name == column) {
            to.clone_into(name);
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "compress(segment_by={}", crate::catalog::display::list(&self.segment_by))?;
        for OrderBy { column, descending, nulls_first } in &self.order_by {
            write!(f, " {column}")?;
            f.write_str(if *descending { " desc" } else { " asc" })?;
            f.write_str(if *nulls_first { " nulls first" } else { "" })?;
        }
        write!(f, ")")
    }
}

impl fmt::Display for Compressed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { csn, before_bytes, after_bytes, .. } = self;
        write!(f, "compressed@{csn}={before_bytes}->{after_bytes}")
    }
}

impl fmt::Display for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.up_to {
            Some(csn) => write!(f, "asked=compressed@{csn}"),
            None => f.write_str("asked=plain"),
        }
    }
}

impl Chunk {
    /// Returns true if compression of the chunk was requested.
    #[must_use]
    pub fn wants_compression(&self) -> bool {
        self.asked.is_some_and(|asked| asked.up_to.is_some())
    }
}

impl Catalog {
    /// Changes the compression settings of a hypertable. Compressed chunks keep their layout until they are compressed
    /// again, and prevent that compression is disabled.
    pub(crate) fn set_compression(
        &mut self,
        id: TableId,
        compression: Option<&Compression>,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let table = self.existing(id)?;
        let made = hypertable_of(table)?;
        if made.compression.as_ref() == compression {
            return Ok(Outcome::Table(Box::new(table.clone()), false));
        }
        let version = self.cluster_version();
        let needs_plain_chunks = compression.is_none() || version < ClusterVersion::TIMESCALE_API;
        if needs_plain_chunks && self.chunks_of(id).any(Chunk::wants_compression) {
            return Err(Reject::Compression(match compression {
                Some(_) => "cannot change configuration on already compressed chunks".to_owned(),
                None => format!(
                    "cannot disable compression on hypertable \"{}\" with compressed chunks",
                    table.name
                ),
            }));
        }
        if let Some(compression) = compression {
            check_columns(table, compression)?;
            compression.check_keys(table, version)?;
        }
        let mut table = table.clone();
        if let Some(made) = table.hypertable_mut() {
            made.compression = compression.cloned();
        }
        self.put_table(table.clone(), step);
        Ok(Outcome::Table(Box::new(table), true))
    }

    /// Requests that chunks be compressed up to their last commit, or decompressed. If one chunk is refused, none is
    /// changed.
    ///
    /// The request is permanent: the leader and any client may carry it out, on every replica. A chunk that is to be
    /// decompressed counts as decompressed at once.
    pub(crate) fn ask_compression(
        &mut self,
        ids: &[ChunkId],
        compress: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut chunks = Vec::with_capacity(ids.len());
        for id in ids {
            let chunk = self.existing_chunk(*id)?;
            if compress {
                self.check_compressed(chunk)?;
            }
            let asked = Asked { up_to: compress.then_some(chunk.last_csn), at_ms: step.at_ms };
            let compressed = chunk.compressed.filter(|_| compress);
            chunks.push(Chunk { asked: Some(asked), compressed, ..chunk.clone() });
        }
        chunks.iter().for_each(|chunk| self.put_chunk(chunk.clone(), step));
        Ok(Outcome::Chunks(chunks))
    }

    /// Refuses a chunk whose table has no compression settings.
    fn check_compressed(&self, chunk: &Chunk) -> Result<(), Reject> {
        let table = self.existing(chunk.table)?;
        if hypertable_of(table)?.compression.is_some() {
            return Ok(());
        }
        Err(Reject::Compression(format!("compression not enabled on \"{}\"", table.name)))
    }

    /// Records the result of compressing a chunk, if the request for it still stands.
    pub(crate) fn set_chunk_compressed(
        &mut self,
        id: ChunkId,
        (before_bytes, after_bytes): (u64, u64),
        csn: Csn,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let chunk = self.existing_chunk(id)?;
        self.check_compressed(chunk)?;
        if !chunk.wants_compression() {
            let message = format!("chunk \"{}\" is not marked for compression", chunk.name);
            return Err(Reject::Compression(message));
        }
        let csn = csn.min(chunk.last_csn);
        let done = Compressed { csn, before_bytes, after_bytes, at_ms: step.at_ms };
        // A slow reporter must not overwrite a newer result.
        if chunk.compressed.is_some_and(|known| known.csn > csn) {
            return Ok(Outcome::Changed(Vec::new()));
        }
        let chunk = Chunk { compressed: Some(done), ..chunk.clone() };
        self.put_chunk(chunk, step);
        Ok(Outcome::Changed(vec![id]))
    }
}

/// Returns the hypertable properties of a table, or refuses a table that is not a hypertable.
pub(crate) fn hypertable_of(table: &Table) -> Result<&Hypertable, Reject> {
    table.hypertable().ok_or_else(|| Reject::NotHypertable(table.name.clone()))
}

fn check_columns(table: &Table, compression: &Compression) -> Result<(), Reject> {
    let orders = compression.order_by.iter().map(|order| &order.column);
    let mut seen = Vec::new();
    for column in compression.segment_by.iter().chain(orders) {
        if table.columns.column(column).is_none() {
            return Err(Reject::UnknownColumn(column.clone()));
        }
        if seen.contains(&column) {
            let message =
                format!("column \"{column}\" occurs more than once in compression settings");
            return Err(Reject::Compression(message));
        }
        seen.push(column);
    }
    if compression.chunk_interval.is_some_and(|interval| interval <= 0) {
        let message = "compress_chunk_time_interval must be greater than 0".to_owned();
        return Err(Reject::Compression(message));
    }
    Ok(())
}
