-- Statements, one a line, that answer alike at the source of postgres.sql and after its import.
CALL add_site('mill');
SELECT * FROM sites ORDER BY id;
SELECT * FROM ONLY notes;
INSERT INTO levels (time, site, cm) VALUES ('2021-05-06', 3, 50) RETURNING id, mm;
SELECT nextval('tickets'), peak(), enum_range(NULL::state), col_description('sites'::regclass, 2), (SELECT sum(mm) FROM rain);
SELECT * FROM counts ORDER BY 1;
SELECT conname, convalidated FROM pg_constraint WHERE connamespace = 'public'::regnamespace AND contype <> 'n' ORDER BY 1;
SELECT indexname FROM pg_indexes WHERE tablename IN ('sites', 'levels', 'counts', 'rain') ORDER BY 1;
SELECT tableowner, has_table_privilege('visitor', 'levels', 'SELECT'), has_function_privilege('visitor', 'peak()', 'EXECUTE') FROM pg_tables WHERE tablename = 'sites';
SELECT rolname, rolconnlimit, extract(epoch FROM rolvaliduntil), rolconfig, has_database_privilege(oid, current_database(), 'CONNECT'), has_table_privilege(oid, 'rain', 'SELECT') FROM pg_roles WHERE rolname IN ('visitor', 'auditor') ORDER BY 1;
SELECT total(b) FROM unnest(ARRAY[(1, 2), (3, 4)]::pair[]);
