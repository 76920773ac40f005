//! The table of settings, with their defaults.

use std::{borrow::Cow, sync::LazyLock};

use datafusion::common::HashMap;
use hypertide_sql::pg_types::time_zone::ZoneDatabase;

use super::{READ_COMMITTED, SERVER_VERSION, timescale::WITHOUT_EFFECT, values::Kind};

/// Definition of a setting: name, default, accepted values.
pub(super) struct Known(pub(super) &'static str, pub(super) &'static str, pub(super) Kind);

impl Known {
    pub(super) fn default_value(&self) -> &'static str {
        if let Kind::OfNode(read) = self.2 { read() } else { self.1 }
    }
}

const LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"];

/// Every setting, sorted by its name in lower case.
pub(super) static KNOWN: LazyLock<Vec<&Known>> = LazyLock::new(|| {
    let mut all: Vec<&Known> = SETTINGS.iter().chain(WITHOUT_EFFECT).collect();
    all.sort_by_cached_key(|known| known.0.to_ascii_lowercase());
    all
});

/// The settings of PostgreSQL and Hypertide, and those of TimescaleDB that have an effect.
const SETTINGS: &[Known] = &[
    Known("application_name", "", Kind::Text),
    Known("autovacuum", "off", Kind::Fixed),
    Known("backslash_quote", "safe_encoding", Kind::Text),
    Known("block_size", "8192", Kind::Fixed),
    Known("bytea_output", "hex", Kind::Enum(&["hex", "escape"])),
    Known("check_function_bodies", "on", Kind::Bool),
    Known("client_encoding", "UTF8", Kind::Encoding),
    Known("client_min_messages", "notice", Kind::Enum(LEVELS)),
    Known("cursor_tuple_fraction", "0.1", Kind::Text),
    Known("DateStyle", "ISO, MDY", Kind::DateStyle),
    Known("deadlock_timeout", "1s", Kind::Millis),
    Known("default_table_access_method", "heap", Kind::Text),
    Known("default_tablespace", "", Kind::Text),
    Known("default_toast_compression", "pglz", Kind::Enum(&["pglz", "lz4"])),
    Known("default_transaction_deferrable", "off", Kind::Bool),
    Known("default_transaction_isolation", READ_COMMITTED, Kind::Isolation),
    Known("default_transaction_read_only", "off", Kind::Bool),
    Known("default_with_oids", "off", Kind::Off),
    Known("enable_hashjoin", "on", Kind::Bool),
    Known("escape_string_warning", "on", Kind::Bool),
    Known("extra_float_digits", "1", Kind::FloatDigits),
    Known("hypertide.enable_bloom_filters", "on", Kind::Bool),
    Known("hypertide.enable_filter_cache", "on", Kind::Bool),
    Known("hypertide.enable_hedged_reads", "on", Kind::Bool),
    Known("hypertide.enable_in_memory_joins", "on", Kind::Bool),
    Known("hypertide.enable_indexes", "on", Kind::Bool),
    Known("hypertide.enable_lookup_cache", "on", Kind::Bool),
    Known("hypertide.enable_plan_cache", "on", Kind::Bool),
    Known("hypertide.enable_pushdown", "on", Kind::Bool),
    Known("hypertide.enable_statistics", "on", Kind::Bool),
    Known("hypertide.enable_summaries", "on", Kind::Bool),
    Known("hypertide.refuse_unsupported_routines", "off", Kind::Bool),
    Known("hypertide.timescaledb_version", super::TIMESCALEDB_VERSION, Kind::Version),
    Known("hypertide.exchange_min_rows", "200000", Kind::Int(-1, i32::MAX as i64)),
    Known("hypertide.ingest_max_body_bytes", "67108864", Kind::Int(0, i32::MAX as i64)),
    Known("hypertide.ingest_max_columns", "1000", Kind::Int(0, i32::MAX as i64)),
    Known("hypertide.ingest_max_labels", "128", Kind::Int(0, i32::MAX as i64)),
    Known("hypertide.ingest_max_new_chunks", "1024", Kind::Int(0, i32::MAX as i64)),
    Known("hypertide.ingest_max_seconds_ahead", "3600", Kind::Int(0, i32::MAX as i64)),
    Known("hypertide.ingest_max_series_bytes", "16384", Kind::Int(0, i32::MAX as i64)),
    Known("hypertide.ingest_max_tables", "500", Kind::Int(0, i32::MAX as i64)),
    Known(
        "hypertide.read_consistency",
        "linearizable",
        Kind::Enum(&["local", "session", "linearizable"]),
    ),
    Known("hypertide.tzdata_version", "", Kind::OfNode(|| ZoneDatabase::get().version())),
    Known("hypertide.use_caggs", "on", Kind::Bool),
    Known("hypertide.write_id", "", Kind::WriteId),
    Known("idle_in_transaction_session_timeout", "1min", Kind::Millis),
    Known("idle_session_timeout", "0", Kind::Millis),
    Known("in_hot_standby", "off", Kind::Fixed),
    Known("integer_datetimes", "on", Kind::Fixed),
    Known("IntervalStyle", "postgres", Kind::Enum(&["postgres", "postgres_verbose", "iso_8601"])),
    Known("is_superuser", "on", Kind::Fixed),
    Known("jit", "off", Kind::Bool),
    Known("lc_collate", "C", Kind::Fixed),
    Known("lc_ctype", "C", Kind::Fixed),
    Known("lc_messages", "C", Kind::Text),
    Known("lc_monetary", "C", Kind::Text),
    Known("lc_numeric", "C", Kind::Text),
    Known("lc_time", "C", Kind::Text),
    Known("lock_timeout", "0", Kind::Millis),
    Known("log_destination", "stderr", Kind::Fixed),
    Known(super::LOG_DURATION, "1s", Kind::OptionalMillis),
    Known(super::LOG_STATEMENT, "ddl", Kind::Enum(&["none", "ddl", "mod", "all"])),
    Known("logging_collector", "off", Kind::Fixed),
    Known("maintenance_work_mem", "64MB", Kind::Text),
    Known("max_connections", "500", Kind::Fixed),
    Known("max_identifier_length", "63", Kind::Fixed),
    Known("max_index_keys", "32", Kind::Fixed),
    Known("max_prepared_transactions", "0", Kind::Fixed),
    Known("password_encryption", "scram-sha-256", Kind::Enum(&["scram-sha-256"])),
    Known("pg_trgm.similarity_threshold", "0.3", Kind::Fraction),
    Known("pg_trgm.strict_word_similarity_threshold", "0.5", Kind::Fraction),
    Known("pg_trgm.word_similarity_threshold", "0.6", Kind::Fraction),
    Known("plpgsql.check_asserts", "on", Kind::Bool),
    Known("plpgsql.extra_errors", "none", Kind::Enum(&["none"])),
    Known("plpgsql.extra_warnings", "none", Kind::Enum(&["none"])),
    Known("plpgsql.print_strict_params", "off", Kind::Bool),
    Known("plpgsql.variable_conflict", "error", Kind::Enum(&["error"])),
    Known("quote_all_identifiers", "off", Kind::Bool),
    Known("role", "none", Kind::Text),
    Known("row_security", "on", Kind::Bool),
    Known("search_path", "\"$user\", public", Kind::Text),
    Known("server_encoding", "UTF8", Kind::Fixed),
    Known("server_version", SERVER_VERSION, Kind::Fixed),
    Known("server_version_num", "150000", Kind::Fixed),
    Known("session_authorization", "", Kind::Text),
    Known(super::REPLICATION_ROLE, "origin", Kind::Enum(&["origin", "replica", "local"])),
    Known("standard_conforming_strings", "on", Kind::Enum(&["on", "off"])),
    Known("statement_timeout", "0", Kind::Millis),
    Known("synchronize_seqscans", "on", Kind::Bool),
    Known("superuser_reserved_connections", "3", Kind::Fixed),
    Known("synchronous_commit", "on", Kind::Text),
    Known("TimeZone", "UTC", Kind::Zone),
    Known("timescaledb.default_chunk_time_interval", "", Kind::Interval),
    Known(
        "timescaledb.hypertable_distributed_default",
        "auto",
        Kind::Enum(&["auto", "local", "distributed"]),
    ),
    Known("timescaledb.hypertable_replication_factor_default", "2", Kind::Int(1, 32_767)),
    Known(super::JOBS_STOPPED, "off", Kind::Bool),
    Known("track_activities", "on", Kind::Fixed),
    Known("track_counts", "on", Kind::Fixed),
    Known("track_io_timing", "off", Kind::Fixed),
    Known("transaction_deferrable", "off", Kind::Bool),
    Known("transaction_isolation", READ_COMMITTED, Kind::Isolation),
    Known("transaction_read_only", "off", Kind::Bool),
    Known("transaction_timeout", "0", Kind::Enum(&["0"])),
    Known("transform_null_equals", "off", Kind::Off),
    Known("work_mem", "4MB", Kind::Text),
    Known("xmloption", "content", Kind::Text),
];

pub(super) fn known(name: &str) -> Option<&'static Known> {
    static BY_NAME: LazyLock<HashMap<String, &Known>> = LazyLock::new(|| {
        KNOWN.iter().map(|known| (known.0.to_ascii_lowercase(), *known)).collect()
    });
    BY_NAME.get(folded(name).as_ref()).copied()
}

/// Returns a name in lower case. Each statement reads many settings, so this avoids a copy where it can.
pub(super) fn folded(name: &str) -> Cow<'_, str> {
    match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => name.to_ascii_lowercase().into(),
        false => name.into(),
    }
}
