-- The questions behind DBeaver's navigator, the tabs of a table, and its editor of rows.
SELECT current_schema(), session_user, current_database();
SELECT datname, pg_encoding_to_char(encoding), pg_database_size(oid) >= 0 FROM pg_database WHERE datallowconn AND NOT datistemplate;
SELECT word, catcode FROM pg_get_keywords();
SELECT name, installed_version FROM pg_available_extensions WHERE name = 'plpgsql';
SELECT typname, typtype, typcategory, typlen, typinput::text FROM pg_type WHERE typname IN ('int4', '_text', 'state', '_state');
SELECT relname, relkind, relpersistence, relispartition, pg_get_partkeydef(oid), pg_total_relation_size(oid) >= 0
FROM pg_class WHERE relnamespace = 'plant'::regnamespace;
SELECT attname, format_type(atttypid, atttypmod), attnotnull, attidentity, pg_get_expr(adbin, adrelid, true), objid::regclass::text
FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
LEFT JOIN pg_depend ON (refobjid, refobjsubid, deptype) = (attrelid, attnum, 'i')
WHERE attrelid = 'plant.devices'::regclass AND attnum > 0;
SELECT conname, contype, conkey, confdeltype, pg_get_constraintdef(oid, true) FROM pg_constraint WHERE connamespace = 'plant'::regnamespace;
SELECT pg_get_indexdef(indexrelid), indkey::text, indoption::text, pg_stat_get_numscans(indexrelid) >= 0
FROM pg_index WHERE indrelid::regclass::text LIKE 'plant.%';
SELECT * FROM pg_sequences;
SELECT * FROM pg_policies;
SELECT tgname FROM pg_trigger WHERE NOT tgisinternal;
SELECT grantee, privilege_type FROM information_schema.table_privileges WHERE table_name = 'devices';
SELECT DISTINCT ev_class::regclass::text FROM pg_depend JOIN pg_rewrite r ON r.oid = objid WHERE refobjid = 'plant.readings'::regclass;
UPDATE plant.devices SET state = 'on'::plant."state" WHERE id = 2;
SELECT d.* FROM plant.devices AS d;
