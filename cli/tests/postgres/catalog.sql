-- Tables and functions of pg_catalog that describe functions, operators, casts, settings and keys.
CREATE TABLE keyed (a int, b text, c int, PRIMARY KEY (c, a));
SELECT proname, prokind, provolatile, proisstrict, proretset, pronargs, pronargdefaults, prorettype, provariadic FROM pg_proc WHERE proname IN ('date_trunc', 'concat_ws', 'lag', 'bool_or', 'jsonb_each', 'make_interval') ORDER BY oid;
SELECT proname, proargnames, proargmodes, proallargtypes FROM pg_proc WHERE proname IN ('concat_ws', 'jsonb_each', 'make_interval', 'md5') ORDER BY oid;
SELECT proname, pg_get_function_arguments(oid), pg_get_function_identity_arguments(oid), pg_get_function_result(oid) FROM pg_proc WHERE proname IN ('concat_ws', 'jsonb_each', 'jsonb_set', 'make_interval', 'mode', 'percentile_disc', 'rank', 'unnest') AND pronargs < 8 ORDER BY oid;
SELECT p.proname, aggkind, aggnumdirectargs FROM pg_aggregate JOIN pg_proc p ON p.oid = aggfnoid WHERE proname IN ('mode', 'rank', 'every', 'percentile_cont') ORDER BY p.oid;
SELECT oprname, oprkind, oprleft::regtype, oprright::regtype, oprresult::regtype, oprcode::oid FROM pg_operator WHERE oprname IN ('->>', '|/', '%') ORDER BY oid;
SELECT format_type(casttarget, NULL), castfunc, castcontext, castmethod FROM pg_cast WHERE castsource IN ('int4'::regtype, 'json'::regtype) ORDER BY castsource, casttarget;
SET statement_timeout = '2min';
SELECT name, setting, unit, vartype, source, boot_val, reset_val, min_val, max_val, context FROM pg_settings WHERE name IN ('statement_timeout', 'row_security') ORDER BY 1;
SELECT setting, vartype FROM pg_settings WHERE name = 'bytea_output' AND 'escape' = ANY (enumvals);
SET search_path = missing, public, pg_catalog, public;
SELECT current_schemas(true), current_schemas(false), current_schemas(NULL);
RESET search_path;
SELECT current_schemas(true), (current_schemas(false))[1];
SELECT (k.keys).x, (k.keys).n FROM (SELECT information_schema._pg_expandarray(indkey) AS keys FROM pg_index WHERE indrelid = 'keyed'::regclass) k ORDER BY 2;
SELECT n, pg_get_indexdef(indexrelid, n, false) FROM pg_index, generate_series(1, 3) n WHERE indrelid = 'keyed'::regclass ORDER BY 1;
