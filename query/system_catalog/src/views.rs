//! Information views: `timescaledb_information.*`, `information_schema.*` and the commonly used parts of
//! `_timescaledb_catalog` read a catalog image; `hypertide.*` also reads the Raft leader's status.
//!
//! `pg_stat_activity` and `pg_locks` are built here as well. The rows of a view are computed when a statement uses it. Columns are those
//! of TimescaleDB 2.13 and PostgreSQL; the schema `hypertide` has its own.

pub mod activity;
pub(super) mod archive;
pub mod caggs;
pub(super) mod cluster;
pub(super) mod columnstore;
pub mod cursors;
pub(super) mod definitions;
pub(super) mod grants;
pub(super) mod information;
pub mod jobs;
pub mod locks;
pub(super) mod statistics;
pub mod timescale;
pub(super) mod timescale_catalog;

use super::typed_row::signed;

/// Converts a time or duration of the catalog to the value of a cell.
pub fn to_micros(ms: u64) -> i64 {
    signed(ms).saturating_mul(1000)
}
