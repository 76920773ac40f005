-- The times at which to cut each hypertable and continuous aggregate: the starts of its chunks, and more within those of over $3 bytes.
-- A chunk on a data node shows no size. The present one is cut all the same, so that a further run copies only its end.
, slices AS (
    SELECT hypertable_schema, hypertable_name, range_start, range_end, range_start_integer, range_end_integer,
        CASE WHEN sum(pg_relation_size(chunk)) = 0 AND now() BETWEEN range_start AND range_end THEN 32
            ELSE least(64, 1 + sum(pg_relation_size(chunk))::int8 / $3) END AS parts
    FROM timescaledb_information.chunks, to_regclass(format('%I.%I', chunk_schema, chunk_name)) AS chunk GROUP BY 1, 2, 3, 4, 5, 6
)
SELECT oid, quote_ident(column_name), coalesce(replicas > 0, false),
    ARRAY(
        SELECT coalesce(number::text, CASE column_type WHEN 'date'::regtype THEN time::date::text
            -- The source refuses a bound without the bits of version 7 and of its variant.
            WHEN 'uuid'::regtype THEN rpad(lpad(to_hex(greatest(0, extract(epoch FROM time) * 1000)::int8), 12, '0') || '70008', 32, '0') ELSE time::text END)
        FROM (
            SELECT DISTINCT range_start + (range_end - range_start) / parts * part AS time,
                range_start_integer + div(range_end_integer::numeric - range_start_integer, parts) * part AS number
            FROM slices s, generate_series(0, parts - 1) AS part
            WHERE (s.hypertable_schema, s.hypertable_name) = (h.hypertable_schema, h.hypertable_name) AND partitioning_func IS NULL
                AND coalesce(isfinite(range_start) AND isfinite(range_end), range_end_integer < 9223372036854775807 AND range_start_integer > -9223372036854775807)
        ) AS starts ORDER BY time, number OFFSET 1
    )
FROM stores h JOIN times USING (hypertable_schema, hypertable_name)
WHERE (oid, column_name) IN (SELECT attrelid, attname FROM columns)
