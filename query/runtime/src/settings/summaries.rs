//! Categories and short descriptions of the settings, for `pg_settings` and SHOW ALL.

/// Each category with the names and descriptions of its settings.
#[rustfmt::skip]
const SUMMARIES: &[(&str, &[(&str, &str)])] = &[
    ("Statements", &[
        ("application_name", "Name of the client in pg_stat_activity."),
        ("client_min_messages", "Lowest level of the messages that the client receives."),
        ("hypertide.refuse_unsupported_routines", "Makes unsupported SQL in a new routine an error instead of a warning."),
        ("hypertide.timescaledb_version", "Version of the extension timescaledb in pg_extension."),
        ("idle_session_timeout", "Time for which a session may be idle outside of a transaction."),
        ("pg_trgm.similarity_threshold", "Least similarity that satisfies the operator %."),
        ("pg_trgm.strict_word_similarity_threshold", "Least similarity that satisfies the operators <<% and %>>."),
        ("pg_trgm.word_similarity_threshold", "Least similarity that satisfies the operators <% and %>."),
        ("log_min_duration_statement", "Time from which a statement is logged; -1 for never."),
        ("log_statement", "Kinds of statements that are logged."),
        ("row_security", "If off, a query to which a policy would apply fails."),
        ("search_path", "Schemas in which names without a schema are looked up."),
        ("statement_timeout", "Time limit of a statement."),
        ("timescaledb.default_chunk_time_interval", "Chunk interval of a new hypertable that names none."),
        ("timescaledb.hypertable_distributed_default", "Decides whether create_hypertable distributes a table."),
        ("timescaledb.hypertable_replication_factor_default", "Replication factor of a new hypertable that names none. Unless it is set, the default of the cluster applies."),
        (super::JOBS_STOPPED, "As a setting of a database, keeps the scheduler from starting its jobs."),
    ]),
    ("Formats", &[
        ("bytea_output", "Text form of bytea values."),
        ("client_encoding", "Encoding of the texts that the client sends and receives."),
        ("DateStyle", "Text form of dates, and the order of their fields."),
        ("extra_float_digits", "Floats always have their shortest exact text."),
        ("IntervalStyle", "Text form of intervals."),
        ("standard_conforming_strings", "Backslashes in ordinary literals have no special meaning."),
        ("TimeZone", "Zone in which times are read and shown."),
    ]),
    ("Transactions", &[
        ("deadlock_timeout", "Wait for a lock before the search for a deadlock begins."),
        ("default_transaction_isolation", "Isolation level of new transactions."),
        ("default_transaction_read_only", "Makes new transactions read-only."),
        ("hypertide.read_consistency", "Freshness of the snapshot that a query reads."),
        ("hypertide.write_id", "Id that makes the next write safe to repeat."),
        ("idle_in_transaction_session_timeout", "Time for which a session may be idle within a transaction."),
        ("lock_timeout", "Time limit of a wait for a lock."),
        ("transaction_isolation", "Isolation level of the current transaction."),
        ("transaction_read_only", "Makes the current transaction read-only."),
    ]),
    ("Query Tuning", &[
        ("enable_hashjoin", "Allows hash joins."),
        ("hypertide.enable_bloom_filters", "Lets scans skip blocks by their Bloom filters."),
        ("hypertide.enable_filter_cache", "Lets scans skip blocks in which no row passed the same filter before."),
        ("hypertide.enable_hedged_reads", "Sends a slow fragment to a second replica."),
        ("hypertide.enable_in_memory_joins", "Lets joins on the access node run without spilling."),
        ("hypertide.enable_indexes", "Lets scans of ordinary tables use their keys and indexes."),
        ("hypertide.enable_lookup_cache", "Answers a repeated lookup at the access node while its table is unchanged."),
        ("hypertide.enable_plan_cache", "Reuses the plans of earlier statements."),
        ("hypertide.enable_pushdown", "Runs filters, aggregates and joins on data nodes."),
        ("hypertide.enable_statistics", "Lets the planner sample tables and order joins by their rows."),
        ("hypertide.enable_summaries", "Lets scans answer from zone maps and end early."),
        ("hypertide.exchange_min_rows", "Rows from which data nodes exchange them; 0 for wherever possible, -1 for never."),
        ("hypertide.use_caggs", "Lets queries of a hypertable read its continuous aggregates."),
    ]),
    ("Resource Usage / Collectors", &[
        ("hypertide.ingest_max_body_bytes", "Size of a collector's request, before and after decompression."),
        ("hypertide.ingest_max_columns", "Columns up to which line protocol widens a table."),
        ("hypertide.ingest_max_labels", "Labels or tags of a series."),
        ("hypertide.ingest_max_new_chunks", "Chunks that a collector's request may create."),
        ("hypertide.ingest_max_seconds_ahead", "Time by which a point may lie in the future."),
        ("hypertide.ingest_max_series_bytes", "Size of the labels or tags of a series."),
        ("hypertide.ingest_max_tables", "Tables that line protocol may create in a database."),
    ]),
    ("Connections and Authentication", &[
        ("is_superuser", "Shows whether the current role is a superuser."),
        ("max_connections", "Greatest number of connections to one access node."),
        ("password_encryption", "Method by which passwords are stored."),
        ("plpgsql.check_asserts", "Makes ASSERT test its condition."),
        ("plpgsql.extra_errors", "Further checks that fail a routine."),
        ("plpgsql.extra_warnings", "Further checks that warn in a routine."),
        ("plpgsql.print_strict_params", "Shows the variables in errors of INTO STRICT."),
        ("plpgsql.variable_conflict", "Meaning of a name that a variable and a column have."),
        ("role", "The current role."),
        ("session_authorization", "The role of the session."),
        ("session_replication_role", "Chooses the triggers that fire."),
        ("superuser_reserved_connections", "Number of connections that only superusers get."),
    ]),
    ("Preset Options", &[
        ("autovacuum", "Data nodes compact chunks by themselves, without vacuums."),
        ("block_size", "Unit of pg_class.relpages in bytes."),
        ("hypertide.tzdata_version", "Release of the time zone data."),
        ("in_hot_standby", "Every access node accepts writes."),
        ("integer_datetimes", "Times are whole microseconds."),
        ("lc_collate", "Texts are compared byte by byte."),
        ("lc_ctype", "Locale for classes of characters."),
        ("log_destination", "Destination of the log of a node."),
        ("logging_collector", "Nodes do not manage log files."),
        ("max_identifier_length", "Greatest length of a name in bytes."),
        ("max_index_keys", "Number of index columns that drivers expect at most."),
        ("max_prepared_transactions", "PREPARE TRANSACTION is not supported."),
        ("server_encoding", "Encoding of stored texts."),
        ("server_version", "Version of PostgreSQL that Hypertide follows, and its own."),
        ("server_version_num", "Version of PostgreSQL that Hypertide follows, as a number."),
        ("track_activities", "Sessions appear in pg_stat_activity."),
        ("track_counts", "Access nodes count transactions, scans and changed rows."),
        ("track_io_timing", "Reads and writes of blocks are not timed."),
    ]),
];

/// Returns the category and the description of a setting.
pub fn summarize_setting(name: &str) -> (&'static str, &'static str) {
    let found = SUMMARIES.iter().find_map(|(category, settings)| {
        settings.iter().find(|(known, _)| *known == name).map(|(_, summary)| (*category, *summary))
    });
    found.unwrap_or((
        "Compatibility",
        "Accepted for programs that set it in PostgreSQL or TimescaleDB.",
    ))
}
