-- Tables with policies, some of which an import cannot carry over.
CREATE ROLE staff;
CREATE ROLE ann IN ROLE staff;
CREATE ROLE bob;
CREATE ROLE keeper;
CREATE ROLE auditor LOGIN BYPASSRLS;
CREATE TABLE bills (id int PRIMARY KEY, tenant text, amount int);
INSERT INTO bills VALUES (1, 'ann', 5), (2, 'ann', 500), (3, 'bob', 700), (4, 'keeper', 1);
ALTER TABLE bills ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY, OWNER TO keeper;
CREATE POLICY own ON bills USING (tenant = current_user) WITH CHECK (amount > 0);
CREATE POLICY "it's small" ON bills AS RESTRICTIVE FOR SELECT TO staff USING (amount < 100);
COMMENT ON POLICY own ON bills IS 'by tenant';
CREATE VIEW large WITH (security_barrier) AS SELECT * FROM bills WHERE amount > 100;
ALTER VIEW large OWNER TO keeper;

-- Text search is not supported, so both policies stay behind, and with them the grants on a table that relies on them.
CREATE TABLE bans AS SELECT 'bob' AS tenant;
ALTER TABLE bans ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON bans USING (true);
CREATE POLICY worded ON bans AS RESTRICTIVE USING (to_tsvector('simple', tenant) @@ 'bob');
CREATE TABLE offers AS SELECT 1 AS id;
ALTER TABLE offers ENABLE ROW LEVEL SECURITY;
CREATE POLICY unbanned ON offers USING (NOT EXISTS (SELECT 1 FROM bans WHERE tenant = current_user));

-- A membership in a superuser is not imported.
CREATE ROLE chief SUPERUSER ROLE bob;
CREATE TABLE memos AS SELECT 1 AS id;
ALTER TABLE memos ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON memos USING (true);
CREATE POLICY no_chiefs ON memos AS RESTRICTIVE TO chief USING (false);
GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC;
