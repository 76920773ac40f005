//! The options of CREATE TABLE and ALTER TABLE, with all their names.

use std::{collections::BTreeMap, fmt};

use hypertide_runtime::Error;
use hypertide_sql::{
    parser::table_options::{NamedOption, TABLESPACE_OPTION},
    pg_types::boolean::parse_bool,
};

use super::storage_hints::note_without_effect;
use crate::Session;

const INVALID_PARAMETER_VALUE: &str = "22023";
/// Prefixes of PostgreSQL's storage parameters.
const STORAGE: [&str; 10] = [
    "fillfactor",
    "toast_tuple_target",
    "parallel_workers",
    "autovacuum_",
    "vacuum_",
    "log_autovacuum_",
    "user_catalog_table",
    "toast.",
    "n_distinct",
    "buffering",
];

/// The names of each option after its prefix. Messages use the first.
const OPTION_NAMES: [(OwnOption, &[&str]); 16] = [
    (OwnOption::Hypertable, &["hypertable"]),
    (OwnOption::PartitionColumn, &["partition_column", "partitioning_column"]),
    (OwnOption::DefaultIndexes, &["create_default_indexes"]),
    (OwnOption::ChunkSchema, &["associated_schema"]),
    (OwnOption::ChunkPrefix, &["associated_table_prefix"]),
    (OwnOption::ChunkInterval, &["chunk_interval"]),
    (OwnOption::Compress, &["compress", "columnstore", "enable_columnstore"]),
    (OwnOption::SegmentBy, &["compress_segmentby", "segmentby", "segment_by"]),
    (OwnOption::OrderBy, &["compress_orderby", "orderby", "order_by"]),
    (OwnOption::MergeInterval, &["compress_chunk_time_interval", "compress_chunk_interval"]),
    (OwnOption::SparseIndex, &["sparse_index", "index", "compress_index", "compress_sparse_index"]),
    (OwnOption::DirectCompress, &["direct_compress"]),
    (OwnOption::DirectSchedule, &["direct_compress_schedule_interval"]),
    (OwnOption::RefreshColumn, &["granular_refresh_column"]),
    (OwnOption::RefreshStart, &["granular_refresh_start_offset"]),
    (OwnOption::RefreshEnd, &["granular_refresh_end_offset"]),
];

/// An option of TimescaleDB. Those before [`Self::ChunkInterval`] exist only in CREATE TABLE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OwnOption {
    Hypertable,
    PartitionColumn,
    DefaultIndexes,
    ChunkSchema,
    ChunkPrefix,
    ChunkInterval,
    Compress,
    SegmentBy,
    OrderBy,
    MergeInterval,
    SparseIndex,
    DirectCompress,
    DirectSchedule,
    RefreshColumn,
    RefreshStart,
    RefreshEnd,
}

impl OwnOption {
    /// Returns the reason why the option has no effect; `None` if it has one.
    fn ignored_because(self) -> Option<&'static str> {
        match self {
            Self::MergeInterval => Some("chunks are compressed one by one, not merged"),
            Self::SparseIndex => {
                Some("blocks get min/max statistics and Bloom filters by themselves")
            }
            Self::DirectCompress | Self::DirectSchedule => {
                Some("new rows are always stored in compressed columns")
            }
            Self::RefreshColumn | Self::RefreshStart | Self::RefreshEnd => {
                Some("a refresh finds the changed rows by itself")
            }
            Self::Hypertable
            | Self::PartitionColumn
            | Self::DefaultIndexes
            | Self::ChunkSchema
            | Self::ChunkPrefix
            | Self::ChunkInterval
            | Self::Compress
            | Self::SegmentBy
            | Self::OrderBy => None,
        }
    }
}

impl fmt::Display for OwnOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = OPTION_NAMES
            .iter()
            .find(|(option, _)| option == self)
            .and_then(|(_, names)| names.first());
        write!(f, "timescaledb.{}", name.expect("each option has a name"))
    }
}

/// The options of a statement.
#[derive(Clone, Debug, Default)]
pub(crate) struct GivenOptions {
    /// Those of TimescaleDB, with their values.
    pub(crate) own: BTreeMap<OwnOption, Option<String>>,
    /// Those of PostgreSQL.
    pub(crate) storage: Vec<NamedOption>,
}

impl GivenOptions {
    /// Reads the options of CREATE TABLE. Refuses unknown ones.
    pub(crate) fn of_create(options: &[NamedOption]) -> Result<Self, Error> {
        let mut given = Self::default();
        for (name, value) in options {
            let own = own_name(name)
                .and_then(|own| OPTION_NAMES.iter().find(|(_, names)| names.contains(&own)));
            if let Some((option, _)) = own {
                if given.own.insert(*option, value.clone()).is_some() {
                    return Err(Error::of(
                        INVALID_PARAMETER_VALUE,
                        format_args!("parameter \"{name}\" specified more than once"),
                    ));
                }
            } else if name == "oids" {
                if read_flag(name, value.as_deref())? {
                    return Err(Error::unsupported("a table WITH OIDS"));
                }
            } else if name != TABLESPACE_OPTION
                && !STORAGE.iter().any(|known| name.starts_with(known))
            {
                return Err(unrecognized(name));
            } else {
                given.storage.push((name.clone(), value.clone()));
            }
        }
        Ok(given)
    }

    /// Reads the options of ALTER TABLE, which are all of PostgreSQL or all of TimescaleDB.
    pub(crate) fn of_alter(options: &[NamedOption]) -> Result<Self, Error> {
        let given = Self::of_create(options)?;
        if let Some(option) = given.own.keys().find(|option| **option < OwnOption::ChunkInterval) {
            return Err(unrecognized(option)
                .with_hint("Use it in CREATE TABLE, or call create_hypertable."));
        }
        if !given.own.is_empty() && !given.storage.is_empty() {
            return Err(Error::of("0A000", "incompatible sub-commands in single statement")
                .with_hint(
                    "Set PostgreSQL options and timescaledb options in separate statements.",
                ));
        }
        Ok(given)
    }

    pub(crate) fn has(&self, option: OwnOption) -> bool {
        self.own.contains_key(&option)
    }

    /// Returns the value of an option, which is empty if only its name was given.
    pub(crate) fn text(&self, option: OwnOption) -> Option<&str> {
        self.own.get(&option).map(|value| value.as_deref().unwrap_or_default())
    }

    /// Returns the value of a boolean option, which is true if only its name was given.
    pub(crate) fn flag(&self, option: OwnOption) -> Result<Option<bool>, Error> {
        self.own.get(&option).map(|value| read_flag(option, value.as_deref())).transpose()
    }

    /// Tells the client about the options that have no effect.
    pub(crate) fn note_ignored(&self, session: &mut Session) {
        if !self.storage.is_empty() {
            let names: Vec<_> = self.storage.iter().map(|(name, _)| name.as_str()).collect();
            note_without_effect(session, names.join(", "));
        }
        for option in self.own.keys() {
            if let Some(reason) = option.ignored_because() {
                let is_missed = *option == OwnOption::MergeInterval;
                let (severity, state) =
                    if is_missed { ("WARNING", "01000") } else { ("NOTICE", "00000") };
                session.notice(severity, state, format_args!("{option} has no effect: {reason}"));
            }
        }
    }
}

/// Returns the name of an option of TimescaleDB without its prefix; `None` for any other.
pub(crate) fn own_name(name: &str) -> Option<&str> {
    name.strip_prefix("timescaledb.").or_else(|| name.strip_prefix("tsdb."))
}

/// Returns the value of a boolean option, which is true if it has none.
pub(crate) fn read_flag(name: impl fmt::Display, value: Option<&str>) -> Result<bool, Error> {
    let Some(text) = value else { return Ok(true) };
    parse_bool(text).ok_or_else(|| {
        Error::of(INVALID_PARAMETER_VALUE, format_args!("invalid value for {name} '{text}'"))
            .with_hint("The value must be a boolean.")
    })
}

fn unrecognized(name: impl fmt::Display) -> Error {
    Error::of(INVALID_PARAMETER_VALUE, format_args!("unrecognized parameter \"{name}\""))
}
