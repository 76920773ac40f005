-- The questions by which Metabase learns a schema and its values, and queries like those of its editor.
SET SESSION TIMEZONE TO 'Europe/Berlin';
SELECT relname, relkind, obj_description(oid, 'pg_class'), n_live_tup >= 0, has_any_column_privilege(current_user, oid, 'select')
FROM pg_class LEFT JOIN pg_stat_user_tables USING (relname) WHERE relnamespace = 'plant'::regnamespace AND relkind IN ('r', 'v', 'm');
SELECT table_name, column_name, ordinal_position, udt_schema, udt_name, column_default, is_nullable, is_identity,
    col_description(format('%I.%I', table_schema, table_name)::regclass, ordinal_position)
FROM information_schema.columns WHERE table_schema = 'plant';
SELECT table_name, column_name, constraint_type
FROM information_schema.key_column_usage NATURAL JOIN information_schema.table_constraints WHERE table_schema = 'plant';
SELECT attname, atttypid::regtype::text FROM pg_attribute WHERE attrelid = 'plant.totals'::regclass AND attnum > 0;
SELECT typname, enumlabel FROM pg_enum JOIN pg_type t ON t.oid = enumtypid;
SELECT attname, confrelid::regclass::text, confkey FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
WHERE contype = 'f'::char;
SELECT pg_get_indexdef(indexrelid, (information_schema._pg_expandarray(indkey)).n, false) FROM pg_index
WHERE indrelid::regclass::text LIKE 'plant.%' AND pg_get_expr(indpred, indrelid) IS NULL;
SELECT substring(name, 1, 1234), state, (labels #>> ARRAY['size']::text[])::decimal FROM plant.devices LIMIT 10000;
SELECT count(*) BETWEEN 50 AND 250 FROM plant.readings TABLESAMPLE BERNOULLI (50);
SELECT CAST(time AS date), state, count(*), percentile_cont(0.5) WITHIN GROUP (ORDER BY value)
FROM plant.readings LEFT JOIN plant.devices ON id = device
WHERE state = CAST('on' AS "plant"."state") AND time < date_trunc('week', now() + INTERVAL '1 day') GROUP BY 1, 2;
SELECT floor(value / 50.0) * 50.0, sum(count(*)) OVER (ORDER BY floor(value / 50.0) * 50.0 ROWS UNBOUNDED PRECEDING)
FROM plant.readings GROUP BY 1;
