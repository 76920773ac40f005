//! Functions of extensions that are not supported. Their error must not look like that of a typo.

use crate::Error;

/// Names of functions, with a hint for their callers.
pub const REFUSED_FUNCTIONS: &[(&[&str], &str)] = &[
    (
        &["add_compaction_policy", "remove_compaction_policy"],
        "Data nodes compact chunks by themselves.",
    ),
    (
        &["merge_chunks", "merge_chunks_concurrently", "split_chunk", "set_adaptive_chunking"],
        "set_chunk_time_interval changes the size of new chunks.",
    ),
    (&["attach_chunk", "detach_chunk"], "Copy the rows with INSERT … SELECT."),
    (
        &["distributed_exec", "subscription_exec"],
        "Run the statement itself; it applies to the whole cluster.",
    ),
    (&["create_distributed_restore_point"], "Use \"hypertide backup create\"."),
    (&["time_bucket_ng"], "Use time_bucket, which takes months and time zones."),
    (&["tdigest"], "Use percentile_agg or uddsketch."),
    (&["gauge_agg"], "Use first, last and stats_agg."),
    (&["state_agg", "heartbeat_agg"], "Compute the durations with the window function lead."),
    (&["mcv_agg", "min_n", "max_n", "min_n_by", "max_n_by"], "Use ORDER BY with LIMIT."),
    (&["lttb", "asap_smooth", "timevector"], "Downsample with time_bucket."),
    (&["cagg_migrate"], "Continuous aggregates have only one format."),
    (
        &[
            "pgp_sym_encrypt",
            "pgp_sym_decrypt",
            "pgp_sym_encrypt_bytea",
            "pgp_sym_decrypt_bytea",
            "pgp_pub_encrypt",
            "pgp_pub_decrypt",
            "pgp_pub_encrypt_bytea",
            "pgp_pub_decrypt_bytea",
            "encrypt",
            "decrypt",
            "encrypt_iv",
            "decrypt_iv",
        ],
        "Encrypt in the application.",
    ),
    (&["set_limit", "show_limit"], "Use the setting pg_trgm.similarity_threshold."),
];

/// Functions of PostGIS that have none of its prefixes.
const POSTGIS_FUNCTIONS: [&str; 9] = [
    "addgeometrycolumn",
    "dropgeometrycolumn",
    "dropgeometrytable",
    "find_srid",
    "geography",
    "geometry",
    "geometrytype",
    "populate_geometry_columns",
    "updategeometrysrid",
];

/// Returns the error for a function of an extension that is not supported; `None` for other names.
pub fn refuse_timescale_function(name: &str) -> Option<Error> {
    if name.starts_with("st_") || name.starts_with("postgis_") || POSTGIS_FUNCTIONS.contains(&name)
    {
        return Some(Error::unsupported(format_args!("PostGIS function {name}")));
    }
    let (_, hint) = REFUSED_FUNCTIONS.iter().find(|(names, _)| names.contains(&name))?;
    Some(Error::unsupported(format_args!("the function {name}")).with_hint(hint))
}
