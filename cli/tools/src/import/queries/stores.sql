-- The relations that store the rows of the tables named in $1, as JSON for `RowStore`. This also runs on data nodes.
-- pg_inherits decides which chunks there are: one that TimescaleDB's view does not describe counts for all times.
WITH RECURSIVE tables AS (
    SELECT c.oid, name, name = ANY ($2::text[]) AS is_hypertable FROM unnest($1::text[]) AS name JOIN pg_class c ON c.oid = to_regclass(name)
), names AS MATERIALIZED (
    SELECT c.oid, nspname::text, relname::text, c.oid::regclass::text AS name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'f')
), chunks AS MATERIALIZED (
    SELECT r.oid AS chunk,
        coalesce((v ->> 'range_start')::timestamptz::text, v ->> 'range_start_integer') AS start,
        coalesce((v ->> 'range_end')::timestamptz::text, v ->> 'range_end_integer') AS "end", (v ->> 'is_compressed')::bool AS is_compressed
    FROM timescaledb_information.chunks AS listed, to_jsonb(listed) AS v, names r WHERE (nspname, relname) = (v ->> 'chunk_schema', v ->> 'chunk_name')
), catalog AS MATERIALIZED (
    SELECT v ->> 'id' AS id, v ->> 'compressed_chunk_id' AS compressed_id, r.oid
    FROM _timescaledb_catalog.chunk AS listed, to_jsonb(listed) AS v, names r WHERE (nspname, relname) = (v ->> 'schema_name', v ->> 'table_name')
), compressed (chunk, oid) AS (
    SELECT a.oid, b.oid FROM catalog a JOIN catalog b ON b.id = a.compressed_id
    UNION
    SELECT a.oid, b.oid
    FROM _timescaledb_catalog.compression_settings AS listed, to_jsonb(listed) AS v, names a, names b
    WHERE (a.name, b.name) = (v ->> 'relid', v ->> 'compress_relid')
), stores (root, chunk, oid) AS (
    SELECT oid, NULL::oid, oid FROM tables
    UNION ALL SELECT oid, inhrelid, inhrelid FROM tables JOIN pg_inherits ON inhparent = oid WHERE is_hypertable
    UNION ALL SELECT t.oid, chunk, c.oid FROM tables t JOIN pg_inherits ON inhparent = t.oid JOIN compressed c ON chunk = inhrelid
), types (root, oid) AS (
    SELECT oid, reltype FROM tables JOIN pg_class USING (oid)
    UNION
    SELECT root, unnest(ARRAY[typbasetype, typelem] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0)
        || ARRAY(SELECT rngsubtype FROM pg_range r WHERE t.oid IN (rngtypid, (to_jsonb(r) ->> 'rngmultitypid')::oid)))
    FROM types JOIN pg_type t USING (oid)
), forms AS (
    -- Columns and labels change the text of a row without a new version. So does any object that a regclass or its like names.
    SELECT root, bool_or(typnamespace = 'pg_catalog'::regnamespace AND typname ~ '^(reg|aclitem)') AS names_objects,
        hashtextextended(string_agg(concat(t.oid,
            ARRAY(SELECT (attnum, attname, atttypid, atttypmod) FROM pg_attribute WHERE attrelid = typrelid ORDER BY attnum),
            ARRAY(SELECT enumlabel FROM pg_enum e WHERE enumtypid = t.oid ORDER BY e.oid)), ' ' ORDER BY t.oid), 0) AS form
    FROM types JOIN pg_type t USING (oid) GROUP BY root
), page_reader AS MATERIALIZED (
    SELECT p.oid::regproc AS function, proargtypes[2]::regtype AS page_type
    FROM pg_proc p JOIN pg_depend ON (classid, objid, deptype) = (p.tableoid, p.oid, 'e') JOIN pg_extension e ON e.oid = refobjid
    WHERE (extname, proname, pronargs) = ('pageinspect', 'get_raw_page', 3) AND current_setting('is_superuser')::bool AND NOT pg_is_in_recovery()
)
SELECT json_build_object(
    'table', t.name, 'chunk', chunk::regclass::text, 'range', json_build_object('start', start, 'end', "end"),
    'relation', CASE relkind WHEN 'p' THEN '' ELSE 'ONLY ' END || c.oid::regclass, 'is_foreign', relkind = 'f',
    -- A crash, which resets the archiver's statistics, or a restore can undo transactions, and their ids are then used again.
    'identity', concat_ws(' ', pg_postmaster_start_time(), (SELECT stats_reset FROM pg_stat_archiver), current_setting('lc_monetary'),
        form, c.oid, relfilenode, is_compressed),
    -- The map of an unlogged table has no LSNs. Naming the table locks it, so that VACUUM does not truncate the map meanwhile.
    'map_query', (
        SELECT format('SELECT pg_relation_filenode(%1$L), (pg_relation_size(%1$L) / %2$s)::oid, ARRAY('
                'SELECT %3$s(%1$L::text, ''vm''::text, page::%4$s) FROM generate_series(0, pg_relation_size(%1$L, ''vm'') / %2$s - 1) AS page'
            '), EXISTS (SELECT FROM ONLY %1$s WHERE false)', c.oid::regclass, current_setting('block_size'), function, page_type)
        FROM page_reader WHERE (relkind, relpersistence) = ('r', 'p')
    ),
    'files', coalesce(files.list, '[]'),
    'has_versions', coalesce(files.are_heaps AND NOT names_objects AND (is_compressed IS NOT TRUE OR chunk IN (SELECT chunk FROM compressed))
        AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid), false)
)::text
FROM stores s JOIN tables t ON t.oid = root JOIN forms USING (root) JOIN pg_class c ON c.oid = s.oid LEFT JOIN chunks USING (chunk), LATERAL (
    SELECT bool_and(amname IS NOT DISTINCT FROM 'heap') AS are_heaps,
        json_agg(json_build_array(f.oid::int8, concat_ws(' ', f.relfilenode, pg_relation_size(f.oid))) ORDER BY f.oid) AS list
    FROM pg_class f LEFT JOIN pg_am a ON a.oid = f.relam
    WHERE f.oid = ANY (c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid))) AND f.relkind <> 'p'
) AS files
