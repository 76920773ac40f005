/*
## Functions for hypertables, jobs and nodes

Each can be called with SELECT or CALL. An argument with `=` is optional.

| Function | Arguments | Result | Description |
|---|---|---|---|
*/
SELECT format('| `%s` | %s | %s | %s |', proname,
    replace(regexp_replace(arguments, '(, )?OUT .*|::[^,]+', '', 'g'), ' DEFAULT ', ' = '),
    replace(pg_get_function_result(oid), 'record',
        format('(%s)', regexp_replace(substring(arguments FROM 'OUT .*'), 'OUT (\S+) [^,]+', '\1', 'g'))),
    obj_description(oid, 'pg_proc')) AS line
FROM (SELECT oid, proname, pg_get_function_arguments(oid) AS arguments FROM pg_proc) AS functions WHERE oid >= 2000000000 ORDER BY proname

/*
## Functions for time series

| Function | Arguments and result |
|---|---|
*/
SELECT format('| `%s`%s | %s |', proname, CASE prokind WHEN 'a' THEN ' (aggregate)' END, string_agg(
    format('(%s) → %s', replace(regexp_replace(pg_get_function_arguments(oid), '::[^,]+', '', 'g'), ' DEFAULT ', ' = '),
        pg_get_function_result(oid)), '<br>' ORDER BY oid)) AS line
FROM pg_proc WHERE pronamespace = 'public'::regnamespace AND oid < 2000000000
GROUP BY proname, prokind ORDER BY proname, prokind

/*
## Views

| View | Columns |
|---|---|
*/
SELECT format('| `%s.%s` | %s |', nspname, relname, string_agg(attname, ', ' ORDER BY attnum)) AS line
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid
WHERE nspname NOT IN ('information_schema', 'pg_catalog')
GROUP BY nspname, relname ORDER BY nspname DESC, relname
