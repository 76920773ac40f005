-- Steps for TimescaleDB's objects. $3 is the replication factor that the user wants, $4 the number of data nodes, $5 is
-- true if jobs keep their owners, and $6 if they are paused.
, jobs AS (
    SELECT j.job_id, j.proc_name, j.config, j.schedule_interval, j.max_runtime, j.max_retries, j.retry_period, j.scheduled, s.name, s.needs,
        format('%I.%I', j.proc_schema, j.proc_name) AS routine, j.proc_schema ~ '^_timescaledb_' AS is_policy, to_jsonb(b) AS extra,
        CASE WHEN isfinite(j.next_start) AND j.scheduled THEN j.next_start END AS next_start,
        (SELECT rolname FROM pg_roles WHERE j.owner::text IN (rolname, quote_ident(rolname)) AND NOT rolsuper AND $5) AS owner
    FROM timescaledb_information.jobs j JOIN _timescaledb_catalog.bgw_job b ON b.id = job_id
        LEFT JOIN _timescaledb_catalog.hypertable h ON h.id = b.hypertable_id
        LEFT JOIN stores s ON (s.hypertable_schema, s.hypertable_name) = (schema_name, table_name)
    WHERE job_id >= 1000 AND (s.name IS NOT NULL OR j.proc_schema IN (SELECT nspname FROM schemas))
), calls AS (
    SELECT j.*, CASE WHEN NOT is_policy THEN 'add_job' WHEN proc_name = 'policy_retention' THEN 'add_retention_policy'
            WHEN proc_name = 'policy_compression' THEN 'add_compression_policy'
            WHEN proc_name = 'policy_refresh_continuous_aggregate' THEN 'add_continuous_aggregate_policy' END AS function,
        concat_ws(', ', quote_literal(CASE WHEN is_policy THEN name ELSE routine END),
            'schedule_interval => INTERVAL ' || quote_literal(schedule_interval),
            'initial_start => timestamptz ' || quote_literal(nullif(extra ->> 'initial_start', '-infinity')),
            'timezone => ' || quote_literal(extra ->> 'timezone'),
            CASE WHEN is_policy THEN (
                SELECT string_agg(key || ' => ' || CASE jsonb_typeof(value) WHEN 'string' THEN 'INTERVAL ' || quote_literal(value #>> '{}') ELSE value::text END, ', ')
                FROM jsonb_each(config) WHERE jsonb_typeof(value) NOT IN ('array', 'object') AND key IN ('drop_after', 'drop_created_before', 'compress_after',
                    'compress_created_before', 'start_offset', 'end_offset', 'buckets_per_batch', 'max_batches_per_execution', 'refresh_newest_first')
            ) ELSE nullif(concat_ws(', ', 'config => ' || quote_literal(config), 'owner => ' || quote_literal(owner),
                'job_name => ' || quote_literal(nullif(regexp_replace(extra ->> 'application_name', ' \[\d+\]$', ''), 'User-Defined Action')),
                'check_config => ' || quote_literal(quote_ident(extra ->> 'check_schema') || '.' || quote_ident(extra ->> 'check_name'))), '') END
        ) AS arguments
    FROM jobs j
), chosen AS (
    -- Without a segmentby of the user, TimescaleDB chooses one for each chunk.
    SELECT hypertable, string_to_array(mode() WITHIN GROUP (ORDER BY segmentby), ',') AS segmentby
    FROM timescaledb_information.chunk_columnstore_settings AS settings GROUP BY hypertable
), steps (stage, rank, label, needs, sql) AS (
    SELECT 'hypertables', 0::int8, 'hyper' || label, label, format('SELECT create_hypertable(%L, %L, chunk_time_interval => %s, create_default_indexes => false%s)',
        name, column_name, width, ', replication_factor => ' || coalesce($3::int, CASE WHEN replicas > 0 THEN least(replicas, $4::int) END))
    FROM hypertables JOIN times USING (hypertable_schema, hypertable_name)
    UNION ALL
    SELECT 'hypertables', dimension_number, format('dimension %I of %s', column_name, name), 'hyper' || label,
        format('SELECT add_dimension(%L, %L, %s)', name, column_name, coalesce('number_partitions => ' || num_partitions, 'chunk_time_interval => ' || width))
    FROM hypertables JOIN dimensions USING (hypertable_schema, hypertable_name) WHERE dimension_number > 1
    UNION ALL
    SELECT 'columns', 0, 'integer_now function of ' || name, 'hyper' || label,
        format('SELECT set_integer_now_func(%L, %L)', name, format('%I.%I', integer_now_func_schema, integer_now_func))
    FROM hypertables JOIN times USING (hypertable_schema, hypertable_name) WHERE integer_now_func IS NOT NULL
    UNION ALL
    SELECT 'dependents', oid::int8, label, NULL,
        format('CREATE MATERIALIZED VIEW %s (%s) WITH (timescaledb.continuous, timescaledb.materialized_only = %s, timescaledb.chunk_interval = %L) AS %s WITH NO DATA',
            name, (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM columns WHERE attrelid = oid),
            materialized_only::text, coalesce(time_interval::text, integer_interval::text), rtrim(view_definition, ';'))
    FROM aggregates JOIN times USING (hypertable_schema, hypertable_name)
    UNION ALL
    SELECT 'details', 0, 'compression of ' || name, needs, format('ALTER %s %s SET (%s)', kind, name, concat_ws(', ', 'timescaledb.compress',
        'timescaledb.compress_segmentby = ' || quote_literal(coalesce(
            string_agg(quote_ident(attname), ', ' ORDER BY segmentby_column_index) FILTER (WHERE segmentby_column_index > 0),
            (SELECT string_agg(quote_ident(part), ', ') FROM chosen, unnest(segmentby) AS part
                WHERE hypertable = stores.oid AND array_position(array_agg(attname::text), part) IS NULL))),
        'timescaledb.compress_orderby = ' || quote_literal(string_agg(
            quote_ident(attname) || CASE WHEN orderby_asc THEN ' ASC' ELSE ' DESC' END || CASE WHEN orderby_nullsfirst THEN ' NULLS FIRST' ELSE ' NULLS LAST' END,
            ', ' ORDER BY orderby_column_index) FILTER (WHERE orderby_column_index > 0))))
    FROM stores LEFT JOIN timescaledb_information.compression_settings USING (hypertable_schema, hypertable_name)
    WHERE compression_enabled GROUP BY oid, name, needs, kind
    UNION ALL
    SELECT 'compression', 0, 'compressed chunks of ' || name, 'compression of ' || name,
        format('SELECT compress_chunk(chunk) FROM show_chunks(%L, older_than => %s) AS chunk', name,
            coalesce('timestamptz ' || quote_literal(max(range_end)), max(range_end_integer)::text))
    FROM stores JOIN timescaledb_information.chunks USING (hypertable_schema, hypertable_name) WHERE is_compressed GROUP BY name
    UNION ALL
    SELECT 'jobs', job_id, format('job %s (%s)', job_id, CASE WHEN is_policy THEN proc_name || ' on ' || name ELSE routine END), needs,
        format('SELECT alter_job(%s(%s), scheduled => %s, max_runtime => INTERVAL %L, max_retries => %s, retry_period => INTERVAL %L, fixed_schedule => %s%s)',
            function, arguments, (scheduled AND NOT $6)::text, max_runtime, max_retries, retry_period, coalesce(extra ->> 'fixed_schedule', 'false'),
            ', next_start => timestamptz ' || quote_literal(next_start))
    FROM calls WHERE function IS NOT NULL
)
SELECT stage, label, needs, sql FROM steps ORDER BY rank, label
